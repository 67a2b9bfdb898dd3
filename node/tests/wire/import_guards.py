"""An import undoes no withdrawal, loses no value, and widens no right without saying so. Usage: import_guards.py [vault]"""

import json
import re
import sys
from collections.abc import Callable
from typing import Any

from aws_clients import client as aws_client
from move import Move
from old_server import Api, OldServer
from wire import NODES, check, conclave, equal

ALL = ["create", "read", "update", "patch", "delete", "list", "sudo"]
DENY = json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Deny", "Principal": "*", "Action": "secretsmanager:*", "Resource": "*"}]})
# The other server has these too, and describes them otherwise or not at all; or they only explain, or describe the caller.
NO_GAIN = r"""auth/approle/role/x/x|pki/keys/generate/x|identity/mfa/method/totp|cubbyhole/.*|sys/(locked-users|events|replication)/.*
    |sys/leases/lookup|sys/internal/path-help/x|sys/policies/explain|sys/access/assigned|sys/environment|sys/key-files/.*|sys/restarts|sys/rotations/.*
    |sys/narrow-tokens.*"""
MOVE = Move(OldServer(sys.argv[1] if len(sys.argv) > 1 else "openbao"))
OLD, HERE = MOVE.old, MOVE.here
HERE.address = NODES[-1]["api_addr"]
Report = dict[str, Any]


def live(*flags: str) -> Report:
    return json.loads(MOVE.run(f"-from={OLD.address}", *flags).stdout)


def expect(lines: list[str], *words: str) -> None:
    check(any(all(word in line for word in words) for line in lines), f"no line has {words}: {json.dumps(lines, indent=1)}")


def token(server: Api, *policies: str, namespace: str = "") -> str:
    return server.write(f"{namespace}auth/token/create-orphan", {"policies": policies})["client_token"]


def reads(holder: str, *paths: str) -> list[int]:
    return [HERE.status("GET", path, token=holder) for path in paths]


def people(name: str, bring: Callable[..., Report]) -> None:
    """Ann has logged in, Bob never, and Cat only after the first import. AppRole stands for the methods whose aliases are blocked."""
    users, apps = f"auth/{name}-users", f"auth/{name}-apps"
    OLD.mount(users, "userpass")
    accessor = OLD.mount(apps, "approle")
    ann, bob, cat, dan, job, late, new = (f"{name}-{one}" for one in ("ann", "bob", "cat", "dan", "job", "late", "new"))

    def add_role(role: str) -> None:
        OLD.write(f"{apps}/role/{role}", {"role_id": role, "bind_secret_id": False, "token_bound_cidrs": "127.0.0.0/8"})

    for user in (ann, bob, cat):
        OLD.write(f"{users}/users/{user}", {"password": "pw"})
    add_role(job)
    logins = [OLD.write(f"{users}/login/{ann}", {"password": "pw"}), OLD.write(f"{apps}/login", {"role_id": job})]
    OLD.write("identity/group", {"name": name, "policies": "staff", "member_entity_ids": [auth["entity_id"] for auth in logins]})
    only = [f"-only={path}" for path in (users, apps, "identity")]
    expect(bring(*only)["notes"], users, "own password")
    for person in (ann, bob, cat, job):
        HERE.write(f"identity/offboard/{person}")
    logins.append(OLD.write(f"{users}/login/{cat}", {"password": "pw"}))
    OLD.write(f"{users}/users/{dan}", {"password": "pw"})
    add_role(late)
    add_role(new)
    OLD.write("identity/entity-alias", {"name": late, "canonical_id": logins[0]["entity_id"], "mount_accessor": accessor})
    for flags in (["-dry-run"], [], ["-overwrite"]):
        report = bring(*only, *flags)
        for person in (ann, bob, cat, job):
            expect(report["left"], person, "offboarded")
    expect(bring("-overwrite", f"-only={users}")["left"], bob, "offboarded")
    equal(HERE.keys(f"{users}/users"), [dan], "the users")
    equal([HERE.status("POST", f"{apps}/login", {"role_id": role}, token="") for role in (job, late, new)], [403, 403, 200], "logins")
    equal([reads(auth["client_token"], "auth/token/lookup-self") for auth in logins], [[403]] * 3, "their tokens")
    blocking = HERE.write("identity/lookup/entity", {"alias_name": job, "alias_mount_accessor": accessor})
    for path, body in (
        (f"{users}/users/{bob}", {"password": "pw"}),
        ("identity/import/entity", {"id": logins[0]["entity_id"], "name": "back"}),
        (f"identity/entity/id/{blocking['id']}", {"disabled": False}),
        (f"identity/entity-alias/id/{blocking['aliases'][0]['id']}", {"canonical_id": HERE.write("identity/entity")["id"]}),
    ):
        for node in NODES:
            answer = Api("a node", node["api_addr"], HERE.token, HERE.ca_cert).send("POST", path, body, headers={"X-Conclave-Import": "true"})
            check(answer.status_code == 400 and "offboarded" in answer.text, f"the server refuses {path}: {answer.text}")
    HERE.write(f"{users}/users/{ann}", {"password": "namesake"})
    bring("-overwrite", *only)
    HERE.write(f"{users}/login/{ann}", {"password": "namesake"}, token="")


def secrets(name: str, bring: Callable[..., Report]) -> None:
    OLD.mount(name, "kv")
    OLD.write(f"{name}/plain", {"from": "there"})
    OLD.policy(name, {"secret/data/*": ["read"]})
    for path in ("denied", "destroyed", "moved", "changed"):
        OLD.write(f"secret/data/{name}/{path}", {"data": {"from": "there"}})
    flags = ["-overwrite", f"-only=secret/{name}", f"-only={name}", f"-only=sys/policies/acl/{name}"]
    bring(*flags)
    HERE.write("identity/entity", {"name": f"{name}-reader", "policies": name})
    HERE.write("identity/entity", {"name": f"{name}-bystander"})
    backup = HERE.send("GET", "sys/storage/raft/snapshot").content
    aws_client().put_resource_policy(SecretId=f"{name}/denied", ResourcePolicy=DENY)
    OLD.write(f"secret/data/{name}/denied", {"data": {"from": "later"}})
    conclave("kv", "mv", f"secret/{name}/moved", f"secret/{name}/away")
    for path in ("destroyed", "away"):
        HERE.write(f"secret/destroy/{name}/{path}", {"versions": [1]})
    HERE.write(f"secret/data/{name}/changed", {"data": {"from": "here"}})
    HERE.write(f"{name}/plain", {"from": "here"})
    HERE.policy(name, {"nothing": ["read"]})
    notes = bring(*flags)["notes"]
    paths = [f"secret/data/{name}/{path}" for path in ("denied", "destroyed", "moved", "changed")]
    equal(reads(token(HERE, name), *paths), [403, 404, 404, 200], "secrets after -overwrite")
    expect(notes, f"{name}/destroyed", "destroyed here")
    expect(notes, "Access is gained", "read on secret/data/*")
    for path in (f"secret/{name}/changed", f"{name}/plain"):
        expect(notes, f"trash restore -to=NEW_PATH {path}")
        conclave("trash", "restore", f"-to={path}-kept", path)
        equal([conclave("kv", "get", "-field=from", one).strip() for one in (path, f"{path}-kept")], ["there", "here"], path)
    expect([HERE.send("POST", "sys/storage/raft/snapshot-dry-run", data=backup).text], f"secret/{name}/denied: its resource policy is removed")
    for exact in ("false", "true"):
        report = HERE.send("POST", f"sys/storage/raft/snapshot-dry-run?exact={exact}", data=backup).text.replace('\\"', "")
        check(f"entity {name}-reader: read on secret/{name}/denied" in report and "bystander" not in report, f"who gains: {report}")


def own_routes() -> None:
    """Each route that the other server lacks is closed by denying all of that server's, or the import names it."""
    for kind in ("ssh", "pki", "transit", "database", "totp", "rabbitmq", "kubernetes", "auth/userpass", "auth/approle", "auth/jwt", "auth/cert"):
        for server in (OLD, HERE):
            server.mount(kind, kind.removeprefix("auth/"))
    theirs = {re.sub(r"\{.*?\}", "+", path.strip("/")) for path in OLD.ask("GET", "sys/internal/specs/openapi")["paths"]}
    OLD.policy("rest", {"*": ALL} | {path: ["deny"] for path in theirs})
    named = [line for line in live("-only=sys/policies/acl/rest")["notes"] if "wildcards" in line]
    gained = tuple(f"{route}/" for line in named for route in line.rpartition(": ")[2].split(", "))
    holder = HERE.write("auth/token/create", {"policies": ["rest"], "no_default_policy": True})["client_token"]
    unnamed = []
    for template, item in HERE.ask("GET", "sys/internal/specs/openapi?generic_mount_paths=true")["paths"].items():
        path = re.sub(r"\{(\w+)_mount_path\}", r"\1", template.strip("/")).replace("kv_v2", "secret")
        is_mounted = any(other.startswith(re.match("(auth/)?[^/]*", path)[0] + "/") for other in theirs)
        is_new = is_mounted and re.sub(r"\{.*?\}", "+", path) not in theirs and '"security": []' not in json.dumps(item)
        path = re.sub(r"\{.*?\}", "x", path)
        if is_new and not f"{path}/".startswith(gained) and not re.fullmatch(NO_GAIN, path, re.VERBOSE):
            unnamed.append(path)
    rights = HERE.write("sys/capabilities", {"token": holder, "paths": unnamed})
    equal([path for path in unnamed if rights[path] != ["deny"]], [], "routes that are missing in own_routes.rs")


def counterparts() -> None:
    HERE.write("ssh/config/ca", {"key_type": "ed25519"})
    for rules, status in (({"ssh/config/*": ["deny"]}, 403), ({"ssh/config/ca": ["read"]}, 403), ({"ssh/config/*": ["deny"], "ssh/issuer*": ALL}, 200)):
        HERE.policy("ssh", {"ssh/*": ALL} | rules)
        holder = token(HERE, "ssh")
        equal(HERE.status("POST", "ssh/issuers/import/next", {"key_type": "ed25519", "set_default": True}, token=holder), status, f"with {rules}")
        explained = HERE.write("sys/policies/explain", {"path": "ssh/issuer/default", "operation": "delete"}, token=holder)
        equal(explained["allowed"], status == 200, f"the explanation with {rules}")
    HERE.policy("shared", {"auth/userpass/users/shared/password": ["deny"]})
    for user, is_refused in (("shared", True), ("own", False)):
        HERE.write(f"auth/userpass/users/{user}", {"password": "pw", "policies": "shared"})
        holder = HERE.write(f"auth/userpass/login/{user}", {"password": "pw"})["client_token"]
        equal(HERE.status("POST", "auth/userpass/change-password", {}, token=holder) == 403, is_refused, f"the password of {user}")


def namespace(name: str, is_first: bool) -> None:
    """Each side has a policy that only the other names, and one that both have."""
    OLD.write(f"sys/namespaces/{name}")
    inside, outside = f"{name}-in/a", f"{name}-out/a"
    tokens = {}
    for prefix, path, own in ((f"{name}/", inside, "in"), ("", outside, "out")):
        OLD.write(f"{prefix}sys/mounts/{name}-{own}", {"type": "kv"})
        OLD.write(prefix + path, {"a": "b"})
        for policy in (own, "both"):
            OLD.write(f"{prefix}sys/policies/acl/{name}-{policy}", {"policy": f'path "{path}" {{ capabilities = ["read"] }}'})
        tokens[own] = {policy: token(OLD, f"{name}-{policy}", namespace=prefix) for policy in ("in", "out", "both")}
    OLD.write(f"{name}/sys/policies/acl/{name}-admin", {"policy": json.dumps({"path": {"*": {"capabilities": ALL}}})})
    OLD.write(f"{name}/sys/auth/{name}", {"type": "userpass"})
    OLD.write(f"{name}/auth/{name}/users/eve", {"password": "pw", "policies": f"{name}-out"})
    admin = token(OLD, f"{name}-admin", namespace=f"{name}/")
    root = ["-only=sys/policies", "-only=auth/token", f"-only={name}-out"]
    order = [[f"-namespace={name}"], root][:: 1 if is_first else -1]
    reports = [MOVE.bring("-overwrite", *flags) for flags in order * 2] + [live("-overwrite", *root)]
    expect(reports[1]["left"], f"acl/{name}-both", "would gain")
    expect(reports[0 if is_first else 1]["notes"], f"acl/{name}-admin: confined")
    expect(reports[-1]["notes"], '"rest"', f"there {name}/{name}-in/")
    equal(reads(admin, inside, outside, "sys/audit", "sys/storage/raft/snapshot"), [200, 403, 403, 403], "a namespace's administrator")
    for path in ("auth/token/create", f"auth/{name}/users/eve", "identity/entity", f"sys/policies/acl/{name}-admin"):
        check(HERE.status("POST", path, {"policies": [f"{name}-out"]}, token=admin) in (400, 403), f"they give rights by {path}")
    tokens["in"]["login"] = HERE.write(f"auth/{name}/login/eve", {"password": "pw"}, token="")["client_token"]
    for side, foreign in (("in", outside), ("out", inside)):
        equal([policy for policy, holder in tokens[side].items() if reads(holder, foreign) != [403]], [], f"who reads {foreign}")
    equal(reads(tokens["out"]["out"], outside), [200], "a token of the root")


def main() -> None:
    OLD.mount("secret", "kv-v2")
    for name, bring in (("live", live), ("stored", MOVE.bring)):
        people(name, bring)
        secrets(name, bring)
    own_routes()
    counterparts()
    if not OLD.is_vault:
        namespace("shop", is_first=True)
        namespace("bank", is_first=False)


main()
