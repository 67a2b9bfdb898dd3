"""The agent and `conclave run` come back from revocations, a restore and outages, and hand out nothing that has ended.

It stops nodes and restores a backup, so it needs a cluster of its own.
"""

import atexit
import json
import os
import pathlib
import shutil
import signal
import ssl
import subprocess
import tempfile
import time
import uuid
from typing import Any

import certificates
from databases import PostgreSql
from wire import (
    CA_CERT,
    NODES,
    Answer,
    check,
    conclave,
    equal,
    eventually,
    free_port,
    request,
)

FOLDER = tempfile.TemporaryDirectory(prefix="conclave-recovering-")
ROOT = pathlib.Path(FOLDER.name)
ENVIRONMENT = {
    "PATH": os.environ["PATH"], "HOME": str(ROOT), "VAULT_ADDR": ",".join(node["api_addr"] for node in NODES),
    "VAULT_CACERT_BYTES": pathlib.Path(CA_CERT).read_text(), "AWS_EC2_METADATA_DISABLED": "true",
}
SHOP = '{{ with secret "secret/shop" }}{{ .Data.data.value }}{{ end }}'
CARD = '{{ with secret "secret/pay/card" }}{{ .Data.data.value }}{{ end }}'
FOLDERS = '[{{ range secrets "secret/metadata/none/" }}x{{ end }}]{{ with secret "secret/data/pay//card" }}{{ .Data.data.value }}{{ end }}'
# Less than the time between the first read and the outage.
OFFLINE_MAX_S = 20


def api(method: str, path: str, body: Any = None) -> Any:
    """Outlasts a change of leaders."""
    once = {"X-Conclave-Idempotency-Key": str(uuid.uuid4())}
    for _ in range(10):
        answer = request(NODES[2]["api_addr"], method, f"/v1/{path}", body, headers=once)
        if answer.status < 500:
            break
        time.sleep(1)
    check(answer.status < 300, f"{method} {path}: {answer.body}")
    return answer.json


def write(name: str, value: str) -> None:
    api("POST", f"secret/data/{name}", {"data": {"value": value}})


def user(role: str) -> str:
    return f'{{{{ with secret "database/creds/{role}" }}}}{{{{ .Data.username }}}} {{{{ .Data.password }}}} {{{{ .LeaseID }}}}{{{{ end }}}}'


def spawn(log: pathlib.Path, *arguments: str, **variables: str) -> subprocess.Popen[bytes]:
    with log.open("ab") as file:
        process = subprocess.Popen([os.environ["CONCLAVE"], *arguments], env={**ENVIRONMENT, **variables}, stdout=file, stderr=file)
    atexit.register(process.terminate)
    return process


class Agent:
    """With a role of its own, a sink, a listener and a cache on disk."""

    def __init__(self, name: str, templates: dict[str, str], token: str = "", offline_max: str = "1h", **role: Any) -> None:
        self.name, self.folder, self.templates = name, ROOT / name, templates
        self.folder.mkdir()
        self.address = f"127.0.0.1:{free_port()}"
        if token:
            (self.folder / "token").write_text(token)
            method = {"type": "token_file", "config": {"token_file_path": str(self.folder / "token")}}
        else:
            path = f"auth/approle/role/{name}"
            api("POST", path, {"token_policies": "reads", "token_ttl": "1h", **role})
            (self.folder / "role").write_text(api("GET", f"{path}/role-id")["data"]["role_id"])
            (self.folder / "secret").write_text(api("POST", f"{path}/secret-id", {})["data"]["secret_id"])
            files = {"role_id_file_path": str(self.folder / "role"), "secret_id_file_path": str(self.folder / "secret"), "token_path": "/none"}
            method = {"type": "approle", "config": files}
        (self.folder / "agent.json").write_text(json.dumps({
            "auto_auth": {"method": [method], "sink": [{"type": "file", "config": {"path": str(self.folder / "sink")}}]},
            "listener": [{"type": "tcp", "address": self.address, "tls_disable": True}],
            "api_proxy": {"use_auto_auth_token": True},
            "cache": {"persist": {"type": "file", "path": str(self.folder / "cache")}, "offline_max": offline_max,
                      "path": {"secret/data/pay/*": {"offline_max": "0"}}},
            "template": [{"contents": contents, "destination": str(self.folder / file)} for file, contents in templates.items()],
        }))
        self.start()

    def start(self) -> None:
        self.process = spawn(self.folder / "log", "agent", f"-config={self.folder / 'agent.json'}")

    def restart(self) -> None:
        """As on a machine whose files were in memory."""
        self.process.kill()
        self.process.wait()
        for file in self.templates:
            (self.folder / file).unlink(missing_ok=True)
        self.start()

    def read(self, file: str) -> str:
        path = self.folder / file
        return path.read_text() if path.exists() else ""

    def has(self, file: str, text: str) -> None:
        self.until(lambda: self.read(file) == text, f"{file} is not {text!r}")

    def other(self, file: str, before: str = "") -> str:
        self.until(lambda: self.read(file) not in ("", before), f"{file} is not replaced")
        return self.read(file)

    def until(self, holds: Any, what: str) -> None:
        try:
            eventually(holds, f"{self.name}: {what}")
        except SystemExit:
            print(self.read("log"))
            raise

    def ask(self, path: str, method: str = "GET", body: Any = None) -> Answer:
        return request(f"http://{self.address}", method, path, body, token=None)

    def health(self) -> Any:
        try:
            return self.ask("/agent/v1/health").json
        except OSError:
            return {}

    def revoke(self) -> str:
        token = self.other("sink")
        api("POST", "auth/token/revoke", {"token": token})
        return token


def prepare(database: PostgreSql) -> None:
    write("shop", "first")
    write("pay/card", "card")
    reads = 'path "secret/*" { capabilities = ["read", "list"] }\npath "database/creds/*" { capabilities = ["read"] }'
    api("PUT", "sys/policies/acl/reads", {"policy": reads})
    api("PUT", "sys/policies/acl/watches", {"policy": 'path "sys/events/subscribe/*" { capabilities = ["read"] }'})
    api("POST", "sys/auth/approle", {"type": "approle"})
    api("POST", "sys/mounts/database", {"type": "database"})
    api("POST", "database/config/main", database.settings())
    for role, ttl in (("long", "1h"), ("short", "6s")):
        api("POST", f"database/roles/{role}", {"db_name": "main", "creation_statements": database.create, "default_ttl": ttl, "max_ttl": "2h"})


def new_token(**fields: Any) -> str:
    return api("POST", "auth/token/create", {"policies": ["reads", "watches"], **fields})["auth"]["client_token"]


def works(database: PostgreSql, file: str) -> bool:
    return database.can_log_in(*file.split()[:2])


def after_revocations(watching: Agent, polling: Agent, database: PostgreSql) -> None:
    watching.has("folders", "[]card")
    users = [agent.other("user") for agent in (watching, polling)]
    tokens = [agent.revoke() for agent in (watching, polling)]
    equal(watching.ask("/v1/secret/data/shop").status, 200, "a read with a token that was just revoked")
    for agent, token, before in zip((watching, polling), tokens, users, strict=True):
        agent.other("sink", token)
        check(works(database, agent.other("user", before)), f"{agent.name}: the user of the new token")
    write("shop", "second")
    watching.has("shop", "second")
    check("policies" not in watching.read("log"), f"policies are blamed: {watching.read('log')}")

    before, served = watching.read("user"), watching.ask("/v1/database/creds/long").json
    equal(watching.ask("/v1/database/creds/long").json["data"], served["data"], "the proxy makes a user once")
    for lease in (before.split()[2], served["lease_id"]):
        api("PUT", "sys/leases/revoke", {"lease_id": lease})
    served = watching.ask("/v1/database/creds/long").json["data"]
    check(database.can_log_in(served["username"], served["password"]), "the proxy serves a user whose lease was revoked")
    check(works(database, watching.other("user", before)), "the user in place of a revoked one")


def after_a_restore(watching: Agent, backup: pathlib.Path, database: PostgreSql) -> None:
    token, before = watching.read("sink"), watching.read("user")
    conclave("operator", "snapshot", "restore", str(backup))
    watching.other("sink", token)
    watching.has("shop", "first")
    check(works(database, watching.other("user", before)), "the user after a restore")


def with_certificates() -> None:
    """That of the method `cert` comes after the start; that of a listener is replaced."""
    folder, port = ROOT / "certified", free_port()
    folder.mkdir()
    authority = pathlib.Path(certificates.authority(str(folder))).read_text()
    api("POST", "sys/auth/cert", {"type": "cert"})
    api("POST", "auth/cert/certs/agent", {"certificate": authority, "token_policies": "reads"})
    certificate, key = certificates.issued(str(folder), "/CN=first", "extendedKeyUsage=clientAuth")
    own = {"client_cert": str(folder / "later.pem"), "client_key": key, "ca_cert": CA_CERT, "reload": True}
    (folder / "agent.json").write_text(json.dumps({
        "auto_auth": {"method": [{"type": "cert", "config": own}], "sink": [{"type": "file", "config": {"path": str(folder / "sink")}}]},
        "listener": [{"type": "tcp", "address": f"127.0.0.1:{port}", "tls_cert_file": certificate, "tls_key_file": key}],
    }))
    agent = spawn(folder / "log", "agent", f"-config={folder / 'agent.json'}", VAULT_CACERT_BYTES="")
    eventually(lambda: "Login failed" in (folder / "log").read_text(), "a certificate that is missing is not told")
    shutil.copy(certificate, folder / "later.pem")
    eventually((folder / "sink").exists, "no login by a certificate")
    certificates.issued(str(folder), "/CN=second", "extendedKeyUsage=serverAuth")
    agent.send_signal(signal.SIGHUP)
    eventually(lambda: ssl.get_server_certificate(("127.0.0.1", port)) == pathlib.Path(certificate).read_text(), "SIGHUP reads no certificate")
    agent.terminate()


def signal_nodes(number: int, nodes: list[Any]) -> None:
    for node in nodes:
        os.kill(node["pid"], number)


def run(token: str, *flags: str) -> subprocess.CompletedProcess[str]:
    """Its time limit is less than that of one request."""
    command = [os.environ["CONCLAVE"], "run", "-path=secret/shop", f"-offline-max={OFFLINE_MAX_S}s", *flags, "--", "printenv", "value"]
    return subprocess.run(command, env={**ENVIRONMENT, "VAULT_TOKEN": token}, capture_output=True, text=True, timeout=30, check=False)


def in_an_outage(polling: Agent, refused: Agent, brief: Agent, token: str, database: PostgreSql) -> None:
    """One node is left, and has no majority."""
    before, short = polling.read("user"), polling.read("short")
    signal_nodes(signal.SIGSTOP, NODES[:2])
    for agent in (polling, refused, brief):
        agent.restart()
    done = run(token)
    equal((done.stdout, "Using the values" in done.stderr), ("first\n", True), f"values that a watch has vouched for: {done.stderr}")
    brief.has("shop", "first")
    equal(brief.ask("/v1/secret/data/shop").headers["X-Cache"], "STALE", "an answer that a watch has vouched for")
    polling.has("user", before)
    polling.until(lambda: "database/creds/short has expired" in polling.read("log"), "nothing is said of a lease that has ended")
    polling.restart()
    polling.has("user", before)
    polling.until(lambda: len(polling.health().get("undelivered", [])) == 2, "health does not name the files that are missing")
    equal((polling.read("short"), polling.read("card"), refused.read("shop")), ("", "", ""), "what has expired, has no limit, or was refused")
    equal(polling.health()["cluster_responds"], False, "health in an outage")
    signal_nodes(signal.SIGCONT, NODES[:2])
    polling.has("card", "card")
    check(works(database, polling.other("short", short)), "the user in place of an expired one")
    polling.until(lambda: polling.ask("/agent/v1/health").status == 200, "health after an outage")
    equal(polling.read("user"), before, "a user whose lease has outlasted the outage")


def main() -> None:
    database = PostgreSql()
    prepare(database)
    token, began = new_token(), time.monotonic()
    running = spawn(ROOT / "run.log", "run", "-path=secret/shop", f"-offline-max={OFFLINE_MAX_S}s", "-watch", "--", "sleep", "600", VAULT_TOKEN=token)
    watching = Agent("watching", {"shop": SHOP, "user": user("long"), "folders": FOLDERS}, token_policies="reads,watches")
    polling = Agent("polling", {"card": CARD, "short": user("short"), "user": user("long")})
    brief = Agent("brief", {"shop": SHOP}, offline_max=f"{OFFLINE_MAX_S}s", token_policies="reads,watches")
    narrow = Agent("narrow", {"shop": SHOP}, token_no_default_policy=True)
    refused = Agent("refused", {"shop": SHOP})
    ending = new_token(ttl="5s", renewable=False)
    by_file = Agent("by-file", {}, token=ending)
    for agent in (brief, narrow, refused):
        agent.has("shop", "first")
    equal(brief.ask("/v1/secret/data/shop").status, 200, "a read by the proxy")
    only_token = narrow.other("sink")
    api("DELETE", "auth/approle/role/refused")
    refused.revoke()
    backup = ROOT / "backup"
    conclave("operator", "snapshot", "save", str(backup))

    with_certificates()
    after_revocations(watching, polling, database)
    lost = {file: polling.read(file) for file in ("sink", "user", "short")}
    after_a_restore(watching, backup, database)
    by_file.until(lambda: by_file.health()["login"] == "refused", "a token that has expired counts as valid")
    (by_file.folder / "token").write_text(token)
    by_file.has("sink", token)
    refused.until(lambda: refused.health()["login"] == "refused", "a login that is refused counts as valid")

    # Without a watch, it takes its token for valid until its next check, and the cluster drops its users in the background.
    for file, before in lost.items():
        polling.other(file, before)
    polling.until(lambda: polling.health()["login"] == "valid" and works(database, polling.read("short")), "no user after a restore")
    short, served = polling.read("short"), polling.ask("/v1/database/creds/short").json["data"]
    time.sleep(max(7.0, began + OFFLINE_MAX_S + 1 - time.monotonic()))
    equal((polling.read("short"), polling.ask("/v1/database/creds/short").json["data"]), (short, served), "leases that are renewed")
    equal(narrow.read("sink"), only_token, "the token of a role without the policy default")
    running.terminate()
    in_an_outage(polling, refused, brief, token, database)

    write("shop", "third")
    signal_nodes(signal.SIGSTOP, NODES[:1])
    eventually(lambda: run(token).stdout == "third\n", "the first node hangs, and the others are not asked")


atexit.register(signal_nodes, signal.SIGCONT, NODES)
main()
