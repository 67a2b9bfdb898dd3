"""boto3, the AWS CLI, AWS's caching client and the JavaScript SDK each do a round at a follower, and the same at moto.

What they see must be the same at both, but for the differences that are listed. Statuses and messages are not compared: moto answers
404 where AWS's model has 400.
"""

import datetime
import json
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import amazon
from aws_clients import ACCESS_KEY, FOLLOWERS, Key, api, aws_cli, client, variables
from aws_secretsmanager_caching import SecretCache, SecretCacheConfig
from basics import check, equal
from botocore.exceptions import ClientError

Seen = dict[str, Any]
TARGET = Path(sys.prefix).parent
ONE, TWO, THREE, FOUR = (f"00000000-0000-0000-0000-00000000000{number}" for number in (1, 2, 3, 4))

# The steps at which moto departs from AWS's documents: what it says there, and what Conclave says.
DIFFERENCES: dict[str, tuple[Any, Any]] = {
    # moto moves the label AWSCURRENT, but goes on as if it had not.
    "get promoted": (TWO, THREE),
    "labels": ({ONE: [], TWO: ["AWSPREVIOUS"], THREE: ["AWSCURRENT", "AWSPENDING"], FOUR: ["AWSCURRENT"]},
               {THREE: ["AWSPREVIOUS"], FOUR: ["AWSCURRENT"]}),
}


def plain(value: Any) -> Any:
    """Without times, the suffixes of ARNs, and the order of labels."""
    if isinstance(value, dict):
        return {name: plain(member) for name, member in value.items() if name != "ResponseMetadata"}
    if isinstance(value, list):
        return sorted(map(plain, value), key=str)
    if isinstance(value, datetime.datetime):
        return "TIME"
    return re.sub(r"^(arn:aws:secretsmanager:.*)-[A-Za-z0-9]{6}$", r"\1-SUFFIX", value) if isinstance(value, str) else value


def boto3_round(url: str, key: Key) -> Seen:
    secrets, seen = client(key, url=url), {}

    def step(title: str, action: str, shown: Callable[[Any], Any] = lambda answer: answer, **arguments: Any) -> Any:
        try:
            answer = getattr(secrets, action)(**arguments)
        except ClientError as error:
            seen[title] = error.response["Error"]["Code"]
            return None
        seen[title] = plain(shown(answer))
        return answer

    def described(answer: Any) -> Any:
        return {name: answer.get(name) for name in ("ARN", "Name", "Description", "Tags", "DeletedDate")}

    db = {"SecretId": "boto/db"}
    arn = step("create", "create_secret", Name="boto/db", SecretString='{"b": 1,  "a": "ü"}', ClientRequestToken=ONE,
               Description="the shop's", Tags=[{"Key": "team", "Value": "shop"}])["ARN"]
    step("create again", "create_secret", Name="boto/db", SecretString="other")
    step("get", "get_secret_value", **db)
    step("get by ARN", "get_secret_value", SecretId=arn)
    step("get by ARN without suffix", "get_secret_value", SecretId=arn[:-7])
    step("get by name with suffix", "get_secret_value", SecretId=f"boto/db{arn[-7:]}")
    step("put", "put_secret_value", **db, SecretBinary=b"\x00\xff", ClientRequestToken=TWO)
    step("get bytes", "get_secret_value", **db)
    step("get previous", "get_secret_value", **db, VersionStage="AWSPREVIOUS")
    step("put pending", "put_secret_value", **db, SecretString="next", ClientRequestToken=THREE, VersionStages=["AWSPENDING"])
    step("get beside pending", "get_secret_value", **db)
    step("get by id", "get_secret_value", **db, VersionId=THREE)
    step("get by unknown label", "get_secret_value", **db, VersionStage="NONE")
    step("get by id and another's label", "get_secret_value", **db, VersionId=THREE, VersionStage="AWSCURRENT")
    step("versions", "list_secret_version_ids", lambda answer: {v["VersionId"]: v["VersionStages"] for v in answer["Versions"]}, **db)
    step("promote", "update_secret_version_stage", **db, VersionStage="AWSCURRENT", MoveToVersionId=THREE, RemoveFromVersionId=TWO)
    step("get promoted", "get_secret_value", lambda value: value["VersionId"], **db)
    step("put after that", "put_secret_value", **db, SecretString="last", ClientRequestToken=FOUR)
    step("update", "update_secret", **db, Description="changed")
    step("tag", "tag_resource", **db, Tags=[{"Key": "tier", "Value": "1"}])
    step("untag", "untag_resource", **db, TagKeys=["team", "absent"])
    step("describe", "describe_secret", described, **db)
    step("labels", "describe_secret", lambda answer: answer["VersionIdsToStages"], **db)
    for name in ("boto/a", "boto/b"):
        secrets.create_secret(Name=name, SecretString=name, ClientRequestToken=ONE)
    named = {"Filters": [{"Key": "name", "Values": ["boto/"]}]}
    pages = secrets.get_paginator("list_secrets").paginate(**named, PaginationConfig={"PageSize": 2})
    seen["list"] = sorted(secret["Name"] for page in pages for secret in page["SecretList"])
    step("list by tag", "list_secrets", lambda page: [secret["Name"] for secret in page["SecretList"]],
         Filters=[{"Key": "tag-key", "Values": ["tier"]}])
    step("batch", "batch_get_secret_value", lambda batch: [batch["SecretValues"], [error["ErrorCode"] for error in batch["Errors"]]],
         SecretIdList=["boto/a", arn, "boto/none"])
    step("batch by filter", "batch_get_secret_value", lambda batch: [value.get("SecretString") for value in batch["SecretValues"]], **named)
    step("batch by both", "batch_get_secret_value", SecretIdList=["boto/a"], **named)
    step("batch with a limit", "batch_get_secret_value", SecretIdList=["boto/a"], MaxResults=1)
    step("password", "get_random_password", lambda made: bool(re.fullmatch("[a-z0-9]{20}", made["RandomPassword"])),
         PasswordLength=20, ExcludeUppercase=True, ExcludePunctuation=True)
    step("delete too soon", "delete_secret", **db, RecoveryWindowInDays=6)
    step("delete", "delete_secret", **db, RecoveryWindowInDays=7)
    step("get deleted", "get_secret_value", **db)
    step("describe deleted", "describe_secret", lambda answer: answer["DeletedDate"], **db)
    step("restore", "restore_secret", **db)
    step("get restored", "get_secret_value", lambda value: value.get("SecretString"), **db)
    step("delete at once", "delete_secret", **db, ForceDeleteWithoutRecovery=True)
    step("get missing", "get_secret_value", SecretId="boto/none")
    return seen


def cli_round(url: str, key: Key) -> Seen:
    def run(*arguments: str) -> Any:
        done = aws_cli(variables(url, key), "secretsmanager", *arguments)
        return plain(json.loads(done.stdout)) if done.returncode == 0 else re.findall(r"An error occurred \((\w+)\)", done.stderr)

    return {
        "create-secret": run("create-secret", "--name", "MySecret", "--secret-string", "one", "--client-request-token", ONE),
        "put-secret-value": run("put-secret-value", "--secret-id", "MySecret", "--secret-string", '{"password":"two"}',
                                "--client-request-token", TWO),
        "get-secret-value": run("get-secret-value", "--secret-id", "MySecret", "--query", "[Name, SecretString, VersionStages]"),
        "get-secret-value of none": run("get-secret-value", "--secret-id", "NoSecret"),
    }


def caching_round(url: str, key: Key) -> Seen:
    secrets, asked = client(key, url=url), []
    secrets.create_secret(Name="cached", SecretString="one")
    secrets.meta.events.register("before-call.*.*", lambda model, **_: asked.append(model.name))
    cache = SecretCache(SecretCacheConfig(), secrets)
    seen = {"cached": [cache.get_secret_string("cached") for _ in range(3)], "asked by the cache": asked.copy()}
    secrets.put_secret_value(SecretId="cached", SecretString="two")
    # A refresh comes after an hour, and asks what a new cache asks.
    cache = SecretCache(SecretCacheConfig(), secrets)
    return {**seen, "refreshed": [cache.get_secret_string("cached"), cache.get_secret_string("cached", "AWSPREVIOUS")]}


def javascript_round(url: str, key: Key) -> Seen:
    packages = TARGET / "aws-sdk"
    check((packages / "node_modules").exists(), f"{packages} is missing: run `make test-all`")
    # From standard input, a module finds its packages in the working directory.
    done = subprocess.run([shutil.which("node", path=TARGET / "node/bin") or "node", "--input-type=module"], cwd=packages,
                          input=(Path(__file__).parent / "aws_sdk/round.js").read_text(), env=variables(url, key),
                          capture_output=True, text=True, timeout=60, check=False)
    check(done.returncode == 0, f"the JavaScript SDK at {url}: {done.stderr}")
    return {f"JavaScript: {title}": seen for title, seen in json.loads(done.stdout).items()}


def all_rounds(url: str, key: Key) -> Seen:
    with ThreadPoolExecutor() as pool:
        programs = [pool.submit(one, url, key) for one in (cli_round, javascript_round)]
        return boto3_round(url, key) | caching_round(url, key) | programs[0].result() | programs[1].result()


def main() -> None:
    ours = all_rounds(FOLLOWERS[0], ACCESS_KEY)
    moto, url = amazon.start_moto()
    try:
        theirs = all_rounds(url, amazon.first_user(url, "rounds"))
    finally:
        moto.kill()
    found = {title: (theirs[title], ours[title]) for title in ours if theirs[title] != ours[title]}
    unexpected = [f"{title}: {found.get(title)!r}" for title in found | DIFFERENCES if found.get(title) != DIFFERENCES.get(title)]
    check(not unexpected, "moto and Conclave do not differ as listed:\n" + "\n".join(unexpected))
    # Both could be wrong in the same way, if a round did not do what it is meant to.
    equal(ours["get"]["SecretString"], '{"b": 1,  "a": "ü"}', "the text that was written")
    equal(ours["get-secret-value"], ["MySecret", ["AWSCURRENT"], '{"password":"two"}'], "what the CLI prints")
    equal((ours["asked by the cache"], ours["refreshed"]), (["DescribeSecret", "GetSecretValue"], ["two", "one"]), "the cache")
    equal((ours["JavaScript: current"], ours["JavaScript: missing"]), ([0, 255, 10], "ResourceNotFoundException true"), "JavaScript")
    read = api("GET", "secret/data/MySecret")
    equal((read["data"], read["metadata"]["version"]), ({"password": "two"}, 2), "the CLI's secret through Vault's API")
    print(f"{len(ours)} steps, {len(found)} of them other than at moto")


main()
