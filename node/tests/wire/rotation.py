"""Secrets that are rotated through a webhook: the one that the documentation shows, and some that misbehave."""

import contextlib
import http.client
import http.server
import json
import os
import re
import signal
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import types

from certificates import authority, issued
from wire import NODES, bao, bao_json, check, equal, eventually, free_port, keep_connections, request

DOCUMENT = os.path.join(os.path.dirname(__file__), "../../docs/guides/rotation.md")
FOLDER = os.path.dirname(os.environ["CLUSTER_JSON"])
CONFIGURED = ["rotator=webhook", "grace_period=10m"]
# Each change of leaders costs a step some 15 seconds, and a busy machine may have several.
PATIENCE_S = 120
SERVERS = contextlib.ExitStack()


class Accounts(types.ModuleType):
    """A service with API keys, of which two may be valid at a time."""

    def __init__(self):
        super().__init__("accounts")
        self.keys, self.made, self.keys_most, self.when_tried = {"key-0"}, {}, 1, None

    def create_key(self, name):
        if name not in self.made:
            self.made[name] = f"key-{len(self.made) + 1}"
            self.keys.add(self.made[name])
            self.keys_most = max(self.keys_most, len(self.keys))
        return self.made[name]

    def is_valid(self, key):
        if self.when_tried:
            self.when_tried()
        return key in self.keys

    def delete_key(self, key):
        self.keys.discard(key)


class Consumer:
    """It reads its key now and then."""

    def __init__(self, accounts):
        self.accounts, self.failures, self.reads, self.stops = accounts, [], 0, False
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self):
        while not self.stops:
            told = request(NODES[self.reads % len(NODES)]["api_addr"], "GET", "/v1/secret/data/shop")
            if told.status != 200:
                continue
            key = told.json["data"]["data"]["api_key"]
            self.reads += 1
            for _ in range(20):
                if key not in self.accounts.keys:
                    self.failures.append(key)
                time.sleep(0.01)

    def has_read(self):
        """Waits until it has read its key again."""
        before = self.reads
        eventually(lambda: self.reads > before + 1, "the consumer reads its key")

    def stop(self):
        self.stops = True
        self.thread.join()


class Misbehaving(http.server.BaseHTTPRequestHandler):
    """It does what the path says."""

    asked = []
    released = threading.Event()

    def do_POST(self):
        self.asked.append(self.path)
        if self.path == "/hangs":
            self.released.wait()
            return
        answer = b'{"error": "not today"}' if self.path != "/floods" else b" " * 64 * 1024 * 1024
        self.send_response({"/redirects": 307, "/refuses": 403, "/fails": 503}.get(self.path, 200))
        self.send_header("Location", "/elsewhere")
        if self.path != "/breaks-off":
            self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, *_):
        pass


def stop_at_end(server: http.server.ThreadingHTTPServer) -> None:
    """Its threads are awaited too: an exit would free OpenSSL's memory under them."""
    server.daemon_threads = False
    SERVERS.callback(server.server_close)
    SERVERS.callback(server.shutdown)


def misbehaving(folder):
    """A server of such webhooks; returns its URL."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Misbehaving)
    server.handle_error = lambda *_: None
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(os.path.join(folder, "server.pem"))
    server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stop_at_end(server)
    SERVERS.callback(Misbehaving.released.set)
    return f"https://127.0.0.1:{server.server_port}"


def documented_webhook(folder, accounts, key):
    """Runs the example of the documentation beside this script, and returns its URL."""
    with open(DOCUMENT, encoding="utf-8") as file:
        example = re.search(r"```python\n(.*?)```", file.read(), re.DOTALL)[1]
    port = free_port()
    check("8443" in example and '"server.pem"' in example, "the example has another port or certificate")
    example = example.replace("8443", str(port)).replace("server.pem", os.path.join(folder, "server.pem"))
    os.environ["SECRET_KEY"], sys.modules["accounts"] = key, accounts
    names = {"__name__": "webhook"}
    threading.Thread(target=exec, args=(compile(example, DOCUMENT, "exec"), names), daemon=True).start()
    eventually(lambda: "server" in names, "the example does not start")
    names["Webhook"].log_message = lambda *_: None
    stop_at_end(names["server"])
    return f"https://127.0.0.1:{port}/"


def send(method, path, body=None, node=NODES[0]):
    """Sends a request until it is answered: a busy machine may lose its leader for a moment."""

    def is_done():
        answer = request(node["api_addr"], method, f"/v1/secret/{path}", body)
        # It was done the first time.
        return answer.status in (200, 204) or b"confirm-rotation" in answer.body

    eventually(is_done, f"{method} {path}", PATIENCE_S)


def status(name="shop"):
    answer = request(NODES[0]["api_addr"], "GET", f"/v1/secret/rotation/{name}")
    return answer.json["data"] if answer.status == 200 else {"step": "unknown"}


def is_over(count):
    told = status()
    return told["step"] is None and len(told["rotations"]) == count


def main():
    keep_connections()
    folder = tempfile.mkdtemp(prefix="conclave-rotation-")
    ca_cert = authority(folder)
    with open(os.path.join(folder, "server.pem"), "w", encoding="utf-8") as file:
        for name in issued(folder, "/CN=webhook", "subjectAltName=IP:127.0.0.1"):
            with open(name, encoding="utf-8") as part:
                file.write(part.read())
    accounts = Accounts()
    bao(NODES[0], "kv", "put", "-mount=secret", "shop", "api_key=key-0", "owner=me")
    key = bao_json(NODES[1], "write", "secret/rotation/shop", *CONFIGURED, "url=https://127.0.0.1:1/", f"ca_cert=@{ca_cert}")["data"]["secret_key"]
    url = documented_webhook(folder, accounts, key)
    bao(NODES[2], "write", "secret/rotation/shop", f"url={url}")
    check(key not in json.dumps(status()), "the key is shown again")
    equal(forged(url, ca_cert), 403, "a request that is not signed")
    rotations(accounts)
    outage(accounts)
    restores(accounts, folder)
    rights()
    misbehaviour(folder, ca_cert)


def forged(url, ca_cert):
    connection = http.client.HTTPSConnection(url.split("/")[2], context=ssl.create_default_context(cafile=ca_cert))
    headers = {"webhook-id": "a", "webhook-timestamp": str(int(time.time())), "webhook-signature": "v1,AAAA"}
    connection.request("POST", "/", b'{"Step": "createSecret", "ClientRequestToken": "forged"}', headers)
    return connection.getresponse().status


def rotations(accounts):
    """A service works on through ten rotations, although it reads its key only now and then."""
    consumer = Consumer(accounts)
    for number in range(10):
        node = NODES[number % len(NODES)]
        send("POST", "rotate/shop", node=node)
        eventually(lambda count=number + 1: is_over(count), f"rotation {number + 1} is not completed", PATIENCE_S)
        equal(len(accounts.keys), 2, "keys while both are in use")
        consumer.has_read()
        send("POST", "confirm-rotation/shop", node=node)
        eventually(lambda: len(accounts.keys) == 1, "the earlier key is not revoked", PATIENCE_S)
    consumer.stop()
    equal((consumer.failures, len(accounts.made), accounts.keys_most), ([], 10, 2), "refused requests, keys, and keys at a time")
    told = bao_json(NODES[1], "kv", "get", "-mount=secret", "shop")["data"]
    equal((told["data"], told["metadata"]["version"]), ({"api_key": "key-10", "owner": "me"}, 11), "the secret")
    check(all("error" not in past for past in status()["rotations"]), f"failures: {status()}")


def outage(accounts):
    """The leader is killed while the new key is being tried: the next one goes on with it."""
    address = request(NODES[0]["api_addr"], "GET", "/v1/sys/leader").json["leader_address"]
    leader = next(node for node in NODES if node["api_addr"] == address)
    others = [node for node in NODES if node is not leader]

    def kill():
        accounts.when_tried = None
        os.kill(leader["pid"], signal.SIGKILL)

    accounts.when_tried = kill
    send("POST", "rotate/shop", node=others[0])

    def version():
        answer = request(others[1]["api_addr"], "GET", "/v1/secret/data/shop")
        return answer.status == 200 and answer.json["data"]["metadata"]["version"]

    eventually(lambda: version() == 12, "the next leader does not complete the rotation", PATIENCE_S)
    equal(len(accounts.made), 11, "keys that were made")
    subprocess.run([os.environ["CONCLAVE"], "dev", "--detach", "--json", "--dir", FOLDER], check=True, stdout=subprocess.DEVNULL)
    eventually(lambda: status()["step"] is None, "the rotation is not finished", PATIENCE_S)
    send("POST", "confirm-rotation/shop")
    eventually(lambda: accounts.keys == {"key-11"}, "the earlier key is not revoked", PATIENCE_S)


def restores(accounts, folder):
    """A backup turns back the cluster and not the service: the key that is valid now stays known."""
    backup = os.path.join(folder, "backup")
    bao(NODES[0], "operator", "raft", "snapshot", "save", backup)
    send("POST", "rotate/shop")
    eventually(lambda: status()["step"] is None, "the rotation is not finished", PATIENCE_S)
    send("POST", "confirm-rotation/shop")
    eventually(lambda: accounts.keys == {"key-12"}, "the earlier key is not revoked", PATIENCE_S)
    bao(NODES[1], "operator", "raft", "snapshot", "restore", backup)

    def is_known():
        answer = request(NODES[2]["api_addr"], "GET", "/v1/secret/data/shop")
        return answer.status == 200 and answer.json["data"]["data"]["api_key"] == "key-12"

    eventually(is_known, "a restore forgets the key that is valid", PATIENCE_S)


def rights():
    """Whoever may write secrets may not have them sent away."""
    policy = 'path "secret/*" { capabilities = ["create", "read", "update"] }'
    request(NODES[0]["api_addr"], "POST", "/v1/sys/policies/acl/writer", {"policy": policy})
    writer = bao_json(NODES[0], "token", "create", "-policy=writer", "-ttl=1h")["auth"]["client_token"]
    bao(NODES[1], "write", "secret/rotation/shop", "url=https://127.0.0.1:1/", token=writer, code=2)
    equal(bao_json(NODES[1], "read", "secret/rotation/shop", token=writer)["data"]["rotator"], "webhook", "what a writer may read")
    request(NODES[0]["api_addr"], "POST", "/v1/sys/policies/acl/writer", {"policy": policy.replace('"create"', '"create", "sudo"')})
    bao(NODES[2], "write", "secret/rotation/shop", "rotation_period=24h", token=writer)


def misbehaviour(folder, ca_cert):
    """Webhooks that hang, answer megabytes, redirect, refuse and fail: each is told, and costs nobody else anything."""
    with open(ca_cert, encoding="utf-8") as file:
        settings = {"ca_cert": file.read()}
    expected = {
        "floods": "more than",
        "breaks-off": "before its answer was complete",
        "redirects": "redirect",
        "refuses": "status 403: not today",
        "fails": "status 503: not today",
        "hangs": "did not answer",
    }
    hanging = [f"hangs/{number}" for number in range(70)]
    for names, url in ((expected, misbehaving(folder)), (hanging, misbehaving(folder))):
        for name in names:
            for path, body in (
                ("data", {"data": {"password": "old"}}),
                ("rotation", {**settings, "url": f"{url}/{name.split('/')[0]}"}),
                ("rotate", {}),
            ):
                send("POST", f"{path}/bad/{name}", body)
    eventually(lambda: Misbehaving.asked.count("/hangs") > 10, "nobody hangs")
    began = time.monotonic()
    send("POST", "rotate/shop")
    eventually(lambda: status()["step"] is None, "a webhook that works waits for one that hangs")
    # Four steps, each of which would wait some ten seconds.
    check(time.monotonic() - began < 25, f"a webhook that works has waited {time.monotonic() - began} s")
    for name, told in expected.items():
        eventually(lambda name=name, told=told: told in status(f"bad/{name}").get("failure", ""), f"{name} is not told", PATIENCE_S)
        equal(bao_json(NODES[2], "kv", "get", "-mount=secret", "-field=password", f"bad/{name}"), "old", f"the secret of one that {name}")
    check("/elsewhere" not in Misbehaving.asked, "a redirect is followed")
    Misbehaving.released.set()
    for name in (*expected, *hanging):
        send("DELETE", f"metadata/bad/{name}")
    equal(bao_json(NODES[0], "list", "secret/rotation"), ["shop"], "rotations that are left")


if __name__ == "__main__":
    with SERVERS:
        main()
