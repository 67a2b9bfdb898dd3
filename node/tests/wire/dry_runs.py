"""`X-Conclave-Refuse: change` names the harms of any write and changes nothing, and reviews say no more than their reader may know."""

import http.client
import ssl
from typing import Any
from urllib.parse import urlsplit

from basics import check
from team_calls import FORCE, NODE, member, read, run, send, write
from wire import CA_CERT, TOKEN, equal, request

DRY = {"X-Conclave-Refuse": "change"}
CHANGES = "sys/projects/dock/changes"


def tried(method: str, path: str, body: object = None, token: str = TOKEN, headers: dict[str, str] | None = None) -> str:
    """Returns the code of the refusal, which is all that a dry run may answer."""
    answer = request(NODE, method, f"/v1/{path}", body, token=token, headers=DRY | (headers or {}))
    equal((answer.status, list(answer.json)), (400, ["errors"]), f"the dry run of {method} {path}")
    return str(answer.headers["X-Conclave-Error"])


def a_dry_run_names_the_harms_of_the_real_run() -> None:
    path, fewer = "/v1/secret/data/dock/prod/app", {"data": {"HOST": "db"}}
    real = request(NODE, "POST", path, fewer)
    check(real.status == 400 and b"PASSWORD" in real.body, f"the real refusal: {real.body!r}")
    equal(request(NODE, "POST", path, fewer, headers=DRY | FORCE).body, real.body, "the refusal of a forced dry run")
    equal(tried("DELETE", "secret/metadata/dock/prod/app"), "locks_out_services", "a deletion")
    equal(read("dock/prod/app"), {"HOST": "db", "PASSWORD": "first"}, "the secret afterwards")


def a_harmless_dry_run_changes_nothing() -> None:
    before = send("GET", "sys/projects/dock")["data"], send("GET", "auth/token/search")["data"]["total"]
    for method, path, body in [
        ("POST", "secret/data/dock/dev/new", {"data": {"A": "1"}}),
        ("DELETE", "sys/projects/dock/members/dock-developer", None),
        ("DELETE", "auth/userpass/users/dock-developer", None),
        ("POST", "auth/token/create", {"policies": ["default"]}),
        ("POST", "sys/previews", {"project": "dock", "name": "pr-1", "from": "dev"}),
    ]:
        equal(tried(method, path, body, headers={"X-Vault-Wrap-TTL": "60"}), "dry_run", f"{method} {path}")
    equal((send("GET", "sys/projects/dock")["data"], send("GET", "auth/token/search")["data"]["total"]), before, "the project and the tokens")
    equal(read("dock/dev/new"), 404, "the new secret")


def what_passes_no_guard_has_no_dry_run() -> None:
    for method, path, body in [
        ("POST", "sys/seal", None),
        ("POST", "sys/step-down", None),
        ("DELETE", "sys/projects/dock/services/prod/web", None),
        ("POST", "sys/leases/revoke-prefix/auth/userpass", None),
        ("GET", "secret/data/dock/prod/app", None),
        ("POST", "auth/userpass/login/dock-developer", {"password": "a long password"}),
        ("POST", "auth/userpass/users/dock-new", {"password": "a long password"}),
    ]:
        equal(tried(method, path, body), "no_dry_run", f"{method} {path}")

    key = {"X-Conclave-Idempotency-Key": "dock"}
    once = send("POST", "auth/token/create", {"num_uses": 1}, headers=key)["auth"]["client_token"]
    equal(tried("POST", "auth/token/create", {"num_uses": 1}, headers=key), "no_dry_run", "a repeat, whose stored answer has a token")
    equal(tried("POST", "secret/data/dock/dev/new", {"data": {"A": "1"}}, once), "no_dry_run", "a token with one use")
    send("GET", "auth/token/lookup-self", token=once)

    wrapping = send("POST", "sys/wrapping/wrap", {"A": "1"}, headers={"X-Vault-Wrap-TTL": "60"})["wrap_info"]["token"]
    equal(tried("POST", "sys/wrapping/unwrap", token=wrapping), "no_dry_run", "unwrapping with the wrapping token")
    equal(tried("POST", "sys/wrapping/unwrap", {"token": wrapping}), "dry_run", "unwrapping with another token")
    equal(send("POST", "sys/wrapping/unwrap", token=wrapping)["data"], {"A": "1"}, "the wrapped answer")

    google = request(NODE, "POST", "/v1/projects/secret/secrets?secretId=dock-cloud", {}, "", DRY | {"Authorization": f"Bearer {TOKEN}"})
    check(google.status == 400 and b"no dry run" in google.body, f"Google's API: {google.status} {google.body!r}")

    connection = http.client.HTTPSConnection(urlsplit(NODE).netloc, context=ssl.create_default_context(cafile=CA_CERT))
    connection.putrequest("DELETE", "/v1/auth/userpass/users/dock-developer")
    for name, value in [("X-Vault-Token", TOKEN), ("X-Conclave-Refuse", "lock-out"), *DRY.items()]:
        connection.putheader(name, value)
    connection.endheaders()
    equal(connection.getresponse().getheader("X-Conclave-Error"), "dry_run", "a dry run in a second header")


def user_with(name: str, rules: str) -> str:
    password = {"password": "a long password"}
    send("POST", f"sys/policies/acl/{name}", {"policy": rules})
    send("POST", f"auth/userpass/users/{name}", password | {"token_policies": name})
    return str(send("POST", f"auth/userpass/login/{name}", password)["auth"]["client_token"])


def a_blind_author_conflicts_only_by_key(maintainer: str) -> None:
    run("project create -environments=dev,prod -production=prod jetty")
    rules = 'path "secret/data/jetty/prod/app" { capabilities = ["update"] } path "secret/subkeys/jetty/prod/app" { capabilities = ["read"] }'
    blind = user_with("jetty-blind", rules)
    run("project member add -role=developer jetty jetty-blind")
    run("project member add -role=maintainer jetty dock-maintainer")
    write("jetty/prod/app", A="1", B="1")

    def overtaken(key: str) -> list[str]:
        body = {"environment": "prod", "dry_run": True, "changes": [{"set": {key: "new"}, "seen_version": 1}]}
        return [row["key"] for row in send("POST", "sys/projects/jetty/changes", body, blind)["data"].get("overtaken", [])]

    write("jetty/prod/app", maintainer, A="1", B="2")
    equal((overtaken("A"), overtaken("B")), ([], ["B"]), "the conflicts after a colleague's change")
    send("POST", "secret/data/jetty/prod/app", {"data": {"A": "1", "B": "2"}}, blind)
    equal(overtaken("A"), ["A"], "the conflict after the author's own right guess")


def a_request_says_nothing_of_hidden_values(maintainer: str, developer: str) -> None:
    body = {"environment": "prod", "propose": True, "reason": "a test", "changes": [{"set": {"NOTE": "${secret/dock/dev/app#HOST}"}, "references": False}]}
    path = "sys/projects/dock/requests/" + send("POST", CHANGES, body, developer)["data"]["request"]["id"]
    denied = user_with("dock-denied", 'path "secret/data/dock/prod/app" { capabilities = ["deny"] }')
    run("project member add -role=maintainer dock dock-denied")

    def unexpanded(token: str) -> Any:
        return send("GET", path, token=token)["data"]["changes"][0].get("unexpanded")

    equal([unexpanded(token) for token in (developer, maintainer, denied)], [["NOTE"], ["NOTE"], None], "the keys that look like references")
    equal(tried("POST", f"{path}/approve", {}, maintainer), "dry_run", "the approval")
    equal(send("GET", path)["data"]["state"], "pending", "the request afterwards")


def a_list_summarizes_only_what_may_be_read() -> None:
    run("secrets enable -path=dock-transit transit")
    for name in ("open", "closed"):
        send("POST", f"dock-transit/keys/{name}", {"type": "ed25519"})
    lister = user_with("dock-lister", 'path "dock-transit/keys/" { capabilities = ["list"] } path "dock-transit/keys/open" { capabilities = ["read"] }')
    equal(send("LIST", "dock-transit/keys", token=lister)["data"], {"keys": ["closed", "open"]}, "Vault's list")
    info = send("LIST", "dock-transit/keys?detailed=true", token=lister)["data"]["key_info"]
    equal({name: one["type"] for name, one in info.items()}, {"open": "ed25519"}, "the summaries")


def main() -> None:
    run("project create dock")
    write("dock/prod/app", PASSWORD="first")
    write("dock/dev/app", HOST="db")
    send("PATCH", "secret/data/dock/prod/app", {"data": {"HOST": "db"}}, headers={"Content-Type": "application/merge-patch+json"})
    run("project service add dock/prod web")
    maintainer, developer = member("dock", "maintainer"), member("dock", "developer")
    a_dry_run_names_the_harms_of_the_real_run()
    a_harmless_dry_run_changes_nothing()
    what_passes_no_guard_has_no_dry_run()
    a_blind_author_conflicts_only_by_key(maintainer)
    a_request_says_nothing_of_hidden_values(maintainer, developer)
    a_list_summarizes_only_what_may_be_read()


if __name__ == "__main__":
    main()
