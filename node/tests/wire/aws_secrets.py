"""Drives AWS Secrets Manager's operations by boto3 at a follower, and looks at the same secrets through Vault's API."""

import base64
import json
import re
import string
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from typing import Any

from aws_clients import FOLLOWERS, LEADER, REGION, api, client, new_key, refused
from basics import check, equal, eventually
from botocore.exceptions import ClientError
from wire import conclave, request

NOT_FOUND, EXISTS, DENIED = "ResourceNotFoundException", "ResourceExistsException", "AccessDeniedException"
INVALID, PARAMETER, VALIDATION = "InvalidRequestException", "InvalidParameterException", "ValidationException"
ARN = f"arn:aws:secretsmanager:{REGION}:123456789012:secret:"
aws = client()


def token(number: int) -> str:
    return str(uuid.UUID(int=number))


def value(name: str, **which: str) -> Any:
    answer = aws.get_secret_value(SecretId=name, **which)
    return answer.get("SecretString", answer.get("SecretBinary"))


def stages(name: str) -> dict[str, list[str]]:
    return {version: sorted(labels) for version, labels in aws.describe_secret(SecretId=name)["VersionIdsToStages"].items()}


def fields(path: str) -> Any:
    return api("GET", f"secret/data/{path}")["data"]


def status(method: str, path: str, body: object = None) -> int:
    return int(request(LEADER, method, f"/v1/{path}", body).status)


def caller(name: str, policy: str) -> Any:
    api("PUT", f"sys/policies/acl/{name}", {"policy": policy})
    return client(new_key(policies=[name]))


def names(lister: Any = aws, **arguments: Any) -> list[str]:
    return [secret["Name"] for page in lister.get_paginator("list_secrets").paginate(**arguments) for secret in page["SecretList"]]


def values_come_back_exactly() -> None:
    spaced = ' {"b": 1.50,\n "a": "\\u00e9"}\n'
    for name, given, seen in [
        ("object", spaced, {"a": "é", "b": 1.5}), ("text", 'pa"ss\n日本', {"value": 'pa"ss\n日本'}), ("list", "[1]", {"value": "[1]"}),
        ("lone", '{"value":"x"}', {"value": "x"}), ("twice", '{"a":1,"a":2}', {"value": '{"a":1,"a":2}'}),
        ("largest", "x" * 65536, {"value": "x" * 65536}), ("utf8", b'{"a":"b"}', {"a": "b"}),
        ("bytes", bytes(range(256)), {"value": base64.b64encode(bytes(range(256))).decode()}),
    ]:
        aws.create_secret(Name=f"values/{name}", **{"SecretBinary" if isinstance(given, bytes) else "SecretString": given})
        equal((value(f"values/{name}"), fields(f"values/{name}")), (given, seen), name)
    request(LEADER, "PATCH", "/v1/secret/data/values/object", {"data": {"b": None}}, headers={"Content-Type": "application/merge-patch+json"})
    equal((json.loads(value("values/object")), value("values/object", VersionStage="AWSPREVIOUS")), ({"a": "é"}, spaced), "a patch")
    api("POST", "secret/data/values/bytes", {"data": {"value": "plain"}})
    equal(value("values/bytes"), "plain", "Vault's lone field")
    refused(VALIDATION, aws.put_secret_value, "65536", SecretId="values/text", SecretString="é" * 32769)
    refused(PARAMETER, aws.put_secret_value, "both", SecretId="values/text", SecretString="a", SecretBinary=b"a")
    refused(INVALID, aws.put_secret_value, "either", SecretId="values/text")
    aws.create_secret(Name="values/none")
    refused(NOT_FOUND, aws.get_secret_value, "staging label: AWSCURRENT", SecretId="values/none")
    equal(aws.put_secret_value(SecretId="values/none", SecretString="1", VersionStages=["x"])["VersionStages"], ["AWSCURRENT", "x"], "the first")


def names_and_arns() -> None:
    first = aws.create_secret(Name="db", SecretString="db")["ARN"]
    check(re.fullmatch(f"{ARN}db-[A-Za-z0-9]{{6}}", first), first)
    second = aws.create_secret(Name="db-secret", SecretString="db-secret")["ARN"]
    equal([value(name) for name in (first, f"{ARN}db", second, f"{ARN}db-secret")], ["db", "db", "db-secret", "db-secret"], "by ARN")
    for other in (first.removeprefix(ARN), f"{ARN}db-AAAAAA", first.replace("123456789012", "210987654321"), "db/", "a/../db"):
        refused(NOT_FOUND, aws.get_secret_value, "can't find the specified secret.", SecretId=other)
    slashed = aws.create_secret(Name="/config/app/", SecretString="slashed")["ARN"]
    equal([value(name) for name in ("/config/app/", slashed, f"{ARN}/config/app/")], ["slashed"] * 3, "a name that ends in a slash")
    listed = aws.list_secrets(Filters=[{"Key": "name", "Values": ["/config/app/"]}])["SecretList"]
    equal([(one["Name"], one["ARN"]) for one in listed], [("/config/app/", slashed)], "its entry in a list")
    aws.delete_secret(SecretId=slashed, ForceDeleteWithoutRecovery=True)
    refused(VALIDATION, aws.get_secret_value, "ARN", SecretId="arn:aws:s3:::db")
    for name in (first, "a b", "ö", "~/a", "a//b", "a/~", "a/../b", ".", "x" * 513):
        refused(VALIDATION, aws.create_secret, Name=name, SecretString="x")
    aws.delete_secret(SecretId=f"{ARN}db-secret", ForceDeleteWithoutRecovery=True)
    equal((status("GET", "secret/data/db-secret"), value("db")), (404, "db"), "only the secret of that name is deleted")
    aws.delete_secret(SecretId=first, ForceDeleteWithoutRecovery=True)
    check(aws.create_secret(Name="db", SecretString="new")["ARN"] != first, "a new secret has the old ARN")
    refused(NOT_FOUND, aws.put_secret_value, SecretId=first, SecretString="x")
    aws.delete_secret(SecretId=first, ForceDeleteWithoutRecovery=True)
    equal(value("db"), "new", "an old ARN deletes nothing")

    rooted = aws.create_secret(Name="/prod/a_+=.@!", SecretString="rooted")["ARN"]
    equal((value(rooted), fields("~/prod/a_+=.@!")), ("rooted", {"value": "rooted"}), "a leading slash")
    equal(names(Filters=[{"Key": "name", "Values": ["/prod/"]}]), ["/prod/a_+=.@!"], "listed")
    for path, name in (("odd/a%20%C3%B6%3F", "odd/a ö?"), (f"{ARN}db", f"{ARN}{ARN}db")):
        api("POST", f"secret/data/{path}", {"data": {"user": "u"}})
        read = aws.get_secret_value(SecretId=name)
        equal(value(read["ARN"], VersionId=read["VersionId"]), '{"user":"u"}', f"{name}, which only Vault's API creates")
    equal(value(f"{ARN}db"), "new", "a name that is an ARN does not take its place")


def tokens_and_labels() -> None:
    one, two, three = token(1), token(2), token(3)
    made = aws.create_secret(Name="staged", SecretString="1", ClientRequestToken=one)
    equal(aws.create_secret(Name="staged", SecretString="1", ClientRequestToken=one, Description="")["ARN"], made["ARN"], "a repeat")
    refused(EXISTS, aws.create_secret, "the secret staged already exists", Name="staged", SecretString="1")
    refused(EXISTS, aws.put_secret_value, "already in use", SecretId="staged", SecretString="other", ClientRequestToken=one)
    for name in ("staged", made["ARN"]):
        aws.put_secret_value(SecretId=name, SecretString="2", ClientRequestToken=two, VersionStages=["AWSPENDING"])
    equal(stages("staged"), {one: ["AWSCURRENT"], two: ["AWSPENDING"]}, "staged once")
    equal((value("staged"), fields("staged"), value("staged", VersionStage="AWSPENDING")), ("1", {"value": "1"}, "2"), "not current yet")
    refused(INVALID, aws.get_secret_value, "not associated", SecretId="staged", VersionId=two, VersionStage="AWSCURRENT")
    refused(NOT_FOUND, aws.get_secret_value, f"VersionId: {three}", SecretId="staged", VersionId=three)

    move, current = aws.update_secret_version_stage, {"SecretId": "staged", "VersionStage": "AWSCURRENT"}
    refused(PARAMETER, move, f"currently attached to version {one}", **current, MoveToVersionId=two)
    refused(PARAMETER, move, "currently has the staging label", **current, MoveToVersionId=two, RemoveFromVersionId=two)
    refused(PARAMETER, move, "completely removed", **current, RemoveFromVersionId=one)
    refused(NOT_FOUND, move, **current, MoveToVersionId=three, RemoveFromVersionId=one)
    move(**current, MoveToVersionId=two, RemoveFromVersionId=one)
    move(SecretId="staged", VersionStage="AWSPENDING", RemoveFromVersionId=two)
    equal((stages("staged"), fields("staged")), ({one: ["AWSPREVIOUS"], two: ["AWSCURRENT"]}, {"value": "2"}), "promoted")
    equal(aws.update_secret(SecretId="staged", SecretString="3", ClientRequestToken=three)["VersionId"], three, "updated")
    move(**current, MoveToVersionId=one, RemoveFromVersionId=three)
    equal((stages("staged"), fields("staged")), ({one: ["AWSCURRENT"], three: ["AWSPREVIOUS"]}, {"value": "1"}), "rolled back")
    equal(api("GET", "secret/metadata/staged")["current_version"], 1, "Vault's current version")
    equal(api("POST", "secret/data/staged", {"data": {"value": "4"}, "options": {"cas": 1}})["version"], 4, "check-and-set")
    equal((value("staged"), value("staged", VersionStage="AWSPREVIOUS")), ("4", "1"), "after Vault's write")

    equal(len(aws.list_secret_version_ids(SecretId="staged")["Versions"]), 2, "versions with labels")
    page = aws.list_secret_version_ids(SecretId="staged", IncludeDeprecated=True, MaxResults=3)
    rest = aws.list_secret_version_ids(SecretId="staged", IncludeDeprecated=True, NextToken=page["NextToken"])
    equal(([v["VersionId"] for v in page["Versions"][1:] + rest["Versions"]], "NextToken" in rest), ([three, two, one], False), "pages")
    refused("InvalidNextTokenException", aws.list_secret_version_ids, SecretId="staged", NextToken="x")
    refused("LimitExceededException", client(attempts=1).put_secret_value, SecretId="staged", SecretString="5",
            VersionStages=[f"l{n}" for n in range(19)])

    move(SecretId="staged", VersionStage="golden", MoveToVersionId=two)
    api("POST", "secret/metadata/staged", {"max_versions": 2})
    for number in "56":
        api("POST", "secret/data/staged", {"data": {"value": number}})
    equal((sorted(api("GET", "secret/metadata/staged")["versions"]), value("staged", VersionStage="golden")), (["2", "5", "6"], "2"), "kept")
    described = aws.describe_secret(SecretId="staged")
    conclave("kv", "mv", "secret/staged", "secret/moved")
    equal(stages("moved"), described["VersionIdsToStages"], "IDs and labels after a move")
    equal(value(made["ARN"].replace("staged", "moved"), VersionId=two), "2", "the suffix after a move")
    api("DELETE", "secret/data/moved")
    refused(NOT_FOUND, aws.get_secret_value, "AWSCURRENT", SecretId="moved")


def attributes_and_tags() -> None:
    aws.create_secret(Name="tagged", SecretString="x", Description="old", KmsKeyId="alias/aws/secretsmanager", Tags=[{"Key": "a", "Value": "1"}])
    check("VersionId" not in aws.update_secret(SecretId="tagged", Description="new"), "a version without a value")
    aws.tag_resource(SecretId="tagged", Tags=[{"Key": "b", "Value": ""}, {"Key": "c", "Value": "3"}])
    aws.untag_resource(SecretId="tagged", TagKeys=["a", "absent"])
    found = aws.describe_secret(SecretId="tagged")
    equal((found["Description"], found["KmsKeyId"], found["Tags"]), ("new", "alias/aws/secretsmanager", [{"Key": "b", "Value": ""}, {"Key": "c", "Value": "3"}]), "described")
    check(found["CreatedDate"] < found["LastChangedDate"] and "DeletedDate" not in found, str(found))
    equal(api("GET", "secret/metadata/tagged")["custom_metadata"], {"b": "", "c": "3"}, "custom metadata")
    refused(PARAMETER, aws.tag_resource, "50", SecretId="tagged", Tags=[{"Key": f"k{n}", "Value": "v"} for n in range(49)])
    refused(INVALID, aws.tag_resource, "reserved", SecretId="tagged", Tags=[{"Key": "aws:x", "Value": "v"}])
    api("POST", "secret/metadata/tagged", {"cas_required": True, "metadata_cas_required": True})
    refused(INVALID, aws.put_secret_value, "cas_required", SecretId="tagged", SecretString="y")
    refused(INVALID, aws.untag_resource, "metadata_cas_required", SecretId="tagged", TagKeys=["b"])


def deletion() -> None:
    arn = aws.create_secret(Name="gone/a", SecretString="x")["ARN"]
    refused(PARAMETER, aws.delete_secret, "between 7 and 30", SecretId=arn, RecoveryWindowInDays=6)
    refused(PARAMETER, aws.delete_secret, "conjunction", SecretId=arn, RecoveryWindowInDays=7, ForceDeleteWithoutRecovery=True)
    refused(NOT_FOUND, aws.delete_secret, SecretId="gone/never")
    equal(aws.delete_secret(SecretId="gone/never", ForceDeleteWithoutRecovery=True)["Name"], "gone/never", "nothing to delete")
    ends = aws.delete_secret(SecretId=arn)["DeletionDate"]
    equal(round((ends - datetime.now(UTC)) / timedelta(days=1)), 30, "the default window")
    for call, arguments in ((aws.get_secret_value, {}), (aws.put_secret_value, {"SecretString": "y"}), (aws.update_secret, {"Description": "d"}),
                            (aws.untag_resource, {"TagKeys": ["a"]}), (aws.delete_secret, {"RecoveryWindowInDays": 8})):
        refused(INVALID, call, "marked for deletion", SecretId=arn, **arguments)
    refused(INVALID, aws.create_secret, "already scheduled for deletion", Name="gone/a")
    check("DeletedDate" in aws.describe_secret(SecretId=arn), "no DeletedDate")
    only = [{"Key": "name", "Values": ["gone/"]}]
    equal((names(Filters=only), names(Filters=only, IncludePlannedDeletion=True)), ([], ["gone/a"]), "listed")
    equal([status("GET", "secret/data/gone/a?version=1"), status("POST", "secret/data/gone/a", {"data": {}})], [404, 400], "at Vault's API")
    aws.restore_secret(SecretId=arn)
    equal(fields("gone/a"), {"value": "x"}, "restored")
    aws.delete_secret(SecretId=arn, RecoveryWindowInDays=7)
    api("POST", "secret/undelete/gone/a", {"versions": [1]})
    equal(value(arn), "x", "restored by Vault's API")
    conclave("protect", "secret/gone")
    refused(INVALID, aws.delete_secret, "protected", SecretId="gone/a")
    refused(INVALID, aws.delete_secret, "protected", SecretId="gone/a", ForceDeleteWithoutRecovery=True)


def lists_and_batches() -> None:
    made = [f"list/{name}" for name in ("m", "z/deep", "a", "k", "z")]
    for number, name in enumerate(made):
        aws.create_secret(Name=name, SecretString=name, Description=f"credsDatabase#{number}", Tags=[{"Key": f"team{number % 2}", "Value": f"v{number}"}])
    aws.update_secret(SecretId="list/a", Description="Changed last")

    def found(*filters: tuple[str, ...], lister: Any = aws, **arguments: Any) -> list[str]:
        given = [{"Key": key, "Values": wanted} for key, *wanted in (("name", "list/"), *filters)]
        return names(lister, Filters=given, PaginationConfig={"PageSize": 2}, **arguments)

    equal((found(), found(SortOrder="desc"), found(SortBy="name")), (made, made[::-1], sorted(made)), "orders")
    equal((found(SortBy="last-changed-date")[-1], sorted(found(SortBy="last-accessed-date"))), ("list/a", sorted(made)), "by dates")
    for filters, expected in [
        ([("name", "list/k", "list/m")], [0, 3]), ([("name", "!list/z")], [0, 2, 3]), ([("name", "LIST")], []), ([("tag-key", "team1")], [1, 3]),
        ([("tag-key", "team"), ("tag-value", "!v0")], [1, 2, 3, 4]), ([("description", "CHANGED")], [2]), ([("all", "database deep")], [1]),
        ([("owning-service", "rds")], []),
    ]:
        equal(found(*filters), [made[number] for number in expected], str(filters))
    refused(VALIDATION, aws.list_secrets, "enum value set", Filters=[{"Key": "size", "Values": ["1"]}])
    refused(VALIDATION, aws.list_secrets, "less than or equal to 100", MaxResults=101)

    # The next page comes from another node, after its first secret was deleted.
    only: dict[str, Any] = {"Filters": [{"Key": "name", "Values": ["list/"]}], "MaxResults": 2}
    next_token = aws.list_secrets(**only)["NextToken"]
    api("DELETE", "secret/metadata/list/a")
    for node in (aws, client(url=FOLLOWERS[1])):
        page = node.list_secrets(**only, NextToken=next_token)
        equal(([secret["Name"] for secret in page["SecretList"]], "NextToken" in page), (made[3:], False), "the next page")
    refused("InvalidNextTokenException", aws.list_secrets, NextToken=next_token, SortBy="name")
    refused("InvalidNextTokenException", aws.list_secrets, NextToken="nonsense")

    narrow = caller("narrow", """
        path "secret/metadata/list/*" { capabilities = ["list"] }
        path "secret/metadata/list/z/" { capabilities = ["deny"] }
        path "secret/metadata/list/k" { capabilities = ["read"] }
        path "secret/data/list/m" { capabilities = ["read"] }""")
    refused(DENIED, narrow.list_secrets)
    equal((found(lister=narrow), found(("tag-key", "team"), lister=narrow)), (["list/m", "list/k", "list/z"], ["list/m", "list/k"]), "only what may be seen")
    shown = {one["Name"]: sorted(one) for one in narrow.list_secrets(Filters=only["Filters"])["SecretList"]}
    equal((shown["list/z"], shown["list/m"]), (["ARN", "Name"], ["ARN", "Name", "Tags"]), "without the right to metadata, and with that to the value")
    batch = narrow.batch_get_secret_value(SecretIdList=["list/m", "list/k"])
    equal(([one["SecretString"] for one in batch["SecretValues"]], [one["ErrorCode"] for one in batch["Errors"]]), (["list/m"], [DENIED]), "a batch")
    batch = aws.batch_get_secret_value(**only)
    equal(([one["SecretString"] for one in batch["SecretValues"]], "NextToken" in batch), (made[:2], True), "a batch by filters")


def no_more_than_vaults_rights() -> None:
    aws.create_secret(Name="own/theirs", SecretString="guess", ClientRequestToken=token(1))
    writer = caller("writer", """
        path "secret/data/own/*" { capabilities = ["create", "update"] }
        path "secret/data/own/once" { capabilities = ["create"] }
        path "secret/data/own/narrow" {
            capabilities = ["read", "create"]
            denied_parameters = { "version" = [], "data" = [] }
        }
        path "secret/metadata/own/theirs" { capabilities = ["update", "read"] }
        path "secret/metadata/own/once" { capabilities = ["update"] }
        path "secret/metadata/db-*" { capabilities = ["delete"] }""")
    refused(DENIED, writer.create_secret, Name="own/once", SecretString="x", Tags=[{"Key": "a", "Value": "b"}])
    writer.create_secret(Name="own/once", SecretString="x")
    refused(DENIED, writer.put_secret_value, SecretId="own/once", SecretString="y")
    refused(DENIED, writer.update_secret, SecretId="own/once", SecretString="y")
    writer.create_secret(Name="own/new", SecretString="x", ClientRequestToken=token(1))
    writer.put_secret_value(SecretId="own/new", SecretString="x", ClientRequestToken=token(1))
    refused(DENIED, writer.update_secret, SecretId="own/new", SecretString="y", Description="d")
    refused(EXISTS, writer.put_secret_value, SecretId="own/theirs", SecretString="guess", ClientRequestToken=token(1))
    refused(DENIED, writer.create_secret, "conditions", Name="own/narrow", SecretString="x")
    refused(DENIED, writer.get_secret_value, "conditions", SecretId="own/narrow", VersionStage="AWSPREVIOUS")
    refused(DENIED, writer.delete_secret, SecretId=aws.describe_secret(SecretId="db")["ARN"], ForceDeleteWithoutRecovery=True)


def passwords_and_other_accounts() -> None:
    equal(len(aws.get_random_password()["RandomPassword"]), 32, "the default length")
    types = (string.ascii_lowercase, string.ascii_uppercase, string.digits, string.punctuation)
    shortest = [aws.get_random_password(PasswordLength=4)["RandomPassword"] for _ in range(20)]
    check(all(set(password) & set(kind) for password in shortest for kind in types), str(shortest))
    check(not all(password[0].islower() for password in shortest), str(shortest))
    long = aws.get_random_password(PasswordLength=4096, ExcludeCharacters="012", ExcludePunctuation=True, ExcludeUppercase=True, IncludeSpace=True)
    equal(set(long["RandomPassword"]), set(string.ascii_lowercase + "3456789 "), "the characters")
    refused(PARAMETER, aws.get_random_password, "too short", PasswordLength=3)
    refused(PARAMETER, aws.get_random_password, "excluded", ExcludeCharacters=string.printable)
    refused(VALIDATION, aws.get_random_password, "passwordLength", PasswordLength=4097)
    other = "arn:aws:secretsmanager:us-east-1:210987654321:secret:db-AAAAAA"
    refused(INVALID, aws.associate_cross_account_replica, "AssociateCrossAccountReplica", SecretId="db", CrossAccountReplicaARN=other)
    refused(INVALID, aws.disassociate_cross_account_replica, "DisassociateCrossAccountReplica", SecretId="db", CrossAccountReplicaARN=other)
    refused(INVALID, aws.create_secret, "CrossAccountPrimaryARN", Name="replica", CrossAccountPrimaryARN=other)


def writes_through_two_apis_at_once() -> None:
    clients = [aws, client(url=FOLLOWERS[1])]

    def create(number: int) -> str:
        try:
            return str(clients[number % 2].create_secret(Name="raced", SecretString="0")["Name"])
        except ClientError as error:
            return str(error.response["Error"]["Code"])

    def write(number: int) -> None:
        if number % 3 == 2:
            api("POST", "secret/data/raced", {"data": {"value": str(number)}})
        else:
            clients[number % 3].put_secret_value(SecretId="raced", SecretString=str(number), ClientRequestToken=token(number))

    with ThreadPoolExecutor(6) as pool:
        equal(sorted(pool.map(create, range(6))), [EXISTS] * 5 + ["raced"], "one creation wins")
        list(pool.map(write, range(1, 37)))
    listed = aws.list_secret_version_ids(SecretId="raced", IncludeDeprecated=True)["Versions"][::-1]
    by_id = [value("raced", VersionId=version["VersionId"]) for version in listed]
    equal(by_id, [fields(f"raced?version={number}")["value"] for number in range(1, 38)], "one history")
    equal(sorted(map(int, by_id)), list(range(37)), "each write once")
    equal([value("raced"), value("raced", VersionStage="AWSPREVIOUS")], by_id[:-3:-1], "the labels")

    def was_read() -> bool:
        request(FOLLOWERS[0], "GET", "/v1/sys/secrets/report?path=secret/raced")
        return "LastAccessedDate" in aws.describe_secret(SecretId="raced")

    eventually(was_read, "a read by AWS's API is not noted")


for part in (values_come_back_exactly, names_and_arns, tokens_and_labels, attributes_and_tags, deletion, lists_and_batches,
             no_more_than_vaults_rights, passwords_and_other_accounts, writes_through_two_apis_at_once):
    part()
