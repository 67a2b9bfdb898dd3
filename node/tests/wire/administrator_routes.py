"""Asks every route of the OpenAPI description as root and as an invited administrator, and compares the answers.

The administrator is also a viewer of a project, whose rules must not narrow her rights. Each caller has its own mounts, project and records,
so the requests are really carried out, and the checks of the handlers count too. It needs a cluster of its own, of one node, which it seals
and unseals. The only other server that the node is told of is `NOWHERE`.
"""

import json
import re
from collections import Counter
from dataclasses import dataclass
from string import Template
from typing import Any, NamedTuple

import requests
from basics import TIMEOUT_S, check, equal, eventually, free_port
from team_people import PASSWORD, call, invite, join
from wire import CA_CERT, CLUSTER, NODES, keep_connections, request

ADDRESS = NODES[0]["api_addr"]
# The port is reserved, and nothing listens at it.
NOWHERE = f"http://127.0.0.1:{free_port()}"

# The routes whose answers may differ, each with the statuses for root and for the administrator, and the reason.
EXPECTED = {
    "POST /auth/token/renew-self": (400, 200, "a root token does not expire, so it has nothing to renew"),
    "POST /sys/projects/{project}/requests/{id}/approve": (403, 200, "only a person can approve"),
}

POLICY = 'path "secret/data/$name/*" { capabilities = ["read"] }'
TOKEN_FIELDS = {"policies": ["$name"], "ttl": "1h"}
AWS_ENDPOINTS = {"iam_endpoint": NOWHERE, "sts_endpoint": NOWHERE}
# These requests come first, in this order, and must succeed. They make the records that the others are about. Other bodies are empty.
# `$name` names the caller's records. `$token` and `$accessor` belong to a new token of somebody else.
BODIES: dict[str, dict[str, Any]] = {
    "/sys/policies/acl/{path}": {"policy": POLICY},
    "/sys/policy/{path}": {"policy": f"{POLICY}\n"},
    "/sys/policies/dry-run/{path}": {"policy": POLICY},
    "/sys/policies/explain": {"path": "secret/data/$name/prod/app", "operation": "read", "accessor": "$accessor"},
    "/sys/history/rollback/{path}": {"version": 1},
    "/sys/capabilities": {"token": "$token", "path": "secret/data/$name"},
    "/sys/capabilities-accessor": {"accessor": "$accessor", "path": "secret/data/$name"},
    "/sys/capabilities-self": {"path": "secret/data/$name"},
    "/sys/leaked": {"credential": "$token", "revoke": True},
    "/sys/access-keys": TOKEN_FIELDS,
    "/sys/mounts/{path}": {"type": "kv"},
    "/sys/auth/{path}": {"type": "approle"},
    "/sys/audit/{id}": {"type": "file", "options": {"file_path": "$name.log"}},
    "/sys/audit-hash/{id}": {"input": "a"},
    "/sys/wrapping/unwrap": {"token": "$wrapped"},
    "/auth/token/roles/{id}": {"allowed_policies": ["$name"]},
    "/auth/token/create": TOKEN_FIELDS,
    "/auth/token/create-orphan": TOKEN_FIELDS,
    "/auth/token/create/{id}": TOKEN_FIELDS,
    **{f"/auth/token/{verb}": {"token": "$token"} for verb in ("lookup", "renew", "revoke", "revoke-orphan")},
    **{f"/auth/token/{verb}-accessor": {"accessor": "$accessor"} for verb in ("lookup", "renew", "revoke")},
    "/auth/{userpass_mount_path}/users/{name}": {"password": PASSWORD},
    "/auth/{userpass_mount_path}/users/{name}/password": {"password": PASSWORD},
    "/auth/{userpass_mount_path}/users/{name}/policies": {"token_policies": ["$name"]},
    "/auth/{approle_mount_path}/role/{name}": {"token_policies": ["$name"]},
    "/auth/{aws_mount_path}/config/client": AWS_ENDPOINTS,
    "/identity/entity/name/{path}": {"policies": ["$name"]},
    "/identity/group/name/{path}": {"policies": ["$name"]},
    "/{aws_mount_path}/config/root": {"access_key": "$name", "secret_key": PASSWORD, **AWS_ENDPOINTS},
    "/{kv_v1_mount_path}/{path}": {"a": "b"},
    "/{kv_v2_mount_path}/data/{path}": {"data": {"A": "b"}},
    **{f"/{{kv_v2_mount_path}}/{verb}/{{path}}": {"versions": [1]} for verb in ("delete", "undelete")},
    "/cubbyhole/{path}": {"a": "b"},
    "/{transit_mount_path}/keys/{name}": {"exportable": True, "allow_plaintext_backup": True},
    "/{transit_mount_path}/encrypt/{name}": {"plaintext": "eA=="},
    "/{totp_mount_path}/keys/{name}": {"generate": True, "issuer": "a", "account_name": "b"},
    "/{pki_mount_path}/root/generate/{exported}": {"common_name": "a", "key_type": "ec"},
    "/{pki_mount_path}/roles/{name}": {"allow_any_name": True, "key_type": "ec", "ttl": "1h"},
    "/{pki_mount_path}/issue/{role}": {"common_name": "a"},
    "/{ssh_mount_path}/config/ca": {"key_type": "ed25519"},
    # The default would be RSA keys, which take long to generate.
    **{f"/{{ssh_mount_path}}/issuers/{end}": {"key_type": "ed25519"} for end in ("import", "import/{issuer_name}")},
    "/{ssh_mount_path}/roles/{role}": {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*", "default_user": "a"},
    "/{ssh_mount_path}/issue/{role}": {"key_type": "ed25519"},
    "/sys/secrets/copy/{path}": {"to": "secret/$name/prod/copy"},
    "/sys/secrets/move/{path}": {"to": "secret/$name/prod/moved", "dry_run": True},
    "/sys/secrets/find-value": {"value": "a value"},
    "/sys/teams/{name}": {},
    "/sys/invitations": {"names": "$name-guest", "administrator": True},
    "/sys/projects/{project}": {"description": "changed"},
    "/sys/projects/{project}/changes": {"environment": "prod", "changes": [{"set": {"B": "c"}}]},
    "/sys/projects/{project}/leaks": {"environment": "prod", "key": "A", "dry_run": True},
    "/sys/projects/{project}/teams/{name}": {"role": "developer"},
    "/sys/projects/{project}/rename": {"to": "$name-new", "dry_run": True},
    "/sys/projects/{project}/services/{environment}/{name}": {},
    "/sys/projects/{project}/shared/{environment}": {"path": "secret/$name/dev/app"},
    "/sys/narrow-tokens": {"project": "$name", "environment": "prod", "access": "read"},
    "/sys/previews": {"project": "$name", "name": "pr-1", "from": "dev"},
    "/sys/previews/remove": {"project": "$name", "name": "pr-1"},
    "/sys/projects/{project}/requests/{id}/refuse": {"comment": "not now"},
    "/sys/projects/{project}/members/{path}": {"role": "maintainer"},
    "/auth/token/revoke-matching": {"user": "$name"},
    "/identity/reset/{path}": {},
    "/sys/trash/restore/{path}": {},
    "/sys/trash/purge/{path}": {},
    "/sys/remount": {"from": "$name-movable", "to": "$name-moved"},
    "/sys/import/journal/{name}": {"run": 0, "state": {}},
    **{f"/sys/import/{kind}": {"items": [], "source": "$name", "run": 1} for kind in ("leases", "secret-ids", "secrets", "tokens")},
}

# The values of `{path}`, by a pattern of the route. The first match counts. Any other parameter is the caller's name.
PATHS = {
    r"kv_v2_mount_path": "$name/prod/app",
    r"^/sys/(secrets|access/who|protected)": "secret/$name/prod/app",
    r"^/sys/trash/restore": "secret/$name/prod/restored",
    r"^/sys/trash/purge": "secret/$name/prod/purged",
    r"^/sys/history": "sys/policies/acl/$name",
    r"^/sys/(mounts|auth)/": "$name-more",
    r"^/sys/internal": "secret",
    r"^/sys/(leases/)?(lookup|revoke-force|revoke-prefix)/": "auth/approle-$name/login",
    r"^/identity/(entity|group)/name": "$name-record",
    r"/(offboard|confirm|memberships|access/of)/": "$name-user",
}
PARAMETERS = {"kv_v2_mount_path": "secret", "environment": "prod", "issuer_ref": "default", "key_ref": "default", "version": "1", "hash": "sha2-256"}
QUERIES = {"list": "true", "type": "irrevocable"}
# Their answers have no end.
STREAMS = ("/sys/monitor", "/sys/events/subscribe/{path}")
# They end what other requests need, so they come last, in this order.
LAST = ("/identity/offboard/{path}", "/sys/seal", "/auth/token/revoke-self")


@dataclass
class Caller:
    name: str
    token: str
    #: The token of a developer in the caller's project.
    developer: str = ""


class Route(NamedTuple):
    method: str
    path: str

    def __str__(self) -> str:
        return f"{self.method} {self.path}"


class Verdict(NamedTuple):
    status: int
    errors: str
    #: How many names a list has. Handlers leave out of a list what the caller may not see.
    listed: int


def prepare(caller: Caller, description: dict[str, Any]) -> None:
    """Gives the caller a mount of each engine and login method, secrets in the trash, and a project with a developer."""
    for is_login, kind in sorted(set(re.findall(r"/(auth/)?\{(\w+)_mount_path", " ".join(description["paths"])))):
        if kind != "kv_v2":
            call("POST", f"sys/{'auth' if is_login else 'mounts'}/{kind}-{caller.name}", type=kind.removesuffix("_v1"))
    call("POST", f"sys/mounts/{caller.name}-movable", type="kv")

    project = f"sys/projects/{caller.name}"
    call("POST", project, mode="create")
    call("POST", f"{project}/members/ada", role="viewer")
    for name in ("dev/app", "prod/restored", "prod/purged"):
        call("POST", f"secret/data/{caller.name}/{name}", data={"A": "a"})
    for name in ("restored", "purged"):
        call("DELETE", f"secret/metadata/{caller.name}/prod/{name}")

    user = f"{caller.name}-user"
    call("POST", f"auth/userpass/users/{user}", password=PASSWORD)
    call("POST", f"{project}/members/{user}", role="developer")
    caller.developer = call("POST", f"auth/userpass/login/{user}", password=PASSWORD)["client_token"]


def new_request(caller: Caller) -> str:
    """Has the developer withdraw all earlier requests, and ask for access anew. Returns the request's ID."""
    path = f"sys/projects/{caller.name}/requests"
    for earlier in call("GET", path, caller.developer)["requests"]:
        request(ADDRESS, "POST", f"/v1/{path}/{earlier['id']}/cancel", {}, caller.developer)
    return str(call("POST", path, caller.developer, environment="prod", reason="an outage")["id"])


def url_of(route: Route, described: dict[str, Any], caller: Caller) -> str:
    values = {}
    for parameter in described["parameters"]:
        name = parameter["name"]
        if name in PARAMETERS:
            values[name] = PARAMETERS[name]
        elif name.endswith("_mount_path"):
            values[name] = f"{name.removesuffix('_mount_path')}-$name"
        elif name == "id" and "/requests/" in route.path:
            values[name] = new_request(caller)
        elif name == "path":
            values[name] = next((path for pattern, path in PATHS.items() if re.search(pattern, route.path)), "$name")
        else:
            values[name] = parameter["schema"].get("enum", ["$name"])[0]

    url = Template(f"/v1{route.path.format(**values)}").substitute(name=caller.name)
    if route.method == "LIST":
        # A list is about the folder of the record.
        return url.rpartition("/")[0] + "/" if "path" in values else url

    required = [one["name"] for one in described[route.method.lower()].get("parameters", []) if one["required"]]
    query = "&".join(f"{name}={QUERIES.get(name, 'a')}" for name in required)
    return f"{url}?{query}" if query else url


def body_of(route: Route, caller: Caller) -> str | None:
    if route.method not in ("POST", "PATCH"):
        return None
    body = Template(json.dumps(BODIES.get(route.path, {})))
    values = {"name": caller.name}
    if {"token", "accessor"} & set(body.get_identifiers()):
        other = call("POST", "auth/token/create", policies=["default"], ttl="1h")
        values |= {"token": other["client_token"], "accessor": other["accessor"]}
    if "wrapped" in body.get_identifiers():
        values["wrapped"] = request(ADDRESS, "POST", "/v1/sys/wrapping/wrap", {"a": "b"}, headers={"X-Vault-Wrap-TTL": "60"}).json["wrap_info"]["token"]
    return body.substitute(values)


def unseal() -> None:
    for key in CLUSTER["unseal_keys"]:
        request(ADDRESS, "POST", "/v1/sys/unseal", {"key": key})
    eventually(lambda: request(ADDRESS, "GET", "/v1/sys/mounts").status == 200, "the node serves again")


def ask(route: Route, described: dict[str, Any], caller: Caller) -> Verdict:
    url = url_of(route, described, caller)
    if route.path in STREAMS:
        with requests.get(ADDRESS + url, headers={"X-Vault-Token": caller.token}, verify=CA_CERT, stream=True, timeout=TIMEOUT_S) as stream:
            return Verdict(stream.status_code, "", 0)

    content_type = "application/merge-patch+json" if route.method == "PATCH" else "application/json"
    answer = request(ADDRESS, route.method, url, body_of(route, caller), caller.token, {"Content-Type": content_type})
    if route.path == "/sys/seal":
        unseal()

    content = answer.json if answer.headers.get("Content-Type") == "application/json" and answer.body else None
    if not isinstance(content, dict):
        return Verdict(answer.status, "", 0)
    errors = re.sub(rf"{caller.name}|[0-9a-f-]{{36}}|\d+", "_", " ".join(content.get("errors") or []))
    return Verdict(answer.status, errors, len((content.get("data") or {}).get("keys") or []))


def in_order(description: dict[str, Any]) -> list[list[Route]]:
    """Returns all routes in groups. One caller asks a whole group before the other does, so that both find the same state."""
    first = [[Route("POST", path)] for path in BODIES]
    middle, deletions, last = [], [], []
    for path, described in description["paths"].items():
        routes = [Route(method, path) for method in ("POST", "PATCH", "GET", "DELETE") if method.lower() in described]
        equal(len(routes), sum(isinstance(one, dict) for one in described.values()), f"the number of methods at {path}")
        if any(one["name"] == "list" and not one["required"] for one in described.get("get", {}).get("parameters", [])):
            routes.append(Route("LIST", path))
        routes = [route for route in routes if [route] not in first]
        if path in LAST:
            last.append(routes)
        elif described["parameters"]:
            middle.append([route for route in routes if route.method != "DELETE"])
            deletions.append([route for route in routes if route.method == "DELETE"])
        else:
            # The callers share what this path names, so each deletes what it has begun.
            middle.append(routes)

    # In reverse order, a record's parts are deleted before the record.
    return first + middle + deletions[::-1] + sorted(last, key=lambda routes: LAST.index(routes[0].path))


def only_root_makes_root(administrator: Caller) -> None:
    """This difference lies in the body. Without root, a root token takes key shares."""
    for path in ("auth/token/create", "sys/access-keys"):
        call("POST", path, policies=["root"], ttl="1h")
        call("POST", path, administrator.token, "root token", policies=["root"], ttl="1h")


def main() -> None:
    keep_connections()
    description = request(ADDRESS, "GET", "/v1/sys/internal/specs/openapi?generic_mount_paths=true").json
    root = Caller("of-root", call("POST", "auth/token/create", policies=["root"])["client_token"])
    administrator = Caller("of-ada", join(invite("ada", administrator=True)))
    for caller in (root, administrator):
        prepare(caller, description)
    only_root_makes_root(administrator)

    verdicts: dict[Route, list[Verdict]] = {}
    for routes in in_order(description):
        for caller in (root, administrator):
            for route in routes:
                verdicts.setdefault(route, []).append(ask(route, description["paths"][route.path], caller))

    faults = []
    for route, (of_root, of_administrator) in verdicts.items():
        told = f"{route}\n    root: {of_root}\n    administrator: {of_administrator}"
        if route.method == "POST" and route.path in (*BODIES, *LAST) and of_root.status >= 300:
            faults.append(f"root must succeed: {told}")
        elif str(route) in EXPECTED:
            *statuses, reason = EXPECTED[str(route)]
            print(f"{route}: {reason}")
            if statuses != [of_root.status, of_administrator.status]:
                faults.append(f"the statuses are not {statuses}: {told}")
        elif of_root != of_administrator:
            faults.append(told)
    print(f"{len(verdicts)} routes, by root's status: {sorted(Counter(pair[0].status for pair in verdicts.values()).items())}")
    check(not faults, "\n".join(faults))


main()
