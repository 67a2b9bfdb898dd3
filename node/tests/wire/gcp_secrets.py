"""Google's SDK for Secret Manager at a follower, over REST and over gRPC."""

import base64
import json
import os
import tempfile
import time
from typing import Any

import grpc
from basics import check, equal
from cloud_clients import FOLLOWER, google, google_refuses, raised, token_with, vault
from google.auth import crypt, jwt
from wire import TOKEN, conclave, request

# The check value of CRC-32C.
DIGITS, DIGITS_CRC = b"123456789", 0xE3069283
SERVICE = "/google.cloud.secretmanager.v1.SecretManagerService/"


def create(client: Any, parent: str, name: str, **secret: Any) -> Any:
    return client.create_secret(parent=parent, secret_id=name, secret={"replication": {"automatic": {}}, **secret})


def access(client: Any, name: str, version: object) -> bytes:
    return bytes(client.access_secret_version(name=f"{name}/versions/{version}").payload.data)


def versions(client: Any, mount: str) -> None:
    parent = f"projects/{mount}"
    name = create(client, parent, "db").name
    equal(name, f"{parent}/secrets/db", "the name")
    google_refuses("ALREADY_EXISTS", "already exists", client.create_secret, parent=parent, secret_id="db", secret={"labels": {"a": "b"}})
    google_refuses("NOT_FOUND", "has no versions", client.access_secret_version, name=f"{name}/versions/latest")
    google_refuses("NOT_FOUND", "not found", client.add_secret_version, parent=f"{parent}/secrets/none", payload={"data": b"x"})
    google_refuses("INVALID_ARGUMENT", "hecksum", client.add_secret_version, parent=name, payload={"data": DIGITS, "data_crc32c": 1})

    first = client.add_secret_version(parent=name, payload={"data": DIGITS, "data_crc32c": DIGITS_CRC})
    second = client.add_secret_version(parent=name, payload={"data": bytes(range(256)) * 256})
    equal((first.name, first.state.name, first.client_specified_payload_checksum), (f"{name}/versions/1", "ENABLED", True), "a version")
    check(not second.client_specified_payload_checksum and abs(second.create_time.timestamp() - time.time()) < 600, "the second")
    equal(client.access_secret_version(name=first.name).payload.data_crc32c, DIGITS_CRC, "the checksum")
    equal(client.access_secret_version(name=f"{name}/versions/latest").name, second.name, "latest is named by its number")
    equal(access(client, name, "latest"), bytes(range(256)) * 256, "64 KiB")
    google_refuses("INVALID_ARGUMENT", "65536", client.add_secret_version, parent=name, payload={"data": b"x" * 65_537})
    google_refuses("NOT_FOUND", "not found", client.access_secret_version, name=f"{name}/versions/3")

    disabled = client.disable_secret_version(request={"name": first.name, "etag": first.etag})
    equal(disabled.state.name, "DISABLED", "disabled")
    google_refuses("FAILED_PRECONDITION", "DISABLED", client.access_secret_version, name=first.name)
    check(vault("GET", f"{mount}/metadata/db")["data"]["versions"]["1"]["deletion_time"], "Vault's API calls it deleted")
    google_refuses("FAILED_PRECONDITION", "etag", client.enable_secret_version, name=first.name, etag=first.etag)
    client.enable_secret_version(request={"name": first.name, "etag": disabled.etag})
    equal(access(client, name, 1), DIGITS, "enabled again")
    equal(client.destroy_secret_version(name=second.name).state.name, "DESTROYED", "destroyed")
    for action in (client.access_secret_version, client.enable_secret_version, client.destroy_secret_version):
        google_refuses("FAILED_PRECONDITION", "DESTROYED", action, name=second.name)
    equal(client.get_secret_version(name=f"{name}/versions/latest").state.name, "DESTROYED", "latest does not fall back")

    client.add_secret_version(parent=name, payload={"data": b"third"})
    pages = list(client.list_secret_versions(request={"parent": name, "page_size": 2}).pages)
    equal([[version.name[-1] for version in page.versions] for page in pages], [["3", "2"], ["1"]], "the newest first")
    equal(pages[0].total_size, 3, "the number of versions")
    enabled = client.list_secret_versions(request={"parent": name, "filter": "state:(ENABLED OR DISABLED)"})
    equal([version.name[-1] for version in enabled], ["3", "1"], "versions by state")


def settings(client: Any, mount: str) -> None:
    parent, name = f"projects/{mount}", f"projects/{mount}/secrets/db"

    def changed(mask: str, **secret: Any) -> dict[str, Any]:
        return {"secret": {"name": name, **secret}, "update_mask": {"paths": mask.split()}}

    before = client.get_secret(name=name)
    after = client.update_secret(request=changed("labels version_aliases", labels={"team": "shop"}, version_aliases={"old": 1},
                                                 annotations={"not": "in the mask"}, etag=before.etag))
    equal((dict(after.labels), dict(after.version_aliases), dict(after.annotations)), ({"team": "shop"}, {"old": 1}, {}), "the mask")
    equal(client.get_secret(name=name), after, "read back")
    equal(access(client, name, "old"), DIGITS, "by alias")
    equal(vault("GET", f"{mount}/metadata/db")["data"]["custom_metadata"], {"team": "shop"}, "labels are custom metadata")
    equal(dict(client.update_secret(request=changed("annotations", annotations={"A.b": "x y"})).annotations), {"A.b": "x y"}, "annotations")
    for status, words, fields in [
        ("FAILED_PRECONDITION", "etag", changed("labels", etag=before.etag)),
        ("INVALID_ARGUMENT", "alias", changed("version_aliases", version_aliases={"latest": 1})),
        ("INVALID_ARGUMENT", "alias", changed("version_aliases", version_aliases={"new": 9})),
        ("INVALID_ARGUMENT", "alias", changed("version_aliases", version_aliases={"AWSCURRENT": 1})),
        ("INVALID_ARGUMENT", "label", changed("labels", labels={"Upper": "x"})),
        ("INVALID_ARGUMENT", "update_mask", changed("replication")),
        ("INVALID_ARGUMENT", "ttl", changed("ttl", ttl={"seconds": 1})),
    ]:
        google_refuses(status, words, client.update_secret, **fields)

    placed = create(client, parent, "placed", replication={"user_managed": {"replicas": [{"location": "europe-west1"}]}})
    equal(placed.replication.user_managed.replicas[0].location, "europe-west1", "the replication is told back")
    expiring = client.update_secret(secret={"name": placed.name, "ttl": {"seconds": 3600}}, update_mask={"paths": ["ttl"]})
    check(abs(expiring.expire_time.timestamp() - placed.create_time.timestamp() - 3600) < 600, "a ttl is told as a time")
    check("expire_time" not in client.update_secret(secret={"name": placed.name}, update_mask={"paths": ["expire_time"]}), "no expiry")
    regional = f"{parent}/locations/europe-west1/secrets/db"
    equal(client.access_secret_version(name=f"{regional}/versions/old").name, f"{regional}/versions/1", "a regional name")
    for other in ("a.b", "folder/inside"):
        vault("POST", f"{mount}/data/{other}", {"data": {"a": "b"}})
    for number in range(3):
        create(client, parent, f"more_{number}", labels={"team": "bank", "empty": ""})
    pages = list(client.list_secrets(request={"parent": parent, "page_size": 2}).pages)
    listed = [secret.name.rsplit("/", 1)[1] for page in pages for secret in page.secrets]
    equal((listed, len(pages) >= 3), (["db", "more_0", "more_1", "more_2", "placed"], True), "the names that Google allows, in pages")
    found = client.list_secrets(request={"parent": parent, "filter": "labels.team=bank AND NOT name:_1"})
    equal([secret.name[-1] for secret in found], ["0", "2"], "secrets by label and name")

    for status, words, action, fields in [
        ("INVALID_ARGUMENT", "secret ID", client.create_secret, {"parent": parent, "secret_id": "a/b", "secret": {"labels": {"a": "b"}}}),
        ("INVALID_ARGUMENT", "secret ID", client.get_secret, {"name": f"{parent}/secrets/a.b"}),
        ("INVALID_ARGUMENT", "topics", client.create_secret, {"parent": parent, "secret_id": "t", "secret": {"topics": [{"name": "t"}]}}),
        ("INVALID_ARGUMENT", "filter", client.list_secrets, {"parent": parent, "filter": "topics.name:x"}),
        ("INVALID_ARGUMENT", "token", client.list_secrets, {"parent": parent, "page_token": "?"}),
        ("UNIMPLEMENTED", "policies", client.get_iam_policy, {"resource": name}),
        ("NOT_FOUND", "KV version 2", client.get_secret, {"name": "projects/none/secrets/db"}),
        ("INVALID_ARGUMENT", "mount", client.add_secret_version, {"parent": "projects/cubbyhole/secrets/db", "payload": {"data": b"x"}}),
        ("INVALID_ARGUMENT", "mount", client.add_secret_version, {"parent": "projects/google-v1/secrets/db", "payload": {"data": b"x"}}),
        ("FAILED_PRECONDITION", "etag", client.delete_secret, {"name": name, "etag": before.etag}),
    ]:
        google_refuses(status, words, action, **fields)
    client.delete_secret(name=placed.name)
    for action in (client.get_secret, client.delete_secret):
        google_refuses("NOT_FOUND", "not found", action, name=placed.name)


def rights(transport: str, mount: str) -> None:
    parent, name = f"projects/{mount}", f"projects/{mount}/secrets/db"
    stranger = google(transport, "s.unknown")
    for asked in (name, "projects/none/secrets/db"):
        # Over REST, the SDK tries to renew its credential after 401.
        error = raised(Exception, stranger.get_secret, name=asked)
        equal(type(error).__name__, "Unauthenticated" if transport == "grpc" else "RefreshError", "an unknown token")
    reader = google(transport, token_with("reader", {f"{mount}/data/db": "read"}))
    equal(access(reader, name, 1), DIGITS, "a reader")
    for action, fields in [
        (reader.access_secret_version, {"name": f"{parent}/secrets/more_0/versions/1"}),
        (reader.get_secret, {"name": name}),
        (reader.get_secret, {"name": "projects/none/secrets/db"}),
        (reader.list_secrets, {"parent": parent}),
        (reader.add_secret_version, {"parent": name, "payload": {"data": b"x"}}),
        (reader.disable_secret_version, {"name": f"{name}/versions/1"}),
        (reader.destroy_secret_version, {"name": f"{name}/versions/1"}),
        (reader.delete_secret, {"name": name}),
    ]:
        google_refuses("PERMISSION_DENIED", "permission denied", action, **fields)
    editor = google(transport, token_with("editor", {f"{mount}/metadata/db": "update"}))
    told = editor.update_secret(secret={"name": name}, update_mask={"paths": ["annotations"]})
    equal((told.name, dict(told.labels)), (name, {}), "who may not read the labels is not told them")
    google_refuses("PERMISSION_DENIED", "permission denied", editor.update_secret, secret={"name": name, "ttl": {"seconds": 99}},
                   update_mask={"paths": ["ttl"]})
    lister = google(transport, token_with("lister", {f"{mount}/metadata/*": "list"}))
    equal({(secret.etag, len(secret.labels)) for secret in lister.list_secrets(parent=parent)}, {("", 0)}, "names alone")
    equal(list(lister.list_secrets(request={"parent": parent, "filter": "labels.team=bank"})), [], "no filter by what is hidden")
    vault("POST", f"{mount}/metadata/db", {"cas_required": True})
    google_refuses("INVALID_ARGUMENT", "check-and-set", google(transport).add_secret_version, parent=name, payload={"data": b"x"})


def service_account_keys(mount: str) -> None:
    name = f"projects/{mount}/secrets/db"
    token_with("robot", {f"{mount}/data/db": "read"})
    key = json.loads(conclave("access-key", "create", "-type=gcp", "-policy=robot"))
    check(key["token_uri"].startswith("https://127.0.0.1:"), "no client takes the key to Google")
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump(key, file)
        file.flush()
        os.environ["GOOGLE_APPLICATION_CREDENTIALS"] = file.name
        clients = [google(transport, None) for transport in ("rest", "grpc")]
    for client in clients:
        equal(access(client, name, 1), DIGITS, "by the key of a service account")
        google_refuses("PERMISSION_DENIED", "permission denied", client.get_secret, name=name)

    def signed(key_id: str = key["private_key_id"], **changes: Any) -> str:
        now, email = int(time.time()), key["client_email"]
        claims = {"iss": email, "sub": email, "aud": "https://secretmanager.googleapis.com/", "iat": now, "exp": now + 3600, **changes}
        signer = crypt.RSASigner.from_string(key["private_key"], key_id)
        return str(jwt.encode(signer, {name: value for name, value in claims.items() if value is not None}).decode())

    def status(bearer: str) -> int:
        return int(request(FOLLOWER, "GET", f"/v1/{name}/versions/1:access", token=None, headers={"Authorization": f"Bearer {bearer}"}).status)

    good, now = signed(), int(time.time())
    equal([status(good), status(signed(aud=None, scope="https://www.googleapis.com/auth/cloud-platform"))], [200, 200], "good JWTs")
    aws_key = vault("POST", "sys/access-keys", {"policies": ["robot"]})["data"]["access_key_id"]
    head, _, signature = good.split(".")
    for why, bad in {
        "other claims": f"{head}.{signed(iat=now - 9).split('.')[1]}.{signature}",
        "expired": signed(iat=now - 4000, exp=now - 400),
        "without an end": signed(exp=None),
        "for a year": signed(exp=now + 365 * 86_400),
        "for another service": signed(aud="https://storage.googleapis.com/"),
        "for no service": signed(aud=None),
        "for another user": signed(sub="ann@example.com"),
        "an unknown key": signed("AKIAUNKNOWN"),
        "a key for AWS": signed(aws_key),
    }.items():
        equal(status(bad), 401, why)
    conclave("access-key", "revoke", key["private_key_id"])
    equal(status(good), 401, "a JWT of a revoked key")
    google_refuses("UNAUTHENTICATED", "", clients[1].access_secret_version, name=f"{name}/versions/1")


def without_an_sdk(mount: str) -> None:
    def ask(method: str, path: str, body: Any = None) -> Any:
        return request(FOLLOWER, method, f"/v1/{path}", body, token=None, headers={"Authorization": f"Bearer {TOKEN}"})

    name = f"projects/{mount}/secrets/more_0"
    payload = {"data": base64.urlsafe_b64encode(b"\xfb\xff").decode().rstrip("="), "data_crc32c": None}
    equal(ask("POST", f"{name}:addVersion", {"payload": payload}).status, 200, "the other spellings of JSON")
    equal(ask("GET", f"{name}/versions/1:access").json["payload"]["data"], "+/8=", "what was written")
    for body in ['{"payload": {"data": "canary!"}}', '{"payload": "canary"}', '{"payload": {"date": "canary"}}', '["canary"', "{}"]:
        answer = ask("POST", f"{name}:addVersion", body)
        equal((answer.status, answer.json["error"]["status"], b"canary" in answer.body), (400, "INVALID_ARGUMENT", False), body)
    equal(request(FOLLOWER, "GET", f"/v1/{name}", token=None).json["error"]["status"], "UNAUTHENTICATED", "no credential")
    with grpc.secure_channel(FOLLOWER.removeprefix("https://"), grpc.ssl_channel_credentials()) as channel:
        for method, message, code in [("GetSecret", b"\xff\xff", "INVALID_ARGUMENT"), ("Other", b"", "UNIMPLEMENTED")]:
            error = raised(grpc.RpcError, channel.unary_unary(SERVICE + method), message, metadata=[("authorization", f"Bearer {TOKEN}")])
            equal(error.code().name, code, method)

    vault("POST", "sys/mounts/projects", {"type": "kv"})
    vault("POST", name, {"a": "b"})
    equal(request(FOLLOWER, "GET", f"/v1/{name}").json["data"], {"a": "b"}, "a mount named projects")
    equal(ask("GET", name).json["data"], {"a": "b"}, "that mount, with a bearer token")
    equal(google("rest").get_secret(name=name).name, name, "the SDK beside that mount")
    vault("DELETE", "sys/mounts/projects")


def main() -> None:
    vault("POST", "sys/mounts/google-v1", {"type": "kv-v1"})
    for transport in ("rest", "grpc"):
        mount = f"google-{transport}"
        vault("POST", f"sys/mounts/{mount}", {"type": "kv-v2"})
        versions(google(transport), mount)
        settings(google(transport), mount)
        rights(transport, mount)
    service_account_keys("google-rest")
    without_an_sdk("google-rest")


main()
