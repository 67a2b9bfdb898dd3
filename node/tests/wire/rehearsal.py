"""A restore is rehearsed while production runs, with a real PostgreSQL: the copy changes nothing there until it is activated."""

import json
import os
import re
import subprocess
import tempfile
import time
from typing import Any

from databases import PostgreSql
from wire import (
    CLUSTER,
    NODES,
    TOKEN,
    bao,
    bao_json,
    bao_write,
    check,
    conclave,
    equal,
    eventually,
    request,
)

DOCUMENT = os.path.join(os.path.dirname(__file__), "../../docs/operating/backups.md")
# What the backup has is due so soon. Production puts it off before that.
SOON_S = 10
# The leader looks for due work five times a second.
LOOKS_S = 3


def typed(line: str, folder: str, **variables: str) -> str:
    """Runs a command of the manual, without production's address or token."""
    program = os.path.dirname(os.environ["CONCLAVE"])
    environment = {"PATH": f"{program}:{os.environ['PATH']}", "HOME": folder, "AWS_EC2_METADATA_DISABLED": "true", **variables}
    done = subprocess.run(["bash", "-c", line], cwd=folder, env=environment, capture_output=True, text=True, timeout=120, check=False)
    equal(done.returncode, 0, f"{line}: {done.stdout}{done.stderr}")
    return done.stdout + done.stderr


class Copy:
    """The cluster of the rehearsal, made by the commands of the manual."""

    def __init__(self, folder: str) -> None:
        with open(DOCUMENT, encoding="utf-8") as file:
            section = file.read().split("\n## Rehearsing a restore\n")[1]
        self.commands = re.findall(r"^\$ (.*)$", section, re.MULTILINE)
        self.folder = folder
        typed(self.command("dev --nodes").replace("--base-port 8300", "--base-port 0 --no-tls"), folder)
        with open(os.path.join(folder, "rehearsal/cluster.json"), encoding="utf-8") as file:
            made = json.load(file)
        self.address, self.token = made["nodes"][0]["api_addr"], made["root_token"]

    def command(self, words: str) -> str:
        return next(line for line in self.commands if words in line)

    def run(self, line: str) -> str:
        return typed(line, self.folder, VAULT_ADDR=self.address, VAULT_TOKEN=self.token)

    def ask(self, method: str, path: str) -> Any:
        answer = request(self.address, method, f"/v1/{path}", token=self.token)
        equal(answer.status, 200, f"{method} {path}: {answer.body!r}")
        return answer.json

    def metric(self, sample: str) -> str | None:
        lines = request(self.address, "GET", "/v1/sys/metrics?format=prometheus", token=self.token).body.decode().splitlines()
        return next((line.split()[-1] for line in lines if line.startswith(f"{sample} ")), None)


def in_production(method: str, path: str, **body: object) -> Any:
    """For what must happen within `SOON_S`: on a busy machine, each start of `bao` can take a second."""
    answer = request(NODES[1]["api_addr"], method, f"/v1/{path}", body or None)
    check(answer.status < 300, f"{method} {path}: {answer.status} {answer.body!r}")
    return answer.json


def login_of(answer: Any) -> tuple[str, str]:
    return answer["data"]["username"], answer["data"]["password"]


def main() -> None:
    database = PostgreSql()
    database.ask("CREATE ROLE shop LOGIN")
    bao(NODES[0], "secrets", "enable", "database")
    bao_write(NODES[0], "database/config/main", database.settings())
    create = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"""
    bao_write(NODES[0], "database/roles/app", {"db_name": "main", "creation_statements": create, "default_ttl": SOON_S, "max_ttl": "2h"})
    bao_write(NODES[0], "database/roles/lasting", {"db_name": "main", "creation_statements": create, "default_ttl": "1h"})
    with tempfile.TemporaryDirectory(prefix="conclave-rehearsal-") as folder:
        copy = Copy(folder)
        try:
            rehearse(database, copy)
        finally:
            typed(copy.command("dev --stop"), folder)


def rehearse(database: PostgreSql, copy: Copy) -> None:
    in_production("POST", "database/static-roles/shop", db_name="main", username="shop", rotation_period=SOON_S)
    leased, lasting = (in_production("GET", "database/creds/app") for _ in range(2))
    in_production("POST", "sys/leases/renew", lease_id=lasting["lease_id"], increment=3600)
    backup = os.path.join(copy.folder, "backup.snap")
    conclave("operator", "snapshot", "save", backup)
    in_production("POST", "sys/leases/renew", lease_id=leased["lease_id"], increment=3600)
    in_production("POST", "database/static-roles/shop", rotation_period="1h")
    bao(NODES[1], "write", "-f", "database/rotate-role/shop")
    in_use = [login_of(leased), login_of(bao_json(NODES[2], "read", "database/static-creds/shop"))]

    told = copy.run(copy.command("snapshot restore"))
    for words in ("is held", "conclave operator activate", "audit devices", "backup schedules"):
        check(words in told, f"the restore does not say {words!r}: {told}")
    for key in CLUSTER["unseal_keys"]:
        if "Held" in copy.run(copy.command("operator unseal").replace("KEY_SHARE", key)):
            break
    copy.token = TOKEN
    does_no_harm(database, copy, in_use)
    check("Held" in copy.run(copy.command("conclave status")), "the status does not say that the copy is held")
    check("1 revocations, 1 rotations" in copy.run(copy.command("activate -dry-run")), "what waits is not shown")
    eventually(lambda: copy.metric('conclave_held_work{work="rotation"}') == "1", "no metric shows what waits")
    equal([copy.metric(name) for name in ("conclave_held", "conclave_due_late_seconds", "conclave_audit_devices", "conclave_backup_schedules")],
          ["1", "0", "1", "0"], "the metrics of the copy, which has only its built-in audit log")

    # Production has made this one since the backup.
    in_use.append(login_of(bao_json(NODES[0], "read", "database/creds/lasting")))
    for path, body in (("database/reconcile/main", {"revoke": True}), ("sys/leases/renew", {"lease_id": lasting["lease_id"]})):
        refused = request(copy.address, "POST", f"/v1/{path}", body, token=copy.token)
        check(refused.status == 400 and b"held" in refused.body, f"{path} in the copy: {refused.status} {refused.body!r}")
    equal(copy.ask("POST", "database/reconcile/main")["data"]["orphans"], [], "production's users are called orphans")

    # By now the copy has production's keys, so that neither -force nor a key share is needed.
    check("is held" in copy.run("conclave operator snapshot restore backup.snap"), "a second restore does not say that the copy is held")
    does_no_harm(database, copy, in_use)
    copy.run("conclave write database/roles/app default_ttl=1s")
    own = login_of(copy.ask("GET", "database/creds/app"))
    eventually(lambda: own[0] not in database.users(), "a user that the copy has made outlives its lease")

    conclave("operator", "snapshot", "save", backup + ".new")
    check("held" not in conclave("operator", "snapshot", "restore", backup + ".new"), "production is held by its own backup")
    check("not held" in conclave("operator", "activate"), "production has something to activate")

    told = copy.run("conclave operator activate")
    for words in ("Success!", "no backup schedule", "no receiver", "original cluster has stopped"):
        check(words in told, f"the activation does not say {words!r}: {told}")
    eventually(lambda: not any(database.can_log_in(*login) for login in in_use[:2]), "an active cluster leaves due work undone")
    check(database.can_log_in(*login_of(lasting)), "a restore has ended a lease that was not due")
    equal(copy.metric("conclave_held"), "0", "the metric of an active cluster")


def does_no_harm(database: PostgreSql, copy: Copy, in_use: list[tuple[str, str]]) -> None:
    due = {"revocations": 1, "rotations": 1, "more": False}
    eventually(lambda: copy.ask("GET", "sys/hold")["data"]["waiting"] == due, "the copy's work does not fall due, or does not wait")
    time.sleep(LOOKS_S)
    for login in in_use:
        check(database.can_log_in(*login), f"the copy has locked out production's user {login[0]}")


if __name__ == "__main__":
    main()
