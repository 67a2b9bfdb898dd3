"""Users of a real PostgreSQL, made on demand at every node: they can log in as long as their lease lasts, and not a moment longer."""

import json
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import hvac

from database_kinds import answers_too_late, takes_bad_input
from databases import ROOT, PostgreSql
from wire import CA_CERT, NODES, TOKEN, bao, bao_json, bao_write, check, conclave, equal, eventually, request

CREATE = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'; GRANT SELECT ON ALL TABLES IN SCHEMA public TO "{{name}}";"""


def pairs(fields):
    return [f"{name}={value}" for name, value in fields.items()]


def creds(node, role="reader", token=TOKEN):
    return bao_json(node, "read", f"database/creds/{role}", token=token)


def main():
    database = PostgreSql()
    database.ask("CREATE TABLE things (name text)")
    bao(NODES[1], "secrets", "enable", "database")
    wrong = {**database.settings(), "password": "wrong"}
    told = bao(NODES[1], "write", "database/config/main", *pairs(wrong), code=2)
    check("password authentication failed" in told and "wrong" not in told, f"a wrong password is named, and not told: {told}")
    bao(NODES[1], "write", "database/config/main", *pairs(database.settings()))
    check("password" not in json.dumps(bao_json(NODES[2], "read", "database/config/main")["data"]["connection_details"]).replace("{{password}}", ""),
          "the password is shown")
    bao(NODES[2], "write", "database/roles/reader", "db_name=main", f"creation_statements={CREATE}", "default_ttl=1h", "max_ttl=2h")
    lives(database)
    audited()
    tokens(database)
    held_up(database)
    many_at_once(database)
    # From here on, the cluster hashes the passwords that it sets without asking the server.
    bao(NODES[0], "write", "database/config/main", "password_authentication=scram-sha-256")
    takes_bad_input(database, "database", "main")
    answers_too_late(database, "database/reader")
    outages(database)
    roots(database)
    clients(database)
    certificates(database)
    rotations(database)
    followed(database)
    restores(database)
    reconciles(database)
    bao(NODES[1], "secrets", "disable", "database")
    eventually(lambda: not database.users(), "users outlast their mount")


def lives(database):
    """Made, renewed, revoked, and expired."""
    for number, node in enumerate(NODES):
        other = NODES[(number + 1) % len(NODES)]
        made = creds(node)
        user = (made["data"]["username"], made["data"]["password"])
        equal((made["lease_duration"], made["renewable"]), (3600, True), "the lease")
        check(database.can_log_in(*user), f"{user[0]} cannot log in")
        equal(database.psql(*user, "SELECT count(*) FROM things").stdout, "0\n", "what a user may do")
        renewed = bao_json(other, "lease", "renew", "-increment=90m", made["lease_id"])
        check(5390 <= renewed["lease_duration"] <= 5400, f"a renewal: {renewed}")
        until = float(database.ask(f"SELECT extract(epoch FROM rolvaliduntil) FROM pg_roles WHERE rolname = '{user[0]}'")[0])
        check(5380 < until - time.time() < 5420, "the database knows of the renewal")
        equal(bao_json(other, "list", "sys/leases/lookup/database/creds/reader"), [made["lease_id"].rsplit("/")[-1]], "the list of leases")
        bao(other, "lease", "revoke", "-sync", made["lease_id"])
        check(not database.can_log_in(*user) and not database.users(), "a revoked user is there")
    bao(NODES[0], "write", "database/roles/short", "db_name=main", f"creation_statements={CREATE}", "default_ttl=2s")
    user = creds(NODES[2], "short")["data"]["username"]
    check(user in database.users(), "a user with a short life is made")
    eventually(lambda: not database.users(), "a user outlasts the lease")


def audited():
    """The audit log of the node that was asked names the lease, whichever node has made the user."""
    device = "/v1/sys/audit/users"
    equal(request(NODES[0]["api_addr"], "PUT", device, {"type": "file", "options": {"file_path": "users.log"}}).status, 204, "an audit device")
    for node in NODES:
        made = creds(node)
        with open(os.path.join(node["data_dir"], "audit", "users.log"), encoding="utf-8") as file:
            # Alerts come by themselves.
            records = [record for record in map(json.loads, file) if record["type"] != "alert"]
        equal(records[-1]["response"]["secret"], {"lease_id": made["lease_id"]}, "the lease in the audit log")
        bao(node, "lease", "revoke", "-sync", made["lease_id"])
    request(NODES[0]["api_addr"], "DELETE", device)


def tokens(database):
    """Users end with the token that asked for them, and with their path."""
    policy = 'path "database/creds/reader" { capabilities = ["read"] }'
    request(NODES[0]["api_addr"], "POST", "/v1/sys/policies/acl/reader", {"policy": policy})
    parent = bao_json(NODES[0], "token", "create", "-policy=reader", "-policy=default", "-ttl=1h")["auth"]["client_token"]
    for node in NODES:
        creds(node, token=parent)
    equal(len(database.users()), len(NODES), "users of a token")
    bao(NODES[1], "token", "revoke", parent)
    eventually(lambda: not database.users(), "users outlast their token")
    short = bao_json(NODES[0], "token", "create", "-policy=reader", "-ttl=2s")["auth"]["client_token"]
    creds(NODES[1], token=short)
    eventually(lambda: not database.users(), "users outlast a token that has expired")
    for _ in range(3):
        creds(NODES[0])
    bao(NODES[2], "lease", "revoke", "-prefix", "database/creds/reader")
    eventually(lambda: not database.users(), "users outlast their path")
    for node in NODES:
        # They lose rights on one table at the same time.
        for _ in range(8):
            creds(node)
        bao(node, "lease", "revoke", "-sync", "-prefix", "database/creds")
        check(not database.users(), "users are there after a revocation that waited")


def held_up(database):
    """Users are dropped together, but not with one who waits for somebody else's transaction."""
    # Without rights on a table that all share: one who waits would hold up the others in any case.
    bao(NODES[2], "write", "database/roles/plain", "db_name=main", f"creation_statements={CREATE.partition(' GRANT')[0]}", "default_ttl=1h")
    made = [creds(NODES[1], "plain") for _ in range(8)]
    names = [one["data"]["username"] for one in made]
    database.ask(f'CREATE TABLE busy (name text); GRANT SELECT ON busy TO "{names[3]}"')
    holder = threading.Thread(target=database.ask, args=("BEGIN; GRANT INSERT ON busy TO reader_of_busy; SELECT pg_sleep(15); COMMIT",))
    database.ask("CREATE ROLE reader_of_busy")
    holder.start()
    time.sleep(0.5)
    bao(NODES[2], "lease", "revoke", "-prefix", "database/creds/plain")
    eventually(lambda: database.users() == {names[3]}, "users are held up by another", 12)
    holder.join()
    eventually(lambda: not database.users(), "a user who waited is there")
    database.ask("DROP TABLE busy; DROP ROLE reader_of_busy")


def many_at_once(database):
    """Hundreds of users end with their token, or by their prefix. Those of others stay, and so does the lease of one who cannot be dropped."""
    address = NODES[0]["api_addr"]
    bao_write(NODES[0], "database/roles/many", {"db_name": "main", "creation_statements": 'CREATE ROLE "{{name}}" LOGIN', "revocation_statements": 'DROP ROLE IF EXISTS "{{name}}"'})
    other = creds(NODES[1])

    def make(token):
        with ThreadPoolExecutor(8) as pool:
            return list(pool.map(lambda _: request(address, "GET", "/v1/database/creds/many", token=token).json, range(300)))

    def leases():
        return request(address, "GET", "/v1/sys/leases/lookup/database/creds/many?list=true").json.get("data", {}).get("keys", [])

    make(TOKEN)
    bao(NODES[1], "lease", "revoke", "-prefix", "database/creds/many")
    eventually(lambda: not leases(), "leases outlast their prefix")
    equal(database.users(), {other["data"]["username"]}, "users after a revocation by prefix")
    token = bao_json(NODES[0], "token", "create")["auth"]["client_token"]
    owner = make(token)[0]
    database.ask(f'CREATE SCHEMA owned AUTHORIZATION "{owner["data"]["username"]}"')
    bao(NODES[2], "token", "revoke", token)
    eventually(lambda: leases() == [owner["lease_id"].rsplit("/")[-1]], "the lease of a user who is still there is not the only one left")
    equal(database.users(), {one["data"]["username"] for one in (other, owner)}, "users after their token's end")
    database.ask("DROP SCHEMA owned")
    bao(NODES[0], "lease", "revoke", "-sync", other["lease_id"])
    eventually(lambda: not database.users(), "a user is there who can be dropped now")


def outages(database):
    """A database that is down costs its callers an error message, and nothing is forgotten."""
    made = creds(NODES[1])
    database.kill()
    began = time.monotonic()
    told = bao(NODES[1], "read", "database/creds/reader", code=2)
    check("onnect" in told and time.monotonic() - began < 20, f"an outage is told: {told}")
    equal(bao_json(NODES[2], "kv", "put", "-mount=secret", "beside", "a=b")["data"]["version"], 1, "others are served")
    told = bao(NODES[0], "lease", "revoke", "-sync", made["lease_id"], code=2)
    check("tried again" in told, f"a revocation that waits is told: {told}")
    told = bao(NODES[1], "lease", "revoke", "-sync", "-prefix", "database/creds", code=2)
    check("database/creds/reader/" in told and "tried again" in told, f"a revocation by prefix that waits is told: {told}")
    database.start()
    eventually(lambda: not database.users(), "a user outlasts the lease that ended in an outage", 30 + time.monotonic() - began)
    # The lease of the read that failed has no user, and is tried again at its own time.
    eventually(lambda: "Nothing keeps failing" in conclave("lease", "failing", node=2), "what keeps failing", 30 + time.monotonic() - began)


def roots(database):
    """The cluster's own password is replaced: nobody knows the new one."""
    bao(NODES[2], "write", "-f", "database/rotate-root/main")
    check(not database.can_log_in(*ROOT), "the old password still holds")
    made = creds(NODES[1])
    check(database_user_works(database, made), "the new password serves")
    bao(NODES[1], "lease", "revoke", "-sync", made["lease_id"])
    look_in_again()


def look_in_again():
    """Sets the cluster's password in the database to the one that this test knows."""
    bao(NODES[0], "write", "database/roles/back", "db_name=main", f"creation_statements=ALTER ROLE root PASSWORD 'p/w''1'; {CREATE}")
    lease = creds(NODES[0], "back")["lease_id"]
    bao(NODES[0], "write", "database/config/main", f"password={ROOT[1]}")
    bao(NODES[0], "lease", "revoke", "-sync", lease)


class Service:
    """It has a pool of connections: when one is refused, it asks for the password again, as services do."""

    def __init__(self, database):
        self.database, self.failures, self.queries, self.stops = database, [], 0, False
        self.user = None
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def run(self):
        while not self.stops:
            node = NODES[self.queries % len(NODES)]
            if self.queries % 5 == 0:
                told = request(node["api_addr"], "GET", "/v1/database/static-creds/shop").json["data"]
                self.user = (told["username"], told["password"])
            done = self.database.psql(*self.user, "SELECT count(*) FROM things")
            if done.returncode != 0:
                self.failures.append(done.stderr)
            self.queries += 1

    def stop(self):
        self.stops = True
        self.thread.join()


def rotations(database):
    """A service works on through ten rotations, although it asks for its password only now and then."""
    for user in ("blue", "green"):
        database.ask(f"CREATE ROLE {user} LOGIN; GRANT SELECT ON things TO {user}")
    bao(NODES[1], "write", "database/static-roles/shop", "db_name=main", "username=blue", "alternate_username=green", "rotation_period=24h")
    service = Service(database)
    used = set()
    for number in range(10):
        before = service.queries
        eventually(lambda: service.queries > before + 5, "the service works")
        bao(NODES[number % len(NODES)], "write", "-f", "database/rotate-role/shop")
        used.add(bao_json(NODES[0], "read", "database/static-creds/shop")["data"]["password"])
    service.stop()
    equal((service.failures, len(used)), ([], 10), "failed queries, and passwords")
    before = bao_json(NODES[0], "read", "-field=password", "database/static-creds/shop")
    bao(NODES[2], "write", "database/static-roles/shop", "rotation_period=5s")
    eventually(lambda: bao_json(NODES[1], "read", "-field=password", "database/static-creds/shop") != before, "a password is replaced on time")
    bao(NODES[2], "delete", "database/static-roles/shop")


def followed(database):
    """A service that reads all of its settings from one secret finds a password there that works, although it changes."""
    bao(NODES[1], "write", "database/static-roles/shop", "db_name=main", "username=blue", "alternate_username=green", "rotation_period=24h")
    bao(NODES[0], "kv", "put", "-mount=secret", "app/shop", "url=https://shop.example", "password=none")
    follow = ["write", "secret/rotation/app/shop", "rotator=database", "mount=database", "static_role=shop"]
    # Who may write there but not read the password is refused: the secret may be theirs to read.
    rules = 'path "secret/rotation/*" { capabilities = ["create", "update", "sudo"] }'
    request(NODES[0]["api_addr"], "POST", "/v1/sys/policies/acl/rotator", {"policy": rules})
    some = bao_json(NODES[0], "token", "create", "-policy=rotator", "-ttl=1h")["auth"]["client_token"]
    told = bao(NODES[1], *follow, token=some, code=2)
    check("permission denied" in told and "database/static-creds/shop" in told, f"a refusal: {told}")
    rules += ' path "database/static-creds/shop" { capabilities = ["read"] }'
    request(NODES[0]["api_addr"], "POST", "/v1/sys/policies/acl/rotator", {"policy": rules})
    bao(NODES[2], *follow, token=some)

    def read(node):
        return bao_json(node, "kv", "get", "-mount=secret", "app/shop")["data"]

    used = set()
    for number in range(5):
        told = read(NODES[number % len(NODES)])
        user = (told["data"]["username"], told["data"]["password"])
        check(database.can_log_in(*user), f"version {told['metadata']['version']} has a password that fails")
        equal((told["metadata"]["version"], told["data"]["url"]), (number + 2, "https://shop.example"), "the secret")
        used.add(user)
        bao(NODES[number % len(NODES)], "write", "-f", "database/rotate-role/shop")
        eventually(lambda: read(NODES[0])["metadata"]["version"] == number + 3, "a secret does not follow its role")
    equal(len(used), 5, "passwords")
    versions = [past["version"] for past in bao_json(NODES[1], "read", "secret/rotation/app/shop")["data"]["rotations"]]
    equal(versions, list(range(2, 8)), "the status")

    # Secrets that return from the trash together catch up with their role, and go on following it.
    bao(NODES[0], "kv", "put", "-mount=secret", "app/twin", "password=none")
    bao(NODES[0], "write", "secret/rotation/app/twin", *follow[2:])
    conclave("kv", "metadata", "delete", "-recursive", "secret/app")

    def rotate():
        before = bao_json(NODES[0], "read", "-field=password", "database/static-creds/shop")
        bao(NODES[0], "write", "-f", "database/rotate-role/shop")
        eventually(lambda: bao_json(NODES[0], "read", "-field=password", "database/static-creds/shop") != before, "the role is rotated")

    def have_the_password():
        password = bao_json(NODES[0], "read", "-field=password", "database/static-creds/shop")
        return all(bao_json(NODES[0], "kv", "get", "-field=password", f"secret/app/{name}") == password for name in ("shop", "twin"))

    rotate()
    conclave("trash", "restore", "-recursive", "secret/app")
    eventually(have_the_password, "restored secrets do not catch up")
    rotate()
    eventually(have_the_password, "restored secrets do not follow their role")
    bao(NODES[2], "delete", "secret/rotation/app/twin")
    bao(NODES[2], "delete", "secret/rotation/app/shop")
    bao(NODES[2], "delete", "database/static-roles/shop")


def restores(database):
    """A backup turns back the cluster and not the database: no user is forgotten, and each password is known."""
    bao(NODES[1], "write", "database/static-roles/kept", "db_name=main", "username=blue", "rotation_period=24h")
    backup = os.path.join(database.folder, "backup")
    bao(NODES[0], "operator", "raft", "snapshot", "save", backup)
    lost = creds(NODES[1])
    bao(NODES[2], "write", "-f", "database/rotate-role/kept")
    bao(NODES[2], "write", "-f", "database/rotate-root/main")
    with open(backup, "rb") as file:
        content = file.read()
    # The second one comes before the leader has looked at what the first one replaced.
    for _ in range(2):
        equal(request(NODES[0]["api_addr"], "POST", "/v1/sys/storage/raft/snapshot", content).status, 204, "a restore")
    eventually(lambda: not database_user_works(database, lost), "a user outlasts a restore")
    eventually(lambda: database_user_works(database, bao_json(NODES[1], "read", "database/static-creds/kept")), "a password is forgotten by a restore")
    look_in_again()
    check(not database.users(), "users are left")


def reconciles(database):
    """Users without a lease are found and dropped, and one who owns something holds up no others."""
    creds(NODES[0])
    bao(NODES[0], "lease", "revoke", "-force", "-prefix", "database/creds/reader")
    check(not database.users(), "users outlast a forced revocation in a database that works")
    names = [creds(NODES[0])["data"]["username"] for _ in range(3)]
    database.kill()
    bao(NODES[0], "lease", "revoke", "-force", "-prefix", "database/creds/reader")
    database.start()
    kept = creds(NODES[2])
    database.add_user("v-somebody")
    database.ask(f'CREATE TABLE own (name text); ALTER TABLE own OWNER TO "{names[1]}"')
    told = bao_json(NODES[1], "write", "-f", "database/reconcile/main")["data"]
    equal((sorted(told["orphans"]), told["unknown"]), (sorted(names), []), "users without a lease")
    told = conclave("lease", "reconcile", "database", "-revoke")
    check(f"{names[1]}    pending" in told, f"a user who owns a table: {told}")
    eventually(lambda: database.users() == {names[1], "v-somebody", kept["data"]["username"]}, "others are held up by one who owns a table")
    database.ask("DROP TABLE own")
    eventually(lambda: names[1] not in database.users(), "a user who owns nothing any more is there")
    bao(NODES[0], "lease", "revoke", "-sync", kept["lease_id"])
    database.drop_user("v-somebody")
    # It needs `sudo` as well.
    policy = 'path "database/reconcile/*" { capabilities = ["update"] }'
    request(NODES[0]["api_addr"], "POST", "/v1/sys/policies/acl/reconcile", {"policy": policy})
    some = bao_json(NODES[0], "token", "create", "-policy=reconcile", "-ttl=1h")["auth"]["client_token"]
    bao(NODES[1], "write", "-f", "database/reconcile/main", token=some, code=2)


def database_user_works(database, made):
    return database.can_log_in(made["data"]["username"], made["data"]["password"])


def certificates(database):
    """Users without passwords: the database lets in whoever shows a certificate with their name."""
    database.ask("CREATE ROLE certified")
    role = {"db_name": "main", **database.certificate_role('CREATE ROLE "{{name}}" LOGIN IN ROLE certified')}
    equal(request(NODES[0]["api_addr"], "POST", "/v1/database/roles/certified", role).status, 204, "a role with certificates")
    check("PRIVATE KEY" not in bao(NODES[1], "read", "database/roles/certified"), "the key of the authority is shown")

    def logs_in(username, made):
        certificate, key = database.certificate_files(made)
        done = database.psql(username, "", "SELECT current_user", PGSSLMODE="require", PGSSLCERT=certificate, PGSSLKEY=key)
        return done.stdout == f"{username}\n"

    first = creds(NODES[1], "certified")
    bao_write(NODES[0], "database/roles/certified", {"max_ttl": "30m"})
    second = creds(NODES[2], "certified")
    check(second["lease_duration"] <= 1800 < first["lease_duration"], "max_ttl does not limit a longer default_ttl")
    names = [made["data"]["username"] for made in (first, second)]
    check(logs_in(names[0], first) and logs_in(names[1], second), "a certificate does not let its user in")
    check(not logs_in(names[0], second), "a certificate lets another user in")
    bao(NODES[0], "lease", "revoke", "-sync", first["lease_id"])
    check(not logs_in(names[0], first), "a certificate outlasts its lease")
    bao(NODES[0], "lease", "revoke", "-sync", second["lease_id"])
    equal(database.users(), set(), "users with certificates")


def clients(database):
    """hvac goes the same round at a follower."""
    client = hvac.Client(url=NODES[1]["api_addr"], token=TOKEN, verify=CA_CERT or True)
    engine = client.secrets.database
    engine.create_role("hvac", db_name="main", creation_statements=[CREATE], default_ttl="1h")
    equal(engine.read_role("hvac")["data"]["db_name"], "main", "a role by hvac")
    made = engine.generate_credentials("hvac")
    check(database_user_works(database, made), "a user by hvac")
    client.sys.renew_lease(made["lease_id"], increment=600)
    client.sys.revoke_lease(made["lease_id"])
    check(not database.users(), "a user outlasts hvac's revocation")
    engine.delete_role("hvac")
    engine.reset_connection("main")


if __name__ == "__main__":
    main()
