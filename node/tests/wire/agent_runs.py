"""Starts agents for a script, each in a folder of its own, and ends them with the script."""

import atexit
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from wire import CA_CERT, NODES, TOKEN, equal, eventually, request

CONCLAVE = os.environ["CONCLAVE"]
ADDRESS: str = NODES[0]["api_addr"]
CONNECTION = {"VAULT_ADDR": ADDRESS, "VAULT_CACERT": CA_CERT or ""}


def write(path: str, body: dict[str, object]) -> None:
    eventually(lambda: request(ADDRESS, "POST", f"/v1/{path}", body).status in (200, 204), f"write {path}")


def put(name: str, **fields: str) -> None:
    write(f"secret/data/{name}", {"data": fields})


def field(name: str, key: str) -> str:
    """A template, as a text of HCL."""
    return f'"{{{{ with secret `secret/data/{name}` }}}}{{{{ .Data.data.{key} }}}}{{{{ end }}}}"'


class Run:
    """A program, whose folder has the files `token` and `log`."""

    def __init__(self) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="conclave-agent-"))
        atexit.register(shutil.rmtree, self.folder, ignore_errors=True)
        (self.folder / "token").write_text(TOKEN)

    def start(self, words: list[str], variables: dict[str, str]) -> None:
        """Without a terminal, as a service."""
        variables = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "AWS_EC2_METADATA_DISABLED": "true", **variables}
        with (self.folder / "log").open("wb") as log:
            self.process = subprocess.Popen(words, cwd=self.folder, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                            start_new_session=True)
        atexit.register(self.process.terminate)

    def agent(self, blocks: str, *flags: str, sinks: str = "", variables: dict[str, str] = CONNECTION) -> None:
        login = 'method "token_file" { config = { token_file_path = "token" } }'
        (self.folder / "agent.hcl").write_text(f"auto_auth {{\n{login}\n{sinks}\n}}\n{blocks}")
        self.start([CONCLAVE, "agent", "-config=agent.hcl", *flags], variables)

    def text(self, name: str) -> str:
        path = self.folder / name
        return path.read_text(errors="replace") if path.is_file() else ""

    def gets(self, name: str, expected: str) -> None:
        try:
            eventually(lambda: self.text(name) == expected, f"{name} has {expected!r}")
        except SystemExit:
            print(f"{name} has {self.text(name)!r}. The log:\n{self.text('log')}")
            raise

    def ends(self, code: int, why: str) -> None:
        eventually(lambda: self.process.poll() is not None, f"{why}: it ends")
        equal(self.process.returncode, code, f"{why}: the exit code after {self.text('log')}")

    def stop(self, code: int = 0) -> None:
        self.process.terminate()
        self.ends(code, "SIGTERM")
