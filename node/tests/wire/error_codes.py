"""Provokes errors at every node, so also through a follower, and checks their codes. No name in a message may change its code."""

import time
from typing import Any
from urllib.parse import quote

from signer import public_key, sign
from wire import NODES, TOKEN, check, equal, request

# Names of secrets, each with a phrase from the message of an error that has a code of its own.
NAMES = ["it does not exist", "use -force", "check-and-set parameter required", "slow_down", "batch tokens cannot", "invalid token"]


def ask(method: str, path: str, body: object = None) -> Any:
    answer = request(NODES[0]["api_addr"], method, f"/v1/{path}", body)
    check(answer.status < 300 and "X-Conclave-Error" not in answer.headers, f"{method} {path}: {answer.body!r}")
    return answer.json if answer.body else None


def token(**fields: object) -> str:
    return ask("POST", "auth/token/create", {"policies": ["codes"], **fields})["auth"]["client_token"]


def prepare() -> None:
    ask("POST", "sys/policies/acl/codes", {"policy": 'path "codes/data/referrer" { capabilities = ["read"] }'})
    ask("POST", "sys/mounts/codes", {"type": "kv", "options": {"version": "2"}})
    for name in ("a", "deleted", "strict", "source", *NAMES):
        ask("POST", f"codes/data/{quote(name)}", {"data": {"key": "value"}})
    for name, target in (("referrer", "a"), ("broken", "deleted")):
        ask("POST", f"codes/data/{name}", {"data": {"key": "${codes/" + target + "#key}"}, "options": {"references": True}})
    request(NODES[0]["api_addr"], "DELETE", "/v1/codes/data/deleted", headers={"X-Conclave-Force": "true"})
    ask("POST", "codes/metadata/strict", {"cas_required": True})
    ask("POST", "sys/mounts/codes-pki", {"type": "pki"})
    ask("POST", "sys/mounts/codes-transit", {"type": "transit"})
    ask("POST", "sys/auth/codes", {"type": "jwt"})
    ask("POST", "auth/codes/config", {"jwt_validation_pubkeys": [public_key()]})
    ask("POST", "auth/codes/role/a", {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "vault"})


def check_names(address: str, reader: str) -> None:
    """An error that repeats a secret's name has the same code as with any other name."""
    for name in NAMES:
        for code, method, path, body, sent in [
            ("invalid", "POST", "sys/secrets/move/codes/source", {"to": f"codes/{name}"}, TOKEN),
            ("invalid", "POST", f"sys/secrets/copy/codes/none/{quote(name)}", {"to": "codes/copy"}, TOKEN),
            ("denied", "GET", f"sys/internal/ui/mounts/no-mount/{quote(name)}", None, reader),
        ]:
            answer = request(address, method, f"/v1/{path}", body, sent)
            check(name.encode() in answer.body, f"{path} repeats the name {name!r}: {answer.body!r}")
            equal(answer.headers.get("X-Conclave-Error"), code, f"the code of {answer.body!r} at {address}")


def main() -> None:
    prepare()
    reader, batch = token(), token(type="batch")
    jwt = sign({"sub": "a", "aud": "other", "iat": int(time.time()), "exp": int(time.time()) + 3600})
    rows = [
        ("not_found", "GET", "codes/data/none", None, TOKEN),
        ("not_found", "GET", "codes/data/deleted", None, TOKEN),
        ("not_found", "LIST", "codes/metadata/none", None, TOKEN),
        ("no_route", "GET", "no-mount/a", None, TOKEN),
        ("no_token", "GET", "codes/data/a", None, None),
        ("invalid_token", "POST", "codes/data/a", {}, "s.unknown"),
        ("not_allowed", "POST", "codes/data/a", {}, reader),
        ("denied", "GET", "sys/internal/ui/mounts/invalid%20token", None, reader),
        ("reference_denied", "GET", "codes/data/referrer", None, reader),
        ("unknown_token", "POST", "auth/token/lookup", {"token": "s.unknown"}, TOKEN),
        ("invalid", "POST", "codes/data/a", "{", TOKEN),
        ("unsupported", "DELETE", "sys/leader", None, TOKEN),
        ("cas_mismatch", "POST", "codes/data/a", {"data": {}, "options": {"cas": 7}}, TOKEN),
        ("cas_mismatch", "POST", "sys/policies/acl/codes", {"policy": "#", "cas": 7}, TOKEN),
        ("cas_required", "POST", "codes/data/strict", {"data": {}}, TOKEN),
        ("broken_reference", "GET", "codes/data/broken", None, TOKEN),
        ("invalid_metadata", "POST", "codes/metadata/a", {"custom_metadata": {"a": "b" * 600}}, TOKEN),
        ("batch_token", "POST", "auth/token/revoke-self", {}, batch),
        ("invalid_audience", "POST", "auth/codes/login", {"role": "a", "jwt": jwt}, None),
        ("unknown_item", "POST", "sys/leases/lookup", {"lease_id": "codes/a/b"}, TOKEN),
        ("unknown_item", "POST", "auth/token/lookup-accessor", {"accessor": "unknown"}, TOKEN),
        ("unknown_item", "GET", "sys/access/of/nobody", None, TOKEN),
        ("unknown_item", "POST", "codes-transit/keys/none/rotate", {}, TOKEN),
        ("unknown_item", "GET", "sys/mounts/none/tune", None, TOKEN),
        ("unknown_item", "POST", "codes/data/deleted", {"data": {}, "options": {"cas": 1, "from_version": 1}}, TOKEN),
        ("unresolved", "GET", "codes-pki/issuer/none", None, TOKEN),
    ]
    for node in NODES:
        address = node["api_addr"]
        answers = [(row, request(address, row[1], f"/v1/{row[2]}", *row[3:])) for row in rows]
        wrong = [(*row[:3], answer.headers.get("X-Conclave-Error"), answer.body) for row, answer in answers if answer.headers.get("X-Conclave-Error") != row[0]]
        equal(wrong, [], f"errors with another code at {address}")
        check_names(address, reader)

        # The agent's cache tells these denials apart also at the route for AWS's clients.
        for code, sent in (("no_token", None), ("invalid_token", "s.unknown"), ("not_allowed", reader)):
            answer = request(address, "GET", "/secretsmanager/get?mount=codes&SecretId=a", None, sent)
            equal(answer.headers.get("X-Conclave-Error"), code, f"the code of {answer.body!r} at {address}")

        check("X-Conclave-Error" not in request(address, "GET", "/v1/sys/health").headers, "the health of a follower is no error")


main()
