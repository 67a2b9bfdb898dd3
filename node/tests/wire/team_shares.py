"""Shares keep their identity and values their authors, and nobody gets around a safeguard by a name. It restores a backup."""

import socket

from basics import check, equal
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
from wire import TOKEN, request


def backup() -> bytes:
    return bytes(request(NODE, "GET", "/v1/sys/storage/raft/snapshot").body)


def warnings(answer: dict) -> str:
    return "\n".join((answer.get("warnings") or []) + (answer["data"].get("warnings") or []))


def shares(folder: str) -> list[str]:
    project, name = folder.split("/")
    environments(project)
    return next(one["shared"] for one in run(f"project show {project}")["environments"] if one["name"] == name)


def created(name: str) -> list[tuple[str, str]]:
    listed = send("POST", f"identity/offboard/{name}", {"dry_run": True})["data"]["created"]["credentials"]
    return [(one["id"], one["description"]) for one in listed]


def knows(name: str) -> set[str]:
    return set(send("POST", f"identity/offboard/{name}", {"dry_run": True})["data"]["knows"])


def change(folder: str, token: str = TOKEN, **fields: object) -> None:
    project, environment = folder.split("/")
    send("POST", f"sys/projects/{project}/changes", {"environment": environment, "changes": [fields]}, token)


def create(*projects: str) -> None:
    for project in projects:
        run(f"project create {project}")


def a_share_outlasts_the_rename_of_its_key() -> None:
    create("post", "shop")
    ann, bob = member("post", "maintainer"), member("shop", "maintainer")
    run("project member add -role=maintainer shop post-maintainer")
    run("project member add -role=maintainer post shop-maintainer")
    write("post/prod/app", SMTP="first")
    run("project share shop/prod secret/post/prod/app#SMTP", ann)
    write("shop/prod/app", MAIL="${secret/post/prod/app#SMTP}")
    web = log_in(run("project service add shop/prod web"))
    [(identity, _)] = created("post-maintainer")
    saved = backup()

    change("post/prod", bob, action="rename", key="SMTP", to="RELAY")
    equal(created("post-maintainer"), [(identity, "secret/post/prod/app#RELAY shared with shop/prod")], "the first maker's")
    equal(created("shop-maintainer"), [], "the renamer's")
    send("POST", "sys/history/rollback/sys/projects/shop", {"version": 2})
    send("POST", "sys/storage/raft/snapshot-part/sys/projects/shop", saved)
    equal(read("shop/prod/app", web), {"MAIL": "first"}, "after a rollback, and a restore of the project")

    # A new key of the old name has a share of its own.
    change("post/prod", set={"SMTP": "second"})
    run("project share shop/prod secret/post/prod/app#SMTP", bob)
    equal([len(created(name)) for name in ("post-maintainer", "shop-maintainer")], [1, 1], "both makers")
    run("project share -remove shop/prod secret/post/prod/app#SMTP", bob)

    # A share that is granted again under its new name is not withdrawn.
    run("project share -remove -force shop/prod secret/post/prod/app#RELAY")
    run("project share shop/prod secret/post/prod/app#RELAY", ann)
    run("project rename post/prod live")
    run("project rename shop store")
    report = warnings(send("POST", "sys/storage/raft/snapshot?report=true", saved))
    check("withdrawn" not in report and "is gained" not in report, report)
    equal(read("shop/prod/app", web), {"MAIL": "first"}, "after a restore")

    change("post/prod", bob, action="rename", key="SMTP", to="RELAY")
    run("identity offboard -yes -revoke-created post-maintainer")
    equal(shares("shop/prod"), [], "after the maker has left")
    send("POST", "sys/storage/raft/snapshot", saved)
    equal(shares("shop/prod"), [], "a withdrawal under the new name, after a restore")


def a_rename_replaces_no_other_share() -> None:
    create("bank", "kiosk")
    ann, bob = member("bank", "maintainer"), member("kiosk", "maintainer")
    run("project member add -role=maintainer kiosk bank-maintainer")
    run("project member add -role=maintainer bank kiosk-maintainer")
    write("bank/prod/app", OLD="first")
    run("project share kiosk/prod secret/bank/prod/app#OLD", ann)
    run("project share kiosk/prod secret/bank/prod/app#NEW", bob)
    before = created("kiosk-maintainer")

    rename = {"environment": "prod", "changes": [{"action": "rename", "key": "OLD", "to": "NEW"}]}
    said = warnings(send("POST", "sys/projects/bank/changes", rename, ann))
    check("already shared with kiosk/prod" in said, said)
    equal(shares("kiosk/prod"), ["secret/bank/prod/app#NEW"], "the shares")
    equal([created("bank-maintainer"), created("kiosk-maintainer")], [[], before], "their makers")


def a_share_from_the_trash_opens_no_later_key() -> None:
    create("mill", "baker")
    write("mill/dev/app", GONE="1", REUSED="2", BACK="3", KEPT="4")
    for key in "GONE", "REUSED", "BACK", "KEPT", "PLANNED":
        run(f"project share baker/dev secret/mill/dev/app#{key}")
    run("project delete baker")
    for key, to in ("GONE", "A"), ("REUSED", "B"), ("BACK", "C"), ("C", "BACK"):
        change("mill/dev", action="rename", key=key, to=to)
    change("mill/dev", set={"REUSED": "another secret", "KEPT": "rotated"})

    said = warnings(send("POST", "sys/trash/restore/sys/projects/baker", {}))
    equal(shares("baker/dev"), [f"secret/mill/dev/app#{key}" for key in ("BACK", "KEPT", "PLANNED")], "the shares")
    check(all(f"#{key} with dev does not come back" in said for key in ("GONE", "REUSED")), said)


def a_restore_reports_real_gains_across_a_rename() -> None:
    create("mint")
    member("mint", "viewer")
    run("project service add mint/prod web")
    run("project update mint -production=staging,prod")
    send("POST", "sys/policies/acl/mint-extra", {"policy": 'path "secret/data/coins" { capabilities = ["read"] }'})
    saved = backup()
    send("POST", "sys/policies/acl/mint-extra", {"policy": 'path "secret/data/coins" { capabilities = ["deny"] }'})
    run("project rename mint/prod live")
    run("project release-name mint/prod")
    report = warnings(send("POST", "sys/storage/raft/snapshot?dry_run=true", saved))
    gains = [line for line in report.splitlines() if "is gained" in line]
    check(len(gains) == 1 and "mint-extra" in gains[0], report)


def older_state_shares_no_released_name() -> None:
    create("common", "cart", "bin")
    write("common/staging/app", KEY="for tests")
    for project in "cart", "bin":
        run(f"project share {project}/dev secret/common/staging/app")
    saved = backup()
    run("project delete bin")
    run("project rename common/staging qa")
    run("project release-name common/staging")
    run("project update common -add-environments=staging -production=staging,prod")

    send("POST", "sys/history/rollback/sys/projects/cart", {"version": 2})
    equal(shares("cart/dev"), ["secret/common/qa/app"], "after a rollback")
    send("POST", "sys/storage/raft/snapshot-part/sys/projects/cart", saved)
    equal(shares("cart/dev"), ["secret/common/qa/app"], "after a restore of the project")
    run("trash restore sys/projects/bin")
    equal(shares("bin/dev"), ["secret/common/qa/app"], "from the trash")


def a_guarded_name_stays_guarded() -> None:
    create("pay")
    boss = member("pay", "maintainer")
    run("project update pay -approve-changes=prod")
    run("project rename pay/prod live", boss)
    refused("project release-name pay/prod", "only an administrator", boss)
    run("project release-name pay/prod")

    # The approver gets the warnings about a share.
    approver = member("pay", "developer")
    run("project member add -role=maintainer pay pay-developer")
    asked = send("POST", "sys/projects/pay/shared/live", {"path": "secret/pay/dev/none", "reason": "needed"}, boss)
    approved = send("POST", f"sys/projects/pay/requests/{asked['data']['id']}/approve", {}, approver)
    check("no secret at secret/pay/dev/none" in warnings(approved), warnings(approved))


def no_new_rule_lifts_a_denial() -> None:
    create("hr", "till")
    write("hr/staging/app", KEY="salaries")
    boss = member("till", "maintainer")
    member("till", "viewer")
    run("project member add -role=maintainer hr till-maintainer")
    denied = "secret/+/hr/*", "secret/+/till/audit/*", "secret/+/till/pr-*"
    send("POST", "sys/policies/acl/no-hr", {"policy": "".join(f'path "{path}" {{ capabilities = ["deny"] }}\n' for path in denied)})
    run("project share till/dev secret/hr/dev/app", boss)

    send("POST", "auth/userpass/users/till-viewer/policies", {"token_policies": "no-hr"})
    viewer = send("POST", "auth/userpass/login/till-viewer", {"password": "a long password"})["auth"]["client_token"]
    for line in "share till/dev secret/hr/staging/app", "update till -add-environments=audit", "preview create till/pr-1":
        run(f"project {line}", boss)
    run("project update till -production=prod -yes")
    write("till/audit/app", KEY="findings")
    write("till/pr-1/app", KEY="draft")
    for secret in "hr/staging/app", "till/audit/app", "till/pr-1/app":
        equal(read(secret, viewer), 403, f"what the denied viewer gets for {secret}")


def a_value_keeps_its_author() -> None:
    create("farm")
    developer, boss = member("farm", "developer"), member("farm", "maintainer")
    write("farm/dev/app", OLD="by the administrator")
    write("farm/staging/copy", OLD="by the administrator")
    run("project preview create farm/pr-1", developer)
    change("farm/pr-1", developer, set={"KEY": "by the developer"})
    # These changes prune the developer's version.
    for number in range(11):
        change("farm/pr-1", boss, set={"COUNT": str(number)})
    write("farm/pr-1/copy", developer, KEY="for a copy")
    for target, key in ("prod", "KEY"), ("staging", "OLD"):
        changes = [{"action": "promote", "keys": [key]}]
        send("POST", "sys/projects/farm/changes", {"environment": target, "from": "pr-1", "changes": changes}, boss)
    run("kv cp -overwrite secret/farm/pr-1/copy secret/farm/staging/copy", boss)
    write("farm/pr-1/typed", developer, KEY="a value that is typed again")
    write("farm/prod/typed", boss, KEY="a value that is typed again")

    run("project preview remove farm/pr-1", developer)
    known = {"secret/farm/prod/app", "secret/farm/staging/copy"}
    equal(knows("farm-developer"), known | {"secret/farm/prod/typed"}, "while the preview is in the trash")
    for name in "app", "copy", "typed":
        run(f"trash purge -yes secret/farm/pr-1/{name}")
    change("farm/prod", boss, action="rename", key="KEY", to="RENAMED")
    equal(knows("farm-developer"), known, "when the preview is gone")
    change("farm/prod", boss, set={"RENAMED": "by the maintainer"})
    equal(knows("farm-developer"), {"secret/farm/staging/copy"}, "when the value is replaced")


def a_previews_service_reads_what_is_inherited() -> None:
    create("blog")
    write("blog/dev/db", HOST="db")
    write("blog/dev/app", PW="hidden", URL="pg://${secret/blog/dev/db#HOST}")
    run("project preview create blog/pr-1")
    write("blog/dev/later", KEY="never inherited")
    change("blog/pr-1", remove=["PW"])
    job = log_in(run("project service add -write blog/pr-1 job"))

    change("blog/pr-1", job, set={"OWN": "set"})
    equal(read("blog/pr-1/app", job), {"URL": "pg://db", "OWN": "set"}, "the preview's keys")
    equal([read(f"blog/{path}", job) for path in ("dev/app", "dev/later", "pr-1/app?version=1")], [403] * 3, "the parent's")
    for secret, is_inherited in ("app", True), ("db", True), ("later", False):
        rows = send("GET", f"sys/access/who/secret/blog/dev/{secret}")["data"]["principals"]
        equal(any("read-key" in row["may"] for row in rows), is_inherited, f"read-key at {secret}")
    for secret, keys in (
        ("app", {"*": "${secret/blog/dev/app#*}"}),
        ("app", {"X": "${secret/blog/dev/app#PW}"}),
        ("later", {"*": "${secret/blog/dev/later#*}"}),
    ):
        body = {"data": keys, "options": {"references": True}}
        equal(request(NODE, "POST", f"/v1/secret/data/blog/pr-1/{secret}", body, token=job).status, 403, f"a write of {keys}")
    refused("key rollback -project=blog -env=pr-1 -version=1 PW", "permission denied", job)

    # A review lists the inherited keys, because they are the ones to rotate.
    accessor = send("GET", "auth/token/lookup-self", token=job)["data"]["accessor"]
    reach = send("GET", f"sys/access/of/{accessor}?secrets=true")["data"]["secrets"]
    equal([path for path in reach if "/dev/" in path], ["secret/blog/dev/app#URL", "secret/blog/dev/db#HOST"], "access of")

    # A refusal does not say what the parent has.
    refusals = set()
    for target in "app#PW", "app#NONE", "later#KEY", "later#NONE", "none#KEY":
        body = {"data": {"X": f"${{secret/blog/dev/{target}}}"}, "options": {"references": True}}
        answer = request(NODE, "POST", "/v1/secret/data/blog/pr-1/new", body, token=job)
        refusals.add((answer.status, *answer.json["errors"]))
    equal([refusal[0] for refusal in refusals], [403], f"the refusals {refusals}")
    write("blog/pr-1/new", job, X="${secret/blog/pr-1/app#URL}")
    equal(read("blog/pr-1/new", job), {"X": "pg://db"}, "a reference to an inherited key of the preview")
    body = {"data": {"X": "${secret/blog/pr-1/app#URL}${secret/blog/dev/app#PW}"}, "options": {"references": True}}
    equal(request(NODE, "POST", "/v1/secret/data/blog/pr-1/new", body, token=job).status, 403, "a hidden key beside it")

    # A key stays hidden if the parent has inherited it too.
    write("blog/dev/base", PW="hidden", USER="blog")
    write("blog/dev/heir", **{"*": "${secret/blog/dev/base#*}"})
    hiding = {"*": "${secret/blog/dev/heir#*}", "PW": None}
    send("POST", "secret/data/blog/pr-1/heir", {"data": hiding, "options": {"references": True}})
    for key, status in ("PW", 403), ("USER", 200):
        body = {"data": hiding | {"X": f"${{secret/blog/dev/base#{key}}}"}, "options": {"references": True}}
        equal(request(NODE, "POST", "/v1/secret/data/blog/pr-1/heir", body, token=job).status, status, f"a reference to {key}")


def a_leavers_receiver_is_listed_and_removed() -> None:
    send("POST", "sys/policies/acl/receivers", {"policy": 'path "sys/*" { capabilities = ["create", "update", "sudo"] }'})
    send("POST", "auth/userpass/users/keeper", {"password": "a long password", "token_policies": "receivers"})
    keeper = send("POST", "auth/userpass/login/keeper", {"password": "a long password"})["auth"]["client_token"]
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/"
        send("POST", "sys/alerts/receivers/theirs", {"url": url}, keeper)
        send("POST", "sys/requests/webhook", {"url": url}, keeper)
        send("POST", "sys/alerts/receivers/ours", {"url": url})
        send("POST", "sys/alerts/receivers/theirs", {"topics": ["requests"]})
        equal({name for name, _ in created("keeper")}, {"receiver/theirs", "receiver/requests-webhook"}, "what is listed")
        run("identity offboard -yes -revoke-created keeper")
        equal(send("LIST", "sys/alerts/receivers")["data"]["keys"], ["ours"], "what is left")
        send("DELETE", "sys/alerts/receivers/ours")


a_share_outlasts_the_rename_of_its_key()
a_rename_replaces_no_other_share()
a_share_from_the_trash_opens_no_later_key()
a_restore_reports_real_gains_across_a_rename()
older_state_shares_no_released_name()
a_guarded_name_stays_guarded()
no_new_rule_lifts_a_denial()
a_value_keeps_its_author()
a_previews_service_reads_what_is_inherited()
a_leavers_receiver_is_listed_and_removed()
