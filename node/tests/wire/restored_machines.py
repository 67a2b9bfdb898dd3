"""Machines that are all put back to one moment are held, and delete no backup. Restarts, power cuts and new addresses start no hold.

Arguments: the names of the parts to run. `restarts` needs PostgreSQL.
"""

import itertools
import json
import re
import threading
import time
from datetime import UTC, datetime

from basics import check, equal
from databases import PostgreSql
from machines import SCHEDULE, Site, began, frozen, run_parts

# A schedule of two seconds is overdue after a restore, and is looked at each second.
LOOKS_S = 3


class Moment:
    """A snapshot of all machines, which has the secret `kv/before`. The secret `kv/after` is written later."""

    def __init__(self, site: Site, as_disks: bool) -> None:
        self.site = site
        # Reasons give times in seconds, and this one must differ from that of the founding.
        time.sleep(1)
        self.earliest = int(time.time())
        site.ask("POST", "kv/before", {"value": "kept"})
        with frozen(site.nodes):
            self.copies = [node.copy(as_disks) for node in site.nodes]
            self.latest = time.time() + 1
        site.serves()
        site.ask("POST", "kv/after", {"value": "lost"})
        self.written = time.time()

    def put_back(self) -> None:
        for node, copy in zip(self.site.nodes, self.copies, strict=True):
            node.empty()
            copy.data.rename(node.data)

    def is_held_for(self, evidence: str) -> None:
        site = self.site
        reason = site.held()
        check(evidence in reason, f"the reason does not say {evidence!r}: {reason}")
        for node in site.nodes:
            equal(site.ask("GET", "kv/before", at=node), {"value": "kept"}, f"the earlier secret at {node.name}")
        equal(site.first.ask("GET", "kv/after", token=site.token)[0], 404, "the later secret")
        site.ask("POST", "kv/meanwhile", {"value": "a held cluster takes writes"})
        check("Held" in site.run("status"), "the status does not say that the cluster is held")
        check(reason in json.dumps(site.findings("hold")), f"doctor does not give the reason: {site.findings('hold')}")
        ends = re.search(r"data ends at (\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d)", reason)
        check(ends, f"the reason does not say when the data ends: {reason}")
        said = datetime.fromisoformat(f"{ends[1]}Z").timestamp()
        check(self.earliest <= said <= self.latest, f"the last write was {self.earliest - said:.0f} seconds after the time in: {reason}")


def activate(site: Site) -> None:
    check("Success!" in site.run("operator activate"), "the activation says nothing")
    equal(site.hold(), None, "the hold after the activation")


def restart_starts_no_hold(site: Site) -> None:
    """A node replaces `last-run` once the cluster has looked for evidence."""
    stamps = [(node.data / "last-run").stat().st_mtime_ns for node in site.nodes]
    site.shut_down()
    site.start()
    for node, stamp in zip(site.nodes, stamps, strict=True):
        node.until(lambda node=node, stamp=stamp: (node.data / "last-run").stat().st_mtime_ns != stamp, "it looks for no evidence")
    equal(site.hold(), None, "the hold after an activation and a restart")


def forget_marks(site: Site) -> None:
    """As with a key on a read-only volume."""
    for mark in site.folder.glob("keys/.conclave-*"):
        mark.unlink()


def with_an_overdue_schedule() -> None:
    """Key shares, copied files, and a schedule that keeps one backup."""
    site = Site()
    site.schedule("2s", retain=1)
    site.backs_up(0)
    moment = Moment(site, as_disks=False)
    site.backs_up(moment.written)
    site.kill()
    files = site.files()
    newer = {file for file in files if began(file) > moment.written}
    check(newer, f"no backup has the later secret: {files}")
    moment.put_back()
    site.start()
    moment.is_held_for("copies")
    time.sleep(LOOKS_S)
    equal(files - site.files(), set(), "the backups that a held cluster has deleted")

    reason = site.hold()
    site.kill()
    site.start()
    equal(site.hold(), reason, "the hold after a restart")
    activate(site)
    own = site.backs_up(time.time())
    site.first.until(lambda: own not in site.files(), "the schedule does not delete its own backups")
    equal(newer - site.files(), set(), "the backups of the lost time that were deleted after the activation")
    restart_starts_no_hold(site)


def by_copied_files() -> None:
    site = Site(key_file=True)
    moment = Moment(site, as_disks=False)
    moment.put_back()
    forget_marks(site)
    site.start()
    moment.is_held_for("copies")
    activate(site)
    restart_starts_no_hold(site)


def by_a_newer_backup() -> None:
    """The next backup is not due for a day, so the newest file stays that of the lost time."""
    site = Site(key_file=True)
    site.schedule("24h")
    site.ask("POST", SCHEDULE.format("start"))
    site.backs_up(0)
    moment = Moment(site, as_disks=True)
    time.sleep(1)
    site.ask("POST", SCHEDULE.format("start"))
    newer = site.backs_up(moment.written)
    files = site.files()
    moment.put_back()
    forget_marks(site)
    site.start()
    moment.is_held_for(f"a backup at {datetime.fromtimestamp(began(newer), UTC):%FT%TZ}")
    activate(site)
    restart_starts_no_hold(site)
    equal(files - site.files(), set(), "the backups that were deleted")


def by_the_audit_folder() -> None:
    site = Site(outside_audit=True)
    moment = Moment(site, as_disks=True)
    index = site.ask("GET", "sys/storage/raft/autopilot/state")["servers"]
    reached = max(server["last_index"] for server in index.values())
    # The nodes' reports of their indexes may lag.
    for number in range(10):
        site.ask("POST", "kv/after", {"value": number})
    for number, node in enumerate(site.nodes, 1):
        mark = site.folder / f"audit{number}/.conclave-cluster-of-{node.name}"
        node.until(lambda mark=mark: mark.exists() and json.loads(mark.read_text())["index"] >= reached + 5, "its mark does not advance")
    moment.put_back()
    site.start()
    moment.is_held_for("older data")
    activate(site)
    restart_starts_no_hold(site)


def restarts() -> None:
    """With every source of evidence in place. Nobody unseals or activates anything."""
    database, site = PostgreSql(), Site(key_file=True, outside_audit=True)
    site.mount_database(database, default_ttl="1s")
    site.schedule("1s")
    site.backs_up(0)

    def goes_on(after: str, backs_up: bool = True) -> None:
        site.serves()
        user = site.ask("GET", "database/creds/app")["username"]
        site.first.until(lambda: site.hold() or user not in database.users(), f"a lease does not expire after {after}")
        equal(site.hold(), None, f"the hold after {after}")
        if backs_up:
            site.backs_up(time.time())

    site.shut_down()
    site.start()
    goes_on("a restart of all nodes")

    for node in site.nodes:
        node.restart()
        node.serves()
    goes_on("a rolling restart")

    written = cut_power_during_a_backup(site)
    site.start()
    goes_on("a power cut")
    equal(written - set(site.ask("LIST", "kv/load")["keys"]), set(), "the acknowledged writes that a power cut has lost")

    site.shut_down()
    for node in site.nodes:
        node.move()
    site.configure()
    site.start()
    goes_on("a start at new addresses")

    # A share that is not mounted. The file in its place keeps the nodes from making the folder anew.
    site.shut_down()
    share, away = site.backups.parent, site.folder / "away"
    share.rename(away)
    share.touch()
    site.start()
    goes_on("a start without the backups' folder", backs_up=False)
    site.shut_down()
    share.unlink()
    away.rename(share)
    site.start()
    goes_on("a start with the folder back")


def cut_power_during_a_backup(site: Site) -> set[str]:
    """Returns the names of the secrets whose writes were acknowledged."""
    written: set[str] = set()
    is_cut = threading.Event()

    def write() -> None:
        for name in itertools.takewhile(lambda _: not is_cut.is_set(), map(str, itertools.count())):
            if site.first.ask("POST", f"kv/load/{name}", {"value": "x" * 10_000}, site.token)[0] == 204:
                written.add(name)

    def is_caught() -> bool:
        for _ in range(200):
            if any(site.backups.glob(".*.part")):
                with frozen(site.nodes):
                    if any(site.backups.glob(".*.part")):
                        site.kill()
                        return True
            time.sleep(0.002)
        return False

    writer = threading.Thread(target=write)
    writer.start()
    try:
        site.first.until(lambda: len(written) >= 10, "it takes no writes")
        site.first.until(is_caught, "no unfinished backup was seen")
    finally:
        is_cut.set()
        writer.join()
    return written


run_parts(with_an_overdue_schedule, by_copied_files, by_a_newer_backup, by_the_audit_folder, restarts)
