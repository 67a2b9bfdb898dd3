"""Loses writes by a promotion, and follows the advice for them. The cluster has a voter in zone a, and a non-voter in zone b."""

import contextlib
import json
import os
import shlex
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from tables import FOLDER, PATIENCE_S, Table, Wrong, command
from wire import CLUSTER, NODES, conclave, equal, eventually, request

CLUSTER_JSON = Path(os.environ["CLUSTER_JSON"])
SECOND: str = NODES[1]["api_addr"]
SAVED = FOLDER / "lost.snap"


def is_sealed() -> bool:
    with contextlib.suppress(OSError):
        return bool(request(SECOND, "GET", "/v1/sys/seal-status").json["sealed"])
    return False


@contextlib.contextmanager
def stopped(number: int) -> Iterator[None]:
    """`conclave dev` would start both sites again. It finds the new process by the ID in its file."""
    pid = json.loads(CLUSTER_JSON.read_text())["nodes"][number]["pid"]
    line = Path(f"/proc/{pid}/cmdline").read_text().split("\0")[:-1]
    command("dev", f"-stop={CLUSTER_JSON.parent}", f"-zones={NODES[number]['zone']}")
    yield
    with open(NODES[number]["log"], "ab") as log:
        node = subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    threading.Thread(target=node.wait, daemon=True).start()
    cluster = json.loads(CLUSTER_JSON.read_text())
    cluster["nodes"][number]["pid"] = node.pid
    CLUSTER_JSON.write_text(json.dumps(cluster))


@contextlib.contextmanager
def beyond_the_cut(while_alone: Callable[[], object] = lambda: None) -> Iterator[None]:
    """What the block writes is lost. After it the second site is promoted, and the first node serves as a non-voter."""
    equal(request(SECOND, "GET", "/v1/sys/mounts").status, 200, "a read, for which the second site catches up")
    with contextlib.ExitStack() as outage:
        with stopped(1):
            yield
            outage.enter_context(stopped(0))
        eventually(is_sealed, "the second site starts", PATIENCE_S)
        for key in CLUSTER["unseal_keys"]:
            request(SECOND, "PUT", "/v1/sys/unseal", {"key": key})
        conclave("operator", "site", "promote", "b", node=1)
        while_alone()
    eventually(lambda: b"last_index" in request(SECOND, "GET", "/v1/sys/cluster/lost").body, "the old site shows its data", PATIENCE_S)
    eventually(lambda: any(Path(NODES[0]["data_dir"]).glob("superseded-*/REVOCATIONS-REPEATED")), "revocations are repeated", PATIENCE_S)
    command("operator", "site", "lost", f"-save={SAVED}")


def listed() -> list[Any]:
    return list(json.loads(conclave("operator", "site", "lost", "-format=json"))["changes"])


def follow_advice(table: Table) -> list[Any]:
    """Runs the commands of the list from top to bottom. Returns what is listed then."""
    for advice in dict.fromkeys(change["advice"] for change in listed()):
        if advice.startswith("conclave "):
            with table.cell(advice, "run"):
                try:
                    for line in advice.split(" && "):
                        command(*(str(SAVED) if word == "FILE" else word for word in shlex.split(line)[1:]))
                except Wrong:
                    # An earlier command may have ended the same thing.
                    if advice in [change["advice"] for change in listed()]:
                        raise
    return listed()


def switch_back() -> None:
    command("operator", "site", "lost", "-drop", "-yes")
    command("operator", "activate")
    command("operator", "site", "switch", "a")
