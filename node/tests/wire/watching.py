"""Events about changed secrets: on every node, over both transports, within the caller's rights, and across a node's death.

It kills a node, so it needs a cluster of its own.
"""

import base64
import json
import os
import signal
import socket
import ssl
import struct
import subprocess
import threading
import urllib.parse

from wire import CA_CERT, NODES, bao, check, conclave, environment, equal, eventually, request


def write(name, number=0, node=NODES[0]):
    """Sends it until it is done: the leader may be the node that dies."""
    eventually(lambda: request(node["api_addr"], "POST", f"/v1/secret/data/{name}", {"data": {"n": number}}).status == 200,
               f"write {name}")


class Watcher:
    """`conclave watch`, whose lines are gathered."""

    def __init__(self, *arguments, nodes=NODES, token=None):
        variables = environment(nodes[0], token) if token else environment(nodes[0])
        variables["BAO_ADDR"] = ",".join(node["api_addr"] for node in nodes)
        self.process = subprocess.Popen([os.environ["CONCLAVE"], "watch", "-format=json", *arguments], env=variables,
                                        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        self.events = []
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        for line in self.process.stdout:
            self.events.append(json.loads(line))

    def metadata(self):
        return [event["data"]["event"]["metadata"] for event in self.events]

    def versions(self):
        return [int(metadata["current_version"]) for metadata in self.metadata()]

    def begin(self, name):
        """Waits until it is told of what happens to this secret."""
        def is_told():
            write(name)
            return self.events
        eventually(is_told, "the watcher is told nothing")
        # What was written meanwhile may still come.
        eventually(lambda: self.versions()[-1] == version(name), "the watcher is behind")
        self.events.clear()

    def stop(self):
        self.process.terminate()
        self.process.wait()
        self.reader.join()


def version(name):
    return request(NODES[0]["api_addr"], "GET", f"/v1/secret/data/{name}").json["data"]["metadata"]["version"]


class WebSocket:
    """As little of RFC 6455 as it takes to receive texts."""

    def __init__(self, node, path, token):
        url = urllib.parse.urlsplit(node["api_addr"])
        self.socket = socket.create_connection((url.hostname, url.port), timeout=20)
        if CA_CERT:
            tls = ssl.create_default_context(cafile=CA_CERT)
            self.socket = tls.wrap_socket(self.socket, server_hostname=url.hostname)
        key = base64.b64encode(os.urandom(16)).decode()
        self.socket.sendall((f"GET {path} HTTP/1.1\r\nHost: {url.netloc}\r\nX-Vault-Token: {token}\r\nConnection: Upgrade\r\n"
                             f"Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {key}\r\n\r\n").encode())
        self.file = self.socket.makefile("rb")
        self.status = int(self.file.readline().split()[1])
        while self.file.readline().strip():
            pass

    def receive(self):
        """The next text; `None`: the server closed."""
        while True:
            first, length = self.file.read(2)
            if length == 126:
                length = struct.unpack(">H", self.file.read(2))[0]
            body = self.file.read(length)
            if first & 15 == 8:
                return None
            if first & 15 == 1:
                return json.loads(body)


def token_for(rules):
    bao(NODES[0], "write", "sys/policies/acl/watching", f"policy={rules}")
    return request(NODES[0]["api_addr"], "POST", "/v1/auth/token/create", {"policies": ["watching"]}).json["auth"]["client_token"]


def over_a_websocket():
    told = WebSocket(NODES[1], "/v1/sys/events/subscribe/kv*?json=true", environment(NODES[1])["BAO_TOKEN"])
    equal(told.status, 101, "a WebSocket is opened")
    write("team/socket", 1)
    event = told.receive()
    equal(event["data"]["event_type"], "kv-v2/data-write", "the type of an event")
    metadata = event["data"]["event"]["metadata"]
    equal((metadata["path"], metadata["modified"]), ("secret/data/team/socket", "true"), "what an event says")
    told.socket.close()
    equal(WebSocket(NODES[1], "/v1/sys/events/subscribe/kv*", "s.wrong").status, 403, "a stranger wants a WebSocket")


def patched() -> None:
    """Those who wait for writes are told of a patch, and so are those who wait for patches."""
    write("patched")
    token = environment(NODES[1])["BAO_TOKEN"]
    watchers = {kind: WebSocket(NODES[1], f"/v1/sys/events/subscribe/{kind}", token) for kind in ("kv-v2/data-write", "kv-v2/data-patch")}
    conclave("kv", "patch", "secret/patched", "n=1")
    for kind, told in watchers.items():
        while (event := told.receive()["data"])["event"]["metadata"]["current_version"] != "2":
            pass
        equal((event["event_type"], event["event"]["metadata"]["data_path"]), (kind, "secret/data/patched"), "the event of a patch")
        told.socket.close()


def within_rights():
    can_subscribe = 'path "sys/events/subscribe/*" { capabilities = ["read"] }'
    token = token_for(f"""{can_subscribe}
        path "secret/data/mine/*" {{ capabilities = ["read"] }}
        path "secret/data/theirs/told" {{ capabilities = ["list", "subscribe"] subscribe_event_types = ["kv-v2/data-*"] }}""")
    watcher = Watcher(token=token)
    watcher.begin("mine/a")
    for name in ("theirs/secret", "theirs/told", "mine/b"):
        write(name)
    request(NODES[0]["api_addr"], "DELETE", "/v1/secret/metadata/theirs/told")
    write("mine/c")
    eventually(lambda: len(watcher.events) >= 3, "events that the caller may see")
    paths = [metadata["data_path"] for metadata in watcher.metadata()]
    equal(paths, ["secret/data/theirs/told", "secret/data/mine/b", "secret/data/mine/c"], "what a caller is told of")
    equal(request(NODES[0]["api_addr"], "POST", "/v1/auth/token/revoke", {"token": token}).status, 204, "revoke")
    write("mine/d")
    equal(watcher.process.wait(timeout=30), 2, "a watcher whose token was revoked")
    equal(len(watcher.events), 3, "a revoked token is told of nothing")
    check("subscribe" in conclave("watch", "secret/x", code=2, BAO_TOKEN=token_for('path "a" { capabilities = ["read"] }')),
          "the refusal names the path that policies must allow")


def through_a_death():
    """A watcher at a node that dies misses nothing, and is told nothing twice."""
    victim = NODES[2]
    watcher = Watcher("secret/steady", nodes=[victim, NODES[1], NODES[0]])
    watcher.begin("steady")
    first = version("steady")
    for number in range(60):
        write("steady", number)
        if number == 20:
            os.kill(victim["pid"], signal.SIGKILL)
    last = version("steady")
    eventually(lambda: watcher.events and watcher.versions()[-1] == last, "the watcher goes on at another node")
    equal(watcher.versions(), list(range(first + 1, last + 1)), "versions that the watcher was told of")
    watcher.stop()


def in_the_past():
    before = request(NODES[0]["api_addr"], "GET", "/v1/secret/data/steady").headers["X-Conclave-Index"]
    write("steady")
    told = WebSocket(NODES[1], f"/v1/sys/events/subscribe/*?since={before}&path=secret/steady", environment(NODES[1])["BAO_TOKEN"])
    equal(told.receive()["data"]["event"]["metadata"]["current_version"], str(version("steady")), "an event from the past")
    for parameters in ("since=yesterday", "filter=x"):
        equal(request(NODES[0]["api_addr"], "GET", f"/v1/sys/events/subscribe/*?{parameters}").status, 400, parameters)


def cut_off():
    """A node that cannot know of all changes does not go on as if there were none."""
    told = WebSocket(NODES[1], "/v1/sys/events/subscribe/*", environment(NODES[1])["BAO_TOKEN"])
    equal(told.status, 101, "a WebSocket is opened")
    told.socket.settimeout(40)
    os.kill(NODES[0]["pid"], signal.SIGSTOP)
    try:
        equal(told.receive(), None, "a node without a majority ends its streams")
    finally:
        os.kill(NODES[0]["pid"], signal.SIGCONT)


over_a_websocket()
patched()
within_rights()
through_a_death()
in_the_past()
cut_off()
