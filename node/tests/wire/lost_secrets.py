"""Secrets, mounts and projects of a lost site; and what the four APIs, an agent, the audit logs and older backups make of the cut."""

import base64
import json
from pathlib import Path
from urllib.parse import quote

from agent_runs import CONNECTION, Run, field, put
from basics import eventually
from four_apis import Clients, resource
from lost_sites import SAVED, SECOND, beyond_the_cut, follow_advice, listed
from tables import (
    SNAPSHOT,
    Table,
    attempt,
    backup,
    call,
    command,
    file,
    login,
    read,
    write,
)
from wire import NODES, check, conclave, equal

TABLE = Table()
PLAINTEXT = base64.b64encode(b"text").decode()
ODD = "it's $(odd) name"
# Restored beside themselves, or to be repeated by hand. A mount comes back without its users.
LEFT = {"secret/app", "secret/both", "secret/leaked", "plain/app", "disabled/", "elsewhere/", "sys/quotas/rate-limit/", "auth/staff/users/bob"}


def value(name: str) -> object:
    return attempt(lambda: read(f"secret/data/{name}")["data"]["value"])


def all_apis_read(name: str, expected: str) -> None:
    """At the second site."""
    clients = Clients()
    found = [clients.vault.read_secret_version(name, raise_on_deleted_version=True)["data"]["data"]["value"],
             clients.aws.get_secret_value(SecretId=name)["SecretString"], clients.azure.get_secret(name).value,
             clients.rest.access_secret_version(name=f"{resource(name)}/versions/latest").payload.data.decode()]
    equal(found, [expected] * 4, name)


def prepare() -> None:
    write("sys/audit/file", type="file", options={"file_path": "audit.log"})
    write("sys/trash/config", retention="24h")
    for mount in ("plain", "disabled", "moved"):
        write(f"sys/mounts/{mount}", type="kv")
        write(f"{mount}/app", value="shared")
    for name in ("app", "both", "leaked", "hidden", "trashed", "revived", "renamed", "ended-here"):
        put(name, value="shared")
    call("DELETE", "secret/metadata/revived")
    write("sys/projects/shop")
    write("identity/entity", name="ann")
    write("sys/projects/shop/members/ann", role="maintainer")


def change_secrets() -> None:
    for name in ("app", "both", "leaked", "new", "ended-here"):
        put(name, value="canary")
    command("kv", "put", f"secret/{ODD}", "value=canary")
    write("secret/destroy/leaked", versions=[1])
    call("DELETE", "secret/data/hidden")
    call("DELETE", "secret/metadata/trashed")
    write("sys/trash/restore/secret/revived")
    command("kv", "mv", "secret/renamed", "secret/other-name")
    write("plain/app", value="canary")
    call("DELETE", "sys/mounts/disabled")
    write("sys/remount", **{"from": "moved", "to": "elsewhere"})
    write("elsewhere/new", value="canary")
    call("DELETE", "sys/projects/shop/members/ann")
    write("sys/projects/orders")
    write("sys/projects/orders/members/ann", role="viewer")
    put("orders/prod/db", value="canary")
    write("sys/quotas/rate-limit/all", rate=10_000)


def audit_logs_are_whole() -> None:
    def anchored_nodes() -> set[str]:
        return {anchor["node"] for anchor in call("GET", "sys/audit-anchors")["data"]["anchors"] if anchor["device"] == "file"}

    eventually(lambda: len(anchored_nodes()) == len(NODES), "a node has saved no anchor")
    anchors = file("anchors.json", json.dumps(call("GET", "sys/audit-anchors")))
    for node in NODES:
        [log] = Path(node["data_dir"]).rglob("audit.log")
        command("audit", "verify", f"-anchors={anchors}", str(log))
    check("secret/destroy/leaked" in command("audit", "query", "secret/destroy/leaked"), "the lost request is not found")


def each_sees_only_their_own() -> None:
    def paths(rules: dict[str, list[str]]) -> set[str]:
        rules["sys/cluster/*"] = ["read", "sudo"]
        write("sys/policies/acl/operator", policy=json.dumps({"path": {path: {"capabilities": may} for path, may in rules.items()}}))
        token = write("auth/token/create", policies="operator")["client_token"]
        seen = json.loads(conclave("operator", "site", "lost", "-format=json", BAO_TOKEN=token))
        equal(seen["total"] + seen["hidden"], total, "shown and hidden changes")
        return {change["path"] for change in seen["changes"]}

    total = len(listed())
    equal(paths({}), set(), "without rights")
    equal(paths({"secret/metadata/orders/*": ["list"]}), {"secret/orders/prod/db"}, "for one folder")
    equal(paths({"elsewhere/*": ["list"]}), set(), "for a mount that has another path here")
    equal(paths({"elsewhere/*": ["list"], "moved/*": ["list"]}), {"elsewhere/new"}, "for both of its paths")
    equal(len(paths({"auth/token/accessors/": ["list", "sudo"], "sys/leaked": ["update", "sudo"]})), 1, "the issued token")


def pages_have_each_change_once() -> None:
    folder, rows, after = read("sys/cluster/lost")["folders"][0]["folder"], [], ""
    while after is not None:
        page = read(f"sys/cluster/lost/{folder}?limit=10&after={quote(after)}")
        rows, after = rows + page["changes"], page["next"]
    equal(rows, listed(), "the pages")


def secrets_are_back() -> None:
    expected = {"leaked?version=1": None, "hidden": None, "trashed": None, "renamed": None, "revived": "shared", "other-name": "shared",
                "both.lost": "canary", "orders/prod/db": "canary", quote(ODD): "canary"}
    equal({name: value(name) for name in expected}, expected, "the secrets")
    equal([read(path)["value"] for path in ("plain/app", "plain/app.lost", "moved/new")], ["shared", "canary", "canary"], "those without versions")
    command("trash", "restore", "secret/trashed")
    command("kv", "cp", "-overwrite", "secret/app.lost", "secret/app")
    for name, text in {"app": "canary", "new": "canary", "both": "azure", "trashed": "shared"}.items():
        all_apis_read(name, text)
    equal(["ann" in command("project", "member", "list", name) for name in ("orders", "shop")], [True, False], "the members")
    command("operator", "snapshot", "restore", "-only=auth/staff/users/bob", str(SAVED))
    write("auth/staff/users/bob/password", password="new")
    login("auth/staff/login/bob", password="new")


def main() -> None:
    prepare()
    token, earlier, agent = write("auth/token/create", policies="default")["client_token"], backup(), Run()
    agent.agent(f'template {{\ndestination = "out"\ncontents = {field("app", "value")}\n}}',
                variables=CONNECTION | {"VAULT_ADDR": f"{NODES[0]['api_addr']},{SECOND}"})

    def while_alone() -> None:
        agent.gets("out", "shared")
        all_apis_read("app", "shared")
        for writer, add_version in Clients().writers("both").items():
            add_version(writer)
        conclave("kv", "metadata", "delete", "secret/ended-here", node=1)

    with beyond_the_cut(while_alone):
        change_secrets()
        agent.gets("out", "canary")
        write("auth/token/revoke", token=token)
        write("auth/token/create", policies="default")
        write("sys/mounts/transit", type="transit")
        ciphertext = write("transit/encrypt/app", plaintext=PLAINTEXT)["ciphertext"]
        write("sys/auth/staff", type="userpass")
        write("auth/staff/users/bob", password="canary")
        later = backup()
    check("canary" not in str(listed()), "the list shows a value")
    audit_logs_are_whole()
    each_sees_only_their_own()
    pages_have_each_change_once()
    left = {change["path"] for change in follow_advice(TABLE) if change["class"] != "credential"}
    equal(left, LEFT, "what no command of the list has brought")
    secrets_are_back()
    agent.gets("out", "canary")
    check("has not seen what happened" in str(call("POST", f"{SNAPSHOT}-dry-run", later)), "a backup from beyond the cut passes for an earlier one")
    call("POST", SNAPSHOT, earlier)
    agent.gets("out", "shared")
    check(not attempt(lambda: read("auth/token/lookup-self", token)), "an earlier backup revives the token")
    equal(write("transit/decrypt/app", ciphertext=ciphertext)["plaintext"], PLAINTEXT, "the fetched key after a restore")
    check("promoted" in read("sys/hold")["reason"], "a restore ends the hold, or hides its reason")
    check("secret/new" in {change["path"] for change in listed()}, "what the restore has taken away is not listed again")
    TABLE.end()


if __name__ == "__main__":
    main()
