"""Automatic seals of real servers: the KMS is the transit engine of OpenBao, and of the cluster under test.

The KMS hangs, lies, refuses and is killed; seals are added, wrapped again and removed; backups open elsewhere.
"""

import base64
import contextlib
import json
import os
import signal
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from basics import check, equal, eventually, free_port
from wire import BAO, CA_CERT, NODES, TOKEN, bao_json, conclave, request

POLICY = 'path "transit/+/seal" { capabilities = ["update"] }'


class Process:
    """A server with a folder and an address."""

    def __init__(self, stack: contextlib.ExitStack, name: str) -> None:
        self.name, self.token, self.port = name, "", free_port()
        self.address = f"http://127.0.0.1:{self.port}"
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.process: subprocess.Popen[bytes] | None = None
        stack.callback(self.kill)

    def run(self, *command: str) -> None:
        self.kill()
        with (self.folder / "log").open("wb") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env={**os.environ, "HOME": str(self.folder)})

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def send(self, number: signal.Signals) -> None:
        assert self.process
        self.process.send_signal(number)

    def status(self) -> Any:
        try:
            return request(self.address, "GET", "/v1/sys/seal-status", token=None).json
        except OSError:
            return {}

    def log(self) -> str:
        return (self.folder / "log").read_text()


class Transit:
    """A transit key, and a token for it in a file."""

    def __init__(self, address: str, root_token: str, token_file: Path) -> None:
        self.address, self.root_token, self.token_file = address, root_token, token_file
        self.write("sys/mounts/transit", type="transit")
        self.write("transit/keys/seal")
        self.write("sys/policies/acl/seal", policy=POLICY)
        self.issue_token()

    def write(self, path: str, **body: Any) -> Any:
        answer = request(self.address, "POST", f"/v1/{path}", body, token=self.root_token)
        check(answer.status < 300, f"{path}: {answer.body!r}")
        return answer.json

    def issue_token(self) -> None:
        self.token_file.write_text(self.write("auth/token/create", policies=["seal"], period="1h")["auth"]["client_token"])

    def revoke_token(self) -> None:
        self.write("auth/token/revoke", token=self.token_file.read_text())

    def block(self, name: str, more: str = "") -> str:
        trust = f'tls_ca_cert = "{CA_CERT}"' if self.address.startswith("https") else ""
        return (f'seal "transit" {{\n name = "{name}"\n address = "{self.address}"\n mount_path = "transit/"\n key_name = "seal"\n'
                f' token_file = "{self.token_file}"\n {trust}\n {more}\n}}\n')


class Node(Process):
    def __init__(self, stack: contextlib.ExitStack, name: str) -> None:
        super().__init__(stack, name)
        self.cluster_port = free_port()
        self.config = self.folder / "node.hcl"

    def start(self, seals: str, *flags: str) -> None:
        self.config.write_text(
            f'storage "raft" {{\n path = "{self.folder / "data"}"\n node_id = "{self.name}"\n}}\n'
            f'listener "tcp" {{\n address = "127.0.0.1:{self.port}"\n cluster_address = "127.0.0.1:{self.cluster_port}"\n tls_disable = true\n}}\n'
            f'api_addr = "{self.address}"\ncluster_addr = "https://127.0.0.1:{self.cluster_port}"\n{seals}')
        self.run(os.environ["CONCLAVE"], "server", f"-config={self.config}", *flags)

    def wait(self) -> None:
        eventually(lambda: self.status().get("serving"), f"{self.name} does not serve")

    def waits_for(self, why: str) -> None:
        eventually(lambda: why in str(self.status().get("warnings")), f"{self.name} does not say {why!r}")
        check(self.status()["sealed"], f"{self.name} is unsealed")

    def command(self, *arguments: str, code: int = 0) -> str:
        return str(conclave(*arguments, code=code, BAO_ADDR=self.address, BAO_TOKEN=self.token))

    def operator(self, *arguments: str, code: int = 0) -> Any:
        return json.loads(self.command("operator", *arguments, "-format=json", code=code))

    def refuses(self, why: str, *arguments: str, code: int = 2) -> None:
        said = self.command("operator", *arguments, code=code)
        check(why in said, f"{arguments}: {why!r} is not in {said!r}")

    def get(self, path: str) -> Any:
        return request(self.address, "GET", f"/v1/{path}", token=self.token)

    def versions(self) -> dict[str, str]:
        return {seal["name"]: seal["key_version"] for seal in self.get("sys/seals").json["data"]["seals"]}

    def findings(self) -> dict[str, str]:
        return {finding["code"]: finding["problem"] for finding in self.get("sys/doctor").json["data"]["findings"]}

    def shows(self, line: str) -> None:
        eventually(lambda: line in self.get("sys/metrics?format=prometheus").body.decode().splitlines(), f"no metric {line}")

    def approve(self, keys: list[str]) -> None:
        results = [self.operator("seals", "approve", key).get("complete", False) for key in keys[:3]]
        equal(results, [False, False, True], "the third key completes the change")


class Liar(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        body = json.dumps({"data": {"ciphertext": "vault:v1:AAAA", "plaintext": base64.b64encode(os.urandom(32)).decode()}}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        pass


@contextlib.contextmanager
def liar() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Liar) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def cold_start(nodes: list[Node], seals: str) -> None:
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start(seals)


def serving(nodes: list[Node]) -> None:
    for node in nodes:
        node.wait()
    equal(nodes[-1].get("kv/shop").json["data"], {"password": "one"}, "the secret")


def found(nodes: list[Node], kms: Transit) -> list[str]:
    first = nodes[0]
    kms.revoke_token()
    first.start(kms.block("bao"))
    eventually(first.status, "the first node does not answer")
    first.refuses("permission denied", "init")
    equal([first.status()[name] for name in ("initialized", "type", "recovery_seal")], [False, "transit", True], "before init")
    kms.issue_token()
    made = bao_json({"id": first.name, "api_addr": first.address}, "operator", "init")
    equal((made["unseal_keys_b64"], len(made["recovery_keys_b64"])), ([], 5), "the keys of init")
    for node in nodes:
        node.token = made["root_token"]
    first.wait()
    first.command("secrets", "enable", "kv")
    first.command("write", "kv/shop", "password=one")
    for node in nodes[1:]:
        token = json.loads(first.command("join-token", "-format=json"))["data"]["token"]
        node.start(kms.block("bao"), f"--join-addr={first.address}", f"--join-token={token}")
        node.wait()
    eventually(lambda: "voters" not in first.findings(), "the nodes do not become voters")
    listed = first.operator("seals", "list")
    equal((listed["seals"][0]["works_at"], listed["cold_start"]), (["n1", "n2", "n3"], True), "the list")
    first.refuses("operator seals add", "unseal", "-migrate", made["recovery_keys_b64"][0])
    return list(made["recovery_keys_b64"])


def new_key_version(nodes: list[Node], kms: Transit) -> None:
    kms.write("transit/keys/seal/rotate")
    eventually(lambda: nodes[1].versions() == {"bao": "v2"}, "the seal is not wrapped again")
    kms.write("transit/keys/seal/config", min_decryption_version=2)
    # The later cold starts show that the KMS and the recovery keys open the new key.
    nodes[1].operator("rotate-root")


def refused_and_lied_to(nodes: list[Node], kms: Transit, keys: list[str]) -> None:
    first = nodes[0]
    kms.revoke_token()
    first.refuses("A cold start would wait for 3 of the 5", "seals", "list")
    first.refuses("nothing was changed", "rotate-root")
    first.shows("conclave_cold_start_ready 0")
    check("would not unseal by itself" in first.findings()["seal"], "the doctor's finding")
    serving(nodes)
    cold_start(nodes, kms.block("bao"))
    first.waits_for("permission denied")
    check("permission denied" in first.command("status", code=2), "the status says why")
    eventually(lambda: "permission denied" in first.log(), "the log says why")
    kms.issue_token()
    serving(nodes)
    first.operator("seals", "list")
    first.shows('conclave_seal_working{seal="bao"} 1')
    with liar() as address:
        cold_start(nodes, kms.block("bao").replace(kms.address, address))
        first.waits_for("returned a wrong key")
        for key in keys[:3]:
            first.operator("unseal", key)
        serving(nodes)


def second_seal(nodes: list[Node], server: Process, one: str, both: str, keys: list[str]) -> None:
    """While the first KMS hangs, nothing that is waited for here can come from it."""
    first, second, third = nodes
    server.send(signal.SIGSTOP)
    for node, seals in ((first, both), (second, both), (third, one)):
        node.start(seals)
        node.wait()
        eventually(lambda node=node: "unsealed by a peer" in node.log(), f"{node.name} was not unsealed by a peer")
    first.refuses("does not work at n3", "seals", "add", "other")
    first.refuses("no seal of that name", "seals", "add", "missing")
    third.start(both)
    serving(nodes)
    equal(first.operator("seals", "add", "other")["required"], 3, "keys that the change needs")
    second.approve(keys)
    cold_start(nodes, both)
    serving(nodes)
    check("the seal other would unseal" in first.findings()["seal"], "the doctor's finding")
    server.send(signal.SIGCONT)


def elsewhere(node: Node, backup: Path, old: str) -> None:
    """A cluster without recovery keys."""
    key, newer = os.urandom(32).hex(), base64.b64encode(os.urandom(32)).decode()
    static = f'seal "static" {{\n current_key = "{key}"\n current_key_id = "one"\n}}\n'
    node.start(static)
    eventually(node.status, "the node does not answer")
    node.token = request(node.address, "PUT", "/v1/sys/init", {}).json["root_token"]
    node.wait()
    node.refuses("only way to unseal", "seals", "remove", "static")
    node.refuses("not in this node's configuration", "snapshot", "restore", "-force", str(backup))
    node.refuses("does not open", "snapshot", "verify", f"-config={node.config}", str(backup), code=1)
    node.start(f'seal "static" {{\n current_key = "{newer}"\n current_key_id = "two"\n previous_key = "{key}"\n previous_key_id = "one"\n}}\n')
    node.wait()
    eventually(lambda: node.versions() == {"static": "two"}, "the static seal is not wrapped again")
    equal(node.operator("rotate-root")["seals"][0]["key_version"], "two", "the key that wraps a new root key")
    check(key not in node.log() and newer not in node.log(), "a key is in the log")
    node.start(f'seal "static" {{\n current_key = "{newer}"\n}}\n{old}')
    node.wait()
    equal(node.operator("snapshot", "verify", f"-config={node.config}", str(backup))["opened_by"], "bao", "the seal that opens the backup")
    node.command("operator", "snapshot", "restore", "-force", str(backup))
    node.wait()


def without_recovery_keys(node: Node, other: Transit) -> None:
    key_file = node.folder / "seal.key"
    key_file.write_bytes(os.urandom(32))
    node.start("", f"--seal-key-file={key_file}")
    eventually(node.status, "the node does not answer")
    node.token = request(node.address, "PUT", "/v1/sys/init", {}).json["root_token"]
    node.start(other.block("other"), f"--seal-key-file={key_file}")
    node.wait()
    check({"seal-unused", "recovery-keys"} <= node.findings().keys(), "the doctor's findings")
    equal(request(node.address, "POST", "/v1/sys/seals/add", {"name": "other"}, token=None).status, 403, "without a token")
    check(node.operator("seals", "add", "other")["complete"], "sudo alone adds a seal")
    equal([seal["name"] for seal in node.operator("rotate-root")["seals"]], ["static", "other"], "the seals of a new root key")
    other.revoke_token()
    node.refuses("no other seal works", "seals", "remove", "static")
    other.issue_token()
    check(node.operator("seals", "remove", "static")["complete"], "sudo alone removes a seal")
    made = node.operator("rekey", "-target=recovery", "-init", "-verify", "-key-shares=1", "-key-threshold=1")
    equal(node.status()["n"], 0, "recovery keys before their verification")
    node.operator("rekey", "-target=recovery", "-verify", made["keys"][0])
    begun = node.operator("generate-root", "-init")
    check(node.operator("generate-root", f"-nonce={begun['nonce']}", made["keys"][0])["complete"], "a recovery key makes a root token")


def main() -> None:
    with contextlib.ExitStack() as stack:
        server = Process(stack, "bao")
        server.run(BAO, "server", "-dev", "-dev-no-store-token", "-dev-root-token-id=root", f"-dev-listen-address=127.0.0.1:{server.port}")
        eventually(lambda: "Development mode" in server.log(), "OpenBao does not start")
        kms = Transit(server.address, "root", server.folder / "bao.token")
        other = Transit(NODES[0]["api_addr"], TOKEN, server.folder / "other.token")
        nodes = [Node(stack, name) for name in ("n1", "n2", "n3")]
        first, backup = nodes[0], server.folder / "backup.snap"
        both = kms.block("bao", "priority = 1") + other.block("other", "priority = 2")
        keys = found(nodes, kms)
        new_key_version(nodes, kms)
        refused_and_lied_to(nodes, kms, keys)
        second_seal(nodes, server, kms.block("bao"), both, keys)

        first.command("operator", "snapshot", "save", str(backup))
        check("the seal bao (transit, transit/seal, v2)" in first.command("operator", "snapshot", "verify", str(backup)), "the backup's seals")
        first.operator("seals", "remove", "bao")
        first.approve(keys)
        copy = Node(stack, "copy")
        elsewhere(copy, backup, kms.block("retired", "disabled = true"))
        copy.token = first.token
        serving([copy])
        check("seal-disabled" in copy.findings(), "a restored cluster that only a disabled block opens")
        copy.kill()

        server.kill()
        first.operator("rotate-root")
        first.command("operator", "snapshot", "restore", str(backup))
        equal(first.versions(), {"other": "v1"}, "the seals after an older backup was restored")
        cold_start(nodes, both)
        serving(nodes)
        without_recovery_keys(Node(stack, "alone"), other)


if __name__ == "__main__":
    main()
