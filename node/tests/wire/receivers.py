"""Messages to chats: their formats, what users' text can do in them, findings, and a killed leader. It needs a cluster of its own.

The schemas are ours, after each chat's reference of incoming webhooks. They allow only the fields that are sent.
"""

import base64
import json
import os
import signal
import tempfile
import threading
import time
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, ClassVar

import certificates
from jsonschema import Draft202012Validator
from wire import NODES, TOKEN, check, conclave, equal, eventually, free_port, request


def having(*optional: str, **fields: Any) -> dict[str, Any]:
    properties = {name: rule if isinstance(rule, dict) else {"const": rule} for name, rule in fields.items()}
    return {"type": "object", "properties": properties, "required": list(fields.keys() - optional), "additionalProperties": False}


def some(item: dict[str, Any]) -> dict[str, Any]:
    return {"type": "array", "items": item, "minItems": 1, "maxItems": 50}


def text(length_max: int) -> dict[str, Any]:
    return {"type": "string", "minLength": 1, "maxLength": length_max}


LINE = having(type="RichTextBlock", inlines=some(having(type="TextRun", text=text(20_000), fontType={"enum": ["default", "monospace"]})))
BUTTON = having(type="Action.OpenUrl", title=text(64), url=text(2048))
CARD = having(contentType="application/vnd.microsoft.card.adaptive",
              content=having("actions", type="AdaptiveCard", version="1.2", body=some(LINE), actions=some(BUTTON)))
SCHEMAS = {
    "slack": having(text=text(4000), blocks=some(having(type="section", text=having(type="mrkdwn", text=text(3000), verbatim=True))),
                    unfurl_links=False, unfurl_media=False),
    "teams": having(type="message", attachments=some(CARD)),
    "discord": having(content=text(2000), allowed_mentions=having(parse=[])),
    "google-chat": having(text=text(4096)),
    "json": having("link", type=text(64), timestamp=text(64), text=text(4096), link=text(2048), data={"type": "object"}),
}
CONSOLE = "https://conclave.example"
CANARY = "canary-of-a-secret"
# Findings about health are sent when two examinations, 30 seconds apart, have made them.
PATIENCE_S = 120
# By chat and ID.
RECEIVED: dict[str, dict[str, str]] = defaultdict(dict)
IS_DOWN = threading.Event()


class Chat(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        chat, body = self.path.split("/")[1], self.rfile.read(int(self.headers["Content-Length"])).decode()
        status = 503 if IS_DOWN.is_set() else 200 if Draft202012Validator(SCHEMAS[chat]).is_valid(json.loads(body)) else 400
        if status == 200:
            RECEIVED[chat][self.headers["webhook-id"]] = body
        self.send_response(status)
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


class Scripted(BaseHTTPRequestHandler):
    """A chat that gives each message the response of `respond`, and notes when it came."""

    respond = staticmethod(lambda body: (200, {}, "1"))
    posts: ClassVar[list] = []

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        status, headers, content = Scripted.respond(body)
        Scripted.posts.append((time.monotonic(), status, body))
        self.send_response(status)
        for name, value in (headers | {"Content-Length": len(content)}).items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(content.encode())

    def log_message(self, *_):
        pass


def call(path: str, body: Any = None, token: str = TOKEN) -> Any:
    answer = request(NODES[0]["api_addr"], "GET" if body is None else "POST", f"/v1/{path}", body, token)
    check(answer.status < 300, f"{path}: {answer.status} {answer.body!r}")
    return answer.json


def messages(chat: str, words: str) -> list[str]:
    return [body for body in list(RECEIVED[chat].values()) if words in body]


def all_get(*expected: str) -> None:
    for words in expected:
        eventually(lambda words=words: all(messages(chat, words) for chat in SCHEMAS), f"not all chats are told of {words}", PATIENCE_S)


def findings(*codes: str) -> list[str]:
    return [one["problem"] for one in call("sys/doctor")["data"]["findings"] if one["code"] in codes]


def store_expiring_secrets() -> None:
    def jwt(days: int) -> str:
        claims = base64.urlsafe_b64encode(json.dumps({"exp": time.time() + days * 86_400}).encode()).decode().rstrip("=")
        return f"eyJhbGciOiJIUzI1NiJ9.{claims}.{CANARY}"

    with tempfile.TemporaryDirectory() as folder:
        pem = Path(certificates.authority(folder)).read_text()
    soon = {"pem": pem.replace("\n", "\r\n"), "escaped": pem.replace("\n", "\\n"), "encoded": base64.b64encode(pem.encode()).decode(),
            "jwt": jwt(13), "nested": {"a": [jwt(1)]}, "dated": CANARY, "misdated": CANARY}
    call("secret/data/tls", {"data": soon | {"past": jwt(-1), "later": jwt(15), "ignored": pem, "broken": pem[:99]}})
    tomorrow = time.strftime("%Y-%m-%d", time.gmtime(time.time() + 2 * 86_400))
    call("secret/metadata/tls", {"custom_metadata": {"expires.dated": tomorrow, "expires.misdated": "1/2/30", "expires.ignored": "never"}})
    for code, expected in (("secret-expiry", set(soon)), ("secret-expired", {"past"})):
        equal({problem.split("#")[1].split()[0] for problem in findings(code)}, expected, code)


def failures_are_findings(url: str) -> None:
    check("check its format" in conclave("receiver", "add", "wrong", f"url={url}/discord/{CANARY}", code=2), "a wrong format")
    shown = conclave("receiver", "add", "gone", f"url=http://127.0.0.1:{free_port()}/{CANARY}?key={CANARY}", code=2)
    equal(len(findings("receiver")), 2, "failing receivers")
    check(CANARY not in shown + conclave("receiver", "list") + str(findings("receiver")), "a URL is shown")
    conclave("receiver", "remove", "wrong")
    equal(len(findings("receiver")), 1, "failing receivers after one was removed")


def a_chat_loses_no_message_that_it_could_take_later():
    server = ThreadingHTTPServer(("127.0.0.1", 0), Scripted)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    conclave("receiver", "add", "moody", f"url=http://127.0.0.1:{server.server_port}/", "format=teams", "topics=requests")
    call("sys/auth/people", {"type": "userpass"})
    call("auth/people/users/eve", {"password": CANARY})
    eve = call("auth/people/login/eve", {"password": CANARY})["auth"]["client_token"]

    def notify(word):
        call(f"sys/projects/{word}", {})
        call(f"sys/projects/{word}/members/people/eve", {"role": "developer"})
        call(f"sys/projects/{word}/requests", {"environment": "prod", "reason": word}, eve)

    def posts(word, status):
        return [at for at, got, body in list(Scripted.posts) if got == status and word in body]

    off = '{"error": {"code": "WorkflowTriggerIsNotEnabled", "message": "canary"}}'
    for word, status, content, cause in (("workflow", 400, off, "turned off"), ("apikey", 400, "API key not valid", "its URL"),
                                         ("connector", 200, "Webhook message delivery failed with error: ...", "has refused")):
        Scripted.respond = lambda _, status=status, content=content: (status, {}, content)
        notify(word)
        eventually(lambda cause=cause: any(cause in problem for problem in findings("receiver")), f"no finding for {word}")
        Scripted.respond = lambda _: (202, {}, "")
        eventually(lambda word=word: posts(word, 202), f"the message {word} is lost")

    Scripted.respond = lambda body: (202, {}, "") if posts("busy", 429) else (429, {"Retry-After": 4}, "")
    notify("busy")
    eventually(lambda: posts("busy", 202), "the message is lost after a 429")
    check(posts("busy", 202)[0] - posts("busy", 429)[0] >= 4, "Retry-After is ignored")

    Scripted.respond = lambda body: (400 if "faulty" in body else 202, {}, "")
    notify("faulty")
    notify("sound")
    eventually(lambda: posts("sound", 202), "a faulty message holds up another")
    eventually(lambda: any("which are lost" in problem for problem in findings("receiver")), "a faulty message is not dropped")

    conclave("receiver", "remove", "moody")


def hurry_the_failing_rotation() -> None:
    """A rotation is a finding after six failures. They take a minute by themselves, but each request ends the pause before the next."""

    def is_listed() -> bool:
        call("secret/rotate/key", {})
        return bool(findings("failing"))

    eventually(is_listed, "the rotation does not keep failing", PATIENCE_S)


def an_emergency_outlives_the_leader() -> None:
    call("sys/auth/userpass", {"type": "userpass"})
    call("auth/userpass/users/dan", {"password": CANARY})
    call("sys/projects/till", {"emergency": "developers"})
    call("sys/projects/till/members/userpass/dan", {"role": "developer"})
    dan = call("auth/userpass/login/dan", {"password": CANARY})["auth"]["client_token"]
    IS_DOWN.set()
    reason = "`@everyone <!channel> <users/all> [here](https://evil.example)"
    made = call("sys/projects/till/requests", {"environment": "prod", "reason": reason, "emergency": True}, dan)
    eventually(lambda: any(alert["rule"] == "emergency" for alert in call("sys/alerts")["data"]["alerts"]), "no alert is raised")
    leader = next(node for node in NODES if node["api_addr"] == call("sys/leader")["leader_address"])
    NODES.remove(leader)
    os.kill(leader["pid"], signal.SIGKILL)
    IS_DOWN.clear()
    all_get("EMERGENCY", "declared an emergency")
    page = f"/ui/requests/{made['data']['id']}"
    link = json.loads(messages("json", "EMERGENCY")[0])["link"]
    check(link in [node["api_addr"] + page for node in [*NODES, leader]], f"the link without console_url: {link}")
    for chat in SCHEMAS.keys() - {"json"}:
        [sent] = messages(chat, "EMERGENCY")
        link = f"<{CONSOLE}{page}|Open in the console>" if chat == "slack" else CONSOLE + page
        check(link in sent, f"{chat} gets no link: {sent}")
        sent = sent.replace(link, "")
        check("'@everyone" in sent and "<" not in sent and "://" not in sent, f"{chat} gets markup: {sent}")


def main() -> None:
    server = ThreadingHTTPServer(("127.0.0.1", 0), Chat)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{server.server_port}"
    a_chat_loses_no_message_that_it_could_take_later()
    store_expiring_secrets()
    call("secret/data/key", {"data": {"password": CANARY}})
    call("secret/rotation/key", {"url": f"http://127.0.0.1:{free_port()}/"})
    call("secret/rotate/key", {})
    for chat in SCHEMAS:
        with tempfile.NamedTemporaryFile("w", encoding="utf-16") as file:
            print(f"{url}/{chat}/{CANARY}", end="\r\n", file=file, flush=True)
            conclave("receiver", "add", chat, f"url=@{file.name}", f"format={chat}")
        if chat != "json":
            call(f"sys/alerts/receivers/{chat}", {"console_url": f"{CONSOLE}/ui/"})
    check("must be a URL" in conclave("receiver", "add", "slack", "console_url=conclave.example:8200", code=2), "no scheme")
    failures_are_findings(url)
    hurry_the_failing_rotation()
    all_get("This is a test")
    # A leader scans the secrets when the first chat is added, and then pauses for 1,000 times as long as the scan took.
    # So the later chats are sure to be told only by the next leader, which has not scanned yet.
    eventually(lambda: messages("slack", "secret/tls#past"), "the first chat is not told of secret/tls#past", PATIENCE_S)
    an_emergency_outlives_the_leader()
    all_get("secret/tls#past", "node-down", "No backups", "The receiver gone", "secret/rotation/key")
    equal(len(messages("slack", "secret/tls#past")), 1, "messages about one finding, from two leaders")
    os.kill(NODES[1]["pid"], signal.SIGKILL)
    all_get("no-majority")
    check(CANARY not in json.dumps(RECEIVED), "a message has a secret")


main()
