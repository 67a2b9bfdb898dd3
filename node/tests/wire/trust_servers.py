"""For trust.py: a TLS server that sees whether its certificate is accepted, and the two products."""

import contextlib
import http.client
import json
import os
import queue
import socket
import ssl
import struct
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from basics import check, free_port
from trust_kinds import Kind

LIMIT_S = 120


def mysql_packet(number: int, payload: bytes) -> bytes:
    return struct.pack("<I", number << 24 | len(payload)) + payload


MYSQL_GREETING = b"\x0a8.0.0\0" + struct.pack("<I9sHBHHB10x13s", 1, b"n" * 8, 0xAA0F, 45, 2, 0xB, 21, b"n" * 12) + b"mysql_native_password\0"
POSTGRESQL_ERROR = b"SFATAL\0C28P01\0Mno\0\0"
# Before TLS: what the server sends, how many bytes it reads, and what it answers. Within TLS: its refusal of any request.
PROTOCOLS = {
    "http": (b"", 0, b"", b"HTTP/1.1 400 Bad Request\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}"),
    "postgresql": (b"", 8, b"S", b"E" + struct.pack(">I", len(POSTGRESQL_ERROR) + 4) + POSTGRESQL_ERROR),
    "mysql": (mysql_packet(0, MYSQL_GREETING), 36, b"", mysql_packet(3, b"\xff\x15\x04#28000no")),
    "valkey": (b"", 0, b"", b"-WRONGPASS no\r\n"),
}


def context(protocol: ssl._SSLMethod, kind: Kind | None) -> ssl.SSLContext:
    """It presents any certificate, however weak, and verifies nothing."""
    tls = ssl.SSLContext(protocol)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    tls.set_ciphers("DEFAULT:@SECLEVEL=0")
    if kind:
        tls.load_cert_chain(kind.chain, kind.key)
    return tls


class Probe:
    """A client has accepted its certificate if it sends a request, and refused it if it ends the handshake."""

    def __init__(self, kind: Kind, protocol: str, version: ssl.TLSVersion) -> None:
        self.tls, self.protocol = context(ssl.PROTOCOL_TLS_SERVER, kind), protocol
        self.tls.maximum_version = version
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.address = f"127.0.0.1:{self.port}"
        self.verdicts: queue.Queue[bool] = queue.Queue()
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self) -> None:
        with self.listener, contextlib.suppress(OSError):
            while True:
                connection, _ = self.listener.accept()
                with connection, contextlib.suppress(OSError):
                    self.answer(connection)

    def answer(self, connection: socket.socket) -> None:
        greeting, request_bytes, consent, refusal = PROTOCOLS[self.protocol]
        connection.sendall(greeting)
        connection.recv(request_bytes, socket.MSG_WAITALL)
        connection.sendall(consent)
        if not connection.recv(1, socket.MSG_PEEK):
            return
        try:
            stream = self.tls.wrap_socket(connection, server_side=True)
        except OSError:
            self.verdicts.put(False)
            return
        with stream:
            if stream.recv(65_536):
                self.verdicts.put(True)
                stream.sendall(refusal)

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)


def ask(port: int, path: str, body: object = None, token: str = "", kind: Kind | None = None, method: str = "GET") -> tuple[int, str]:
    """The status is 0 if the connection fails."""
    connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=LIMIT_S, context=context(ssl.PROTOCOL_TLS_CLIENT, kind))
    try:
        method, text = (method, None) if body is None else ("POST", json.dumps(body))
        connection.request(method, f"/v1/{path}", text, {"X-Vault-Token": token} if token else {})
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    except OSError as error:
        return 0, str(error)
    finally:
        connection.close()


def wait_for(holds: Callable[[], object], log: Callable[[], str]) -> None:
    deadline = time.monotonic() + LIMIT_S
    while not holds():
        check(time.monotonic() < deadline, f"it waits in vain: {log()[-2000:]}")
        time.sleep(0.05)


def listener(port: int, kind: Kind, **settings: object) -> dict[str, Any]:
    files = {"tls_cert_file": str(kind.chain), "tls_key_file": str(kind.key)}
    return {"tcp": {"address": f"127.0.0.1:{port}", "cluster_address": f"127.0.0.1:{free_port()}", **files, **settings}}


class Product:
    """Conclave or OpenBao, named by the variable that has its program. `own` is the certificate of its servers."""

    def __init__(self, name: str, own: Kind) -> None:
        self.name, self.own, self.is_ours = name, own, name == "CONCLAVE"
        self.port, self.token = free_port(), ""

    @contextlib.contextmanager
    def running(self, *arguments: str, config: object = None) -> Iterator[tuple[subprocess.Popen[bytes], Callable[[], str]]]:
        """A process, and what reads its output."""
        with tempfile.TemporaryDirectory() as folder, Path(folder, "log").open("wb") as log:
            Path(folder, "config.json").write_text(json.dumps(config))
            Path(folder, "token").write_text("token")
            Path(folder, "data").mkdir(mode=0o700)
            line, variables = [os.environ[self.name], *arguments], {"HOME": folder, "BAO_MAX_RETRIES": "0"}
            with subprocess.Popen(line, cwd=folder, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log) as process:
                try:
                    yield process, Path(log.name).read_text
                finally:
                    process.kill()

    @contextlib.contextmanager
    def server(self, port: int, *listeners: object, **settings: object) -> Iterator[Callable[[], str]]:
        """One that answers, or has ended."""
        first = listener(port, self.own)
        storage = {"raft": {"path": "data", "node_id": "n1"}} if self.is_ours else {"inmem": {}}
        config = {"storage": storage, "listener": [first, *listeners], "api_addr": f"https://127.0.0.1:{port}",
                  "cluster_addr": f"https://{first['tcp']['cluster_address']}", **settings}
        with self.running("server", "-config=config.json", config=config) as (process, log):
            wait_for(lambda: process.poll() is not None or ask(port, "sys/seal-status")[0], log)
            yield log

    def write(self, path: str, **body: object) -> str:
        return ask(self.port, path, body, self.token)[1]

    def initialize(self, log: Callable[[], str]) -> None:
        self.log = log
        status, text = ask(self.port, "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        check(status == 200, f"{self.name} is not initialized: {text} {log()}")
        self.write("sys/unseal", key=json.loads(text)["keys"][0])
        self.token = json.loads(text)["root_token"]
        wait_for(lambda: ask(self.port, "sys/mounts", token=self.token)[0] == 200, log)
