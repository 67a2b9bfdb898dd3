"""AWS's own clients, pointed at a follower. Importing this module keeps them from the machine's profiles and from any metadata service."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import boto3
from basics import check, equal
from botocore.config import Config
from botocore.exceptions import ClientError
from wire import CA_CERT, CLUSTER, NODES, access_key, request

Key = tuple[str, ...]

for _name in [name for name in os.environ if name.startswith("AWS_")]:
    del os.environ[_name]
os.environ.update(AWS_EC2_METADATA_DISABLED="true", AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull,
                  AWS_ENDPOINT_URL=NODES[0]["api_addr"])

ACCESS_KEY: Key = access_key()
REGION: str = CLUSTER["aws_region"]
LEADER: str = request(NODES[0]["api_addr"], "GET", "/v1/sys/leader").json["leader_address"]
FOLLOWERS: list[str] = [node["api_addr"] for node in NODES if node["api_addr"] != LEADER]


def api(method: str, path: str, body: object = None) -> Any:
    """Makes a request of Vault's API at the leader, which must succeed, and returns its data."""
    answer = request(LEADER, method, f"/v1/{path}", body)
    check(answer.status in (200, 204), f"{method} {path}: {answer.status} {answer.body!r}")
    return (answer.json or {}).get("data")


def new_key(**fields: object) -> Key:
    made = api("POST", "sys/access-keys", fields)
    return made["access_key_id"], made["secret_access_key"]


def client(key: Key = ACCESS_KEY, service: str = "secretsmanager", url: str = FOLLOWERS[0], region: str = REGION, attempts: int = 2) -> Any:
    """A client of boto3. The second attempt is for a change that repeats another within one second, and so has its signature."""
    return boto3.client(service, endpoint_url=url, region_name=region, verify=CA_CERT, aws_access_key_id=key[0],
                        aws_secret_access_key=key[1], aws_session_token=key[2] if len(key) > 2 else None,
                        config=Config(retries={"mode": "standard", "total_max_attempts": attempts}))


def refused(code: str, call: Callable[..., object], words: str = "", status: int = 400, **arguments: object) -> None:
    """The call must fail with this code and status, and with a message that has these words."""
    try:
        call(**arguments)
    except ClientError as error:
        equal((error.response["Error"]["Code"], error.response["ResponseMetadata"]["HTTPStatusCode"]), (code, status), str(error))
        check(words in error.response["Error"]["Message"], f"{error} lacks {words!r}")
    else:
        check(False, f"{call.__name__} {arguments} was not refused with {code}")


def variables(url: str = FOLLOWERS[0], key: Key = ACCESS_KEY) -> dict[str, str]:
    """The environment of a program that uses an SDK."""
    keys = dict(zip(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), key, strict=False))
    return {**os.environ, **keys, "AWS_ENDPOINT_URL": url, "AWS_REGION": REGION, "AWS_DEFAULT_REGION": REGION,
            "AWS_CA_BUNDLE": CA_CERT, "NODE_EXTRA_CA_CERTS": CA_CERT}


def aws_cli(environment: dict[str, str], *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([Path(sys.executable).with_name("aws"), *arguments], env=environment, capture_output=True, text=True,
                          timeout=60, check=False)
