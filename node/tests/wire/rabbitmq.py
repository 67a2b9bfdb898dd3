"""Users of a real RabbitMQ, made on demand at every node: they may do what their role says, as long as their lease lasts."""

import os
import time

import hvac

from broker import RELEASES, RabbitMq, quoted
from databases import ROOT
from wire import CA_CERT, NODES, TOKEN, bao, bao_json, bao_write, check, equal, eventually, run_bao

# Names that mean something in a URL, in JSON or in a shell.
ODD = "a b/%2F'\"?#&ü"


def main():
    for release in RELEASES:
        serves(RabbitMq(release))


def serves(broker):
    bao(NODES[1], "secrets", "enable", "rabbitmq")
    settings(broker)
    lives(broker)
    outages(broker)
    answers_too_late(broker)
    restores(broker)
    clients(broker)
    bao_json(NODES[0], "read", "rabbitmq/creds/app")
    bao(NODES[1], "secrets", "disable", "rabbitmq")
    eventually(lambda: not broker.users(), "users outlast their mount")


def settings(broker):
    """What does not work is told, and not stored."""
    config = "rabbitmq/config/connection"
    told = bao_write(NODES[1], config, {**broker.settings(), "password": "wrong!"}, code=2)
    check("Login failed" in told and "wrong!" not in told, f"a wrong password is told: {told}")
    broker.ask("PUT", "users/small", {"password": "small", "tags": "management"})
    told = bao_write(NODES[1], config, {**broker.settings(), "username": "small", "password": "small"}, code=2)
    check("administrator" in told, f"a user who cannot create others is told: {told}")
    broker.ask("DELETE", "users/small")
    with open(CA_CERT, encoding="utf-8") as file:
        told = bao_write(NODES[1], config, broker.tls_settings(file.read()), code=2)
    check("authority" in told, f"a certificate of another authority is told: {told}")
    bao_write(NODES[2], config, broker.tls_settings(broker.authority))


def lives(broker):
    """Made, renewed, revoked, and expired."""
    for vhost in (ODD, "plain"):
        equal(broker.ask("PUT", quoted("vhosts", vhost))[0], 201, f"a virtual host {vhost}")
    allowed = {ODD: {"configure": "^mine", "write": ".*", "read": ".*"}, "/": {"read": ".*"}}
    topics = {ODD: {ODD: {"write": "^mine", "read": ".*"}}}
    bao_write(NODES[2], "rabbitmq/roles/app", {"tags": "management", "vhosts": allowed, "vhost_topics": topics})
    bao_write(NODES[0], "rabbitmq/config/lease", {"ttl": "1h", "max_ttl": "2h"})
    for number, node in enumerate(NODES):
        other = NODES[(number + 1) % len(NODES)]
        made = bao_json(node, "read", "rabbitmq/creds/app")
        user = (made["data"]["username"], made["data"]["password"])
        equal((made["lease_duration"], made["renewable"]), (3600, True), "the lease")
        equal(broker.users(), {user[0]}, "its users")
        declared = [broker.ask("PUT", quoted("queues", vhost, queue), {}, user)[0] for vhost, queue in ((ODD, f"mine{number}"), (ODD, "other"), ("plain", "mine"))]
        check(declared[0] == 201 and declared[1] >= 400 and declared[2] >= 400, f"what a user may do: {declared}")
        _, [topic] = broker.ask("GET", quoted("topic-permissions", ODD, user[0]))
        equal((topic["exchange"], topic["write"], topic["read"]), (ODD, "^mine", ".*"), "permissions for topics")
        check(bao_json(other, "lease", "renew", "-increment=90m", made["lease_id"])["lease_duration"] > 5390, "a renewal")
        bao(other, "lease", "revoke", "-sync", made["lease_id"])
        check(not broker.can_log_in(*user) and not broker.users(), "a revoked user is there")
    bao_write(NODES[1], "rabbitmq/roles/lost", {"vhosts": {"nowhere": {"read": ".*"}}})
    told = bao(NODES[1], "read", "rabbitmq/creds/lost", code=2)
    check("nowhere" in told and "vhost_or_user_not_found" in told, f"a virtual host that is not there is told: {told}")
    eventually(lambda: not broker.users(), "half of a user is left")
    bao_write(NODES[0], "rabbitmq/config/lease", {"ttl": "2s"})
    equal({bao_json(NODES[2], "read", "rabbitmq/creds/app")["data"]["username"]}, broker.users(), "a user with a short life")
    eventually(lambda: not broker.users(), "a user outlasts the lease")
    bao_write(NODES[0], "rabbitmq/config/lease", {"ttl": "1h"})


def outages(broker):
    """A broker that is down costs its callers an error message, and nothing is forgotten."""
    made = bao_json(NODES[1], "read", "rabbitmq/creds/app")
    broker.kill()
    began = time.monotonic()
    told = bao(NODES[1], "read", "rabbitmq/creds/app", code=2)
    check("did not create the user" in told and time.monotonic() - began < 20, f"an outage is told: {told}")
    told = bao(NODES[0], "lease", "revoke", "-sync", made["lease_id"], code=2)
    check("tried again" in told, f"a revocation that waits is told: {told}")
    broker.start()
    eventually(lambda: not broker.users(), "a user outlasts an outage", 30 + time.monotonic() - began)


def answers_too_late(broker):
    """A broker that hangs carries out later what it was asked: nobody waits for that user any more."""
    bao(NODES[2], "lease", "revoke", "-sync", bao_json(NODES[1], "read", "rabbitmq/creds/app")["lease_id"])
    broker.freeze()
    told = bao(NODES[1], "read", "rabbitmq/creds/app", code=2)
    broker.thaw()
    check("in time" in told or "too long" in told, f"a broker that hangs is told: {told}")
    leases = ("list", "sys/leases/lookup/rabbitmq/creds/app")
    equal(run_bao(NODES[0], *leases).returncode, 0, "the list of leases while the broker may still be making its user")
    # Its intent falls due a minute after the request.
    eventually(lambda: run_bao(NODES[0], *leases).returncode == 2, "a lease is left", 75)
    check(not broker.users(), "a user was made too late, and is left")


def restores(broker):
    """A backup turns back the cluster and not the broker: no user is forgotten."""
    backup = os.path.join(broker.folder, "backup")
    bao(NODES[0], "operator", "raft", "snapshot", "save", backup)
    bao_json(NODES[1], "read", "rabbitmq/creds/app")
    equal(len(broker.users()), 1, "users since the backup")
    bao(NODES[0], "operator", "raft", "snapshot", "restore", backup)
    eventually(lambda: not broker.users(), "a user outlasts a restore")


def clients(broker):
    """hvac goes the same round at a follower."""
    client = hvac.Client(url=NODES[1]["api_addr"], token=TOKEN, verify=CA_CERT or True)
    engine = client.secrets.rabbitmq
    engine.configure(broker.settings()["connection_uri"], *ROOT)
    engine.configure_lease("10m", "1h")
    engine.create_role("hvac", tags="management", vhosts='{"/": {"configure": "", "write": "", "read": ".*"}}')
    equal(engine.read_role("hvac")["data"]["vhosts"], {"/": {"configure": "", "write": "", "read": ".*"}}, "a role by hvac")
    made = engine.generate_credentials("hvac")
    equal(made["lease_duration"], 600, "the lease by hvac")
    check(broker.can_log_in(made["data"]["username"], made["data"]["password"]), "a user by hvac")
    client.sys.revoke_lease(made["lease_id"])
    check(not broker.users(), "a user outlasts hvac's revocation")
    engine.delete_role("hvac")


if __name__ == "__main__":
    main()
