"""Secrets, mounts, policies and quotas in a move, and what a later, an older or an interrupted import does."""

import json
import os
from collections.abc import Iterator

import large_store
from basics import check, equal, eventually
from move import Move
from wire import NODES, environment

V1, V2 = "secrets-one", "secrets-two"
CASES = ("there", "gone", "both-stays", "here-stays", "deleted-stays", "used-stays")


def steps_of_secrets(move: Move) -> Iterator[None]:
    old, here = move.old, move.here
    old.mount(V1, "kv")
    old.mount(V2, "kv-v2", config={"max_lease_ttl": "48h"})
    old.write(f"{V2}/config", {"max_versions": 4})
    for number in range(1, 6):
        old.write(f"{V2}/data/a/history", {"data": {"n": number, "large": 10**30}})
    old.write(f"{V2}/delete/a/history", {"versions": [3]})
    old.write(f"{V2}/destroy/a/history", {"versions": [4]})
    old.write(f"{V2}/metadata/a/history", {"custom_metadata": {"owner": "ann"}, "cas_required": True})
    folders = ((V1, V1), (f"{V2}/data", f"{V2}/metadata"))
    for data, _ in folders:
        for name in CASES:
            old.write(f"{data}/{name}", {"data": {"from": "first"}})
    yield
    theirs, ours = (server.read(f"{V2}/metadata/a/history") for server in (old, here))
    for name in ("current_version", "custom_metadata", "cas_required"):
        equal(ours[name], theirs[name], name)
    states = [{number: (state["created_time"][:19], state["deletion_time"][:19], state["destroyed"])
               for number, state in metadata["versions"].items()} for metadata in (ours, theirs)]
    equal(*states, "the versions")
    equal((here.read(f"{V2}/config")["max_versions"], here.read(f"sys/mounts/{V2}/tune")["max_lease_ttl"]), (4, 172800), "the settings")
    for server in (old, here):
        server.write(f"{V2}/undelete/a/history", {"versions": [3]})
    equal(here.read(f"{V2}/data/a/history?version=3")["data"], {"n": 3, "large": 10**30}, "a version that was deleted there")
    old.write(f"sys/mounts/{V2}/tune", {"max_lease_ttl": "24h"})
    for data, metadata in folders:
        for name in ("there", "both-stays", "deleted-stays", "new"):
            old.write(f"{data}/{name}", {"data": {"from": "there"}})
        for name in ("both-stays", "here-stays", "used-stays"):
            here.write(f"{data}/{name}", {"data": {"from": "here"}})
        for server, name in ((old, "gone"), (old, "used-stays"), (here, "deleted-stays")):
            server.delete(f"{metadata}/{name}")
    yield
    for data, metadata in folders:
        values = {name: here.read(f"{data}/{name}")["data"]["from"] for name in here.keys(metadata) if name != "a/"}
        equal(values, {"there": "there", "new": "there", "both-stays": "here", "here-stays": "here", "used-stays": "here"}, data)
    equal(here.read(f"sys/mounts/{V2}/tune")["max_lease_ttl"], 86400, "a changed setting")
    move.left(f"{V2}/both-stays", "-overwrite")
    move.left(f"{V1}/used-stays", "gone there")
    here.write(f"sys/trash/restore/{V2}/gone")
    move.run(f"-snapshot={move.snapshot}", "-overwrite", f"-only={V1}")
    values = {name: here.read(f"{V1}/{name}")["data"]["from"] for name in here.keys(V1)}
    equal(values, {name: old.read(f"{V1}/{name}")["data"]["from"] for name in old.keys(V1)}, "after -overwrite -only")
    equal(here.read(f"{V2}/data/both-stays")["data"], {"from": "here"}, "a secret that was not selected")


def steps_of_configuration(move: Move) -> Iterator[None]:
    old, here, acl = move.old, move.here, "sys/policies/acl/secrets-"
    for name in CASES:
        old.policy(f"secrets-{name}", {"first": ["read"]})
    for name in ("used-stays", "only-here-stays"):
        here.policy(f"secrets-{name}", {"*": ["read"]})
    widened = [old.write("auth/token/create", {"policies": [f"secrets-{name}"]}) for name in ("used-stays", "only-here-stays")]
    for name in ("again", "quota"):
        old.mount(f"secrets-{name}", "kv")
    old.write("secrets-again/first", {"a": "b"})
    old.write("sys/quotas/rate-limit/secrets-first", {"path": "secrets-quota/", "rate": 5000, "interval": "2s"})
    old.write("sys/policies/password/secrets-a", {"policy": 'length = 8\nrule "charset" { charset = "a" }'})
    yield
    equal([here.status("GET", "auth/token/lookup-self", token=auth["client_token"]) for auth in widened], [403, 403], "tokens kept out")
    equal(here.read("sys/policies/password/secrets-a/generate")["password"], "a" * 8, "a password policy")
    equal(here.read("sys/quotas/rate-limit/secrets-first")["interval"], 2, "a quota")
    for name in ("there", "both-stays", "deleted-stays"):
        old.policy(f"secrets-{name}", {"there": ["read"]})
    for name in ("both-stays", "here-stays"):
        here.policy(f"secrets-{name}", {"here": ["read"]})
    here.delete(f"{acl}deleted-stays")
    for path in (f"{acl}gone", f"{acl}used-stays", "sys/mounts/secrets-again", "sys/quotas/rate-limit/secrets-first"):
        old.delete(path)
    old.mount("secrets-again", "kv")
    old.write("secrets-again/second", {"a": "b"})
    old.write("sys/quotas/rate-limit/secrets-second", {"path": "secrets-quota/", "rate": 5000})
    yield
    paths = {name: here.read(acl + name)["policy"].split('"')[1] for name in CASES if here.status("GET", acl + name) == 200}
    equal(paths, {"there": "there", "both-stays": "here", "here-stays": "here", "used-stays": "*"}, "the policies")
    equal(here.keys("secrets-again"), ["second"], "a mount that was disabled and enabled there")
    equal([name for name in here.keys("sys/quotas/rate-limit") if "secrets" in name], ["secrets-second"], "a renamed quota")


def steps_of_namespaces(move: Move) -> Iterator[None]:
    if move.old.is_vault:
        return
    move.old.write("sys/namespaces/secrets-stays")
    move.old.write("secrets-stays/sys/mounts/secrets-inner", {"type": "kv"})
    move.old.write("secrets-stays/secrets-inner/a", {"a": "b"})
    yield
    move.left("namespace secrets-stays/", "-namespace")
    move.run(f"-snapshot={move.snapshot}", "-namespace=secrets-stays", "-only=secrets-inner")
    yield
    equal(move.here.read("secrets-inner/a"), {"a": "b"}, "a namespace's secret, after another import of the root")


def steps_of_interruption(move: Move) -> Iterator[None]:
    yield
    yield
    here, mount, count, share = move.here, large_store.MOUNT, 300, [large_store.SHARE]
    first, later = move.old.folder / "first.large", move.old.folder / "later.large"
    large_store.write(first, count)
    large_store.write(later, count, is_later=True)
    here.mount(mount, "kv-v2")
    here.write(f"{mount}/data/own", {"data": {"a": "b"}})
    check("in use" in move.run(f"-snapshot={first}", shares=share, code=2).stderr, "a path in use is not named")
    equal(here.status("GET", f"sys/policies/acl/{mount}"), 404, "a policy after a refused import")
    here.delete(f"{mount}/metadata/own")
    # Wherever this hits the import, the result below must be the same.
    with large_store.start(os.environ["CONCLAVE"], first, environment(NODES[0])) as process:
        eventually(lambda: here.keys(f"{mount}/metadata"), "no secret arrives", 120)
        process.kill()
    equal(json.loads(move.run(f"-snapshot={later}", shares=share).stdout)["left"], [], "what was left")
    equal(len(here.keys(f"{mount}/metadata/team-0")), count - count // 100, "the number of secrets")
    statuses = [here.status("GET", f"{mount}/data/team-0/service-1", token=large_store.token_of(number)) for number in (0, 1, 200, 299)]
    equal(statuses, [403, 200, 403, 200], "revoked and valid tokens")
    check("later state" in move.run(f"-snapshot={first}", shares=share, code=2).stderr, "an older snapshot is not named")
