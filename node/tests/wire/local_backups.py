"""Every node keeps backups unasked, no restore loses the present, and schedules delete no history.

It starts its own nodes, and acts as an invited administrator. Arguments: the names of the parts to run.
"""

import json
import shutil
import struct
import sys
import tarfile
from datetime import UTC, datetime, timedelta
from pathlib import Path

from basics import check, equal
from machines import SCHEDULES, Cluster, Machine, run_parts

LOCAL = "sys/storage/raft/snapshot-local"
UNDO = "sys/storage/raft/snapshot-undo"
KEYRING_KEY = b"\x02"


def keyring_in(backup: Path) -> bytes:
    with tarfile.open(backup) as archive:
        state = archive.extractfile("state.bin")
        while state and (head := state.read(2)):
            key = state.read(int.from_bytes(head))
            _, length = struct.unpack(">QI", state.read(12))
            sealed = state.read(length)
            if key == KEYRING_KEY:
                return sealed
    sys.exit(f"FAILED: {backup.name} has no keyring")


def wait_for_daily_backups(cluster: Cluster) -> None:
    for host in cluster.nodes:
        host.until(lambda host=host: host.backups("daily"), "it makes no daily backup")


def verify(cluster: Cluster, host: Machine, file: Path) -> None:
    check("was not modified" in cluster.run(f"operator snapshot verify -config={host.config} {file}"), f"{file.name} is verified")


def restore_an_old_backup(cluster: Cluster) -> Path:
    """Returns the restored backup, which has the secret `old` and lacks the later secret `present`."""
    cluster.put("old")
    backup = cluster.save("old.snap")
    cluster.put("present")
    cluster.run(f"operator snapshot restore {backup}")
    return backup


def daily_backups(cluster: Cluster) -> None:
    wait_for_daily_backups(cluster)
    listed = cluster.listed("daily")
    for host in cluster.nodes:
        file = host.backups("daily")[0]
        check(host.name in listed.get(file.name, []), f"{file.name} of {host.name} is not in {listed}")
        equal(file.stat().st_mode & 0o077, 0, "the rights of others to a backup")
        verify(cluster, host, file)

        copy = cluster.folder / "copy.snap"
        cluster.run(f"operator snapshot save -from={file.name} {copy}", host)
        equal(copy.read_bytes(), file.read_bytes(), f"the download at {host.name}")


def two_restores_lose_nothing(cluster: Cluster) -> None:
    cluster.put("first")
    first = cluster.save("first.snap")
    cluster.put("second")
    second = cluster.save("second.snap")
    cluster.put("present")
    cluster.run(f"operator snapshot restore {first}")
    cluster.put("between")
    cluster.run(f"operator snapshot restore {second}", cluster.nodes[1])
    cluster.has_secrets({"first", "second"}, "after two restores")
    cluster.all_keep("before-restore", 2)

    cluster.run("operator snapshot undo -yes", cluster.nodes[2])
    cluster.has_secrets({"first", "between"}, "after an undo")
    cluster.all_keep("before-restore", 3)

    # Only n1 keeps the state from before the first restore.
    n1, n2, n3 = cluster.nodes
    oldest = n1.backups("before-restore")[0]
    for host in n2, n3:
        host.backups(oldest.name[oldest.name.index("before-restore"):])[0].unlink()
    equal(cluster.listed("before-restore")[oldest.name], ["n1"], "the nodes with the oldest backup")
    copy = cluster.folder / "copy.snap"
    cluster.run(f"operator snapshot save -from={oldest.name} {copy}", n2)
    equal(copy.read_bytes(), oldest.read_bytes(), "the download at a node that lacks the file")
    cluster.run(f"operator snapshot restore -only=secret/present {oldest.name}", n3)
    cluster.has_secrets({"first", "between", "present"}, "after a part was restored")
    cluster.run(f"operator snapshot restore {oldest.name}", n3)
    cluster.has_secrets({"first", "second", "present"}, "as they were before the first restore")


def guards(cluster: Cluster) -> None:
    n1 = cluster.first
    name = n1.backups()[0].name

    def token_with(policy: str, rules: dict[str, list[str]]) -> str:
        text = json.dumps({"path": {path: {"capabilities": capabilities} for path, capabilities in rules.items()}})
        cluster.send("PUT", f"sys/policies/acl/{policy}", {"policy": text})
        return str(cluster.send("POST", "auth/token/create", {"policies": [policy]})["auth"]["client_token"])

    refused = {
        "no token": "",
        "a reader of secrets": token_with("reader", {"secret/*": ["read"]}),
        "one who may only restore": token_with("restorer", {"sys/storage/raft/snapshot": ["update"]}),
        "one who is denied backups": token_with("denied", {"sys/*": ["read", "sudo"], "sys/storage/raft/snapshot": ["deny"]}),
    }
    for who, token in refused.items():
        for path in LOCAL, f"{LOCAL}/{name}":
            equal(n1.ask("GET", path, token=token)[0], 403, f"{path} for {who}")

    # These files exist, and are named like backups or lie beside them.
    shutil.copy(n1.backups()[0], n1.data / name)
    (n1.data / "backups/x").write_text("no backup")
    for wrong in "../x", "x", f"../{name}", f"..%2F{name}", f"%2E%2E/{name}", f"{n1.data}/{name}":
        status, answer = n1.ask("GET", f"{LOCAL}/{wrong}", token=cluster.token)
        check(status in (400, 404), f"the backup {wrong}: {status} {answer}")
        done = cluster.attempt(f"operator snapshot save -from={wrong} {cluster.folder}/wrong.snap")
        check(done.returncode != 0 and not (cluster.folder / "wrong.snap").exists(), f"save -from={wrong}: {done.stdout}{done.stderr}")
    unknown = name.replace("conclave-2", "conclave-1")
    check("snapshot list" in cluster.run(f"operator snapshot restore {unknown}", code=2), "an unknown name points to the list")


def a_node_that_leaves_erases_them(cluster: Cluster) -> None:
    n3 = cluster.nodes[2]
    check(n3.backups(), "n3 has backups")
    cluster.run("leave -node=n3", n3)
    n3.stop()
    n3.start()
    n3.responds()
    equal(n3.backups(), [], "the backups of a node that has left")
    check(all(host.backups() for host in cluster.nodes[:2]), "the other nodes keep theirs")


def everyday() -> None:
    cluster = Cluster(3)
    daily_backups(cluster)
    two_restores_lose_nothing(cluster)
    guards(cluster)
    a_node_that_leaves_erases_them(cluster)


def restore_is_killed(cluster: Cluster, backup: Path, point: str) -> None:
    """n2 dies at this point of the restore, and stays down."""
    n2 = cluster.nodes[1]
    cluster.restart(n2, FAILPOINTS=f"{point}=return(kill)")
    done = cluster.attempt(f"operator snapshot restore {backup}", n2)
    check(done.returncode != 0, f"the restore has passed {point}: is this a build with fail points?")
    n2.until(lambda: n2.process and n2.process.poll() is not None, f"it has not died at {point}: {done.stderr}")


def accidents() -> None:
    cluster = Cluster(3)
    n1, n2, n3 = cluster.nodes
    backup = restore_an_old_backup(cluster)
    restore_is_killed(cluster, backup, "restore-finish")
    cluster.restart(n2)
    cluster.has_secrets({"old"}, "after a failed second restore")
    cluster.run("operator snapshot undo -yes")
    cluster.has_secrets({"old", "present"}, "after the undo that follows a failed restore")

    cluster.put("latest")
    restore_is_killed(cluster, backup, "restore-finished")
    equal(n1.insist("LIST", "secret/metadata", token=cluster.token)["data"]["keys"], ["old"], "the secrets after an unanswered restore")
    cluster.run("operator snapshot undo -yes", n3)
    cluster.restart(n2)
    cluster.has_secrets({"old", "present", "latest"}, "after the undo of a restore whose node was killed")

    def labels(host: Machine) -> set[str]:
        return {file.stem.split("-", 3)[3] for file in host.backups("before-restore")}

    n1.until(lambda: len(labels(n1)) == 4, "it does not keep the state from before each restore and undo")
    earlier = labels(n1)
    cluster.run(f"operator snapshot restore {backup}")
    for host in cluster.nodes:
        host.until(lambda host=host: labels(host) - earlier, "it does not save the replaced state")
    n3.stop()
    n1.insist("GET", UNDO, token=cluster.token)
    check("n3 was not asked" in cluster.run("operator snapshot list"), "the list names the node that is down")
    cluster.run("operator snapshot undo -drop")
    cluster.restart(n3)
    for host in cluster.nodes:
        host.until(lambda host=host: labels(host) <= earlier, "it keeps the state that was dropped")
    equal(labels(n1), earlier, "the backups from before earlier restores")
    check("no restore to undo" in cluster.run("operator snapshot undo -yes", code=2), "an undo after the drop")


def a_damaged_copy_is_passed_over(cluster: Cluster, backup: Path) -> None:
    cluster.put("present")
    cluster.run(f"operator snapshot restore {backup}")
    cluster.all_keep("before-restore", 1)
    [damaged] = cluster.first.backups("before-restore")
    damaged.write_bytes(damaged.read_bytes()[:-500])
    cluster.run("operator snapshot undo -yes")
    cluster.has_secrets({"old", "present"}, "after an undo at the node with the damaged copy")


def a_drop_outlasts_the_next_restore(cluster: Cluster, backup: Path) -> None:
    n1, _, n3 = cluster.nodes
    cluster.run(f"operator snapshot restore {backup}")
    cluster.all_keep("before-restore", 1)
    [dropped] = n3.backups("before-restore")
    n3.stop()
    cluster.run("operator snapshot undo -drop")
    n1.until(lambda: not n1.backups("before-restore"), "it keeps the state that was dropped")
    cluster.run(f"operator snapshot restore {backup}")
    cluster.restart(n3)
    n3.until(lambda: not dropped.exists(), "it keeps the state that was dropped while it was down")


def uneven_copies() -> None:
    for drill in a_damaged_copy_is_passed_over, a_drop_outlasts_the_next_restore:
        cluster = Cluster(3)
        cluster.put("old")
        drill(cluster, cluster.save("old.snap"))
        cluster.stop()


def a_new_root_key(cluster: Cluster) -> None:
    backup = restore_an_old_backup(cluster)
    cluster.all_keep("before-restore", 1)
    wait_for_daily_backups(cluster)
    before = {host: host.backups() for host in cluster.nodes}
    old_keyrings = {keyring_in(file) for host in cluster.nodes for file in host.backups()}

    cluster.run("operator rotate-root")
    for host in cluster.nodes:
        host.until(lambda host=host: not old_keyrings & set(map(keyring_in, host.backups())), "a backup still has the old keyring")
        check(set(before[host]) <= set(host.backups()), f"{host.name} has lost a backup")
        for file in host.backups():
            verify(cluster, host, file)
    cluster.run("operator snapshot undo -yes")
    cluster.has_secrets({"old", "present"}, "after an undo with a new root key")
    cluster.run(f"operator snapshot restore {backup}")
    cluster.run(f"operator snapshot restore {cluster.nodes[1].backups('before-restore')[0].name}")
    cluster.has_secrets({"old", "present"}, "from a backup that was given the new root key")


def other_keys(cluster: Cluster) -> None:
    other = Cluster(1)
    other.put("foreign")
    foreign = other.save("foreign.snap")
    other.stop()

    def serves(token: str, secret: str) -> None:
        cluster.token = token
        for host in cluster.nodes:
            host.until(lambda host=host: host.ask("GET", f"secret/data/{secret}", token=token)[0] == 200, f"it does not serve {secret}")

    cluster.put("last")
    own_token, earlier = cluster.token, cluster.listed("before-restore")
    cluster.run(f"operator snapshot restore -force {foreign}")
    serves(other.token, "foreign")
    cluster.has_secrets({"foreign"}, "of the other cluster")
    made = {name: nodes for name, nodes in cluster.listed("before-restore").items() if name not in earlier}
    check(made, "no backup precedes a restore with other keys")
    cluster.run(f"operator snapshot restore -force {next(iter(made))}")
    serves(own_token, "last")
    cluster.has_secrets({"old", "present", "last"}, "from before the restore with other keys")


def keys() -> None:
    cluster = Cluster(3)
    a_new_root_key(cluster)
    other_keys(cluster)


def schedule_keeps_history(cluster: Cluster, name: str, settings: dict[str, int]) -> None:
    folder, host = cluster.folder / name, cluster.first
    folder.mkdir()
    cluster.send("POST", f"{SCHEDULES}/config/{name}", {"interval": "24h", "storage_type": "local", "path_prefix": str(folder), **settings})
    host.until(lambda: cluster.send("GET", f"{SCHEDULES}/status/{name}")["data"]["last_snapshot_url"], "the schedule makes no backup")
    [first] = folder.glob("*.snap")

    # Whole backups with the schedule's names, and more of them than any retention keeps.
    began = first.name.split("-")[2]
    days = (datetime.now(UTC) - timedelta(weeks=weeks) for weeks in range(1, 13))
    unrecorded = {Path(shutil.copy(first, folder / first.name.replace(began, f"{day:%Y%m%dT%H%M%SZ}"))) for day in days}

    def recorded() -> set[Path]:
        return set(folder.glob("*.snap")) - unrecorded

    made = {first}
    for _ in range(3):
        told = cluster.run(f"operator snapshot backup {name}")
        new = recorded() - made
        check(len(new) == 1 and next(iter(new)).name in told, f"a manual backup has made {new}: {told}")
        made |= new
    equal(recorded(), made, f"the backups of {name} after a burst")

    if settings:
        # Now all of them are soon older than two intervals.
        cluster.send("POST", f"{SCHEDULES}/config/{name}", {"interval": "1s"})
        host.until(lambda: not recorded() & made, "the schedule deletes no old backup")
    cluster.send("DELETE", f"{SCHEDULES}/config/{name}")
    equal({file for file in unrecorded if not file.exists()}, set(), f"the deleted files that {name} has not recorded")


def schedules() -> None:
    cluster = Cluster(3)
    schedule_keeps_history(cluster, "default", {})
    schedule_keeps_history(cluster, "two", {"retain": 2})


run_parts(everyday, accidents, uneven_copies, keys, schedules)
