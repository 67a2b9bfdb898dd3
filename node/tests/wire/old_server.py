"""A real Vault or OpenBao to move from, and a client that serves for it and for Conclave alike."""

import atexit
import contextlib
import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import requests
from basics import check, eventually, free_port
from databases import program

PROGRAMS = {"openbao": os.environ["BAO"], "vault": program("vault/bin/vault")}
PATIENCE_S = 120
CLOSED = "127.0.0.1:1"
# A cloud's client that a test does not point at a stand-in finds nobody, on this machine.
LOCAL = {"AWS_EC2_METADATA_DISABLED": "true", "AWS_ENDPOINT_URL": f"http://{CLOSED}", "GCE_METADATA_HOST": CLOSED}


class Api:
    """Paths are below `/v1/`. The options are `token`, `headers`, and `cert`: the paths of a certificate and its key."""

    def __init__(self, name: str, address: str, token: str, ca_cert: str | None = None) -> None:
        self.name, self.address, self.token, self.ca_cert = name, address, token, ca_cert
        # That of a session keeps its connections.
        self.request = requests.request

    def send(self, method: str, path: str, body: object = None, **options: object) -> requests.Response:
        headers = {"X-Vault-Token": options.pop("token", self.token) or None, **options.pop("headers", {})}
        url = f"{self.address}/v1/{path}"
        return self.request(method, url, json=body, headers=headers, verify=self.ca_cert or True, timeout=PATIENCE_S, **options)

    def status(self, method: str, path: str, body: object = None, **options: object) -> int:
        return self.send(method, path, body, **options).status_code

    def ask(self, method: str, path: str, body: object = None, **options: object) -> dict[str, Any]:
        """The whole response, which must be a success."""
        response = self.send(method, path, body, **options)
        check(response.ok, f"{method} {path} at {self.name}: {response.status_code} {response.text}")
        return response.json() if response.content else {}

    def read(self, path: str, **options: object) -> dict[str, Any]:
        return self.ask("GET", path, **options)["data"]

    def write(self, path: str, body: object = None, **options: object) -> dict[str, Any]:
        """The response's `auth` if it has one, else its `data`."""
        response = self.ask("POST", path, body or {}, **options)
        return response.get("auth") or response.get("data") or {}

    def delete(self, path: str, **options: object) -> None:
        self.ask("DELETE", path, **options)

    def keys(self, path: str, **options: object) -> list[str]:
        return [] if self.status("LIST", path, **options) == 404 else self.ask("LIST", path, **options)["data"]["keys"]

    def mount(self, path: str, kind: str, **settings: object) -> str:
        """An engine, or below `auth/` an auth method. Returns its accessor."""
        table, name = ("auth", path.removeprefix("auth/")) if path.startswith("auth/") else ("mounts", path)
        self.write(f"sys/{table}/{name}", {"type": kind, **settings})
        if kind == "kv-v2":
            # Vault and OpenBao prepare it in the background.
            eventually(lambda: self.status("LIST", f"{path}/metadata") == 404, f"{path} does not get ready")
        return self.read(f"sys/{table}")[f"{name}/"]["accessor"]

    def policy(self, name: str, rules: dict[str, list[str]]) -> None:
        """`rules` has the capabilities by path."""
        text = "".join(f'path "{path}" {{ capabilities = {json.dumps(granted)} }}\n' for path, granted in rules.items())
        self.write(f"sys/policies/acl/{name}", {"policy": text})


class OldServer(Api):
    """One node, unsealed, until the script ends. `settings` is more text for its configuration, such as a seal.

    `tls` has the paths of a certificate, its key and its authority. With a `leader`, the node joins that one.
    """

    def __init__(
        self, name: str, storage: str = "raft", settings: str = "", tls: tuple[str, str, str] | None = None, leader: "OldServer | None" = None
    ) -> None:
        host, cluster_host = (f"127.0.0.1:{free_port()}" for _ in range(2))
        super().__init__(name, f"{'https' if tls else 'http'}://{host}", "", tls and tls[2])
        self.program, self.is_vault = PROGRAMS[name], name == "vault"
        self.folder = Path(tempfile.mkdtemp(prefix=f"conclave-{name}-"))
        atexit.register(shutil.rmtree, self.folder, ignore_errors=True)
        self.data, self.config = self.folder / "data", self.folder / "server.hcl"
        self.data.mkdir()
        # The usual multiplier makes even a sole node wait seconds for its election.
        raft = f'node_id = "{"n2" if leader else "n1"}"\nperformance_multiplier = 1' if storage == "raft" else ""
        security = f'tls_cert_file = "{tls[0]}"\ntls_key_file = "{tls[1]}"' if tls else "tls_disable = true"
        self.config.write_text(
            f'storage "{storage}" {{\npath = "{self.data}"\n{raft}\n}}\n'
            f'listener "tcp" {{\naddress = "{host}"\ncluster_address = "{cluster_host}"\n{security}\n}}\n'
            f'api_addr = "{self.address}"\ncluster_addr = "https://{cluster_host}"\ndisable_mlock = true\n{settings}\n'
        )
        self.shares: list[str] = []
        self.leader = leader
        self.start()

    def start(self) -> None:
        variables = {**LOCAL, "HOME": str(self.folder), "PATH": os.environ["PATH"]}
        with (self.folder / "log").open("ab") as log:
            self.process = subprocess.Popen([self.program, "server", f"-config={self.config}"], env=variables, stdout=log, stderr=log)
        atexit.register(self.stop)
        self.wait_for("sys/init")
        if self.leader:
            self.ask("POST", "sys/storage/raft/join", {"leader_api_addr": self.leader.address})
            for share in self.leader.shares[:2]:
                self.ask("PUT", "sys/unseal", {"key": share})
            eventually(lambda: len(self.leader.read("sys/storage/raft/configuration")["config"]["servers"]) == 2, "n2 does not join", PATIENCE_S)
            return
        if not self.token:
            kind = "recovery" if self.ask("GET", "sys/seal-status")["recovery_seal"] else "secret"
            made = self.ask("PUT", "sys/init", {f"{kind}_shares": 3, f"{kind}_threshold": 2})
            self.token, self.shares = made["root_token"], made["keys_base64"] or []
        for share in self.shares[:2]:
            self.ask("PUT", "sys/unseal", {"key": share})
        # OpenBao answers reads as a standby, before it takes writes.
        self.wait_for("sys/health")
        self.wait_for("sys/mounts")

    def wait_for(self, path: str) -> None:
        def answers() -> bool:
            check(self.process.poll() is None, f"{self.name} has ended: {(self.folder / 'log').read_text()[-2000:]}")
            with contextlib.suppress(requests.RequestException):
                return self.status("GET", path) == 200
            return False

        eventually(answers, f"{self.name} does not answer at {path}", PATIENCE_S)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def snapshot(self) -> Path:
        response = self.send("GET", "sys/storage/raft/snapshot")
        check(response.ok, f"the snapshot of {self.name}: {response.status_code}")
        path = self.folder / f"{len(list(self.folder.glob('*.snap')))}.snap"
        path.write_bytes(response.content)
        return path
