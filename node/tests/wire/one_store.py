"""Features that are older than the clouds' APIs, crossed with what only those store: forms, labels, resource policies and replicas."""

import json
import os
import subprocess
import tempfile
import urllib.parse
from pathlib import Path
from typing import Any

from basics import check, equal, eventually, free_port
from plain_clouds import (
    ADDRESS,
    EU,
    Key,
    add_region,
    aws,
    azure,
    encoded,
    google,
    vault,
)
from wire import NODES, conclave, environment, request


def caller(name: str, rules: dict[str, str]) -> tuple[str, Key]:
    policy = {"path": {path: {"capabilities": rights.split()} for path, rights in rules.items()}}
    vault("PUT", f"sys/policies/acl/{name}", {"policy": json.dumps(policy)})
    key = vault("POST", "sys/access-keys", {"policies": [name]})["data"]
    return vault("POST", "auth/token/create", {"policies": [name]})["auth"]["client_token"], (key["access_key_id"], key["secret_access_key"])


def a_change_of_form_is_told() -> None:
    aws("CreateSecret", Name="form", SecretBinary="/wA=")
    check("instead of binary data" in conclave("kv", "patch", "secret/form", "note=n", code=2), "a patch that is not forced")
    warnings = json.loads(conclave("kv", "patch", "-header=X-Conclave-Force=true", "-format=json", "secret/form", "note=n"))["warnings"]
    check("a JSON object instead of binary data" in warnings[0], f"a patch: {warnings}")
    writer, _ = caller("writer", {"secret/data/form": "update"})
    vault("POST", "secret/data/form", {"data": {"value": "/wA="}, "options": {"cas": 2}}, writer)
    equal(aws("GetSecretValue", SecretId="form").get("SecretString"), "/wA=", "the right guess of somebody who may not read is a new value")
    check("text instead of binary" in conclave("kv", "diff", "-versions=1,3", "secret/form"), "equal fields in two forms")
    warnings = vault("POST", "secret/data/form", {"data": {"value": "/wA="}, "options": {"cas": 3}})["warnings"]
    check("-version=1" in warnings[0], f"a rollback that may mean two versions: {warnings}")
    vault("POST", "secret/data/form", {"data": {}, "options": {"from_version": 9}}, succeeds=False)
    vault("POST", "sys/mounts/unversioned", {"type": "kv"})
    aws("CreateSecret", Name="bytes", SecretBinary=encoded(b"\xff\x00key"))
    check("keeps only its fields" in conclave("kv", "mv", "secret/bytes", "unversioned/bytes", code=2), "a move that would lose the form")
    vault("POST", "secret/data/native", {"data": {"value": "a"}})
    equal(vault("POST", "secret/data/native", {"data": {"b": "c"}})["warnings"], None, "a secret of Vault's clients alone")
    vault("POST", "sys/secrets/copy/secret/native", {"to": "secret/twin"})
    vault("POST", "secret/metadata/twin", {"max_versions": 5})
    warnings = vault("POST", "sys/secrets/copy/secret/native", {"to": "secret/twin"})["warnings"]
    check("keeps its own settings" in warnings[0], f"a repeated copy: {warnings}")


def leaked_values_are_found() -> None:
    def found(value: bytes) -> list[str]:
        words = [os.environ["CONCLAVE"], "kv", "find-value", "-format=json"]
        answer = json.loads(subprocess.run(words, input=value, env=environment(NODES[0]), capture_output=True, check=True).stdout)
        return [row["path"] for row in answer.get("data", answer)["versions"]]

    text = b'{"pin": 918273645, "long-name": "v"}'
    aws("CreateSecret", Name="leaked", SecretString=text.decode())
    for value in text, b'{"long-name":"v","pin":918273645}', encoded(text).encode():
        equal(found(value), ["secret/leaked"], repr(value))
    equal((found(b"long-name"), found(b"\xff\x00key")), ([], ["secret/bytes"]), "a field's name, and bytes")
    _, (key_id, secret_key) = caller("unused", {"secret/data/none": "read"})
    equal(found(secret_key.encode()), [f"sys/access-keys/{key_id}"], "a secret access key")
    password = vault("POST", "secret/rotators/found", {"type": "webhook", "url": f"{ADDRESS}/unused"})["data"]["secret_key"]
    equal((found(password.encode()), found(b"webhook")), (["secret/rotators/found"], []), "an object's password, and its settings")


def a_restore_names_what_differs(backup: str) -> None:
    deny = {"Effect": "Deny", "Principal": "*", "Action": "secretsmanager:RotateSecret", "Resource": "*"}
    first = aws("CreateSecret", Name="saved", SecretString="1", Tags=[{"Key": "a", "Value": "b"}])["VersionId"]
    second = aws("PutSecretValue", SecretId="saved", SecretString="2")["VersionId"]
    aws("PutResourcePolicy", SecretId="saved", ResourcePolicy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    conclave("operator", "snapshot", "save", backup)
    aws("UpdateSecretVersionStage", SecretId="saved", VersionStage="AWSCURRENT", MoveToVersionId=first, RemoveFromVersionId=second)
    aws("DeleteResourcePolicy", SecretId="saved")
    aws("UntagResource", SecretId="saved", TagKeys=["a"])
    shown = conclave("operator", "snapshot", "restore", "-only=secret/saved", backup, code=2)
    check("current version, staging labels, tags (custom metadata), resource policy" in shown, shown)
    vault("POST", "secret/destroy/saved", {"versions": [1]})
    words = [os.environ["CONCLAVE"], "operator", "snapshot", "restore", "-only=secret/saved", "-to=secret/back", "-force", backup]
    shown = subprocess.check_output(words, env=environment(NODES[0]), stderr=subprocess.STDOUT, text=True)
    check("destroyed or purged after the backup" in shown, shown)


def replicas_are_followed(backup: str) -> None:
    aws("CreateSecret", Name="r", SecretString="1", AddReplicaRegions=[{"Region": EU}])
    equal(vault("GET", "secret/metadata/r")["data"]["replicas"], {EU: "eu/r"}, "the primary's metadata")
    vault("GET", "eu/data/r")
    check(vault("GET", "sys/secrets/report?path=secret/r")["data"]["secrets"][0]["last_read_hour"], "a read of the replica counts")
    vault("POST", "sys/protected/eu/r")
    for folder, body in ("destroy", {"versions": [1]}), ("delete", {"versions": [1]}), ("metadata", {"max_versions": 1}):
        check("eu/r is protected" in vault("POST", f"secret/{folder}/r", body, succeeds=False)["errors"][0], folder)
    google("POST", "/r/versions/1:destroy", {}, succeeds=False)
    aws("PutSecretValue", SecretId="r", SecretString="2")
    vault("DELETE", "sys/protected/eu/r")
    for number, query, way_back in (2, "", ["trash", "restore", "eu/"]), (3, "?purge=true", ["operator", "snapshot", "restore", "-only=eu/", backup]):
        conclave("operator", "snapshot", "save", backup)
        vault("DELETE", f"sys/mounts/eu{query}")
        aws("PutSecretValue", SecretId="r", SecretString=f"after {number}")
        vault("POST", "secret/destroy/r", {"versions": [number]})
        conclave(*way_back)
        equal(vault("GET", "eu/data/r")["data"]["data"], {"value": f"after {number}"}, f"the replica after {way_back}")
        vault("GET", f"eu/data/r?version={number}", succeeds=False)


def lists_serve_readers() -> None:
    azure("PUT", "/tagged", {"value": "v", "tags": {"env": "prod"}})
    azure("PUT", "/closed", {"value": "v", "tags": {"env": "prod"}})
    token, key = caller("reader", {"secret/data/tagged": "read", "secret/metadata/*": "list"})
    items = {item["id"].rpartition("/")[2]: (item["attributes"]["enabled"], item.get("tags")) for item in azure("GET", "", token=token)["value"]}
    equal((items["tagged"], items["closed"]), ((True, {"env": "prod"}), (True, None)), "Azure's list")
    equal([one["labels"] for one in google("GET", "?filter=labels.env%3Dprod", token=token)["secrets"]], [{"env": "prod"}], "Google's filter")
    batch = aws("BatchGetSecretValue", key, Filters=[{"Key": "tag-value", "Values": ["prod"]}])
    equal(([one["Name"] for one in batch["SecretValues"]], batch["Errors"]), (["tagged"], []), "AWS's filter")

    names = ["pw/a", "pw/b", "pw/sub/c", "web/d"]
    for name in names:
        aws("CreateSecret", Name=name, SecretString="v")
    _, key = caller("folders", {f"secret/+/{folder}/*": "read list" for folder in ("pw", "web")})
    batch = aws("BatchGetSecretValue", key, Filters=[{"Key": "name", "Values": names}])
    equal(sorted(one["Name"] for one in batch["SecretValues"]), names, "names of several folders")
    for other in "a/x", "z/x":
        refusal = aws("ListSecrets", key, succeeds=False, Filters=[{"Key": "name", "Values": ["pw/a", other]}])
        equal(refusal["__type"], "AccessDeniedException", other)
    vault("DELETE", "secret/data/pw/b")
    check("DeletedDate" in aws("DescribeSecret", SecretId="pw/b"), "clients restore a secret that has this date")
    check("kv undelete -versions=1" in conclave("trash", "restore", "secret/pw/b", code=2), "the way back")


def only_the_meant_secret_is_recorded() -> None:
    arn = aws("CreateSecret", Name="db-secret", SecretString="long")["ARN"]
    short = aws("CreateSecret", Name="db", SecretString="short")["ARN"]
    _, key = caller("one", {"secret/data/db-secret": "read"})
    vault("POST", "sys/audit/one-store", {"type": "file", "options": {"file_path": "one-store.log"}})
    equal(aws("GetSecretValue", key, SecretId=arn[:-7])["SecretString"], "long", "an ARN without its suffix")
    aws("GetSecretValue", key, succeeds=False, SecretId=short)
    vault("DELETE", "sys/audit/one-store")
    text = "".join(log.read_text() for log in Path(os.environ["CLUSTER_JSON"]).parent.rglob("one-store.log"))
    paths = [record["request"]["path"] for record in map(json.loads, text.splitlines()) if record["type"] == "response"]
    equal([path for path in paths if path.startswith("secret/")], ["secret/data/db-secret", "secret/data/db"], "one record each")


def the_agent_passes_answers_on(folder: Path) -> None:
    token, key = caller("agent", {"+/data/*": "read", "secret/data/closed": "deny", "sys/events/subscribe/*": "read"})
    address = f"127.0.0.1:{free_port()}"
    config = {"auto_auth": {"method": [{"type": "token_file", "config": {"token_file_path": f"{folder}/token"}}]},
              "cache": {"cache_static_secrets": True}, "aws_secretsmanager": {"address": address, "token_file": f"{folder}/word"}}
    for name, text in ("token", token), ("word", "word"), ("agent.json", json.dumps(config)):
        (folder / name).write_text(text)

    def ask(**members: str) -> Any:
        query = urllib.parse.urlencode({name[0].lower() + name[1:]: value for name, value in members.items()})
        try:
            return request(f"http://{address}", "GET", f"/secretsmanager/get?{query}", token="word").json
        except OSError:
            return {}

    made = aws("CreateSecret", Name="/prod/db", SecretString="one")
    pending = aws("PutSecretValue", SecretId="/prod/db", SecretString="two", VersionStages=["AWSPENDING"])["VersionId"]
    third = aws("PutSecretValue", SecretId="/prod/db", SecretString="three")["VersionId"]
    ids = ["/prod/db", made["ARN"], made["ARN"][:-7], "bytes", "leaked", aws("DescribeSecret", region=EU, SecretId="r")["ARN"]]
    versions = [{"VersionStage": "AWSPREVIOUS"}, {"VersionStage": "AWSPENDING"}, {"VersionId": pending}]
    asked: list[dict[str, Any]] = [*({"SecretId": one} for one in ids), *({"SecretId": "/prod/db", **one} for one in versions)]
    with subprocess.Popen([os.environ["CONCLAVE"], "agent", f"-config={folder}/agent.json"], env=environment(NODES[0], "")) as agent:
        try:
            eventually(lambda: "ARN" in ask(SecretId="db"), "the agent answers")
            for members in asked:
                found = ask(**members)
                equal({**found, "CreatedDate": float(found.get("CreatedDate", 0))}, aws("GetSecretValue", key, **members), str(members))
            for name in "none", "closed", "pw/b", "a//b", "arn:x":
                equal(ask(SecretId=name)["__type"], aws("GetSecretValue", key, succeeds=False, SecretId=name)["__type"], name)
            by_arn = ask(SecretId="arn:aws:secretsmanager:conclave:secret:secret:db")
            equal(by_arn["VersionId"], ask(SecretId="db")["VersionId"], "the ARN of a mount without a region")
            aws("UpdateSecretVersionStage", SecretId="/prod/db", VersionStage="AWSCURRENT", MoveToVersionId=pending, RemoveFromVersionId=third)
            eventually(lambda: ask(SecretId=made["ARN"]).get("SecretString") == "two", "the cache follows a label")
        finally:
            agent.terminate()
    vault("POST", "sys/mounts/no-region", {"type": "kv-v2"})
    vault("POST", "no-region/data/a", {"data": {"b": "c"}})
    for mount, sent, status in ("no-region", token, 200), ("no-region", "", 403), ("sys/mounts", token, 400), ("unversioned", token, 400):
        equal(request(ADDRESS, "GET", f"/secretsmanager/get?mount={mount}&SecretId=a", token=sent).status, status, mount)


def main() -> None:
    add_region()
    with tempfile.TemporaryDirectory() as folder:
        a_change_of_form_is_told()
        leaked_values_are_found()
        a_restore_names_what_differs(f"{folder}/backup.snap")
        replicas_are_followed(f"{folder}/backup.snap")
        lists_serve_readers()
        only_the_meant_secret_is_recorded()
        the_agent_passes_answers_on(Path(folder))


main()
