"""A command that has checked nothing, or only a part, does not say "none" or "intact". It needs three nodes, and removes one."""

import json
import tempfile
from datetime import UTC, datetime
from pathlib import Path

from basics import equal, eventually
from team_dev import ADMIN, PROGRAM, Person, api
from wire import NODES, request

QUERY = "conclave audit query secret/unread"
ENABLE = "conclave audit enable file file_path=audit.log"


def mistyped_names(admin: Person) -> None:
    api("secret/data/shop/db", data={"password": "a"})
    for search in ("search nothing ", "report -older-than=9d ", "find-value -path="):
        admin.sh(f"echo b | conclave kv {search}secret/shop")
        admin.sh(f"echo b | conclave kv {search}secret/shpo", "has no secret", code=2)
    api("auth/token/roles/idle")
    admin.sh("conclave token revoke -role=idle", "Nothing was revoked")
    admin.sh("conclave token revoke -role=idel", "no user, role or entity", code=2)


def names_whose_work_is_done(admin: Person) -> None:
    """A cleanup can be run twice, and an empty folder is no mistake."""
    admin.sh("conclave auth enable userpass")
    for user in ("cy", "di", "ed", "flo"):
        api(f"auth/userpass/users/{user}", password="long enough")
    entity_id = api("auth/userpass/login/cy", password="long enough")["auth"]["entity_id"]
    api(f"identity/entity/id/{entity_id}", name="Cyrus")
    api("auth/userpass/login/di", password="long enough")
    admin.sh("conclave token revoke -user=di; conclave delete auth/userpass/users/di; conclave trash purge -yes auth/userpass/users/di")
    admin.sh("conclave identity offboard -yes cy; conclave identity offboard -yes flo")
    admin.sh("conclave delete auth/userpass/users/ed; conclave delete auth/token/roles/idle")
    for selection in ("-user=cy", "-entity=Cyrus", "-user=di", "-user=Ed", "-user=flo", "-role=idle"):
        admin.sh(f"conclave token revoke {selection}", "Nothing was revoked", "No token matches")
    for selection in ("-user=cz", "-entity=Cyril"):
        admin.sh(f"conclave token revoke {selection}", code=2)

    api("secret/data/emptied/db", data={"password": "a"})
    admin.sh("conclave project create blog; conclave kv metadata delete secret/emptied/db")
    for search in ("search nothing ", "report ", "find-value -path="):
        for folder in ("blog", "blog/dev/", "emptied"):
            admin.sh(f"echo b | conclave kv {search}secret/{folder}", "has no secret")
        for folder in ("blog/dve", "emptie"):
            admin.sh(f"echo b | conclave kv {search}secret/{folder}", "Check the path", code=2)


def globs_of_token_roles(admin: Person) -> None:
    for name, capability in (("ci-read", "read"), ("ci-deny", "deny"), ("ci-barred", "delete")):
        api(f"sys/policies/acl/{name}", policy=f'path "secret/data/shop/*" {{ capabilities = ["{capability}"] }}')
    api("auth/token/roles/ci", allowed_policies_glob="ci-*", disallowed_policies="ci-barred")
    rows = json.loads(admin.sh("conclave access who -format=json secret/shop/db", "Batch tokens"))["principals"]
    equal([verb for row in rows if row["name"] == "ci" for verb in row["may"]], ["read"], "what the role's tokens may do")


def audit_files(admin: Person) -> None:
    admin.sh(f"{ENABLE}; {QUERY} -since=7d", "No such requests", "earlier requests are unknown")
    admin.sh(f"{QUERY} -by=nobody", "is unknown", code=2)
    admin.sh("touch empty; conclave audit verify empty", "Nothing was verified", code=2)
    admin.sh(f"conclave audit verify -anchors=empty {NODES[0]['data_dir']}/audit/audit.log", "no anchor", code=2)
    admin.sh(f"{QUERY} empty", "are empty", code=1)
    admin.sh(f"echo text > other; {QUERY} other", "incomplete", code=2)


def times_without_a_device(admin: Person) -> str:
    """The built-in file stands in for a disabled one. Returns a time after the last change of the devices."""
    admin.sh(f"conclave audit enable -path=second file file_path=second.log; conclave audit disable second; {QUERY}", "No such requests")
    for enable in (ENABLE, "conclave audit enable -path=third file file_path=third.log"):
        admin.sh("conclave audit disable file")
        during = datetime.now(UTC).isoformat()
        admin.sh(f"{enable}; {QUERY} -since={during}", "No such requests")
    after = datetime.now(UTC).isoformat()
    admin.sh(f"{QUERY} -since={after}", "No such requests")
    return after


def a_removed_node(admin: Person, since: str) -> None:
    node = NODES[2]

    def has_anchor() -> bool:
        return any(anchor["node"] == node["id"] for anchor in request(node["api_addr"], "GET", "/v1/sys/audit-anchors").json["data"]["anchors"])

    eventually(has_anchor, "the node saves an anchor")
    admin.sh(f"conclave operator raft remove-peer {node['id']}; {QUERY} -since={since}", f"{node['id']}: the node was removed", code=2)
    admin.sh(f"{QUERY} -since=2200-01-01", "No such requests")


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        Path(name, "conclave").symlink_to(PROGRAM)
        Path(name, "admin/code").mkdir(parents=True)
        admin = Person(Path(name, "admin"), ADMIN | {"CONCLAVE_ADDR": NODES[0]["api_addr"]})
        mistyped_names(admin)
        names_whose_work_is_done(admin)
        globs_of_token_roles(admin)
        audit_files(admin)
        a_removed_node(admin, times_without_a_device(admin))


if __name__ == "__main__":
    main()
