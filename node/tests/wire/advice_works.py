"""Provokes problems of projects, access and recovery, and runs the commands that their messages suggest.

Each problem must then be gone, and nobody may have gained more access than it took.
"""

import re
from typing import Any

from advice_rights import (
    FOLDER,
    SECRETS,
    TOKENS,
    access,
    access_changes,
    follow,
    run,
)
from rehearsal import Copy
from team_people import (
    OTHER_SEED,
    PASSWORD,
    acceptance,
    call,
    invite,
    join,
    log_in,
    passcode,
)
from wire import CLUSTER, TOKEN, check, equal

PROD = "secret/shop/prod/app"
DEV = "secret/shop/dev/app"
SERVICES: dict[str, Any] = {}


def add_person(name: str, project: str = "", role: str = "") -> None:
    call("POST", f"auth/userpass/users/{name}", password=PASSWORD)
    TOKENS[name] = call("POST", f"auth/userpass/login/{name}", "", password=PASSWORD)["client_token"]
    if project:
        call("POST", f"sys/projects/{project}/members/{name}", role=role)


def add_service(name: str, project: str, environment: str) -> None:
    SERVICES[name] = call("POST", f"sys/projects/{project}/services/{environment}/{name}")
    start_service(name)


def start_service(name: str) -> None:
    made = SERVICES[name]
    TOKENS[name] = call("POST", made["login_path"], "", role_id=made["role_id"], secret_id=made["secret_id"])["client_token"]


def set_up() -> None:
    run("auth enable userpass")
    for project in ("shop", "pay"):
        call("POST", f"sys/projects/{project}", environments="dev,prod")
        for folder in (f"{project}/dev", f"{project}/prod"):
            SECRETS.append(f"{folder}/app")
            call("POST", f"secret/data/{folder}/app", data={key: f"<{folder}#{key}>" for key in ("API", "DB")})
    for name, project, role in (("max", "shop", "maintainer"), ("dee", "shop", "developer"), ("pam", "pay", "maintainer")):
        add_person(name, project, role)
    add_service("web", "shop", "prod")
    add_service("till", "pay", "prod")
    check({"web sees shop/prod#DB", "dee update secret/data/shop/dev/app"} <= access(), "the comparison sees no access")


def values(who: str = "web", folder: str = "shop/prod") -> Any:
    return call("GET", f"secret/data/{folder}/app", TOKENS[who])["data"]


def findings(code: str) -> list[Any]:
    return [finding for finding in call("GET", "sys/doctor")["findings"] if finding["code"] == code]


def follow_doctor(code: str, **placeholders: str) -> str:
    commands = [command for finding in findings(code) for command in finding["commands"]]
    check(commands, f"doctor has no command for {code}")
    outputs = [follow(command, "", "admin", 0, **placeholders) for command in commands]
    equal(findings(code), [], f"the findings after {commands}")
    return outputs[-1]


def a_refusal_leads_to_a_request() -> None:
    refusal = run(f"kv get {PROD}", "dee", 2)
    with access_changes("dee read secret/data/shop/prod/app", "dee sees shop/prod#API", "dee sees shop/prod#DB"):
        approved = follow(follow(refusal, "access request", "dee"), "access approve", "max")
    with access_changes(losers=("dee",)):
        follow(approved, "access cancel", "dee")
    with access_changes():
        follow(follow(run(f"kv put {PROD} PORT=1", "dee", 2), "project propose", "dee", KEY="PORT", VALUE="1"), "access approve", "max")
        equal(values()["PORT"], "1", "the proposed value")
        check("secret/data/pay/prod/app" in follow(run("kv get secret/pay/prod/app", "dee", 2), "policy explain", "dee", 2), "the explanation")
    emergency = "access request shop/prod -for=1h -reason=outage -emergency"
    with access_changes():
        follow(run(emergency, "dee", 2), "project update")
        follow(run(emergency, "dee"), "access cancel", "dee")
        run("project propose shop/prod PORT=2 -reason=outage -emergency", "dee", 2)


def a_lock_out_ends_by_sharing_one_key() -> None:
    refer = "set -project=shop -env=prod -references PAY=${secret/pay/prod/app#API}"
    unshare = "project share -remove -force shop/prod secret/pay/prod/app#API"
    with access_changes("max sees pay/prod#API", "web sees pay/prod#API"):
        follow(run(refer, code=2), "project share")
        run(refer)
    with access_changes():
        follow(run(unshare), "project share")
    with access_changes():
        run(unshare)
        follow_doctor("unshared-reference")
    with access_changes():
        run(unshare)
        follow(run(f"kv patch {PROD} PORT=3"), "project share")


def a_wide_share_is_narrowed() -> None:
    with access_changes():
        run("project share shop/prod secret/pay/prod/app")
        follow(run("project share shop/prod secret/pay/prod/app#API"), "project share -remove")


def no_advice_drops_keys() -> None:
    with access_changes():
        follow(run(f"kv put -force {PROD} NEW=1", "max"), "kv rollback", "max")
    with access_changes():
        follow(run("kv put secret/shop/prod NEW=1", "max"), "set -project", "max", KEY="MORE", VALUE="1")
        equal(values()["MORE"], "1", "the key that was added as advised")
        run("kv metadata delete -force -purge secret/shop/prod")


def members_are_confirmed_and_removed() -> None:
    run("project update -approve-changes=prod pay")
    TOKENS["ivy"] = join(invite("ivy", TOKENS["pam"], projects="pay"))
    with access_changes():
        proposed = follow(run("kv patch secret/pay/prod/app PORT=1", "ivy", 2), "project propose", "ivy", KEY="PORT", VALUE="1")
        follow(follow(proposed, "access approve", "pam", 2), "project member confirm")
        follow(proposed, "access approve", "pam")
        equal(values("till", "pay/prod")["PORT"], "1", "the approved value")
    run("project update -yes -approve-changes= pay")
    add_person("tom")
    run("team create backend")
    run("team grant backend shop")
    with access_changes():
        follow(run("team create backend", code=2), "team add", PERSON="tom")
        values("tom", "shop/dev")
        follow(run("project member remove shop tom", "max", 2), "team remove")


def names_previews_and_credentials_are_freed() -> None:
    call("POST", "sys/projects/blog", environments="dev,prod")
    with access_changes():
        warning = run("project preview create blog/pr-1")
        run("set -project=blog -env=dev PORT=1")
        follow(warning, "project preview extend")
        equal(values("admin", "blog/pr-1"), {"PORT": "1"}, "what the preview inherits")
        follow(run("project rename blog/dev pr-1", code=2), "project preview remove")
        run("project rename blog/dev pr-1")
        follow(run("project update -add-environments=dev blog", code=2), "project release-name")
        run("project update -add-environments=dev blog")
    with access_changes():
        follow(run("kv mv -recursive secret/shop secret/store", code=2), "project rename", NEW="store")
        equal(values("web", "store/prod"), values(), "what the service reads by both names")
        run("project rename store shop")
        follow(run("project create store", code=2), "project release-name")
        run("project create store")
    with access_changes():
        [old] = call("GET", "sys/projects/shop/services/prod/web/credentials")["credentials"]
        retire = f"project service credential retire shop/prod web {old['id']}"
        added = follow(run(retire, "max", 2), "project service credential add", "max")
        check("unused" in follow(added, "project service credential list", "max"), "the new credential is not listed")


def drift_is_repaired() -> None:
    with access_changes():
        call("POST", "sys/policies/acl/project.shop.developer", policy='path "secret/*" { capabilities = ["read"] }')
        follow(run("project update -environments=dev,qa,prod shop", code=2), "project update")
    with access_changes():
        run("policy delete -force project.shop.prod.read")
        follow_doctor("project-drift")
    with access_changes():
        run("delete identity/group/name/project.shop.developer")
        follow_doctor("project-drift")
    with access_changes():
        run("auth disable -force approle")
        follow_doctor("project-drift")
        for name in SERVICES:
            start_service(name)
    with access_changes():
        run("write auth/approle/role/project.shop.prod.stray token_policies=project.shop.prod.read")
        follow_doctor("project-drift")
    with access_changes():
        run("secrets disable -force secret")
        follow_doctor("project-drift")
    with access_changes():
        warning = run("secrets move -force secret apps")
        follow(warning, "project update", NAME="pay")
        call("GET", "apps/data/pay/prod/app", TOKENS["till"])
        run("secrets move -force apps secret")
        follow_doctor("project-drift", MOUNT="secret")
    with access_changes():
        run("delete -force auth/approle/role/project.shop.prod.web")
        SERVICES["web"]["secret_id"] = re.findall(r"(\S+) > \S+secret-id", follow_doctor("project-drift"))[0]
        start_service("web")


def an_empty_environment_is_filled() -> None:
    equal(findings("empty-environment"), [], "the findings while all services have secrets")
    for accident in ("kv mv -force -recursive secret/shop/prod secret/elsewhere", f"kv delete -force {PROD}"):
        with access_changes():
            run(accident)
            follow_doctor("empty-environment")
    call("POST", "sys/projects/mail")
    add_service("smtp", "mail", "prod")
    with access_changes():
        follow_doctor("empty-environment", KEY="PORT", VALUE="25")
    equal(values("smtp", "mail/prod"), {"PORT": "25"}, "what the new service reads")


def deletions_are_undone() -> None:
    add_person("gone", "shop", "developer")
    run("project member remove shop gone")
    for who, accident, start in (
        ("dee", f"kv delete {DEV}", "kv undelete"),
        ("dee", "kv delete -recursive secret/shop/dev", "kv undelete"),
        ("max", f"kv metadata delete -force {PROD}", "trash restore"),
        ("max", "kv metadata delete -force -recursive secret/shop/prod/", "trash restore"),
        ("admin", "policy delete project.shop.developer", "trash restore"),
        ("admin", "delete identity/group/name/project.shop.developer", "trash restore"),
        ("admin", "secrets disable -force secret", "trash restore"),
    ):
        with access_changes():
            follow(run(accident, who), start, who, N="1")
    with access_changes():
        run(f"kv delete {DEV}")
        follow(run(f"trash restore {DEV}", code=2), "kv undelete")
        run(f"protect {DEV}")
        follow(run(f"kv metadata delete {DEV}", code=2), "unprotect")
        follow(run(f"kv metadata delete {DEV}"), "trash restore")
    with access_changes(losers=("till",)):
        follow(run("project delete pay", code=2), "project service remove")
        follow(run("project delete pay"), "trash restore")


def accounts_are_recovered_and_ended() -> None:
    TOKENS["ann"] = join(invite("ann", projects="shop"))
    with access_changes():
        link = follow(run("auth totp -remove ann"), "auth reset")
        run("token lookup", "ann", 2)
        code = re.findall(r"cvi\.\w+", link)[0]
        password = "another long password"
        call("POST", "sys/invitation/accept", "", **acceptance(code, password=password, totp_secret=OTHER_SEED, passcode=passcode(OTHER_SEED)))
        TOKENS["ann"] = log_in("ann", passcode(OTHER_SEED, 1), password=password)
        equal(findings("second-factor-removed"), [], "the findings after the reset")
    with access_changes(losers=("ann",)):
        run("delete auth/userpass/users/ann")
        run("token lookup", "ann", 2)


def restores_are_completed_and_undone() -> None:
    call("POST", "sys/policies/acl/extra", policy='path "secret/data/pay/dev/app" { capabilities = ["read"] }')
    call("POST", "identity/entity/name/max", policies="extra")
    with access_changes():
        run("policy delete extra")
        follow_doctor("missing-policy")
    add_person("left", "shop", "developer")
    run("operator snapshot save backup.snap")
    run("project member remove shop left")
    run("set -project=shop -env=prod LATER=<later>")
    with access_changes():
        follow(run("operator snapshot restore -yes backup.snap"), "operator snapshot undo")


def a_hold_ends() -> None:
    copy = Copy(FOLDER.name)
    try:
        copy.run(copy.command("snapshot restore"))
        for key in CLUSTER["unseal_keys"]:
            copy.run(f"conclave operator unseal {key}")
        copy.token = TOKEN
        [hold] = [finding for finding in copy.ask("GET", "sys/doctor")["data"]["findings"] if finding["code"] == "hold"]
        with access_changes(address=copy.address):
            copy.run(hold["commands"][0])
        check(not copy.ask("GET", "sys/hold")["data"]["held"], "the copy is still held")
    finally:
        copy.run(copy.command("dev --stop"))


if __name__ == "__main__":
    set_up()
    a_refusal_leads_to_a_request()
    a_lock_out_ends_by_sharing_one_key()
    a_wide_share_is_narrowed()
    no_advice_drops_keys()
    members_are_confirmed_and_removed()
    names_previews_and_credentials_are_freed()
    drift_is_repaired()
    an_empty_environment_is_filled()
    deletions_are_undone()
    accounts_are_recovered_and_ended()
    restores_are_completed_and_undone()
    a_hold_ends()
