"""A renamed project or environment keeps working under both names, and nobody gains access by that. It restores a backup."""

import json
import os
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from agent_runs import CONCLAVE, CONNECTION, Run
from basics import check, equal, eventually
from plain_clouds import aws
from team_calls import (
    NODE,
    environments,
    log_in,
    member,
    read,
    refused,
    run,
    send,
    write,
)
from wire import NODES, environment, request


def warnings_of(line: str) -> str:
    return subprocess.run([os.environ["CONCLAVE"], *line.split()], env=environment(NODES[0]), capture_output=True, text=True, check=True).stderr


def everything_follows() -> None:
    run("project create mail")
    run("project create news")
    boss, developer, viewer = (member("mail", role) for role in ("maintainer", "developer", "viewer"))
    for value in "first", "second":
        write("mail/prod/app", KEY=value, OTHER="own")
    write("mail/dev/gone", KEY="trashed")
    send("DELETE", "secret/metadata/mail/dev/gone")
    run("project share news/prod secret/mail/prod/app#KEY")
    write("news/prod/app", KEY="${secret/mail/prod/app#KEY}")
    service = run("project service add mail/prod web")
    web, neighbour = log_in(service), log_in(run("project service add news/prod web"))
    run("project update mail -approve-changes=prod")
    run("protect secret/mail/prod/app")
    change = run("project propose mail/prod/app KEY=third -reason=needed", developer)["data"]["request"]["id"]
    access = send("POST", "sys/projects/mail/requests", {"environment": "prod", "reason": "a bug"}, viewer)["data"]["id"]
    run(f"access approve -yes {access}", boss)
    invitation = send("POST", "sys/invitations", {"names": "mail-new", "projects": "mail"}, boss)["data"]["invitations"][0]

    refused("project rename mail email", "only an administrator", boss)
    refused("project rename mail/prod live", "permission denied", developer)
    run("project rename mail/prod live", boss)
    for _ in range(2):
        run("project rename mail email")
    equal(environments("mail"), ["dev", "staging", "live"], "the environments")
    check("mail/" not in run("kv list secret"), "the old folder is still listed")
    send("POST", "sys/invitation/lookup", {"code": invitation["code"]})
    run(f"access approve -yes {change}", boss)
    for folder in "mail/prod", "mail/live", "email/prod", "email/live":
        for token in web, log_in(service), viewer:
            equal(read(f"{folder}/app", token)["KEY"], "third", folder)
        equal([read(f"{folder}/app", token) for token in (developer, neighbour)], [403, 403], f"strangers at {folder}")
        refused(f"kv put secret/{folder}/app KEY=alone", "need approval", boss)
    equal(read("email/live/app?version=1")["KEY"], "first", "an old version")
    equal(read("news/prod/app", neighbour), {"KEY": "third"}, "a reference to the old path")
    check("third" in aws("GetSecretValue", SecretId="mail/prod/app")["SecretString"], "the old name at AWS's API")
    refused("kv metadata delete secret/email/live/app", "protected")
    run("trash restore secret/email/dev/gone", boss)
    write("mail/dev/app", developer, KEY="by the old name")
    for line in ("kv delete secret/mail/dev/app", "kv destroy -versions=1 secret/mail/dev/app", "kv mv -r secret/mail/dev secret/attic",
                 "trash purge -yes secret/mail/dev/gone", "protect secret/mail/dev", "project delete mail", "project create mail"):
        refused(line, "was renamed")
    equal(read("email/dev/app"), {"KEY": "by the old name"}, "a write to the old path")
    send("POST", "sys/history/rollback/sys/projects/email", {"version": 1})
    equal(environments("email"), ["dev", "staging", "live"], "after a rollback")

    refused("project release-name mail", access)
    run(f"access cancel {access}", boss)
    refused("project release-name mail", "secret/news/prod/app still refers")
    write("news/prod/app", KEY="${secret/email/live/app#KEY}")
    run("project release-name mail")
    refused("project release-name email/prod", "only an administrator", boss)
    run("project release-name email/prod")
    run("project update email -add-environments=prod,qa", boss)
    equal(environments("email"), ["dev", "staging", "qa", "live", "prod"], "the places of new environments")
    write("email/prod/app", KEY="another")
    equal([read(f"{folder}/app", web) for folder in ("mail/live", "email/prod")], [403, 403], "released names")
    equal(read("email/live/app", log_in(service))["KEY"], "third", "the service after the release")


def a_running_service_notices_nothing() -> None:
    run("project create till")
    write("till/prod/app", KEY="before")
    service = run("project service add till/prod web")
    variables = environment(NODES[0], "") | {"CONCLAVE_ROLE_ID": service["role_id"], "CONCLAVE_SECRET_ID": service["secret_id"]}
    with tempfile.TemporaryDirectory() as home:
        log = Path(home, "log")
        log.touch()
        Path(home, ".conclave.toml").write_text("project.name = 'till'\nproject.secrets = ['app']\n")
        variables |= {"HOME": home}
        command = [os.environ["CONCLAVE"], "run", "-env=prod"]
        with subprocess.Popen([*command, "-watch", "--", "sh", "-c", "echo $KEY >>log; exec sleep 60"], cwd=home, env=variables) as child:
            try:
                eventually(log.read_text, "the service does not start")
                with ThreadPoolExecutor(4) as pool:
                    written = pool.map(lambda number: write(f"till/prod/new-{number}", **{f"NEW{number}": "new"}), range(100))
                    send("POST", "sys/projects/till/rename", {"to": "cash"})
                    send("POST", "sys/projects/till/rename", {"environment": "prod", "to": "live"})
                equal(len(run("kv list secret/cash/live")), len(list(written)) + 1, "secrets that were created meanwhile")
                write("cash/live/app", KEY="after")
                eventually(lambda: "after" in log.read_text(), "the watcher of the old path gets no event")
            finally:
                child.terminate()
        subprocess.run([*command, "--", "sh", "-c", "echo $KEY >>log"], cwd=home, env=variables, check=True)
        equal(log.read_text().split(), ["before", "after", "after"], "the service's starts")


def a_service_without_paths_follows_released_names() -> None:
    run("project create chat")
    write("chat/prod/app", KEY="before")
    service = run("project service add chat/prod web")
    watching = Run()
    (watching.folder / "secret-id").write_text(service["secret_id"])
    login = {"CONCLAVE_ROLE_ID": service["role_id"], "CONCLAVE_SECRET_ID_FILE": "secret-id"}
    watching.start([CONCLAVE, "run", "-watch", "--", "sh", "-c", "echo $KEY >>starts; exec sleep 600"], CONNECTION | login)
    watching.gets("starts", "before\n")

    run("project rename chat talk")
    run("project release-name chat")
    write("talk/prod/app", KEY="project")
    watching.gets("starts", "before\nproject\n")
    run("project rename talk/prod live")
    run("project release-name talk/prod")
    write("talk/live/app", KEY="environment")
    watching.gets("starts", "before\nproject\nenvironment\n")

    cached = list((watching.folder / ".cache/conclave/run").iterdir())
    (watching.folder / "secret-id").write_text(send("POST", "sys/projects/talk/services/live/web/secret", {})["data"]["secret_id"])
    eventually(lambda: not any(part.exists() for part in cached), "a new secret ID is not taken into use")
    watching.process.terminate()


def other_policies_are_compared() -> None:
    def rule(path: str, capability: str) -> str:
        return f'path "{path}" {{ capabilities = ["{capability}"] }}\n'

    run("project create bank")
    write("bank/prod/app", KEY="money")
    denial = {"Effect": "Deny", "Action": "secretsmanager:*", "Resource": "arn:aws:secretsmanager:*:*:secret:bank/prod/app*"}
    for policy, reason in (
        (rule("secret/data/open-*", "read"), "access is gained"),
        (rule("secret/data/bank/*", "read"), "access is lost"),
        (json.dumps({"Version": "2012-10-17", "Statement": [denial]}), "the denial of"),
    ):
        send("POST", "sys/policies/acl/bank-extra", {"policy": policy})
        refused("project rename bank open-bank", f'"bank-extra": {reason}')
    refused("project rename -force bank/prod live", "only an administrator", member("bank", "maintainer"))
    check("bank-extra" in warnings_of("project rename -force -dry-run bank open-bank"), "a forced rename names the policy")
    send("POST", "sys/policies/acl/bank-extra", {"policy": rule("secret/data/bank/*", "read") + rule("secret/data/open-bank/*", "read")})
    token = send("POST", "auth/token/create", {"policies": ["bank-extra"]})["auth"]["client_token"]
    run("project rename bank open-bank")
    equal(read("bank/prod/app", token), {"KEY": "money"}, "with a rule for both paths")
    send("POST", "sys/policies/acl/bank-extra", {"policy": rule("secret/data/*", "read") + rule("secret/data/open-bank/*", "deny")})
    equal(read("bank/prod/app", token), 403, "the old path is no way round a denial")
    run("project rename -force open-bank bank")
    write("bank-vault/x", KEY="foreign")
    refused("project rename bank bank-vault", "has secrets already")
    check("project rename bank NEW" in warnings_of("kv mv -force -r secret/bank secret/bank-moved"), "kv mv points to the rename")


def rules_for_services_stay_in_force() -> None:
    def deny(name: str) -> None:
        send("POST", "sys/policies/acl/farm-extra", {"policy": f'path "sys/projects/farm/services/{name}/*" {{ capabilities = ["deny"] }}'})

    run("project create farm")
    deny("prod")
    token = send("POST", "auth/token/create", {"policies": ["farm-extra", "project.farm.maintainer"]})["auth"]["client_token"]
    run("project rename farm/prod live", token)
    refused("project service add farm/live web", "permission denied", token)
    deny("live")
    refused("project service add farm/prod web", "permission denied", token)


def histories_leave_room_for_a_rename() -> None:
    run("project create barn")
    for _ in range(12):
        write("barn/dev/app", KEY="x" * 100_000)
    equal(len(send("GET", "secret/metadata/barn/dev/app")["data"]["versions"]), 10, "versions of a large secret")


def both_names_find_the_past() -> None:
    run("audit enable file file_path=renames.log")
    run("project create mill")
    write("mill/dev/db-secret", KEY="flour")
    arn = aws("DescribeSecret", SecretId="mill/dev/db-secret")["ARN"]
    write("mill/dev/app", KEY="grain")
    read("mill/dev/app")
    saved = request(NODE, "GET", "/v1/sys/storage/raft/snapshot").body
    run("project rename mill bakery")
    run("project rename bakery/dev local")
    read("bakery/local/app")

    for known in arn, arn.rsplit("-", 1)[0]:
        check("flour" in aws("GetSecretValue", SecretId=known)["SecretString"], known)
    listed = aws("ListSecrets", Filters=[{"Key": "name", "Values": ["mill/dev/d"]}])["SecretList"]
    equal([one["Name"] for one in listed], ["bakery/local/db-secret"], "a listing by the old prefix")

    stranger = send("POST", "auth/token/create", {"policies": ["default"]})["auth"]["client_token"]
    for method in "GET", "DELETE":
        answer = request(NODE, method, "/v1/secret/data/mill/dev/app", token=stranger)
        check(answer.status == 403 and b"bakery" not in answer.body, f"a stranger's {method}: {answer.body!r}")

    send("DELETE", "secret/metadata/bakery/local/app")
    for path in "mill/dev/app", "bakery/local/app", "data/bakery/dev/app", "mill/":
        rows = send("POST", "sys/audit-query", {"paths": [f"secret/{path}"], "reads": True})["data"]["requests"]
        check({row["path"] for row in rows} >= {"secret/data/mill/dev/app", "secret/data/bakery/local/app"}, f"reads of {path}: {rows}")
    for path in "bakery/local/app", "mill/dev/app", "bakery":
        send("POST", f"sys/storage/raft/snapshot-part/secret/{path}", saved)
        equal(read("bakery/local/app"), {"KEY": "grain"}, f"after a restore of {path}")
        send("DELETE", "secret/metadata/bakery/local/app")
    run("audit disable file")


def generated_references_block_no_release() -> None:
    run("project create kiln")
    write("kiln/dev/app", KEY="clay")
    write("kiln/staging/app", COPY="${secret/kiln/dev/app#KEY}")
    run("project preview create -from=dev kiln/pr-1")
    run("project rename kiln oven")
    send("POST", "sys/projects/oven/changes", {"environment": "dev", "changes": [{"action": "rename", "key": "KEY", "to": "NEW"}]})
    run("project release-name kiln")
    equal([read(f"oven/{name}/app") for name in ("pr-1", "staging")], [{"NEW": "clay"}, {"COPY": "clay"}], "after the release")


def a_restore_keeps_withdrawals_and_safeguards() -> None:
    run("project create dock")
    run("project create ship")
    write("dock/staging/app", KEY="cargo")
    for name in "dev", "prod":
        run(f"project share ship/{name} secret/dock/staging/app")
    saved = request(NODE, "GET", "/v1/sys/storage/raft/snapshot").body
    run("project rename dock port")
    run("project rename port/staging eu")
    run("project share -remove ship/dev secret/port/eu/app")
    check("project share -remove ship/prod secret/port/eu/app" in warnings_of("project delete port"), "a deletion names the shares")
    run("trash restore sys/projects/port")
    equal(read("dock/staging/app"), {"KEY": "cargo"}, "the former names come back from the trash")
    run("project update port -production=eu,prod -approve-changes=eu")
    send("POST", "sys/storage/raft/snapshot", saved)
    shown = run("project show dock")
    equal([shown["environments"][1][field] for field in ("name", "production", "approve_changes")], ["staging", True, True], "the safeguards")
    equal([one["environment"] for one in shown["shared_with"]], ["ship/prod"], "the shares")


everything_follows()
a_running_service_notices_nothing()
a_service_without_paths_follows_released_names()
other_policies_are_compared()
rules_for_services_stay_in_force()
histories_leave_room_for_a_rename()
both_names_find_the_past()
generated_references_block_no_release()
a_restore_keeps_withdrawals_and_safeguards()
