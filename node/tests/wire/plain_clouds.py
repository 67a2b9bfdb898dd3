"""The four APIs of the first node by plain requests on one connection, for scripts that make many. No SDK looks for credentials."""

import base64
import json
import uuid
from typing import Any

import urllib3
from basics import TIMEOUT_S, check
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from wire import CA_CERT, CLUSTER, NODES, TOKEN, access_key

Key = tuple[str, str]

ADDRESS: str = NODES[0]["api_addr"]
ACCESS_KEY: Key = access_key()
REGION: str = CLUSTER["aws_region"]
EU = "eu-west-1"
_POOL = urllib3.PoolManager(ca_certs=CA_CERT, timeout=TIMEOUT_S, retries=False)


def _send(method: str, path: str, body: object, headers: dict[str, str], succeeds: bool) -> Any:
    answer = _POOL.request(method, ADDRESS + path, body=None if body is None else json.dumps(body), headers=headers)
    check(answer.status // 100 == (2 if succeeds else 4), f"{method} {path} {headers.get('X-Amz-Target', '')} {body}: {answer.status} {answer.data!r}")
    return json.loads(answer.data or "{}")


def vault(method: str, path: str, body: object = None, token: str = TOKEN, succeeds: bool = True) -> Any:
    return _send(method, f"/v1/{path}", body, {"X-Vault-Token": token}, succeeds)


def aws(action: str, key: Key = ACCESS_KEY, region: str = REGION, succeeds: bool = True, is_forced: bool = False, **members: Any) -> Any:
    if "SecretString" in members or "SecretBinary" in members:
        members["ClientRequestToken"] = str(uuid.uuid4())
    # Without the last, equal changes within a second would be taken for a replay.
    headers = {"X-Amz-Target": f"secretsmanager.{action}", "Content-Type": "application/x-amz-json-1.1", "X-Nonce": uuid.uuid4().hex}
    if is_forced:
        headers["X-Conclave-Force"] = "true"
    signed = AWSRequest("POST", f"{ADDRESS}/", headers, json.dumps(members))
    SigV4Auth(Credentials(*key), "secretsmanager", region).add_auth(signed)
    return _send("POST", "/", members, dict(signed.headers), succeeds)


def google(method: str, rest: str, body: object = None, token: str = TOKEN, succeeds: bool = True) -> Any:
    return _send(method, f"/v1/projects/secret/secrets{rest}", body, {"Authorization": f"Bearer {token}"}, succeeds)


def azure(method: str, rest: str, body: object = None, token: str = TOKEN, succeeds: bool = True) -> Any:
    return _send(method, f"/secrets{rest}?api-version=7.4", body, {"Authorization": f"Bearer {token}"}, succeeds)


def encoded(value: bytes) -> str:
    return base64.b64encode(value).decode()


def add_region() -> None:
    if "eu/" not in vault("GET", "sys/mounts")["data"]:
        vault("POST", "sys/mounts/eu", {"type": "kv-v2"})
    vault("POST", "sys/config/cloud-apis", {"aws_regions": {EU: "eu"}})
