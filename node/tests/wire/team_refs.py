"""References between secrets: at all APIs, in commands, agents and the audit log. It restores backups, so it needs its own cluster.

With the word `failover` it kills the leader of three nodes instead. With `speed` it compares reads by `wrk`, and checks nothing.
"""

import json
import os
import re
import shlex
import signal
import statistics
import subprocess
import sys
import tempfile
from typing import Any

import administrator
from agent_runs import CONCLAVE, CONNECTION, Run, field
from basics import check, equal, eventually, free_port
from plain_clouds import ADDRESS, EU, add_region, aws, azure, encoded, google, vault
from wire import NODES, bao, conclave, environment, request

URL = "pg://${secret/db#password}@h"


def put(name: str, **fields: str) -> None:
    vault("POST", f"secret/data/{name}", {"data": fields, "options": {"references": True}})


def value(name: str) -> Any:
    return vault("GET", f"secret/data/{name}")["data"]["data"]["value"]


def referrers(path: str = "secret/db") -> list[str]:
    return [row["path"] for row in vault("GET", f"sys/secrets/references/{path}")["data"]["referrers"]]


def reader(name: str, *secrets: str) -> str:
    paths = ["sys/events/subscribe/*", *(f"secret/data/{secret}" for secret in secrets)]
    vault("PUT", f"sys/policies/acl/{name}", {"policy": "\n".join(f'path "{path}" {{ capabilities = ["read"] }}' for path in paths)})
    return str(vault("POST", "auth/token/create", {"policies": [name], "display_name": name})["auth"]["client_token"])


def says(words: str, *arguments: str) -> None:
    done = subprocess.run([CONCLAVE, *arguments], env=environment(NODES[0]), capture_output=True, text=True, timeout=60, check=False)
    check(words in " ".join((done.stdout + done.stderr).split()), f"{arguments} must say {words!r}: {done.stdout}{done.stderr}")


def all_apis_expand_and_refuse_alike() -> None:
    full, half = reader("full", "app", "db"), reader("half", "app")
    equal(vault("GET", "secret/data/app", token=full)["data"]["data"], {"value": "pg://one@h"}, "Vault's API")
    equal(aws("GetSecretValue", SecretId="app")["SecretString"], "pg://one@h", "AWS's")
    equal(aws("BatchGetSecretValue", SecretIdList=["app"])["SecretValues"][0]["SecretString"], "pg://one@h", "its batch")
    equal(google("GET", "/app/versions/latest:access", token=full)["payload"]["data"], encoded(b"pg://one@h"), "Google's")
    equal(azure("GET", "/app", token=full)["value"], "pg://one@h", "Azure's")
    wrapped = request(ADDRESS, "GET", "/v1/secret/data/app", token=full, headers={"X-Vault-Wrap-TTL": "60"})
    check(wrapped.json["wrap_info"] and "x-conclave-targets" not in wrapped.headers, "a wrapped answer names no target")
    vault("GET", "secret/data/app", token=half, succeeds=False)
    google("GET", "/app/versions/latest:access", token=half, succeeds=False)
    azure("GET", "/app", token=half, succeeds=False)
    equal(request(ADDRESS, "GET", "/secretsmanager/get?SecretId=app", token=half).status, 403, "AWS's API without the target")
    equal(vault("GET", "secret/data/app?raw=true", token=half)["data"]["data"]["value"], URL, "the raw text needs no target")

    summary = vault("POST", "sys/audit-query", {"paths": ["secret/db"], "reads": True, "summary": True})["data"]["summary"]
    equal({row["who"]: (row["version"], row["count"]) for row in summary if row["who"] in ("token-full", "token-half")},
          {"token-full": (1, 4)}, "who has read the target")
    rows = vault("GET", "sys/access/who/secret/app")["data"]["principals"]
    may = {row["rules"][0]["policy"]: row["may"] for row in rows}
    equal((may["full"], may["half"]), (["read"], ["read-raw"]), "who may read")
    says("through secret/app", "access", "who", "secret/db")
    explained = vault("POST", "sys/policies/explain", {"path": "secret/app"}, token=half)["data"]
    check(not explained["allowed"] and "secret/data/db" in explained["would_allow"], f"explain names the target: {explained}")
    vault("GET", "sys/secrets/references/secret/db", token=half, succeeds=False)
    listed = vault("GET", "sys/secrets/references/secret/db", token=reader("owner", "db"))["data"]
    equal((listed["referrers"], listed["hidden"]), ([], 1), "referrers that the caller may not know")


def commands_keep_references() -> None:
    conclave("kv", "patch", "secret/app", "a=1")
    conclave("kv", "patch", "-method=rw", "secret/app", "b=before")
    conclave("kv", "edit", "secret/app", VISUAL="sed -i s/before/after/")
    equal((value("app?raw=true"), value("app")), (URL, "pg://one@h"), "after patches and an edit")
    check("has references" in bao(NODES[0], "kv", "rollback", "-version=1", "secret/app", code=2), "writing back is refused")
    bao(NODES[0], "kv", "rollback", "-header=X-Conclave-Force=true", "-version=1", "secret/app")
    equal(referrers(), [], "a plain version refers to nothing")
    conclave("kv", "rollback", "-version=1", "secret/app")
    says("secret/app refers to secret/db", "kv", "references", "secret/db")
    says("single quotes", "kv", "put", "-references", "secret/x", "url=pg://@h")
    says("be rotated", "write", "secret/rotation/app", "url=http://127.0.0.1:1/", "rotation_period=24h")
    says("breaks references in secret/app", "kv", "mv", "-dry-run", "secret/db", "secret/moved")
    says("breaks references in secret/app", "kv", "mv", "-force", "secret/db", "secret/moved")
    says("secret/app cannot be read", "doctor")
    aws("GetSecretValue", SecretId="app", succeeds=False)
    conclave("kv", "mv", "secret/moved", "secret/db")
    says("breaks references in moved/app", "secrets", "move", "-force", "secret", "moved")
    conclave("secrets", "move", "moved", "secret")
    with tempfile.TemporaryDirectory() as folder:
        says("in place of its references", "export", "files", f"-to={folder}", "-only=secret/app")


def the_index_comes_back_with_its_secrets() -> None:
    with tempfile.TemporaryDirectory() as folder:
        conclave("operator", "snapshot", "save", f"{folder}/backup")
        restore = ["operator", "snapshot", "restore", f"{folder}/backup"]
        for way_back in (["trash", "restore", "secret/app"], [*restore, "-only=secret/app"], restore):
            vault("DELETE", "secret/metadata/app")
            equal(referrers(), [], "after a deletion")
            conclave(*way_back)
            equal((referrers(), value("app")), (["secret/app"], "pg://one@h"), f"after {way_back}")
    add_region()
    aws("ReplicateSecretToRegions", SecretId="app", AddReplicaRegions=[{"Region": EU}])
    equal(aws("GetSecretValue", region=EU, SecretId="app")["SecretString"], "pg://one@h", "a replica")
    equal(referrers(), ["eu/app", "secret/app"], "with a replica")
    aws("PutSecretValue", SecretId="app", SecretString=URL, succeeds=False)
    aws("PutSecretValue", SecretId="app", SecretString=URL, is_forced=True)
    equal((referrers(), value("app")), ([], URL), "a cloud's client writes text")
    ids = {stage: known for known, stages in aws("DescribeSecret", SecretId="app")["VersionIdsToStages"].items() for stage in stages}
    aws("UpdateSecretVersionStage", SecretId="app", VersionStage="AWSCURRENT", MoveToVersionId=ids["AWSPREVIOUS"], RemoveFromVersionId=ids["AWSCURRENT"])
    equal(referrers(), ["eu/app", "secret/app"], "the earlier version is current again")


def agents_follow_and_obey_the_target() -> None:
    put("outer", value="<${secret/app#value}>")
    token, port, agent, watcher = reader("service", "outer", "app", "db"), free_port(), Run(), Run()
    (agent.folder / "token").write_text(token)
    agent.agent(f'''api_proxy {{ use_auto_auth_token = true }}
        cache {{ cache_static_secrets = true }}
        listener "tcp" {{\naddress = "127.0.0.1:{port}"\ntls_disable = true\n}}
        template {{\ncontents = {field("outer", "value")}\ndestination = "out"\n}}''')
    watcher.start([CONCLAVE, "watch", "-format=json", "secret/outer"], {**CONNECTION, "VAULT_TOKEN": token})

    def cached() -> Any:
        return request(f"http://127.0.0.1:{port}", "GET", "/v1/secret/data/outer", token=None)

    agent.gets("out", "<pg://one@h>")
    eventually(lambda: put("db", password="one") or '"cause":"reference"' in watcher.text("log"), "the watcher is told")
    check("data/db" not in watcher.text("log"), "its events name no target")
    eventually(lambda: cached().headers["X-Cache"] == "HIT", "the proxy caches it")
    put("db", password="two")
    agent.gets("out", "<pg://two@h>")
    eventually(lambda: b"two" in cached().body, "the proxy follows")
    denial = {"Effect": "Deny", "Principal": "*", "Action": "secretsmanager:GetSecretValue", "Resource": "*"}
    aws("PutResourcePolicy", SecretId="db", ResourcePolicy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
    eventually(lambda: cached().status == 403, "the proxy obeys the target's policy")


def a_project_is_warned_and_audited() -> None:
    api, app, share = "sys/projects/mail", "secret/mail/prod/app", "conclave project share mail/prod 'secret/relay#k'"
    vault("POST", api, {"mode": "create"})
    vault("POST", "sys/auth/mail", {"type": "userpass"})
    tokens = {}
    for name in ("lea", "max"):
        vault("POST", f"auth/mail/users/{name}", {"password": "long enough password"})
        auth = vault("POST", f"auth/mail/login/{name}", {"password": "long enough password"})["auth"]
        vault("POST", f"{api}/members/{auth['entity_id']}", {"role": "maintainer"})
        tokens[name] = auth["client_token"]
    for name in ("relay", "relay2", "mail/dev/db"):
        put(name, k="v")
    value = "K=${secret/relay#k}"
    for command in ("kv put secret/mail/staging/app", "kv put -force secret/mail/staging/app", "kv patch secret/mail/staging/app", "project propose -dry-run mail/dev"):
        says("write it with -references", *command.split(), value)
    says("project share mail/staging 'secret/relay#k'", "kv", "put", "-force", "-references", "secret/mail/staging/app", value)
    says(share, "project", "promote", "mail/staging", "prod", "-dry-run")
    says(share, "project", "promote", "-force", "mail/staging", "prod")
    conclave(*shlex.split(share)[1:])
    check(share not in str(vault("GET", "sys/doctor")), "doctor names a target that is shared")
    says(share.replace("relay", "relay2"), "kv", "put", "-references", "secret/relay", "k=${secret/relay2#k}")
    put("relay", k="v")
    says("still refer to secret/relay", *shlex.split(share)[1:], "-remove")
    says(share, "doctor")

    vault("POST", api, {"approve_changes": ["dev", "prod"]})
    says("need approval in mail/prod", "access", "who", app)
    for operation in ("read", "update"):
        reason = vault("POST", "sys/policies/explain", {"path": app, "operation": operation})["data"]["reason"]
        equal("need approval" in reason, operation == "update", reason)
    proposal = ("project", "propose", "mail/prod", "-reason=test", "-field=id")
    asked = conclave(*proposal, "K=${secret/mail/dev/db#k}", BAO_TOKEN=tokens["lea"]).strip()
    says("secret/mail/dev/db, which it refers to. That value is not for production", "access", "show", asked)
    vault("POST", f"{api}/requests/{asked}/approve", {}, tokens["max"])
    conclave(*proposal, "K=plain", "-emergency", BAO_TOKEN=tokens["lea"])
    conclave(*proposal, "-delete", "-emergency")

    def logged(**query: object) -> list[tuple[str, int]]:
        return [(row["who"], row["version"]) for row in vault("POST", "sys/audit-query", {"paths": [app], **query})["data"]["requests"]]

    equal(logged(operation="write"), [(administrator.DISPLAY_NAME, 1), ("mail-max", 2), ("mail-lea", 3)], "a promotion, an approval and an emergency")
    equal((logged(operation="delete"), logged(reads=True)), ([(administrator.DISPLAY_NAME, 3)], []), "deletions and reads")


def failover() -> None:
    leader = next(node for node in NODES if request(node["api_addr"], "GET", "/v1/sys/leader").json["is_self"])
    others = [node for node in NODES if node is not leader]
    half, agent = reader("half", "app"), Run()
    addresses = ",".join(node["api_addr"] for node in [leader, *others])
    agent.agent(f'template {{\ncontents = {field("app", "value")}\ndestination = "out"\n}}', variables={**CONNECTION, "VAULT_ADDR": addresses})
    agent.gets("out", "pg://one@h")
    variables = {**environment(leader), "BAO_ADDR": addresses}
    writes = [["-references", f"secret/r{number}", f"value={URL}"] for number in range(6)] + [["secret/db", "password=two"]]
    writers = [subprocess.Popen([CONCLAVE, "kv", "put", *words], env=variables, stdout=subprocess.DEVNULL) for words in writes]
    writers[0].wait()
    os.kill(leader["pid"], signal.SIGKILL)
    equal({writer.wait() for writer in writers}, {0}, "the writers")
    conclave("kv", "put", "secret/db", "password=three", BAO_ADDR=addresses)
    agent.gets("out", "pg://three@h")
    for node in others:
        equal(request(node["api_addr"], "GET", "/v1/sys/secrets/references/secret/db").json["data"]["total"], 7, "the index")
        equal(request(node["api_addr"], "GET", "/v1/secret/data/app", token=half).status, 403, "without the target")


def speed() -> None:
    for number in range(5):
        put(f"shared/t{number}", user="app", password="x" * 32)
    put("shop/plain", **{f"k{number}": "x" * 32 for number in range(5)})
    put("shop/five", **{f"k{number}": f"${{secret/shared/t{number}#password}}" for number in range(5)})
    token = reader("speed", "shop/*", "shared/*")

    def rate(name: str) -> float:
        output = subprocess.check_output(["wrk", "-t1", "-c16", "-d1s", "-H", f"X-Vault-Token: {token}", f"{ADDRESS}/v1/secret/data/shop/{name}"], text=True)
        check("Non-2xx" not in output and " 0 requests" not in output, f"reads failed, or the machine is busy: {output}")
        return float(re.findall(r"Requests/sec: +(\S+)", output)[0])

    for has_log in (False, True):
        if has_log:
            conclave("audit", "enable", "file", "file_path=speed.log")
        turns = [(rate("plain"), rate("five")) for _ in range(7)]
        plain, five = (statistics.median(rates) for rates in zip(*turns, strict=True))
        print(f"audit log: {has_log}; plain: {plain:.0f} /s; references to five secrets: {five:.0f} /s; ratio: {statistics.median(b / a for a, b in turns):.2f}")


put("db", password="one")
conclave("kv", "put", "-references", "secret/app", f"value={URL}")
if sys.argv[1:]:
    {"failover": failover, "speed": speed}[sys.argv[1]]()
else:
    conclave("audit", "enable", "file", "file_path=references.log")
    all_apis_expand_and_refuse_alike()
    commands_keep_references()
    the_index_comes_back_with_its_secrets()
    agents_follow_and_obey_the_target()
    a_project_is_warned_and_audited()
