"""No change stops a service by surprise, and no line or review hides what it does. It needs its own cluster."""

import json
import os
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from administrator import DISPLAY_NAME
from basics import check, equal, eventually
from team_calls import NODE, environments, member, read, refused, run, send, write
from wire import NODES, environment, request

LOCKOUT = "so nothing is changed"
LARGE = "x" * 140_000
FOLDER = tempfile.TemporaryDirectory()
CHECKOUT = Path(FOLDER.name, "checkout")


def sh(line: str, code: int = 0, given: str = "", **variables: str) -> str:
    """Runs a line in the checkout, and returns its output followed by its warnings."""
    path = f"{Path(os.environ['CONCLAVE']).parent}:{os.environ['PATH']}"
    variables = environment(NODES[0]) | {"HOME": FOLDER.name, "PATH": path} | variables
    done = subprocess.run(["sh", "-ec", line], cwd=CHECKOUT, env=variables, input=given, capture_output=True, text=True, timeout=120, check=False)
    equal(done.returncode, code, f"the exit code of {line}: {done.stderr[:2000]}")
    return done.stdout + done.stderr


def says(answer: object, *expected: str) -> None:
    for text in expected:
        check(text in str(answer), f"{text!r} is not in {str(answer)[:2000]}")


def service(place: str, *flags: str) -> dict[str, str]:
    added = run(f"project service add {' '.join(flags)} {place} web")
    return {"BAO_TOKEN": "", "CONCLAVE_ROLE_ID": added["role_id"], "CONCLAVE_SECRET_ID": added["secret_id"]}


def change(place: str, edit: dict[str, Any], **options: Any) -> Any:
    project, name = place.split("/")
    return request(NODE, "POST", f"/v1/sys/projects/{project}/changes", {"environment": name, "changes": [edit], **options}).json


def findings(code: str) -> list[Any]:
    return [one for one in send("GET", "sys/doctor")["data"]["findings"] if one["code"] == code]


def a_key_that_is_no_variable_needs_force() -> None:
    write("shop/prod/app", HOST="h", HALF=LARGE[:70_000])
    says(sh("conclave set -project=shop -env=prod CA", 2, LARGE), LOCKOUT, '"CA"', "128 KiB")
    refused("key rename -project=shop -env=prod HOST HOST=x", LOCKOUT)
    for keys in ({"A": "\0"}, {"A\0": "1"}, {"": "1"}, {"A": {"nested": LARGE}}, {"A": "${#HALF}${#HALF}"}):
        says(change("shop/prod", {"set": keys, "references": True}), LOCKOUT)
    sh("conclave set -project=shop -env=dev CA", 0, LARGE)
    refused("project promote shop/dev prod", LOCKOUT)
    refused("project propose -delete -emergency -reason=test shop/prod", "cannot start without secret/shop/prod/app")
    says(sh("conclave set -project=shop -env=prod -secret=files BUNDLE", 0, LARGE), "cannot be an environment variable")

    says(sh("conclave set -force -project=shop -env=prod CA", 0, LARGE), "cannot be an environment variable")
    says(sh("conclave run -- sh -c 'echo $HOST ${CA-unset}'", **WEB), "h unset", '"CA" cannot be an environment variable')
    says(sh("echo CA= > example; conclave run -env-file=example -- true", 2, **WEB), "-env-file requires it")
    says(findings("unfit-variable"), '"CA" of secret/shop/prod/app')
    sh("conclave set -project=shop -env=prod CA", 0, LARGE + "an earlier problem holds up no change")
    run("unset -project=shop -env=prod CA HALF")


def a_target_an_approval_and_plain_writes_ask_too() -> None:
    run("project create common")
    write("common/prod/app", SMTP="s")
    run("project share shop/prod secret/common/prod/app#SMTP")
    write("shop/prod/app", HOST="h", SMTP="${secret/common/prod/app#SMTP}")
    says(sh("conclave set -project=common -env=prod SMTP", 2, LARGE), LOCKOUT, '"SMTP" of secret/shop/prod/app')
    hidden = request(NODE, "POST", "/v1/sys/projects/common/changes", {"environment": "prod", "changes": [{"set": {"SMTP": LARGE}}]},
                     token=member("common", "maintainer")).json
    check(LOCKOUT in str(hidden) and "shop" not in str(hidden), f"another project's names: {hidden}")
    for data, harm in (({"OTHER": "1"}, "breaks references in secret/shop/prod/app"), ({"SMTP": "\0"}, "has a NUL character")):
        says(request(NODE, "POST", "/v1/secret/data/common/prod/app", {"data": data}).json, LOCKOUT, harm)
    refused("kv delete secret/shop/prod/app", "cannot start without")
    refused("kv metadata patch -delete-version-after=1h secret/common/prod/app", "After a later write")
    run("kv metadata patch -force -delete-version-after=1h secret/common/prod/app")
    says(sh("conclave set -force -project=common -env=prod SMTP=t"), "cannot read secret/shop/prod/app")
    says(findings("expiring-environment"), "secret/shop/prod/app")

    keys = {"DB\n": "1", "  PW": "2", "P\u200bW": "a\u200bb", "N": "\0"}
    proposal = {"environment": "prod", "changes": [{"set": keys}], "propose": True, "reason": "a test"}
    asked = send("POST", "sys/projects/shop/changes", proposal, member("shop", "viewer"))["data"]["request"]["id"]
    maintainer = member("shop", "maintainer")
    says(sh(f"conclave access show -show-values {asked}", BAO_TOKEN=maintainer), r'+ "DB\n"', '+ "  PW"', r'+ "P\u{200b}W": "a\u{200b}b"')
    refused(f"access approve -yes {asked}", LOCKOUT, maintainer)


def names_are_bounded_and_stay_text() -> None:
    write("shop/dev/app", **{"A\nWarning: run this": "1"})
    check("\nWarning: run this" not in sh("conclave kv put secret/shop/dev/app B=1"), "a key has forged a line")
    for edit in ({"set": {"k" * 1025: "1"}}, {"action": "rename", "key": "B", "to": "k" * 900_000}):
        says(change("shop/dev", edit), "at most 1024 bytes")
    for edit in ({"remove": ["k" * 900_000]}, {"action": "rename", "key": "k" * 900_000, "to": "C"}):
        error = change("shop/dev", edit)["errors"][0]
        check("has no key" in error and len(error) < 2_000, f"an error of {len(error)} characters")
    names = [f"e{number}" for number in range(20_000)] + ["Not A Name"]
    says(request(NODE, "POST", "/v1/sys/projects/shop", {"environments": names}).json, "name 1 to 16 environments")


def a_preview_waits_for_the_services_that_need_it() -> None:
    write("shop/staging/app", STRIPE="test")
    for name in ("pr-1", "pr-2"):
        run(f"project preview create -from=staging shop/{name}")
        run(f"set -project=shop -env={name} N=preview")
    says(sh("conclave project promote -dry-run -show-values shop/pr-1 prod"), '+ STRIPE: "test"')
    says(sh("conclave kv diff secret/shop/staging/app secret/shop/pr-1/app"), f"shop/pr-1/app (version 2, by {DISPLAY_NAME})\n+ N\n")

    write("shop/staging/app", STRIPE="test", N="${secret/shop/pr-1/app#N}")
    run("project preview extend -shorten -ttl=1s shop/pr-1")
    run("project preview create -ttl=2s shop/pr-3")
    eventually(lambda: "pr-3" not in environments("shop"), "a waiting preview holds up another")
    says(findings("preview-in-use"), "shop/pr-1 has expired", "services of shop/staging")
    says(sh("conclave run -- printenv N", **JOB), "preview")
    run("project preview extend -shorten -ttl=1s shop/pr-1")
    write("shop/staging/app", STRIPE="test", N="${secret/shop/pr-2/app#N}")
    eventually(lambda: "pr-1" not in environments("shop"), "the preview stays although nothing needs it")
    refused("project preview remove shop/pr-2", "locks out the services of shop/staging")
    says(sh("conclave project preview remove -force shop/pr-2"), "locks out the services of shop/staging")
    write("shop/staging/app", STRIPE="test")


def a_value_that_is_written_back_keeps_its_reference() -> None:
    for back in ("import -project=shop -env=dev .env", "import -references -project=shop -env=dev .env", "import .env secret/shop/dev/app",
                 "kv patch secret/shop/dev/app URL=pg://old NEW=1", "kv patch -method=rw secret/shop/dev/app URL=pg://old NEW=1"):
        write("shop/dev/app", PW="old", URL="pg://${#PW}")
        says(sh(f"conclave kv get -format=env secret/shop/dev/app > .env; echo NEW=1 >> .env; conclave {back}"), "keep their references")
        run("set -project=shop -env=dev PW=new")
        equal(read("shop/dev/app"), {"PW": "new", "URL": "pg://new", "NEW": "1"}, back)

    run("set -project=shop -env=dev PW=both URL=pg://both")
    says(sh("conclave get -raw -project=shop -env=dev URL"), "${#PW}")
    for line in ("set -project=shop -env=dev URL=other", "set -replace-references -project=shop -env=dev URL=pg://old", "kv patch secret/shop/dev/app URL=other"):
        write("shop/dev/app", PW="old", URL="pg://${#PW}")
        says(sh(f"conclave {line}"), "replaces the reference in URL")
    for line in ("set -project=shop -env=dev", "kv patch secret/shop/dev/app", "kv put secret/shop/dev/app"):
        says(sh(f"conclave {line} -references PW=1 'URL=pg://${{PW}}'"), "write ${#PW}")


def every_command_takes_a_services_credential() -> None:
    says(sh("conclave project preview create shop/pr-4; conclave kv get -format=env secret/shop/pr-4/app; conclave scan", **JOB), "STRIPE=test")
    says(sh("conclave token lookup", **{name: JOB[name] for name in ("CONCLAVE_ROLE_ID", "CONCLAVE_SECRET_ID")}), DISPLAY_NAME, "uses your token")
    says(sh("BAO_TOKEN=$(conclave print token) conclave kv get -format=env secret/shop/staging/app", **JOB), "uses your token", "STRIPE=test")
    says(sh("mkdir ../job; cd ../job; conclave setup; conclave get STRIPE", **JOB), "for secret/shop/staging/app", "test")
    says(sh("cd ../job; conclave setup other", 1, **JOB), "belongs to the project shop")
    wrong = JOB | {"CONCLAVE_SECRET_ID": "wrong"}
    says(sh("conclave kv get secret/shop/staging/app", 2, **wrong), "the service's credential")
    sh("conclave status", **wrong)


def settings_of_projects_and_mounts_ask_too() -> None:
    run("set -project=shop -env=pr-4 N=preview")
    write("shop/staging/app", STRIPE="test", N="${secret/shop/pr-4/app#N}")
    said = str(request(NODE, "POST", "/v1/sys/projects/shop", {"production": ["staging", "prod"]}).json["errors"])
    check("cannot read secret/shop/staging/app" in said and "is kept" not in said, said)
    says(sh("conclave secrets disable secret", 2), "cannot start without secret/shop/prod/app")


def no_credential_reaches_git() -> None:
    added = run("project service add shop/prod pasted")
    lines = "\n".join(block["text"] for block in added["instructions"])
    sh(f"git init -q ~; {lines.replace('YOUR_COMMAND', 'printenv HOST')}", BAO_TOKEN="")
    check("secret-id" not in sh("git -C ~ status --porcelain --untracked-files=all"), "git would take the credential")

    for name, text in (("secret-id", added["secret_id"]), ("download.txt", lines), ("role-id", added["role_id"])):
        (CHECKOUT / name).write_text(text)
    sh("git init -q; git add -A")
    finds = json.JSONDecoder().raw_decode(sh("conclave scan -staged -format=json", 2))[0]["finds"]
    equal([(one["file"], one.get("credential")) for one in finds], [("download.txt", "secret ID"), ("secret-id", "secret ID")], "the finds")


CHECKOUT.mkdir()
run("project create shop")
WEB = service("shop/prod")
JOB = service("shop/staging", "-write")
a_key_that_is_no_variable_needs_force()
a_target_an_approval_and_plain_writes_ask_too()
names_are_bounded_and_stay_text()
a_preview_waits_for_the_services_that_need_it()
a_value_that_is_written_back_keeps_its_reference()
every_command_takes_a_services_credential()
no_credential_reaches_git()
settings_of_projects_and_mounts_ask_too()
