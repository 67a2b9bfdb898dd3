"""One person cannot change what a guarded environment reads by a reference, a share, a rotation or an emergency, nor copy it unnoticed.

It enables an audit device, so it needs its own cluster.
"""

import os
import re
import subprocess
import tempfile
import threading
import uuid
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

from basics import TIMEOUT_S, check, equal, eventually
from plain_clouds import ADDRESS, aws, vault
from wire import NODES, ROOT_TOKEN, TOKEN, conclave, environment, request

API = "sys/projects/shop"
APP = "secret/shop/prod/app"
WIDER = "wider audience"
TOKENS = {"admin": TOKEN, "root": ROOT_TOKEN}


class Rotator(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


def run(who: str, line: str, expected: str = "", code: int = 0) -> str:
    """Returns the output with its warnings."""
    done = subprocess.run([os.environ["CONCLAVE"], *line.split()], env=environment(NODES[0], TOKENS[who]), stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    output = done.stdout + done.stderr
    check(done.returncode == code and expected in output, f"{who}: {line}: expected {code} and {expected!r}, got {done.returncode}: {output}")
    return output


def approve(proposed: str, shown: str = "") -> None:
    name = re.findall(r"access approve (\S+)", proposed)[0]
    run("max", f"access show {name}", shown)
    run("max", f"access approve -yes {name}")


def member(project: str, name: str, role: str) -> None:
    vault("POST", f"auth/staff/users/{name}", {"password": "long enough password"})
    auth = vault("POST", f"auth/staff/login/{name}", {"password": "long enough password"})["auth"]
    vault("POST", f"sys/projects/{project}/members/{auth['entity_id']}", {"role": role})
    TOKENS[name] = auth["client_token"]


def copies(backup: str) -> None:
    run("lea", "project promote shop/prod dev -secret=app -overwrite -dry-run", WIDER)
    approve(run("lea", "project propose shop/prod/old K=v -reason=x"))
    run("admin", "project share -force shop/dev secret/shop/prod/public/")
    conclave("operator", "snapshot", "save", backup)
    run("lea", "kv metadata delete secret/shop/prod/old")
    for line in (
        f"kv cp {APP} secret/shop/dev/copy",
        f"kv cp {APP} secret/mail/prod/copy",
        f"kv cp -dry-run {APP} secret/shop/prod/public/",
        f"kv mv -dry-run {APP} secret/shop/prod2",
        "kv cp -recursive secret/shop secret/archive",
        "trash restore -to=secret/shop/dev/old secret/shop/prod/old",
        f"operator snapshot restore -only={APP} -to=secret/shop/dev/restored {backup}",
    ):
        if "-dry-run" not in line:
            run("admin", line, WIDER, 2)
        run("admin", f"{line} -force", WIDER)
    for line in (f"kv cp {APP} secret/shop/prod/twin", "kv cp secret/shop/dev/app secret/shop/staging/app", "project promote shop/dev prod -dry-run"):
        check(WIDER not in run("admin", line), f"{line} warns")
    run("dan", "kv diff secret/shop/staging/ secret/shop/prod/", "not all secrets could be compared", code=2)


def timed_access() -> None:
    run("admin", "project update shop -emergency=developers-read")
    run("dan", "project propose shop/prod K=x -emergency -reason=x", "emergencies are for maintainers", 2)
    name = vault("POST", f"{API}/requests", {"environment": "prod", "reason": "x", "emergency": True}, TOKENS["dan"])["data"]["id"]
    for path in ("/v1/secret/data/shop/prod/app", "/secretsmanager/get?SecretId=shop/prod/app&mount=secret"):
        answer = request(ADDRESS, "GET", path, token=TOKENS["dan"])
        check(3_000_000 < answer.json["access_ttl_ms"] == int(answer.headers["X-Conclave-Access-Ttl-Ms"]) <= 3_600_000, f"the end at {path}")
        check("The access ends in" in answer.json["warnings"][0], "the reader is not told")
        check("access_ttl_ms" not in request(ADDRESS, "GET", path, token=TOKENS["lea"]).json, "lasting access has an end")
    run("dan", f"kv cp -dry-run {APP} secret/shop/dev/never")
    run("dan", f"kv cp -force {APP} secret/shop/dev/debug", "outlasts your access")
    run("dan", "project promote shop/prod staging -secret=app -overwrite -yes -force", WIDER)
    run("lea", f"access cancel {name}", "secret/shop/dev/debug, secret/shop/staging/")


def references() -> None:
    reference = "K=${secret/shop/dev/app#K}"
    run("lea", f"kv put -references secret/shop/prod/early {reference}")
    run("lea", "project update shop -approve-changes=prod", "secret/shop/prod/early refers to secret/shop/dev/app")
    findings = str(vault("GET", "sys/doctor"))
    check("unguarded-reference" in findings and "project share shop/prod" not in findings, findings)
    run("lea", "kv get -field=K secret/shop/prod/early", "of-shop/dev/app")
    approve(run("dan", "project propose shop/prod/early K=plain -reason=x"))
    check("unguarded-reference" not in str(vault("GET", "sys/doctor")), "doctor names a reference that is gone")
    for who, grounds in (("dan", "-reason=x"), ("lea", "-reason=x"), ("lea", "-reason=x -emergency")):
        for change in ("-rollback=1", f"-references {reference}"):
            run(who, f"project propose shop/prod/early {change} {grounds}", "whose changes need no approval", 2)


def shares() -> None:
    def is_shared() -> bool:
        return bool(vault("GET", API)["data"]["environments"][2]["shared"])

    own = "project share shop/prod secret/shop/dev/app"
    for line, shown in ((own, "need no approval"), (f"{own} -remove", "stop sharing secret/shop/dev/app with shop/prod")):
        before = is_shared()
        run("lea", line, "add -reason", 2)
        proposed = run("lea", f"{line} -reason=x")
        run("lea", f"access approve {proposed.split()[-1]}", "yourself", 2)
        equal(is_shared(), before, "before the approval")
        approve(proposed, shown)
        equal(is_shared(), not before, "after the approval")

    foreign = "project share shop/prod secret/mail/prod/smtp"
    withdrawal = f"{foreign} -remove -owner=mail"
    run("lea", f"{foreign} -reason=x", "only an administrator", 2)
    run("admin", "project member add mail staff/lea -role=maintainer")
    proposed = run("lea", f"{foreign} -reason=x")
    run("admin", "project member remove mail staff/lea")
    run("max", f"access approve -yes {proposed.split()[-1]}", "only an administrator", 2)
    run("admin", "project update shop -emergency=nobody")
    run("admin", foreign, "raised an alert")
    run("lea", f"{foreign} -remove -reason=x -emergency", "emergencies are for administrators", 2)
    run("mia", withdrawal, "add -reason", 2)
    approve(run("mia", f"{withdrawal} -reason=x"))
    run("admin", foreign, "raised an alert")
    name = re.findall(r"The request is (\S+)", run("mia", f"{withdrawal} -reason=leaked -emergency"))[0]
    check(not is_shared(), "the owner cannot withdraw a share in an emergency")
    eventually(lambda: name in str(vault("GET", "sys/alerts")), "the withdrawal raises no alert")


def rotations() -> None:
    def rotation() -> Any:
        return vault("GET", "secret/rotation/shop/prod/db")["data"]

    # Not even root is exempt.
    for who in ("admin", "root"):
        run(who, "delete secret/rotation/shop/prod/db", "need approval", 2)
    for action, members in (("RotateSecret", {"ClientRequestToken": str(uuid.uuid4())}), ("CancelRotateSecret", {})):
        check("need approval" in str(aws(action, succeeds=False, SecretId="shop/prod/db", **members)), action)
    for who, act in (("dan", "rotate"), ("lea", "confirm-rotation")):
        advice = f"project propose shop/prod/db -{act} -reason=TEXT"
        for refused in ("dan", "lea"):
            run(refused, f"write -f secret/{act}/shop/prod/db", advice, 2)
        approve(run(who, advice))
        eventually(lambda act=act: rotation()["rotations"] and ("previous_ends" in rotation()) == (act == "rotate"), f"{act} has no effect")
    rows = vault("POST", "sys/audit-query", {"paths": ["secret/shop/prod/db"], "operation": "write"})["data"]["requests"]
    check(("rotation", 2) in [(row["who"], row.get("version")) for row in rows], f"the audit log lacks the rotation: {rows}")


def emergencies_and_advice() -> None:
    run("admin", "project update shop -emergency=developers")
    for who in ("dan", "lea", "admin", "root"):
        run(who, "project propose shop/prod -destroy=1 -emergency -reason=x", "cannot destroy", 2)
    run("dan", "project propose shop/prod K=urgent -emergency -reason=x")
    run("lea", f"kv get -version=1 {APP}", "of-shop/prod/app")
    for line, advice in (("delete", "-delete"), ("destroy -versions=1", "-destroy=1"), ("rollback -version=1", "-rollback=1"),
                         ("metadata put -max-versions=5", "an administrator must")):
        run("lea", f"kv {line} {APP}", f" {advice} ", 2)
    run("lea", "project propose shop/prod -delete -emergency -reason=x")
    run("lea", f"kv undelete -versions=2 {APP}", "-rollback=2", 2)


def tokens_in_paths() -> None:
    for path in (f"auth/token/lookup/{TOKENS['dan']}", "auth/token/revoke/canary", f"sys/wrapping/unwrap/{TOKENS['dan']}"):
        vault("GET", path, succeeds=False)
    logged = str(vault("POST", "sys/audit-query", {"paths": ["auth/token/", "sys/wrapping/"]}))
    check("lookup/hmac-sha256:" in logged and TOKENS["dan"] not in logged and "canary" not in logged, "the audit log has a token")


def main() -> None:
    server = HTTPServer(("127.0.0.1", 0), Rotator)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    conclave("audit", "enable", "file", "file_path=guards.log")
    vault("POST", "sys/auth/staff", {"type": "userpass"})
    for project in ("shop", "mail"):
        vault("POST", f"sys/projects/{project}", {"mode": "create"})
    for person in (("shop", "lea", "maintainer"), ("shop", "max", "maintainer"), ("shop", "dan", "developer"), ("mail", "mia", "maintainer")):
        member(*person)
    for path in ("shop/dev/app", "shop/prod/app", "shop/prod/db", "mail/prod/smtp"):
        vault("POST", f"secret/data/{path}", {"data": {"K": f"of-{path}"}})
    vault("POST", "secret/rotation/shop/prod/db", {"url": f"http://127.0.0.1:{server.server_port}/", "rotation_period": "24h"})
    with tempfile.TemporaryDirectory() as folder:
        copies(f"{folder}/backup")
    timed_access()
    vault("POST", "secret/metadata/shop/prod/app", {"max_versions": 1})
    references()
    shares()
    rotations()
    emergencies_and_advice()
    tokens_in_paths()


main()
