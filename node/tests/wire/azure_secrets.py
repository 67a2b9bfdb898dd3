"""Azure's SDK for Key Vault's secrets at a follower, with a token and with client credentials."""

import logging
import os
import re
from datetime import UTC, datetime, timedelta
from typing import Any

from azure.core.exceptions import ClientAuthenticationError
from azure.identity import EnvironmentCredential
from basics import check, equal
from cloud_clients import FOLLOWER, azure, azure_refuses, raised, token_with, vault
from wire import TOKEN, request

MOUNT = "team/azure"
PAST, FUTURE = datetime(2020, 1, 2, tzinfo=UTC), datetime(2040, 1, 2, tzinfo=UTC)


def versions(client: Any) -> None:
    # The client's first request: it comes without its body, for the challenge.
    first = client.set_secret("db", "one", content_type="text/plain", tags={"team": "shop"}, not_before=PAST, expires_on=FUTURE)
    old = first.properties.version
    check(re.fullmatch("[0-9a-f]{32}", old), f"a version as Azure names them: {old}")
    equal((first.id, first.value), (f"{FOLLOWER}/secrets/db/{old}", "one"), "a new secret")
    second = client.set_secret("db", "twö", tags={"team": "bank"})
    equal((client.get_secret("db").id, client.get_secret("db").value), (second.id, "twö"), "the current version")
    equal((second.properties.content_type, second.properties.expires_on), (None, None), "properties belong to a version")
    found = client.get_secret("db", old).properties
    equal((found.content_type, found.tags, found.not_before, found.expires_on, found.enabled),
          ("text/plain", {"team": "shop"}, PAST, FUTURE, True), "the earlier version")
    check(abs(found.created_on - datetime.now(UTC)) < timedelta(minutes=10), "the time of its creation")
    equal(vault("GET", f"{MOUNT}/metadata/db")["data"]["custom_metadata"], {"team": "bank"}, "tags are custom metadata")
    azure_refuses(404, "SecretNotFound", client.get_secret, "db", "0" * 32)
    azure_refuses(404, "SecretNotFound", client.get_secret, "none")
    azure_refuses(404, "SecretNotFound", client.update_secret_properties, "none", content_type="a/b")

    equal(client.update_secret_properties("db", old, enabled=False).enabled, False, "disabled")
    error = azure_refuses(403, "Forbidden", client.get_secret, "db", old)
    equal(error.error.innererror["code"], "SecretDisabled", "why it is forbidden")
    check(vault("GET", f"{MOUNT}/metadata/db")["data"]["versions"]["1"]["deletion_time"], "Vault's API calls it deleted")
    client.update_secret_properties("db", old, enabled=True, expires_on=PAST, tags={"old": "yes"})
    found = client.get_secret("db", old)
    equal((found.value, found.properties.content_type, found.properties.tags), ("one", "text/plain", {"old": "yes"}), "expired, and read")
    equal(client.update_secret_properties("db", content_type="a/b").tags, {"team": "bank"}, "the tags of the current version stay")
    equal(client.set_secret("db", "", enabled=False).properties.enabled, False, "disabled from the start")
    azure_refuses(403, "Forbidden", client.get_secret, "db")
    client.update_secret_properties("db", enabled=True)
    equal(client.get_secret("db").value, "", "an empty value")
    pages = [[version.version for version in page] for page in client.list_properties_of_secret_versions("db", max_page_size=2).by_page()]
    equal((pages[0], len(pages[1])), ([old, second.properties.version], 1), "versions in pages")

    for arguments, named in [(("a_b", "x"), {}), (("x" * 128, "x"), {}), (("big", "x" * 25_601), {}),
                             (("db", "x"), {"tags": {f"t{number}": "x" for number in range(16)}})]:
        azure_refuses(400, "BadParameter", client.set_secret, *arguments, **named)
    azure_refuses(501, "NotImplemented", client.backup_secret, "db")


def deletion(client: Any) -> None:
    def names(listing: Any) -> list[str]:
        return [secret.name for secret in listing]

    for other in ("a_b", "folder/inside"):
        vault("POST", f"{MOUNT}/data/{other}", {"data": {"a": "b"}})
    for number in range(4):
        client.set_secret(f"more-{number}", f"value {number}")
    pages = [names(page) for page in client.list_properties_of_secrets(max_page_size=2).by_page()]
    equal(([name for page in pages for name in page], len(pages) >= 3), (["db", *(f"more-{n}" for n in range(4))], True), "secrets in pages")

    azure_refuses(404, "SecretNotFound", client.purge_deleted_secret, "more-1")
    for name in ("more-1", "more-2"):
        deleted = client.begin_delete_secret(name).result()
    equal((deleted.recovery_id, deleted.scheduled_purge_date - deleted.deleted_date),
          (f"{FOLLOWER}/deletedsecrets/more-2", timedelta(days=90)), "a soft deletion")
    equal(client.get_deleted_secret("more-2").deleted_date, deleted.deleted_date, "the deleted secret")
    equal(names(client.list_deleted_secrets(max_page_size=1)), ["more-1", "more-2"], "deleted secrets")
    equal(names(client.list_properties_of_secrets()), ["db", "more-0", "more-3"], "the others")
    for action in (client.get_secret, client.begin_delete_secret):
        azure_refuses(404, "SecretNotFound", action, "more-1")
    equal(request(FOLLOWER, "GET", f"/v1/{MOUNT}/data/more-1").status, 404, "Vault's API does not read it either")
    error = azure_refuses(409, "Conflict", client.set_secret, "more-1", "x")
    equal(error.error.innererror["code"], "ObjectIsDeletedButRecoverable", "why the name is taken")
    client.begin_recover_deleted_secret("more-1").wait()
    equal(client.get_secret("more-1").value, "value 1", "recovered")
    client.purge_deleted_secret("more-2")
    azure_refuses(404, "SecretNotFound", client.begin_recover_deleted_secret, "more-2")
    client.set_secret("more-2", "anew")
    equal(len(list(client.list_properties_of_secret_versions("more-2"))), 1, "a purged name begins anew")


def rights() -> None:
    raised(ClientAuthenticationError, azure("s.unknown").get_secret, "db")
    writer = azure(token_with("writer", {f"{MOUNT}/data/more-0": "read update"}))
    equal(writer.set_secret("more-0", "next", content_type="text/plain").value, "next", "a writer")
    for action, arguments, named in [
        (writer.get_secret, ("more-1",), {}),
        (writer.set_secret, ("more-0", "x"), {"tags": {"team": "admins"}}),
        (writer.set_secret, ("more-0", "x"), {"enabled": False}),
        (writer.update_secret_properties, ("more-0",), {"enabled": False}),
        (writer.begin_delete_secret, ("more-0",), {}),
        (lambda: list(writer.list_properties_of_secrets()), (), {}),
    ]:
        azure_refuses(403, "Forbidden", action, *arguments, **named)
    editor = azure(token_with("editor", {f"{MOUNT}/metadata/*": "update"}))
    editor.update_secret_properties("more-0", content_type="a/b")
    azure_refuses(403, "Forbidden", editor.update_secret_properties, "more-0", content_type="a/c", enabled=False)
    found = writer.get_secret("more-0")
    equal((found.value, found.properties.content_type), ("next", "a/b"), "what was refused has changed nothing")
    switch = token_with("switch", {f"{MOUNT}/delete/*": "update"})
    azure_refuses(403, "Forbidden", azure(switch).update_secret_properties, "more-0", enabled=False, tags={"a": "b"})
    equal(azure(switch).update_secret_properties("more-0", enabled=False).enabled, False, "disabled by the right to delete")

    for body in ['{"value": ["canary"]}', '{"value": "canary"', "{}", '{"value": "canary", "attributes": {"exp": "canary"}}']:
        answer = request(FOLLOWER, "PUT", "/secrets/db?api-version=7.4", body, token=None, headers={"Authorization": f"Bearer {TOKEN}"})
        equal((answer.status, answer.json["error"]["code"], b"canary" in answer.body), (400, "BadParameter", False), body)


def client_credentials() -> None:
    token_with("azure-app", {f"{MOUNT}/data/more-1": "read"})
    vault("POST", "sys/auth/azure-apps", {"type": "approle"})
    vault("POST", "sys/config/cloud-apis", {"azure_approle_mount": "azure-apps"})
    vault("POST", "auth/azure-apps/role/app", {"token_policies": "azure-app"})
    # With the tenant adfs, the SDK does not ask Microsoft whether it knows the authority.
    os.environ.update(AZURE_AUTHORITY_HOST=FOLLOWER, AZURE_TENANT_ID="adfs",
                      AZURE_CLIENT_ID=vault("GET", "auth/azure-apps/role/app/role-id")["data"]["role_id"],
                      AZURE_CLIENT_SECRET=vault("POST", "auth/azure-apps/role/app/secret-id", {})["data"]["secret_id"])
    client = azure(EnvironmentCredential())
    equal(client.get_secret("more-1").value, "value 1", "by client credentials")
    azure_refuses(403, "Forbidden", client.get_secret, "db")
    os.environ["AZURE_CLIENT_SECRET"] = "wrong"
    logging.getLogger("azure.identity").setLevel(logging.ERROR)
    error = raised(ClientAuthenticationError, azure(EnvironmentCredential()).get_secret, "more-1")
    check("invalid role or secret" in str(error).lower(), f"a wrong client secret: {error}")
    discovery = request(FOLLOWER, "GET", "/adfs/.well-known/openid-configuration", token=None).json
    check({"authorization_endpoint", "token_endpoint", "issuer", "jwks_uri"} <= set(discovery), "what Node's SDK demands")
    answer = request(FOLLOWER, "POST", "/adfs/oauth2/token", "grant_type=password&username=a&password=b", token=None)
    equal((answer.status, answer.json["error"]), (400, "unsupported_grant_type"), "another grant")


def main() -> None:
    vault("POST", f"sys/mounts/{MOUNT}", {"type": "kv-v2"})
    vault("POST", "sys/config/cloud-apis", {"azure_mount": MOUNT})
    versions(azure())
    deletion(azure())
    rights()
    client_credentials()
    vault("POST", "sys/config/cloud-apis", {"azure_mount": "secret"})


main()
