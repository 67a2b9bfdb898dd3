"""Access on request: every token and node, what was read, caches, the webhook and emergencies.

With the argument `losses` it restores backups and kills the leader instead, so it needs a cluster of three nodes for itself.
"""

import base64
import contextlib
import hmac
import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

from basics import check, equal, eventually, free_port
from plain_clouds import aws
from wire import NODES, ROOT_TOKEN, TOKEN, conclave, environment, request

REQUESTS = "sys/projects/till/requests"
APP = "secret/data/till/prod/app"
VALUE = "canary-of-production"
KEY = b"k" * 32
MESSAGES: dict[str, Any] = {}
WEBHOOK_IS_DOWN = threading.Event()


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body, name = self.rfile.read(int(self.headers["Content-Length"])), self.headers["webhook-id"]
        mac = hmac.digest(KEY, f"{name}.{self.headers['webhook-timestamp']}.".encode() + body, "sha256")
        accepts = not WEBHOOK_IS_DOWN.is_set() and self.headers["webhook-signature"] == f"v1,{base64.b64encode(mac).decode()}"
        if accepts:
            MESSAGES[name] = json.loads(body)
        self.send_response(204 if accepts else 503)
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


def call(path: str, body: Any = None, token: str = TOKEN, method: str = "", headers: dict[str, str] | None = None) -> Any:
    answer = request(NODES[-1]["api_addr"], method or ("GET" if body is None else "POST"), f"/v1/{path}", body, token, headers)
    check(answer.status < 300, f"{path}: {answer.status} {answer.body!r}")
    return answer.json and (answer.json["auth"] or answer.json["data"])


def statuses(*tokens: str) -> set[int]:
    return {request(node["api_addr"], "GET", f"/v1/{APP}", token=token).status for node in NODES for token in tokens}


def member(name: str, role: str) -> str:
    call(f"auth/userpass/users/{name}", {"password": "long enough to pass", "token_policies": "till-extras"})
    call(f"sys/projects/till/members/{name}", {"role": role})
    return str(call(f"auth/userpass/login/{name}", {"password": "long enough to pass"})["client_token"])


def ask(token: str, **fields: Any) -> str:
    return str(call(REQUESTS, {"environment": "prod", "reason": "an incident", **fields}, token)["id"])


def message(name: str, state: str) -> Any:
    eventually(lambda: f"request-{name}-{state}" in MESSAGES, f"the webhook is not told that {name} is {state}")
    return MESSAGES[f"request-{name}-{state}"]


def expect_alert(name: str) -> None:
    def rules() -> list[str]:
        return [alert["rule"] for alert in call("sys/alerts")["alerts"] if alert["paths"] == [f"{REQUESTS}/{name}"]]

    eventually(lambda: rules() == ["emergency"], "an emergency is not one alert")


def all_tokens_and_ways_to_read(lea: str, dan: str) -> None:
    name = conclave("access", "request", "till/prod", "-for=1h", "-reason=see `x` <!channel>", "-field=id", BAO_TOKEN=dan)
    told = message(name, "pending")
    check(told["data"]["approvers"] == ["till-lea"] and "<" not in told["text"] and "`x`" not in told["text"], f"the message: {told}")
    equal(statuses(dan), {403}, "before the approval")
    # Root is no person, whereas an administrator could approve.
    for token in (dan, ROOT_TOKEN, call("auth/token/create", {}, lea)["client_token"]):
        equal(request(NODES[0]["api_addr"], "POST", f"/v1/{REQUESTS}/{name}/approve", {}, token).status, 403, "an approval by no other person")
    conclave("access", "approve", "-yes", name, BAO_TOKEN=lea)
    children = [call("auth/token/create", {"type": kind}, dan)["client_token"] for kind in ("service", "batch")]
    made = call("sys/access-keys", {"entity": told["data"]["requester_id"]})
    key = (made["access_key_id"], made["secret_access_key"])
    equal(statuses(dan, *children), {200}, "after the approval")
    equal(statuses(call("auth/token/create-orphan", {}, dan)["client_token"]), {403}, "an orphan")
    lasting = request(NODES[0]["api_addr"], "POST", "/v1/auth/token/create", {"policies": ["project.till.prod.read"]}, dan)
    equal(lasting.status, 400, "a token with the policy as its own")
    check("till-dan" in readers(), "access who lacks the requester")

    equal(json.loads(aws("GetSecretValue", key, SecretId="till/prod/by-aws")["SecretString"]), {"key": VALUE}, "by AWS's API")
    call("secret/data/till/dev/link", {"data": {"key": "${secret/till/prod/linked#key}"}, "options": {"references": True}}, headers={"X-Conclave-Force": "true"})
    equal(call("secret/data/till/dev/link", token=dan)["data"], {"key": VALUE}, "by a reference")
    call("sys/projects/till/changes", {"environment": "dev", "from": "prod", "changes": [{"secret": "copied", "action": "promote"}], "force": True}, dan)
    for path in ("secret/subkeys/till/prod/unread", "secret/metadata/till/prod/unread", "sys/secrets/report"):
        call(path, token=dan)

    call(f"{REQUESTS}/{name}/cancel", {}, lea)
    equal(statuses(dan, *children), {403}, "after the end")
    aws("GetSecretValue", key, succeeds=False, SecretId="till/prod/by-aws")
    reads = sorted(read["path"].removeprefix("secret/till/prod/") for read in call(f"{REQUESTS}/{name}", token=lea)["reads"])
    equal(reads, ["app", "by-aws", "copied", "linked"], "what was read")
    check("till-lea" in message(name, "ended")["text"], "the webhook is not told who has ended it")


def readers() -> list[str]:
    return [row["name"] for row in call("sys/access/who/secret/till/prod/app")["principals"] if "read" in row["may"]]


def an_emergency_ends_by_itself_also_in_a_cache(dan: str, folder: Path) -> None:
    port = free_port()
    aws_port = free_port()
    (folder / "token").write_text(dan)
    (folder / "agent.json").write_text(json.dumps({
        "auto_auth": {"method": {"type": "token_file", "config": {"token_file_path": str(folder / "token")}}},
        "listener": {"tcp": {"address": f"127.0.0.1:{port}", "tls_disable": True}},
        "api_proxy": {"use_auto_auth_token": True}, "cache": {"cache_static_secrets": True},
        "aws_secretsmanager": {"address": f"127.0.0.1:{aws_port}", "token_file": str(folder / "token")},
    }))

    def cached() -> tuple[int, bool]:
        with contextlib.suppress(OSError):
            answer = request(f"http://127.0.0.1:{port}", "GET", f"/v1/{APP}", token="")
            by_aws = request(f"http://127.0.0.1:{aws_port}", "GET", "/secretsmanager/get?secretId=till/prod/app", token=dan)
            are_hits = answer.headers["X-Cache"] == by_aws.headers["X-Cache"] == "HIT"
            if are_hits:
                equal(answer.json["access_ttl_ms"], int(answer.headers["X-Conclave-Access-Ttl-Ms"]), "what is left of the access")
            return 200 if by_aws.status == 200 else answer.status, are_hits
        return 0, False

    with subprocess.Popen([os.environ["CONCLAVE"], "agent", f"-config={folder}/agent.json"], env=environment(NODES[0], "")) as agent:
        try:
            eventually(lambda: cached()[0] == 403, "the agent does not start")
            # A busy machine may miss a short time.
            for ttl_s in (3, 20):
                name, seen = ask(dan, emergency=True, ttl=ttl_s), set()
                eventually(lambda seen=seen: seen.add(cached()) or statuses(dan) == {403}, "the access does not end")
                if (200, True) in seen:
                    break
            check((200, True) in seen, "the agent has cached nothing")
            # Otherwise it notices a lost right after a minute.
            eventually(lambda: cached()[0] == 403, "the agent's cache outlasts the access", 10)
        finally:
            agent.terminate()
    equal(call(f"{REQUESTS}/{name}")["state"], "ended", "the request")
    check("till-dan" not in readers(), "access who still has the requester")
    check(message(name, "active")["text"].startswith("EMERGENCY"), "the webhook is not told of the emergency")
    expect_alert(name)


def restores_revive_nothing(lea: str, dan: str, folder: Path) -> None:
    granted = ask(dan)
    call(f"{REQUESTS}/{granted}/approve", {}, lea)
    refused = ask(dan)
    conclave("operator", "snapshot", "save", f"{folder}/backup")
    equal(statuses(dan), {200}, "at the backup")
    call(f"{REQUESTS}/{granted}/cancel", {}, lea)
    call(f"{REQUESTS}/{refused}/refuse", {}, lea)
    for step in (["restore", f"{folder}/backup"], ["undo", "-yes"], ["restore", "-exact", f"{folder}/backup"]):
        conclave("operator", "snapshot", *step)
        equal(statuses(dan), {403}, f"after {step}")
        equal([row["state"] for row in call(REQUESTS, token=dan)["requests"]], ["refused", "ended"], f"after {step}")
        equal(len(call(f"{REQUESTS}/{granted}")["reads"]), 1, f"reads after {step}")


def the_leader_dies_among_decisions(lea: str, dan: str) -> None:
    eve, address = member("till-eve", "developer"), request(NODES[0]["api_addr"], "GET", "/v1/sys/leader").json["leader_address"]
    leader = next(node for node in NODES if node["api_addr"] == address)
    NODES.remove(leader)
    WEBHOOK_IS_DOWN.set()
    name, urgent = ask(dan), ask(eve, emergency=True)
    call(APP, token=eve)
    with ThreadPoolExecutor(4) as pool:
        sent = [(state, pool.submit(request, node["api_addr"], "POST", f"/v1/{REQUESTS}/{name}/{verb}", {}, lea))
                for node in NODES for verb, state in (("approve", "active"), ("refuse", "refused"))]
        os.kill(leader["pid"], signal.SIGKILL)
    eventually(lambda: statuses(TOKEN) == {200}, "no new leader")
    won, state = [state for state, answer in sent if answer.result().status == 200], call(f"{REQUESTS}/{name}")["state"]
    check(won in ([], [state]), f"{won} were answered as done, and the request is {state}")
    equal(statuses(dan), {200 if state == "active" else 403}, f"with a request that is {state}")
    equal(len(call(f"{REQUESTS}/{urgent}")["reads"]), 1, "reads before the failover")
    WEBHOOK_IS_DOWN.clear()
    for told in ((name, "pending"), (urgent, "active"), (name, state)):
        message(*told)
    expect_alert(urgent)
    call("identity/offboard/till-eve", {})
    equal((statuses(eve), call(f"{REQUESTS}/{urgent}")["state"]), ({403}, "ended"), "after offboarding")


def main() -> None:
    server = HTTPServer(("127.0.0.1", 0), Webhook)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    call("sys/requests/webhook", {"url": f"http://127.0.0.1:{server.server_port}/", "secret_key": base64.b64encode(KEY).decode()})
    if "userpass/" not in call("sys/auth"):
        call("sys/auth/userpass", {"type": "userpass"})
    call("sys/projects/till", {"emergency": "developers"})
    call("sys/policies/acl/till-extras", {"policy": 'path "auth/token/create*" { capabilities = ["update"] }'})
    for secret in ("app", "by-aws", "linked", "copied", "unread"):
        call(f"secret/data/till/prod/{secret}", {"data": {"key": VALUE}})
    lea, dan = member("till-lea", "maintainer"), member("till-dan", "developer")
    with tempfile.TemporaryDirectory() as folder:
        if sys.argv[1:] == ["losses"]:
            restores_revive_nothing(lea, dan, Path(folder))
            the_leader_dies_among_decisions(lea, dan)
        else:
            all_tokens_and_ways_to_read(lea, dan)
            an_emergency_ends_by_itself_also_in_a_cache(dan, Path(folder))
    check(VALUE not in json.dumps(MESSAGES), "the webhook got a value")
    call("sys/requests/webhook", method="DELETE")


main()
