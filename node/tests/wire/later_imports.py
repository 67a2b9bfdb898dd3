"""Imports that follow changes here or a restore, and logins that change external groups. Usage: later_imports.py openbao|vault"""

import sys
import time

from basics import check, equal
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)
from directories import PASSWORD
from move import Move
from old_server import PROGRAMS, OldServer
from signer import public_key, sign
from wire import conclave


def holds_by_external_groups(move: Move) -> None:
    old = move.old
    here = move.here
    old.policy("bob's", {"old/*": ["deny"]})
    accessor = old.mount("auth/sso", "jwt")
    role = {"role_type": "jwt", "user_claim": "sub", "groups_claim": "groups", "bound_audiences": "us"}
    old.write("auth/sso/config", {"jwt_validation_pubkeys": public_key()})
    old.write("auth/sso/role/staff", role)
    group = old.write("identity/group", {"name": "held", "type": "external", "policies": ["bob's"]})["id"]
    old.write("identity/group-alias", {"name": "held", "canonical_id": group, "mount_accessor": accessor})

    def login(name: str, *groups: str) -> dict[str, str]:
        now = int(time.time())
        return {"role": "staff", "jwt": sign({"sub": name, "aud": "us", "groups": groups, "iat": now, "exp": now + 3600})}

    member = old.write("auth/sso/login", login("member", "held"), token="")["entity_id"]
    joiner = old.write("auth/sso/login", login("joiner"), token="")["entity_id"]
    move.bring()
    entities = here.keys("identity/entity/id")
    for name in ("joiner", "stranger"):
        check("held back" in here.send("POST", "auth/sso/login", login(name, "held"), token="").text, f"{name} is not held back")
    equal(here.read(f"identity/entity/id/{joiner}")["group_ids"], [group], "the groups after a refused login")
    equal(here.keys("identity/entity/id"), entities, "the entities after refused logins")

    here.policy("only-here", {"old/*": ["read"]})
    old.write(f"identity/entity/id/{member}", {"policies": ["only-here"]})
    old.write("auth/sso/role/new", role)
    move.report = move.bring()
    move.left("auth/sso/role", '"member"')
    equal(here.status("GET", "auth/sso/role/new"), 404, "a role at which somebody could end their hold")


def removals_before_a_restore(move: Move) -> None:
    old = move.old
    here = move.here
    backup = str(old.folder / "backup.snap")
    old.mount("auth/staff", "userpass")
    old.mount("ssh", "ssh")
    key = Ed25519PrivateKey.generate()
    private = key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()).decode()
    public = key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()
    items = {
        "auth/staff/users/returns": {"password": PASSWORD},
        "ssh/config/ca": {"private_key": private, "public_key": public},
    }
    old.write("auth/staff/users/dismissed", {"password": PASSWORD})
    for path, body in items.items():
        old.write(path, body)
    move.bring()
    conclave("operator", "snapshot", "save", backup)
    here.delete("auth/staff/users/dismissed")
    for path in items:
        old.delete(path)
    move.bring()
    conclave("operator", "snapshot", "restore", backup)
    for path, body in items.items():
        old.write(path, body)
    move.bring()
    equal([here.status("GET", path) for path in items], [200, 200], "what an import had removed before a restore")
    here.delete("auth/staff/users/returns")
    move.bring()
    equal(here.keys("auth/staff/users"), [], "users that an operator has deleted")


def dry_runs_with_clashes(move: Move) -> None:
    move.old.mount("clash", "kv")
    move.old.write("clash/edited", {"from": "there"})
    move.old.write("clash/deleted", {"from": "there"})
    move.bring("-only=clash")
    move.here.delete("clash/deleted")
    for name in ("edited", "created"):
        move.here.write(f"clash/{name}", {"from": "here"})
    for name in ("edited", "created", "deleted", "new"):
        move.old.write(f"clash/{name}", {"from": "there, later"})
    for flags, clashes in ((["-only=clash"], 2), (["-only=clash", "-overwrite"], 0)):
        before = {name: move.here.read(f"clash/{name}") for name in move.here.keys("clash")}
        dry = move.bring(*flags, "-dry-run")
        equal({name: move.here.read(f"clash/{name}") for name in move.here.keys("clash")}, before, "secrets after a dry run")
        real = move.bring(*flags)
        equal(len(real["left"]), clashes, f"the clashes in {real['left']}")
        equal((dry["left"], dry["keys"]), (real["left"], real["keys"]), f"the dry run with {flags}")


def dry_runs_after_changes_on_both_sides(move: Move) -> None:
    old = move.old
    old.mount("auth/apps", "approle")
    old.mount("keys", "transit")
    old.write("keys/keys/both", {})
    for name in ("gone", "lowered"):
        old.write(f"auth/apps/role/{name}", {"token_policies": "admin"})
    move.bring()
    old.write("auth/apps/role/lowered", {"token_policies": "reader"})
    move.run(f"-from={old.address}", "-only=auth/apps", "-overwrite")
    equal(move.here.read("auth/apps/role/lowered")["token_policies"], ["reader"], "a role that was overwritten")

    old.delete("auth/apps/role/gone")
    old.delete("clash/new")
    move.here.write("clash/new", {"from": "here"})
    for server in (old, move.here):
        server.write("identity/group", {"name": "both"})
        server.write("keys/keys/both/rotate", {})
    dry = move.bring("-dry-run")
    move.report = move.bring()
    for words in ("has this name here", "has other versions here", "-overwrite deletes it"):
        move.left(words)
    equal(set(dry["left"]) ^ set(move.report["left"]), set(), "what only one of dry run and import leaves behind")
    move.here.delete("identity/group/name/both")


def main(name: str) -> None:
    move = Move(OldServer(name))
    dry_runs_with_clashes(move)
    dry_runs_after_changes_on_both_sides(move)
    removals_before_a_restore(move)
    holds_by_external_groups(move)


if PROGRAMS[sys.argv[1]]:
    main(sys.argv[1])
else:
    print("SKIPPED: `make test-all` installs Vault from conda-forge, and has not done so here")
