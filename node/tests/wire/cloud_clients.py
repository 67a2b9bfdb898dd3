"""The official SDKs of Google and Azure, pointed at one node of the cluster under test, and callers with few rights."""

import os
import time
from collections.abc import Callable
from typing import Any

from azure.core.credentials import AccessToken
from azure.keyvault.secrets import SecretClient
from basics import check, equal
from google.cloud.secretmanager import SecretManagerServiceClient
from google.oauth2.credentials import Credentials
from wire import CA_CERT, NODES, TOKEN, request

# The SDKs must not find the credentials, proxies or metadata services of the machine.
for _name in [name for name in os.environ if name.upper().startswith(("AZURE_", "GOOGLE_", "HTTPS_PROXY", "GRPC_PROXY"))]:
    del os.environ[_name]
os.environ.update(NO_GCE_CHECK="true", REQUESTS_CA_BUNDLE=CA_CERT, GRPC_DEFAULT_SSL_ROOTS_FILE_PATH=CA_CERT)

LEADER: str = request(NODES[0]["api_addr"], "GET", "/v1/sys/leader").json["leader_address"]
FOLLOWER: str = next(node["api_addr"] for node in NODES if node["api_addr"] != LEADER)


def vault(method: str, path: str, body: Any = None, token: str = TOKEN) -> Any:
    """Vault's API at the leader, so that the follower must catch up."""
    answer = request(LEADER, method, f"/v1/{path}", body, token=token)
    check(answer.status in (200, 204), f"{method} {path}: {answer.status} {answer.body!r}")
    return answer.json


def token_with(name: str, rules: dict[str, str]) -> str:
    """`rules`: paths with their capabilities, separated by spaces."""
    policy = "\n".join(f'path "{path}" {{ capabilities = {rights.split()} }}'.replace("'", '"') for path, rights in rules.items())
    vault("PUT", f"sys/policies/acl/{name}", {"policy": policy})
    return str(vault("POST", "auth/token/create", {"policies": [name]})["auth"]["client_token"])


def google(transport: str, credential: Any = TOKEN) -> SecretManagerServiceClient:
    credentials = Credentials(credential) if isinstance(credential, str) else credential
    options = {"api_endpoint": FOLLOWER.removeprefix("https://")}
    return SecretManagerServiceClient(credentials=credentials, client_options=options, transport=transport)


class Bearer:
    def __init__(self, token: str) -> None:
        self.token = token

    def get_token(self, *_scopes: str, **_options: Any) -> AccessToken:
        return AccessToken(self.token, int(time.time()) + 3600)


def azure(credential: Any = TOKEN) -> SecretClient:
    return SecretClient(FOLLOWER, Bearer(credential) if isinstance(credential, str) else credential)


def raised(kind: type[Exception], action: Callable[..., object], *arguments: Any, **named: Any) -> Any:
    try:
        action(*arguments, **named)
    except kind as error:
        return error
    return check(False, f"no {kind.__name__} from {action} with {arguments} {named}")


def google_refuses(status: str, words: str, action: Callable[..., object], **fields: Any) -> None:
    """`status` is Google's name for it, which REST has in its body."""
    error = raised(Exception, action, request=fields)
    found = error.response.json()["error"]["status"] if hasattr(error.response, "json") else error.grpc_status_code.name
    equal((found, words in error.message), (status, True), f"{fields}: {error.message}")


def azure_refuses(status: int, code: str, action: Callable[..., object], *arguments: Any, **named: Any) -> Any:
    error = raised(Exception, action, *arguments, **named)
    equal((error.status_code, error.error.code), (status, code), f"{arguments} {named}: {error}")
    return error
