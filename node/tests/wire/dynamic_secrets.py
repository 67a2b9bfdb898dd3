"""What the tests of the engines aws and kubernetes share: requests, a proxy that can interfere, and the rounds that both go."""

import contextlib
import http.client
import http.server
import json
import os
import signal
import ssl
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import urlsplit

from rehearsal import LOOKS_S, Copy
from same_answers import leader
from wire import CLUSTER, NODES, TOKEN, check, conclave, equal, eventually, request

# An intent falls due a minute after its request.
INTENT_S = 60


def send(method: str, path: str, body: Any = None, *, node: int = 1, status: int | None = None) -> Any:
    """The answer's JSON. It must have this status, or else be a success."""
    answer = request(NODES[node]["api_addr"], method, f"/v1/{path}", body)
    check(answer.status == status or (status is None and answer.status < 300), f"{method} {path}: {answer.status} {answer.body!r}")
    return answer.json


def refusal(method: str, path: str, body: Any, status: int, words: str) -> str:
    message = str(send(method, path, body, status=status)["errors"][0])
    check(words in message, f"{method} {path} does not say {words!r}: {message}")
    return message


def has_leases(prefix: str) -> bool:
    return request(NODES[0]["api_addr"], "LIST", f"/v1/sys/leases/lookup/{prefix}").status != 404


def revoke(made: Any) -> None:
    send("POST", "sys/leases/revoke", {"lease_id": made["lease_id"]}, node=2)


class Proxy:
    """Passes requests on to a server of the test. `instead` may answer for it, and `after` runs before its answer is sent."""

    def __init__(self, url: str, authority: str | None = None) -> None:
        self.instead: Callable[[str], tuple[int, str] | None] = lambda _: None
        self.after: Callable[[str], None] = lambda _: None
        proxy, host = self, urlsplit(url).netloc
        tls = ssl.create_default_context(cafile=authority) if authority else None

        class Handler(http.server.BaseHTTPRequestHandler):
            def pass_on(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                asked = f"{self.command} {self.path} {body.decode()}"
                if own := proxy.instead(asked):
                    status, answer = own[0], own[1].encode()
                else:
                    server = http.client.HTTPSConnection(host, context=tls) if tls else http.client.HTTPConnection(host)
                    with contextlib.closing(server):
                        server.request(self.command, self.path, body, dict(self.headers))
                        response = server.getresponse()
                        status, answer = response.status, response.read()
                    proxy.after(asked)
                with contextlib.suppress(OSError):
                    self.send_response(status)
                    self.send_header("Content-Length", str(len(answer)))
                    self.end_headers()
                    self.wfile.write(answer if self.command != "HEAD" else b"")

            do_GET = do_HEAD = do_POST = do_DELETE = pass_on

            def log_message(self, *_: object) -> None:
                pass

        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.url = f"http://127.0.0.1:{server.server_port}"


def kill_leader_during(proxy: Proxy, words: str, paths: list[tuple[str, Any]]) -> None:
    """Sends these writes to the leader, and kills it when the other system has done for each what has `words` in it.

    Afterwards `NODES` names only nodes that live.
    """
    victim = next(node for node in NODES if node["api_addr"] == leader())
    arrived = threading.Barrier(len(paths), lambda: os.kill(victim["pid"], signal.SIGKILL), timeout=15)

    def wait(asked: str) -> None:
        if words in asked:
            arrived.wait()

    def write(path: str, body: Any) -> None:
        with contextlib.suppress(OSError):
            request(victim["api_addr"], "POST", f"/v1/{path}", body)

    proxy.after = wait
    writers = [threading.Thread(target=write, args=pair) for pair in paths]
    for writer in writers:
        writer.start()
    for writer in writers:
        writer.join()
    proxy.after = lambda _: None
    check(not arrived.broken, "the requests did not reach the other system")
    NODES[NODES.index(victim)] = next(node for node in NODES if node is not victim)
    eventually(lambda: request(NODES[0]["api_addr"], "GET", "/v1/sys/mounts").status == 200, "there is no new leader")


@contextlib.contextmanager
def backup_restored() -> Iterator[None]:
    """Restores the cluster to what it was before the block."""
    with tempfile.TemporaryDirectory(prefix="conclave-wire-") as folder:
        conclave("operator", "snapshot", "save", f"{folder}/backup")
        yield
        conclave("operator", "snapshot", "restore", f"{folder}/backup")


def a_copy_waits(path: str, exists: Callable[[], bool]) -> None:
    """A copy of the cluster ends the lease of credentials from `path` only once it is activated."""
    with tempfile.TemporaryDirectory(prefix="conclave-wire-") as folder:
        copy = Copy(folder)
        try:
            token = send("POST", "auth/token/create", {"ttl": "10s", "policies": ["administrator"]})["auth"]["client_token"]
            equal(request(NODES[0]["api_addr"], "POST", f"/v1/{path}", {}, token=token).status, 200, "credentials with a token that ends soon")
            conclave("operator", "snapshot", "save", f"{folder}/backup.snap")
            send("POST", "auth/token/renew", {"token": token, "increment": "1h"})
            copy.run(copy.command("snapshot restore"))
            check(any("Held" in copy.run(f"conclave operator unseal {key}") for key in CLUSTER["unseal_keys"]), "the copy is not held")
            copy.token = TOKEN
            eventually(lambda: "1 revocations" in copy.run("conclave operator activate -dry-run"), "nothing waits in the copy")
            time.sleep(LOOKS_S)
            check(exists(), "a copy that is held has revoked credentials")
            copy.run("conclave operator activate")
            eventually(lambda: not exists(), "an activated copy does not revoke")
            send("POST", "auth/token/revoke", {"token": token})
        finally:
            copy.run(copy.command("dev --stop"))


@contextlib.contextmanager
def node_with(**variables: str) -> Iterator[Callable[[str, Any], Any]]:
    """A cluster of one node with these variables and no others. Yields a function that writes to it."""
    with tempfile.TemporaryDirectory(prefix="conclave-wire-") as folder:
        program, environment = os.environ["CONCLAVE"], {"HOME": folder, "AWS_EC2_METADATA_DISABLED": "true", **variables}
        line = [program, "dev", "--nodes", "1", "--no-tls", "--base-port", "0", "--detach", "--json", "--dir", f"{folder}/node"]
        subprocess.run(line, env=environment, capture_output=True, timeout=120, check=True)
        try:
            with open(f"{folder}/node/cluster.json", encoding="utf-8") as file:
                made = json.load(file)
            yield lambda path, body: request(made["nodes"][0]["api_addr"], "POST", f"/v1/{path}", body, token=made["root_token"])
        finally:
            subprocess.run([program, "dev", "--stop", f"{folder}/node"], capture_output=True, timeout=120, check=True)
