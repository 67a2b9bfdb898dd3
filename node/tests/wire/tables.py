"""What the tables of credentials and of objects share: quick requests, the clients that use things, and the list of wrong cells."""

import atexit
import base64
import contextlib
import functools
import hmac
import http.client
import json
import os
import shutil
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from signer import sign
from wire import CA_CERT, NODES, TOKEN, Answer, check, environment

URL: str = NODES[0]["api_addr"]
FOLDER = Path(tempfile.mkdtemp(prefix="conclave-table-"))
atexit.register(shutil.rmtree, FOLDER, ignore_errors=True)
PATIENCE_S = 60
# Sooner than the server closes an idle connection.
IDLE_S = 1
TOTP_KEY = {"generate": True, "issuer": "Shop", "account_name": "app", "qr_size": 0, "period": 3600, "digits": 8}
SNAPSHOT = "sys/storage/raft/snapshot"


class Wrong(Exception):
    """A cell is wrong."""


class Refused(Wrong):
    """The server has said no, which is not the same as a failure."""


class Connection:
    def __init__(self, certificate: Path | None = None) -> None:
        tls = ssl.create_default_context(cafile=CA_CERT)
        if certificate:
            tls.load_cert_chain(certificate)
        self.http, self.used = http.client.HTTPSConnection(URL.removeprefix("https://"), context=tls, timeout=PATIENCE_S), 0.0

    def send(self, method: str, target: str, body: Any, headers: dict[str, str]) -> Answer:
        data = body if body is None or isinstance(body, (str, bytes)) else json.dumps(body)
        deadline = time.monotonic() + PATIENCE_S
        while True:
            if time.monotonic() > self.used + IDLE_S:
                self.http.close()
            self.used = time.monotonic()
            self.http.request(method, target, data, headers)
            response = self.http.getresponse()
            answer = Answer(response.status, response.headers, response.read())
            if answer.status not in (429, 503) or time.monotonic() > deadline:
                break
            time.sleep(0.05)
        if answer.status >= 400:
            # For a missing issuer, the status is 500 as in Vault.
            is_refusal = answer.status < 429 or b"could not fetch the CA certificate" in answer.body
            raise (Refused if is_refusal else Wrong)(f"{method} {target}: {answer.status} {answer.body[:400]!r}")
        return answer


send = Connection().send


def call(method: str, path: str, body: Any = None, token: str = TOKEN) -> Any:
    return send(method, f"/v1/{path}", body, {"X-Vault-Token": token} if token else {}).json


def read(path: str, token: str = TOKEN) -> Any:
    return call("GET", path, token=token)["data"]


def write(path: str, /, **fields: Any) -> Any:
    """Returns the answer's `auth` or `data`."""
    answer = call("POST", path, fields) or {}
    return answer.get("auth") or answer.get("data")


def login(path: str, /, **fields: Any) -> Any:
    return call("POST", path, fields, token="")["auth"]


def mount_route(mount: str) -> str:
    return f"sys/{mount}" if mount.startswith("auth/") else f"sys/mounts/{mount}"


def command(*arguments: str, stdin: str = "") -> str:
    """All that the command prints, warnings too."""
    done = subprocess.run([os.environ["CONCLAVE"], *arguments], env=environment(NODES[0]), input=stdin, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, timeout=3 * PATIENCE_S, check=False)
    if done.returncode:
        raise Wrong(f"conclave {' '.join(arguments)}: {done.stdout}")
    return done.stdout


def backup() -> bytes:
    return bytes(send("GET", f"/v1/{SNAPSHOT}", None, {"X-Vault-Token": TOKEN}).body)


def attempt(use: Callable[[], Any]) -> Any:
    """None if it is refused."""
    try:
        return use()
    except Refused:
        return None


def file(name: str, content: str | bytes) -> Path:
    (FOLDER / name).write_bytes(content.encode() if isinstance(content, str) else content)
    return FOLDER / name


@functools.cache
def _jwt(claims: str) -> str:
    return str(sign({"iat": int(time.time()), "exp": int(time.time()) + 3000, **json.loads(claims)}))


def jwt(**claims: Any) -> str:
    return _jwt(json.dumps(claims))


def claims_in(token: str) -> Any:
    return json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))


def shows_code_of(path: str, url: str) -> bool:
    """Whether a `TOTP_KEY` has the seed in this URL. To validate a code would use it up."""
    seed, period = base64.b32decode(url.partition("secret=")[2].partition("&")[0]), int(time.time()) // 3600
    macs = [hmac.digest(seed, (period + step).to_bytes(8), "sha1") for step in (-1, 0, 1)]
    return int(read(path)["code"]) in [(int.from_bytes(mac[mac[-1] & 15:][:4]) & 0x7fffffff) % 10**8 for mac in macs]


def signed(key: tuple[str, ...], service: str, url: str, body: str, headers: dict[str, str]) -> dict[str, str]:
    request = AWSRequest("POST", url, headers, body)
    SigV4Auth(Credentials(*key), service, "us-east-1").add_auth(request)
    return dict(request.headers)


def secrets_manager(key: tuple[str, ...], action: str, **fields: Any) -> Any:
    body, headers = json.dumps(fields), {"X-Amz-Target": f"secretsmanager.{action}", "Content-Type": "application/x-amz-json-1.1"}
    return send("POST", "/", body, signed(key, "secretsmanager", f"{URL}/", body, headers)).json


def login_by_certificate(mount: str, pem: str) -> Any:
    """`pem` has the certificate and its key."""
    connection = Connection(file("client.pem", pem))
    with contextlib.closing(connection.http):
        return connection.send("POST", f"/v1/{mount}/login", {}, {}).json["auth"]


class Table:
    def __init__(self) -> None:
        self.cells = 0
        self.wrong: list[str] = []

    @contextlib.contextmanager
    def cell(self, row: str, column: str) -> Iterator[None]:
        self.cells += 1
        try:
            yield
        except Wrong as error:
            self.wrong.append(f"{row} x {column}")
            print(f"WRONG {row} x {column}: {error}", flush=True)

    def wait(self, holds: Callable[[], object]) -> None:
        """For what the leader does right after its answer. A table that has failed anyway is less patient."""
        deadline = time.monotonic() + (1 if self.wrong else PATIENCE_S)
        while not holds() and time.monotonic() < deadline:
            time.sleep(0.05)

    def end(self) -> None:
        check(not self.wrong, f"{len(self.wrong)} of {self.cells} cells are wrong, the first: {self.wrong[:1]}")
        print(f"{self.cells} cells are right")


def require(holds: object, message: str) -> None:
    if not holds:
        raise Wrong(message)
