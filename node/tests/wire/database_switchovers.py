"""After a database's replica has become the primary, a revocation or rotation reaches the new primary, or fails and succeeds later.

The kinds of servers are tried one after another. With their names as arguments, only these are.
"""

import sys
from collections.abc import Callable
from typing import Any

from database_access import Mount, ask, cannot_revoke, revoke
from database_pairs import (
    ADMIN,
    SHOP,
    Login,
    MariaDbPair,
    MongoDbPair,
    MySqlPair,
    Pair,
    PostgreSqlPair,
    ValkeyPair,
)
from wire import check, equal, eventually

Switch = Callable[[], None]
DONE = (200, 204)


def is_acknowledged(path: str, body: Any = None) -> bool:
    return ask("POST", path, body, (*DONE, 502)).status in DONE


def try_to_revoke(lease: str) -> bool:
    return is_acknowledged("sys/leases/revoke", {"lease_id": lease, "sync": True})


def expect_revocation(pair: Pair, user: Login, lease: str) -> None:
    eventually(lambda: try_to_revoke(lease), "the revocation never succeeds")
    check(not pair.primary.can_log_in(*user), "a revoked user logs in at the primary")


def replicated_user(pair: Pair, mount: Mount) -> tuple[Login, str]:
    """Returns a new user of both servers, and their lease. The cluster keeps the connection on which it has made the user."""
    user, lease = mount.user(pair.creation)
    check(pair.primary.can_log_in(*user), "a new user cannot log in at the primary")
    pair.await_at_replica(user)
    return user, lease


def revocation_follows(pair: Pair, mount: Mount, switch: Switch) -> None:
    user, lease = replicated_user(pair, mount)
    switch()
    expect_revocation(pair, user, lease)

    # Valkey does not replicate its users.
    if not isinstance(pair, ValkeyPair):
        pair.rejoin()
        eventually(lambda: not pair.replica.can_log_in(*user), "a revoked user logs in at the former primary")


def rotation_follows(pair: Pair, mount: Mount, switch: Switch) -> None:
    rotation = f"{mount.path}/rotate-role/{SHOP[0]}"
    ask("POST", rotation)
    old = mount.told(SHOP[0])
    pair.await_at_replica(old)
    switch()
    eventually(lambda: is_acknowledged(rotation), "the rotation never succeeds")
    check(not pair.primary.can_log_in(*old), "a replaced password logs in at the new primary")
    check(pair.primary.can_log_in(*mount.told(SHOP[0])), "the new password does not log in at the new primary")


def revocation_waits_for_address(pair: Pair, mount: Mount) -> None:
    """The address still leads to the former primary when the cluster connects again."""
    user, lease = replicated_user(pair, mount)
    pair.switch_over()
    pair.address.target = pair.replica.port
    check(not try_to_revoke(lease), "a former primary acknowledges a revocation")
    pair.address.target = pair.primary.port
    expect_revocation(pair, user, lease)


def mysql_urls_choose_server(pair: Pair, mount: Mount) -> None:
    def connect_to(hosts: str, parameters: str = "") -> None:
        mount.configure(connection_url=f"{{{{username}}}}:{{{{password}}}}@tcp({hosts})/{parameters}", username=ADMIN[0], password=ADMIN[1])

    former = f"127.0.0.1:{pair.primary.port}"
    connect_to(former)
    user, lease = replicated_user(pair, mount)
    pair.switch_over()
    cannot_revoke(lease, "read-only")
    connect_to(f"{former},127.0.0.1:{pair.primary.port}")
    revoke(lease)
    check(not pair.primary.can_log_in(*user), "a revoked user logs in at the second host")

    connect_to(former, "?rejectReadOnly=false")
    user, lease = mount.user(pair.creation)
    equal((pair.primary.can_log_in(*user), pair.replica.can_log_in(*user)), (False, True), "the logins of a replica's own user")
    revoke(lease)


def lagging_standby_proves_nothing(pair: Pair, mount: Mount) -> None:
    """The cluster reaches a standby that does not have the user yet, as it does if the URL's first host returns as a standby."""
    pair.replica.ask("SELECT pg_wal_replay_pause()")
    eventually(lambda: pair.replica.ask("SELECT pg_get_wal_replay_pause_state()") == ["paused"], "the standby does not pause")
    user, lease = mount.user(pair.creation)
    pair.address.target = pair.replica.port
    pair.primary.ask("SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = 'admin'")
    is_revoked = try_to_revoke(lease)

    pair.address.target = pair.primary.port
    pair.replica.ask("SELECT pg_wal_replay_resume()")
    check(not is_revoked, "a standby that lacks the user acknowledges the revocation")
    expect_revocation(pair, user, lease)


def valkey_connections_stay_with_servers(pair: Pair, mount: Mount) -> None:
    """A connection that names one server, as the guide advises, manages that server's users also while it is a replica."""
    mount.configure(**{**pair.settings(), "port": pair.primary.port})
    user, lease = mount.user(pair.creation)
    pair.switch_over()
    revoke(lease)
    check(not pair.replica.can_log_in(*user), "a revoked user logs in at the server that had it")


def mongodb_driver_finds_primary(pair: MongoDbPair, mount: Mount) -> None:
    mount.configure(**{**pair.settings(), "connection_url": pair.members.url("admin?")})
    revocation_follows(pair, mount, pair.switch_over)
    rotation_follows(pair, mount, pair.switch_over)


TRIALS: dict[type[Pair], list[Callable[..., None]]] = {
    MySqlPair: [revocation_waits_for_address, mysql_urls_choose_server],
    MariaDbPair: [revocation_waits_for_address, mysql_urls_choose_server],
    PostgreSqlPair: [revocation_waits_for_address, lagging_standby_proves_nothing],
    ValkeyPair: [valkey_connections_stay_with_servers],
    MongoDbPair: [revocation_waits_for_address, mongodb_driver_finds_primary],
}


def run_trials(pair: Pair) -> list[str]:
    """Runs all trials of a pair, and returns the failures."""
    trials: list[tuple[Any, ...]] = [(trial, switch) for switch in pair.switches() for trial in (revocation_follows, rotation_follows)]
    trials += [(trial,) for trial in TRIALS[type(pair)]]
    mount = Mount(pair.primary, **pair.settings())
    mount.static(SHOP[0])

    failures = []
    for trial, *arguments in trials:
        name = ", ".join([pair.kind.name, *(function.__name__ for function in (trial, *arguments))])
        try:
            trial(pair, mount, *arguments)
        except SystemExit as failure:
            failures.append(f"{name}: {failure}")

        # The next trial begins with a working pair, and without connections of this one.
        pair.rejoin()
        pair.address.target = pair.primary.port
        mount.configure(**pair.settings())
        ask("POST", f"{mount.path}/reset/main")
    ask("DELETE", f"sys/mounts/{mount.path}")
    return failures


def main() -> None:
    pairs = {pair.kind.name: pair for pair in TRIALS}
    failures = []
    for name in sys.argv[1:] or pairs:
        if pairs[name].kind.program:
            failures += run_trials(pairs[name]())
        else:
            print(f"SKIPPED: there is no {name} for this machine")
    check(not failures, "\n".join(failures))


if __name__ == "__main__":
    main()
