"""One secret, written by each of the four APIs and read by all: with one set of versions, tags, rights and audit records."""

import base64
import json
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import aws_clients
import hvac
from basics import check, equal
from cloud_clients import (
    FOLLOWER,
    azure,
    azure_refuses,
    google,
    google_refuses,
    raised,
    token_with,
    vault,
)
from wire import CA_CERT, TOKEN

TEXT = 'canary "päss"\n'
# Not as a printer of JSON would write it.
JSON = '{ "user": "ann",\n "port": 5432.0, "password": "canary" }'
BINARY = b"\xff\x00canary\xfe"
BINARY_TYPE = "application/octet-stream; encoding=base64"


class Clients:
    def __init__(self, token: str = TOKEN, key: tuple[str, ...] = aws_clients.ACCESS_KEY) -> None:
        self.vault = hvac.Client(FOLLOWER, token, verify=CA_CERT).secrets.kv.v2
        self.aws, self.azure = aws_clients.client(key, url=FOLLOWER), azure(token)
        self.rest, self.grpc = google("rest", token), google("grpc", token)

    def writers(self, name: str) -> dict[str, Callable[[Any], object]]:
        def by_google(client: Any) -> Callable[[Any], object]:
            return lambda value: client.add_secret_version(parent=resource(name), payload={"data": as_bytes(value)})

        return {
            "vault": lambda value: self.vault.create_or_update_secret(name, json.loads(value) if value == JSON else {"value": value}),
            "aws": lambda value: self.aws.put_secret_value(SecretId=name, **{aws_field(value): value}),
            "google": by_google(self.rest),
            "grpc": by_google(self.grpc),
            "azure": lambda value: self.azure.set_secret(name, value),
        }


def resource(name: str) -> str:
    return f"projects/secret/secrets/{name}"


def as_bytes(value: str | bytes) -> bytes:
    return value if isinstance(value, bytes) else value.encode()


def aws_field(value: str | bytes) -> str:
    return "SecretBinary" if isinstance(value, bytes) else "SecretString"


def each_writes_and_all_read(admin: Clients) -> None:
    admin.azure.set_secret("shared", "first", tags={"team": "shop"})
    number = 1
    for writer, write in admin.writers("shared").items():
        # Vault's and Azure's APIs have only texts.
        for value in (TEXT, JSON) if writer in ("vault", "azure") else (TEXT, JSON, BINARY):
            write(value)
            number, what = number + 1, f"{value!r} by {writer}"
            text = base64.b64encode(value).decode() if isinstance(value, bytes) else value
            read = admin.vault.read_secret_version("shared", raise_on_deleted_version=True)["data"]
            equal((read["data"], read["metadata"]["version"]), (json.loads(value) if value == JSON else {"value": text}, number), what)

            by_aws, by_azure = admin.aws.get_secret_value(SecretId="shared"), admin.azure.get_secret("shared")
            if writer == "vault" and value == JSON:
                # Vault's API has written fields, and no text.
                text = by_aws["SecretString"]
                equal(json.loads(text), json.loads(value), what)
            exact = value if isinstance(value, bytes) else text
            equal(by_aws[aws_field(value)], exact, f"{what}, read by AWS's API")
            equal((by_azure.value, by_azure.properties.content_type), (text, BINARY_TYPE if value == BINARY else None), f"{what}, by Azure's")
            equal(by_azure.properties.version, by_aws["VersionId"].replace("-", ""), f"the version's ID of {what}")
            for client in (admin.rest, admin.grpc):
                found = client.access_secret_version(name=f"{resource('shared')}/versions/latest")
                equal((found.payload.data, found.name), (as_bytes(exact), f"{resource('shared')}/versions/{number}"), f"{what}, by Google's")


def metadata_is_shared(admin: Clients) -> None:
    name = resource("shared")
    equal(admin.aws.describe_secret(SecretId="shared")["Tags"], [{"Key": "team", "Value": "shop"}], "Azure's tags at AWS's API")
    admin.aws.tag_resource(SecretId="shared", Tags=[{"Key": "Owner", "Value": "Ann B"}])
    equal(admin.azure.get_secret("shared").properties.tags, {"team": "shop", "Owner": "Ann B"}, "AWS's tags at Azure's API")
    tags = admin.azure.set_secret("shared", JSON, tags={"team": "web"}).properties.tags
    equal(tags, {"team": "web", "Owner": "Ann B"}, "a new version by Azure's API keeps the other tags")

    admin.aws.put_secret_value(SecretId="shared", SecretString="staged", VersionStages=["AWSPENDING", "green"])
    equal((admin.azure.get_secret("shared").value, admin.grpc.access_secret_version(name=f"{name}/versions/latest").payload.data),
          (JSON, JSON.encode()), "a staged version is not the current one")
    equal(admin.grpc.access_secret_version(name=f"{name}/versions/green").payload.data, b"staged", "a staging label as an alias")
    secret = admin.grpc.get_secret(name=name)
    secret.labels["more"], secret.version_aliases["first"] = "yes", 1
    admin.grpc.update_secret(secret=secret, update_mask={"paths": ["labels", "version_aliases"]})
    equal([admin.aws.get_secret_value(SecretId="shared", VersionStage=stage)["SecretString"] for stage in ("first", "green", "AWSPENDING")],
          ["first", "staged", "staged"], "an alias as a staging label, beside the others")

    admin.azure.begin_delete_secret("shared").wait()
    aws_clients.refused("InvalidRequestException", admin.aws.get_secret_value, "marked for deletion", SecretId="shared")
    google_refuses("NOT_FOUND", "not found", admin.rest.access_secret_version, name=f"{name}/versions/1")
    google_refuses("ALREADY_EXISTS", "deletion", admin.rest.create_secret, parent="projects/secret", secret_id="shared", secret={"labels": {"a": "b"}})
    admin.aws.restore_secret(SecretId="shared")
    equal(admin.azure.get_secret("shared").value, JSON, "deleted by Azure's API, restored by AWS's")


def a_deny_holds_at_all(admin: Clients) -> None:
    admin.azure.set_secret("denied", "canary")
    token_with("all-secrets", {"secret/*": "read"})
    deny = {"Effect": "Deny", "Action": "secretsmanager:GetSecretValue", "Resource": "arn:aws:secretsmanager:*:*:secret:denied-??????"}
    for name, policy in [("hcl", 'path "secret/data/denied" { capabilities = ["deny"] }'),
                         ("json", '\ufeff{"path": {"secret/data/denied": {"capabilities": ["deny"]}}}'),
                         ("iam", json.dumps({"Version": "2012-10-17", "Statement": [deny]}))]:
        vault("PUT", f"sys/policies/acl/deny-{name}", {"policy": policy})
        policies = ["all-secrets", f"deny-{name}"]
        caller = Clients(vault("POST", "auth/token/create", {"policies": policies})["auth"]["client_token"], aws_clients.new_key(policies=policies))
        equal(caller.azure.get_secret("shared").value, JSON, "another secret")
        raised(hvac.exceptions.Forbidden, caller.vault.read_secret_version, "denied", raise_on_deleted_version=True)
        aws_clients.refused("AccessDeniedException", caller.aws.get_secret_value, SecretId="denied")
        azure_refuses(403, "Forbidden", caller.azure.get_secret, "denied")
        for client in (caller.rest, caller.grpc):
            google_refuses("PERMISSION_DENIED", "permission denied", client.access_secret_version, name=f"{resource('denied')}/versions/1")


def an_alias_needs_the_right_to_stage(admin: Clients) -> None:
    caller = Clients(token_with("all-metadata", {"secret/metadata/*": "read update"}))
    secret = admin.grpc.get_secret(name=resource("shared"))
    secret.labels["more"], secret.version_aliases["first"] = "again", 2
    secret.etag = caller.grpc.update_secret(secret=secret, update_mask={"paths": ["labels"]}).etag
    google_refuses("PERMISSION_DENIED", "denied", caller.grpc.update_secret, secret=secret, update_mask={"paths": ["version_aliases"]})
    equal(admin.aws.get_secret_value(SecretId="shared", VersionStage="first")["SecretString"], "first", "the label has not moved")


def writes_at_once_lose_nothing(admin: Clients) -> None:
    admin.azure.set_secret("contended", "first")
    writers = admin.writers("contended")
    # At another node, so that their transactions conflict.
    writers["leader"] = lambda value: vault("POST", "secret/data/contended", {"data": {"value": value}})
    with ThreadPoolExecutor(len(writers)) as pool:
        list(pool.map(lambda writer: [writers[writer](f"{writer} {turn}") for turn in range(5)], writers))
    versions = admin.grpc.list_secret_versions(parent=resource("contended"))
    found = [admin.grpc.access_secret_version(name=version.name).payload.data.decode() for version in versions]
    equal(sorted(found), sorted(["first", *(f"{writer} {turn}" for writer in writers for turn in range(5))]), "one version for each write")


def all_is_recorded() -> None:
    text = "".join(log.read_text() for log in Path(os.environ["CLUSTER_JSON"]).parent.rglob("four-apis.log"))
    requests = [json.loads(line).get("request", {}) for line in text.splitlines()]
    recorded = {asked.get("action") for asked in requests if asked.get("path") == "secret/data/shared"}
    for action in ("secretsmanager:GetSecretValue", "gcp:AccessSecretVersion", "gcp:AddSecretVersion", "azure:GetSecret", "azure:SetSecret"):
        check(action in recorded, f"no record of {action}")
    for value in (b"canary", base64.b64encode(BINARY), base64.b64encode(TEXT.encode()), TOKEN.encode()):
        check(value not in text.encode(), f"{value!r} is in the audit log")


def main() -> None:
    vault("POST", "sys/audit/four-apis", {"type": "file", "options": {"file_path": "four-apis.log"}})
    admin = Clients()
    each_writes_and_all_read(admin)
    metadata_is_shared(admin)
    a_deny_holds_at_all(admin)
    an_alias_needs_the_right_to_stage(admin)
    writes_at_once_lose_nothing(admin)
    all_is_recorded()
    vault("DELETE", "sys/audit/four-apis")


if __name__ == "__main__":
    main()
