"""The nodes' relay for guarded keys, against providers on loopback. It needs three nodes, and kills one.

Usage: relay.py [PART...]
"""

import base64
import os
import re
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import certificates
from basics import TIMEOUT_S, check, equal, eventually, free_port
from machines import audit_records
from relay_frames import (
    BINARY,
    CLOSE,
    DATA,
    MEGABYTE,
    REQUEST,
    TEXT,
    Showing,
    Stream,
    frame,
    socket_frame,
)
from run_guarded_provider import PROJECT, Provider, team
from team_dev import ADDRESSES, Person, api
from wire import BAO, CA_CERT, NODES, ROOT_TOKEN, request

KEY = "real-7Kq2x9LmZr8w1Nv3bVn8KpRs2YhGd5Jm6UeMC4CAQAwBQYDK2VwBCIEIDq7Lw9xTz"
MASKED = b"Bearer " + b"*" * len(KEY)
ANSWERED = 'conclave_guarded_uses_total{outcome="answered"}'
USE_PATH = f"secret/use/{PROJECT}/dev/app"
HANDSHAKE = [("Upgrade", "websocket"), ("Connection", "Upgrade"), ("Sec-WebSocket-Key", "A" * 22 + "=="), ("Sec-WebSocket-Extensions", "permessage-deflate")]


def start_provider(folder):
    provider = Provider(folder)
    provider.RequestHandlerClass = Showing
    provider.socket.listen(512)
    provider.closed, provider.received, provider.elsewhere = [], threading.Semaphore(0), ""
    return provider


class World:
    def __init__(self, developer, lead, folder):
        self.developer, self.lead, self.folder = developer, lead, folder
        self.provider, self.other = start_provider(folder), start_provider(folder)
        self.provider.elsewhere = f"{self.other.url}/v1/plain"
        self.token = developer.variables["CONCLAVE_TOKEN"]
        self.placeholder = self.guard("API_KEY", self.provider.host)
        self.address, self.authority = NODES[0]["api_addr"], CA_CERT
        api("sys/policies/acl/relayed", policy=f'path "{USE_PATH}" {{ capabilities = ["update"] }}')

    def guard(self, name, host):
        self.lead.sh(f"conclave set -guard={host} {name}={KEY}{name.removeprefix('API_KEY')}")
        return self.lead.sh(f"conclave get {name}").strip()

    def open(self, target, method="GET", headers=(), token=None, node=None, path=USE_PATH, outer=None, **head):
        """Sends the head of a request."""
        head = {"placeholder": self.placeholder, "host": self.provider.host, "method": method, "target": f"/v1/{target}", **head}
        carrier = [] if "Authorization" in dict(headers) else [("Authorization", f"Bearer {head['placeholder']}")]
        stream = Stream(node["api_addr"] if node else self.address, self.authority, path, {"X-Vault-Token": token or self.token, **(outer or {})})
        stream.send(frame(REQUEST, {**head, "headers": [*carrier, *headers]}))
        return stream

    def use(self, target, method="GET", body=(), **options):
        """Sends a whole request, and waits for the head of the response."""
        stream = self.open(target, method, **options)
        for piece in body:
            stream.send(frame(DATA, piece))
        stream.end()
        return stream.begin()

    def refuses(self, status, text, target="plain", **options):
        """Checks that a request fails, and that no provider has got it."""
        count = len(self.provider.seen)
        fails(self.use(target, **options), status, text)
        equal((len(self.provider.seen), self.other.seen), (count, []), "the requests at the providers")

    def count(self, target):
        return sum(seen.path == f"/v1/{target}" for seen in self.provider.seen)


def new_token(**fields):
    return request(NODES[0]["api_addr"], "POST", "/v1/auth/token/create", {"policies": ["relayed"], **fields}, ROOT_TOKEN).json["auth"]["client_token"]


def fails(stream, status, text):
    body = stream.body()
    check(stream.trailers is None and stream.error[0] == status and text in stream.error[1], f"expected {status} {text}: {stream.status} {stream.error}")
    check(KEY[5:20] not in stream.error[1] + body.decode(), "a failure shows the key")


def metric(name, node=NODES[0]):
    text = request(node["api_addr"], "GET", "/v1/sys/metrics?format=prometheus").body.decode()
    return sum(float(value) for value in re.findall(rf"^{re.escape(name)} (\S+)$", text, re.MULTILINE))


def masks(world):
    stream = world.use("plain")
    equal((stream.body(), stream.headers["x-echo"], stream.headers["content-length"]), (MASKED, MASKED.decode(), str(len(MASKED))), "an echo")
    check(KEY.lower() not in stream.headers, "the key is the name of a header")
    equal(world.provider.last("Authorization"), f"Bearer {KEY}", "the provider's header")

    shown = world.use("spellings").body().split(b"\n\n")
    equal([part.rstrip(b"\n").replace(b"*", b"") for part in shown[:2]], [b"".join(b"\\u%04x" % byte for byte in b"Bearer "), b"BEARER "], "escapes and capitals")
    check(all(len(re.sub(rb"[*=\n]", b"", part)) <= 12 for part in shown[2:]) and len(shown) == 5, f"Base64 shows the key: {shown[2:]}")

    login = base64.b64encode(f"me:{world.placeholder}".encode()).decode()
    echo = world.use("bytes", headers=[("Authorization", f"Basic {login}")]).body()
    equal(re.sub(rb"[*=]", b"", echo), b"Basic bWU6", "an echo of Basic authentication")

    stream = world.use("bytes")
    equal((stream.body(), stream.trailers), (MASKED, {"x-echo": MASKED.decode()}), "an echo in single bytes, and in a trailer")

    stream = world.use("gzip", headers=[("Accept-Encoding", "gzip, br")])
    check(stream.body() == bytes(5_000_000) + MASKED and not {"content-encoding", "content-length"} & set(stream.headers), "an echo in gzip")
    equal(world.provider.last("Accept-Encoding"), "identity", "the encoding that is asked for")
    stream = world.use("gzip", "HEAD")
    equal((stream.body(), stream.trailers), (b"", {}), "the response to HEAD")

    stream = world.use("header?Set-Cookie:%20session=opened")
    check(stream.body() and stream.status == 200 and "set-cookie" not in stream.headers, "the provider's session reaches the program")

    fails(world.use("gzip?cut"), 502, "not valid gzip")
    fails(world.use("broken"), 502, "broken off")
    for header in "Content-Encoding:%20deflate", "Content-Encoding:%20gzip,gzip", "Content-Type:%20text/plain;charset=UTF-16":
        fails(world.use(f"header?{header}"), 502, "cannot be masked")


def large(world):
    def peak_megabytes():
        return int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{NODES[0]['pid']}/status").read_text())[1]) // 1024

    before = peak_megabytes()
    stream = world.use("large?100", "POST", [MEGABYTE] * 100)
    check(stream.body() == MEGABYTE * 100 + MASKED, "an echo after 100 MB")
    check(world.provider.seen.pop().body == MEGABYTE * 100, "an upload of 100 MB")
    check(peak_megabytes() - before < 50, f"the node has grown from {before} to {peak_megabytes()} MB")


def requests(world):
    placeholder = world.placeholder
    headers = [("X-Other", placeholder), ("X-Bytes", "\xff"), ("Range", "bytes=0-9"), ("Connection", "X-Hop"), ("X-Hop", "1"), ("Content-Length", str(len(placeholder)))]
    world.use(f"plain?a={placeholder}&b=%2F", "POST", [placeholder.encode()], headers=headers).body()
    seen = world.provider.seen[-1]
    equal((seen.path, seen.body, seen.headers["X-Other"], seen.headers["X-Bytes"]), (f"/v1/plain?a={placeholder}&b=%2F", placeholder.encode(), placeholder, "\xff"), "the request")
    equal([seen.headers[name] for name in ("Host", "Range", "X-Hop", "X-Vault-Token")], [world.provider.host, None, None, None], "other headers")

    for status in 307, 403, 503:
        stream = world.use(f"plain?{status}", "POST")
        equal((stream.status, stream.body(), world.count(f"plain?{status}"), world.other.seen), (status, MASKED, 1, []), "a provider's status")
    check(len({seen.port for seen in world.provider.seen[-4:]}) < 4, "no connection is used again")
    world.use("plain", "GET", [b"a body"]).body()
    equal(world.provider.last("Connection"), "close", "the connection after a body that a server may ignore")

    for method in "GET", "POST":
        fails(world.use(f"dropped?{method}", method), 502, "did not answer")
        equal(world.count(f"dropped?{method}"), 1, "the requests without a response")


def refusals(world):
    world.refuses(403, "works only at", host=world.other.host)
    world.refuses(400, "Host", headers=[("Host", world.other.host)])
    world.refuses(400, "Content-Length", method="POST", headers=[("Content-Length", "5")])
    world.refuses(403, "invalid token", token="s.unknown")
    world.refuses(403, "permission denied", token=new_token(policies=["default"]))
    world.refuses(403, "limit of uses", token=new_token(num_uses=5))
    world.refuses(403, "permission denied", path="sys/seal")
    for header, text in ({"X-Conclave-Idempotency-Key": "a"}, "repeated"), ({"X-Vault-Wrap-TTL": "60"}, "wrapped"), ({"X-Conclave-Refuse": "change"}, "dry run"):
        world.refuses(400, text, outer=header)
    world.refuses(400, "frames", headers=[("X-A", "a\r\nb")])

    api(f"secret/data/{PROJECT}/dev/copy", data={"API_KEY": world.placeholder})
    world.refuses(400, "no guarded key", path=f"secret/use/{PROJECT}/dev/copy")
    request(world.address, "DELETE", f"/v1/secret/metadata/{PROJECT}/dev/copy")

    # One certificate has another name, and the other an unknown authority.
    for name, subject in ("API_KEY_NAME", "other.test"), ("API_KEY_CA", "localhost"):
        folder = world.folder / name
        folder.mkdir()
        if subject == "localhost":
            certificates.authority(folder)
        else:
            for file in "ca.pem", "ca.key":
                (folder / file).symlink_to(world.folder / file)
        certificates.issued(folder, f"/CN={subject}", f"subjectAltName=DNS:{subject}")
        impostor = start_provider(folder)
        world.refuses(502, "certificate", host=impostor.host, placeholder=world.guard(name, impostor.host))
        equal(impostor.seen, [], "the requests at a server with a wrong certificate")

    # The connection that this request leaves open must not outlast the settings.
    world.use("plain").body()
    for networks in "", "0.0.0.0/0,::/0":
        api("sys/config/outbound", allowed_networks=networks)
        world.refuses(502, "not public")
    api("sys/config/outbound", allowed_networks="127.0.0.1/32,::1/128")


def streams(world):
    for encoding in "", "gzip":
        stream = world.use(f"events?{encoding}")
        for number in range(3):
            equal(stream.read(15), b"data: %d real-\n\n" % number, "an event")
            world.provider.received.release()
        equal((stream.body(), stream.trailers), (b"", {}), "the end of the events")

    for target, method in ("open", "GET"), ("silent", "GET"), ("plain?half", "POST"):
        stream = world.open(target, method)
        stream.send(frame(DATA, b"half")) if method == "POST" else stream.end()
        eventually(lambda target=target: world.count(target), "the provider gets no request")
        stream.close()
        eventually(lambda target=target: f"/v1/{target}" in world.provider.closed, f"{target}: the provider's connection stays open")
    equal(world.provider.seen[-1].body, None, "a body that was broken off")
    world.provider.seen.clear()
    world.provider.closed.clear()


def slow_providers(world):
    with ThreadPoolExecutor() as pool:
        answered, dropped = pool.map(world.use, ("late?answer", "late?drop"))
    check(answered.body() == MASKED and answered.keepalives and dropped.keepalives, "a slow provider's client gets no keepalives")
    fails(dropped, 502, "upstream_unknown")


def websockets(world):
    stream = world.open("socket", headers=HANDSHAKE).begin()
    equal((stream.status, stream.headers["upgrade"], world.provider.last("Sec-WebSocket-Extensions")), (101, "websocket", None), "the handshake")
    for opcode, sent, expected, pings in (TEXT, b"real", b"real", []), (TEXT, b"key", MASKED, [MASKED]), (BINARY, b"", b"", []), (BINARY, MEGABYTE * 12, MEGABYTE * 12, []):
        stream.send(frame(DATA, socket_frame(opcode, sent, is_client=True)))
        check(stream.message() == (opcode, expected, pings), f"the reply to {sent[:9]!r}")
    stream.send(frame(DATA, socket_frame(CLOSE, b"", is_client=True)))
    equal((stream.message()[:2], stream.body(), stream.trailers), ((CLOSE, b"\x03\xe8" + MASKED), b"", {}), "the end of the socket")

    fails(world.use("socket?deflate", headers=HANDSHAKE), 502, "extension")
    stream = world.use("plain?401", headers=HANDSHAKE)
    equal((stream.status, stream.body()), (401, MASKED), "a refused handshake")


def records(world):
    api("sys/audit/relayed", type="file", options={"file_path": "relayed.log"})
    world.use("plain?in-query", "POST", [b"in-body"], outer={"X-Request-Id": "relayed-1"}).body()
    world.use("plain", host=world.other.host, outer={"X-Request-Id": "relayed-2"}).body()

    def find(request_id):
        return [record for record in audit_records(Path(NODES[0]["data_dir"]), "audit/*.log") if record["request"]["id"] == request_id]

    eventually(lambda: len(find("relayed-2")) == 2, "a refusal has no records", TIMEOUT_S)
    asked, answered = find("relayed-1")
    expected = {"key": "API_KEY", "method": "POST", "host": world.provider.host, "path": "/v1/plain"}
    equal((asked["request"]["data"], answered["response"]["data"], asked["request"]["path"]), (expected, expected | {"status": 200}, USE_PATH), "the records")
    check(answered["auth"]["policy_results"]["allowed"] and "proxied-dev" in answered["auth"]["display_name"], f"the caller: {answered['auth']}")
    refused = find("relayed-2")[1]
    equal((refused["status"], refused["request"]["data"]["host"]), (403, world.other.host), "the record of a refusal")

    for node in NODES:
        for file in [Path(node["log"]), *Path(node["data_dir"]).glob("audit/*.log")]:
            check(not any(text in file.read_text() for text in (KEY[5:20], "in-query", "in-body")), f"{file.name} has the key, a query or a body")

    index, uses = metric("conclave_raft_last_log_index"), metric(ANSWERED)
    for _ in range(40):
        world.use("plain").body()
    equal(metric(ANSWERED) - uses, 40, "the counted uses")
    check(metric("conclave_raft_last_log_index") - index < 20, "uses are written to Raft's log")


def revocation(world):
    token = new_token()
    opened = [world.use("open", token=token, node=node) for node in NODES]
    opened.append(world.open("socket", headers=HANDSHAKE, token=token).begin())
    stalled, waiting, kept = world.use("endless", token=token), world.open("silent", token=token), world.use("open?kept")
    waiting.end()
    eventually(lambda: world.count("silent"), "the provider gets no request")

    api("auth/token/revoke", token=token)
    for node in NODES:
        world.refuses(403, "invalid token", token=token, node=node)
    for stream in [*opened, waiting.begin()]:
        fails(stream, 502, "was stopped")
    eventually(lambda: len(world.provider.closed) == len(NODES) + 2, "the provider's connections stay open")
    check("/v1/open?kept" not in world.provider.closed, "another caller's stream has ended")
    stalled.close()
    kept.close()


def limits(world):
    eventually(lambda: metric("conclave_guarded_streams") == 0, "streams are left open")
    term = metric("conclave_raft_term")
    opened = []
    for number in range(4):
        token = new_token()
        opened += [world.use("endless" if index < 4 else "open", token=token) for index in range(64)]
        world.refuses(429, "this caller has 64", token=token)
        equal(world.use("plain").status, 200 if number < 3 else None, "another caller's request")
    equal(({stream.status for stream in opened}, metric("conclave_guarded_streams")), ({200}, 256), "the open streams")
    world.refuses(429, "this node has 256")

    for _ in range(20):
        opened[0].read(len(MEGABYTE))
        equal(request(world.address, "GET", f"/v1/secret/data/{PROJECT}/dev/app").status, 200, "a read beside the streams")
    equal(metric("conclave_raft_term"), term, "the term")
    for stream in opened:
        stream.close()
    eventually(lambda: metric("conclave_guarded_streams") == 0, "closed streams still count")


def last_use(world):
    def times():
        guarded = request(NODES[-1]["api_addr"], "GET", f"/v1/secret/data/{PROJECT}/dev/app").json["data"]["metadata"]["guarded"]
        return {key["key"]: key.get("last_used_time") for key in guarded}

    world.guard("API_KEY_UNUSED", world.provider.host)
    world.use("plain").body()
    eventually(lambda: times()["API_KEY"], "a key's use is not noted")
    check(not times()["API_KEY_UNUSED"], "an unused key has a last use")


def start_balancer(stack, folder, name, port):
    """Starts a load balancer with the file that users take, and with the providers' certificate."""
    (folder / "conclave.key").write_text((folder / "own.key").read_text())
    (folder / "conclave.pem").write_text((folder / "own.pem").read_text() + (folder / "own.key").read_text())
    text = next((Path(__file__).parents[3] / "deploy/load-balancer").glob(f"{name}.*")).read_text()
    text = text.replace(f"/etc/{name}/conclave-ca.pem", CA_CERT).replace(f"/etc/{name}", str(folder))
    text = text.replace("bind :8200", f"bind 127.0.0.1:{port}").replace("listen 8200", f"listen 127.0.0.1:{port}")
    for number in range(3):
        text = text.replace(f"n{number + 1}.example:8200", NODES[number % len(NODES)]["api_addr"].removeprefix("https://"))

    arguments = ["-f", "balancer.conf"]
    if name == "nginx":
        paths = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        text = f"daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}} http {{ access_log off; {paths}\n{text} }}"
        arguments = ["-p", f"{folder}/", "-c", "balancer.conf", "-e", "stderr"]
    (folder / "balancer.conf").write_text(text)
    process = subprocess.Popen([Path(BAO).with_name(name), *arguments], cwd=folder, env={"LD_LIBRARY_PATH": str(Path(BAO).parents[1] / "lib")})
    stack.callback(process.wait, TIMEOUT_S)
    stack.callback(process.kill)


def balancers(world):
    world.authority = world.folder / "ca.pem"
    for name in "nginx", "haproxy":
        port = free_port()
        world.address = f"https://localhost:{port}"
        with ExitStack() as stack:
            start_balancer(stack, world.folder, name, port)
            probe = ["curl", "-sf", "--cacert", world.authority, f"{world.address}/v1/sys/health?standbyok=true"]
            eventually(lambda probe=probe: subprocess.run(probe, capture_output=True, check=False).returncode == 0, f"{name} does not serve", TIMEOUT_S)
            world.provider.seen.clear()
            world.provider.closed.clear()
            for part in streams, websockets:
                print(name, part.__name__, flush=True)
                part(world)
            equal(world.use("plain", "POST", [MEGABYTE] * 5).body(), MASKED, "the response to an upload")
    world.address, world.authority = NODES[0]["api_addr"], CA_CERT


def failover(world):
    """A node dies while the provider has a POST. The next requests go to another node, and so do those that a sealed node refuses."""
    person = Person(world.developer.home, world.developer.variables | {"CONCLAVE_ADDR": ADDRESSES})
    script = f'while read line; do curl -s -o /dev/null -w "%{{http_code}}\\n" -H "Authorization: Bearer $API_KEY" -d a {world.provider.url}/v1/$line; done'
    process = subprocess.Popen(["conclave", "run", "--", "sh", "-c", script], env=person.environment(), cwd=person.home / "code", text=True, bufsize=1,
                               stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    process.stdin.write("silent\n")
    eventually(lambda: world.count("silent"), "the provider gets no request")
    victim = next(node for node in NODES if metric("conclave_guarded_streams", node))
    os.kill(victim["pid"], signal.SIGKILL)
    equal(process.stdout.readline(), "502\n", "the status of a request whose node has died")

    others = [node for node in NODES if node is not victim]
    eventually(lambda: all(world.use("plain", node=node).status == 200 for node in others), "the other nodes do not serve")
    before = [metric(ANSWERED, node) for node in others]
    for number in range(3):
        process.stdin.write(f"plain?after{number}\n")
        equal((process.stdout.readline(), world.count(f"plain?after{number}")), ("200\n", 1), "a request after the node's death")
        if number == 0:
            used = next(node for node, count in zip(others, before, strict=True) if metric(ANSWERED, node) > count)
            equal(request(used["api_addr"], "PUT", "/v1/sys/seal").status, 204, "sealing a node")
    process.communicate(timeout=TIMEOUT_S)
    equal(world.count("silent"), 1, "the times that the provider has got the POST")


PARTS = (masks, large, requests, refusals, streams, slow_providers, websockets, records, revocation, limits, last_use, balancers, failover)

if __name__ == "__main__":
    with team() as members:
        shared = World(*members)
        for chosen in PARTS:
            if chosen.__name__ in sys.argv[1:] or len(sys.argv) == 1:
                print(chosen.__name__, flush=True)
                shared.provider.seen.clear()
                shared.provider.closed.clear()
                chosen(shared)
