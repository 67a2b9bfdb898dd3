"""A server of one node under one seal, for the tests of key management services."""

import atexit
import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from basics import free_port
from cloud_services import CANARY
from wire import Answer, check, equal, eventually, request

CONCLAVE = os.environ["CONCLAVE"]
CLOSED = "127.0.0.1:1"
# Whatever a test does not point at a stand-in finds nobody, on this machine.
LOCAL = {"AWS_EC2_METADATA_SERVICE_ENDPOINT": f"http://{CLOSED}", "AWS_ENDPOINT_URL": f"http://{CLOSED}", "GCE_METADATA_HOST": CLOSED,
         "AZURE_POD_IDENTITY_AUTHORITY_HOST": f"http://{CLOSED}", "AZURE_AUTHORITY_HOST": f"http://{CLOSED}"}


def together(tests: Iterable[Callable[[], None]]) -> None:
    """They mostly wait."""
    with ThreadPoolExecutor(4) as pool:
        for running in [pool.submit(test) for test in tests]:
            running.result()


class Server:
    def __init__(self, kind: str, settings: dict[str, str], variables: dict[str, str] | None = None) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="conclave-kms-"))
        atexit.register(shutil.rmtree, self.folder, ignore_errors=True)
        atexit.register(self.stop)
        self.kind, self.settings, self.token = kind, settings, ""
        self.variables = {**LOCAL, "HOME": str(self.folder), **(variables or {})}
        self.process: subprocess.Popen[bytes] | None = None
        self.host, self.cluster_host = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
        self.address = f"http://{self.host}"

    def write(self, name: str, text: str) -> None:
        (self.folder / name).parent.mkdir(exist_ok=True)
        (self.folder / name).write_text(text)

    def stop(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def start(self, **changed: str) -> None:
        """A cold start, with these settings of the seal changed."""
        self.stop()
        self.write("server.json", json.dumps({
            "storage": {"raft": {"path": str(self.folder / "data"), "node_id": "n1"}}, "seal": {self.kind: self.settings | changed},
            "listener": {"tcp": {"address": self.host, "cluster_address": self.cluster_host, "tls_disable": True}},
            "api_addr": self.address, "cluster_addr": f"https://{self.cluster_host}"}))
        with (self.folder / "log").open("ab") as log:
            self.process = subprocess.Popen([CONCLAVE, "server", "-config=server.json"], cwd=self.folder, env=self.variables,
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.until(self.status, "it answers")

    def log(self) -> str:
        return (self.folder / "log").read_text()

    def until(self, holds: Callable[[], object], what: str) -> None:
        try:
            eventually(lambda: self.process.poll() is not None or holds(), f"{self.kind}: {what}", 60)
            check(self.process.poll() is None, f"{self.kind}: the server ended before {what}")
        except SystemExit:
            print(self.status(), self.log()[-3000:], sep="\n")
            raise
        check(CANARY not in self.log() + self.status(), f"{self.kind}: a secret is repeated before {what}")

    def ask(self, method: str, path: str, body: object = None) -> Answer:
        return request(self.address, method, f"/v1/{path}", body, token=self.token)

    def status(self) -> str:
        try:
            return self.ask("GET", "sys/seal-status").body.decode()
        except OSError:
            return ""

    def init(self) -> Answer:
        return self.ask("PUT", "sys/init", {"recovery_shares": 1, "recovery_threshold": 1})

    def refuses_init(self, *reasons: str) -> None:
        answer = self.init()
        said = answer.body.decode()
        check(answer.status >= 400 and all(reason in said for reason in reasons) and CANARY not in said, f"init says {reasons}: {said}")
        equal(json.loads(self.status())["initialized"], False, f"initialized after {reasons}")

    def founds(self) -> None:
        answer = self.init()
        equal(answer.status, 200, f"init under {self.kind} with {list(self.variables)}: {answer.body}")
        self.token = answer.json["root_token"]
        self.until(lambda: self.ask("PUT", "cubbyhole/kept", {"value": "kept"}).status == 204, "it takes a secret")

    def unseals(self) -> None:
        self.until(lambda: self.ask("GET", "cubbyhole/kept").status == 200, "it unseals itself")
        equal(self.ask("GET", "cubbyhole/kept").json["data"], {"value": "kept"}, "the secret")

    def waits(self, reason: str, **changed: str) -> None:
        """After a cold start it stays sealed, and says why."""
        self.start(**changed)
        self.until(lambda: reason in self.status(), f"its status says {reason!r}")
        equal(json.loads(self.status())["sealed"], True, f"sealed with {reason!r}")

    def round_trip(self) -> None:
        self.start()
        self.founds()
        self.start()
        self.unseals()
