"""Real databases that have no free connection, or no TLS that a named CA vouches for.

The servers are tried one after another. With names of servers as arguments, only these are.
"""

import contextlib
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import pymysql
import redis
from database_access import Mount, ask, refused
from database_servers import MySql
from databases import ROOT, MariaDb, PostgreSql, Redis, Server
from wire import CA_CERT, NODES, Answer, check, equal, eventually, request


def rotate(mount: Mount) -> Answer:
    return request(NODES[1]["api_addr"], "POST", f"/v1/{mount.path}/rotate-role/shop", headers={"X-Conclave-Warnings": "all"})


def restart_postgresql(server: PostgreSql, setting: str) -> None:
    server.ask(f"ALTER SYSTEM SET {setting}")
    server.kill()
    server.start()


@contextlib.contextmanager
def full_postgresql(server: PostgreSql) -> Iterator[None]:
    command = [os.path.join(os.path.dirname(server.program), "psql"), "-h", server.host, "-p", str(server.port), "-U", ROOT[0], "-At", "postgres"]
    with contextlib.ExitStack() as sessions:
        while True:
            session = sessions.enter_context(subprocess.Popen(
                [*command, "-c", "SELECT 1", "-f", "-"], env={**server.environment(), "PGPASSWORD": ROOT[1]},
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
            ))
            if "too many clients" in session.stdout.readline():
                break
            check(session.poll() is None, "psql has ended for another reason")
        yield


@contextlib.contextmanager
def full_mysql(server: MariaDb) -> Iterator[None]:
    with contextlib.ExitStack() as sessions:
        # The administrator takes the connection that is reserved for it too.
        with contextlib.suppress(pymysql.err.OperationalError):
            while True:
                sessions.enter_context(server.connect(*ROOT))
        yield


@contextlib.contextmanager
def full_valkey(server: Redis) -> Iterator[None]:
    with redis.Redis(port=server.port, username=ROOT[0], password=ROOT[1], single_connection_client=True) as root:
        root.config_set("maxclients", 1)
        yield
        root.config_set("maxclients", 100)


def rotation_without_a_free_connection(server: Server, mount: Mount, full: Callable[[Any], AbstractContextManager[None]], idle_statement: str) -> None:
    def rotate_while_full() -> tuple[str, str]:
        # The cluster's own connection is open from before.
        mount.static("other")
        ask("POST", f"{mount.path}/rotate-role/other")
        with full(server):
            answer = rotate(mount)
            check(answer.status == 200 and b"not possible now" in answer.body, f"{server.name}: {answer.status} {answer.body!r}")
            return mount.told("shop")

    before = mount.static("shop")
    during = rotate_while_full()
    check(during != before, f"{server.name}: the old password is served")
    eventually(lambda: server.can_log_in(*during), f"{server.name}: the served password does not log in")
    check(not server.can_log_in(*before), f"{server.name}: the old password still logs in")
    equal(mount.told("shop"), during, f"{server.name}: the password afterwards")

    if idle_statement:
        eventually(lambda: rotate(mount).status == 204, "no trial has a verdict")
        before = mount.told("shop")
        ask("POST", f"{mount.path}/static-roles/shop", {"rotation_statements": idle_statement})
        rotate_while_full()
        eventually(lambda: mount.told("shop") == before, f"{server.name}: the password that still works does not come back")
        check(server.can_log_in(*before), f"{server.name}: a rotation that changes nothing has ended the password")


def named_ca(server: Server, mount: Mount, setting: str, variants: list[dict[str, Any]]) -> None:
    """Whatever else the settings say, only the server's own CA lets the cluster in."""
    for number, variant in enumerate(variants):
        config, settings = f"{mount.path}/config/tls-{number}", {**server.settings(), **variant}
        refused(config, {**settings, setting: Path(CA_CERT).read_text()}, "not trusted")
        ask("POST", config, {**settings, setting: server.authority})


def postgresql(server: PostgreSql) -> None:
    server.ask("CREATE ROLE shop LOGIN; CREATE ROLE other LOGIN")
    restart_postgresql(server, "max_connections = 8")
    mount = Mount(server)
    rotation_without_a_free_connection(server, mount, full_postgresql, "SELECT 1")

    url = server.settings()["connection_url"].removesuffix("?sslmode=disable")
    urls = [{"connection_url": url + mode} for mode in ("", "?sslmode=prefer", "?sslmode=disable")]
    named_ca(server, mount, "tls_ca", urls)
    restart_postgresql(server, "ssl = off")
    by_file = {"connection_url": f"{url}?sslrootcert={server.certificate}"}
    for settings in [by_file, *({**one, "tls_ca": server.authority} for one in urls)]:
        refused(f"{mount.path}/config/plain", {**server.settings(), **settings}, "does not support TLS")


def mysql(server: MariaDb) -> None:
    for statement in ("CREATE USER shop, other", "SET GLOBAL max_connections = 10"):
        server.ask(statement)
    mount = Mount(server)
    rotation_without_a_free_connection(server, mount, full_mysql, "SELECT 1")

    url = server.settings()["connection_url"]
    modes = [{"connection_url": f"{url}?tls={mode}"} for mode in ("preferred", "skip-verify", "false")]
    named_ca(server, mount, "tls_ca", [*modes, {"tls_skip_verify": True}])


def valkey(server: Redis) -> None:
    for name in ("shop", "other"):
        server.client(*ROOT).acl_setuser(name, enabled=True, commands=["+get"], keys=["*"])
    mount = Mount(server)
    rotation_without_a_free_connection(server, mount, full_valkey, "")
    named_ca(server, mount, "ca_cert", [{"port": server.tls_port}, {"port": server.tls_port, "tls": True, "insecure_tls": True}])


def main() -> None:
    trials = {PostgreSql: postgresql, MySql: mysql, MariaDb: mysql, Redis: valkey}
    for kind, trial in trials.items():
        if kind.name in sys.argv[1:] or not sys.argv[1:]:
            check(kind.program, f"{kind.name} is not installed")
            trial(kind())
            ask("DELETE", f"sys/mounts/access-{kind.name}")


if __name__ == "__main__":
    main()
