"""The key exchange of each kind of TLS connection, as somebody on the network sees it. `bao` has Go's implementation."""

import atexit
import json
import os
import socket
import subprocess
import tempfile
from pathlib import Path

from forwarder import Forwarder
from wire import (
    BAO,
    NODES,
    bao,
    bao_json,
    check,
    conclave,
    equal,
    eventually,
    free_port,
    request,
)

X25519, X25519MLKEM768 = 0x001D, 0x11EC
KEY_SHARE = 51
TEMPORARY = tempfile.TemporaryDirectory(prefix="conclave-key-exchange-")
FOLDER = Path(TEMPORARY.name)


class Relay(Forwarder):
    """Notes the group that each ServerHello has chosen."""

    def __init__(self, port: int) -> None:
        self.groups: set[int | None] = set()
        super().__init__(port)
        self.address = f"127.0.0.1:{self.port}"
        self.url = f"https://{self.address}"

    def pass_answers(self, server: socket.socket, client: socket.socket) -> None:
        head = server.recv(5, socket.MSG_WAITALL)
        hello = server.recv(int.from_bytes(head[3:], "big"), socket.MSG_WAITALL)
        if hello:
            self.groups.add(group_of(hello))
        client.sendall(head + hello)
        super().pass_answers(server, client)


def group_of(hello: bytes) -> int | None:
    """None for a HelloRetryRequest, which has no key, and costs a round trip."""
    # Behind type, length, version and random: the session's id, then cipher suite, compression and the extensions' length.
    rest = hello[39 + hello[38] + 5 :]
    while rest:
        kind, length = int.from_bytes(rest[:2], "big"), int.from_bytes(rest[2:4], "big")
        if kind == KEY_SHARE and length > 2:
            return int.from_bytes(rest[4:6], "big")
        rest = rest[4 + length :]
    return None


def start(*command: str) -> None:
    process = subprocess.Popen(command, cwd=FOLDER, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    atexit.register(process.wait)
    atexit.register(process.kill)


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def clients() -> None:
    port = int(NODES[0]["api_addr"].rsplit(":", 1)[1])
    go, ours, other = Relay(port), Relay(port), Relay(port)
    bao(NODES[0], "status", f"-address={go.url}")
    conclave("status", f"-address={ours.url}")
    equal((go.groups, ours.groups), ({X25519MLKEM768}, {X25519MLKEM768}), "bao and conclave at the API")
    subprocess.run(["openssl", "s_client", "-groups", "X25519", "-connect", other.address], input=b"", capture_output=True, timeout=30, check=True)
    equal(other.groups, {X25519}, "a client without the group")


def servers() -> None:
    port = free_port()
    start(BAO, "server", "-dev-tls", f"-dev-tls-cert-dir={FOLDER}", "-dev-no-store-token", f"-dev-listen-address=127.0.0.1:{port}")
    eventually(lambda: listens(port), "bao listens")
    authority, client, outbound = next(FOLDER.glob("*-ca.pem")), Relay(port), Relay(port)
    conclave("read", "sys/seal-status", f"-address={client.url}", f"-ca-cert={authority}")
    bao(NODES[0], "auth", "enable", "jwt")
    keys = {"jwks_url": f"{outbound.url}/v1/identity/oidc/.well-known/keys", "jwks_ca_pem": authority.read_text()}
    request(NODES[0]["api_addr"], "POST", "/v1/auth/jwt/config", keys)
    equal((client.groups, outbound.groups), ({X25519MLKEM768}, {X25519MLKEM768}), "conclave and a node at a server in Go")

    port = free_port()
    certificate, key = next(FOLDER.glob("*-cert.pem")), next(FOLDER.glob("*-key.pem"))
    start("openssl", "s_server", "-www", "-groups", "X25519", "-accept", f"127.0.0.1:{port}", "-cert", str(certificate), "-key", str(key))
    eventually(lambda: listens(port), "openssl listens")
    older = Relay(port)
    # It answers with a page, so TLS has worked.
    check("invalid response" in conclave("read", "sys/health", f"-address={older.url}", f"-ca-cert={authority}", code=2), "an answer")
    equal(older.groups, {X25519}, "a server without the group")


def nodes() -> None:
    port = free_port()
    joining, peers = Relay(int(NODES[0]["api_addr"].rsplit(":", 1)[1])), Relay(port)
    token = json.loads(conclave("write", "-f", "-format=json", "sys/cluster/join-token"))["data"]["token"]
    start(os.environ["CONCLAVE"], "server", "--node-name=n4", "--data-dir=n4", f"--api-listen=127.0.0.1:{free_port()}", f"--join-addr={joining.url}",
          f"--join-token={token}", f"--cluster-listen=127.0.0.1:{port}", f"--cluster-addr={peers.address}")
    eventually(lambda: "n4" in bao_json(NODES[0], "operator", "raft", "autopilot", "state")["Voters"], "a fourth node votes")
    equal((joining.groups, peers.groups), ({X25519MLKEM768}, {X25519MLKEM768}), "a node that joins, and the members at its cluster port")


for step in (clients, servers, nodes):
    step()
