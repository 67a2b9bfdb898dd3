"""A narrow token reaches one environment within its maker's rights, and ends with them.

Arguments name the parts to run. The default is all.
"""

import json
import shlex
import sys
from typing import Any

from basics import check, equal, eventually
from team_calls import FORCE, NODE, log_in, member, read, refused, run, send, write
from wire import ROOT_TOKEN, TOKEN, conclave, request

PASSWORD = {"password": "a long password"}


def project(name: str) -> None:
    run(f"project create {name}")
    for environment in "dev", "staging", "prod":
        write(f"{name}/{environment}/app", DB=f"{environment}-value")


def make(maker: str, place: str, access: str = "read", more: str = "") -> str:
    name, environment = place.split("/")
    return str(run(f"token create -project={name} -env={environment} -access={access} {more}", maker)["auth"]["client_token"])


def status(method: str, path: str, token: str, body: object = None) -> int:
    return int(request(NODE, method, f"/v1/{path}", body, token=token).status)


def is_alive(token: str) -> bool:
    return status("GET", "auth/token/lookup-self", token) == 200


def look_up(token: str) -> Any:
    return send("GET", "auth/token/lookup-self", token=token)["data"]


def again(user: str) -> str:
    return str(send("POST", f"auth/userpass/login/{user}", PASSWORD)["auth"]["client_token"])


def each_role() -> None:
    project("kiosk")
    project("other")
    makers = {role: member("kiosk", role) for role in ("viewer", "developer", "maintainer")}
    run("project member add -role=maintainer other kiosk-maintainer")
    run("project preview create -from=dev kiosk/pr-1")
    for role, maker in {**makers, "administrator": TOKEN, "root": ROOT_TOKEN}.items():
        token = make(maker, "kiosk/dev")
        equal(read("kiosk/dev/app", token), {"DB": "dev-value"}, f"the token of a {role}")
        equal({read(f"{place}/app", token) for place in ("kiosk/staging", "kiosk/prod", "kiosk/pr-1", "other/dev")}, {403}, f"elsewhere, of a {role}")
        for method, path, body in (
            ("POST", "secret/data/kiosk/dev/app", {"data": {"DB": "changed"}}),
            ("DELETE", "secret/metadata/kiosk/dev/app", None),
            ("POST", "sys/projects/kiosk/changes", {"environment": "dev", "changes": [{"set": {"DB": "changed"}}]}),
            ("POST", "sys/projects/kiosk/requests", {"environment": "prod", "reason": "curious"}),
            ("POST", "sys/previews", {"project": "kiosk", "name": "pr-2"}),
            ("POST", "auth/token/renew-self", {}),
            ("POST", "auth/token/create", {}),
            ("POST", "sys/narrow-tokens", {"project": "kiosk", "environment": "dev", "access": "names"}),
            ("POST", "cubbyhole/note", {"a": "b"}),
            ("POST", "auth/userpass/second-factor", {}),
            ("GET", "sys/narrow-tokens", None),
            ("GET", "sys/projects/kiosk", None),
            ("GET", "sys/requests", None),
        ):
            equal(status(method, path, token, body), 403, f"{method} {path} with the token of a {role}")

        names = make(maker, "kiosk/prod", "names")
        check("DB" in conclave("keys", BAO_TOKEN=names), f"the names for a {role}")
        for line in "get DB", "env -for=dotenv", "run -- true", "kv get secret/kiosk/prod/app":
            check("prod-value" not in conclave(*line.split(), code=2, BAO_TOKEN=names), f"{line} shows a value")
        if role in ("viewer", "developer"):
            refused("token create -project=kiosk -env=prod -access=read", "-access=names", maker)
        else:
            equal(read("kiosk/prod/app", make(maker, "kiosk/prod")), {"DB": "prod-value"}, f"production for a {role}")

    stranger = member("other", "developer")
    service = log_in(run("project service add kiosk/dev web"))
    for token, name in (stranger, "kiosk"), (stranger, "unknown"), (service, "kiosk"):
        refused(f"token create -project={name} -env=dev -access=names", "no such project, or you have no role", token)


def commands() -> None:
    project("tools")
    write("mail", PASSWORD="shared-value", OTHER="not shared")
    run("project share tools/dev secret/mail#PASSWORD")
    write("tools/dev/app", DB="dev-value", SMTP="${secret/mail#PASSWORD}")
    developer = member("tools", "developer")
    token = make(developer, "tools/dev")
    equal((look_up(token)["creation_ttl"], look_up(token)["renewable"]), (8 * 3600, False), "the lifetime")
    equal(conclave("get", "SMTP", BAO_TOKEN=token).strip(), "shared-value", "get")
    check("dev-value" in conclave("env", "-for=dotenv", BAO_TOKEN=token), "env")
    equal(conclave("run", "--", "printenv", "DB", "SMTP", BAO_TOKEN=token).split(), ["dev-value", "shared-value"], "run")
    equal(conclave("kv", "get", "-field=DB", "secret/tools/dev/app", BAO_TOKEN=token).strip(), "dev-value", "kv get")
    equal(read("mail", token), 403, "the rest of a secret of which one key is shared")
    refused("get -project=tools -env=staging DB", "only for tools/dev", token)

    run("project preview create -from=dev tools/pr-1", developer)
    preview = make(developer, "tools/pr-1")
    equal(read("tools/pr-1/app", preview), {"DB": "dev-value", "SMTP": "shared-value"}, "what a preview inherits")
    equal(read("tools/dev/app", preview), 403, "the parent of a preview")
    check("SMTP" in conclave("keys", BAO_TOKEN=make(developer, "tools/pr-1", "names")), "the inherited names")

    write("queue", URL="later")
    run("project share tools/dev secret/queue")
    equal(read("queue", token), {"URL": "later"}, "a later share")
    run("project share -remove tools/dev secret/queue")
    equal(read("queue", token), 403, "a share that has ended")

    for line, reason in ("-env=dev -access=read -ttl=31d", "30 days"), ("-env=qa -access=read", "no such environment"):
        refused(f"token create -project=tools {line}", reason, developer)
    for line in "-env=dev", "-access=read", "-env=dev -access=write", "-env=dev -access=read -policy=default", "-env=dev -access=read -orphan":
        conclave("token", "create", "-project=tools", *line.split(), code=1)
    short = make(developer, "tools/dev", more="-ttl=1s")
    eventually(lambda: not is_alive(short), "the token does not expire")


def guarded() -> None:
    """The host is a closed port of this machine, and no request is relayed."""
    project("vault")
    run("set -project=vault -env=dev -guard=localhost:1 API_KEY=the-guarded-value")
    developer = member("vault", "developer")
    token = make(developer, "vault/dev")
    check("conclave-" in conclave("get", "API_KEY", BAO_TOKEN=token), "the placeholder")
    line = shlex.split("run -- sh -c 'sleep 2; exit 3'")
    for lifetime, is_told in ("8h", False), ("5m", True):
        given = make(developer, "vault/dev", more=f"-ttl={lifetime}")
        equal("cannot be renewed" in conclave(*line, code=3, BAO_TOKEN=given), is_told, f"the notice for a token of {lifetime}")
    make(developer, "vault/dev", "names", "-display-name=lister")
    rows = run("access who secret/vault/dev/app")["principals"]
    uses = {row["holder"].split()[1]: "use" in row["may"] for row in rows if (row.get("holder") or "").startswith("narrow")}
    equal(uses, {"token-vault-dev-read": True, "token-lister": False}, "who uses guarded keys")


def own_tokens() -> None:
    project("desk")
    developer = member("desk", "developer")
    colleague = member("desk", "maintainer")
    first, second = (make(developer, "desk/dev", more=f"-display-name={name}") for name in ("claude", "box"))
    run("token revoke -self", developer)
    equal(read("desk/dev/app", first), {"DB": "dev-value"}, "after its maker's logout")

    developer = again("desk-developer")
    listed = run("token list -mine", developer)["tokens"]
    equal([(one["display_name"], one["environment"], one["access"]) for one in listed], [("token-claude", "dev", "read"), ("token-box", "dev", "read")], "the list")
    check("token-claude" in conclave("token", "list", BAO_TOKEN=developer), "the list of a member")
    equal(run("token list -mine", colleague)["tokens"], [], "a colleague's list")

    check("narrow token-claude of userpass-desk-developer" in conclave("access", "who", "secret/desk/dev/app"), "access who")
    check("token-claude" not in conclave("access", "who", "secret/desk/staging/app"), "access who, elsewhere")
    eventually(lambda: "token-claude" in json.dumps(run("audit query secret/desk/dev/app")), "the audit log lacks the token")

    refused(f"token revoke -accessor {listed[0]['accessor']}", "only your own", colleague)
    run(f"token revoke -accessor {listed[0]['accessor']}", developer)
    equal((is_alive(first), is_alive(second)), (False, True), "after one revocation")
    run(f"token revoke {second}", developer)
    equal((is_alive(second), run("token list -mine", developer)["tokens"]), (False, []), "after both")


def revoked_logins() -> None:
    project("theft")
    spared = make(member("theft", "developer"), "theft/dev")
    for route in "revoke", "revoke-accessor", "revoke-orphan":
        login = again("theft-developer")
        token = make(login, "theft/dev")
        body = {"accessor": look_up(login)["accessor"]} if route == "revoke-accessor" else {"token": login}
        send("POST", f"auth/token/{route}", body)
        check(not is_alive(token), f"a token outlives {route} of its maker's login")

    login = again("theft-developer")
    token = make(login, "theft/dev")
    run("token revoke -self", login)
    check(is_alive(token), "a token ends with its maker's logout")
    send("POST", "auth/token/revoke", {"token": login})
    equal((is_alive(token), is_alive(spared)), (False, True), "after revoking a login that has logged out, and of another login")

    send("POST", "sys/leases/revoke-prefix/auth/userpass/login/theft-developer", {}, headers=FORCE)
    eventually(lambda: not is_alive(spared), "a token outlives the lease of its maker's login")


def rights_of_the_maker() -> None:
    project("till")
    write("till/dev/private", KEY="private")
    developer = member("till", "developer")
    token = make(developer, "till/dev")
    for rule in "deny", "list":
        send("POST", "sys/policies/acl/no-private", {"policy": f'path "secret/data/till/dev/private" {{ capabilities = ["{rule}"] }}'}, headers=FORCE)
        send("POST", "auth/userpass/users/till-developer", {"token_policies": "no-private"})
        equal((read("till/dev/private", developer), read("till/dev/private", token)), (403, 403), f"with a later rule that has only {rule}")
        equal(read("till/dev/app", token), {"DB": "dev-value"}, "the other secret")
        rows = run("access who secret/till/dev/private")["principals"]
        equal([row for row in rows if (row.get("holder") or "").startswith("narrow") and "read" in row["may"]], [], "readers in access who")

    asked = send("POST", "sys/projects/till/requests", {"environment": "prod", "reason": "an outage"}, developer)["data"]["id"]
    send("POST", f"sys/projects/till/requests/{asked}/approve", {}, member("till", "maintainer"))
    equal(read("till/prod/app", developer), {"DB": "prod-value"}, "temporary access")
    refused("token create -project=till -env=prod -access=read", "temporary access cannot be passed on", developer)

    send("POST", "sys/policies/acl/no-tokens", {"policy": 'path "auth/token/create" { capabilities = ["deny"] }'})
    send("POST", "auth/userpass/users/till-developer", {"token_policies": "no-private,no-tokens"})
    refused("token create -project=till -env=dev -access=read", "denies you the creation of tokens", developer)

    capped = run("token create -policy=project.till.developer")["auth"]["client_token"]
    refused("token create -project=till -env=dev -access=read", "a restricted token", capped)
    parent = run("token create -orphan -policy=project.till.developer -ttl=1h")["auth"]["client_token"]
    child = make(parent, "till/dev")
    check(look_up(child)["ttl"] <= 3600, "a token outlasts the created token that has made it")
    run(f"token revoke {parent}")
    check(not is_alive(child), "a token outlives the created token that has made it")


def ends() -> None:
    project("gate")
    maintainer = member("gate", "maintainer")
    production, development = make(maintainer, "gate/prod"), make(maintainer, "gate/dev")
    send("POST", "sys/projects/gate/members/gate-maintainer", {"role": "developer"}, headers=FORCE)
    equal((is_alive(production), is_alive(development)), (False, True), "after a demotion")
    run("project member remove gate gate-maintainer")
    run("project member add -role=maintainer gate gate-maintainer")
    equal((is_alive(production), is_alive(development)), (False, False), "after the maker has left and come back")

    staging = make(member("gate", "developer"), "gate/staging")
    run("project update -force gate -production=staging,prod")
    check(not is_alive(staging), "the environment has become production")

    leaver = make(again("gate-developer"), "gate/dev")
    run("identity offboard gate-developer")
    check(not is_alive(leaver), "the maker is offboarded")

    deleted = make(member("gate", "viewer"), "gate/dev")
    send("DELETE", "auth/userpass/users/gate-viewer")
    check(not is_alive(deleted), "the maker's user is deleted")

    send("POST", "auth/userpass/users/teammate", PASSWORD)
    run("team create gatekeepers teammate")
    send("POST", "sys/projects/gate/teams/gatekeepers", {"role": "developer"})
    by_team = make(again("teammate"), "gate/dev")
    run("team remove gatekeepers teammate")
    check(not is_alive(by_team), "the maker has left the team")


def names() -> None:
    project("old")
    developer = member("old", "developer")
    tokens = [make(developer, "old/dev"), make(TOKEN, "old/dev")]
    run("project rename old/dev local")
    run("project rename old new")
    run("project release-name old")
    write("old/dev/app", DB="of a stranger")
    for token in tokens:
        equal(conclave("get", "DB", BAO_TOKEN=token).strip(), "dev-value", "after renames")
        equal(read("old/dev/app", token), 403, "the released name")

    run("project preview create -from=local new/pr-1", developer)
    earlier = make(developer, "new/pr-1")
    run("project preview remove new/pr-1", developer)
    run("project preview create -from=local new/pr-1", developer)
    later = make(developer, "new/pr-1")
    equal((is_alive(earlier), is_alive(later)), (False, True), "the tokens of two previews of one name")

    project("twice")
    first = [make(member("twice", "developer"), "twice/dev"), make(TOKEN, "twice/dev")]
    send("DELETE", "sys/projects/twice", headers=FORCE)
    send("POST", "sys/projects/twice", {"mode": "adopt"}, headers=FORCE)
    run("project member add -role=developer twice twice-developer")
    equal(read("twice/dev/app", make(TOKEN, "twice/dev")), {"DB": "dev-value"}, "a token of the new project")
    equal([read("twice/dev/app", token) for token in first], [403, 403], "the tokens of an earlier project of the name")


PARTS = (each_role, commands, guarded, own_tokens, revoked_logins, rights_of_the_maker, ends, names)


def main() -> None:
    for part in PARTS:
        if not sys.argv[1:] or part.__name__ in sys.argv[1:]:
            part()


main()
