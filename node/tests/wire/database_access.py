"""Access ends with the lease and a password counts once it has logged in: at today's servers, whose users own things and keep
connections open, and whose administrator has no more rights than a managed service gives.

The servers are tried side by side. With names of servers as arguments, only these are.
"""

import base64
import json
import os
import socket
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pymongo
import pymysql
import redis
from database_servers import MySql, ReplicaSet
from databases import ROOT, MariaDb, PostgreSql, Redis, Server
from wire import (
    CA_CERT,
    NODES,
    TOKEN,
    Answer,
    check,
    conclave,
    equal,
    eventually,
    request,
)

Login = tuple[str, str]
ADMIN = ("admin", "managed")
NOT_DROPPED = "can no longer log in, but is not dropped yet"
CREATE_ROLE = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';"""


def ask(method: str, path: str, body: Any = None, status: tuple[int, ...] = (200, 204), token: str = TOKEN) -> Answer:
    answer = request(NODES[1]["api_addr"], method, f"/v1/{path}", body, token=token)
    check(answer.status in status, f"{method} {path} {body}: {answer.status} {answer.body}")
    return answer


def refused(path: str, body: Any, words: str, token: str = TOKEN) -> None:
    told = ask("POST", path, body, (400, 403, 502), token).body
    check(words in str(told), f"{path} {body}: {words!r} is not in {told}")


class Mount:
    """An engine with one connection, `main`."""

    def __init__(self, server: Server, **settings: Any) -> None:
        self.path = f"access-{server.name}"
        ask("POST", f"sys/mounts/{self.path}", {"type": "database"})
        self.configure(**{**server.settings(), **settings})

    def configure(self, **settings: Any) -> None:
        ask("POST", f"{self.path}/config/main", settings)

    def user(self, creation: str, revocation: str = "") -> tuple[Login, str]:
        """A new user, and their lease."""
        role = {"db_name": "main", "creation_statements": creation, "revocation_statements": revocation}
        ask("POST", f"{self.path}/roles/app", role)
        made = ask("GET", f"{self.path}/creds/app").json
        return (made["data"]["username"], made["data"]["password"]), made["lease_id"]

    def static(self, username: str, **more: Any) -> Login:
        ask("POST", f"{self.path}/static-roles/{username}", {"db_name": "main", "username": username, "rotation_period": "24h", **more})
        return self.told(username)

    def told(self, role: str) -> Login:
        told = ask("GET", f"{self.path}/static-creds/{role}").json["data"]
        return told["username"], told["password"]

    def refuses_static(self, username: str, words: str, **more: Any) -> None:
        path = f"{self.path}/static-roles/{username}"
        refused(path, {"db_name": "main", "username": username, "rotation_period": "24h", **more}, words)
        ask("GET", path, status=(404,))

    def rotate_root(self) -> None:
        ask("POST", f"{self.path}/rotate-root/main")
        ask("POST", f"{self.path}/reset/main")


def revoke(lease: str) -> None:
    ask("POST", "sys/leases/revoke", {"lease_id": lease, "sync": True})


def cannot_revoke(lease: str, words: str) -> None:
    refused("sys/leases/revoke", {"lease_id": lease, "sync": True}, words)


def fails(deed: Callable[[], Any], error: type[Exception]) -> bool:
    try:
        deed()
    except error:
        return True
    return False


def in_base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def postgresql(server: PostgreSql) -> None:
    server.ask(f"CREATE ROLE admin LOGIN CREATEROLE PASSWORD '{ADMIN[1]}'; CREATE TABLE foreign_table (a int)")
    for statement in ("CREATE DATABASE other OWNER admin", "ALTER DATABASE postgres OWNER TO admin"):
        server.ask(statement)
    things = "CREATE SCHEMA s; CREATE TABLE s.t (a int); CREATE SEQUENCE s.n; CREATE ROLE readers"
    equal(server.psql(*ADMIN, f"{things}; CREATE FUNCTION s.f(int) RETURNS int LANGUAGE sql AS 'SELECT 1'").stderr, "", "things")
    mount = Mount(server, username=ADMIN[0], password=ADMIN[1])
    postgresql_users(server, mount)
    postgresql_urls(server, mount)
    postgresql_passwords(server, mount)


def postgresql_session(server: PostgreSql, user: Login) -> subprocess.Popen:
    """One that waits, in the middle of a transaction and with a temporary table."""
    where = ["-h", server.host, "-p", str(server.port), "-U", user[0], "-d", "postgres"]
    session = subprocess.Popen(
        [os.path.join(os.path.dirname(server.program), "psql"), *where, "-c", "CREATE TEMP TABLE mine (a int)", "-c", "SELECT pg_sleep(300)"],
        env={**server.environment(), "PGPASSWORD": user[1]}, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
    )
    waits = f"SELECT 1 FROM pg_stat_activity WHERE usename = '{user[0]}' AND query LIKE '%pg_sleep%'"
    eventually(lambda: server.ask(waits), "a session does not begin")
    return session


def postgresql_users(server: PostgreSql, mount: Mount) -> None:
    grants = ["ALL ON SCHEMA s", "SELECT ON s.t", "UPDATE (a) ON s.t", "USAGE ON SEQUENCE s.n", "readers",
              "EXECUTE ON ALL FUNCTIONS IN SCHEMA s", "CONNECT ON DATABASE other"]
    rights = [f'GRANT {grant} TO "{{{{name}}}}";' for grant in grants]
    rights.append('ALTER DEFAULT PRIVILEGES IN SCHEMA s GRANT SELECT ON TABLES TO "{{name}}";')
    creation = json.dumps([CREATE_ROLE, *rights])

    def rights_of(name: str) -> list[str]:
        return server.ask(f"""SELECT classid::regclass::text FROM pg_shdepend WHERE refobjid = '"{name}"'::regrole AND deptype = 'a'
                              UNION SELECT roleid::regrole::text FROM pg_auth_members WHERE member = '"{name}"'::regrole""")

    # The engine's own statements, and a role's: such as drop, and such as do nothing.
    dropping = in_base64('DROP ROLE "{{name}}"')
    for made_by, revocation, stays in ((creation, "", False), (in_base64(CREATE_ROLE), dropping, False), (CREATE_ROLE, "SELECT 1", True)):
        user, lease = mount.user(made_by, revocation)
        session = postgresql_session(server, user)
        revoke(lease)
        check(session.wait(30) != 0 and not server.can_log_in(*user), f"access outlasts a lease that ends by {revocation!r}")
        equal(server.users(), {user[0]} if stays else set(), f"users after {revocation!r}")
    server.drop_user(user[0])

    for revocation in ("", dropping):
        user, lease = mount.user(creation, revocation)
        equal(server.psql(*user, "CREATE TABLE s.own AS SELECT 1").stderr, "", "a table of a user's own")
        session = postgresql_session(server, user)
        cannot_revoke(lease, NOT_DROPPED)
        check(session.wait(30) != 0 and not server.can_log_in(*user), "one who owns a table keeps access")
        equal((rights_of(user[0]), server.ask("TABLE s.own")), ([], ["1"]), "the rights and the table of one who owns it")
        server.ask("DROP TABLE s.own")
        revoke(lease)
    user, lease = mount.user(CREATE_ROLE, dropping)
    server.drop_user(user[0])
    revoke(lease)

    # Without quotes, the server has the name in lower case.
    mount.configure(username_template='u_{{timestamp "20060102"}}_A{{random 8}}')
    user, lease = mount.user("CREATE ROLE {{name}} LOGIN PASSWORD '{{password}}'")
    check(server.can_log_in(user[0].lower(), user[1]), f"{user[0]} cannot log in")
    revoke(lease)
    check(not server.can_log_in(user[0].lower(), user[1]), "a name without quotes outlasts its lease")
    mount.configure(username_template="")
    for _ in range(8):
        mount.user(creation)
    ask("POST", f"sys/leases/revoke-prefix/{mount.path}/creds", {"sync": True})
    equal(server.users(), set(), "users who ended together")


def postgresql_urls(server: PostgreSql, mount: Mount) -> None:
    def url(parameters: str, first: str = "") -> str:
        return f"postgresql://{{{{username}}}}:{{{{password}}}}@{first}127.0.0.1:{server.port}/postgres?{parameters}"

    config = f"{mount.path}/config/main"
    is_recent = int(server.ask("SHOW server_version_num")[0]) >= 170_000
    if not is_recent:
        print("SKIPPED: sslnegotiation=direct needs PostgreSQL 17")
    direct = "&sslnegotiation=direct" if is_recent else ""
    tuned = "target_session_attrs=primary&search_path=s,+public&statement_timeout=9000&default_query_exec_mode=exec"
    mount.configure(connection_url=url(f"sslmode=verify-full&sslrootcert={server.certificate}&{tuned}{direct}"), max_open_connections=-1)
    revoke(mount.user(CREATE_ROLE + 'GRANT SELECT ON t TO "{{name}}"')[1])
    for parameters, words in (
        (f"sslmode=verify-full&sslrootcert={CA_CERT}", "ertificate"),
        (f"sslmode=verify-full&sslrootcert={server.folder}/password", "tls_ca"),
        ("sslmod=require", "sslmod"),
        ("target_session_attrs=standby", "not a standby"),
    ):
        refused(config, {"connection_url": url(parameters)}, words)

    ask("POST", "sys/policies/acl/connections", {"policy": f'path "{config}" {{ capabilities = ["update"] }}'})
    token = ask("POST", "auth/token/create", {"policies": ["connections"]}).json["auth"]["client_token"]
    certificate, key = server.client_authority
    with_key = {"connection_url": url(f"sslmode=require&sslcert={certificate}&sslkey={key}"), "verify_connection": False}
    refused(config, with_key, "needs sudo", token)
    ask("POST", config, with_key)

    with socket.create_server(("127.0.0.1", 0)) as silent:
        ask("POST", config, {"connection_url": url("connect_timeout=2", f"127.0.0.1:{silent.getsockname()[1]},")}, token=token)
    mount.configure(connection_url=url("sslmode=disable").replace("{{password}}", ADMIN[1]))
    refused(f"{mount.path}/rotate-root/main", {}, "{{password}}")
    # The URL says who the cluster is, and not who is tried.
    server.psql(*ADMIN, "CREATE ROLE barred")
    mount.refuses_static("barred", "not permitted to log in")
    mount.configure(connection_url=url("sslmode=disable"))


def postgresql_passwords(server: PostgreSql, mount: Mount) -> None:
    server.psql(*ADMIN, "CREATE ROLE shop LOGIN PASSWORD 'brought'; CREATE ROLE busy LOGIN CONNECTION LIMIT 0")
    mount.static("busy")
    equal(mount.static("shop", skip_import_rotation=True, password="brought", verification_period=5), ("shop", "brought"), "an import")
    check(server.can_log_in("shop", "brought"), "a password that was imported is replaced")
    server.ask("ALTER ROLE shop PASSWORD 'changed elsewhere'")
    path = f"{mount.path}/static-roles/shop"
    eventually(lambda: path in conclave("lease", "failing"), "a password that no longer works is not listed")

    def metrics() -> str:
        return "".join(str(request(node["api_addr"], "GET", "/v1/sys/metrics?format=prometheus").body) for node in NODES)

    eventually(lambda: "conclave_passwords_failing 1" in metrics(), "a password that no longer works is not counted")
    ask("POST", f"{mount.path}/rotate-role/shop")
    user = mount.told("shop")
    check(server.can_log_in(*user) and path not in conclave("lease", "failing"), "a rotation does not mend a password")
    ask("POST", path, {"rotation_statements": "SELECT 1"})
    refused(f"{mount.path}/rotate-role/shop", {}, "cannot log in with it")
    equal(mount.told("shop"), user, "the password after a rotation that changed nothing")
    ask("DELETE", path)

    mount.configure(root_rotation_statements="SELECT 1")
    refused(f"{mount.path}/rotate-root/main", {}, "the old one is kept")
    mount.configure(root_rotation_statements="")
    mount.rotate_root()
    check(not server.can_log_in(*ADMIN), "the old password of the cluster's holds")


def mysql(server: MariaDb) -> None:
    name = server.name
    ending = "CONNECTION_ADMIN" if isinstance(server, MySql) else "CONNECTION ADMIN"
    for statement in ("CREATE DATABASE app", "CREATE TABLE app.t (a int)", f"CREATE USER admin IDENTIFIED BY '{ADMIN[1]}'",
                      f"GRANT CREATE USER, PROCESS, {ending} ON *.* TO admin", "GRANT ALL ON app.* TO admin WITH GRANT OPTION"):
        server.ask(statement)
    mount = Mount(server, username=ADMIN[0], password=ADMIN[1])

    def creation(host: str) -> str:
        account = f"'{{{{name}}}}'@'{host}'"
        return json.dumps([f"CREATE USER {account} IDENTIFIED BY '{{{{password}}}}'", f"GRANT ALL ON app.* TO {account}"])

    def ends_access(host: str, revocation: str, words: str = "", own: str = "") -> str:
        user, lease = mount.user(creation(host), revocation)
        with server.connect(*user, database="app") as session:
            session.cursor().execute(own or "SELECT * FROM t")
            if words:
                cannot_revoke(lease, words)
            else:
                revoke(lease)
            check(fails(lambda: session.cursor().execute("SELECT * FROM t"), pymysql.Error), f"{name}: a session outlasts {revocation!r}")
        check(not server.can_log_in(*user), f"{name}: a user at {host} outlasts {revocation!r}")
        return lease

    # The cluster's user may not list the users, and then it may.
    ends_access("127.0.%", "")
    equal(server.users(), set(), f"{name}: users")
    _, hidden = mount.user("SET @who = '{{name}}'; EXECUTE IMMEDIATE CONCAT('CREATE USER `', @who, '`@localhost')" if name == "mariadb" else
                           "SET @make = CONCAT('CREATE USER `', '{{name}}', '`@localhost'); PREPARE make FROM @make; EXECUTE make")
    cannot_revoke(hidden, "mysql.user")
    server.ask("GRANT SELECT ON mysql.user TO admin")
    ask("POST", f"{mount.path}/reset/main")
    revoke(hidden)
    ends_access("%", in_base64("REVOKE ALL ON app.* FROM '{{name}}'@'%'; DROP USER '{{name}}'@'%'"))
    lease = ends_access("127.0.0.1", "DROP USER '{{name}}'@'%'", NOT_DROPPED)
    ask("POST", f"{mount.path}/roles/app", {"revocation_statements": "DROP USER '{{name}}'@'127.0.0.1'"})
    revoke(lease)
    # MySQL drops nobody who has defined a view.
    lease = ends_access("%", "", NOT_DROPPED if isinstance(server, MySql) else "", "CREATE VIEW own AS SELECT 1")
    server.ask("DROP VIEW app.own")
    revoke(lease)
    equal(server.users(), set(), f"{name}: users")
    ends_access("127.0.%", "DROP USER IF EXISTS '{{name}}'@'%'")
    mysql_passwords(server, mount)


def mysql_passwords(server: MariaDb, mount: Mount) -> None:
    name, config = server.name, f"{mount.path}/config/main"
    server.ask("CREATE USER shop IDENTIFIED BY 'old', 'shop'@'127.0.0.1' IDENTIFIED BY 'old', 'far'@'10.0.0.%'")
    check(server.can_log_in(*mount.static("shop")) and not server.can_log_in("shop", "old"), f"{name}: a user at two hosts")
    mount.refuses_static("typo", "there is no user")
    mount.refuses_static("far", "verify_password=false")
    mount.static("far", verify_password=False)

    mount.configure(tls_ca=server.authority, tls_server_name="127.0.0.1")
    refused(config, {"tls_server_name": "another.example"}, "ertificate")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        hosts = f"127.0.0.1:{silent.getsockname()[1]},127.0.0.1:{server.port}"
        mount.configure(connection_url=f"admin:{ADMIN[1]}@tcp({hosts})/")
    check(ADMIN[1] not in str(ask("GET", config).body), f"{name}: the password in a URL is shown")
    server.ask(f"CREATE USER 'admin'@'127.0.0.1' IDENTIFIED BY '{ADMIN[1]}'")
    server.ask("GRANT CREATE USER ON *.* TO 'admin'@'127.0.0.1'")
    mount.configure(connection_url=server.settings()["connection_url"])
    mount.rotate_root()
    check(not server.can_log_in(*ADMIN), f"{name}: the old password holds at the cluster's host")
    server.ask("DROP USER 'admin'@'127.0.0.1'")
    check(not server.can_log_in(*ADMIN), f"{name}: the old password holds at other hosts")
    ask("POST", f"{mount.path}/reset/main")


def valkey(server: Redis) -> None:
    mount = Mount(server, host="", connection_url=f"valkey://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{server.port}")
    root = server.client(*ROOT)
    mount.refuses_static("typo", "there is no user")
    check("typo" not in root.acl_users(), "a misspelt user is made")
    root.acl_setuser("disabled", enabled=False)
    mount.refuses_static("disabled", "cannot log in with it")
    root.acl_setuser("shop", enabled=True, commands=["+get"], keys=["*"])
    shop = mount.static("shop")
    user, lease = mount.user('["~*", "+@all"]')
    session = server.client(*user)
    session.set("own", "1")
    os.chmod(server.folder, 0o500)
    cannot_revoke(lease, "ACL SAVE")
    check(fails(lambda: session.get("own"), redis.RedisError), "a connection outlasts its lease")
    refused(f"{mount.path}/rotate-role/shop", {}, "ACL SAVE")
    check(server.can_log_in(*shop), "a rotation that has failed ends the old password")
    ask("DELETE", f"{mount.path}/static-roles/shop")
    os.chmod(server.folder, 0o700)
    revoke(lease)
    server.kill()
    server.start()
    equal(server.users(), set(), "users after a restart")


def mongodb(server: ReplicaSet) -> None:
    def logs_in(user: Login, source: str) -> bool:
        with server.client(*user, source) as client:
            return not fails(lambda: client.admin.command("connectionStatus"), pymongo.errors.OperationFailure)

    with server.client(*ROOT) as root:
        root.app.command("createUser", "shop", pwd="old", roles=[])
        root.admin.command("createUser", "central", pwd="old", roles=[])
        root.app.command("createUser", ADMIN[0], pwd=ADMIN[1], roles=["userAdmin"])
    mount = Mount(server, connection_url=server.url("app?authSource=admin&"), write_concern='{"wmode": "majority", "wtimeout": 5000}')
    check(logs_in(mount.static("shop"), "app") and not logs_in(("shop", "old"), "app"), "a user in the URL's database")
    check(logs_in(mount.static("central"), "admin"), "a user in admin")
    mount.refuses_static("typo", "there is no user")

    creation = '{"db": "app", "roles": [{"role": "readWrite"}]}'
    user, lease = mount.user(in_base64(creation), '{"db": "elsewhere"}')
    with server.client(*user, "app") as session:
        session.app.own.insert_one({"a": 1})
        server.pause_second()
        for _ in range(2):
            cannot_revoke(lease, "too few members")
        server.resume_second()
        check(fails(session.app.own.find_one, pymongo.errors.OperationFailure), "a connection outlasts its lease")
    revoke(lease)
    equal(server.users(), set(), "users of the replica set")

    mount.configure(connection_url=server.url("app?"), username=ADMIN[0], password=ADMIN[1])
    mount.rotate_root()
    check(not logs_in(ADMIN, "app"), "the old password of the cluster's holds")
    revoke(mount.user(creation)[1])
    equal(server.users(), set(), "users of one who administers one database")


def main() -> None:
    trials = {PostgreSql: postgresql, MySql: mysql, MariaDb: mysql, Redis: valkey, ReplicaSet: mongodb}
    kinds = [kind for kind in trials if kind.name in sys.argv[1:] or not sys.argv[1:]]
    for kind in kinds:
        if not kind.program:
            print(f"SKIPPED: there is no {kind.name} for this machine")

    def run(server: Server) -> None:
        trials[type(server)](server)
        ask("DELETE", f"sys/mounts/access-{server.name}")

    with ThreadPoolExecutor(len(trials)) as pool:
        # All are there first: while they make their files, the cluster's disk is slow.
        servers = list(pool.map(lambda kind: kind(), [kind for kind in kinds if kind.program]))
        runs = [pool.submit(run, server) for server in servers]
    failures = [one.exception() for one in runs if one.exception()]
    check(not failures, "\n".join(map(repr, failures)))


if __name__ == "__main__":
    main()
