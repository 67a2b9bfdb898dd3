"""Users of real MariaDB, Redis and MongoDB servers: made, renewed, dropped, and not left behind by an outage."""

import time
from concurrent.futures import ThreadPoolExecutor

from databases import ODD_NAME, ROOT, MariaDb, MongoDb, Redis
from wire import CA_CERT, NODES, bao, bao_json, bao_write, check, conclave, equal, eventually, request, run_bao


def main():
    bao(NODES[0], "secrets", "enable", "-path=kinds", "database")
    for kind in (MariaDb, Redis, MongoDb):
        if kind.program:
            goes_round(kind())
        else:
            check(kind is MongoDb, f"{kind.name} is not there: run `make setup`")
            print("SKIPPED: there is no MongoDB for this machine")
    bao(NODES[1], "secrets", "disable", "kinds")


def goes_round(server):
    name, config = server.name, f"kinds/config/{server.name}"
    told = bao_write(NODES[0], config, {**server.settings(), "password": "wrong!"}, code=2)
    check("wrong!" not in told and "verifying" in told, f"{name}: a wrong password is told: {told}")
    bao_write(NODES[0], config, server.settings())
    with open(CA_CERT, encoding="utf-8") as file:
        told = bao_write(NODES[1], config, server.tls_settings(file.read()), code=2)
    check("ertificate" in told, f"{name}: a certificate of another authority is told: {told}")
    bao_write(NODES[1], config, server.tls_settings(server.authority))
    bao_write(NODES[1], f"kinds/roles/{name}", {"db_name": name, "creation_statements": server.create[0], "default_ttl": "1h", "max_ttl": "2h"})
    for number, node in enumerate(NODES):
        made = bao_json(node, "read", f"kinds/creds/{name}")
        user = (made["data"]["username"], made["data"]["password"])
        check(server.can_log_in(*user), f"{name}: {user[0]} cannot log in")
        equal(server.users(), {user[0]}, f"{name}: its users")
        other = NODES[(number + 1) % len(NODES)]
        check(bao_json(other, "lease", "renew", "-increment=90m", made["lease_id"])["lease_duration"] > 5390, f"{name}: a renewal")
        bao(other, "lease", "revoke", "-sync", made["lease_id"])
        check(not server.can_log_in(*user) and not server.users(), f"{name}: a revoked user is there")

    takes_bad_input(server, "kinds", name)
    answers_too_late(server, f"kinds/{name}")
    reconciles(server)
    if name == "mariadb":
        certificates(server)
    made = bao_json(NODES[1], "read", f"kinds/creds/{name}")
    server.kill()
    began = time.monotonic()
    told = bao(NODES[0], "lease", "revoke", "-sync", made["lease_id"], code=2)
    check("tried again" in told, f"{name}: a revocation that waits is told: {told}")
    server.start()
    eventually(lambda: not server.users(), f"{name}: a user outlasts an outage", 30 + time.monotonic() - began)

    if name == "mariadb":
        # It takes the new password, and then an error. The next login must try that password.
        half = "ALTER USER '{{username}}'@'%' IDENTIFIED BY '{{password}}'; nonsense"
        bao_write(NODES[0], config, {"root_rotation_statements": half})
        bao(NODES[0], "write", "-f", f"kinds/rotate-root/{name}", code=2)
        check(not server.can_log_in(*ROOT), f"{name}: half of a rotation changes the password")
        bao(NODES[0], "write", f"kinds/config/{name}", "root_rotation_statements=")

    bao(NODES[2], "write", "-f", f"kinds/rotate-root/{name}")
    check(not server.can_log_in(*ROOT), f"{name}: the old password still holds")
    made = bao_json(NODES[1], "read", f"kinds/creds/{name}")
    check(server.can_log_in(made["data"]["username"], made["data"]["password"]), f"{name}: the new password serves")
    bao(NODES[0], "lease", "revoke", "-sync", made["lease_id"])
    check(not server.can_log_in(made["data"]["username"], made["data"]["password"]), f"{name}: a user outlasts the lease")


def takes_bad_input(server, mount, config):
    """Names and passwords mean nothing in statements, and what fails half-way leaves nobody."""
    name = server.name
    policy = """length = 24\nrule "charset" { charset = "ab'`;$\\"" }"""
    equal(request(NODES[0]["api_addr"], "POST", "/v1/sys/policies/password/odd", {"policy": policy}).status, 204, "a password policy")
    server.add_odd_user()
    role = {"db_name": config, "username": ODD_NAME, "rotation_period": "24h", "credential_config": {"password_policy": "odd"}}
    equal(request(NODES[1]["api_addr"], "POST", f"/v1/{mount}/static-roles/odd", role).status, 204, f"{name}: an odd name")
    made = bao_json(NODES[2], "read", f"{mount}/static-creds/odd")["data"]
    check(made["username"] == ODD_NAME and server.can_log_in(ODD_NAME, made["password"]), f"{name}: {made} cannot log in")
    bao(NODES[0], "delete", f"{mount}/static-roles/odd")

    caller = bao_json(NODES[0], "token", "create", f"-display-name={ODD_NAME}", "-ttl=1h")["auth"]["client_token"]
    bao_write(NODES[1], f"{mount}/roles/half", {"db_name": config, "creation_statements": server.create_half})
    told = bao(NODES[1], "read", f"{mount}/creds/half", token=caller, code=2)
    check("did not create the user" in told and "nobody" in told, f"{name}: what fails half-way is told: {told}")
    eventually(lambda: not server.users(), f"{name}: half of a user is left")
    bao_write(NODES[1], f"{mount}/roles/half", {"creation_statements": server.create[0]})
    made = bao_json(NODES[0], "read", f"{mount}/creds/half", token=caller)
    check(server.can_log_in(made["data"]["username"], made["data"]["password"]), f"{name}: a caller with an odd name")
    bao(NODES[2], "token", "revoke", caller)
    eventually(lambda: not server.users(), f"{name}: a user outlasts the caller")
    bao(NODES[0], "delete", f"{mount}/roles/half")


def answers_too_late(server, role):
    """A database that hangs carries out later what it was asked: nobody waits for that user any more."""
    path = f"{role.replace('/', '/creds/', 1)}"
    with ThreadPoolExecutor() as pool:
        # Each has a connection of its own, which is kept.
        made = list(pool.map(lambda _: bao_json(NODES[1], "read", path), range(4)))
    for user in made:
        bao(NODES[0], "lease", "revoke", "-sync", user["lease_id"])
    server.pause()
    told = bao(NODES[1], "read", path, code=2)
    # The revocation waits for the database as well.
    time.sleep(3)
    server.resume()
    check("in time" in told or "time" in told, f"{server.name}: one that hangs is told: {told}")
    eventually(lambda: run_bao(NODES[0], "list", f"sys/leases/lookup/{path}").returncode == 2, f"{server.name}: a lease is left", 60)
    check(not server.users(), f"{server.name}: a user was made too late, and is left")


def certificates(server):
    """A user with a certificate in the place of a password."""
    role = {"db_name": server.name, **server.certificate_role("CREATE USER '{{name}}'@'%' REQUIRE SUBJECT '/CN={{name}}'")}
    equal(request(NODES[0]["api_addr"], "POST", "/v1/kinds/roles/certified", role).status, 204, "a role with certificates")
    made, other = (bao_json(node, "read", "kinds/creds/certified") for node in NODES[:2])
    username = made["data"]["username"]

    def logs_in(made):
        certificate, key = server.certificate_files(made)
        return server.can_log_in(username, "", ssl={"cert": certificate, "key": key})

    check(logs_in(made) and not logs_in(other), "a certificate lets in its own user, and no other")
    check(not server.can_log_in(username, ""), "a user needs no certificate")
    for lease in (made, other):
        bao(NODES[2], "lease", "revoke", "-sync", lease["lease_id"])
    check(not logs_in(made), "a certificate outlasts its lease")


def reconciles(server):
    """Users without a lease are found: those of the cluster are dropped, all others stay."""
    name, path = server.name, f"kinds/reconcile/{server.name}"
    kept, lost = (bao_json(NODES[0], "read", f"kinds/creds/{name}") for _ in range(2))
    kept_name, lost_name = kept["data"]["username"], lost["data"]["username"]
    bao(NODES[0], "lease", "revoke", "-sync", lost["lease_id"])
    # An orphan: nobody has recorded this one.
    server.add_user(lost_name)
    foreign = f"{lost_name[:2]}somebody"
    server.add_user(foreign)
    told = bao_json(NODES[1], "write", "-f", path)["data"]
    equal((told["orphans"], told["unknown"], told["revoked"]), ([lost_name], [], []), f"{name}: users without a lease")
    equal(server.users(), {kept_name, lost_name, foreign}, f"{name}: a question drops nobody")
    shown = conclave("lease", "reconcile", "kinds", "-revoke", node=2)
    check(f"{lost_name}    revoked" in shown and foreign not in shown, f"{name}: {shown}")
    equal(server.users(), {kept_name, foreign}, f"{name}: only the orphan is dropped")
    server.drop_user(foreign)
    bao(NODES[0], "lease", "revoke", "-sync", kept["lease_id"])


if __name__ == "__main__":
    main()
