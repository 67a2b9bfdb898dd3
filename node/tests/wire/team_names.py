"""A secret is the same secret by each of its names: for questions about rights, limits, audit devices, timed access and the agent.

In the end it stops the node, so it needs a cluster of its own.
"""

import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from agent_runs import Run
from basics import check, equal, eventually, free_port
from plain_clouds import aws, azure, google
from team_calls import (
    FORCE,
    NODE,
    member,
    read,
    refused,
    run,
    send,
    write,
    write_unshared,
)
from wire import NODES, conclave, request

# All names of one folder, the present name last.
FOLDERS = ("shop/prod", "shop/live", "store/prod", "store/live")


def rule(path: str, capability: str) -> str:
    return f'path "{path}" {{ capabilities = ["{capability}"] }}\n'


def statement(effect: str, name: str) -> str:
    resource = f"arn:aws:secretsmanager:*:*:secret:{name}"
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": effect, "Action": "secretsmanager:*", "Resource": resource}]})


def write_policy(text: str) -> str:
    """Returns the warnings."""
    return " ".join(send("POST", "sys/policies/acl/extra", {"policy": text}, headers=FORCE).get("warnings") or [])


def token_with(*policies: str) -> str:
    return str(send("POST", "auth/token/create", {"policies": policies})["auth"]["client_token"])


def explain(path: str, token: str, operation: str = "read") -> Any:
    return send("POST", "sys/policies/explain", {"path": path, "operation": operation}, token)["data"]


def prepare() -> None:
    run("project create shop")
    write("shop/prod/app", KEY="live")
    write("shop/dev/app", KEY="dev")
    # The APIs of Google and Azure have no folders, and reach a project's secret only through a reference.
    write("pointer", value="${secret/shop/prod/app#KEY}")
    run("project rename shop/prod live")
    run("project rename shop store")


def questions_are_answered_as_requests_are() -> None:
    token = token_with("project.shop.maintainer", "extra")
    for policy, is_allowed in (
        (rule("secret/data/shop/prod/*", "deny"), False),
        (rule("secret/+/store/prod/app", "deny"), False),
        (rule("secret/data/+/prod/*", "deny"), False),
        (statement("Deny", "shop/live/*"), True),
        (statement("Deny", "*/prod/app-??????"), True),
        (rule("secret/data/store/live/*", "deny"), False),
        (statement("Deny", "store/live/*"), False),
    ):
        equal("was renamed" in write_policy(policy), is_allowed, f"a warning about {policy}")
        for folder in FOLDERS:
            path = f"secret/data/{folder}/app"
            answers = [
                read(f"{folder}/app", token) != 403,
                explain(path, token)["allowed"],
                explain(f"secret/{folder}/app", token)["allowed"],
                explain(f"secret/{folder}/app", token, "secretsmanager:GetSecretValue")["allowed"],
                "read" in send("POST", "sys/capabilities-self", {"path": path}, token)["capabilities"],
            ]
            equal(answers, [is_allowed] * len(answers), f"{folder} under {policy}")

    idle = request(NODE, "POST", "/v1/sys/policies/acl/extra", {"policy": statement("Deny", "shop/live/*")})
    equal(idle.headers["X-Conclave-Error"], "force_required", "a statement that denies a former name, without force")

    # Rules for the routes that are followed by a secret or a project also hold by every name.
    for route, ending in ("sys/secrets/references/secret/{}", "/app"), ("sys/projects/{}", ""):
        names = FOLDERS if ending else ("shop", "store")
        for denied in names[0], names[-1]:
            equal("was renamed" in write_policy(rule(route.format(denied) + ending, "deny")), False, f"a warning about {route}")
            for path in (route.format(name) + ending for name in names):
                answers = [request(NODE, "GET", f"/v1/{path}", token=token).status == 200, explain(path, token)["allowed"]]
                equal(answers, [False] * 2, f"{path} with a denial of {denied}")

    equal(write_policy(rule("secret/data/*", "read") + rule("secret/data/s*", "list") + rule("secret/+/store/*", "read")).count("renamed"), 0, "wide rules")
    check("refused unless" in explain("secret/shop/prod/app", token, "delete")["reason"], "a deletion by a former name")
    check("store" not in json.dumps(explain("secret/data/shop/prod/app", token_with("default"))), "a stranger learns the present name")
    send("DELETE", "sys/policies/acl/extra")


def limits_count_every_name() -> None:
    def statuses(count: int) -> list[int]:
        return [request(NODE, "GET", f"/v1/secret/data/{folder}/app").status for folder in FOLDERS[:count]]

    def has_limit(limit: int) -> bool:
        return bool(request(NODE, "GET", "/v1/secret/metadata/store/dev/app").headers["X-Ratelimit-Limit"] == str(limit))

    def limit(rate: int, folder: str) -> None:
        """The rule for the mount, which is written last, shows when the node has loaded the rules."""
        send("POST", "sys/quotas/rate-limit/folder", {"path": f"secret/data/{folder}/*", "rate": rate, "interval": "1h"})
        send("POST", "sys/quotas/rate-limit/mount", {"path": "secret/", "rate": 1000 + rate, "interval": "1h"})
        eventually(lambda: has_limit(1000 + rate), "the limits are not in effect")

    send("POST", "sys/quotas/config", {"enable_rate_limit_response_headers": True})
    limit(3, "store/live")
    equal(statuses(4), [200, 200, 200, 429], "a limit on the present path")
    limit(2, "store/prod")
    equal(statuses(3), [200, 200, 429], "a limit on a former path")
    equal(aws("GetSecretValue", succeeds=False, SecretId="store/live/app")["__type"], "ThrottlingException", "the same limit at AWS's API")
    for name in "folder", "mount":
        send("DELETE", f"sys/quotas/rate-limit/{name}")
    eventually(lambda: statuses(1) == [200], "the limit stays")


def filters_match_every_name() -> None:
    devices = {"present": "store/live", "former": "shop/prod"}
    for device, folder in devices.items():
        options = {"file_path": f"{device}.log", "filter": f'mount_type == kv and path contains "{folder}"'}
        send("POST", f"sys/audit/{device}", {"type": "file", "options": options})

    read("store/dev/app")
    for folder in FOLDERS:
        read(f"{folder}/app")
    read("shop/live/app", token_with("default"))
    aws("GetSecretValue", SecretId="shop/live/app")
    google("GET", "/pointer/versions/latest:access")
    azure("GET", "/pointer")

    def recorded(device: str) -> list[str]:
        log = Path(NODES[0]["data_dir"], "audit", f"{device}.log")
        records = [json.loads(line) for line in log.read_text().splitlines(keepends=True) if line.endswith("\n")]
        return [one["request"]["path"] for one in records if one["type"] == "response" and one["request"].get("mount_type") == "kv"]

    expected = [f"secret/data/{folder}/app" for folder in (*FOLDERS, "shop/live", "shop/live")] + ["secret/data/pointer"] * 2
    for device in devices:
        eventually(lambda device=device: len(recorded(device)) >= len(expected), f"the filter for the {device} name misses records")
        equal(recorded(device), expected, f"the records of the filter for the {device} name")
        send("DELETE", f"sys/audit/{device}")


def a_query_counts_a_read_once() -> None:
    run("audit enable file file_path=names.log")
    run("project create barn")
    write("barn/dev/app", KEY="hay")
    run("project rename barn shed")
    run("project rename shed/dev local")
    read("barn/local/app")

    def summary() -> list[tuple[int, int]]:
        query = {"paths": ["secret/shed/local/app"], "reads": True, "summary": True}
        return [(row["version"], row["count"]) for row in send("POST", "sys/audit-query", query)["data"]["summary"]]

    equal(summary(), [(1, 1)], "a read by a former name")
    run("project release-name barn")
    equal(summary(), [(1, 1)], "a read by a released name")


def timed_access_records_shared_keys() -> None:
    run("project create till")
    run("project create common")
    write("common/prod/app", SMTP="mail", DB="base", OPEN="open", OTHER="other")
    for environment, key in ("prod", "SMTP"), ("prod", "DB"), ("dev", "OPEN"):
        run(f"project share -force till/{environment} secret/common/prod/app#{key}")
    write("till/prod/app", DB="${secret/common/prod/app#DB}")
    write("till/dev/open", value="${secret/common/prod/app#OPEN}")
    boss, developer = member("till", "maintainer"), member("till", "developer")
    access = send("POST", "sys/projects/till/requests", {"environment": "prod", "reason": "a bug"}, developer)["data"]["id"]
    run(f"access approve -yes {access}", boss)
    run("project rename common shared")

    def reads() -> list[tuple[str, list[str]]]:
        return sorted((row["path"], row.get("keys", [])) for row in send("GET", f"sys/projects/till/requests/{access}")["data"]["reads"])

    check("access_ttl_ms" not in send("GET", "secret/data/till/dev/open", token=developer), "a key that the role shares has an end")
    check(explain("secret/till/prod/app", developer)["allowed"], "the access is explained")
    equal(reads(), [], "the reads before any needed the access")

    write_unshared("till/dev/note", x="${secret/common/prod/app#SMTP}")
    answer = send("GET", "secret/data/till/dev/note", token=developer)
    check(answer["data"]["data"] == {"x": "mail"} and answer["access_ttl_ms"] > 0, "a read through a shared key has no end")
    check(request(NODE, "GET", "/secretsmanager/get?SecretId=till/dev/note", token=developer).json["access_ttl_ms"] > 0, "the end for AWS's agent")
    equal(reads(), [("secret/shared/prod/app", ["SMTP"])], "a read of a shared key")
    check("secret/shared/prod/app#SMTP" in conclave("access", "show", access), "access show names the key")

    read("till/prod/app", developer)
    equal(reads(), [("secret/shared/prod/app", ["DB", "SMTP"]), ("secret/till/prod/app", [])], "a plain read with a reference")
    known = send("POST", "identity/offboard/till-developer", {"dry_run": True})["data"]["knows"]
    check("secret/shared/prod/app" in known, f"the secrets to rotate: {known}")


def a_released_name_leaves_a_list_of_reads_true() -> None:
    run("project create mint")
    write("mint/prod/app", KEY="old")
    boss, developer = member("mint", "maintainer"), member("mint", "developer")
    access = send("POST", "sys/projects/mint/requests", {"environment": "prod", "reason": "a bug"}, developer)["data"]["id"]
    run(f"access approve -yes {access}", boss)
    equal(read("mint/prod/app", developer), {"KEY": "old"}, "a read under the request")
    run(f"access cancel {access}", developer)

    run("project rename mint/prod eu")
    released = send("POST", "sys/projects/mint/release-name", {"name": "prod", "environment": True})
    check("Audit records" in released["warnings"][0], "a warning of what keeps the name")
    run("project update -add-environments=prod mint")
    reads = send("GET", f"sys/projects/mint/requests/{access}")["data"]["reads"]
    equal([row["path"] for row in reads], ["secret/mint/eu/app"], "the secret that was read")


def deny(name: str, text: str) -> None:
    """Gives a user's entity this policy."""
    send("POST", f"sys/policies/acl/bar-{name}", {"policy": text})
    login = send("POST", f"auth/userpass/login/{name}", {"password": "a long password"})
    send("POST", f"identity/entity/id/{login['auth']['entity_id']}", {"policies": [f"bar-{name}"]})


def a_deny_on_a_shared_key_outlasts_renames() -> None:
    run("project create well")
    write("well/prod/app", K="water")
    run("project create pump")
    run("project share pump/prod secret/well/prod/app#K")
    write("pump/prod/app", R="${secret/well/prod/app#K}")
    boss, barred = member("well", "maintainer"), member("pump", "maintainer")
    run("project member add -role=maintainer pump well-maintainer")
    deny("pump-maintainer", rule("sys/shared-keys/secret/data/well/prod/app#K", "deny"))
    equal(read("pump/prod/app", barred), 403, "a denied key")
    decided = explain("secret/pump/prod/app", barred).get("decided_by") or {}
    equal(decided.get("path"), "sys/shared-keys/secret/data/well/prod/app#K", "the rule that explain names")

    refused("project rename well/prod live", "only an administrator", boss)
    refused("project service add pump/prod api", "a policy denies you", barred)
    run("key rename -project=well -env=prod -force K K2", boss)
    equal(read("pump/prod/app", barred), 403, "a denied key under a new name")


def a_denied_maintainer_passes_nothing_on() -> None:
    for project in "safe", "drawer":
        run(f"project create {project}")
    write("safe/prod/db", KEY="gold")
    barred = member("safe", "maintainer")
    member("safe", "viewer")
    run("project member add -role=maintainer drawer safe-maintainer")
    run("project service add safe/prod api")
    run("team create puppets")
    run("auth enable -path=directory ldap")

    for number, text in enumerate((rule("secret/data/safe/prod/db", "deny"), statement("Deny", "safe/prod/db-*"))):
        deny("safe-maintainer", text)
        equal(read("safe/prod/db", barred), 403, text)
        for line in (
            "project service add safe/prod own",
            "project service new-secret -yes safe/prod api",
            "project share drawer/prod secret/safe/prod/db#KEY",
            "project share drawer/prod secret/safe/prod/",
            "project invite -role=maintainer safe puppet",
            "project member add -role=maintainer safe safe-viewer",
            "team grant -role=maintainer puppets safe",
            "write sys/projects/safe/groups mount=directory name=puppets role=maintainer",
        ):
            refused(line, "a policy denies you", barred)
        run(f"project service add safe/dev own{number}", barred)
        run(f"project invite -role=developer safe colleague{number}", barred)


def a_deny_stops_what_was_begun_before_it() -> None:
    for project in "cellar", "attic":
        run(f"project create {project}")
    write("cellar/prod/db", KEY="wine")
    barred, approver = member("cellar", "maintainer"), member("attic", "maintainer")
    run("project member add -role=maintainer attic cellar-maintainer")
    send("POST", "sys/projects/attic", {"approve_changes": ["prod"]})

    invited = {"names": ["cousin"], "projects": ["cellar"], "role": "maintainer"}
    code = {"code": send("POST", "sys/invitations", invited, barred)["data"]["invitations"][0]["code"]}
    proposed = send("POST", "sys/projects/attic/shared/prod", {"path": "secret/cellar/prod/db#KEY", "reason": "a test"}, barred)["data"]["id"]

    def link_works() -> bool:
        return bool(request(NODE, "POST", "/v1/sys/invitation/lookup", code, token=None).status == 200)

    for text in rule("secret/data/cellar/prod/db", "deny"), statement("Deny", "cellar/prod/db-*"):
        deny("cellar-maintainer", text)
        check(not link_works(), f"an invitation works despite {text}")
        refused(f"access approve -yes {proposed}", "a policy denies the requester", approver)

    deny("cellar-maintainer", rule("secret/data/elsewhere", "deny"))
    check(link_works(), "the invitation without the denial")
    run(f"access approve -yes {proposed}", approver)


def a_restore_names_the_services_that_it_removes() -> None:
    backup = request(NODE, "GET", "/v1/sys/storage/raft/snapshot").body
    run("project service add safe/staging late")
    report = request(NODE, "POST", "/v1/sys/storage/raft/snapshot-dry-run", backup).body.decode()
    check("cannot log in after the restore: late of safe/staging." in report, report)


def cache_rules_match_every_name() -> None:
    run("project create mill")
    for environment in "dev", "staging", "prod":
        write(f"mill/{environment}/app", KEY=environment)
    write("open/to-prod", value="${secret/mill/prod/app#KEY}")
    run("project rename mill bakery")

    port, aws_port, agent = free_port(), free_port(), Run()
    (agent.folder / "aws-token").write_text("word")
    agent.agent(f"""
        api_proxy {{ use_auto_auth_token = true }}
        cache {{
          offline_max = "0"
          path "secret/data/open/*" {{ offline_max = "1h" }}
          path "secret/data/mill/*" {{ offline_max = "1h" }}
          path "secret/data/mill/prod/*" {{ offline_max = "0" }}
          path "secret/data/bakery/staging/*" {{ offline_max = "0" }}
        }}
        listener "tcp" {{
          address = "127.0.0.1:{port}"
          tls_disable = true
        }}
        aws_secretsmanager {{
          address = "127.0.0.1:{aws_port}"
          token_file = "aws-token"
        }}
    """)

    def is_ready() -> bool:
        try:
            return bool(request(f"http://127.0.0.1:{port}", "GET", "/agent/v1/health", token=None).status == 200)
        except OSError:
            return False

    def is_served(case: tuple[str, bool]) -> bool:
        secret, by_aws = case
        if by_aws:
            headers = {"X-Aws-Parameters-Secrets-Token": "word"}
            return bool(request(f"http://127.0.0.1:{aws_port}", "GET", f"/v1/{secret}", token=None, headers=headers).status == 200)
        return bool(request(f"http://127.0.0.1:{port}", "GET", f"/v1/secret/data/{secret}", token=None).status == 200)

    eventually(is_ready, "the agent does not log in")
    secrets = ["open/to-prod", *(f"{project}/{name}/app" for project in ("mill", "bakery") for name in ("dev", "staging", "prod"))]
    cases = [(secret, by_aws) for secret in secrets for by_aws in (False, True)]
    check(all(map(is_served, cases)), "a read while the node responds")

    os.kill(NODES[0]["pid"], signal.SIGKILL)
    with ThreadPoolExecutor(len(cases)) as pool:
        served = [case for case, answer in zip(cases, pool.map(is_served, cases)) if answer]
    equal(served, [case for case in cases if "/dev/" in case[0]], "the answers during an outage")


prepare()
questions_are_answered_as_requests_are()
limits_count_every_name()
filters_match_every_name()
a_query_counts_a_read_once()
timed_access_records_shared_keys()
a_released_name_leaves_a_list_of_reads_true()
a_deny_on_a_shared_key_outlasts_renames()
a_denied_maintainer_passes_nothing_on()
a_deny_stops_what_was_begun_before_it()
a_restore_names_the_services_that_it_removes()
cache_rules_match_every_name()
