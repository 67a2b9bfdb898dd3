"""What the tests of renames and previews have in common."""

import json
import shlex
from typing import Any

from basics import check
from wire import NODES, TOKEN, conclave, request

NODE = NODES[-1]["api_addr"]
FORCE = {"X-Conclave-Force": "true"}


def send(method: str, path: str, body: object = None, token: str = TOKEN, headers: dict[str, str] | None = None) -> Any:
    answer = request(NODE, method, f"/v1/{path}", body, token=token, headers=headers)
    check(answer.status in (200, 204), f"{method} {path}: {answer.status} {answer.body!r}")
    return answer.json or {}


def run(line: str, token: str = TOKEN) -> Any:
    return json.loads(conclave(*shlex.split(line), "-format=json", BAO_TOKEN=token) or "null")


def refused(line: str, reason: str, token: str = TOKEN) -> None:
    said = conclave(*shlex.split(line), code=2, BAO_TOKEN=token)
    check(reason in said, f"{line}: {said}")


def write(secret: str, token: str = TOKEN, **keys: str) -> None:
    send("POST", f"secret/data/{secret}", {"data": keys, "options": {"references": True}}, token)


def write_unshared(secret: str, token: str = TOKEN, **keys: str) -> None:
    """Writes references that the environment's members may not follow."""
    send("POST", f"secret/data/{secret}", {"data": keys, "options": {"references": True}}, token, FORCE)


def read(secret: str, token: str = TOKEN) -> Any:
    """Its keys, or the status of the refusal."""
    answer = request(NODE, "GET", f"/v1/secret/data/{secret}", token=token)
    return answer.json["data"]["data"] if answer.status == 200 else answer.status


def member(project: str, role: str) -> str:
    name = f"{project}-{role}"
    password = {"password": "a long password"}
    if "userpass/" not in send("GET", "sys/auth")["data"]:
        run("auth enable userpass")
    send("POST", f"auth/userpass/users/{name}", password)
    run(f"project member add -role={role} {project} {name}")
    return str(send("POST", f"auth/userpass/login/{name}", password)["auth"]["client_token"])


def log_in(service: dict[str, str]) -> str:
    """Empty if it is refused."""
    answer = request(NODE, "POST", "/v1/auth/approle/login", {name: service[name] for name in ("role_id", "secret_id")})
    return str(answer.json["auth"]["client_token"]) if answer.status == 200 else ""


def environments(project: str) -> list[str]:
    shown = send("GET", f"sys/projects/{project}")["data"]
    check(not shown["drift"], f"drift: {shown['drift']}")
    return [one["name"] for one in shown["environments"]]
