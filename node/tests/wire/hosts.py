"""Servers that a test starts, empties and stops by itself, all with one configuration file."""

import atexit
import json
import os
import shutil
import ssl
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from basics import TIMEOUT_S, check, free_port

CONCLAVE = os.environ["CONCLAVE"]
PATIENCE_S = 60
EVERYTHING = 'path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"] }'
FIRST_LOGIN = f"""
initialize "access" {{
  request "policy" {{ operation = "update" path = "sys/policies/acl/admin" data = {{ policy = {json.dumps(EVERYTHING)} }} }}
  request "method" {{ operation = "update" path = "sys/auth/userpass" data = {{ type = "userpass" }} }}
  request "admin" {{ operation = "update" path = "auth/userpass/users/admin" data = {{ password = "a password", token_policies = "admin" }} }}
}}
"""
# Nodes that are no members yet have self-signed certificates.
_ANY_CERTIFICATE = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
_ANY_CERTIFICATE.check_hostname = False
_ANY_CERTIFICATE.verify_mode = ssl.CERT_NONE


def new_folder() -> Path:
    folder = Path(tempfile.mkdtemp(prefix="conclave-hosts-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return folder


class Host:
    def __init__(self, folder: Path, name: str, scheme: str) -> None:
        self.name, self.scheme = name, scheme
        self.port, self.cluster_port = free_port(), free_port()
        self.url = f"{scheme}://127.0.0.1:{self.port}"
        cluster = f"127.0.0.1:{self.cluster_port}"
        self.addresses = ["--api-listen", f"127.0.0.1:{self.port}", "--api-addr", self.url, "--cluster-listen", cluster, "--cluster-addr", cluster]
        self.config, self.data, self.log = folder / "all.hcl", folder / name, folder / f"{name}.log"
        self.process: subprocess.Popen[bytes] | None = None
        atexit.register(self.stop)

    def start(self, *flags: str, **variables: str) -> None:
        command = [CONCLAVE, "server", f"-config={self.config}", "--node-name", self.name, "--data-dir", str(self.data)]
        command += [*self.addresses, *flags]
        command += ["--tls-disable"] if self.scheme == "http" else []
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, env={**os.environ, **variables}, stdout=log, stderr=log)

    def stop(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def empty(self) -> None:
        self.stop()
        shutil.rmtree(self.data)

    def ask(self, method: str, path: str, body: Any = None, token: str = "") -> tuple[int, Any]:
        """The status and the body, as JSON if it is that. Status 0: no answer."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self.url}/v1/{path}", data, {"X-Vault-Token": token}, method=method)
        try:
            with urllib.request.urlopen(request, timeout=TIMEOUT_S, context=_ANY_CERTIFICATE) as answer:
                status, text = answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            status, text = error.code, error.read().decode()
        except OSError:
            return 0, {}
        return status, json.loads(text) if text.startswith("{") else text

    def insist(self, method: str, path: str, body: Any = None, token: str = "") -> Any:
        """The body of a request that must succeed; as clients do, it is repeated while the node is unavailable."""
        deadline = time.monotonic() + PATIENCE_S
        status, answer = self.ask(method, path, body, token)
        while status == 503 and time.monotonic() < deadline:
            print(f"{self.name}: {path}: {answer}")
            time.sleep(0.2)
            status, answer = self.ask(method, path, body, token)
        check(status in (200, 204), f"{self.name}: {method} {path}: {status} {answer}")
        return answer

    def status(self) -> Any:
        return self.ask("GET", "sys/seal-status")[1]

    def health(self) -> int:
        return self.ask("GET", "sys/health?standbyok=true")[0]

    def until(self, holds: Callable[[], object], what: str) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while not holds():
            if time.monotonic() > deadline:
                check(False, f"{self.name}: {what}: {self.status()}\n{self.log.read_text()[-3000:]}")
            time.sleep(0.05)

    def serves(self) -> None:
        self.until(lambda: self.health() == 200, "it does not serve")

    def says(self, *texts: str) -> None:
        """Waits until its status gives a reason with all these texts."""
        self.until(lambda: all(text in str(self.status().get("reasons")) for text in texts), f"it does not say {texts}")

    def log_in(self, user: str = "admin") -> str:
        return str(self.insist("POST", f"auth/userpass/login/{user}", {"password": "a password"})["auth"]["client_token"])

    def has_voters(self, count: int, token: str) -> None:
        def voters() -> list[bool]:
            status, answer = self.ask("GET", "sys/cluster/members", token=token)
            return [member["role"] != "learner" for member in answer["data"]["members"]] if status == 200 else []

        self.until(lambda: voters() == [True] * count, f"there are not {count} voters")

    def variables(self, token: str) -> dict[str, str]:
        """Of a client at this node, which trusts the node's present authority."""
        variables = {"PATH": os.environ["PATH"], "HOME": str(self.data.parent), "VAULT_ADDR": self.url, "VAULT_TOKEN": token}
        variables["AWS_EC2_METADATA_DISABLED"] = "true"
        variables |= {name: value for name, value in os.environ.items() if name == "CONCLAVE_PLANTED_BUG"}
        if self.scheme == "https":
            variables["VAULT_CACERT"] = str(self.data / "tls/ca.pem")
        return variables

    def run(self, program: str, *arguments: str, token: str = "", code: int = 0) -> str:
        """The output of `conclave`, `bao` or `vault` at this node."""
        done = subprocess.run([program, *arguments], env=self.variables(token), capture_output=True, text=True, timeout=PATIENCE_S, check=False)
        check(done.returncode == code, f"{arguments[:3]} at {self.name}: exit code {done.returncode}\n{done.stdout}{done.stderr}")
        return done.stdout + done.stderr


def listed(*urls: str) -> str:
    return "".join(f'retry_join {{ leader_api_addr = "{url}" }}\n' for url in urls)


def static_seal(byte: int) -> str:
    return f'seal "static" {{\n  current_key_id = "one"\n  current_key = "{f"{byte:02x}" * 32}"\n}}\n'
