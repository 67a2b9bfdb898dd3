"""Checks, waiting and ports: what scripts need that have no cluster, too."""

import atexit
import random
import socket
import sys
import time

TIMEOUT_S = 30
# For what must happen, but within no promised time. Only a failing test waits so long, and a busy machine needs it.
PATIENCE_S = 120
# Above the ports that Linux gives to connections and for port 0, which are above those of `conclave dev`. Only every other one, since a
# server takes the next for its cluster.
PORTS = range(61_000, 65_535, 2)


def check(holds, message):
    if not holds:
        sys.exit(f"FAILED: {message}")


def equal(found, expected, what):
    check(found == expected, f"{what}: expected {expected!r}, found {found!r}")


def eventually(ask, message, timeout_s=PATIENCE_S):
    """Waits until `ask` returns true: a change of leaders may make it false for a moment."""
    deadline = time.monotonic() + timeout_s
    while not ask():
        check(time.monotonic() < deadline, message)
        time.sleep(0.2)


def free_port() -> int:
    """One that no other test gets while this script runs: the UDP port of the same number is held as a lock."""
    for port in random.SystemRandom().sample(PORTS, len(PORTS)):
        lock = socket.socket(type=socket.SOCK_DGRAM)
        try:
            # The lock comes first: a trial of the TCP port could be in the way of its owner's server.
            lock.bind(("127.0.0.1", port))
            with socket.socket() as trial:
                trial.bind(("127.0.0.1", port))
        except OSError:
            lock.close()
        else:
            atexit.register(lock.close)
            return port
    sys.exit("FAILED: no port is free")
