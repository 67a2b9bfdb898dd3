"""Checks, waiting and ports: what scripts need that have no cluster, too."""

import atexit
import socket
import sys
import time

TIMEOUT_S = 30


def check(holds, message):
    if not holds:
        sys.exit(f"FAILED: {message}")


def equal(found, expected, what):
    check(found == expected, f"{what}: expected {expected!r}, found {found!r}")


def eventually(ask, message, timeout_s=TIMEOUT_S):
    """Waits until `ask` returns true: a change of leaders may make it false for a moment."""
    deadline = time.monotonic() + timeout_s
    while not ask():
        check(time.monotonic() < deadline, message)
        time.sleep(0.2)


def free_port():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return listener.getsockname()[1]


def reserved_port() -> int:
    """One that the system gives to no other socket while the script runs. Its server must set SO_REUSEADDR."""
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    atexit.register(holder.close)
    return int(holder.getsockname()[1])
