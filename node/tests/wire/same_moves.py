"""Moves auth mounts in OpenBao and in Conclave, and compares which tokens stay valid and where settings are found afterwards.

Requests, names in answers and comparisons are those of same_identity.py.
"""

import time

from same_identity import CLIENT_TOKEN, Server, compare
from wire import NODES, bao, bao_json, check, request

MOVE, LIMITS = "/v1/sys/remount", "/v1/sys/quotas/rate-limit"
SELF = "/v1/auth/token/lookup-self"
HERE = {"bind_secret_id": False, "secret_id_bound_cidrs": "127.0.0.1/32", "token_ttl": "1h"}
ALL = {"policy": 'path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }'}


def move(source, target):
    return ("POST", MOVE, {"from": source, "to": target})


STEPS = [
    ("PUT", "/v1/sys/policies/acl/all", ALL),
    ("POST", "/v1/sys/auth/mv-up", {"type": "userpass", "config": {"default_lease_ttl": "768h"}}), ("POST", "/v1/sys/auth/mv-ap", {"type": "approle"}), ("POST", "/v1/sys/mounts/mv-kv", {"type": "kv"}),
    ("POST", "/v1/auth/mv-up/users/ann", {"password": "x", "token_policies": "all"}),
    ("POST", "/v1/auth/mv-up/users/bea", {"password": "x", "token_type": "batch", "token_ttl": "5m"}),
    ("POST", "/v1/auth/mv-ap/role/r", {**HERE, "role_id": "moving"}),
    # Moves that are refused.
    *(move(source, target) for source, target in [
        ("auth/mv-up", "x"), ("auth/mv-up", "auth/token"), ("auth/mv-up", "auth/token/x"), ("auth/mv-up", "auth/mv-up"), ("auth/mv-up", "auth/mv-up/x"),
        ("auth/mv-up", "auth/mv-ap"), ("auth/mv-up", "auth/"), ("auth/", "auth/x"), ("auth/token", "auth/x"), ("auth/token", "x"), ("auth/token/x", "auth/y"),
        ("auth/none", "auth/x"), ("auth/none", "x"), ("auth/none", "sys/x"), ("none", "auth/x"), ("mv-kv", "auth/x"),
    ]),
    # Tokens that the mount has issued end, with all tokens that were created by them.
    ("POST", "/v1/auth/mv-up/login/ann", {"password": "x"}, {"a1": CLIENT_TOKEN}), ("POST", "/v1/auth/token/create", {"ttl": "1h"}, {"a2": CLIENT_TOKEN}, "{a1}"),
    ("POST", "/v1/auth/token/create-orphan", {"ttl": "1h"}, {"a3": CLIENT_TOKEN}, "{a1}"), ("POST", "/v1/auth/mv-up/login/bea", {"password": "x"}, {"b1": CLIENT_TOKEN}),
    ("POST", "/v1/auth/mv-ap/login", {"role_id": "moving"}, {"r1": CLIENT_TOKEN}),
    *(("POST", f"{LIMITS}/{name}", {"rate": 1000, "path": path, **more}) for name, path, more in [
        ("mv-1", "auth/mv-ap", {}), ("mv-2", "auth/mv-ap/login", {}), ("mv-3", "auth/mv-ap", {"role": "r"}), ("mv-4", "auth/mv-ap/log*", {}), ("mv-5", "mv-kv/a", {}),
    ]),
    move("auth/mv-up", "auth/mv/er/up/"), move("auth/mv-ap", "auth/mv/er/ap"), move("mv-kv", "mv/kv"),
    *(("GET", SELF, None, {}, f"{{{name}}}") for name in ("a1", "a2", "a3", "b1", "r1")),
    ("LIST", "/v1/sys/leases/lookup/auth/mv-up/login/ann"), ("GET", "/v1/sys/auth/mv-up"), ("GET", "/v1/sys/auth/mv/er/up"),
    *(("GET", f"{LIMITS}/mv-{number}") for number in range(1, 6)),
    # The mount answers at its new path, with all of its data.
    ("LIST", "/v1/auth/mv/er/up/users"), ("POST", "/v1/auth/mv/er/up/login/ann", {"password": "x"}, {"a4": CLIENT_TOKEN}), ("GET", SELF, None, {}, "{a4}"),
    ("POST", "/v1/auth/token/renew-self", {}, {}, "{a4}"), ("POST", "/v1/auth/mv/er/ap/login", {"role_id": "moving"}, {"r2": CLIENT_TOKEN}), ("GET", SELF, None, {}, "{r2}"),
    move("auth/mv/er/up", "auth/mv-up"), ("GET", SELF, None, {}, "{a4}"), ("GET", SELF, None, {}, "{a1}"), ("GET", SELF, None, {}, "{r2}"),
    ("POST", "/v1/auth/mv-up/login/ann", {"password": "x"}),
    *(("DELETE", f"{LIMITS}/mv-{number}") for number in range(1, 6)),
    ("DELETE", "/v1/sys/auth/mv-up"), ("DELETE", "/v1/sys/auth/mv/er/ap"), ("DELETE", "/v1/sys/mounts/mv/kv"), ("GET", SELF, None, {}, "{r2}"),
]

_DONE = "the move is complete when it is answered, and the warning describes it"
DIFFERENT = {
    **{f"{method} {path} {body}": _DONE for method, path, body in [
        ("POST", MOVE, '{"from": "auth/mv-up", "to": "auth/mv/er/up/"}'), ("POST", MOVE, '{"from": "auth/mv-ap", "to": "auth/mv/er/ap"}'),
        ("POST", MOVE, '{"from": "mv-kv", "to": "mv/kv"}'), ("POST", MOVE, '{"from": "auth/mv/er/up", "to": "auth/mv-up"}'),
    ]},
    f'POST {MOVE} {{"from": "auth/mv-up", "to": "auth/"}}': "the message names the mount that is in the way",
    f"GET {SELF} as {{b1}}": "batch tokens of the mount's logins end as the others do",
}


class Patient(Server):
    """Waits until a move is complete: OpenBao answers earlier, and Conclave removes ended leases from lists a little later."""

    def send(self, method, path, body, token):
        # Conclave ends the tokens of a mount only on purpose.
        answer = request(self.address, method, path, body, token, {"X-Conclave-Force": "true"} if path == MOVE else None)
        deadline = time.monotonic() + 30
        while path.startswith("/v1/sys/leases/lookup/") and answer.status == 200 and time.monotonic() < deadline:
            time.sleep(0.1)
            answer = super().send(method, path, body, token)
        if path == MOVE and answer.status == 200:
            status = f"{MOVE}/status/{answer.json['data']['migration_id']}"
            while super().send("GET", status, None, token).json["data"]["migration_info"]["status"] != "success":
                check(time.monotonic() < deadline, "a move does not end")
                time.sleep(0.1)
        return answer


def at_every_node():
    """Moves a mount with `bao` at each node: it takes effect at all others at once."""
    bao(NODES[0], "auth", "enable", "-path=moved-0", "approle")
    check(request(NODES[0]["api_addr"], "POST", "/v1/auth/moved-0/role/r", {**HERE, "role_id": "moved"}).status < 300, "the role is made")
    for number, node in enumerate(NODES):
        other = NODES[(number + 1) % len(NODES)]["api_addr"]
        login = request(other, "POST", f"/v1/auth/moved-{number}/login", {"role_id": "moved"}, None)
        check(login.status == 200, "a login where it was moved to")
        bao(node, "auth", "move", "-header=X-Conclave-Force=true", f"auth/moved-{number}/", f"auth/moved-{number + 1}/")
        for at in NODES:
            check(request(at["api_addr"], "GET", SELF, None, login.json["auth"]["client_token"]).status == 403, "its tokens have ended")
        check(f"moved-{number + 1}/" in bao_json(node, "auth", "list"), "it is listed where it is")
    bao(NODES[0], "auth", "disable", f"moved-{len(NODES)}")


if __name__ == "__main__":
    at_every_node()
    compare(STEPS, set(), DIFFERENT, Patient)
