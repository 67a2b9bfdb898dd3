"""Reads a secret at each API and through the agent, on lasting connections: the access model makes thousands of reads."""

import base64
import json
import ssl
import time
from functools import cache
from http.client import HTTPConnection, HTTPSConnection
from typing import NamedTuple

from agent_runs import Run
from basics import TIMEOUT_S, check, eventually, free_port
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from plain_clouds import REGION, Key
from wire import CA_CERT, NODES, request

WAYS = ("vault", "aws", "google", "azure", "proxy")
ADDRESS: str = NODES[-1]["api_addr"]


class Credential(NamedTuple):
    token: str
    key: Key


def flat_name(secret: str) -> str:
    """Google and Azure have no folders. They reach a project's secret through one of this name, which refers to it and is open to all."""
    return secret.replace("/", "-")


@cache
def signed(key: Key, body: str, _minute: int) -> dict[str, str]:
    call = AWSRequest("POST", f"{ADDRESS}/", {"X-Amz-Target": "secretsmanager.GetSecretValue", "Content-Type": "application/x-amz-json-1.1"}, body)
    SigV4Auth(Credentials(*key), "secretsmanager", REGION).add_auth(call)
    return dict(call.headers)


class Reader:
    """With an agent that has this token. One that reads from memory may follow a changed policy a minute late."""

    def __init__(self, token: str, from_memory: bool) -> None:
        proxy, listener = (f"127.0.0.1:{free_port()}" for _ in range(2))
        self.agent = Run()
        (self.agent.folder / "token").write_text(token)
        self.agent.agent(f'listener "tcp" {{\naddress = "{proxy}"\ntls_disable = true\n}}\napi_proxy {{ use_auto_auth_token = true }}\n'
                         f'cache {{ cache_static_secrets = {json.dumps(from_memory)} }}\n'
                         f'aws_secretsmanager {{\naddress = "{listener}"\ntoken_file = "token"\n}}\n')

        def is_ready() -> bool:
            try:
                return request(f"http://{proxy}", "GET", "/agent/v1/health", token=None).status == 200
            except OSError:
                return False

        eventually(is_ready, "the agent does not start")
        self.node = HTTPSConnection(ADDRESS.removeprefix("https://"), timeout=TIMEOUT_S, context=ssl.create_default_context(cafile=CA_CERT))
        self.listeners = {"proxy": HTTPConnection(proxy, timeout=TIMEOUT_S), "listener": HTTPConnection(listener, timeout=TIMEOUT_S)}
        # Whether the last response has said when the reader's access ends.
        self.has_end_of_access = False

    def read(self, way: str, credential: Credential, secret: str) -> str | None:
        """None if it is refused. `listener` is the agent's listener for AWS, which has only the agent's own token."""
        connection = self.listeners.get(way, self.node)
        bearer, header = {"Authorization": f"Bearer {credential.token}"}, {"X-Vault-Token": credential.token}
        if way == "aws":
            body = json.dumps({"SecretId": secret})
            connection.request("POST", "/", body.encode(), signed(credential.key, body, int(time.time() / 60)))
        elif way == "google":
            connection.request("GET", f"/v1/projects/secret/secrets/{flat_name(secret)}/versions/latest:access", headers=bearer)
        elif way == "azure":
            connection.request("GET", f"/secrets/{flat_name(secret)}?api-version=7.4", headers=bearer)
        else:
            connection.request("GET", f"/secretsmanager/get?secretId={secret}" if way == "listener" else f"/v1/secret/data/{secret}", headers=header)
        response = connection.getresponse()
        text = response.read()
        check(response.status in (200, 400, 401, 403, 404), f"{secret} by {way}: {response.status} {text!r}")
        self.has_end_of_access = "X-Conclave-Access-Ttl-Ms" in response.headers
        if response.status != 200:
            return None
        found = json.loads(text)
        if way == "google":
            return base64.b64decode(found["payload"]["data"]).decode()
        if way == "azure":
            return found["value"]

        # A secret has one key. AWS's API sends its bare value if its name is `value`, and else a JSON object.
        fields = found["data"]["data"] if way in ("vault", "proxy") else found["SecretString"]
        if isinstance(fields, str):
            fields = json.loads(fields) if fields.startswith("{") else {"value": fields}
        [value] = fields.values()
        return value
