"""Long lists are complete and searchable, and an action does no more than it says: for scripts as for the console."""

import tempfile
from typing import Any
from urllib.parse import urlencode

from basics import check, eventually
from team_calls import NODE, log_in, member, refused, run, send, write
from team_people import warnings_of
from wire import equal, request

PASSWORD = {"password": "a long password"}


def pages(path: str, field: str, **query: object) -> list[Any]:
    """Returns the rows of all pages, which are made small."""
    rows, after = [], ""
    while after is not None:
        page = send("GET", f"{path}?{urlencode({**query, 'limit': 2, 'after': after})}")["data"]
        rows, after = rows + page[field], page["next"]
    equal(len(rows), page["total"], f"the total of {path}")
    return rows


def tokens_leases_and_policies_are_found() -> None:
    send("POST", "sys/policies/acl/pier-lister", {"policy": 'path "auth/userpass/users/" { capabilities = ["list"] }'})
    send("POST", "auth/userpass/users/pier-sam", PASSWORD | {"token_policies": "pier-lister"})
    tokens = [send("POST", "auth/userpass/login/pier-sam", PASSWORD)["auth"] for _ in range(3)]
    equal({row["accessor"] for row in pages("auth/token/search", "tokens", search="PIER-SAM")}, {one["accessor"] for one in tokens}, "tokens")
    equal([row["holder"] for row in pages("sys/leases/search", "leases", prefix="auth/userpass", search="sam")], ["userpass-pier-sam"] * 3, "leases")

    assigned = {row["path"]: row["policies"] for row in pages("sys/access/assigned", "assignments", folder="auth/userpass/users")}
    equal(assigned["auth/userpass/users/pier-sam"], ["pier-lister"], "a user's policies")
    sam = tokens[0]["client_token"]
    equal(send("GET", "sys/access/assigned?folder=auth/userpass/users", token=sam)["data"]["assignments"], [], "without the right to read")
    equal(request(NODE, "GET", "/v1/sys/access/assigned?folder=identity/group/id", token=sam).status, 403, "without the right to list")


def all_backups_are_listed() -> None:
    schedule = "sys/storage/raft/snapshot-auto"
    with tempfile.TemporaryDirectory() as folder:
        send("POST", f"{schedule}/config/pier", {"storage_type": "local", "path_prefix": folder, "interval": "24h", "retain": 5})

        def has_three() -> bool:
            send("POST", f"{schedule}/start/pier")
            return len(send("GET", "sys/storage/raft/snapshot-files?search=pier")["data"]["backups"]) >= 3

        eventually(has_three, "three backups")
        files = send("GET", "sys/storage/raft/snapshot-files?search=pier")["data"]["backups"]
        check(all(one["schedule"] == "pier" and one["size"] and folder in one["url"] for one in files), f"the files: {files}")
        send("DELETE", f"{schedule}/config/pier")


def anybody_is_explained() -> None:
    rules = 'path "secret/data/pier/*" { capabilities = ["read"] } path "secret/data/pier/prod/app" { capabilities = ["deny"] }'
    send("POST", "sys/policies/acl/pier-reader", {"policy": rules})
    send("POST", "auth/userpass/users/pier-new", PASSWORD | {"token_policies": "pier-reader"})
    equal(run("policy explain -name=pier-new secret/pier/dev/app")["data"]["principal"]["name"], "pier-new", "a user without a token")
    denied = send("POST", "sys/policies/explain", {"name": "pier-new ", "path": "secret/data/pier/prod/app "})["data"]
    equal((denied["allowed"], denied["path"]), (False, "secret/data/pier/prod/app"), "a path with a space at its end")


def a_token_with_more_counts_for_its_holder() -> None:
    def reach() -> list[str]:
        return list(send("GET", "sys/access/of/pier-new?secrets=true")["data"]["secrets"])

    send("POST", "auth/userpass/login/pier-new", PASSWORD)
    role = {"allowed_policies": "pier-reader", "allowed_entity_aliases": "pier-new"}
    send("POST", "auth/userpass/users/pier-new", {"token_policies": []})
    equal(reach(), [], "the reach after the policy is removed")

    entity = send("POST", "identity/person", {"name": "pier-new"})["data"]["id"]
    send("POST", "identity/entity-alias", {"name": "pier-new", "canonical_id": entity, "mount_accessor": send("GET", "sys/auth/token")["data"]["accessor"]})
    send("POST", "auth/token/roles/pier", role)
    send("POST", "auth/token/create/pier", {"entity_alias": "pier-new"})
    check("secret/pier/dev/app" in reach(), "a token that has kept the policy is not counted")


def no_login_is_broken_unasked() -> None:
    answer = request(NODE, "POST", "/v1/auth/userpass/users/pier-new", {"token_policies": "root"})
    check(answer.status == 400 and b"every login fails" in answer.body, f"root for a user: {answer.body!r}")
    refused("write auth/userpass/users/pier-root password=long-enough-to-pass token_policies=root", "every login fails")
    refused("write identity/group/name/totp policies=pier-reader", "set up a second factor")
    totp = send("GET", "identity/group/name/totp")["data"]["id"]
    answer = request(NODE, "POST", "/v1/identity/group", {"name": "pier-all", "member_group_ids": [totp]})
    check(answer.status == 400 and b"set up a second factor" in answer.body, f"totp in another group: {answer.body!r}")


def roles_and_previews_shrink_only_on_purpose(maintainer: str) -> None:
    equal(run("project member add pier pier-maintainer")["role"], "maintainer", "the role after adding again")
    run("team create pier-crew")
    run("team grant -role=maintainer pier-crew pier")
    run("team grant pier-crew pier")
    equal(run("project show pier")["teams"][0]["role"], "maintainer", "the team's role after granting again")

    week = run("project preview create -from=dev pier/pr-1", maintainer)["preview"]
    equal(run("project preview extend -ttl=24h pier/pr-1", maintainer)["preview"], week, "the preview after a short extension")
    refused("project update pier -production=dev,prod", "removes the preview pier/pr-1")


def a_halted_restart_is_shown(maintainer: str) -> None:
    web = log_in(run("project service add pier/prod web"))
    equal(send("GET", "sys/restarts?project=pier", token=maintainer)["data"]["halted"], [], "halted restarts at first")
    send("POST", "sys/restarts", {"replica": "a", "change": "c", "step": "failed"}, web)
    halted = send("GET", "sys/restarts?project=pier", token=maintainer)["data"]["halted"]
    equal(halted, [{"service": "web", "environment": "prod", "replicas": 1}], "halted restarts")
    check("A replica of web in prod" in warnings_of("project show pier"), "project show does not warn")
    equal(request(NODE, "GET", "/v1/sys/restarts?project=pier", token=web).status, 403, "the question of a stranger")


def a_preview_names_its_present_parent() -> None:
    run("project rename -force pier quay")
    [secret] = send("GET", "sys/environment?resolve=keys&project=quay&environment=pr-1")["data"]["secrets"]
    equal(secret["parent"], "secret/quay/dev/app", "the parent after a rename")


def main() -> None:
    run("project create pier")
    write("pier/dev/app", KEY="1")
    maintainer = member("pier", "maintainer")
    tokens_leases_and_policies_are_found()
    all_backups_are_listed()
    anybody_is_explained()
    a_token_with_more_counts_for_its_holder()
    no_login_is_broken_unasked()
    roles_and_previews_shrink_only_on_purpose(maintainer)
    a_halted_restart_is_shown(maintainer)
    a_preview_names_its_present_parent()


if __name__ == "__main__":
    main()
