"""A project's activity, and the messages about it: renames, restores and a killed leader. It needs a cluster of its own."""

import json
import os
import signal
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from administrator import NAME
from wire import NODES, TOKEN, check, conclave, equal, eventually, request

CANARY = "canary-of-a-secret"
PATIENCE_S = 40
# Every accepted delivery by receiver, also a repeated one.
RECEIVED: dict[str, list[Any]] = defaultdict(list)
REFUSED, IS_DOWN = threading.Event(), threading.Event()


class Hook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        is_down = IS_DOWN.is_set()
        if is_down:
            REFUSED.set()
        elif message["type"] == "conclave/changes":
            RECEIVED[self.path[1:]].append(message)
        self.send_response(503 if is_down else 200)
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


def send(method: str, path: str, body: Any = None, token: str = TOKEN) -> Any:
    return request(NODES[0]["api_addr"], method, f"/v1/{path}", body, token)


def call(method: str, path: str, body: Any = None, token: str = TOKEN) -> Any:
    answer = send(method, path, body, token)
    check(answer.status < 300, f"{path}: {answer.status} {answer.body!r}")
    return answer.json if answer.body else None


def person(name: str, role: str = "", policies: str = "") -> str:
    call("POST", f"auth/userpass/users/{name}", {"password": CANARY, "token_policies": policies})
    if role:
        call("POST", f"sys/projects/shop/members/userpass/{name}", {"role": role})
    return call("POST", f"auth/userpass/login/{name}", {"password": CANARY})["auth"]["client_token"]


def put(path: str, token: str = TOKEN, **keys: str) -> None:
    call("POST", f"secret/data/{path}", {"data": {key: CANARY + value for key, value in keys.items()}}, token)


def line(entry: Any) -> str:
    signs = {"added": "+", "changed": "~", "removed": "-"}
    keys = [signs[kind] + key for kind in signs for key in entry.get("keys", {}).get(kind, [])]
    words = [entry["by"], entry["action"], entry["kind"], entry["environment"], entry["name"], entry.get("role"), entry.get("via")]
    return " ".join([*filter(None, words), *entry.get("settings", []), *keys])


def activity(place: str, *flags: str, token: str = TOKEN) -> list[str]:
    shown = conclave("project", "activity", "-format=json", *flags, place, BAO_TOKEN=token)
    check(CANARY not in shown, "an entry has a value")
    return [line(entry) for entry in json.loads(shown)]


def all_kinds_of_changes_are_listed() -> None:
    call("POST", "sys/auth/userpass", {"type": "userpass"})
    call("POST", "sys/auth/approle", {"type": "approle"})
    call("POST", "sys/projects/shop", {})
    ann, dan = person("ann", "maintainer"), person("dan", "viewer")
    call("POST", "sys/projects/shop/members/userpass/dan", {"role": "developer"}, ann)
    put("shop/prod/app", ann, A="1", B="1")
    put("shop/prod/app", ann, A="2", C="1")
    put("shop/dev/old", dan, A="1")
    call("DELETE", "secret/data/shop/dev/old", token=dan)
    call("DELETE", "secret/metadata/shop/dev/old", token=ann)
    service = call("POST", "sys/projects/shop/services/dev/ci", {"write": True}, ann)["data"]
    login = call("POST", "auth/approle/login", {"role_id": service["role_id"], "secret_id": service["secret_id"]})
    put("shop/dev/app", login["auth"]["client_token"], A="1")
    call("DELETE", "sys/projects/shop/services/dev/ci", token=ann)
    for remove in False, True:
        call("POST", "sys/projects/shop/shared/staging", {"path": "secret/shop/dev/app#A", "remove": remove}, ann)
    call("POST", "sys/projects/shop", {"description": "Sells", "add_environments": "qa"}, ann)
    person("tia")
    call("POST", "sys/teams/crew", {})
    conclave("team", "grant", "-role=viewer", "crew", "shop")
    call("POST", "sys/teams/crew", {"add": ["tia"]})

    expected = [
        f"{NAME} added member tia team/crew",
        f"{NAME} added group team/crew viewer",
        "ann changed project shop description",
        "ann added environment qa qa",
        "ann removed share staging secret/shop/dev/app#A",
        "ann added share staging secret/shop/dev/app#A",
        "ann removed service dev ci",
        "approle-project.shop.dev.ci added secret dev app +A",
        "userpass-ann added service dev ci",
        "userpass-ann removed secret dev old",
        "deleted secret dev old",
        "dan added secret dev old",
        "ann changed secret prod app +C ~A -B",
        "ann added secret prod app +A +B",
        "ann changed member dan developer",
        f"{NAME} added member dan viewer",
        f"{NAME} added member ann maintainer",
        f"{NAME} added project shop",
    ]
    equal(activity("shop", token=dan), expected, "a developer's view")
    equal(activity("shop/prod"), expected[12:14], "one environment")
    equal(activity("shop", "-limit=3"), expected[:3], "a limit")
    equal(activity("shop", "-since=2999-01-01"), [], "the future")
    check("added C; changed A; removed B in app" in conclave("project", "activity", "shop"), "the table lacks the keys")

    entries, query = [], "limit=1"
    while query:
        page = call("GET", f"sys/projects/shop/activity?{query}")["data"]
        entries += page["entries"]
        query = page["next"] and f"limit=1&after={page['next']}"
    equal([line(entry) for entry in entries], expected, "pages of one")
    equal(activity("shop", f"-since={entries[4]['time']}"), expected[:5], "since a change")
    for query in "limit=0", "limit=501", "since=yesterday", "after=x", "environment=none":
        equal(send("GET", f"sys/projects/shop/activity?{query}").status, 400, query)


def names_need_rights() -> None:
    stranger = person("sam")
    for project in "shop", "none":
        equal(send("GET", f"sys/projects/{project}/activity", token=stranger).status, 403, f"a stranger at {project}")

    def seen_with(name: str, path: str, capability: str) -> list[str]:
        call("POST", f"sys/policies/acl/{name}", {"policy": f'path "{path}" {{ capabilities = ["{capability}"] }}'})
        seen = activity("shop/prod", token=person(name, "viewer", name))
        call("DELETE", f"sys/policies/acl/{name}")
        return seen

    without_keys = ["ann changed secret prod app", "ann added secret prod app"]
    equal(seen_with("unlisted", "secret/metadata/shop/prod/*", "deny"), [], "without the right to list")
    equal(seen_with("keyless", "secret/subkeys/shop/prod/*", "deny"), without_keys, "without the right to keys")
    equal(seen_with("guesser", "secret/data/shop/prod/*", "update"), without_keys, "a writer who may not read")


def told(receiver: str, count: int) -> list[str]:
    """Waits until a receiver has `count` messages and the leader knows that. Returns the entries of the last one."""
    eventually(lambda: len(RECEIVED[receiver]) >= count, f"{receiver} lacks message {count}", PATIENCE_S)
    eventually(lambda: call("GET", f"sys/alerts/receivers/{receiver}")["data"]["waiting"] == 0, "a message still waits")
    equal(len(RECEIVED[receiver]), count, f"the messages of {receiver}: {RECEIVED[receiver]}")
    return [line(entry) for entry in RECEIVED[receiver][-1]["data"]["entries"]]


def receivers_get_what_they_select(url: str) -> None:
    for fields, error in (["projects=shop"], "only to the topic"), (["topics=changes", "projects=shop/none"], "no such environment"):
        check(error in conclave("receiver", "add", "wrong", f"url={url}/wrong", *fields, code=2), error)
    conclave("receiver", "add", "usual", f"url={url}/usual")
    conclave("receiver", "add", "chat", f"url={url}/chat", "topics=changes")
    conclave("receiver", "add", "deploy", f"url={url}/deploy", "topics=changes", "projects=shop/prod")
    put("shop/dev/app", **{"A": "1", "<!channel>": "1"})
    put("shop/prod/app", A="3", C="1")
    put("shop/prod/app", A="3", C="2")
    put("shop/prod/app", A="3", C="2")
    put("outside", A="1")
    call("DELETE", "sys/projects/shop/members/userpass/dan")
    changes = [f"{NAME} changed secret prod app ~C", f"{NAME} changed secret prod app ~A"]
    equal(told("deploy", 1), changes, "one message for production")
    equal(told("chat", 1), [f"{NAME} removed member dan", *changes, f"{NAME} changed secret dev app +<!channel>"], "one message for all")
    [message] = RECEIVED["chat"]
    check("<" not in message["text"] and message["link"].endswith("/ui/projects/shop/activity"), str(message))
    conclave("receiver", "remove", "chat")


def a_preview_hears_of_what_it_inherits(url: str) -> None:
    conclave("project", "create", "kiosk")
    put("kiosk/dev/app", A="1")
    conclave("project", "preview", "create", "-from=dev", "kiosk/pr-1")
    conclave("receiver", "add", "preview", f"url={url}/preview", "topics=changes", "projects=kiosk/pr-1")
    put("kiosk/staging/app", A="2")
    put("kiosk/dev/app", A="2")
    equal(told("preview", 1), [f"{NAME} changed secret dev app ~A"], "a change of the parent")
    conclave("receiver", "remove", "preview")


def renames_and_restores_are_followed() -> None:
    before = activity("shop/prod")
    call("POST", "sys/projects/shop/rename", {"to": "store"})
    call("POST", "sys/projects/store/rename", {"environment": "prod", "to": "live"})
    renamed = [f"{NAME} changed environment live live name", *(entry.replace(" prod ", " live ") for entry in before)]
    for place in "store/live", "shop/prod":
        equal(activity(place), renamed, place)
    equal(call("GET", "sys/alerts/receivers/deploy")["data"]["projects"], ["store/live"], "the receiver's filter")

    backup = send("GET", "sys/storage/raft/snapshot").body
    put("store/live/app", A="4", C="2")
    equal(told("deploy", 2), [f"{NAME} changed secret live app ~A"], "a rename deploys nothing, and repeats no change")
    call("POST", "sys/storage/raft/snapshot", backup)
    equal(activity("store/live"), renamed, "after a restore")
    equal(told("deploy", 3), ["changed environment live live values"], "a restore")


def kill_leader() -> None:
    address = call("GET", "sys/leader")["leader_address"]
    leader = next(node for node in NODES if node["api_addr"] == address)
    NODES.remove(leader)
    os.kill(leader["pid"], signal.SIGKILL)


def changes_arrive_once_across_a_killed_leader() -> None:
    """At the kill, earlier changes are delivered, one is queued, and one is not even queued."""
    IS_DOWN.set()
    put("store/live/app", A="4", C="2", QUEUED="1")
    eventually(lambda: call("GET", "sys/alerts/receivers/deploy")["data"]["failure"], "no message is refused", PATIENCE_S)
    put("store/live/app", A="4", C="2", QUEUED="1", FRESH="1")
    kill_leader()
    # A post of the dead leader may still be on its way. If the hook took it, the next leader would rightly repeat it.
    REFUSED.clear()
    check(REFUSED.wait(PATIENCE_S), "no message is sent after the kill")
    IS_DOWN.clear()

    def entries() -> list[str]:
        return [line(entry) for message in RECEIVED["deploy"][3:] for entry in reversed(message["data"]["entries"])]

    # Messages keep their order, so a repetition would come before this one. Those that wait together are merged.
    put("store/live/last", A="1")
    changed = f"{NAME} changed secret live app"
    expected = [f"{changed} +QUEUED ~A", f"{changed} +FRESH", f"{NAME} added secret live last +A"]
    eventually(lambda: expected[-1] in entries(), "the last change is not sent", PATIENCE_S)
    equal(entries(), expected, "the messages")


def main() -> None:
    server = ThreadingHTTPServer(("127.0.0.1", 0), Hook)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    all_kinds_of_changes_are_listed()
    names_need_rights()
    receivers_get_what_they_select(f"http://127.0.0.1:{server.server_port}")
    a_preview_hears_of_what_it_inherits(f"http://127.0.0.1:{server.server_port}")
    renames_and_restores_are_followed()
    changes_arrive_once_across_a_killed_leader()
    check(not RECEIVED["usual"], "a receiver gets changes without asking for them")
    check(CANARY not in json.dumps(RECEIVED), "a message has a value")


main()
