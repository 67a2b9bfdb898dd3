"""`-verify` finds each kind of difference, and takes no refusal for an answer. See `moving_stores.py`."""

import json
from collections.abc import Iterator

from basics import check, equal
from move import Move

MOUNTS = {"verify-kv": "kv-v2", "verify-plain": "kv", "verify-transit": "transit", "verify-pki": "pki", "verify-totp": "totp"}
ONLY = [f"-only={path}" for path in (*MOUNTS, "sys/policies/acl/verify")]


def steps(move: Move) -> Iterator[None]:
    old, here = move.old, move.here
    for path, kind in MOUNTS.items():
        old.mount(path, kind)
    for path in ("kv/data/a/b", "kv/data/a/b", "plain/changed", "plain/deleted"):
        old.write(f"verify-{path}", {"data": {"value": "canary-1"}})
    old.write("verify-transit/keys/cards", {"derived": True, "convergent_encryption": True})
    old.write("verify-transit/keys/signing", {"type": "ed25519"})
    issuer = old.write("verify-pki/root/generate/internal", {"common_name": "Root", "key_type": "ec", "ttl": "48h"})["issuer_id"]
    old.write("verify-pki/roles/any", {"allow_any_name": True, "key_type": "ec", "ttl": "1h"})
    serial = old.write("verify-pki/issue/any", {"common_name": "a.example"})["serial_number"]
    old.write("verify-totp/keys/code", {"key": "A" * 32, "period": 3600})
    old.policy("verify", {"sys/mounts": ["read"], "verify-plain/*": ["list"]})
    weak, revoked = (old.write("auth/token/create", {"policies": ["verify"]}) for _ in range(2))
    only = [*ONLY, *(f"-only=auth/token/accessors/{token['accessor']}" for token in (weak, revoked))]
    yield

    same = move.verify(*only)["counts"]["same"]
    counts = {"secrets": 3, "transit keys": 2, "issuers": 1, "TOTP keys": 1, "policies": 1, "tokens": 2}
    equal({kind: same.get(kind) for kind in counts}, counts, "what is the same")
    (old.folder / "weak").write_text(weak["client_token"])
    blind = move.verify("-only=verify-plain", "-only=verify-kv", f"-from-token-file={old.folder}/weak")
    equal((blind["counts"]["unknown"]["secrets"], blind["counts"]["same"]), (3, {"mounts": 2}), "without the right to read")
    yield

    here.write("verify-kv/destroy/a/b", {"versions": [1]})
    here.write("verify-plain/changed", {"data": {"value": "canary-2"}})
    old.delete("verify-plain/deleted")
    old.write("verify-transit/keys/new")
    for server in (old, here):
        server.write("verify-transit/keys/cards/rotate")
    old.write("verify-pki/revoke", {"serial_number": serial})
    old.write("verify-totp/keys/code", {"key": "B" * 32, "period": 3600, "digits": 8})
    here.policy("verify", {"sys/mounts": ["read"], "verify-plain/*": ["list"], "verify-kv/*": ["read"]})
    old.write("auth/token/revoke-accessor", {"accessor": revoked["accessor"]})
    found = move.verify(*only)
    expected = [
        "a/b: the value of version 1", "changed: its value", "deleted: it exists here", "keys/new: it is missing", "cards: version 2",
        f"{serial}: it differs in revocation_time", f"{issuer}: its CRL lacks {serial}", "code: its codes", "acl/verify: it differs",
        f"{weak['accessor']}: at verify-kv/any", f"{revoked['accessor']}: it exists here",
    ]
    missed = [words for words in expected if not any(words in line for line in found["different"])]
    equal((missed, len(found["different"])), ([], len(expected)), f"the differences in {found}")
    check("canary" not in json.dumps(found), "the report has a secret")
    equal(here.status("GET", "verify-transit/keys/new"), 404, "a missing key after it was compared")


def steps_of_deleted_issuers(move: Move) -> Iterator[None]:
    old = move.old
    only = ["-only=verify-roots", "-only=verify-ssh"]
    old.mount("verify-roots", "pki")
    old.mount("verify-ssh", "ssh")
    old.write("verify-ssh/config/ca", {"key_type": "ed25519"})
    for name in [] if old.is_vault else ["deleted", "renamed"]:
        old.write(f"verify-ssh/issuers/import/{name}", {"key_type": "ed25519", "generate_signing_key": True})
    for name, subject in [("kept", "Root"), ("namesake", "Root"), ("other", "Other")]:
        old.write("verify-roots/root/generate/internal", {"common_name": subject, "issuer_name": name, "key_type": "ec"})
        old.write(f"verify-roots/roles/{name}", {"issuer_ref": name, "allow_any_name": True, "key_type": "ec", "ttl": "1h"})
        serial = old.write(f"verify-roots/issue/{name}", {"common_name": "a.example"})["serial_number"]
        old.write("verify-roots/revoke", {"serial_number": serial})
    yield

    equal(move.verify(*only)["notes"], [], "the notes on issuers that have all come")
    deleted = ["verify-roots/issuer/namesake", "verify-roots/issuer/other"]
    expected = []
    if not old.is_vault:
        deleted.append("verify-ssh/issuer/deleted")
        old.write("verify-ssh/issuer/renamed", {"issuer_name": "new"})
        expected.append("it differs in issuer_name")
    for path in deleted:
        old.delete(path)
        expected.append("it exists here, and not on the other server")
    old.read("verify-roots/crl/rotate")
    equal(sorted(line.split(": ")[1] for line in move.verify(*only)["different"]), expected, "issuers that have changed there")
    yield

    found = move.verify(*only)
    equal(found["different"] + found["unknown"] + found["notes"], [], "issuers that are deleted on both servers")
