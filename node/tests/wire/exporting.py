"""`conclave export`, to files and to a real server: `vault` or `openbao`."""

import json
import sys
from typing import Any

from old_server import Api, OldServer
from plain_clouds import aws
from wire import CA_CERT, NODES, TOKEN, check, conclave, equal

HERE, THERE = Api("Conclave", NODES[0]["api_addr"], TOKEN, CA_CERT), OldServer(sys.argv[1])
FIELDS = {"text": "välue\n", "number": 2**70, "nested": {"list": [1, None]}}
DENY = {"Version": "2012-10-17", "Statement": {"Effect": "Deny", "Action": "secretsmanager:*", "Resource": "*"}}


def exported(*flags: str, code: int = 0, **variables: str) -> dict[str, Any]:
    said = conclave("export", *flags, "-format=json", code=code, CONCLAVE_TO_TOKEN=THERE.token, **variables)
    return json.JSONDecoder().raw_decode(said)[0]


def to_server(*flags: str, code: int = 0) -> dict[str, Any]:
    return exported("vault", f"-to={THERE.address}", *flags, code=code)


def left(report: dict[str, Any]) -> list[str]:
    return sorted(line.split(":")[0] for line in report["left"])


def put(server: Api, name: str, *values: object) -> None:
    for value in values:
        server.write(f"secret/data/{name}", {"data": {"value": value}})


def history(server: Api, name: str) -> list[Any]:
    metadata = server.read(f"secret/metadata/{name}")
    answers = [server.send("GET", f"secret/data/{name}?version={number + 1}") for number in range(metadata["current_version"])]
    return [metadata["custom_metadata"] or {}, metadata["max_versions"], *(answer.ok and answer.json()["data"]["data"] for answer in answers)]


def fill() -> None:
    HERE.mount("team/plain", "kv")
    HERE.write("team/plain/a%20%3Fb", FIELDS)
    HERE.write("secret/config", {"max_versions": 3})
    HERE.write("secret/metadata/shop/db", {"max_versions": 3, "custom_metadata": {"team": "shop"}})
    put(HERE, "shop/db", 1, 2, 3, 4, 5)
    HERE.write("secret/destroy/shop/db", {"versions": [4]})
    for name in "shop", "shop.json/inner", "deleted":
        put(HERE, name, "one")
    HERE.delete("secret/data/deleted")
    HERE.policy("shop", {"secret/data/shop/*": ["read"], "secret/metadata/shop/*": ["list"]})


def to_files() -> None:
    folder = THERE.folder / "files"
    equal((len(exported("files", f"-to={folder}", "-dry-run")["would_write"]), folder.exists()), (4, False), "a dry run")
    equal(exported("files", f"-to={folder}")["exported"], {"secrets": 4}, "the report")
    files = {str(path.relative_to(folder)): json.loads(path.read_text()) for path in folder.rglob("*") if path.is_file()}
    one = {"value": "one"}
    equal(files, {"team/plain/a ?b.json": FIELDS, "secret/shop.json": one, "secret/shop%2Ejson/inner.json": one, "secret/shop/db.json": {"value": 5}}, "the files")
    check(all(path.stat().st_mode & 0o77 == 0 for path in [folder, *folder.rglob("*")]), "others can read the files")
    check("not empty" in conclave("export", "files", f"-to={folder}", code=1), "a folder in use")
    token = HERE.write("auth/token/create", {"policies": ["shop"]})["client_token"]
    report = exported("files", f"-to={folder}2", "-only=secret/shop", "-only=secret/shop.json", "-only=none", code=2, BAO_TOKEN=token)
    equal((report["exported"], left(report)), ({"secrets": 1}, ["none", "secret/shop.json"]), "an export with few rights")


def first_export() -> None:
    check("same cluster" in conclave("export", "vault", f"-to={HERE.address}", f"-to-ca-cert={CA_CERT}", code=1, CONCLAVE_TO_TOKEN=TOKEN), "to itself")
    check("its token" in conclave("export", "vault", f"-to={THERE.address}", code=2, CONCLAVE_TO_TOKEN="wrong"), "a wrong token")
    counts = {"mounts": 2, "policies": 2, "secrets": 5}
    equal((to_server("-dry-run")["exported"], "secret/" in THERE.read("sys/mounts")), (counts, False), "a dry run")
    equal(to_server()["exported"], counts, "the report")
    for name in "shop/db", "shop", "deleted":
        equal(history(THERE, name), history(HERE, name), name)
    equal((THERE.read("team/plain/a%20%3Fb"), THERE.read("secret/config")["max_versions"]), (FIELDS, 3), "KV 1, and a mount's settings")
    token = THERE.write("auth/token/create", {"policies": ["shop"]})["client_token"]
    equal([THERE.status("GET", f"secret/data/{name}", token=token) for name in ("shop/db", "shop")], [200, 403], "the policy")
    equal(to_server()["exported"], {f"{kind} as they were": count for kind, count in counts.items()}, "a repeated export")


def later_exports() -> None:
    put(HERE, "shop/db", 6)
    put(HERE, "shop", "ours")
    put(THERE, "shop", "theirs")
    put(HERE, "interrupted", 1, 2)
    HERE.write("secret/destroy/interrupted", {"versions": [1]})
    THERE.write("secret/data/interrupted", {"data": {"conclave-export": "placeholder"}})
    HERE.mount("taken", "kv")
    THERE.mount("taken", "transit")
    HERE.write("sys/policies/acl/iam", {"policy": json.dumps(DENY)})
    HERE.write("sys/policies/acl/brief", {"policy": 'path "a" { capabilities = ["read"] }', "ttl": "24h"})
    equal(left(to_server(code=2)), ["secret/shop", "sys/policies/acl/brief", "sys/policies/acl/iam", "taken/"], "what is not exported")
    for name in "shop/db", "interrupted":
        equal(history(THERE, name), history(HERE, name), name)
    THERE.write("secret/config", {"max_versions": 5})
    check("its config is" in to_server("-overwrite", "-only=secret/shop")["notes"][0], "other settings of a mount are not noted")
    equal(history(THERE, "shop")[2:], [{"value": value} for value in ("one", "theirs", "ours")], "an overwritten secret")


def resource_policies() -> None:
    for effect in "Allow", "Deny":
        put(HERE, f"guarded/{effect}", "one")
        # A Deny of everybody would keep the exporting administrator out too.
        principal = "*" if effect == "Allow" else {"AWS": "arn:aws:iam::123456789012:user/intern"}
        statement = {"Effect": effect, "Principal": principal, "Action": "secretsmanager:GetSecretValue", "Resource": "*"}
        aws("PutResourcePolicy", SecretId=f"guarded/{effect}", ResourcePolicy=json.dumps(DENY | {"Statement": statement}))
    equal(left(to_server("-only=secret/guarded", code=2)), ["secret/guarded/Deny"], "a secret whose Deny would be lost")
    equal([THERE.send("GET", f"secret/data/guarded/{name}").ok for name in ("Allow", "Deny")], [True, False], "what the other server has")
    equal(to_server("-only=secret/guarded/Deny", "-force")["exported"]["secrets"], 1, "an export on purpose")


if __name__ == "__main__":
    fill()
    to_files()
    first_export()
    later_exports()
    resource_policies()
