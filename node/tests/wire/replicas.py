"""Three replicas of a service under `conclave run -watch`, behind a real nginx, serve every request through a good change and a bad one.

With the argument `slow`, it also kills the leader while the bad change is halted, and waits for the message to a receiver.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections import Counter
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from basics import TIMEOUT_S, check, equal, eventually, free_port
from team_dev import ADDRESSES, PROGRAM, api
from wire import BAO, CA_CERT, NODES, request

# It takes longer to start than it has to stay up, so the replicas must wait for its port.
APP = """
import os, sys, time
from http.server import BaseHTTPRequestHandler, HTTPServer
print("starting with", os.environ["KEY"], flush=True)
time.sleep(1.5)
if os.environ["KEY"] == "bad":
    sys.exit(3)
class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(f"HTTP/1.0 200 OK\\r\\nContent-Length: {len(os.environ['KEY'])}\\r\\n\\r\\n{os.environ['KEY']}".encode())
HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""
NGINX = """
daemon off; master_process off; pid nginx.pid; events {}
http {
    access_log off;
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
    upstream shop { SERVERS }
    server { listen 127.0.0.1:PORT; location / { proxy_pass http://shop; } }
}
"""
SLOW_S = 120
LOCAL = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def fetch(port: int) -> str:
    try:
        with LOCAL.open(f"http://127.0.0.1:{port}", timeout=TIMEOUT_S) as answer:
            return str(answer.read().decode())
    except OSError as error:
        return f"failed: {error}"


class Replica:
    def __init__(self, stack: ExitStack, folder: Path, service: dict[str, str], stay_up: str = "1s") -> None:
        self.port = free_port()
        self.log = folder / f"{self.port}.log"
        variables = {
            "PATH": os.environ["PATH"], "HOME": str(folder), "CONCLAVE_ADDR": ADDRESSES, "CONCLAVE_CACERT": CA_CERT or "",
            "CONCLAVE_ROLE_ID": service["role_id"], "CONCLAVE_SECRET_ID": service["secret_id"],
        }
        line = [PROGRAM, "run", "-watch", f"-stay-up={stay_up}", "--", sys.executable, "-S", "-c", APP, str(self.port)]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(line, env=variables, cwd=folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        stack.callback(self.process.wait, TIMEOUT_S)
        stack.callback(self.process.terminate)

    def starts(self) -> list[str]:
        return [line.removeprefix("starting with ") for line in self.log.read_text().splitlines() if line.startswith("starting with")]


def all_serve(replicas: list[Replica], value: str) -> None:
    eventually(lambda: all(fetch(replica.port) == value for replica in replicas), f"not all replicas serve {value}")


def change(value: str) -> None:
    api("secret/data/fleet/prod/app", data={"KEY": value})


def halted() -> list[Any]:
    answer = request(NODES[0]["api_addr"], "GET", "/v1/sys/doctor")
    return [finding for finding in answer.json["data"]["findings"] if finding["code"] == "restart-halted"] if answer.status == 200 else []


def a_good_change_reaches_all(replicas: list[Replica]) -> None:
    change("second")
    all_serve(replicas, "second")
    equal([replica.starts() for replica in replicas], [["first", "second"]] * 3, "the starts")
    # Until then the last replica is on trial, and would take the next change without its earlier values being proven.
    time.sleep(2)


def a_bad_change_reaches_one(replicas: list[Replica]) -> None:
    change("bad")
    eventually(lambda: any("Replicas without them: 3" in finding["problem"] for finding in halted()), "doctor does not report the change")
    check("project.fleet.prod.web" in halted()[0]["problem"], "the finding does not name the service")
    eventually(lambda: sum("Another replica did not stay up" in replica.log.read_text() for replica in replicas) == 2, "the others do not say why they wait")
    all_serve(replicas, "second")
    equal(sorted(replica.starts()[2:] for replica in replicas), [[], [], ["bad", "second"]], "the starts")


def the_halt_outlasts_the_leader_and_reaches_a_receiver(replicas: list[Replica], messages: list[str]) -> None:
    address = request(NODES[0]["api_addr"], "GET", "/v1/sys/leader").json["leader_address"]
    leader = next(node for node in NODES if node["api_addr"] == address)
    NODES.remove(leader)
    os.kill(leader["pid"], signal.SIGKILL)
    eventually(halted, "the new leader does not learn of the halt", SLOW_S)
    eventually(lambda: any("restart-halted" in message for message in messages), "the receiver is not told", SLOW_S)
    equal(sum(replica.starts().count("bad") for replica in replicas), 1, "starts with the bad value")


def undoing_the_change_restarts_nothing(replicas: list[Replica]) -> None:
    before = [replica.starts() for replica in replicas]
    change("second")
    eventually(lambda: not halted(), "the finding stays")
    equal([replica.starts() for replica in replicas], before, "the starts")


def only_a_service_has_turns(service: dict[str, str]) -> None:
    report = {"replica": "a", "change": "a", "step": "failed"}
    equal(request(NODES[0]["api_addr"], "POST", "/v1/sys/restarts", report).status, 403, "a person's report")
    token = api("auth/approle/login", role_id=service["role_id"], secret_id=service["secret_id"])["auth"]["client_token"]
    for wrong in ({"step": "other"}, {"replica": ""}, {"change": "a" * 100}):
        equal(request(NODES[0]["api_addr"], "POST", "/v1/sys/restarts", report | wrong, token=token).status, 400, f"a report with {wrong}")

    # Each node passes the report on, and none writes to the log for it.
    def index() -> int:
        return int(request(NODES[0]["api_addr"], "GET", "/v1/secret/data/fleet/prod/app").headers["X-Conclave-Index"])

    before = index()
    for node in NODES * 10:
        answer = request(node["api_addr"], "POST", "/v1/sys/restarts", report | {"step": "changed"}, token=token)
        equal(answer.json["data"]["verdict"], "restart", f"the verdict at {node['id']}")
    check(index() - before < 10, "reports are written to the log")


def start_receiver(stack: ExitStack) -> list[str]:
    messages: list[str] = []

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            messages.append(json.dumps(json.loads(self.rfile.read(int(self.headers["Content-Length"])))))
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Receiver))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    api("sys/alerts/receivers/replicas", url=f"http://127.0.0.1:{server.server_port}", topics="findings")
    return messages


def start_nginx(stack: ExitStack, folder: Path, replicas: list[Replica]) -> int:
    # By default nginx avoids a server for the ten seconds that a replica stays up by default. Both are shortened here.
    port = free_port()
    servers = " ".join(f"server 127.0.0.1:{replica.port} fail_timeout=1s;" for replica in replicas)
    (folder / "nginx.conf").write_text(NGINX.replace("SERVERS", servers).replace("PORT", str(port)))
    nginx = subprocess.Popen([str(Path(BAO).with_name("nginx")), "-p", f"{folder}/", "-c", "nginx.conf", "-e", "nginx.log"])
    stack.callback(nginx.wait, TIMEOUT_S)
    stack.callback(nginx.terminate)
    eventually(lambda: fetch(port) == "first", "nginx does not serve")
    return port


def main() -> None:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        api("sys/projects/fleet")
        change("first")
        web, worker = (api(f"sys/projects/fleet/services/prod/{name}")["data"] for name in ("web", "worker"))
        replicas = [Replica(stack, folder, web) for _ in range(3)]
        # This replica reads the same secret, and keeps its turn for the whole test. That must hold up no other service.
        single = Replica(stack, folder, worker, "1h")
        all_serve([*replicas, single], "first")
        port = start_nginx(stack, folder, replicas)

        answers: Counter[str] = Counter()
        is_done = threading.Event()
        stack.callback(is_done.set)

        def send_requests() -> None:
            while not is_done.wait(0.02):
                answers[fetch(port)] += 1

        threading.Thread(target=send_requests).start()
        a_good_change_reaches_all(replicas)
        all_serve([single], "second")
        check("waiting" not in single.log.read_text(), "a single replica has waited")
        single.process.kill()
        eventually(lambda: fetch(single.port).startswith("failed"), "the command outlives a run that was killed")

        a_bad_change_reaches_one(replicas)
        if "slow" in sys.argv:
            the_halt_outlasts_the_leader_and_reaches_a_receiver(replicas, start_receiver(stack))
        undoing_the_change_restarts_nothing(replicas)
        equal(set(answers), {"first", "second"}, "the answers of nginx")
        print(f"nginx has served all {answers.total()} requests")
        only_a_service_has_turns(api("sys/projects/fleet/services/prod/other")["data"])


if __name__ == "__main__":
    main()
