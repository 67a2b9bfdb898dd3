"""Every way of joining works after every way of restoring. Arguments: the numbers of some rows of `RESTORES`, from 1."""

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from basics import equal
from hosts import CONCLAVE, Host, listed, new_folder, static_seal

SHARES = ""
# How it is restored, the seal of the cluster that made the backup, and that of the one that takes it.
RESTORES = [
    *((way, seal, seal) for way in ("in place", "elsewhere", "by recover") for seal in (SHARES, static_seal(1))),
    ("elsewhere", SHARES, static_seal(1)),
    ("elsewhere", static_seal(1), SHARES),
    ("elsewhere", static_seal(1), static_seal(2)),
]


def started(folder: Path, name: str, config: str, *flags: str) -> Host:
    host = Host(folder, name, "http")
    host.config = folder / f"{name}.hcl"
    host.config.write_text(config)
    host.start(*flags)
    host.until(host.status, "it does not start")
    return host


def initialized(host: Host) -> tuple[str, str]:
    """Its key share, and its root token."""
    made = host.insist("PUT", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
    share = (made["keys"] or made["recovery_keys"])[0]
    unseal(host, share)
    return share, made["root_token"]


def unseal(host: Host, share: str) -> None:
    host.until(lambda: host.status().get("initialized"), "it takes no key shares")
    host.insist("PUT", "sys/unseal", {"key": share})
    host.serves()


def joins_after(way: str, old_seal: str, seal: str) -> None:
    folder = new_folder()
    member = started(folder, "old", old_seal)
    share, token = initialized(member)
    member.insist("POST", "sys/mounts/kv", {"type": "kv"}, token)
    member.insist("POST", "kv/kept", {"in": "the backup"}, token)
    backup = str(folder / "backup.snap")
    member.run(CONCLAVE, "operator", "snapshot", "save", backup, token=token)
    if way == "in place":
        member.run(CONCLAVE, "operator", "snapshot", "restore", backup, token=token)
    elif way == "elsewhere":
        member.stop()
        member = started(folder, "new", seal)
        member.run(CONCLAVE, "operator", "snapshot", "restore", "-force", backup, token=initialized(member)[1])
    else:
        member.stop()
        member.run(CONCLAVE, "operator", "recover", "-data-dir", str(member.data), "-apply")
        member.start()
    needs_shares = seal == SHARES or seal != old_seal
    if needs_shares:
        # A node that has not sealed itself yet would ignore the share.
        member.until(lambda: way == "in place" or member.status().get("sealed"), "it does not ask for the backup's key shares")
        unseal(member, share)
    member.until(lambda: member.ask("GET", "kv/kept", token=token)[0] == 200, "it does not serve the restored state")

    hosts = [member]

    def has_joined(host: Host, takes_shares: bool) -> None:
        if takes_shares:
            unseal(host, share)
        host.serves()
        equal(host.insist("GET", "kv/kept", token=token)["data"], {"in": "the backup"}, f"the secret at {host.name}")
        member.has_voters(len(hosts), token)

    hosts.append(started(folder, "by-command", seal))
    hosts[-1].run(CONCLAVE, "operator", "raft", "join", member.url)
    has_joined(hosts[-1], needs_shares)
    hosts.append(by_list := started(folder, "by-list", listed(member.url) + seal))
    has_joined(by_list, needs_shares)
    join_token = member.insist("POST", "sys/cluster/join-token", token=token)["data"]["token"]
    hosts.append(by_token := started(folder, "by-token", seal, "--join-addr", member.url, "--join-token", join_token))
    has_joined(by_token, False)
    # In its own place, with an empty disk.
    by_list.empty()
    by_list.start()
    has_joined(by_list, needs_shares)
    # By its certificate, with a damaged one.
    by_token.stop()
    for current in by_token.data.rglob("CURRENT"):
        current.write_text("damaged")
    by_token.start()
    has_joined(by_token, False)
    for host in hosts:
        host.stop()


def run_row(number: int) -> None:
    try:
        joins_after(*RESTORES[number - 1])
    except BaseException:
        print(f"in row {number} of RESTORES")
        raise


with ThreadPoolExecutor(3) as pool:
    list(pool.map(run_row, map(int, sys.argv[1:] or range(1, len(RESTORES) + 1))))
