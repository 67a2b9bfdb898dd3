"""RotateSecret and CancelRotateSecret by boto3: with a Lambda function behind the adapter, a webhook, and a real database."""

import atexit
import datetime
import http.server
import json
import socket
import subprocess
import sys
import tempfile
import threading
import uuid
from pathlib import Path
from typing import Any, ClassVar

from aws_clients import api, client, refused, variables
from aws_rights import client_with, errors, rules
from databases import PostgreSql
from wire import check, equal, eventually, free_port, request

ADAPTER = Path(__file__).resolve().parents[3] / "deploy/rotation-adapter"
LAMBDA = "arn:aws:lambda:us-east-1:123456789012:function:"
MONTHLY = {"AutomaticallyAfterDays": 30}
PATIENCE_S = 90
AWS = client()
# It asks and changes what AWS's own functions do. Its service is a file, and a file named like a step makes that step fail.
FUNCTION = """
import json, os, pathlib, boto3

def lambda_handler(event, context):
    assert sorted(event) == ["ClientRequestToken", "SecretId", "Step"]
    aws, step, token = boto3.client("secretsmanager"), event["Step"], event["ClientRequestToken"]
    secret = {"SecretId": event["SecretId"]}
    described = aws.describe_secret(**secret)
    stages = described["VersionIdsToStages"]
    assert described["RotationEnabled"] and "AWSPENDING" in stages[token] and event["SecretId"] == described["ARN"]
    pending = lambda: json.loads(aws.get_secret_value(**secret, VersionId=token, VersionStage="AWSPENDING")["SecretString"])
    if os.path.exists(step):
        raise PermissionError("canary")
    if os.path.exists("idle"):
        return
    if step == "createSecret":
        try:
            pending()
        except aws.exceptions.ResourceNotFoundException:
            value = json.dumps({"password": aws.get_random_password()["RandomPassword"]})
            aws.put_secret_value(**secret, ClientRequestToken=token, SecretString=value, VersionStages=["AWSPENDING"])
    elif step == "setSecret":
        pathlib.Path("service").write_text(pending()["password"])
    elif step == "finishSecret" and "AWSCURRENT" not in stages[token]:
        current = next(version for version in stages if "AWSCURRENT" in stages[version])
        aws.update_secret_version_stage(**secret, VersionStage="AWSCURRENT", MoveToVersionId=token, RemoveFromVersionId=current)
"""


def stages(name: str) -> dict[str, list[str]]:
    return AWS.describe_secret(SecretId=name)["VersionIdsToStages"]


def password(name: str) -> str:
    """As both APIs have it."""
    found = json.loads(AWS.get_secret_value(SecretId=name)["SecretString"])["password"]
    equal(api("GET", f"secret/data/{name}")["data"]["password"], found, f"{name} at Vault's API")
    return found


def wait_until_current(name: str, version: str) -> None:
    def is_over() -> bool:
        return "AWSCURRENT" in stages(name).get(version, []) and not api("GET", f"secret/rotation/{name}").get("step")

    eventually(is_over, f"the rotation of {name} is not completed", PATIENCE_S)


def wait_for_failure(name: str, words: str) -> None:
    eventually(lambda: words in api("GET", f"secret/rotation/{name}").get("failure", ""), f"{name} does not fail with {words!r}", PATIENCE_S)


def start_adapter(folder: Path) -> None:
    port = free_port()
    key = api("POST", "secret/rotators/shop", {"type": "function", "url": f"http://127.0.0.1:{port}/"})["secret_key"]
    check(key not in json.dumps(api("GET", "secret/rotators/shop")), "the key is shown again")
    (folder / "lambda_function.py").write_text(FUNCTION)
    environment = {**variables(), "ROTATOR_SECRET_KEY": key}
    adapter = subprocess.Popen([sys.executable, ADAPTER, f"--port={port}"], cwd=folder, env=environment, stderr=subprocess.DEVNULL)
    atexit.register(adapter.kill)

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    eventually(listens, "the adapter does not start", PATIENCE_S)
    equal(request(f"http://127.0.0.1:{port}", "POST", "/", {"Step": "createSecret"}, token=None).status, 403, "a request that is not signed")


def by_function(folder: Path) -> None:
    first = AWS.create_secret(Name="by/function", SecretString='{"password": "first"}')["VersionId"]
    check("RotationEnabled" not in AWS.describe_secret(SecretId="by/function"), "a secret that was never rotated says so")
    command = {"SecretId": "by/function", "RotationLambdaARN": f"{LAMBDA}shop", "RotationRules": MONTHLY, "ClientRequestToken": str(uuid.uuid4())}
    second = AWS.rotate_secret(**command)["VersionId"]
    wait_until_current("by/function", second)
    equal((stages("by/function")[first], password("by/function")), (["AWSPREVIOUS"], (folder / "service").read_text()), "after a rotation")
    equal(AWS.rotate_secret(**command)["VersionId"], second, "a repeated request")
    equal(api("GET", "secret/rotation/by/function")["step"], None, "the step after a repeated request")
    for described in AWS.describe_secret(SecretId="by/function"), AWS.list_secrets(Filters=[{"Key": "name", "Values": ["by/function"]}])["SecretList"][0]:
        equal([described[name] for name in ("RotationEnabled", "RotationLambdaARN", "RotationRules")], [True, f"{LAMBDA}shop", MONTHLY], "the settings")
        check(28 <= (described["NextRotationDate"] - described["LastRotatedDate"]).days <= 30, f"the next rotation: {described}")

    # The service has the new password, and the test fails: nobody reads it, and nobody loses it.
    before = password("by/function")
    (folder / "testSecret").touch()
    third = AWS.rotate_secret(SecretId="by/function")["VersionId"]
    wait_for_failure("by/function", "PermissionError")
    check("canary" not in json.dumps(api("GET", "secret/rotation/by/function")), "the text of an exception is shown")
    equal((stages("by/function")[third], password("by/function")), (["AWSPENDING"], before), "during a rotation")
    refused("InvalidRequestException", AWS.rotate_secret, "previous rotation isn't complete", SecretId="by/function")
    equal(AWS.cancel_rotate_secret(SecretId="by/function")["VersionId"], third, "the version of a cancelled rotation")
    described = AWS.describe_secret(SecretId="by/function")
    equal((described["RotationEnabled"], "NextRotationDate" in described, described["RotationRules"]), (False, False, MONTHLY), "after a cancellation")
    refused("InvalidRequestException", AWS.rotate_secret, third, SecretId="by/function")
    (folder / "testSecret").unlink()
    AWS.rotate_secret(SecretId="by/function", RotateImmediately=False)
    api("POST", "secret/rotate/by/function")
    wait_until_current("by/function", third)
    equal(password("by/function"), (folder / "service").read_text(), "the password of a resumed rotation")

    # AWS's functions leave AWSPENDING on the current version. No rotation may go back there after a password is replaced by hand.
    for replace in (lambda: AWS.put_secret_value(SecretId="by/function", SecretString='{"password": "by hand"}'),
                    lambda: api("POST", "secret/data/by/function", {"data": {"password": "by hand"}})):
        leaked = AWS.get_secret_value(SecretId="by/function")["VersionId"]
        AWS.update_secret_version_stage(SecretId="by/function", VersionStage="AWSPENDING", MoveToVersionId=leaked)
        replace()
        equal(stages("by/function")[leaked], ["AWSPREVIOUS"], "the labels of a replaced version")
        wait_until_current("by/function", AWS.rotate_secret(SecretId="by/function")["VersionId"])

    (folder / "idle").touch()
    AWS.rotate_secret(SecretId="by/function")
    wait_for_failure("by/function", "has not")
    AWS.delete_secret(SecretId="by/function", ForceDeleteWithoutRecovery=True)
    errors(404, "GET", "secret/rotation/by/function")


class Webhook(http.server.BaseHTTPRequestHandler):
    asked: ClassVar[list[dict[str, Any]]] = []
    fails_at = ""

    def do_POST(self) -> None:
        self.asked.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_response(503 if self.asked[-1]["Step"] == self.fails_at else 200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def by_webhook() -> None:
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Webhook)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{server.server_port}/canary"
    api("POST", "secret/rotators/hook", {"type": "webhook", "url": url})
    for name in "named", "own":
        api("POST", f"secret/data/{name}", {"data": {"password": "first"}})
    api("POST", "secret/rotation/own", {"url": url, "rotation_period": "48h"})
    described = AWS.describe_secret(SecretId="own")
    equal((described["RotationRules"], "canary" in str(described)), ({"AutomaticallyAfterDays": 2}, False), "a rotation of Vault's API")
    for name, settings in ("named", {"RotationLambdaARN": "hook"}), ("own", {}):
        wait_until_current(name, AWS.rotate_secret(SecretId=name, RotationRules=MONTHLY, **settings)["VersionId"])
        equal(password(name), Webhook.asked[-1]["Pending"]["password"], "the password that the webhook has got")
        equal(api("GET", f"secret/rotation/{name}")["rotation_period"], 30 * 86_400, "the schedule at Vault's API")

    before, Webhook.fails_at = password("named"), "testSecret"
    pending = AWS.rotate_secret(SecretId="named")["VersionId"]
    wait_for_failure("named", "503")
    equal(stages("named")[pending], ["AWSPENDING"], "the label during a webhook's rotation")
    unused = Webhook.asked[-1]["Pending"]
    AWS.cancel_rotate_secret(SecretId="named")
    eventually(lambda: Webhook.asked[-1].get("Previous") == unused, "the value of a cancelled rotation is not revoked", PATIENCE_S)
    equal((password("named"), pending in stages("named")), (before, False), "after a cancellation")


def schedules() -> None:
    for expression, holds in (
        ("rate(4 hours)", lambda at: at.minute == 0),
        ("rate(10 days)", lambda at: at.hour == 0),
        ("cron(0 16 1,15 * ? *)", lambda at: at.hour == 16 and at.day in (1, 15)),
        ("cron(0 1 ? 1/3 SUN#1 *)", lambda at: at.month % 3 == 1 and at.weekday() == 6 and at.day <= 7),
        ("cron(0 17 L * ? *)", lambda at: (at + datetime.timedelta(1)).day == 1),
        ("cron(0 8 ? * 2L *)", lambda at: at.weekday() == 0 and (at + datetime.timedelta(7)).day <= 7),
        ("cron(0 4/12 ? * MON-FRI *)", lambda at: at.hour in (4, 16) and at.weekday() < 5),
    ):
        given = {"ScheduleExpression": expression, "Duration": "2h"}
        check("VersionId" not in AWS.rotate_secret(SecretId="own", RotationRules=given, RotateImmediately=False), "a rotation is begun")
        equal(AWS.describe_secret(SecretId="own")["RotationRules"], given, "the rules")
        planned = datetime.datetime.fromisoformat(api("GET", "secret/rotation/own")["next_rotation"])
        # The cluster's time may be a moment ahead.
        check(holds(planned + datetime.timedelta(seconds=5)), f"{expression} is planned for {planned}")
    for bad in (
        {}, {"ScheduleExpression": "rate(1001 days)"}, {**MONTHLY, "ScheduleExpression": "rate(1 day)"},
        {**MONTHLY, "Duration": "25h"}, {"ScheduleExpression": "cron(0 23 * * ? *)", "Duration": "2h"},
        *({"ScheduleExpression": text} for text in ("rate(3 hours)", "rate(5 minutes)", "cron(30 2 * * ? *)", "cron(0 2 * * * *)",
                                                    "cron(0 * * * ? *)", "cron(0 2 30 2 ? *)", "cron(0 2 ? * 0 *)", "daily")),
    ):
        refused("InvalidParameterException", AWS.rotate_secret, SecretId="own", RotationRules=bad)


def by_database() -> None:
    server = PostgreSql()
    server.ask("CREATE ROLE shop LOGIN")
    api("POST", "sys/mounts/db", {"type": "database"})
    api("POST", "db/config/main", server.settings())
    api("POST", "db/static-roles/shop", {"db_name": "main", "username": "shop", "rotation_period": "24h"})
    AWS.create_secret(Name="db", SecretString='{"host": "db.example"}')
    command = {"SecretId": "db", "RotationLambdaARN": "db/static-roles/shop", "RotationRules": MONTHLY}
    needed = ["secret/rotate/db", "secret/rotation/db", "db/static-roles/shop", "db/rotate-role/shop"]
    for missing in needed[1:]:
        paths = [path for path in needed if path != missing]
        caller = client_with(rules(create=paths, update=paths, sudo=paths, read=["db/static-creds/shop"]))
        refused("AccessDeniedException", caller.rotate_secret, missing, **command)
    refused("AccessDeniedException", client_with(rules(create=needed, update=needed, sudo=needed)).rotate_secret, "static-creds", **command)
    seen = {api("GET", "db/static-creds/shop")["password"]}
    for arguments in command, {"SecretId": "db"}:
        wait_until_current("db", AWS.rotate_secret(**arguments)["VersionId"])
        check(password("db") not in seen and server.can_log_in("shop", password("db")), "the secret lacks the database's new password")
        seen.add(password("db"))
    equal((api("GET", "db/static-roles/shop")["rotation_period"], AWS.describe_secret(SecretId="db")["RotationRules"]), (30 * 86_400, MONTHLY), "the schedule")
    AWS.cancel_rotate_secret(SecretId="db")
    equal((AWS.describe_secret(SecretId="db")["RotationEnabled"], api("GET", "db/static-roles/shop")["paused"]), (False, True), "after a cancellation")
    api("POST", "db/static-roles/shop", {"rotation_period": "48h"})
    described = AWS.describe_secret(SecretId="db")
    equal((described["RotationEnabled"], described["RotationRules"]), (True, {"AutomaticallyAfterDays": 2}), "after the role got a schedule")


def refusals() -> None:
    AWS.create_secret(Name="plain", SecretString='{"password": "first"}')
    refused("ResourceNotFoundException", AWS.rotate_secret, SecretId="none", RotationLambdaARN="hook")
    refused("InvalidRequestException", AWS.rotate_secret, "No Lambda rotation function ARN", SecretId="plain", RotationRules=MONTHLY)
    for unknown in f"{LAMBDA}none", "https://127.0.0.1:1/":
        refused("InvalidParameterException", AWS.rotate_secret, "rotators/", SecretId="plain", RotationLambdaARN=unknown)
    refused("InvalidParameterException", AWS.rotate_secret, "ExternalSecretRotationRoleArn", SecretId="own", ExternalSecretRotationRoleArn=LAMBDA)
    refused("InvalidParameterException", AWS.rotate_secret, "ClientRequestToken", SecretId="own", ClientRequestToken="two\nlines" * 4)

    starter = client_with(rules(update=["secret/rotate/*"]))
    equal(starter.rotate_secret(SecretId="own", RotateImmediately=False)["Name"], "own", "a request that changes no setting")
    refused("AccessDeniedException", starter.rotate_secret, "rotation/own", SecretId="own", RotationRules=MONTHLY)
    refused("AccessDeniedException", starter.cancel_rotate_secret, "rotation/own", SecretId="own")
    refused("AccessDeniedException", starter.rotate_secret, "rotation/named", SecretId="named")
    paths = ["secret/rotate/*", "secret/rotation/*"]
    refused("AccessDeniedException", client_with(rules(create=paths, update=paths, sudo=paths)).rotate_secret, SecretId="plain", RotationLambdaARN="hook")
    allowed = [{"Effect": "Allow", "Action": "secretsmanager:RotateSecret", "Resource": "*"}, {"Effect": "Allow", "Action": "lambda:InvokeFunction", "Resource": f"{LAMBDA}hook"}]
    by_iam = client_with(json.dumps({"Version": "2012-10-17", "Statement": allowed}))
    refused("AccessDeniedException", by_iam.rotate_secret, SecretId="plain", RotationLambdaARN=f"{LAMBDA}shop")
    by_iam.rotate_secret(SecretId="plain", RotationLambdaARN=f"{LAMBDA}hook", RotationRules=MONTHLY, RotateImmediately=False)

    AWS.delete_secret(SecretId="plain")
    refused("InvalidRequestException", AWS.rotate_secret, "marked for deletion", SecretId="plain")
    check("type" in errors(400, "POST", "secret/rotators/hook", {"type": "function"}), "a rotator changes its type")
    check("https://" in errors(400, "POST", "secret/rotators/far", {"type": "function", "url": "http://rotator.example/"}), "plain HTTP")
    equal(api("LIST", "secret/rotators")["keys"], ["hook", "shop"], "the rotators")
    api("DELETE", "secret/rotators/hook")
    api("POST", "secret/rotate/named")
    wait_for_failure("named", "rotators/hook")


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        start_adapter(Path(folder))
        by_function(Path(folder))
    by_webhook()
    schedules()
    by_database()
    refusals()


if __name__ == "__main__":
    main()
