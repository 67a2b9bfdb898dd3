"""Loses writes by a promotion, and follows the advice for them. The cluster has a voter in zone a, and a non-voter in zone b."""

import contextlib
import json
import os
import shlex
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from tables import FOLDER, PATIENCE_S, Table, command
from wire import CLUSTER, NODES, conclave, equal, eventually, request

CLUSTER_JSON = Path(os.environ["CLUSTER_JSON"])
SECOND: str = NODES[1]["api_addr"]
SAVED = FOLDER / "lost.snap"


def is_sealed() -> bool:
    with contextlib.suppress(OSError):
        return bool(request(SECOND, "GET", "/v1/sys/seal-status").json["sealed"])
    return False


@contextlib.contextmanager
def beyond_the_cut(while_alone: Callable[[], object] = lambda: None) -> Iterator[None]:
    """What the block writes is lost. After it the second site is promoted, and the first node serves as a non-voter."""
    equal(request(SECOND, "GET", "/v1/sys/mounts").status, 200, "a read, for which the second site catches up")
    pid = json.loads(CLUSTER_JSON.read_text())["nodes"][1]["pid"]
    line = Path(f"/proc/{pid}/cmdline").read_text().split("\0")[:-1]
    command("dev", f"-stop={CLUSTER_JSON.parent}", "-zones=b")
    yield
    command("dev", f"-stop={CLUSTER_JSON.parent}", "-zones=a")
    with (FOLDER / "second.log").open("ab") as log, subprocess.Popen(line, stdout=log, stderr=log) as second:
        try:
            eventually(is_sealed, "the second site starts", PATIENCE_S)
            for key in CLUSTER["unseal_keys"]:
                request(SECOND, "PUT", "/v1/sys/unseal", {"key": key})
            conclave("operator", "site", "promote", "b", node=1)
            while_alone()
        finally:
            second.terminate()
    command("dev", "-detach", f"-dir={CLUSTER_JSON.parent}")
    eventually(lambda: b"last_index" in request(SECOND, "GET", "/v1/sys/cluster/lost").body, "the old site shows its data", PATIENCE_S)
    command("operator", "site", "lost", f"-save={SAVED}")


def listed() -> list[Any]:
    return list(json.loads(conclave("operator", "site", "lost", "-format=json"))["changes"])


def follow_advice(table: Table) -> list[Any]:
    """Runs the commands of the list from top to bottom. Returns what is listed then."""
    for advice in dict.fromkeys(change["advice"] for change in listed()):
        if advice.startswith("conclave "):
            with table.cell(advice, "run"):
                for line in advice.split(" && "):
                    command(*(str(SAVED) if word == "FILE" else word for word in shlex.split(line)[1:]))
    return listed()


def switch_back() -> None:
    command("operator", "site", "lost", "-drop")
    command("operator", "activate")
    command("operator", "site", "switch", "a")
