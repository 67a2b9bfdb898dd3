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
from directories import GitHub, Slapd
from key_providers import ADMIN_KEY, OpenAi
from platforms import TOKEN, Heroku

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


def postgresql_and_rabbitmq(sandbox: Sandbox) -> None:
    postgresql(sandbox)
    rabbitmq(sandbox)


def aws_user(sandbox: Sandbox) -> None:
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    moto = subprocess.Popen([sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    sandbox.cleanup.callback(moto.wait)
    sandbox.cleanup.callback(moto.kill)
    eventually(lambda: subprocess.run(["curl", "-s", f"{url}/moto-api/"], capture_output=True, check=False).returncode == 0, "moto does not start", 60)
    # moto finds the service in the signature, which it does not check here.
    iam = ["curl", "-sf", url, "-H", "Authorization: AWS4-HMAC-SHA256 Credential=any/20300101/us-east-1/iam/aws4_request", "-d", "UserName=conclave"]
    sandbox.call(*iam, "-d", "Action=CreateUser")
    key = sandbox.call(*iam, "-d", "Action=CreateAccessKey")
    for file, element in (("key-id", "AccessKeyId"), ("key-secret", "SecretAccessKey")):
        sandbox.write(file, key.split(f"<{element}>")[1].split("<")[0])
    sandbox.replacements["https://aws.example"] = url


def kubernetes_account(sandbox: Sandbox) -> None:
    sandbox.write("kubernetes-token", "a.b.c")
    sandbox.call("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=kubernetes", "-keyout", "ca.key", "-out", "kubernetes-ca.pem")
    sandbox.replacements["kubernetes.example:6443"] = "127.0.0.1:1"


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


def slapd(sandbox: Sandbox) -> None:
    server = Slapd()
    sandbox.write("ldap-ca.pem", server.authority)
    sandbox.replacements["ldaps://ldap.example.com"] = server.tls_url


def token_issuer_and_github(sandbox: Sandbox) -> None:
    token_issuer(sandbox)
    sandbox.write("github-token", "ghp_Ann")
    sandbox.replacements["https://git.example.com/api/v3"] = GitHub().url


def aws_cli(sandbox: Sandbox) -> None:
    token_issuer(sandbox)
    (sandbox.folder / ".bin/aws").symlink_to(Path(sys.executable).with_name("aws"))
    # Until the page sets its own: no mistake in it may reach AWS.
    sandbox.environment["AWS_ENDPOINT_URL"] = "http://127.0.0.1:1"


def rotators(sandbox: Sandbox) -> None:
    provider = OpenAi()
    sandbox.write("first-key", provider.first.value)
    sandbox.write("admin-key", ADMIN_KEY)
    sandbox.replacements["-provider=openai -account=proj_123"] = provider.flags()
    sandbox.call("conclave", "write", "sys/config/outbound", "allowed_networks=127.0.0.1")
    aws_cli(sandbox)
    webhook_and_static_role(sandbox)


def aws_account(sandbox: Sandbox) -> None:
    aws_cli(sandbox)
    port = free_port()
    moto = subprocess.Popen([sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    sandbox.cleanup.callback(moto.wait)
    sandbox.cleanup.callback(moto.kill)
    url = f"http://127.0.0.1:{port}"
    sandbox.environment.update(AWS_ENDPOINT_URL=url, AWS_ACCESS_KEY_ID="any", AWS_SECRET_ACCESS_KEY="any")
    eventually(lambda: subprocess.run(["curl", "-s", f"{url}/moto-api/"], capture_output=True, check=False).returncode == 0, "moto does not start", 60)
    sandbox.call("aws", "secretsmanager", "create-secret", "--region=eu-west-1", "--name=shop/db", '--secret-string={"password": "first"}')


def heroku(sandbox: Sandbox) -> None:
    sandbox.write("heroku-token", TOKEN)
    sandbox.call("conclave", "write", "sys/config/outbound", "allowed_networks=127.0.0.1")
    sandbox.replacements["-heroku=orders"] = Heroku().flags()


# `make test` leaves out the pages that have one of these.
OUTSIDE_SERVERS = {aws_account, aws_user, postgresql_and_rabbitmq, rotators, slapd}
STAND_INS: dict[str, Callable[[Sandbox], None]] = {
    "agent.md": agent_port,
    "aws-secrets-manager.md": aws_cli,
    "database.md": postgresql_and_rabbitmq,
    "iam-policies.md": aws_cli,
    "coming-from-a-cloud.md": aws_account,
    "importing.md": openbao,
    "ldap.md": slapd,
    "jwt-oidc-kubernetes-login.md": token_issuer_and_github,
    "aws-engine.md": aws_user,
    "kubernetes-engine.md": kubernetes_account,
    "sync.md": heroku,
    "rotation.md": rotators,
}
