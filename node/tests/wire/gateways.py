"""Proxies between a program and a server, which can be made to fail: a seeded one, and the real Traefik.

Each client gets an address of its own, so that a script can wait until each has met some faults.
"""

import atexit
import contextlib
import json
import random
import select
import shutil
import socket
import ssl
import struct
import subprocess
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

from basics import check, eventually, free_port
from databases import program

HEALTH = "/v1/sys/health"
STATUSES = [200, 200, 200, 202, 204, 301, 302, 307, 400, 401, 403, 403, 404, 404, 404, 405, 410, 412, 429, 500, 502, 503, 504]
BODIES = [
    ("text/plain", "404 page not found\n"),
    ("text/plain", "permission denied: invalid token"),
    ("text/plain", ""),
    ("text/html", "<html><body>Please sign in</body></html>"),
    ("application/json", "{}"),
    ("application/json", "null"),
    ("application/json", '{"message":"no Route matched with those values","request_id":"5e1f"}'),
    ("application/json", '{"errors":[{"code":"NotFound"}],"code":404,"reason":"NotFound"}'),
]
# The share of requests that pass while the proxy fails, so that faults also hit the later steps of a task.
PASSING = 0.3
DELAY_S = 1.5


class Misbehaving:
    """With `certificate`, the paths of one and of its key, it speaks TLS to its clients."""

    def __init__(self, upstream: str, ca_cert: str, seed: int, certificate: tuple[str, str] | None = None) -> None:
        self.upstream, self.seed = urlsplit(upstream), seed
        self.to_upstream = ssl.create_default_context(cafile=ca_cert)
        self.to_upstream.verify_flags = ssl.VERIFY_DEFAULT
        self.to_clients = None
        if certificate:
            self.to_clients = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            self.to_clients.load_cert_chain(*certificate)
        self.is_failing = False
        # Whether every response loses its last byte.
        self.cuts_all = False
        self.faults: Counter[str] = Counter()
        self.requests: Counter[tuple[str, str]] = Counter()

    def open(self, name: str) -> str:
        listener = socket.create_server(("127.0.0.1", 0))
        draws = random.Random(f"{self.seed} {name}")

        def accept() -> None:
            while True:
                threading.Thread(target=self._serve, args=(listener.accept()[0], name, draws), daemon=True).start()

        threading.Thread(target=accept, daemon=True).start()
        return f"{'https' if self.to_clients else 'http'}://127.0.0.1:{listener.getsockname()[1]}"

    @contextlib.contextmanager
    def failing(self) -> Iterator[None]:
        self.is_failing = True
        yield
        self.is_failing = False

    def met(self, name: str) -> int:
        """How many requests of this client have met a fault. Health queries do not count."""
        return self.faults[name]

    def asked(self, name: str, path: str) -> int:
        """How many requests this client has sent to a path below /v1/."""
        return self.requests[name, f"/v1/{path}"]

    def _serve(self, client: socket.socket, name: str, draws: random.Random) -> None:
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            client = stack.enter_context(self.to_clients.wrap_socket(client, server_side=True) if self.to_clients else client)
            request = _read_request(client)
            self.requests[name, request.split(b" ", 2)[1].decode()] += 1
            is_health = HEALTH.encode() in request.partition(b"\r\n")[0]
            # Each client first meets the response that Traefik sends without a ready node.
            is_first = not is_health and not self.faults[name]
            if not self.is_failing or (not is_first and draws.random() < PASSING):
                return self._pass_on(request, client, is_cut_off=self.cuts_all)

            self.faults[name] += not is_health
            fault = "response" if is_first else draws.choice(["response"] * 9 + ["reset", "cut off", "delay"])
            if fault == "response":
                client.sendall(_response(404, *BODIES[0]) if is_first else _response(draws.choice(STATUSES), *draws.choice(BODIES)))
            elif fault == "reset":
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            elif fault == "cut off":
                self._pass_on(request, client, is_cut_off=True)
            else:
                time.sleep(DELAY_S)
                self._pass_on(request, client)

    def _pass_on(self, request: bytes, client: socket.socket, is_cut_off: bool = False) -> None:
        """One request has one connection. While the proxy fails, it ends a stream of events as soon as that is quiet."""
        connection = socket.create_connection((self.upstream.hostname, self.upstream.port))
        with self.to_upstream.wrap_socket(connection, server_hostname=self.upstream.hostname) as server:
            server.sendall(request.replace(b"\r\n", b"\r\nConnection: close\r\n", 1))
            server.settimeout(0.2)
            is_stream = b"text/event-stream" in request
            while True:
                try:
                    part = server.recv(65536)
                except TimeoutError:
                    # The client has nothing more to send, so it is readable only once it has gone.
                    if select.select([client], [], [], 0)[0] or (is_stream and self.is_failing):
                        return
                    continue
                client.sendall(part[:-1] if is_cut_off else part)
                if is_cut_off or not part:
                    return


def _read_request(client: socket.socket) -> bytes:
    with client.makefile("rb") as reader:
        lines = []
        while (line := reader.readline()) != b"\r\n":
            if not line:
                raise ConnectionError
            lines.append(line)
        length = next((int(line.partition(b":")[2]) for line in lines if line.lower().startswith(b"content-length:")), 0)
        return b"".join(lines) + b"\r\n" + reader.read(length)


def _response(status: int, content_type: str, body: str) -> bytes:
    body = "" if status == 204 else body
    location = "Location: /sign-in\r\n" if 300 <= status < 400 else ""
    return f"HTTP/1.1 {status} X\r\nConnection: close\r\n{location}Content-Type: {content_type}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


class Traefik:
    """It fails as it does behind an Ingress without a ready pod: it has no route."""

    program = program("traefik/bin/traefik")

    def __init__(self, upstream: str, ca_cert: str, names: list[str]) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="conclave-traefik-"))
        atexit.register(shutil.rmtree, self.folder, ignore_errors=True)
        self.ports = {name: free_port() for name in names}
        self.routes = {
            "routers": {"conclave": {"rule": "PathPrefix(`/`)", "service": "conclave"}},
            "services": {"conclave": {"loadBalancer": {"servers": [{"url": upstream}], "serversTransport": "tls"}}},
            "serversTransports": {"tls": {"rootCAs": [ca_cert]}},
        }
        self._start(self.routes, 200)

    def open(self, name: str) -> str:
        return f"http://127.0.0.1:{self.ports[name]}"

    @contextlib.contextmanager
    def failing(self) -> Iterator[None]:
        # A restart ends the streams of events too, as the end of the last pod does.
        self._stop()
        self._start({"services": self.routes["services"], "serversTransports": self.routes["serversTransports"]}, 404)
        yield
        self._stop()
        self._start(self.routes, 200)

    def met(self, name: str) -> int:
        # The last line may be incomplete.
        lines = (self.folder / "access.log").read_text().split("\n")[:-1]
        return sum(one["RequestPort"] == str(self.ports[name]) and not one["RequestPath"].startswith(HEALTH) for one in map(json.loads, lines))

    def _start(self, routes: dict[str, object], status: int) -> None:
        (self.folder / "routes.yaml").write_text(json.dumps({"http": routes}))
        (self.folder / "access.log").write_text("")
        flags = ["--global.checknewversion=false", "--global.sendanonymoususage=false", "--providers.file.filename=routes.yaml",
                 "--accesslog.filepath=access.log", "--accesslog.format=json", "--accesslog.addinternals=true"]
        flags += [f"--entrypoints.port{port}.address=127.0.0.1:{port}" for port in self.ports.values()]
        self.process = subprocess.Popen([self.program, *flags], cwd=self.folder)
        atexit.register(self.process.kill)

        def responds() -> bool:
            check(self.process.poll() is None, "Traefik has ended")
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", max(self.ports.values()))) as probe:
                probe.sendall(f"GET {HEALTH} HTTP/1.0\r\nHost: localhost\r\n\r\n".encode())
                return f" {status} ".encode() in probe.recv(16)
            return False

        eventually(responds, f"Traefik responds with {status}", 60)

    def _stop(self) -> None:
        self.process.kill()
        self.process.wait()
