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
