"""Stands in for what an operator has around a cluster: a shell, a terminal, the shipped configurations, a webhook and an S3 store."""

import contextlib
import os
import pty
import re
import select
import shutil
import ssl
import subprocess
import sys
import termios
import threading
from collections.abc import Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

from basics import check, equal, eventually
from hosts import CONCLAVE, PATIENCE_S

BUCKET = "bucket"
NO_METADATA = {"AWS_EC2_METADATA_DISABLED": "true"}
# Findings that depend on the machine which runs the test.
OF_THIS_MACHINE = {"disk", "disk-allowance", "open-files"}
_DEPLOY = Path(__file__).resolve().parents[3] / "deploy"


def shipped_config(name: str, replacements: dict[str, str]) -> str:
    """Returns the text of a file in `deploy/` after the replacements, each of which must apply."""
    text = (_DEPLOY / name).read_text()
    for old, new in replacements.items():
        check(old in text, f"{name} lacks {old}")
        text = text.replace(old, new)
    return text


def client_variables(home: Path, address: str = "") -> dict[str, str]:
    # No program is found, so the command cannot start a service of this machine.
    variables = {"HOME": str(home), "PATH": str(home / "nothing"), **NO_METADATA}
    if address:
        variables["VAULT_ADDR"] = address
    return variables


def attempt(command: Sequence[str], variables: dict[str, str], *, folder: Path | None = None, given: str | None = None,
            output: int = subprocess.PIPE) -> subprocess.CompletedProcess[str]:
    """Runs a command that may fail. `given` is its input, and `output` is a file descriptor for its standard output."""
    stdin = subprocess.DEVNULL if given is None else None
    return subprocess.run(command, env=variables, cwd=folder, stdin=stdin, input=given, stdout=output, stderr=subprocess.PIPE,
                          text=True, timeout=PATIENCE_S, check=False)


def run(arguments: Sequence[str], variables: dict[str, str], code: int = 0, program: Sequence[str] = (CONCLAVE,)) -> str:
    """Runs a command in its home folder, as a script does. Returns its output, followed by its errors."""
    done = attempt([*program, *arguments], variables, folder=Path(variables["HOME"]))
    equal(done.returncode, code, f"the exit code of {' '.join(arguments)}:\n{done.stdout}{done.stderr}")
    return done.stdout + done.stderr


def printed(command: str, output: str) -> str:
    """Returns the argument of a command that `cluster create` has printed."""
    found = re.findall(rf"conclave {command} '?([^'\s]+)", output)
    equal(len(found), 1, f"the lines with 'conclave {command}' in:\n{output}\n")
    return str(found[0])


def has(output: str, *texts: str) -> None:
    check(all(text in output for text in texts), f"{texts} are not all in:\n{output}")


class Terminal:
    """A command at a terminal. `shown` is all that the person has seen."""

    def __init__(self, command: Sequence[str], variables: dict[str, str]) -> None:
        self.screen, terminal = pty.openpty()
        self.process = subprocess.Popen([str(shutil.which("setsid")), "--ctty", *command], env=variables, cwd=variables["HOME"],
                                        stdin=terminal, stdout=terminal, stderr=terminal)
        os.close(terminal)
        self.received, self.awaited = b"", 0

    @property
    def shown(self) -> str:
        return self.received.decode(errors="replace")

    def read(self) -> bool:
        check(select.select([self.screen], [], [], PATIENCE_S)[0], f"the terminal is silent after:\n{self.shown}")
        with contextlib.suppress(OSError):
            more = os.read(self.screen, 65536)
            self.received += more
            return bool(more)
        return False

    def wait_for(self, text: str) -> None:
        while (found := self.shown.find(text, self.awaited)) < 0:
            check(self.read(), f"the command has ended without {text!r}:\n{self.shown}")
        self.awaited = found + len(text)

    def answer(self, question: str, answer: str) -> None:
        self.wait_for(question)
        os.write(self.screen, f"{answer}\n".encode())

    def answer_hidden(self, question: str, answer: str) -> None:
        """A person types only after the echo is off."""
        self.wait_for(question)
        eventually(lambda: not termios.tcgetattr(self.screen)[3] & termios.ECHO, f"the answer to {question!r} would be shown")
        os.write(self.screen, f"{answer}\n".encode())

    def enter(self, shares: Sequence[str]) -> None:
        for number, share in enumerate(shares, 1):
            self.answer_hidden(f"Share {number} of {len(shares)}", share)

    def shares(self) -> list[str]:
        self.wait_for("nothing is created")
        return re.findall(r"(?:Key share|Recovery key) \d+: (\S+)", self.shown)

    def ends(self, code: int = 0) -> str:
        while self.read():
            pass
        os.close(self.screen)
        equal(self.process.wait(), code, f"the exit code after:\n{self.shown}\n")
        return self.shown


class Handler(BaseHTTPRequestHandler):
    def body(self) -> bytes:
        return self.rfile.read(int(self.headers.get("Content-Length", 0)))

    def answer(self, status: int, body: bytes = b"", **headers: str) -> None:
        self.send_response(status)
        for name, value in {**headers, "Content-Length": str(len(body))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, address: str, handler: type[Handler], tls: ssl.SSLContext | None = None) -> None:
        super().__init__((address, 0), handler)
        self.url = f"{'https' if tls else 'http'}://{address}:{self.server_port}"
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request: Any, client_address: Any) -> None:
        # Callers are killed on purpose.
        if not isinstance(sys.exception(), ConnectionError):
            super().handle_error(request, client_address)


class OutsideHandler(Handler):
    server: "Outside"

    def do_POST(self) -> None:
        self.server.messages.append(self.body().decode())
        self.answer(200)

    def do_GET(self) -> None:
        body, objects, url = self.body(), self.server.objects, urlsplit(self.path)
        bucket, _, key = url.path[1:].partition("/")
        if bucket != BUCKET:
            self.answer(404, b"<Error><Code>NoSuchBucket</Code></Error>")
        elif self.command == "PUT":
            objects[key] = body
            self.answer(200, ETag='"1"')
        elif self.command == "DELETE":
            objects.pop(key, None)
            self.answer(204)
        elif not key:
            [prefix] = parse_qs(url.query).get("prefix", [""])
            names = [name for name in sorted(objects) if name.startswith(prefix) and "uploads" not in url.query]
            listed = "".join(f"<Contents><Key>{name}</Key><Size>{len(objects[name])}</Size></Contents>" for name in names)
            self.answer(200, f"<ListBucketResult>{listed}</ListBucketResult>".encode())
        else:
            first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
            self.answer(206, objects[key][first:last + 1])

    do_PUT = do_DELETE = do_GET


class Outside(Server):
    """A webhook, and an S3 store with one bucket, for small objects."""

    def __init__(self, address: str = "127.0.0.1", tls: ssl.SSLContext | None = None) -> None:
        self.objects: dict[str, bytes] = {}
        self.messages: list[str] = []
        super().__init__(address, OutsideHandler, tls)
        self.webhook = f"{self.url}/webhook"
        settings = (f"aws_s3_endpoint={self.url}", f"aws_s3_disable_tls={str(not tls).lower()}", "aws_access_key_id=a", "aws_secret_access_key=b")
        self.settings = [f"-backup-setting={setting}" for setting in settings]
        self.flags = ["-admin=lea", f"-backups=s3://{BUCKET}/prod", *self.settings, f"-notify={self.webhook}"]

    def has_good_backup(self, folder: Path) -> None:
        check(self.objects and all(key.startswith("prod/") for key in self.objects), f"the bucket has {list(self.objects)}")
        (folder / "from-s3.snap").write_bytes(self.objects[max(self.objects)])
        run(["operator", "snapshot", "verify", str(folder / "from-s3.snap")], client_variables(folder, self.url))
