"""Imports snapshots of one real server, which all areas have filled. Usage: moving_stores.py openbao|vault [AREA...]

An area is a module `moved_AREA.py`. Its generators `steps*` take the `Move`, and yield between these stages:

1. Fill the old server. What is meant not to come has `stays` in its name: `-verify` must find all else the same.
2. After the import: use the things here, and change some there.
3. After the import of a later snapshot: check the difference.
4. After the old server has stopped and the cluster is activated: check what had been held.
"""

import importlib
import json
import sys
import traceback
from collections.abc import Iterator
from pathlib import Path

from move import Move
from old_server import PROGRAMS, OldServer
from wire import check, conclave, equal


def unusable_input(move: Move) -> None:
    whole, damaged = move.snapshot.read_bytes(), move.old.folder / "damaged"
    middle, shares = len(whole) // 2, move.old.shares
    for content, given in (
        (whole[:middle], shares),
        (whole[:middle] + bytes([whole[middle] ^ 0xFF]) + whole[middle + 1 :], shares),
        (whole, shares[:1]),
        (whole, [shares[0], shares[2][:20] + shares[1][20:]]),
    ):
        damaged.write_bytes(content)
        said = move.run(f"-snapshot={damaged}", code=1, shares=given).stderr
        check("Nothing was imported" in said and not any(share in said for share in shares), f"the error: {said}")


def accounted(move: Move, *flags: str) -> None:
    move.report = move.bring(*flags)
    keys = move.report["keys"]
    equal(keys["brought"] + keys["needless"] + keys["left"], keys["total"], "the sum of the stored keys")


def whole_store(move: Move) -> Iterator[None]:
    """Comes first in each stage, so it sees the cluster before an area uses it."""
    yield
    reasons = map(str, move.report["keys"]["reasons"])
    equal([reason for reason in reasons if "unknown to this program" in reason and "stays" not in reason], [], "unknown keys")
    verified = move.verify()
    unexpected = [line for line in verified["different"] + verified["unknown"] if "stays" not in line.lower()]
    check(not unexpected, f"-verify finds {json.dumps(unexpected, indent=1)}")


def main(name: str, *areas: str) -> None:
    move, failed = Move(OldServer(name)), []
    modules = [f"moved_{area}" for area in areas] or sorted(path.stem for path in Path(__file__).parent.glob("moved_*.py"))
    running = {"the whole store": whole_store(move)}
    for module in modules:
        members = vars(importlib.import_module(module)).items()
        running |= {f"{module}.{member}": steps(move) for member, steps in members if member.startswith("steps")}

    def stage() -> None:
        for area, steps in running.items():
            try:
                next(steps, None)
            except (Exception, SystemExit):  # noqa: BLE001
                traceback.print_exc()
                failed.append(area)

    def state() -> object:
        return [move.here.read("sys/mounts"), move.here.read("sys/auth"), move.here.keys("sys/policies/acl")]

    stage()
    before = state()
    accounted(move, "-dry-run")
    unusable_input(move)
    equal(state(), before, "the cluster after a dry run and unusable input")
    for _ in range(2):
        accounted(move)
        stage()
    move.old.stop()
    conclave("operator", "activate")
    stage()
    equal(failed, [], "failed areas")


if PROGRAMS[sys.argv[1]]:
    main(*sys.argv[1:])
else:
    print("SKIPPED: `make test-all` installs Vault from conda-forge, and has not done so here")
