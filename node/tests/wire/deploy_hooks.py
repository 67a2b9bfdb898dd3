"""Deploy hooks are called if and only if values have changed. All hooks are served by this script, on loopback.

Arguments: the names of the parts to run.
"""

import json
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from basics import check, equal, eventually
from generated_environments import World
from hosts import CONCLAVE
from machines import Cluster, run_parts

CANARY = "canary-of-a-secret"
PATIENCE_S = 60
# Longer than the 10 seconds that a chat gets.
SLOW_S = 12
WORLDS = 5
ROUNDS = 6


@dataclass
class Post:
    headers: dict[str, str]
    body: Any
    status: int


class Hooks(BaseHTTPRequestHandler):
    """Records each post under its path, and answers with the status that `answers` gives for that path."""

    def do_POST(self) -> None:
        name = self.path[1:]
        post = Post({key.lower(): value for key, value in self.headers.items()}, json.loads(self.rfile.read(int(self.headers["Content-Length"]))), 0)
        POSTS[name].append(post)
        post.status = ANSWERS.get(name, lambda: 200)()
        self.send_response(post.status)
        self.send_header("Retry-After", "1")
        self.send_header("Location", f"{URL}/redirected")
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 128


POSTS: dict[str, list[Post]] = defaultdict(list)
ANSWERS: dict[str, Callable[[], int]] = {}
SERVER = Server(("127.0.0.1", 0), Hooks)
URL = f"http://127.0.0.1:{SERVER.server_port}"
threading.Thread(target=SERVER.serve_forever, daemon=True).start()


def deployments(name: str) -> list[Post]:
    return [post for post in POSTS[name] if post.status == 200]


def put(cluster: Cluster, path: str, **keys: str) -> None:
    cluster.send("POST", f"secret/data/{path}", {"data": keys, "options": {"references": True}})


def hooks_of(cluster: Cluster, project: str) -> Any:
    return cluster.ask("GET", f"sys/projects/{project}/hooks")["key_info"]


def findings(cluster: Cluster) -> str:
    return "\n".join(finding["problem"] for finding in cluster.ask("GET", "sys/doctor")["findings"] if finding["code"] == "receiver")


def member(cluster: Cluster, name: str, project: str, role: str) -> str:
    cluster.send("POST", f"auth/userpass/users/{name}", {"password": CANARY})
    cluster.send("POST", f"sys/projects/{project}/members/userpass/{name}", {"role": role})
    return str(cluster.first.insist("POST", f"auth/userpass/login/{name}", {"password": CANARY})["auth"]["client_token"])


class Clock:
    """A project whose name sorts last. Once its hook has heard of a change, the leader has compared all earlier changes."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        cluster.send("POST", "sys/projects/zz", {})
        cluster.send("POST", "sys/alerts/receivers/clock", {"url": f"{URL}/clock", "topics": "changes", "projects": "zz/dev"})

    def tick(self) -> None:
        count = len(deployments("clock"))
        put(self.cluster, "zz/dev/app", TICK=str(count))
        eventually(lambda: len(deployments("clock")) > count, "the clock's hook is not called", PATIENCE_S)


def only_maintainers_add_hooks_to_open_addresses(cluster: Cluster, hook: Callable[..., str], clock: Clock) -> None:
    for project, token in ("shop", member(cluster, "dan", "shop", "developer")), ("zz", None):
        check("permission denied" in hook(f"add {project}/dev x url={URL}/x", code=2, token=token), f"a hook of {project}")
    check("not public" in hook(f"add shop/prod x url={URL}/x", code=2), "a closed address is accepted")

    # A name is judged by the address that it has when the node connects.
    hook(f"add shop/dev named url=http://localhost:{SERVER.server_port}/named")
    cluster.run("write sys/config/outbound allowed_networks=0.0.0.0/0")
    check("not public" in hook("test shop/dev named", code=2), "a wide network opens loopback")
    put(cluster, "shop/dev/app", A="1")
    eventually(lambda: "not public" in hook("list shop"), "the list lacks the failure", PATIENCE_S)
    equal(POSTS["named"], [], "the posts to a closed address")
    cluster.run("write sys/config/outbound allowed_networks=127.0.0.1")
    eventually(lambda: deployments("named"), "an opened address is not called", PATIENCE_S)
    hook("remove shop/dev named")

    preview = {"project": "shop", "name": "pr-1"}
    cluster.send("POST", "sys/previews", preview)
    hook(f"add shop/pr-1 gone url={URL}/gone")
    cluster.send("POST", "sys/previews/remove", preview)
    cluster.send("POST", "sys/previews", preview)
    check("gone" not in cluster.attempt("project hook list shop").stdout, "a removed preview's hook serves its namesake")
    cluster.send("POST", "sys/previews/remove", preview)
    clock.tick()


def headers_are_write_only(cluster: Cluster, hook: Callable[..., str]) -> None:
    token = cluster.folder / "token"
    token.write_text(f"{CANARY}\n")
    workflow = f"{URL}/repos/acme/shop/actions/workflows/deploy.yml/dispatches"
    for fields, error in (
        (f"url={workflow} ref=main", "needs a token"),
        (f"url={workflow} token=@{token}", "ref=main"),
        (f"url={URL}/x headers=Host:{CANARY}", "host cannot be set"),
        (f"url={URL}/x headers={CANARY}", "lines of Name: value"),
    ):
        shown = hook(f"add shop/prod x {fields}", code=2)
        check(error in shown and CANARY not in shown, f"{fields}: {shown}")
    hook(f"add shop/prod workflow url={workflow} ref=main token=@{token}")
    hook(f"add shop/prod coolify url={URL}/coolify headers=X-Key:a,{CANARY}")
    cluster.run(f"receiver add dispatch url={URL}/repos/acme/shop/dispatches token=@{token} topics=changes projects=shop/prod")
    check("again" in hook(f"add shop/prod coolify url={URL}/elsewhere", code=2), "the headers follow a new URL")
    shown = hook("list -format=json shop") + cluster.run("receiver list -format=json")
    check("x-key" in shown and CANARY not in shown and "deploy.yml" not in shown, shown)


def deliveries() -> None:
    cluster = Cluster(1)
    cluster.send("POST", "sys/auth/userpass", {"type": "userpass"})
    cluster.send("POST", "sys/projects/shop", {})
    maintainer = member(cluster, "ann", "shop", "maintainer")
    clock = Clock(cluster)

    def hook(line: str, code: int = 0, token: str | None = None) -> str:
        return cluster.first.run(CONCLAVE, "project", "hook", *line.split(), token=token or maintainer, code=code)

    only_maintainers_add_hooks_to_open_addresses(cluster, hook, clock)
    put(cluster, "shared/db", PASSWORD=f"{CANARY}-0")
    cluster.run("set -force -references -project=shop -env=prod DB=${secret/shared/db#PASSWORD}")
    headers_are_write_only(cluster, hook)

    is_done, is_up = threading.Event(), threading.Event()
    ANSWERS.update(slow=lambda: 200 if is_done.wait() else 0, busy=lambda: 200 if is_up.is_set() else 429, gateway=lambda: 504, moved=lambda: 307)
    for name in "slow", "busy", "gateway", "moved":
        hook(f"add shop/prod {name} url={URL}/{name}")
    cluster.run(f"receiver add chat url={URL}/chat topics=changes projects=shop")
    equal({name for name, posts in POSTS.items() if posts}, {"named", "clock", "chat"}, "who is called by being added")

    put(cluster, "shared/db", PASSWORD=f"{CANARY}-1")
    eventually(lambda: POSTS["slow"], "a shared key's change is missed", PATIENCE_S)
    began = time.monotonic()
    eventually(lambda: findings(cluster).count("no further one is sent") == 2, "no finding follows the last post", PATIENCE_S)
    for name in "gateway", "moved":
        equal([post.headers["webhook-id"] for post in POSTS[name]], [POSTS[name][0].headers["webhook-id"]] * 3, f"the posts to {name}")
        ANSWERS.pop(name)
    equal(POSTS["redirected"], [], "the redirects that were followed")

    [workflow] = POSTS["repos/acme/shop/actions/workflows/deploy.yml/dispatches"]
    equal((workflow.body, workflow.headers["authorization"]), ({"ref": "main"}, f"Bearer {CANARY}"), "the start of a workflow")
    payload = {"project": "shop", "environments": ["prod"]}
    equal([post.body for post in POSTS["repos/acme/shop/dispatches"]], [{"event_type": "conclave", "client_payload": payload}], "the dispatch")
    equal([post.headers["x-key"] for post in POSTS["coolify"]], [f"a,{CANARY}"], "a further header")
    check("changed the environment `prod`" in POSTS["chat"][-1].body["text"], "a chat misses a shared key's change")

    # The key was not even shared so far. Sharing it changes no value.
    cluster.run("project share shop/prod secret/shared/db#PASSWORD")
    clock.tick()
    for name in "one", "two":
        put(cluster, f"shop/prod/{name}", **{name.upper(): CANARY})
        clock.tick()
    time.sleep(max(0, began + SLOW_S - time.monotonic()))
    equal(len(POSTS["slow"]), 1, "the posts to a hook that is still deploying")
    is_done.set()
    is_up.set()
    eventually(lambda: not any(status["waiting"] for status in hooks_of(cluster, "shop").values()), "a message still waits", PATIENCE_S)
    entries = {name: [[entry["name"] for entry in post.body["data"]["entries"]] for post in deployments(name)] for name in ("slow", "busy")}
    equal(entries, {"slow": [["prod"], ["two", "one"]], "busy": [["two", "one", "prod"]]}, "the merged messages")
    equal(findings(cluster), "", "the findings after later deployments")
    check(CANARY not in json.dumps([post.body for posts in POSTS.values() for post in posts]), "a message has a value")

    cluster.run("identity offboard -yes -revoke-created ann")
    equal(hooks_of(cluster, "shop"), {}, "the hooks of a leaver")


def generated_changes() -> None:
    cluster = Cluster(3)
    cluster.send("POST", "sys/config/outbound", {"allowed_networks": "127.0.0.1"})
    clock = Clock(cluster)
    worlds = [World(lambda method, path, body=None: (200, cluster.send(method, path, body)), seed, f"w{seed}") for seed in range(WORLDS)]
    for world in worlds:
        world.build()
        for place in world.environments:
            project, environment = place.split("/")
            cluster.send("POST", f"sys/projects/{project}/hooks/{environment}/deploy", {"url": f"{URL}/{place}"})

    expected = {place: 0 for world in worlds for place in world.environments}

    def called() -> dict[str, int]:
        # A leader that dies after a post cannot know that the post has arrived.
        return {place: len({post.headers["webhook-id"] for post in POSTS[place]}) for place in expected}

    for number in range(ROUNDS):
        steps = [world.step() for world in worlds]
        for place in (place for step in steps for place in step.changed):
            expected[place] += 1
        if number == ROUNDS // 2:
            address = cluster.send("GET", "sys/leader")["leader_address"]
            cluster.restart(next(node for node in cluster.nodes if node.url == address))
        clock.tick()

        story = f"round {number}: {[step.description for step in steps]}"
        eventually(lambda: all(count >= expected[place] for place, count in called().items()), f"a hook is not called in {story}", PATIENCE_S)
        equal(called(), expected, f"the calls after {story}")
    clock.tick()
    equal(called(), expected, "the calls in the end")
    check(sum(expected.values()) > ROUNDS, "the generator has changed too little")


def large_project_and_its_copy() -> None:
    cluster = Cluster(1)
    cluster.send("POST", "sys/config/outbound", {"allowed_networks": "127.0.0.1"})
    cluster.send("POST", "sys/projects/large", {})
    cluster.send("POST", "sys/projects/large/hooks/prod/deploy", {"url": f"{URL}/large"})

    # These names alone are more than one record can hold.
    for number in range(300):
        put(cluster, f"large/prod/{number}-{'x' * 3_800}", **{f"K{number}": "1"})
    put(cluster, "large/prod/last", LAST="1")
    eventually(lambda: any("LAST" in post.body["text"] for post in POSTS["large"]), "a large project's hook is not called", PATIENCE_S)

    copy = Cluster(1)
    copy.run(f"operator snapshot restore -force {cluster.save('large.snap')}")
    cluster.stop()
    copy.token = cluster.token
    copy.serves()
    count = len(POSTS["large"])
    # No request shows that the leader has noted the restored values, or has decided to call nobody.
    time.sleep(4)
    put(copy, "large/prod/last", LAST="2")
    time.sleep(4)
    equal(len(POSTS["large"]), count, "the posts of a held copy")
    copy.run("operator activate")
    eventually(lambda: len(POSTS["large"]) == count + 1, "the activated copy does not call the restored hook", PATIENCE_S)


run_parts(deliveries, generated_changes, large_project_and_its_copy)
