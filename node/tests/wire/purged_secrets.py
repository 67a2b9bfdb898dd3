"""What was purged or destroyed comes back with no restore unasked, and neither a rollback nor a rename lifts a deny.

It restores backups, and so needs a cluster of its own.
"""

import json
import tempfile
from pathlib import Path
from typing import Any

from basics import check, equal
from plain_clouds import aws, azure
from team_calls import NODE, member, refused, run, send, write
from wire import TOKEN, conclave, request

# Each secret has its own path as its value in the backup. These commands then erase that value.
ERASURES = {
    "secret/trashed": ["kv metadata delete secret/trashed", "trash purge -yes secret/trashed"],
    "secret/skipped": ["kv metadata delete -purge -yes secret/skipped"],
    "secret/destroyed": ["kv destroy -versions=1 secret/destroyed"],
    "secret/moved": ["kv mv secret/moved secret/away", "kv metadata delete -purge -yes secret/away"],
    "secret/emigrant": ["kv mv secret/emigrant other/immigrant", "kv metadata delete other/immigrant", "trash purge -yes other/immigrant"],
    "secret/folder/one": ["kv metadata delete -r -purge -yes secret/folder"],
    "secret/was-in-trash": ["trash purge -yes secret/was-in-trash"],
    "secret/namesake": ["kv metadata delete -purge -yes secret/namesake", "kv put secret/namesake value=later"],
    "secret/aws-forced": [],
    "secret/aws-scheduled": [],
    "secret/azure": [],
    "plain/trashed": ["kv delete plain/trashed", "trash purge -yes plain/trashed"],
    "plain/skipped": ["kv delete -purge -yes plain/skipped"],
    "plain/moved": ["kv mv plain/moved plain/away", "kv delete -purge -yes plain/away"],
    "plain/replaced": ["kv put plain/replaced value=later", "trash purge -yes plain/replaced"],
    "plain/replaced-skipped": ["kv put plain/replaced-skipped value=later", "kv delete -purge -yes plain/replaced-skipped"],
    "plain/was-in-trash": ["trash purge -yes plain/was-in-trash"],
    "plain/namesake": ["kv delete -purge -yes plain/namesake", "kv put plain/namesake value=later"],
}
# These commands do not ask for that.
MISTAKES = {
    "secret/deleted": ["kv delete secret/deleted"],
    "secret/in-trash": ["kv metadata delete secret/in-trash"],
    "secret/overwritten": ["kv put secret/overwritten value=wrong"],
    "secret/renamed": ["kv mv secret/renamed secret/elsewhere"],
    "plain/in-trash": ["kv delete plain/in-trash"],
    "plain/overwritten": ["kv put plain/overwritten value=wrong", "kv put plain/overwritten value=worse"],
    "plain/renamed": ["kv mv plain/renamed plain/elsewhere"],
}
TRASHED_BEFORE = {"secret/was-in-trash": "kv metadata delete", "plain/was-in-trash": "kv delete"}


def put(path: str) -> None:
    mount, name = path.split("/", 1)
    if mount == "plain":
        send("POST", path, {"value": path})
    else:
        send("POST", f"{mount}/data/{name}", {"data": {"value": path}})


def purge(path: str) -> None:
    command = "kv metadata delete" if path.startswith("secret") else "kv delete"
    run(f"{command} -purge -yes {path}")


def value(path: str) -> Any:
    mount, name = path.split("/", 1)
    answer = request(NODE, "GET", f"/v1/{path}" if mount == "plain" else f"/v1/{mount}/data/{name}")
    check(answer.status in (200, 404), f"{path}: {answer.status} {answer.body!r}")
    if answer.status == 404:
        return None
    return (answer.json["data"] if mount == "plain" else answer.json["data"]["data"])["value"]


def readable(paths: Any) -> set[str]:
    """Those that have the value of the backup."""
    return {path for path in paths if value(path) == path}


def in_trash(paths: Any) -> set[str]:
    """Those whose value of the backup the trash gives back. It restores them to other paths."""
    found = set()
    for entry in send("GET", "sys/trash")["data"]["entries"]:
        if (path := entry["path"]) in paths:
            copy = f"{path.split('/')[0]}/from-trash-{entry['id']}"
            run(f"trash restore -id={entry['id']} -to={copy} {path}")
            found |= {path} if value(copy) == path else set()
    return found


def fill() -> None:
    for path in ERASURES | MISTAKES:
        put(path)
    for path, command in TRASHED_BEFORE.items():
        run(f"{command} {path}")


def erase() -> None:
    for lines in (ERASURES | MISTAKES).values():
        for line in lines:
            run(line)
    aws("DeleteSecret", SecretId="aws-forced", ForceDeleteWithoutRecovery=True)
    aws("DeleteSecret", SecretId="aws-scheduled")
    run("trash purge -yes secret/aws-scheduled")
    azure("DELETE", "/azure")
    answer = request(NODE, "DELETE", "/deletedsecrets/azure?api-version=7.4", token="", headers={"Authorization": f"Bearer {TOKEN}"})
    equal(answer.status, 204, f"Azure's purge: {answer.body!r}")
    equal(readable(ERASURES | MISTAKES), set(), "the values after the changes")


def parts_are_refused(backup: Path) -> None:
    for path in ERASURES.keys() - TRASHED_BEFORE.keys():
        answer = request(NODE, "POST", f"/v1/sys/storage/raft/snapshot-part/{path}?to={path}-copy", backup.read_bytes())
        check(answer.status == 400 and b"destroyed or purged" in answer.body, f"a copy of {path}: {answer.status} {answer.body!r}")
    for path, flag in ("secret/skipped", "-exact"), ("secret/azure", "-force"), ("plain/skipped", "-force"), ("plain/trashed", "-exact"):
        refused(f"operator snapshot restore -only={path} {backup}", "destroyed or purged")
        equal(value(path), None, f"{path} after the refusal")
        run(f"operator snapshot restore -only={path} -to={path}-asked {flag} {backup}")
        equal(value(f"{path}-asked"), path, f"{path} with {flag}")
    refused(f"operator snapshot restore -only=secret/folder {backup}", "destroyed or purged")
    for path in MISTAKES:
        run(f"operator snapshot restore -only={path} -to={path}-copy {backup}")
        equal(value(f"{path}-copy"), path, f"a copy of {path}")


def whole_restores(backup: Path) -> None:
    for attempt in "first", "second":
        run(f"operator snapshot restore {backup}")
        equal(readable(ERASURES) | in_trash(ERASURES), set(), f"the erased values after the {attempt} restore")
        equal(readable(MISTAKES), set(MISTAKES), f"the other values after the {attempt} restore")
        equal([value("plain/replaced"), value("plain/namesake")], ["later", "later"], "the successors of purged values without versions")
    run(f"operator snapshot restore -exact {backup}")
    equal(readable(ERASURES) | in_trash(TRASHED_BEFORE), set(ERASURES), "the erased values after an exact restore")


def namesakes_are_not_harmed(folder: Path) -> None:
    paths = "secret/reused", "plain/reused"
    for path in paths:
        put(path)
        purge(path)
        run(f"kv put {path} value=later")
    # Somebody has purged a secret, and then entered the same value again.
    for path in (same := ("secret/same", "plain/same")):
        put(path)
        purge(path)
        put(path)
    run(f"operator snapshot save {folder}/namesakes.snap")
    for path in *paths, *same:
        run(f"kv put {path} value=wrong")
    for path in *paths, *same:
        run(f"operator snapshot restore -only={path} -to={path}-copy {folder}/namesakes.snap")
    run(f"operator snapshot restore {folder}/namesakes.snap")
    equal([value(path) for path in (*paths, *same)], ["later", "later", *same], "the namesakes of purged secrets")


def an_undo_brings_nothing_erased_back(folder: Path) -> None:
    for path in (paths := [f"{mount}/undone-{how}" for mount in ("secret", "plain") for how in ("trashed", "skipped", "kept")]):
        put(path)
    put("secret/undone-destroyed")
    run(f"operator snapshot save {folder}/undone.snap")
    put("secret/present")
    run(f"operator snapshot restore {folder}/undone.snap")
    for mount, command in ("secret", "kv metadata delete"), ("plain", "kv delete"):
        run(f"{command} {mount}/undone-trashed")
        run(f"trash purge -yes {mount}/undone-trashed")
        run(f"{command} -purge -yes {mount}/undone-skipped")
        run(f"{command} {mount}/undone-kept")
    run("kv destroy -versions=1 secret/undone-destroyed")
    run("operator snapshot undo -yes")
    found = readable([*paths, "secret/undone-destroyed", "secret/present"]) | in_trash(paths)
    equal(found, {"secret/undone-kept", "plain/undone-kept", "secret/present"}, "the values after an undo")


def a_purged_secret_can_be_imported_again(folder: Path) -> None:
    made = "2024-01-02T03:04:05Z"
    history = {"metadata": {"created_time": made, "versions": {"1": {"created_time": made}}}, "data": {"1": {"value": "secret/imported"}}}
    send("POST", "secret/import/imported", history)
    run("kv metadata delete -purge -yes secret/imported")
    send("POST", "secret/import/imported", history)
    equal(value("secret/imported"), "secret/imported", "the value after the second import")

    run(f"operator snapshot save {folder}/imported.snap")
    run("kv metadata delete secret/imported")
    run(f"operator snapshot restore -only=secret/imported -to=secret/imported-copy {folder}/imported.snap")
    run(f"operator snapshot restore {folder}/imported.snap")
    equal(value("secret/imported"), "secret/imported", "the imported value after a mistake and a restore")


def a_purged_mount_needs_force(folder: Path) -> None:
    for mount in "gone", "binned":
        run(f"secrets enable -path={mount} kv-v2")
        put(f"{mount}/db")
    run(f"operator snapshot save {folder}/mounts.snap")
    run("secrets disable binned")
    run(f"operator snapshot restore {folder}/mounts.snap")
    equal(value("binned/db"), "binned/db", "a mount that was only in the trash")

    run("secrets disable gone")
    run("trash purge -yes gone/")
    put("secret/witness")
    check("needs -force" in conclave("operator", "snapshot", "restore", "-dry-run", "-format=json", f"{folder}/mounts.snap"), "the dry run tells")
    refused(f"operator snapshot restore {folder}/mounts.snap", "gone/ was deleted for good")
    equal([value("gone/db"), value("secret/witness")], [None, "secret/witness"], "after the refusal")
    run(f"operator snapshot restore -force {folder}/mounts.snap")
    equal([value("gone/db"), value("secret/witness")], ["gone/db", None], "after the forced restore")


def policy(name: str, path: str, capability: str) -> None:
    send("PUT", f"sys/policies/acl/{name}", {"policy": json.dumps({"path": {path: {"capabilities": [capability]}}})})


def a_rollback_drops_no_deny() -> None:
    user, password = "auth/userpass/users/ann", {"password": "a long password"}

    def status_for_ann() -> int:
        token = send("POST", "auth/userpass/login/ann", password)["auth"]["client_token"]
        return request(NODE, "GET", "/v1/secret/data/hr/pay", token=token).status

    run("auth enable userpass")
    put("secret/hr/pay")
    policy("reader", "secret/data/*", "read")
    policy("no-hr", "secret/data/hr/*", "deny")
    send("POST", user, {**password, "token_policies": "reader"})
    send("POST", user, {"token_policies": "reader,no-hr"})
    refused(f"history rollback -version=1 {user}", "-force")
    equal(status_for_ann(), 403, "her read after the refusal")
    run(f"history rollback -force -version=1 {user}")
    equal(status_for_ann(), 200, "her read after the forced rollback")


def a_deny_follows_a_renamed_project() -> None:
    run("project create shop")
    write("shop/dev/app", KEY="value")
    policy("no-shop", "sys/projects/shop/*", "deny")
    free = member("shop", "developer")
    member("shop", "maintainer")
    send("POST", "auth/userpass/users/shop-maintainer", {"token_policies": "no-shop"})
    denied = send("POST", "auth/userpass/login/shop-maintainer", {"password": "a long password"})["auth"]["client_token"]

    def statuses(project: str) -> list[int]:
        return [request(NODE, "GET", f"/v1/sys/projects/{project}/activity", token=token).status for token in (denied, free)]

    equal(statuses("shop"), [403, 200], "with and without the deny")
    run("project rename shop store")
    equal(statuses("store"), [403, 200], "under the new name")
    equal(statuses("shop")[0], 403, "under the old name")


def purges(folder: Path) -> None:
    run("secrets enable -path=plain kv-v1")
    run("secrets enable -path=other kv-v2")
    fill()
    run(f"operator snapshot save {folder}/all.snap")
    erase()
    parts_are_refused(folder / "all.snap")
    whole_restores(folder / "all.snap")


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        for part in purges, namesakes_are_not_harmed, an_undo_brings_nothing_erased_back, a_purged_secret_can_be_imported_again, a_purged_mount_needs_force:
            part(Path(name))
    a_rollback_drops_no_deny()
    a_deny_follows_a_renamed_project()


main()
