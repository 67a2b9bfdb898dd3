"""Starts the nodes and clusters of a drill, and stops them after each of its parts. A drill can freeze, copy and move them."""

import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import administrator
from basics import TIMEOUT_S, equal
from hosts import CONCLAVE, FIRST_LOGIN, Host, listed, new_folder, static_seal
from surroundings import NO_METADATA, attempt

SCHEDULES = "sys/storage/raft/snapshot-auto"
SCHEDULE = SCHEDULES + "/{}/shared"
THRESHOLD = 2
# With the default heartbeats, a busy machine causes elections, and these end a restore.
SLOW_HEARTBEATS = {"CONCLAVE_HEARTBEAT_MS": "400", "CONCLAVE_ELECTION_TIMEOUT_MIN_MS": "1500", "CONCLAVE_ELECTION_TIMEOUT_MAX_MS": "2000"}
_OF_THIS_PART: list[Host] = []


class Machine(Host):
    """A node that gets the same flags and variables at each start."""

    def __init__(self, folder: Path, name: str, scheme: str, *flags: str, **variables: str) -> None:
        super().__init__(folder, name, scheme)
        self.flags = flags
        self.environment = NO_METADATA | variables
        _OF_THIS_PART.append(self)

    def start(self, *flags: str, **variables: str) -> None:
        super().start(*self.flags, *flags, **(self.environment | variables))

    def responds(self) -> None:
        """Waits until the node reports its status, which it also does while it is sealed or has no cluster."""
        self.until(self.status, "it does not start")

    def backups(self, label: str = "") -> list[Path]:
        """Returns the node's local backups that have this label, the oldest first."""
        return sorted(file for file in self.data.glob("backups/*.snap") if label in file.name)

    def signal(self, number: int) -> None:
        assert self.process
        self.process.send_signal(number)

    def shut_down(self) -> None:
        assert self.process
        self.process.terminate()
        equal(self.process.wait(TIMEOUT_S), 0, f"the exit code of {self.name}")

    def restart(self) -> None:
        self.shut_down()
        self.start()

    def move(self) -> None:
        """Gives a stopped node new addresses."""
        other = Host(self.data.parent, self.name, self.scheme)
        self.port, self.cluster_port, self.url, self.addresses = other.port, other.cluster_port, other.url, other.addresses

    def copy(self, as_disk: bool = False) -> "Machine":
        """Another machine with this one's data as of now, at other addresses. It is not started.

        The copy of a whole disk keeps the files' times of creation. Only that of `last-run` matters, and a hard link keeps it.
        """
        other = Machine(new_folder(), self.name, self.scheme)
        shutil.copy(self.config, other.config)
        with frozen([self]):
            shutil.copytree(self.data, other.data)
            if as_disk:
                (other.data / "last-run").unlink()
                os.link(self.data / "last-run", other.data / "last-run")
        return other

    def unseal(self, shares: list[str]) -> None:
        self.until(lambda: self.status().get("initialized"), "it takes no key shares")
        for share in shares[:THRESHOLD]:
            self.insist("PUT", "sys/unseal", {"key": share})


@contextlib.contextmanager
def frozen(machines: list[Machine]) -> Iterator[None]:
    """Stops the processes, unless an outer call has done so."""
    running = [machine for machine in machines if machine.process and machine.process.poll() is None and not _is_frozen(machine)]
    for machine in running:
        machine.signal(signal.SIGSTOP)
    for machine in running:
        machine.until(lambda machine=machine: _is_frozen(machine), "it does not freeze")
    try:
        yield
    finally:
        for machine in running:
            machine.signal(signal.SIGCONT)


def _is_frozen(machine: Machine) -> bool:
    assert machine.process
    for thread in Path(f"/proc/{machine.process.pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if (thread / "stat").read_text().rsplit(") ", 1)[1][0] != "T":
                return False
    return True


def audit_records(folder: Path, pattern: str) -> list[Any]:
    """Returns the records of requests and responses in the matching files. A line that is being written is left out."""
    lines = (line for file in sorted(folder.glob(pattern)) for line in file.read_text().split("\n")[:-1])
    return [record for record in map(json.loads, lines) if "request" in record]


class _Group:
    """The nodes of one cluster. Requests and commands use `token`, and go to the first node unless `at` names another."""

    token: str

    def __init__(self, nodes: list[Machine]) -> None:
        self.nodes = nodes
        self.first = nodes[0]

    def _join_others(self) -> None:
        for node in self.nodes[1:]:
            join_token = self.ask("POST", "sys/cluster/join-token")["token"]
            node.start("--join-addr", self.first.url, "--join-token", join_token)

    def serves(self) -> None:
        for node in self.nodes:
            node.serves()

    def stop(self) -> None:
        for node in self.nodes:
            node.stop()

    def send(self, method: str, path: str, body: Any = None, at: Host | None = None) -> Any:
        """Returns the whole response to a request that must succeed."""
        return (at or self.first).insist(method, path, body, self.token)

    def ask(self, method: str, path: str, body: Any = None, at: Host | None = None) -> Any:
        """Returns the `data` of the response, or None if the response has no body."""
        answer = self.send(method, path, body, at)
        return answer["data"] if answer else None

    def run(self, line: str, at: Host | None = None, code: int = 0) -> str:
        """Runs `conclave`, checks its exit code, and returns its output and errors."""
        return (at or self.first).run(CONCLAVE, *shlex.split(line), token=self.token, code=code)

    def attempt(self, line: str, at: Host | None = None, output: int = subprocess.PIPE) -> subprocess.CompletedProcess[str]:
        """Runs `conclave`, and leaves its exit code to the caller."""
        return attempt([CONCLAVE, *shlex.split(line)], (at or self.first).variables(self.token), output=output)


class Cluster(_Group):
    """New nodes without TLS that unseal by themselves, with `secret/` and an invited administrator."""

    def __init__(self, count: int, *flags: str) -> None:
        self.folder = new_folder()
        super().__init__([Machine(self.folder, f"n{number}", "http", *flags, **SLOW_HEARTBEATS) for number in range(1, count + 1)])

        first = self.first
        first.config.write_text(static_seal(1))
        first.start()
        first.responds()
        root = first.insist("PUT", "sys/init", {"recovery_shares": 1, "recovery_threshold": 1})["root_token"]
        first.serves()
        self.token = administrator.token_for({"ca_cert": None, "nodes": [{"api_addr": first.url}], "root_token": root}, self.folder)
        self.send("POST", "sys/mounts/secret", {"type": "kv-v2"})

        self._join_others()
        self.serves()
        first.has_voters(count, self.token)

    def restart(self, node: Machine, **variables: str) -> None:
        """Kills the node, starts it again, and waits until it serves."""
        node.stop()
        node.start(**variables)
        node.serves()

    def put(self, name: str, value: str = "a value") -> None:
        self.send("POST", f"secret/data/{name}", {"data": {"value": value}})

    def has_secrets(self, expected: set[str], when: str) -> None:
        for node in self.nodes:
            equal(set(node.insist("LIST", "secret/metadata", token=self.token)["data"]["keys"]), expected, f"the secrets at {node.name} {when}")

    def save(self, name: str) -> Path:
        self.run(f"operator snapshot save {self.folder / name}")
        return self.folder / name

    def listed(self, label: str) -> dict[str, list[str]]:
        """Returns the nodes of each backup with this label, the newest backup first."""
        rows = json.loads(self.run("operator snapshot list -format=json"))["backups"]
        return {row["name"]: row["nodes"] for row in rows if label in row["name"]}

    def all_keep(self, label: str, count: int) -> None:
        for node in self.nodes:
            node.until(lambda node=node: len(node.backups(label)) == count, f"it does not have {count} backups {label}")


class Site(_Group):
    """A running cluster with TLS and `kv/`, for drills of holds and key shares. With a key file, its nodes are listed and found it by themselves."""

    def __init__(self, count: int = 3, key_file: bool = False, outside_audit: bool = False) -> None:
        self.folder, self.key_file = new_folder(), key_file
        self.backups = self.folder / "share/backups"
        self.shares: list[str] = []
        nodes = []
        for number in range(1, count + 1):
            flags = ["--audit-dir", str(self.folder / f"audit{number}")] if outside_audit else []
            nodes.append(Machine(self.folder, f"n{number}", "https", *flags))
        super().__init__(nodes)

        if key_file:
            self._found_by_list()
        else:
            self._found_by_hand()
        self.first.has_voters(count, self.token)
        self.serves()
        self.ask("POST", "sys/mounts/kv", {"type": "kv"})
        for node in self.nodes:
            node.until((node.data / "last-run").exists, "it does not note where it runs")

    def _found_by_list(self) -> None:
        (self.folder / "keys").mkdir()
        (self.folder / "keys/seal.key").write_bytes(os.urandom(32))
        self.configure()
        for node in self.nodes:
            node.start()
        self.first.serves()
        self.token = self.first.log_in()

    def _found_by_hand(self) -> None:
        self.first.config.write_text("")
        self.first.start()
        self.first.responds()
        made = self.first.insist("PUT", "sys/init", {"secret_shares": 3, "secret_threshold": THRESHOLD})
        self.shares = made["keys"]
        self.token = made["root_token"]
        self.first.unseal(self.shares)
        self.first.serves()
        self._join_others()

    def configure(self) -> None:
        """Lists the nodes' present addresses, as a name server would."""
        seal = f'seal "static" {{\n  current_key_id = "one"\n  current_key = "file://{self.folder}/keys/seal.key"\n}}\n'
        self.first.config.write_text(listed(*(node.url for node in self.nodes)) + seal + FIRST_LOGIN)

    def kill(self) -> None:
        for node in self.nodes:
            node.signal(signal.SIGKILL)
        self.stop()

    def shut_down(self) -> None:
        for node in self.nodes:
            node.signal(signal.SIGTERM)
        for node in self.nodes:
            node.shut_down()

    def start(self) -> None:
        """Without a key file, one node gets key shares."""
        for node in self.nodes:
            node.start()
        self.unseal(self.first)
        self.serves()

    def unseal(self, node: Machine) -> None:
        """Gives the node key shares. Does nothing if the site has a key file."""
        if not self.key_file:
            node.unseal(self.shares)

    def mount_database(self, database: Any, **lifetimes: object) -> None:
        """Mounts `database/` with the role `app`, for a server of `databases.py`."""
        self.ask("POST", "sys/mounts/database", {"type": "database"})
        self.ask("POST", "database/config/main", database.settings())
        self.ask("POST", "database/roles/app", {"db_name": "main", "creation_statements": database.create, **lifetimes})

    def findings(self, code: str, at: Host | None = None) -> list[Any]:
        return [finding for finding in self.ask("GET", "sys/doctor", at=at)["findings"] if finding["code"] == code]

    def hold(self, at: Host | None = None) -> str | None:
        """The reason, if the cluster is held."""
        return self.ask("GET", "sys/hold", at=at).get("reason")

    def held(self, at: Host | None = None) -> str:
        (at or self.first).until(lambda: self.hold(at), "the cluster is not held")
        return str(self.hold(at))

    def schedule(self, interval: str, **more: object) -> None:
        self.ask("POST", SCHEDULE.format("config"), {"interval": interval, "storage_type": "local", "path_prefix": str(self.backups), **more})

    def files(self) -> set[str]:
        return {file.name for file in self.backups.glob("*.snap")}

    def backs_up(self, after: float) -> str:
        """Waits until the schedule has recorded a backup that began after that time, and returns the name of its file."""
        def last() -> str:
            return str(self.ask("GET", SCHEDULE.format("status")).get("last_snapshot_url") or "").rsplit("/", 1)[-1]

        def is_done() -> bool:
            equal(self.hold(), None, "the hold of a cluster that should back up")
            return bool(name := last()) and began(name) > after

        self.first.until(is_done, "the schedule makes no backup")
        return last()


def began(file: str) -> float:
    """The second in the name of a backup."""
    return datetime.strptime(re.findall(r"\d{8}T\d{6}Z", file)[0], "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC).timestamp()


def run_parts(*parts: Callable[[], None]) -> None:
    """Runs the parts that the script's arguments name, or else all. The first failure ends the script."""
    by_name = {part.__name__: part for part in parts}
    for name in sys.argv[1:] or by_name:
        print(f"{name}: begins", flush=True)
        try:
            by_name[name]()
        finally:
            while _OF_THIS_PART:
                _OF_THIS_PART.pop().stop()
        print(f"{name}: passed", flush=True)
