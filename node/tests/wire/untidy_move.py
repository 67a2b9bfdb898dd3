"""Rehearses the move of a server with stale and odd records, and then makes it. Usage: untidy_move.py openbao|vault"""

import contextlib
import http.server
import json
import os
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

from basics import check, equal, eventually
from directories import PASSWORD, Slapd
from move import Move
from old_server import PROGRAMS, OldServer
from signer import Signer

CANARY = "canary-of-a-secret"


def fill_logins(old: OldServer) -> list[str]:
    """Returns the paths at which Ann logs in."""
    old.policy("readonly", {"old/*": ["read"]})
    accessor = old.mount("auth/userpass", "userpass")
    old.write("auth/token/roles/periodic", {"period": "1h"})
    for name in ("ann", "deleted", "disabled"):
        old.write(f"auth/userpass/users/{name}", {"password": PASSWORD, "policies": "readonly,prod jenkins"})
        entity = old.write("identity/entity", {"name": name, "policies": ["ReadOnly", '"quoted"']})["id"]
        old.write("identity/entity-alias", {"name": name, "canonical_id": entity, "mount_accessor": accessor})
        old.write(f"auth/userpass/login/{name}", {"password": PASSWORD}, token="")
    old.delete("identity/entity/name/deleted")
    old.write("identity/entity/name/disabled", {"disabled": True})
    if not old.is_vault:
        return ["auth/userpass/login/ann"]
    old.mount("auth/ldap", "ldap")
    old.write("auth/ldap/config", Slapd().settings)
    old.write("auth/ldap/groups/developers", {"policies": "readonly"})
    old.write("auth/ldap/users/former", {"policies": "prod jenkins"})
    return ["auth/userpass/login/ann", "auth/ldap/login/ann"]


def fill_engines(old: OldServer) -> None:
    old.mount("secret", "kv-v2", description="ours")
    old.mount("old", "generic")
    old.write("old/a", {"a": CANARY})
    old.write("sys/mounts/old/tune", {"options": {"version": "2"}})
    eventually(lambda: old.status("GET", "old/data/a") == 200, "the mount gets no versions")
    old.mount("plain", "kv")
    old.write("plain/a", {"a": CANARY})
    old.mount("transit", "transit")
    old.write("transit/keys/k", {"auto_rotate_period": "720h"})
    old.mount("pki", "pki")
    old.write("pki/root/generate/internal", {"common_name": "Old", "issuer_name": "old", "key_type": "ec"})
    key = old.write("pki/root/rotate/internal", {"common_name": "New", "issuer_name": "next", "key_type": "ec"})["key_id"]
    csr = old.write("pki/intermediate/cross-sign", {"common_name": "New", "key_ref": key})["csr"]
    crossed = old.write("pki/issuer/old/sign-intermediate", {"csr": csr, "common_name": "New", "ttl": "48h"})
    old.write("pki/intermediate/set-signed", {"certificate": crossed["certificate"]})
    old.write("pki/root/replace", {"default": "next"})
    old.write("pki/roles/web", {"allow_any_name": True, "key_type": "ec", "key_bits": 384, "ttl": "1h"})


def rehearse(move: Move, snapshot: Path, code: int) -> dict[str, Any]:
    done = move.run("-rehearse", f"-snapshot={snapshot}", f"-from={move.old.address}", code=code)
    check(CANARY not in done.stdout + done.stderr, "a rehearsal prints a secret")
    equal(list(move.old.folder.glob("conclave-rehearsal-*")), [], "what a rehearsal leaves")
    return json.loads(done.stdout)


def verdicts(move: Move) -> Path:
    old = move.old
    old.policy("bob's", {"old/*": ["deny"]})
    old.write("auth/userpass/users/bob", {"password": PASSWORD, "policies": "readonly,bob's"})
    blockers = rehearse(move, old.snapshot(), 2)["blockers"]
    check(any(one["items"] == ["auth/userpass/users/bob"] and "bob's" in one["cause"] for one in blockers), f"the cause: {blockers}")
    old.delete("sys/policies/acl/bob's")
    # What changes in the last seconds before a snapshot may count as later.
    time.sleep(6)
    snapshot = old.snapshot()
    old.write("old/data/a", {"data": {"a": CANARY, "b": "later"}})
    old.write("auth/userpass/login/bob", {"password": PASSWORD}, token="")
    old.write("pki/issue/web", {"common_name": "later"})
    check(rehearse(move, snapshot, 0)["compared"]["same"]["issuers"] == 3, "the issuers are not compared")
    old.write("plain/a", {"a": "changed without a trace"})
    equal([one["items"] for one in rehearse(move, snapshot, 2)["blockers"]], [["plain/a"]], "a difference that nothing explains")
    return snapshot


def the_node_ends_with_a_killed_rehearsal(old: OldServer, snapshot: Path) -> None:
    def node_runs() -> bool:
        for line in Path("/proc").glob("[0-9]*/cmdline"):
            with contextlib.suppress(OSError):
                if bytes(old.folder / "conclave-rehearsal-") in line.read_bytes():
                    return True
        return False

    words = [os.environ["CONCLAVE"], "import", "vault", "-rehearse", f"-snapshot={snapshot}", f"-from={old.address}"]
    with subprocess.Popen(words, env=os.environ | {"CONCLAVE_FROM_TOKEN": old.token}, stdin=subprocess.PIPE, text=True) as command:
        print(*old.shares, sep="\n", file=command.stdin, flush=True)
        eventually(node_runs, "no node starts")
        command.kill()
    eventually(lambda: not node_runs(), "the node runs on")


def after_the_import(move: Move, logins: list[str]) -> None:
    old, here = move.old, move.here
    check("quoted" in str(move.bring()["notes"]), "a replaced policy name has no note")
    verified = move.verify()
    equal(verified["different"] + verified["unknown"], [], "what -verify finds")
    for path in logins:
        token = here.write(path, {"password": PASSWORD}, token="")["client_token"]
        equal(here.read("old/data/a", token=token)["data"]["a"], CANARY, path)
    equal(here.read("sys/mounts/secret")["description"], "ours", "a mount that was taken over")
    theirs, ours = (server.write("pki/issue/web", {"common_name": "a"})["ca_chain"] for server in (old, here))
    equal((len(ours), ours), (3, theirs), "a cross-signed chain")

    here.write("transit/keys/k/config", {"auto_rotate_period": 0})
    for _ in range(2):
        old.write("transit/keys/k/rotate")
        ciphertext = old.write("transit/encrypt/k", {"plaintext": "YQ=="})["ciphertext"]
        move.bring()
        equal(here.write("transit/decrypt/k", {"ciphertext": ciphertext})["plaintext"], "YQ==", "a new version's ciphertext")
    equal(here.read("transit/keys/k")["auto_rotate_period"], 0, "the setting that was changed here")

    for server in (old, here):
        server.write("transit/keys/k/config", {"deletion_allowed": True})
    old.delete("transit/keys/k")
    old.write("transit/keys/k")
    check("delete the key here" in str(move.bring()["left"]), "a key that was made anew has no remedy")
    here.delete("transit/keys/k")
    report = move.bring("-overwrite", "-only=transit/keys/k")
    ciphertext = old.write("transit/encrypt/k", {"plaintext": "YQ=="})["ciphertext"]
    equal(here.status("POST", "transit/decrypt/k", {"ciphertext": ciphertext}), 200, f"the new key after {report['left']}")


def from_the_running_server(move: Move) -> None:
    old = move.old
    old.policy("bob's", {"old/*": ["deny"]})
    accessor = old.mount("auth/apps", "approle")
    for name, policy in [("fine", '"quoted"'), ("restricted", "bob's")]:
        old.write(f"auth/apps/role/{name}", {"role_id": name, "bind_secret_id": False, "token_bound_cidrs": "127.0.0.1"})
        entity = old.write("identity/entity", {"name": name, "policies": [policy]})["id"]
        old.write("identity/entity-alias", {"name": name, "canonical_id": entity, "mount_accessor": accessor})
    report = move.run(f"-from={old.address}").stdout
    fine, restricted = (move.here.send("POST", "auth/apps/login", {"role_id": name}, token="") for name in ("fine", "restricted"))
    check(fine.ok and "held back" in restricted.text, f"{fine.status_code} {restricted.status_code} after {report}")
    check("identity/entity/" in str([one for one in move.here.read("sys/doctor")["findings"] if one["code"] == "held-back"]), "doctor's finding")

    old.write("identity/entity/name/fine", {"policies": ["bob's"]})
    report = move.run(f"-from={old.address}").stdout
    check("name/fine: its people lack a restriction" in report, f"an entity that was here before: {report}")
    report = move.run(f"-from={old.address}", "-overwrite").stdout
    refused = move.here.send("POST", "auth/apps/login", {"role_id": "fine"}, token="")
    check("name/fine: its people are held back" in report and "held back" in refused.text, f"after the advice: {report}")


def a_dry_run_of_the_running_server(move: Move) -> None:
    old = move.old
    for name in ("first", "two\nlines", "last"):
        old.write("identity/entity", {"name": name})
    old.write("plain/back%5Cslash", {"a": "b"})
    old.write("transit/keys/free", {"exportable": True, "allow_plaintext_backup": True})
    old.mount("auth/jwt", "jwt")
    with Signer() as signer:
        old.write("auth/jwt/config", {"oidc_discovery_url": signer.url})
        dry = json.loads(move.run(f"-from={old.address}", "-dry-run").stdout)
        equal(old.read("transit/keys/free").get("backup_info"), None, "what a dry run has recorded in a key")
        real = json.loads(move.run(f"-from={old.address}").stdout)
    equal(set(dry["left"]) ^ set(real["left"]), set(), "what only one of dry run and import leaves behind")
    untried = [line.split(":")[0] for line in dry["notes"] if "was not tried" in line]
    equal(untried, ["auth/jwt/config", "transit/keys/free"], "what a dry run cannot try")


def an_import_that_stops_early(move: Move) -> None:
    class FailsAtPolicies(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            answer = move.old.send("GET", self.path.removeprefix("/v1/"))
            self.send_response(500 if "sys/policies/password" in self.path else answer.status_code)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(answer.content)

        def log_message(self, *_: object) -> None:
            pass

    move.old.write("identity/entity/name/first", {"policies": ["bob's"]})
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), FailsAtPolicies) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        said = move.run(f"-from=http://127.0.0.1:{proxy.server_port}", code=2).stderr
        proxy.shutdown()
    check("stopped early" in said and "name/first: its people lack a restriction" in said, f"the report until then: {said}")


def main(name: str) -> None:
    move = Move(OldServer(name))
    os.environ["TMPDIR"] = str(move.old.folder)
    logins = fill_logins(move.old)
    fill_engines(move.old)
    the_node_ends_with_a_killed_rehearsal(move.old, verdicts(move))
    after_the_import(move, logins)
    from_the_running_server(move)
    a_dry_run_of_the_running_server(move)
    an_import_that_stops_early(move)


if PROGRAMS[sys.argv[1]]:
    main(sys.argv[1])
else:
    print("SKIPPED: `make test-all` installs Vault from conda-forge, and has not done so here")
