"""A provider and a company's proxy on loopback, for the tests of guarded keys in `conclave run`."""

import base64
import hashlib
import json
import os
import select
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import certificates
from basics import TIMEOUT_S, check
from team_dev import ADMIN, PROGRAM, Person, api

PROJECT = "proxied"
PASSWORD = "a long password of a developer"
WEBSOCKET_GUID = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
# Enough for the SDKs of OpenAI, Anthropic and Stripe to take it for a list.
EMPTY_LIST = {"object": "list", "data": [], "has_more": False, "url": "/v1"}


def real(key):
    """Returns the value that the tests give a guarded key."""
    return f"real-{hashlib.sha256(key.encode()).hexdigest()[:24]}"


class Server(ThreadingHTTPServer):
    def __init__(self, handler):
        super().__init__(("127.0.0.1", 0), handler)
        self.host = f"localhost:{self.server_port}"
        self.seen = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request, client_address):
        """Some clients leave on purpose."""
        if not isinstance(sys.exception(), OSError):
            super().handle_error(request, client_address)


class Provider(Server):
    def __init__(self, folder, has_tls=True):
        self.tls = None
        if has_tls:
            self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            self.tls.load_cert_chain(folder / "own.pem", folder / "own.key")
        self.repositories = folder
        self.go_on = threading.Event()
        self.client_has_left = threading.Event()
        super().__init__(ProviderHandler)
        self.url = f"http{'s' * has_tls}://{self.host}"

    def finish_request(self, request, client_address):
        request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with self.tls.wrap_socket(request, server_side=True) if self.tls else request as stream:
            super().finish_request(stream, client_address)

    def last(self, header):
        return self.seen[-1].headers[header]


class ProviderHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def chunks(self):
        if "chunked" not in self.headers.get("Transfer-Encoding", ""):
            yield self.rfile.read(int(self.headers.get("Content-Length", 0)))
            return
        while size := int(self.rfile.readline(), 16):
            yield self.rfile.read(size)
            self.rfile.readline()
        self.rfile.readline()

    def reply(self, body, status=200, headers=(("Content-Type", "application/json"),)):
        self.send_response(status)
        for name, value in (*headers, ("Content-Length", len(body))):
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def begin_stream(self):
        self.send_response(200)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()

    def send_chunk(self, data):
        self.wfile.write(b"%x\r\n%s\r\n" % (len(data), data))

    def do_GET(self):
        self.server.seen.append(Seen(self.command, self.path, self.headers))
        if self.headers["Upgrade"]:
            self.echo_websocket()
        elif ".git/" in self.path:
            self.serve_git()
        elif self.path == "/v1/duplex":
            self.begin_stream()
            for chunk in self.chunks():
                self.send_chunk(chunk.upper())
            self.send_chunk(b"")
        else:
            body = b"".join(self.chunks())
            if self.path.startswith("/v1/stream"):
                self.stream()
            else:
                echo = {"key": self.headers["Authorization"], "body": body.decode()}
                self.reply(json.dumps(EMPTY_LIST | echo).encode(), 418 if "teapot" in self.path else 200)

    do_POST = do_PUT = do_HEAD = do_DELETE = do_GET

    def stream(self):
        self.begin_stream()
        self.send_chunk(b"first\n")
        if self.path.endswith("forever"):
            self.rfile.read(1)
            self.server.client_has_left.set()
        else:
            self.server.go_on.wait(TIMEOUT_S)
            self.server.go_on.clear()
        if self.path.endswith("whole"):
            self.send_chunk(b"second\n")
            self.send_chunk(b"")
        self.close_connection = True

    def echo_websocket(self):
        accept = base64.b64encode(hashlib.sha1(self.headers["Sec-WebSocket-Key"].encode() + WEBSOCKET_GUID, usedforsecurity=False).digest())
        self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: %s\r\n\r\n" % accept)
        self.close_connection = True
        # The tests send only short messages.
        while head := self.rfile.read(2):
            mask = self.rfile.read(4)
            data = bytes(byte ^ mask[index % 4] for index, byte in enumerate(self.rfile.read(head[1] & 0x7F)))
            if data == b"key":
                data = self.headers["Authorization"].encode()
            self.wfile.write(bytes([head[0], len(data)]) + data)
            if head[0] & 0x0F == 8:
                return

    def serve_git(self):
        body = b"".join(self.chunks())
        login = base64.b64encode(f"x-access-token:{real('GITHUB_TOKEN')}".encode()).decode()
        if self.headers["Authorization"] != f"Basic {login}":
            self.reply(b"", 401, [("WWW-Authenticate", 'Basic realm="git"')])
            return
        path, _, query = self.path.partition("?")
        variables = {"PATH": os.environ["PATH"], "GIT_PROJECT_ROOT": str(self.server.repositories), "GIT_HTTP_EXPORT_ALL": "1", "REMOTE_USER": "a",
                     "REQUEST_METHOD": self.command, "PATH_INFO": path, "QUERY_STRING": query, "CONTENT_TYPE": self.headers.get("Content-Type", ""),
                     "HTTP_CONTENT_ENCODING": self.headers.get("Content-Encoding", ""), "GIT_PROTOCOL": self.headers.get("Git-Protocol", "")}
        output = subprocess.run(["git", "http-backend"], env=variables, input=body, stdout=subprocess.PIPE, check=True).stdout
        head, _, body = output.partition(b"\r\n\r\n")
        self.reply(body, headers=[line.split(": ", 1) for line in head.decode().splitlines()])


class Seen:
    def __init__(self, method, path, headers):
        self.method, self.path, self.headers = method, path, headers


class CompanyProxy(BaseHTTPRequestHandler):
    """Opens tunnels to this machine only, and answers plain requests itself."""

    def log_message(self, *_):
        pass

    def do_GET(self):
        self.server.seen.append(Seen(self.command, self.path, self.headers))
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\nfrom the proxy")

    def do_CONNECT(self):
        self.server.seen.append(Seen(self.command, self.path, self.headers))
        host, _, port = self.path.rpartition(":")
        check(host.endswith((".test", "localhost")), f"a tunnel to {host}")
        with socket.create_connection(("127.0.0.1", int(port))) as server:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            other = {server: self.connection, self.connection: server}
            while data := (source := select.select(list(other), [], [])[0][0]).recv(65536):
                other[source].sendall(data)


@contextmanager
def team():
    """Yields a developer, the project's lead, and a folder with the providers' certificates."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "conclave").symlink_to(PROGRAM)
        authority = Path(certificates.authority(name))
        certificates.issued(name, "/CN=localhost", "subjectAltName=DNS:localhost,DNS:*.corp.test,IP:127.0.0.1")
        api("sys/config/outbound", allowed_networks="127.0.0.1/32,::1/128", ca_cert=authority.read_text())

        lead = Person(folder / "lead", ADMIN)
        lead.sh(f"mkdir code; cd code; conclave project create {PROJECT}; conclave setup {PROJECT}", folder="")
        api("sys/auth/userpass", type="userpass")
        api("auth/userpass/users/proxied-dev", password=PASSWORD)
        api(f"sys/projects/{PROJECT}/members/proxied-dev", role="developer")
        developer = Person(folder / "developer", ADMIN | {"CONCLAVE_TOKEN": log_in(), "XDG_RUNTIME_DIR": str(folder / "developer")})
        developer.sh("mkdir code; cp ../lead/code/.conclave.toml code", folder="")
        yield developer, lead, folder


def log_in():
    """Returns a new token of the developer."""
    return api("auth/userpass/login/proxied-dev", password=PASSWORD)["auth"]["client_token"]


def guard(lead, key, *flags):
    lead.sh(f"conclave set {' '.join(flags)} {key}={real(key)}")
