"""What a guide expects its reader to have, such as a database or a file: made here, on loopback addresses.

A stand-in writes files into the page's folder, and replaces the page's example addresses by its own.
"""

import base64
import contextlib
import http.server
import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

# The wire tests know how to start real servers.
sys.path.append(str(Path(__file__).resolve().parents[1] / "wire"))

from basics import eventually, free_port
from broker import RabbitMq
from databases import PostgreSql

PASSWORD = "known-at-first"


@dataclass
class Sandbox:
    """The folder and environment in which one page is run."""

    folder: Path
    environment: dict[str, str]
    cleanup: contextlib.ExitStack
    replacements: dict[str, str]

    def call(self, *command: str) -> str:
        done = subprocess.run(command, cwd=self.folder, env=self.environment, capture_output=True, text=True, timeout=120, check=False)
        if done.returncode != 0:
            raise RuntimeError(f"{' '.join(command)}: {done.stdout}{done.stderr}")
        return done.stdout

    def write(self, name: str, text: str) -> None:
        (self.folder / name).write_text(text)


def agent_port(sandbox: Sandbox) -> None:
    sandbox.replacements["127.0.0.1:8100"] = f"127.0.0.1:{free_port()}"


def postgresql(sandbox: Sandbox) -> None:
    server = PostgreSql()
    sandbox.cleanup.callback(server.kill)
    server.ask("CREATE DATABASE app")
    server.ask(f"CREATE ROLE conclave SUPERUSER LOGIN PASSWORD '{PASSWORD}'")
    server.ask("CREATE ROLE shop LOGIN; CREATE ROLE web_a LOGIN; CREATE ROLE web_b LOGIN")
    sandbox.write("db-password", PASSWORD)
    sandbox.replacements["db.example:5432"] = f"127.0.0.1:{server.port}"


def rabbitmq(sandbox: Sandbox) -> None:
    broker = RabbitMq()
    sandbox.cleanup.callback(broker.kill)
    broker.ask("PUT", "users/conclave", {"password": PASSWORD, "tags": "administrator"})
    sandbox.write("broker-password", PASSWORD)
    sandbox.write("broker-ca.pem", broker.authority)
    sandbox.replacements["broker.example:15671"] = f"127.0.0.1:{broker.tls_port}"


class Webhook(http.server.BaseHTTPRequestHandler):
    """Accepts every step. The page's own webhook is run by `wire/rotation.py`."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        reply = b'{"data": {"api_key": "second"}}'
        self.send_response(200)
        self.send_header("Content-Length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply)

    def log_message(self, format: str, *arguments: object) -> None:
        pass


def webhook_and_static_role(sandbox: Sandbox) -> None:
    server = sandbox.cleanup.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Webhook))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    sandbox.cleanup.callback(server.shutdown)
    sandbox.replacements["https://rotator.example"] = f"http://127.0.0.1:{server.server_port}"

    postgresql(sandbox)
    url = "postgresql://{{username}}:{{password}}@" + sandbox.replacements["db.example:5432"] + "/app"
    connection = ["plugin_name=postgresql-database-plugin", f"connection_url={url}", "username=conclave", f"password={PASSWORD}"]
    sandbox.call("conclave", "secrets", "enable", "database")
    sandbox.call("conclave", "write", "database/config/main", "allowed_roles=*", *connection)
    sandbox.call("conclave", "write", "database/static-roles/shop", "db_name=main", "username=shop", "rotation_period=24h")


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def token_issuer(sandbox: Sandbox) -> None:
    sandbox.call("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=issuer", "-keyout", "key", "-out", "kubernetes-ca.pem")
    sandbox.call("openssl", "pkey", "-in", "key", "-pubout", "-out", "issuer.pem")
    claims = {"aud": "conclave", "sub": "deploy", "iat": int(time.time()), "exp": int(time.time()) + 3600}
    signed = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "RS256"}, claims))
    sandbox.write("signed", signed)
    sandbox.call("openssl", "dgst", "-sha256", "-sign", "key", "-out", "signature", "signed")
    sandbox.write("job.jwt", f"{signed}.{base64url((sandbox.folder / 'signature').read_bytes())}")
    # Nothing listens there: the page only stores the address.
    sandbox.replacements["kubernetes.example"] = f"127.0.0.1:{free_port()}"


def openbao(sandbox: Sandbox) -> None:
    address = f"127.0.0.1:{free_port()}"
    command = [os.environ["BAO"], "server", "-dev", "-dev-no-store-token", f"-dev-listen-address={address}", "-dev-root-token-id=old"]
    server = subprocess.Popen(
        command, env={"HOME": str(sandbox.folder)}, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True
    )
    sandbox.cleanup.callback(server.wait)
    sandbox.cleanup.callback(os.killpg, server.pid, signal.SIGKILL)

    def takes_a_secret() -> bool:
        put = ["curl", "-sf", "-H", "X-Vault-Token: old", "-d", '{"data": {"password": "first"}}', f"http://{address}/v1/secret/data/shop"]
        return subprocess.run(put, env=sandbox.environment, capture_output=True, check=False).returncode == 0

    eventually(takes_a_secret, "OpenBao does not start")
    sandbox.write("old-token", "old")
    sandbox.replacements["https://old.example:8200"] = f"http://{address}"


STAND_INS: dict[str, Callable[[Sandbox], None]] = {
    "agent-cache.md": agent_port,
    "database.md": postgresql,
    "importing.md": openbao,
    "jwt-oidc-kubernetes-login.md": token_issuer,
    "rabbitmq.md": rabbitmq,
    "rotation.md": webhook_and_static_role,
}
