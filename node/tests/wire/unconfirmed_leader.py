"""A leader that no majority confirms revokes nothing: for all it knows, a successor has renewed the leases."""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from database_access import CREATE_ROLE, Mount, ask
from databases import PostgreSql
from wire import NODES, check, equal, eventually, request

# More than a page, so that they are also revoked in bulk.
LEASES = 140
LIFE_S = 25
OUTAGE_S = 3
# The followers stop so long before the leases end: longer than a leader's lease, and shorter than it takes to resign.
AHEAD_S = 0.8
TRIES = 3


def expire_without_followers(server: PostgreSql, mount: Mount) -> bool:
    """False: this machine was too slow to stop them in time."""
    end = time.monotonic() + LIFE_S
    token = ask("POST", "auth/token/create", {"policies": ["administrator"], "ttl": LIFE_S}).json["auth"]["client_token"]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda _: ask("GET", f"{mount.path}/creds/app", token=token), range(LEASES)))
    followers = [node["pid"] for node in NODES if request(node["api_addr"], "GET", "/v1/sys/health").status != 200]
    time.sleep(max(0, end - AHEAD_S - time.monotonic()))
    for pid in followers:
        os.kill(pid, signal.SIGSTOP)
    is_in_time = time.monotonic() < end - AHEAD_S / 2
    try:
        time.sleep(OUTAGE_S)
        if is_in_time:
            equal(len(server.users()), LEASES, "the users while there is no majority")
    finally:
        for pid in followers:
            os.kill(pid, signal.SIGCONT)
    eventually(lambda: not server.users(), "the users are dropped once there is a majority", 60)
    return is_in_time


def main() -> None:
    server = PostgreSql()
    mount = Mount(server)
    ask("POST", f"{mount.path}/roles/app", {"db_name": "main", "creation_statements": CREATE_ROLE})
    check(any(expire_without_followers(server, mount) for _ in range(TRIES)), "the followers were never stopped in time")


if __name__ == "__main__":
    main()
