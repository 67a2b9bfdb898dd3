"""Policies in IAM's language, for callers and for secrets: what they allow, and that a denial holds at every API and route."""

import json
import ssl
import tempfile
import urllib.request
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

from aws_clients import FOLLOWERS, LEADER, api, client, new_key, refused
from basics import check, equal
from cloud_clients import azure, google, google_refuses, raised
from wire import CA_CERT, ROOT_TOKEN, conclave, keep_connections, request

ARN = "arn:aws:secretsmanager:us-east-1:123456789012:secret:"
PRINCIPAL = "arn:aws:iam::123456789012:"
DENIED = "AccessDeniedException"
MALFORMED = "MalformedPolicyDocumentException"
ADMIN = client()


def statement(effect: str, actions: str, resource: str = "*", **elements: object) -> dict[str, object]:
    return {"Effect": effect, "Action": [f"secretsmanager:{action}" for action in actions.split()], "Resource": resource, **elements}


def document(*statements: dict[str, object]) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def rules(capabilities: str, *paths: str) -> str:
    return "\n".join(f'path "{path}" {{ capabilities = {json.dumps(capabilities.split())} }}' for path in paths)


ROUTES = rules("create read update sudo", "sys/secrets/*", "sys/trash", "sys/trash/*", "sys/events/*", "sys/storage/raft/snapshot-part/*")
EVERYTHING = rules("create read update patch delete list scan", "secret/*")


class Caller:
    """An entity with these policies, a token and an access key."""

    def __init__(self, *policies: str, **metadata: str) -> None:
        self.name = f"iam-{uuid.uuid4().hex[:8]}"
        names = [f"{self.name}-{number}" for number in range(len(policies))]
        for name, policy in zip(names, policies, strict=True):
            api("PUT", f"sys/policies/acl/{name}", {"policy": policy})
        entity = api("POST", "identity/entity", {"name": self.name, "policies": names, "metadata": metadata})["id"]
        accessor = api("GET", "sys/auth")["token/"]["accessor"]
        api("POST", "identity/entity-alias", {"name": self.name, "canonical_id": entity, "mount_accessor": accessor})
        made = request(LEADER, "POST", "/v1/auth/token/create/iam", {"entity_alias": self.name, "policies": ["default"]})
        self.token: str = made.json["auth"]["client_token"]
        self.aws = client(new_key(entity=self.name))
        self.arn = f"{PRINCIPAL}user/{self.name}"

    def status(self, method: str, path: str, body: object = None) -> int:
        return int(request(FOLLOWERS[0], method, f"/v1/{path}", body, token=self.token).status)

    def data(self, method: str, path: str, body: object = None) -> Any:
        answer = request(FOLLOWERS[0], method, f"/v1/{path}", body, token=self.token)
        check(answer.status in (200, 204), f"{method} {path}: {answer.status} {answer.body!r}")
        return (answer.json or {}).get("data")

    def is_refused(self, method: str, path: str, body: object = None) -> None:
        equal(self.status(method, path, body), 403, f"{method} {path}")

    def explain(self, path: str, operation: str = "read", **parameters: object) -> Any:
        return self.data("POST", "sys/policies/explain", {"path": path, "operation": operation, "parameters": parameters})


def put(name: str, **tags: str) -> None:
    for value in ("old", f"value of {name}"):
        api("POST", f"secret/data/{name}", {"data": {"value": value}})
    if tags:
        api("POST", f"secret/metadata/{name}", {"custom_metadata": tags})


def a_callers_policy_allows_at_every_api() -> None:
    put("allowed-a")
    put("other-a")
    caller = Caller(document(statement("Allow", "GetSecretValue", f"{ARN}allowed-*"), statement("Allow", "Create* Put*Value", f"{ARN}made-??????")))
    equal(caller.aws.get_secret_value(SecretId="allowed-a")["SecretString"], "value of allowed-a", "AWS")
    equal(conclave("kv", "get", "-field=value", "secret/allowed-a", VAULT_TOKEN=caller.token).strip(), "value of allowed-a", "kv get")
    equal(azure(caller.token).get_secret("allowed-a").value, "value of allowed-a", "Azure")
    found = google("rest", caller.token).access_secret_version(name="projects/secret/secrets/allowed-a/versions/latest")
    equal(found.payload.data, b"value of allowed-a", "Google")
    equal(caller.data("POST", "sys/capabilities-self", {"path": "secret/data/allowed-a"})["capabilities"], ["read"], "capabilities")
    refused("ResourceNotFoundException", caller.aws.get_secret_value, SecretId="allowed-none")
    for call, arguments in [(caller.aws.get_secret_value, {"SecretId": "other-a"}), (caller.aws.describe_secret, {"SecretId": "allowed-a"}),
                            (caller.aws.list_secrets, {}), (caller.aws.get_random_password, {}),
                            (caller.aws.create_secret, {"Name": "made", "Tags": [{"Key": "a", "Value": "b"}]})]:
        refused(DENIED, call, **arguments)
    caller.aws.create_secret(Name="made", SecretString="1", Description="part of the action")
    caller.data("POST", "secret/data/made", {"data": {"value": "2"}})
    caller.is_refused("DELETE", "secret/metadata/made")
    editor = Caller(document(statement("Allow", "*"), statement("Deny", "PutSecretValue")))
    editor.aws.update_secret(SecretId="made", Description="no value")
    refused(DENIED, editor.aws.update_secret, SecretId="made", SecretString="3")


def vaults_api_serves_no_clouds_operation() -> None:
    put("native")
    for method, action in [("GET", "secretsmanager:GetSecretValue"), ("GET", "gcp%3AAccessSecretVersion"), ("POST", "azure:SetSecret")]:
        answer = request(FOLLOWERS[0], method, f"/v1/secret/data/native?action={action}", {"value": "x"} if method == "POST" else None)
        check(answer.status == 400 and b"remove the parameter action" in answer.body, f"{action}: {answer.status} {answer.body!r}")
    equal(api("GET", "secret/data/native?action=other")["data"], {"value": "value of native"}, "another parameter of that name")


def is_served(caller: Caller, method: str, path: str, body: object = None) -> bool:
    """A request to Vault's, Google's or Azure's API."""
    headers = {"Authorization": f"Bearer {caller.token}"}
    answer = request(FOLLOWERS[0], method, path, body, token=None, headers=headers)
    check(answer.status in (200, 204, 403), f"{method} {path}: {answer.status} {answer.body!r}")
    return bool(answer.status != 403)


def aws_serves(call: Callable[..., object], **members: object) -> bool:
    try:
        call(**members)
    except ADMIN.exceptions.ClientError as error:
        equal(error.response["Error"]["Code"], DENIED, str(error))
        return False
    return True


def read_verdicts(caller: Caller, first_id: str | None) -> dict[str, bool]:
    """Of the current version, or with its ID of the first."""
    version, members = ({"version": "1"}, {"VersionId": first_id}) if first_id else ({}, {})
    return {
        "Vault": is_served(caller, "GET", "/v1/secret/data/crossed" + ("?version=1" if first_id else "")),
        "AWS": aws_serves(caller.aws.get_secret_value, SecretId="crossed", **members),
        "Google": is_served(caller, "GET", f"/v1/projects/secret/secrets/crossed/versions/{1 if first_id else 'latest'}:access"),
        "Azure": is_served(caller, "GET", f"/secrets/crossed/{(first_id or '').replace('-', '')}?api-version=7.4"),
        "explain": caller.explain("secret/crossed", "read", **version)["allowed"],
        "explain of the action": caller.explain("secret/crossed", "secretsmanager:GetSecretValue", **members)["allowed"],
    }


def a_read_gets_one_verdict() -> None:
    put("crossed", team="blue")
    first_id = ADMIN.get_secret_value(SecretId="crossed", VersionStage="AWSPREVIOUS")["VersionId"]

    def when(effect: str, key: str, value: str) -> str:
        return document(statement(effect, "GetSecretValue", Condition={"StringEquals": {f"secretsmanager:{key}": value}}))

    def rule_with(condition: str, capability: str = "read") -> str:
        return f'path "secret/data/crossed" {{ capabilities = ["{capability}"]\n {condition} }}'

    read, allow = rules("read", "secret/data/*"), document(statement("Allow", "GetSecretValue"))
    wrapped, no_version = 'min_wrapping_ttl = "1s"', 'denied_parameters = { "version" = [] }'
    # The caller's policies, the effect of the secret's; whether the current and the first version are read, and what `access who` says.
    rows: list[tuple[list[str], str | None, bool, bool, str]] = [
        ([], None, False, False, "no"),
        ([read], None, True, True, "yes"),
        ([allow], None, True, True, "yes"),
        ([allow, rules("deny", "secret/data/crossed")], None, False, False, "no"),
        ([read, when("Deny", "ResourceTag/team", "blue")], None, False, False, "no"),
        ([rule_with(wrapped)], None, False, False, "conditions"),
        ([rule_with(wrapped), allow], None, False, False, "conditions"),
        ([rule_with(wrapped, "update"), allow], None, False, False, "conditions"),
        ([rule_with(no_version)], None, True, False, "conditions"),
        ([rule_with(no_version), allow], None, True, False, "conditions"),
        ([when("Allow", "VersionStage", "AWSCURRENT")], None, True, False, "conditions"),
        ([when("Allow", "VersionId", first_id)], None, False, True, "conditions"),
        ([read, when("Deny", "VersionStage", "AWSPENDING")], None, True, True, "conditions"),
        ([allow, when("Deny", "VersionStage", "AWSPREVIOUS")], None, True, False, "conditions"),
        ([], "Allow", True, True, "yes"),
        ([rule_with(wrapped)], "Allow", False, False, "conditions"),
        ([read], "Deny", False, False, "no"),
    ]
    for policies, effect, current, first, reviewed in rows:
        caller, what = Caller(ROUTES, *policies), f"{policies}, and {effect} by the secret"
        if effect:
            ADMIN.put_resource_policy(SecretId="crossed", ResourcePolicy=document(statement(effect, "GetSecretValue", Principal={"AWS": caller.arn})))
        for version, expected in [(None, current), (first_id, first)]:
            verdicts = read_verdicts(caller, version)
            equal(verdicts, dict.fromkeys(verdicts, expected), f"version {version} with {what}")
        readers = {row["name"]: "conditions" if row["conditions"] else "yes"
                   for row in api("GET", "sys/access/who/secret/crossed")["principals"] if "read" in row["may"]}
        equal(readers.get(caller.name, "no"), reviewed, f"access who with {what}")
        equal(is_served(caller, "GET", "/v1/sys/secrets/diff/secret/crossed"), reviewed == "yes", f"a route that meets no conditions, with {what}")
        answer = request(FOLLOWERS[0], "GET", "/v1/secret/data/crossed", token=caller.token, headers={"X-Vault-Wrap-TTL": "60"})
        capabilities = caller.data("POST", "sys/capabilities-self", {"path": "secret/data/crossed"})["capabilities"]
        is_readable = current or wrapped in "".join(policies)
        equal((answer.status == 200, "read" in capabilities), (is_readable, is_readable), f"a wrapped read and the capabilities with {what}")


def a_creation_gets_one_verdict() -> None:
    create, rule = document(statement("Allow", "CreateSecret")), rules("create", "secret/*")
    tag = document(statement("Allow", "TagResource"))
    # The caller's policies; whether a secret is created without tags, and with them.
    for policies, plain, tagged in [
        ([rule], True, True),
        ([create], True, False),
        ([create, tag], True, True),
        ([rule, document(statement("Deny", "TagResource"))], True, False),
        ([rule, document(statement("Deny", "CreateSecret"))], False, False),
        ([create, tag, 'path "secret/*" { capabilities = ["create"]\n required_parameters = ["options"] }'], False, False),
    ]:
        caller = Caller(*policies)
        for tags, expected in [({}, plain), ({"a": "b"}, tagged)]:
            name, members = f"{caller.name}-{len(tags)}", {"Tags": [{"Key": "a", "Value": "b"}]} if tags else {}
            path, body = (f"secret/metadata/{name}", {"custom_metadata": tags}) if tags else (f"secret/data/{name}", {"data": {"a": "1"}})
            verdicts = {
                "explain": caller.explain(path, "create", **body)["allowed"],
                "explain of the action": caller.explain(f"secret/{name}", "secretsmanager:CreateSecret", **members)["allowed"],
                "Vault": is_served(caller, "POST", f"/v1/{path}", body),
                "AWS": aws_serves(caller.aws.create_secret, Name=f"{name}-aws", SecretString="1", **members),
                "Google": is_served(caller, "POST", f"/v1/projects/secret/secrets?secretId={name}-google", {"labels": tags}),
                "Azure": is_served(caller, "PUT", f"/secrets/{name}-azure?api-version=7.4", {"value": "1", "tags": tags}),
            }
            equal(verdicts, dict.fromkeys(verdicts, expected), f"the tags {tags} with {policies}")


def statements_reach_only_secrets_in_regions() -> None:
    api("POST", "sys/mounts/iam-plain", {"type": "kv"})
    api("POST", "iam-plain/a", {"value": "1"})
    everything = document({"Effect": "Allow", "Action": "*", "Resource": "*"})
    caller = Caller(everything, rules("deny", "secret/data/ruled", "secret/metadata/hr/"))
    for name in ("ruled", "hr/pay", "free"):
        put(name)
    for method, path in [("GET", "iam-plain/a"), ("GET", "sys/mounts"), ("GET", "secret/config"), ("POST", "secret/import/free"),
                         ("POST", "secret/rotation/free"), ("GET", "secret/data/ruled"), ("GET", "secret/subkeys/ruled"), ("LIST", "secret/metadata/hr/")]:
        caller.is_refused(method, path)
    refused(DENIED, caller.aws.get_secret_value, SecretId="ruled")
    refused(DENIED, caller.aws.put_resource_policy, SecretId="ruled", ResourcePolicy=document(statement("Allow", "*", Principal="*")))
    listed = {secret["Name"]: secret for secret in caller.aws.list_secrets(MaxResults=100)["SecretList"]}
    check("CreatedDate" in listed["free"] and "hr/pay" not in listed, f"ListSecrets: {list(listed)}")
    check("hr/pay" not in caller.data("SCAN", "secret/metadata/")["keys"], "a scan has a denied folder")
    Caller(rules("read", "iam-plain/*"), document(statement("Deny", "GetSecretValue"))).is_refused("GET", "iam-plain/a")


def nothing_shows(caller: Caller, hidden: str, seen: str, backup: bytes) -> None:
    """`hidden` is denied to the caller in every way; `seen` shows that each request works."""
    for name, status in [(seen, 200), (hidden, 403)]:
        for method, path, body in [
            ("GET", f"secret/data/{name}", None), ("GET", f"secret/data/{name}?version=1", None), ("GET", f"secret/subkeys/{name}", None),
            ("GET", f"secret/metadata/{name}", None), ("GET", f"sys/secrets/diff/secret/{name}", None),
            ("GET", f"sys/secrets/diff/secret/{seen}?with=secret/{name}", None),
            ("POST", f"sys/secrets/copy/secret/{name}", {"to": "secret/elsewhere", "dry_run": True}),
            ("POST", f"sys/secrets/move/secret/{name}", {"to": "secret/elsewhere", "dry_run": True}),
            ("POST", f"sys/storage/raft/snapshot-part/secret/{name}?to=secret/elsewhere&dry_run=true", backup),
            ("POST", f"secret/data/{name}", {"data": {"value": f"value of {name}"}}),
        ]:
            equal(caller.status(method, path, body), status, f"{method} {path}")
    for method, folder in [("DELETE", "data"), ("DELETE", "metadata"), ("POST", "delete"), ("POST", "undelete"), ("POST", "destroy"), ("POST", "metadata")]:
        caller.is_refused(method, f"secret/{folder}/{hidden}", {"versions": [1]})
    for call in (caller.aws.get_secret_value, caller.aws.describe_secret, caller.aws.delete_secret, caller.aws.get_resource_policy):
        refused(DENIED, call, SecretId=hidden)
    google_refuses("PERMISSION_DENIED", "", google("grpc", caller.token).access_secret_version, name=f"projects/secret/secrets/{hidden}/versions/1")
    equal(raised(Exception, azure(caller.token).get_secret, hidden).status_code, 403, "Azure")
    pages, after = [], ""
    while caller.status("LIST", f"secret/metadata/?limit=5&after={after}") == 200:
        pages.append(caller.data("LIST", f"secret/metadata/?limit=5&after={after}")["keys"])
        after = pages[-1][-1]
    check(all(len(page) == 5 for page in pages[:-1]), f"a short page would end the list: {pages}")
    answers = {
        "pages": pages,
        "scan": caller.data("SCAN", "secret/metadata/"),
        "details": caller.data("LIST", "secret/detailed-metadata/"),
        "search": caller.data("GET", "sys/secrets/search?text=-"),
        "report": caller.data("GET", "sys/secrets/report"),
        "find": [caller.data("POST", "sys/secrets/find-value", {"value": f"value of {name}"}) for name in (hidden, seen)],
        "AWS": caller.aws.list_secrets(MaxResults=100),
        "batch": caller.aws.batch_get_secret_value(SecretIdList=[seen, hidden])["SecretValues"],
        "Google": [secret.name for secret in google("rest", caller.token).list_secrets(parent="projects/secret")],
        "Azure": [secret.name for secret in azure(caller.token).list_properties_of_secrets()],
    }
    for what, answer in answers.items():
        check(seen in str(answer) and hidden not in str(answer), f"{what}: {answer}")


def nothing_shows_after_deletion(caller: Caller, hidden: str, seen: str) -> None:
    since = request(LEADER, "GET", f"/v1/secret/data/{seen}").headers["X-Conclave-Index"]
    for name in (hidden, seen):
        api("POST", f"secret/data/{name}", {"data": {"value": "last"}})
    for name in (hidden, seen):
        api("DELETE", f"secret/metadata/{name}")
    events = urllib.request.Request(f"{FOLLOWERS[0]}/v1/sys/events/subscribe/kv*?json=true&since={since}", headers={"X-Vault-Token": caller.token})
    with urllib.request.urlopen(events, timeout=30, context=ssl.create_default_context(cafile=CA_CERT)) as stream:
        for line in stream:
            check(hidden.encode() not in line, f"an event: {line!r}")
            if b"metadata-delete" in line and seen.encode() in line:
                break
        else:
            check(False, "the stream has ended")
    trash = str(caller.data("GET", "sys/trash"))
    check(seen in trash and hidden not in trash, trash)
    for name, status in [(seen, 200), (hidden, 403)]:
        equal(caller.status("POST", f"sys/trash/restore/secret/{name}", {"to": "secret/elsewhere", "dry_run": True}), status, "restore")
        equal(caller.status("POST", f"sys/trash/purge/secret/{name}", {}), status, "purge")


def a_denial_holds_everywhere() -> None:
    ways = ("arn", "tag", "own")
    for way in ways:
        put(f"hidden-{way}", level=way)
        put(f"seen-{way}")
    by_tag = {"StringEquals": {"aws:ResourceTag/level": "tag"}}
    callers = [Caller(EVERYTHING, ROUTES, document(statement("Deny", "*", ADMIN.describe_secret(SecretId="hidden-arn")["ARN"]))),
               Caller(document(statement("Allow", "*"), statement("Deny", "*", Condition=by_tag)), ROUTES), Caller(EVERYTHING, ROUTES)]
    # The backup is older than the secret's policy.
    backup = request(LEADER, "GET", "/v1/sys/storage/raft/snapshot").body
    ADMIN.put_resource_policy(SecretId="hidden-own", ResourcePolicy=document(statement("Deny", "*", Principal={"AWS": callers[2].arn})))
    for way, caller in zip(ways, callers, strict=True):
        nothing_shows(caller, f"hidden-{way}", f"seen-{way}", backup)
        nothing_shows_after_deletion(caller, f"hidden-{way}", f"seen-{way}")


def conditions_hold_at_vaults_api_too() -> None:
    put("teams/blue", team="blue")
    put("teams/red", team="red")
    own_team = {"StringEquals": {"secretsmanager:ResourceTag/team": "${aws:PrincipalTag/team}"},
                "IpAddress": {"aws:SourceIp": "127.0.0.0/8"}, "Bool": {"aws:SecureTransport": "true"}}
    caller = Caller(document(
        statement("Allow", "GetSecretValue DeleteSecret RestoreSecret", Condition=own_team),
        statement("Deny", "GetSecretValue", Condition={"StringEquals": {"secretsmanager:VersionStage": "AWSPREVIOUS"}}),
        statement("Deny", "DeleteSecret", Condition={"Bool": {"secretsmanager:ForceDeleteWithoutRecovery": "true"}})), team="blue")
    equal(caller.data("GET", "secret/data/teams/blue?version=2")["data"], {"value": "value of teams/blue"}, "the own team's")
    stages = ADMIN.describe_secret(SecretId="teams/blue")["VersionIdsToStages"]
    previous = next(version for version, labels in stages.items() if "AWSPREVIOUS" in labels)
    for arguments in ({"SecretId": "teams/red"}, {"SecretId": "teams/blue", "VersionStage": "AWSPREVIOUS"}, {"SecretId": "teams/blue", "VersionId": previous}):
        refused(DENIED, caller.aws.get_secret_value, **arguments)
    caller.is_refused("GET", "secret/data/teams/blue?version=1")
    refused(DENIED, caller.aws.delete_secret, SecretId="teams/blue", ForceDeleteWithoutRecovery=True)
    caller.is_refused("DELETE", "secret/metadata/teams/blue")
    caller.aws.delete_secret(SecretId="teams/blue")
    caller.aws.restore_secret(SecretId="teams/blue")


def a_secret_has_a_policy() -> None:
    put("shared")
    reader, editor = Caller(), Caller(rules("create read update", "secret/metadata/*"), ROUTES, rules("create read", "secret/data/*"))
    allowing = document(statement("Allow", "GetSecretValue", Principal={"AWS": reader.arn}))
    public = document(statement("Allow", "GetSecretValue", Principal="*"))
    check("ResourcePolicy" not in ADMIN.get_resource_policy(SecretId="shared"), "it has none yet")
    refused(DENIED, editor.aws.put_resource_policy, SecretId="shared", ResourcePolicy=allowing)
    refused("PublicPolicyException", ADMIN.put_resource_policy, SecretId="shared", ResourcePolicy=public, BlockPublicPolicy=True)
    for text in ("not json", document(statement("Allow", "*")), document(statement("Deny", "*", f"{ARN}shared", Principal="*")),
                 document(statement("Allow", "*", Principal="*", Condition={"StringEquals": {"aws:SourceVpce": "vpce-1"}}))):
        refused(MALFORMED, ADMIN.put_resource_policy, SecretId="shared", ResourcePolicy=text)
    check(ADMIN.validate_resource_policy(ResourcePolicy=allowing)["PolicyValidationPassed"], "a valid policy")
    errors = ADMIN.validate_resource_policy(SecretId="shared", ResourcePolicy=document(statement("Allow", "*", f"{ARN}shared", Principal="*")))["ValidationErrors"]
    equal([error["CheckName"] for error in errors], ["BLOCK_PUBLIC_POLICY", "RESOURCE_MISMATCH"], "the checks")
    reader.is_refused("GET", "secret/data/shared")
    owner = Caller(rules("update sudo", "secret/metadata/shared"))
    owner.aws.put_resource_policy(SecretId="shared", ResourcePolicy=allowing, BlockPublicPolicy=True)
    equal(editor.aws.get_resource_policy(SecretId="shared")["ResourcePolicy"], allowing, "the text")
    # boto3 lacks this action.
    raw, bodies = client(), []
    raw.meta.events.register("before-call", lambda params, **_: params["headers"].update({"X-Amz-Target": "secretsmanager.ListResourcePolicies"}))
    raw.meta.events.register("after-call", lambda http_response, **_: bodies.append(json.loads(http_response.content)))
    raw.get_resource_policy(SecretId="shared")
    equal(bodies, [{"ResourcePolicies": [{"PolicyName": "default"}]}], "the list")
    equal(reader.aws.get_secret_value(SecretId="shared")["SecretString"], "value of shared", "AWS")
    equal(conclave("kv", "get", "-field=value", "secret/shared", VAULT_TOKEN=reader.token).strip(), "value of shared", "kv get")
    refused(DENIED, reader.aws.describe_secret, SecretId="shared")
    row = next(row for row in api("GET", "sys/access/who/secret/shared")["principals"] if row["name"] == reader.name)
    equal((row["may"], row["rules"][0]["policy"]), (["read"], "(resource policy)"), "access who")
    may = {row["name"]: row["may"] for row in api("GET", "sys/access/who/secret/shared")["principals"]}
    check("write-policy" not in may[editor.name] and "write-policy" in may[owner.name], f"access who: {may}")
    editor.is_refused("POST", "sys/secrets/copy/secret/shared", {"to": "secret/planted"})
    ADMIN.put_resource_policy(SecretId="shared", ResourcePolicy=public)
    wrapping = request(LEADER, "GET", "/v1/secret/data/free", headers={"X-Vault-Wrap-TTL": "60"}).json["wrap_info"]["token"]
    equal(request(LEADER, "GET", "/v1/secret/data/shared", token=wrapping).status, 403, "a wrapping token is not everybody")
    ADMIN.delete_resource_policy(SecretId="shared")
    reader.is_refused("GET", "secret/data/shared")


def a_secrets_denial_follows_it_and_a_roles_children() -> None:
    put("guarded")
    api("POST", "sys/mounts/iam-other", {"type": "kv-v2"})
    api("POST", "sys/auth/iam-users", {"type": "userpass"})
    api("PUT", "sys/policies/acl/iam-wide", {"policy": rules("read update", "secret/*", "iam-other/*", "auth/token/create")})
    api("POST", "auth/iam-users/users/ann", {"password": "a password", "token_policies": ["iam-wide"]})
    token = request(LEADER, "POST", "/v1/auth/iam-users/login/ann", {"password": "a password"}).json["auth"]["client_token"]
    child = request(LEADER, "POST", "/v1/auth/token/create", {}, token=token).json["auth"]["client_token"]
    equal(request(LEADER, "GET", "/v1/secret/data/guarded", token=child).status, 200, "before")
    arn = ADMIN.describe_secret(SecretId="guarded")["ARN"]
    ADMIN.put_resource_policy(SecretId="guarded", ResourcePolicy=document(statement("Deny", "Get*", arn, Principal={"AWS": f"{PRINCIPAL}user/iam-users/ann"})))
    api("POST", "sys/secrets/move/secret/guarded", {"to": "iam-other/renamed"})
    for one in (token, child):
        equal(request(FOLLOWERS[0], "GET", "/v1/iam-other/data/renamed", token=one).status, 403, "after the move")
    as_root = request(LEADER, "GET", "/v1/iam-other/data/renamed", token=ROOT_TOKEN)
    equal(as_root.json["data"]["data"], {"value": "value of guarded"}, "root is never locked out")


def a_secrets_denial_holds_at_its_replicas() -> None:
    regions = {"eu-west-1": "iam-west", "eu-north-1": "iam-north"}
    for mount in regions.values():
        api("POST", f"sys/mounts/{mount}", {"type": "kv-v2"})
    api("POST", "sys/config/cloud-apis", {"aws_regions": regions})
    ADMIN.create_secret(Name="replicated", SecretString="1", AddReplicaRegions=[{"Region": region} for region in regions])
    caller = Caller(rules("read", *(f"{mount}/*" for mount in regions.values())))
    caller.data("GET", "iam-west/data/replicated")
    ADMIN.put_resource_policy(SecretId="replicated", ResourcePolicy=document(statement("Deny", "GetSecretValue", Principal="*")))
    for mount in regions.values():
        caller.is_refused("GET", f"{mount}/data/replicated")


def log_in(name: str, mount: str) -> str:
    api("POST", f"auth/{mount}/users/{name}", {"password": "correct-horse", "policies": ["iam-bound"] if name == "lee" else []})
    return str(request(LEADER, "POST", f"/v1/auth/{mount}/login/{name}", {"password": "correct-horse"}).json["auth"]["client_token"])


def principals_are_bound_to_their_holders() -> None:
    def reads(token: str) -> bool:
        return bool(request(FOLLOWERS[0], "GET", "/v1/secret/data/bound", token=token).status == 200)

    put("bound")
    api("POST", "sys/auth/staff", {"type": "userpass"})
    api("PUT", "sys/policies/acl/iam-bound", {"policy": EVERYTHING})
    intern, by_condition = Caller(EVERYTHING), Caller(EVERYTHING)
    policy = document(statement("Allow", "GetSecretValue", Principal={"AWS": f"{PRINCIPAL}user/staff/kim"}),
                      statement("Deny", "GetSecretValue", Principal={"AWS": [intern.arn, f"{PRINCIPAL}user/staff/lee"]}),
                      statement("Deny", "GetSecretValue", Principal="*", Condition={"StringEquals": {"aws:username": by_condition.name}}))
    ADMIN.put_resource_policy(SecretId="bound", ResourcePolicy=policy)
    check(reads(log_in("kim", "staff")), "the first holder may come after the policy")
    api("POST", "identity/offboard/kim")
    ADMIN.put_resource_policy(SecretId="bound", ResourcePolicy=policy + " ")
    successor = log_in("kim", "staff")
    check(not reads(successor), "a successor inherits nothing, even if the policy was edited in between")
    check("user/staff/kim (by secret/metadata/bound)" in json.dumps(api("GET", "sys/doctor")), "doctor names it")
    ADMIN.put_resource_policy(SecretId="bound", ResourcePolicy=policy + "  ")
    check(reads(successor), "written again, it means the new holder")

    for caller in (intern, by_condition):
        entity = api("GET", f"identity/entity/name/{caller.name}")["id"]
        api("POST", f"identity/entity/id/{entity}", {"name": f"{caller.name}-renamed"})
    conclave("auth", "move", "-force", "auth/staff", "auth/people")
    api("PUT", "sys/policies/acl/a-denial", {"policy": document(statement("Deny", "*", f"{ARN}bound-*"))})
    warnings = request(LEADER, "POST", "/v1/sys/config/cloud-apis", {"aws_account_id": "999999999999"}, headers={"X-Conclave-Force": "true"}).json["warnings"]
    check("(Deny) of the policy a-denial no longer matches" in str(warnings), f"{warnings}")
    tokens = [intern.token, by_condition.token, log_in("lee", "people"), log_in("kim", "people")]
    equal([reads(token) for token in tokens], [False, False, False, True], "after renames, a move and a new account")
    check("missing-resource" in json.dumps(api("GET", "sys/doctor")), "doctor names the ARNs of the old account")
    api("POST", "sys/config/cloud-apis", {"aws_account_id": "123456789012"})


def mistakes_are_explained() -> None:
    put("MySecret")
    put("db-backup")
    missing = document(statement("Allow", "GetSecretValue", f"{ARN}MySecret"))
    for text, words in [(missing, "suffix"), (document(statement("Deny", "*", f"{ARN}db-backup")), "suffix"),
                        (document(statement("Allow", "*", ARN.replace("us-east-1", "eu-west-3") + "*")), "the regions are us-east-1")]:
        warnings = request(LEADER, "PUT", "/v1/sys/policies/acl/iam-linted", {"policy": text}).json["warnings"]
        check(words in warnings[0], f"{text}: {warnings}")
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "policy.json")
        file.write_text(document(statement("Allow", "GetSecretValue", f"{ARN}MySecret-??????")))
        conclave("policy", "write", "iam-linted", str(file))
        equal(api("GET", "sys/policies/acl/iam-linted")["policy"], file.read_text(), "the text")
    answer = request(LEADER, "PUT", "/v1/sys/policies/acl/iam-linted", {"policy": document({"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"})})
    check(answer.status == 200 and "s3:GetObject" in answer.json["warnings"][0], f"{answer.body!r}")
    caller = Caller(missing, document(statement("Allow", "*", f"{ARN}db-*"), statement("Deny", "Tag*", f"{ARN}db-*", Sid="NoTags")))
    refused(DENIED, caller.aws.get_secret_value, SecretId="MySecret")
    check("the suffix is missing" in conclave("policy", "explain", "secret/MySecret", VAULT_TOKEN=caller.token, code=2), "explain")
    explanation = caller.explain("secret/db-backup")
    equal((explanation["allowed"], explanation["actions"], explanation["statements"][0]["statement"]), (True, ["secretsmanager:GetSecretValue"], 1), "allowed")
    explanation = caller.explain("secret/db-backup", "secretsmanager:TagResource")
    equal((explanation["allowed"], explanation["statements"][0]["comment"]), (False, "NoTags"), "denied")
    row = next(row for row in api("GET", "sys/access/who/secret/db-backup")["principals"] if row["name"] == caller.name)
    check(row["denied"] and "read" in row["may"] and "write-metadata" not in row["may"], f"access who: {row}")
    reach = api("GET", f"sys/access/of/{caller.name}?secrets=true")
    equal(reach["secrets"], ["secret/db-backup"], "access of")
    changed = api("POST", f"sys/policies/dry-run/{caller.name}-0", {"policy": document(statement("Allow", "ListSecrets"))})
    equal([(change["gains"], change["loses"]) for change in changed["principals"][0]["changes"]],
          [([], ["secretsmanager:GetSecretValue"]), (["secretsmanager:ListSecrets"], [])], "dry run")


def a_rotation_function_reaches_only_its_secrets() -> None:
    function = "arn:aws:lambda:us-east-1:123456789012:function:iam"
    api("POST", "secret/rotators/iam", {"type": "function", "url": "http://127.0.0.1:1/"})
    put("rotated")
    put("not-rotated")
    ADMIN.rotate_secret(SecretId="rotated", RotationLambdaARN=function, RotationRules={"AutomaticallyAfterDays": 30}, RotateImmediately=False)
    own = {"StringEquals": {"secretsmanager:resource/AllowRotationLambdaArn": function}}
    caller = Caller(document(statement("Allow", "DescribeSecret GetSecretValue PutSecretValue UpdateSecretVersionStage", Condition=own),
                             {"Effect": "Allow", "Action": ["ec2:CreateNetworkInterface", "kms:Decrypt"], "Resource": "*"}))
    current = caller.aws.get_secret_value(SecretId="rotated")["VersionId"]
    pending = caller.aws.put_secret_value(SecretId="rotated", SecretString="new", VersionStages=["AWSPENDING"])["VersionId"]
    check(pending in caller.aws.describe_secret(SecretId="rotated")["VersionIdsToStages"], "the pending version")
    caller.aws.update_secret_version_stage(SecretId="rotated", VersionStage="AWSCURRENT", MoveToVersionId=pending, RemoveFromVersionId=current)
    refused(DENIED, caller.aws.get_secret_value, SecretId="not-rotated")


keep_connections()
api("POST", "auth/token/roles/iam", {"allowed_entity_aliases": ["iam-*"]})
a_callers_policy_allows_at_every_api()
statements_reach_only_secrets_in_regions()
mistakes_are_explained()
conditions_hold_at_vaults_api_too()
a_denial_holds_everywhere()
a_secret_has_a_policy()
a_secrets_denial_follows_it_and_a_roles_children()
a_secrets_denial_holds_at_its_replicas()
vaults_api_serves_no_clouds_operation()
a_read_gets_one_verdict()
a_creation_gets_one_verdict()
principals_are_bound_to_their_holders()
a_rotation_function_reaches_only_its_secrets()
