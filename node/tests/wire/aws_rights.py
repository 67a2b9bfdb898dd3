"""Callers of AWS's API with few rights, and refusals of Vault's API."""

import uuid
from typing import Any

from aws_clients import LEADER, api, client, new_key
from wire import equal, request


def client_with(policy: str) -> Any:
    """A client of boto3 with only this policy."""
    name = f"few-rights-{uuid.uuid4()}"
    api("POST", f"sys/policies/acl/{name}", {"policy": policy})
    return client(new_key(policies=[name]))


def rules(**capabilities: list[str]) -> str:
    """A policy with a rule for each path of each capability."""
    paths = {path for listed in capabilities.values() for path in listed}
    granted = {path: ", ".join(f'"{name}"' for name, listed in capabilities.items() if path in listed) for path in paths}
    return "\n".join(f'path "{path}" {{ capabilities = [{names}] }}' for path, names in granted.items())


def errors(status: int, method: str, path: str, body: object = None) -> str:
    """Why Vault's API refuses a request."""
    answer = request(LEADER, method, f"/v1/{path}", body)
    equal(answer.status, status, f"{method} {path}: {answer.body!r}")
    return " ".join(answer.json.get("errors", []))
