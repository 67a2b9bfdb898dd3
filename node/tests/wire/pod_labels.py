"""`service_registration "kubernetes"`: two nodes label their pods, at a stand-in for the API server.

Usage: pod_labels.py [real], where `real` takes Kubernetes' own API server.
"""

import atexit
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from certificates import authority, issued
from wire import check, equal, eventually, free_port, request

TEMPORARY = tempfile.TemporaryDirectory(prefix="conclave-pod-labels-")
FOLDER = Path(TEMPORARY.name)
ACCOUNT = FOLDER / "account"
PODS = ("pod-0", "pod-1")


class StandIn:
    def __init__(self) -> None:
        self.pods = {name: {"app": "conclave"} for name in PODS}
        self.may_patch = False
        self.ca_cert = authority(str(FOLDER))
        outer = self

        class Handler(BaseHTTPRequestHandler):
            def do_PATCH(self) -> None:
                patch = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                status, body = outer.patch(self.path, self.headers["Authorization"], self.headers["Content-Type"], patch)
                text = json.dumps(body).encode()
                self.send_response(status)
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text)

            def log_message(self, *_: Any) -> None:
                pass

        server, tls = ThreadingHTTPServer(("127.0.0.1", 0), Handler), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(*issued(str(FOLDER), "/CN=kubernetes", "subjectAltName=IP:127.0.0.1"))
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        self.port, self.token = server.server_port, "token-of-the-pod"
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def patch(self, path: str, authorization: str, content_type: str, patch: Any) -> tuple[int, Any]:
        labels = self.pods.get(path.removeprefix("/api/v1/namespaces/default/pods/"))
        for status, holds in ((401, authorization == f"Bearer {self.token}"), (403, self.may_patch), (404, labels is not None),
                              (415, content_type == "application/merge-patch+json")):
            if not holds:
                return status, {"kind": "Status", "code": status}
        labels.update(patch["metadata"]["labels"])
        return 200, {"metadata": {"labels": labels}}

    def allow(self) -> None:
        self.may_patch = True

    def labels(self, pod: str) -> dict[str, str]:
        return dict(self.pods[pod])


class Real:
    def __init__(self) -> None:
        from kubernetes_server import Kubernetes

        self.kubernetes = Kubernetes()
        self.ca_cert, self.port = self.kubernetes.ca_cert, int(self.kubernetes.host.rsplit(":", 1)[1])
        self.kubernetes.run("create", "serviceaccount", "default")
        self.token = self.kubernetes.token("default")
        for name in PODS:
            self.kubernetes.run("run", name, "--image=conclave", "--labels=app=conclave")

    def allow(self) -> None:
        self.kubernetes.run("create", "role", "labels", "--verb=patch", "--resource=pods")
        self.kubernetes.run("create", "rolebinding", "labels", "--role=labels", "--serviceaccount=default:default")

    def labels(self, pod: str) -> dict[str, str]:
        return json.loads(self.kubernetes.run("get", "pod", pod, "-o", "json"))["metadata"]["labels"]


KUBERNETES = Real() if sys.argv[1:] == ["real"] else StandIn()


class Node:
    def __init__(self, name: str, *flags: str) -> None:
        self.name, self.log, port = name, FOLDER / f"{name}.log", free_port()
        self.address = f"http://127.0.0.1:{port}"
        (FOLDER / f"{name}.hcl").write_text(f"""
            listener "tcp" {{
              address = "127.0.0.1:{port}"
              cluster_address = "127.0.0.1:{free_port()}"
              tls_disable = 1
            }}
            storage "raft" {{
              path = "{FOLDER / name}"
              node_id = "{name}"
            }}
            service_registration "kubernetes" {{}}""")
        variables = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(KUBERNETES.port), "VAULT_K8S_POD_NAME": name,
                     "CONCLAVE_SERVICE_ACCOUNT_DIR": str(ACCOUNT)}
        with self.log.open("wb") as log:
            self.process = subprocess.Popen([os.environ["CONCLAVE"], "server", f"-config={FOLDER / name}.hcl", *flags], env=variables, stdout=log, stderr=log)
        atexit.register(self.process.wait)
        atexit.register(self.process.kill)

    def call(self, path: str, body: Any = None, token: str | None = None) -> Any:
        answer = request(self.address, "POST", f"/v1/{path}", body, token)
        check(answer.status < 300, f"{path}: {answer.body}")
        return answer.json

    def says(self, text: str) -> None:
        eventually(lambda: text in self.log.read_text(), f"the log says {text!r}: {self.log.read_text()}")

    def is_labelled(self, *true: str) -> None:
        expected = {f"{product}-{name}": str(name in true).lower() for product in ("vault", "openbao") for name in ("active", "initialized", "perf-standby", "sealed")}
        eventually(lambda: expected.items() <= KUBERNETES.labels(self.name).items(), f"{self.name} is labelled as {true}")


first = Node(PODS[0])
first.says("the pod needs its service account")
ACCOUNT.mkdir()
(ACCOUNT / "token").write_text("outdated")
(ACCOUNT / "namespace").write_text("default")
shutil.copy(KUBERNETES.ca_cert, ACCOUNT / "ca.crt")
first.says("status 401")
(ACCOUNT / "token").write_text(KUBERNETES.token + "\n")
first.says("needs the right to patch pods")
KUBERNETES.allow()
first.is_labelled("sealed")
found = KUBERNETES.labels(first.name)
equal(found["app"], "conclave", "other labels stay")
check(re.fullmatch(r"\d[\w.-]{0,61}\w", found["vault-version"]) and found["vault-version"] == found["openbao-version"], f"the version: {found}")

made = first.call("sys/init", {"secret_shares": 1, "secret_threshold": 1})
first.is_labelled("initialized", "sealed")
first.call("sys/unseal", {"key": made["keys"][0]})
first.is_labelled("initialized", "active")
root = made["root_token"]
second = Node(PODS[1], f"--join-addr={first.address}", f"--join-token={first.call('sys/cluster/join-token', {}, root)['data']['token']}")
second.is_labelled("initialized")
eventually(lambda: len(request(first.address, "GET", "/v1/sys/storage/raft/autopilot/state", None, root).json["data"]["voters"]) == 2, "both vote")
first.call("sys/step-down", None, root)
second.is_labelled("initialized", "active")
first.is_labelled("initialized")
second.process.terminate()
equal(second.process.wait(30), 0, "a node stops")
second.is_labelled("initialized", "sealed")
check(KUBERNETES.token not in first.log.read_text(), "the token is in no log")
