"""Who may call AWS's APIs: signatures, access keys, STS and regions, each with what must be refused."""

import datetime
import json
import re
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest import mock

import signer
from aws_clients import (
    ACCESS_KEY,
    FOLLOWERS,
    LEADER,
    REGION,
    Key,
    api,
    aws_cli,
    client,
    new_key,
    refused,
    variables,
)
from basics import check, equal, eventually
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from wire import CA_CERT, NODES, conclave, request

ACCOUNT = "123456789012"
READ = '{"SecretId": "shop/db"}'
Headers = dict[str, str]


def sign(action: str, body: str, key: Key = ACCESS_KEY, service: str = "secretsmanager", minutes: int = 0, without: str = "") -> Headers:
    """The headers that botocore would send to the first follower, by a clock that is so many minutes ahead."""
    sent = AWSRequest("POST", f"{FOLLOWERS[0]}/", data=body.encode(), headers={
        "Host": FOLLOWERS[0].split("//")[1], "Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": f"secretsmanager.{action}"})

    class Signer(SigV4Auth):
        def headers_to_sign(self, signed: AWSRequest) -> Any:
            headers = super().headers_to_sign(signed)
            del headers[without]
            return headers

    now = datetime.datetime.now(datetime.UTC) + datetime.timedelta(minutes=minutes)
    with mock.patch("botocore.auth.get_current_datetime", return_value=now):
        Signer(Credentials(*key), service, REGION).add_auth(sent)
    return dict(sent.headers.items())


def send(headers: Headers, body: str, url: str = FOLLOWERS[0], path: str = "/") -> str:
    """Returns the code and the message of the error, or "OK"."""
    answer = request(url, "POST", path, body, token=None, headers=headers)
    equal(answer.headers["Content-Type"], "application/x-amz-json-1.1", "the type of an answer")
    check(answer.headers["Date"] and answer.headers["x-amzn-RequestId"], "SDKs need the date and the request's id")
    if answer.status == 200:
        return "OK"
    equal(answer.status, 400, f"the status of {answer.body!r}")
    return f"{answer.json['__type']}: {answer.json['Message']}"


def bad_signatures() -> None:
    def get(**changed: Any) -> Headers:
        return sign("GetSecretValue", READ, **changed)

    good = get()
    for expected, headers, body in [
        ("OK", good, READ),
        ("OK", get(minutes=4), READ),
        ("InvalidSignatureException: The request signature", get(key=(ACCESS_KEY[0], "wrong")), READ),
        ("InvalidSignatureException: The request signature", good, READ.replace("db", "bank")),
        ("InvalidSignatureException: The request signature", good | {"X-Amz-Target": "secretsmanager.DeleteSecret"}, READ),
        ("InvalidSignatureException: The request signature", good | {"Host": "other.example"}, READ),
        ("InvalidSignatureException: Signature expired", get(minutes=-6), READ),
        ("InvalidSignatureException: Signature not yet current", get(minutes=6), READ),
        ("InvalidSignatureException: Credential should be scoped to correct service", get(service="sts"), READ),
        ("InvalidSignatureException: The header 'x-amz-content-sha256'", good | {"X-Amz-Content-Sha256": "UNSIGNED-PAYLOAD"}, READ),
        ("IncompleteSignatureException: 'x-amz-date' must", get(without="x-amz-date"), READ),
        ("IncompleteSignatureException: 'x-amz-target' must", get(without="x-amz-target"), READ),
        ("IncompleteSignatureException: 'host' must", get(without="host"), READ),
        ("IncompleteSignatureException: 'x-amz-security-token' must", good | {"X-Amz-Security-Token": "AAAA"}, READ),
        ("IncompleteSignatureException: The only supported", good | {"Authorization": "Bearer s.token"}, READ),
        ("MissingAuthenticationTokenException", {"X-Amz-Target": good["X-Amz-Target"]}, READ),
        ("UnrecognizedClientException", get(key=("AKIAUNKNOWN", ACCESS_KEY[1])), READ),
        ("UnrecognizedClientException", get(key=(*ACCESS_KEY, "AAAA")), READ),
        ("UnknownOperationException", sign("NoSuchAction", READ), READ),
        ("UnknownOperationException", good | {"X-Amz-Target": "TrentService.Decrypt"}, READ),
        ("SerializationException", sign("GetSecretValue", "{canary"), "{canary"),
    ]:
        found = send(headers, body)
        check(found.startswith(expected) and "canary" not in found, f"expected {expected}, found {found}")
    check("no query" in send(good, READ, path="/?VersionStage=AWSPREVIOUS"), "a query that is not signed")
    # Over HTTP/2, the host is no header.
    done = subprocess.run(["curl", "-sS", "--http2", "--cacert", CA_CERT, "-w", " HTTP/%{http_version}", "-d", READ, f"{FOLLOWERS[0]}/",
                           *(f"-H{name}: {value}" for name, value in good.items())], capture_output=True, text=True, check=True)
    check('"SecretString"' in done.stdout and done.stdout.endswith("HTTP/2"), done.stdout)


def replays() -> None:
    secrets, delete = client(), '{"SecretId": "replayed"}'
    secrets.create_secret(Name="replayed", SecretString="kept")
    captured = sign("DeleteSecret", delete)
    equal(send(captured, delete), "OK", "the first deletion")
    secrets.restore_secret(SecretId="replayed")
    with ThreadPoolExecutor() as pool:
        for found in pool.map(lambda url: send(captured, delete, url), [*FOLLOWERS, LEADER]):
            check(found.startswith("ThrottlingException: This signature has already made a change"), f"a replay: {found}")
    equal(secrets.get_secret_value(SecretId="replayed")["SecretString"], "kept", "the secret after the replays")
    # boto3 gives equal requests of one second the same signature. None of its changes may be lost.
    for value in "abab":
        secrets.tag_resource(SecretId="replayed", Tags=[{"Key": "k", "Value": value}])
        equal(secrets.describe_secret(SecretId="replayed")["Tags"], [{"Key": "k", "Value": value}], "the tag")


def repeats_with_a_token() -> None:
    """Each request is sent with one signature, as an SDK does within one second."""
    secrets = client()
    requests = {}
    for action, name in (("CreateSecret", "Name"), ("PutSecretValue", "SecretId"), ("UpdateSecret", "SecretId")):
        body = json.dumps({name: "repeated", "SecretString": action, "ClientRequestToken": action.ljust(32, "0")})
        requests[action] = sign(action, body), body
        first, *repeats = (request(url, "POST", "/", body, None, requests[action][0]) for url in [LEADER, *FOLLOWERS, LEADER])
        equal([(one.status, one.json) for one in repeats], [(200, first.json)] * 3, f"the repeats of {action}")

    equal(send(*requests["PutSecretValue"]), "OK", "a repeat after a newer version")
    equal(secrets.get_secret_value(SecretId="repeated")["SecretString"], "UpdateSecret", "the value after the repeats")
    equal(len(secrets.list_secret_version_ids(SecretId="repeated", IncludeDeprecated=True)["Versions"]), 3, "the versions")

    # A token does not let a signature make a second change.
    body = json.dumps({"SecretId": "repeated", "Description": "first", "ClientRequestToken": "1" * 32})
    captured = sign("UpdateSecret", body)
    equal(send(captured, body), "OK", "the first description")
    secrets.update_secret(SecretId="repeated", Description="second")
    check(send(captured, body).startswith("ThrottlingException"), "a replay has changed the description")
    secrets.delete_secret(SecretId="repeated", ForceDeleteWithoutRecovery=True)
    check(send(*requests["CreateSecret"]).startswith("ThrottlingException"), "a replay has created the secret again")


def access_keys() -> None:
    entity = api("POST", "identity/entity", {"name": "shop", "policies": ["shop"]})["id"]
    printed = conclave("access-key", "create", "-entity=shop", "-description=the shop", "-format=env")
    key = tuple(re.findall(rf"AWS_{name}=\W?(\w+)", printed)[0] for name in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY"))
    secrets, sts = client(key), client(key, "sts")
    equal(secrets.get_secret_value(SecretId="shop/db")["SecretString"], "s3cret", "what an entity's policy allows")
    for name in ("bank", "no-such-secret"):
        refused("AccessDeniedException", secrets.get_secret_value, f"User: arn:aws:iam::{ACCOUNT}:user/shop is not authorized to perform: "
                f"secretsmanager:GetSecretValue on resource: {name}", SecretId=name)
    refused("AccessDeniedException", secrets.put_secret_value, SecretId="shop/db", SecretString="x")
    batch = secrets.batch_get_secret_value(SecretIdList=["shop/db", "bank", "shop/none"])
    equal(([value["Name"] for value in batch["SecretValues"]], [(error["SecretId"], error["ErrorCode"]) for error in batch["Errors"]]),
          (["shop/db"], [("bank", "AccessDeniedException"), ("shop/none", "ResourceNotFoundException")]), "a batch")
    identity = sts.get_caller_identity()
    equal((identity["Arn"], identity["UserId"], identity["Account"]), (f"arn:aws:iam::{ACCOUNT}:user/shop", entity, ACCOUNT), "the caller")
    listed = conclave("access-key", "list")
    check(re.search(rf"{key[0]} +aws +active +shop .*the shop", listed) and key[1] not in listed, listed)

    def is_refused(dead: Key, status: str | None) -> None:
        dead_client = client(dead, url=FOLLOWERS[1])
        refused("UnrecognizedClientException", dead_client.get_secret_value, SecretId="shop/db")
        refused("UnrecognizedClientException", dead_client.batch_get_secret_value, SecretIdList=["shop/db"])
        refused("UnrecognizedClientException", dead_client.get_random_password)
        refused("InvalidClientTokenId", client(dead, "sts").get_caller_identity, status=403)
        equal(api("LIST", "sys/access-keys")["key_info"].get(dead[0], {}).get("status"), status, "its status")

    api("POST", f"identity/entity/id/{entity}", {"disabled": True})
    is_refused(key, "disabled")
    check("disabled" in conclave("access-key", "create", "-entity=shop", code=2), "a key for a disabled entity")
    api("POST", f"identity/entity/id/{entity}", {"disabled": False})
    offboarded = new_key(entity=entity)
    secrets.get_secret_value(SecretId="shop/db")
    conclave("access-key", "revoke", key[0])
    is_refused(key, None)
    check("no access key" in conclave("access-key", "revoke", key[0], code=2), "a second revocation")
    conclave("identity", "offboard", "-yes", "shop")
    is_refused(offboarded, "revoked")
    refused("UnrecognizedClientException", client(new_key(policies="shop", bound_cidrs="192.0.2.0/24")).get_secret_value, SecretId="shop/db")


def keys_of_roles() -> None:
    api("POST", "auth/token/roles/ci", {"allowed_policies": "shop", "token_no_default_policy": True, "token_explicit_max_ttl": "1h"})
    key = new_key(role="ci")
    equal(client(key, "sts").get_caller_identity()["Arn"], f"arn:aws:iam::{ACCOUNT}:role/ci", "a role without the default policy")
    client(key).get_secret_value(SecretId="shop/db")
    described = api("GET", f"sys/access-keys/{key[0]}")
    check(described["policies"] == ["shop"] and described["expire_time"] and key[1] not in str(described), f"{described}")
    for capabilities, body, status in [(["update"], {"policies": "shop"}, 403), (["update", "sudo"], {"policies": "root"}, 400),
                                       (["update", "sudo"], {"policies": "shop"}, 200)]:
        api("PUT", "sys/policies/acl/keys", {"policy": f'path "sys/access-keys" {{ capabilities = {json.dumps(capabilities)} }}'})
        token = request(LEADER, "POST", "/v1/auth/token/create", {"policies": ["keys"]}).json["auth"]["client_token"]
        equal(request(LEADER, "POST", "/v1/sys/access-keys", body, token=token).status, status, f"{body} with {capabilities}")
    for body in [{}, {"entity": "nobody"}, {"role": "none"}, {"role": "ci", "policies": "shop"}, {"use_own_token": True, "ttl": "1h"},
                 {"policies": "shop", "public_key": "no key"}]:
        equal(request(LEADER, "POST", "/v1/sys/access-keys", body).status, 400, f"a key of {body}")
    conclave("access-key", "revoke", new_key(use_own_token=True)[0])
    # With the token that the revoked key stood for.
    google = api("POST", "sys/access-keys", {"policies": "shop", "public_key": signer.public_key()})["access_key_id"]
    refused("UnrecognizedClientException", client((google, signer.public_key())).get_secret_value, SecretId="shop/db")


def web_identity(folder: Path) -> None:
    api("POST", "sys/auth/pods", {"type": "jwt"})
    api("POST", "auth/pods/config", {"jwt_validation_pubkeys": [signer.public_key()]})
    role = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "conclave", "token_policies": "shop"}
    api("POST", "auth/pods/role/shop", role)
    api("POST", "auth/pods/role/brief", {**role, "token_ttl": "1s"})
    claims = {"sub": "system:serviceaccount:shop:web", "aud": "conclave", "iat": int(time.time()), "exp": int(time.time()) + 3600}
    asked = {"RoleArn": f"arn:aws:iam::{ACCOUNT}:role/shop", "RoleSessionName": "web", "WebIdentityToken": signer.sign(claims)}
    assume = client(service="sts").assume_role_with_web_identity
    refused("InvalidIdentityToken", assume, "There is no login at auth/kubernetes/login", **asked)
    api("POST", "sys/config/cloud-apis", {"aws_web_identity_mount": "pods"})

    def session(**changed: Any) -> tuple[Key, float]:
        made = assume(**asked | changed)["Credentials"]
        return (made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"]), made["Expiration"].timestamp()

    brief, brief_ends = session(RoleArn=f"arn:aws:iam::{ACCOUNT}:role/pods/brief")
    # A pod: variables, and no key.
    (folder / "token").write_text(signer.sign(claims) + "\n")
    pod = variables(key=()) | {"AWS_ROLE_ARN": asked["RoleArn"], "AWS_WEB_IDENTITY_TOKEN_FILE": str(folder / "token"), "HOME": str(folder)}
    program = "import boto3; print(boto3.client('secretsmanager').get_secret_value(SecretId='shop/db')['SecretString'])"
    done = subprocess.run([sys.executable, "-c", program], env=pod, capture_output=True, text=True, check=False)
    equal(done.stdout, "s3cret\n", f"stock boto3 in a pod: {done.stderr}")
    done = aws_cli(pod | {"AWS_ROLE_SESSION_NAME": "cli"}, "sts", "get-caller-identity", "--query=Arn", "--output=text")
    equal(done.stdout, f"arn:aws:sts::{ACCOUNT}:assumed-role/shop/cli\n", f"the CLI in a pod: {done.stderr}")

    key, ends = session(DurationSeconds=900)
    check(abs(ends - time.time() - 900) < 300, "the session ends when it was asked to")
    client(key, url=FOLLOWERS[1]).get_secret_value(SecretId="shop/db")
    refused("AccessDeniedException", client(key).get_secret_value, "assumed-role/shop/web", SecretId="bank")
    for code, mixed in [("UnrecognizedClientException", key[:2]), ("UnrecognizedClientException", (*key[:2], brief[2])),
                        ("InvalidSignatureException", (key[0], brief[1], key[2]))]:
        refused(code, client(mixed).get_secret_value, SecretId="shop/db")
    for code, changed in [
        ("InvalidIdentityToken", {"WebIdentityToken": signer.sign(claims | {"aud": "other"})}),
        ("InvalidIdentityToken", {"WebIdentityToken": signer.sign(claims | {"exp": 1})}),
        ("InvalidIdentityToken", {"RoleArn": f"arn:aws:iam::{ACCOUNT}:role/none"}),
        ("ValidationError", {"RoleArn": "arn:aws:iam::210987654321:role/shop"}),
        ("ValidationError", {"RoleArn": f"arn:aws:iam::{ACCOUNT}:role/../pods/shop"}),
        ("ValidationError", {"RoleSessionName": "<web>"}),
        ("ValidationError", {"DurationSeconds": 43_201}),
        ("ValidationError", {"Policy": '{"Statement": []}'}),
    ]:
        refused(code, assume, **asked | changed)
    refused("InvalidAction", client(service="sts").get_session_token)
    refused("SignatureDoesNotMatch", client((ACCESS_KEY[0], "wrong"), "sts").get_caller_identity, status=403)
    time.sleep(max(0.0, brief_ends + 1 - time.time()))
    refused("ExpiredTokenException", client(brief).get_secret_value, SecretId="shop/db")
    api("DELETE", "sys/auth/pods")
    refused("UnrecognizedClientException", client(key).get_secret_value, SecretId="shop/db")


def regions() -> None:
    europe = client(region="eu-west-1")
    home = europe.get_secret_value(SecretId="shop/db")["ARN"]
    check(home.startswith(f"arn:aws:secretsmanager:{REGION}:{ACCOUNT}:secret:shop/db-"), f"a region without a mount: {home}")
    own = home.replace(REGION, "eu-west-1")
    equal([europe.get_secret_value(SecretId=arn)["ARN"] for arn in (own, own[:-7])], [home, home], "ARNs with the caller's region")
    refused("ResourceNotFoundException", europe.get_secret_value, SecretId=own.replace(ACCOUNT, "210987654321"))
    warned = request(LEADER, "POST", "/v1/sys/config/cloud-apis", {"aws_regions": {"eu-west-1": "eu"}}).json["warnings"]
    check("no KV version 2 mount at eu/" in warned[0], f"{warned}")
    refused("InvalidRequestException", europe.get_secret_value, "mount", SecretId="shop/db")
    api("POST", "sys/mounts/eu", {"type": "kv", "options": {"version": "1"}})
    refused("InvalidRequestException", europe.create_secret, "mount with versions", Name="shop/db", SecretString="x")
    equal(request(LEADER, "LIST", "/v1/eu").status, 404, "what was written to a mount of another kind")
    api("DELETE", "sys/mounts/eu")
    api("POST", "sys/mounts/eu", {"type": "kv-v2"})
    check(":eu-west-1:" in europe.create_secret(Name="shop/db", SecretString="european")["ARN"], "the ARN names the region")
    equal(api("GET", "eu/data/shop/db")["data"], {"value": "european"}, "the region's mount")
    equal(europe.get_secret_value(SecretId=home)["SecretString"], "s3cret", "an ARN chooses its region")
    refused("ResourceNotFoundException", client().get_secret_value, SecretId=home.replace(ACCOUNT, "210987654321"))
    refused("ResourceNotFoundException", client().get_secret_value, SecretId=home.replace(REGION, "ap-south-1"))
    equal(request(LEADER, "POST", "/v1/sys/config/cloud-apis", {"aws_regions": {"eu-west-1": "secret"}}).status, 400, "one mount twice")
    equal(api("GET", "sys/config/cloud-apis")["aws_regions"], {"eu-west-1": "eu/"}, "the settings")


def audit_records() -> None:
    api("PUT", "sys/audit/aws", {"type": "file", "options": {"file_path": "aws.log"}})
    key = new_key(policies="shop")
    node = next(node for node in NODES if node["api_addr"] == FOLLOWERS[0])
    batch = client(key).batch_get_secret_value(SecretIdList=["shop/db", "bank"])
    refused("InvalidSignatureException", client((key[0], "wrong"), attempts=1).get_secret_value, SecretId="shop/db")
    text = next(Path(node["data_dir"]).rglob("aws.log")).read_text()
    check("s3cret" not in text and key[1] not in text, "a secret is in the audit log")
    responses = [record for record in map(json.loads, text.splitlines()) if record.get("type") == "response"]
    own = [record for record in responses if record["request"]["id"] == batch["ResponseMetadata"]["RequestId"]]
    equal([(record["request"]["path"], record["auth"]["display_name"], "error" in record) for record in own],
          [("secret/data/shop/db", f"access-key-{key[0]}", False), ("secret/data/bank", f"access-key-{key[0]}", True)], "a batch's records")
    equal(own[0]["request"]["action"], "secretsmanager:GetSecretValue", "the action in a record")
    equal((responses[-1]["request"]["path"], "error" in responses[-1]), ("aws:secretsmanager", True), "the record of a bad signature")


def limited_and_sealed() -> None:
    api("POST", "sys/quotas/rate-limit/one", {"path": "secret/", "rate": 1, "interval": "1h"})
    eventually(lambda: send(sign("GetSecretValue", READ), READ).startswith("ThrottlingException"), "the rate limit does not apply")
    equal(request(FOLLOWERS[0], "PUT", "/v1/sys/seal").status, 204, "sealing a follower")
    refused("ServiceUnavailable", client(attempts=1).get_secret_value, "sealed", status=503, SecretId="shop/db")
    refused("ServiceUnavailable", client(service="sts", attempts=1).get_caller_identity, "sealed", status=503)


def main() -> None:
    api("PUT", "sys/policies/acl/shop", {"policy": 'path "secret/data/shop/*" { capabilities = ["read"] }'})
    for name in ("shop/db", "bank"):
        client().create_secret(Name=name, SecretString="s3cret")
    for part in (bad_signatures, replays, repeats_with_a_token, access_keys, keys_of_roles, regions, audit_records):
        part()
    with tempfile.TemporaryDirectory() as folder:
        web_identity(Path(folder))
    limited_and_sealed()


main()
