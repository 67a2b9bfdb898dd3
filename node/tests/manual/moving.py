"""Runs the page on moving, while an application works through the old server's agent and a load balancer.

Usage: CONCLAVE=PROGRAM BAO=PROGRAM moving.py openbao|vault [renewals]

With `renewals`, lifetimes are short, and the test waits until the agent has renewed by itself. Otherwise the application renews.
"""

import contextlib
import csv
import json
import socket
import ssl
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from guides import (
    BLOCK,
    MOVING,
    Shell,
    commands,
    new_sandbox,
    run_command,
    start_cluster,
)
from stand_ins import Sandbox

# isort: split
# These are found once `stand_ins` is loaded.
import certificates
from basics import check, equal, eventually, free_port
from databases import PostgreSql
from old_server import PROGRAMS, Api, OldServer

PATIENCE_S = 150
PLAINTEXT = "NDExMQ=="
SOCAT = "import socket as s; c = s.socket(s.AF_UNIX); c.connect('admin'); c.send(input().encode() + bytes([10])); print(c.makefile().read())"


def serve(sandbox: Sandbox, name: str, port: int, *command: object) -> None:
    log = sandbox.folder / f"{name}.log"
    with log.open("wb") as output:
        variables = {"HOME": str(sandbox.folder), "PATH": sandbox.environment["PATH"], "LD_LIBRARY_PATH": f"{sys.prefix}/lib"}
        process = subprocess.Popen(command, cwd=sandbox.folder, env=variables, stdout=output, stderr=output)
    sandbox.cleanup.callback(process.wait)
    sandbox.cleanup.callback(process.kill)

    def listens() -> bool:
        check(process.poll() is None, f"{name} has ended: {log.read_text()}")
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    eventually(listens, f"{name} does not listen", PATIENCE_S)


def start_old_server(sandbox: Sandbox, name: str) -> OldServer:
    authority = certificates.authority(sandbox.folder)
    own = certificates.issued(sandbox.folder, "/CN=secrets", "subjectAltName=IP:127.0.0.1")
    old = OldServer(name, tls=(*own, authority))
    sandbox.write("balancer.pem", "".join(Path(path).read_text() for path in own))
    sandbox.write("old-ca.pem", Path(authority).read_text())
    sandbox.write("old-token", old.token)
    sandbox.write("shares", "\n".join(old.shares[:2]))
    (sandbox.folder / ".bin/vault").symlink_to(old.program)
    sandbox.replacements |= {
        "old.example:8200": old.address.removeprefix("https://"),
        " -snapshot=": " <shares -snapshot=",
        "sudo systemctl disable --now vault": f"kill -KILL {old.process.pid}",
    }
    return old


def fill(sandbox: Sandbox, old: OldServer, postgres: PostgreSql, ttl: str) -> None:
    for path in ("database", "transit", "pki", "auth/approle", "auth/cert"):
        old.mount(path, path.removeprefix("auth/"))
    old.mount("secret", "kv-v2")
    postgres.ask("CREATE ROLE vault SUPERUSER LOGIN PASSWORD 'first'")
    old.write("database/config/main", {**postgres.settings(), "username": "vault", "password": "first", "allowed_roles": "*"})
    old.write("database/rotate-root/main")
    old.write("database/roles/shop", {"db_name": "main", "creation_statements": postgres.create, "default_ttl": ttl})
    old.write("transit/keys/cards")
    root = old.write("pki/root/generate/internal", {"common_name": "Root", "key_type": "ec", "ttl": "48h"})["certificate"]
    old.write("pki/roles/shop", {"allow_any_name": True, "key_type": "ec", "ttl": "1h"})
    paths = ("secret/data/orders", "database/creds/shop", "transit/+/cards", "pki/issue/shop")
    old.policy("shop", {path: ["create", "read", "update"] for path in paths})
    old.write("auth/cert/certs/shop", {"certificate": root, "token_policies": "shop"})
    # The agent's first login uses the secret ID up, so a second cannot hide a lost token.
    old.write("auth/approle/role/shop", {"token_policies": "shop", "token_period": ttl, "secret_id_num_uses": 1})
    sandbox.write("role-id", old.read("auth/approle/role/shop/role-id")["role_id"])
    sandbox.write("secret-id", old.write("auth/approle/role/shop/secret-id")["secret_id"])
    sandbox.write("root.pem", root)


def start_balancer(sandbox: Sandbox, here: Api) -> str:
    port = free_port()
    sandbox.replacements |= {
        "socat stdio /run/haproxy.sock": f'{sys.executable} -c "{SOCAT}"',
        "/run/haproxy.sock": "unix@admin",
        "bind :8200": f"bind 127.0.0.1:{port}",
        "new.example:8200": here.address.removeprefix("https://"),
        "conclave-ca.pem": here.ca_cert,
    }
    [config] = [block["text"] for block in BLOCK.finditer(MOVING.read_text()) if block["language"] == "haproxy"]
    for shown, actual in sandbox.replacements.items():
        config = config.replace(shown, actual)
    sandbox.write("haproxy.cfg", config)
    serve(sandbox, "haproxy", port, Path(sys.executable).with_name("haproxy"), "-db", "-n", "100", "-f", "haproxy.cfg")
    return f"https://127.0.0.1:{port}"


def start_agent(sandbox: Sandbox, old: OldServer, balancer: str) -> Api:
    port = free_port()
    login = {"type": "approle", "config": {"role_id_file_path": "role-id", "secret_id_file_path": "secret-id"}}
    template = '{{ with secret "database/creds/shop" }}{{ .LeaseID }} {{ .Data.username }} {{ .Data.password }}{{ end }}'
    sandbox.write("agent.json", json.dumps({
        "vault": {"address": balancer, "ca_cert": "old-ca.pem", "retry": {"num_retries": -1}},
        "auto_auth": {"method": [login], "sinks": [{"sink": {"type": "file", "config": {"path": "token"}}}]},
        "api_proxy": {"use_auto_auth_token": True},
        "listener": [{"tcp": {"address": f"127.0.0.1:{port}", "tls_disable": True}}],
        "template": [{"contents": template, "destination": "user"}],
    }))
    serve(sandbox, "agent", port, old.program, "agent", "-config=agent.json")
    eventually(lambda: all((sandbox.folder / name).exists() for name in ("user", "token")), "the agent writes no files", PATIENCE_S)
    return Api("the agent", f"http://127.0.0.1:{port}", "")


class Shop:
    """Works all the while, and repeats no request."""

    def __init__(self, folder: Path, agent: Api, postgres: PostgreSql, *, renews: bool) -> None:
        self.folder, self.agent, self.postgres, self.renews = folder, agent, postgres, renews
        self.token, self.lease, self.username, self.password = self.credentials()
        self.ciphertexts = [self.encrypt()]
        self.first_certificate = self.issue("first")
        self.rounds, self.done = 0, threading.Event()
        self.working = ThreadPoolExecutor(1).submit(self.work)

    def credentials(self) -> list[str]:
        return [word for name in ("token", "user") for word in (self.folder / name).read_text().split()]

    def encrypt(self) -> dict[str, str]:
        return {"ciphertext": self.agent.write("transit/encrypt/cards", {"plaintext": PLAINTEXT})["ciphertext"]}

    def issue(self, name: str) -> str:
        issued = self.agent.write("pki/issue/shop", {"common_name": "shop.example"})
        (self.folder / f"{name}.pem").write_text(f"{issued['certificate']}\n{issued['private_key']}\n")
        return str(self.folder / f"{name}.pem")

    def work(self) -> None:
        while not self.done.wait(0.1):
            # Check-and-set refuses this if the write before it was lost.
            self.agent.write("secret/data/orders", {"data": {"count": self.rounds}, "options": {"cas": self.rounds}})
            self.ciphertexts.append(self.encrypt())
            opened = self.agent.write("transit/decrypt/cards", {"batch_input": self.ciphertexts[:1] + self.ciphertexts[-2:]})
            equal([one["plaintext"] for one in opened["batch_results"]], [PLAINTEXT] * 3, "old and new ciphertexts")
            self.talk(self.first_certificate, self.issue("newest"))
            if self.renews:
                self.agent.write("auth/token/renew-self")
                equal(self.agent.ask("PUT", "sys/leases/renew", {"lease_id": self.lease})["lease_id"], self.lease, "the renewed lease")
            check(self.postgres.can_log_in(self.username, self.password), "the shop's database user cannot log in")
            self.rounds += 1

    def talk(self, *bundles: str) -> None:
        """Mutual TLS between the holders of two certificates, who trust only the old root."""
        server, client = contexts = [ssl.SSLContext(side) for side in (ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT)]
        for context, bundle in zip(contexts, bundles, strict=True):
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_verify_locations(self.folder / "root.pem")
            context.load_cert_chain(bundle)
        near, far = socket.socketpair()
        with ThreadPoolExecutor(1) as pool:
            accepted = pool.submit(server.wrap_socket, far, server_side=True)
            with client.wrap_socket(near, server_hostname="shop.example"):
                accepted.result().close()

    def wait_for_a_round(self) -> None:
        wanted = self.rounds + 2
        eventually(lambda: self.working.result() if self.working.done() else self.rounds >= wanted, "the shop stands still", PATIENCE_S)


def nobody_has_noticed(shop: Shop, here: Api, shell: Shell) -> None:
    def ends() -> list[str]:
        lookups = (("auth/token/lookup", {"token": shop.token}), ("sys/leases/lookup", {"lease_id": shop.lease}))
        return [here.write(*lookup)["expire_time"] for lookup in lookups]

    before = ends()
    shop.wait_for_a_round()
    eventually(lambda: all(now > then for now, then in zip(ends(), before, strict=True)), "token and lease are not renewed", PATIENCE_S)
    shop.done.set()
    shop.working.result()
    check(shop.credentials() == [shop.token, shop.lease, shop.username, shop.password], "the agent has other credentials")
    equal(shop.postgres.users(), {shop.username}, "the database's users")
    counted = {row["svname"]: row for row in csv.DictReader(shell.run("balancer show stat")[1].splitlines())}
    equal([counted["BACKEND"][column] for column in ("hrsp_4xx", "hrsp_5xx", "econ")], ["0"] * 3, "failed requests at the balancer")
    check(all(int(counted[server]["hrsp_2xx"]) > 5 for server in ("old", "new")), "both servers have served the shop")


def main(sandbox: Sandbox, name: str, *, agent_renews: bool) -> None:
    start_cluster(sandbox)
    here = Api("Conclave", *(sandbox.environment[f"VAULT_{variable}"] for variable in ("ADDR", "TOKEN", "CACERT")))
    old, postgres = start_old_server(sandbox, name), PostgreSql()
    fill(sandbox, old, postgres, "90s" if agent_renews else "1h")
    shop = Shop(sandbox.folder, start_agent(sandbox, old, start_balancer(sandbox, here)), postgres, renews=not agent_renews)
    sandbox.cleanup.callback(shop.done.set)
    sandbox.replacements["database/creds/shop/LEASE"] = shop.lease
    certified = old.write("auth/cert/login", cert=shop.first_certificate)["client_token"]
    shop.wait_for_a_round()
    *move, revocation = commands(MOVING.read_text())
    with contextlib.closing(Shell(sandbox)) as shell:
        for command in move:
            run_command(shell, command, sandbox.replacements)
            if "save first.snap" in command.text:
                old.write("transit/keys/cards/rotate")
                shop.wait_for_a_round()
        nobody_has_noticed(shop, here, shell)
        run_command(shell, revocation, sandbox.replacements)
    check(shop.username not in postgres.users(), "the old lease's user is still there")
    here.write("auth/token/renew-self", token=certified, cert=shop.first_certificate)
    here.read("secret/data/orders", token=here.write("auth/cert/login", cert=shop.first_certificate)["client_token"])
    print(f"moved from {name} during {shop.rounds} rounds of the shop")


if PROGRAMS[sys.argv[1]]:
    with new_sandbox() as own_sandbox:
        main(own_sandbox, sys.argv[1], agent_renews="renewals" in sys.argv)
else:
    print("SKIPPED: `make test-all` installs Vault from conda-forge, and has not done so here")
