"""The Helm chart, installed in the Kubernetes of `kubernetes_node.py`, and a client that works through its Service."""

import http.client
import json
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Self

from basics import check, equal, eventually
from kubernetes_node import ROOT, attempt, run

CHART = ROOT / "deploy/helm/conclave"
# Far more than anything takes on an idle machine.
PATIENCE_S = 240


def until(holds: Callable[[], object], what: str) -> None:
    eventually(lambda: holds() or time.sleep(0.3), what, PATIENCE_S)


class Namespace:
    def __init__(self, name: str) -> None:
        self.name = name

    def __enter__(self) -> Self:
        run("kubectl", "create", "namespace", self.name)
        until(lambda: self.find("serviceaccount/default"), "the namespace has its account")
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        if failure:
            print(self.kubectl("get", "pods,events"))
            for pod in self.pods():
                print(f"== {pod}\n{self.log(pod)[-3000:]}")
        else:
            self.kubectl("delete", "statefulsets,deployments,daemonsets,pods", "--all", "--wait=false")

    def kubectl(self, *arguments: object, stdin: str = "") -> str:
        return run("kubectl", "-n", self.name, *arguments, stdin=stdin)

    def find(self, name: str) -> Any:
        return json.loads(self.kubectl("get", name, "--ignore-not-found", "-o=json") or "null")

    def pods(self) -> dict[str, Any]:
        return {pod["metadata"]["name"]: pod for pod in json.loads(self.kubectl("get", "pods", "-o=json"))["items"]}

    def ready(self) -> set[str]:
        return {name for name, pod in self.pods().items() if "deletionTimestamp" not in pod["metadata"]
                and any(one["type"] == "Ready" and one["status"] == "True" for one in pod["status"].get("conditions", []))}

    def log(self, pod: str) -> str:
        return attempt("kubectl", "-n", self.name, "logs", "--all-containers", pod).stdout

    def output(self, pod: str, *command: str) -> str:
        """Empty while the container does not run."""
        return attempt("kubectl", "-n", self.name, "exec", pod, "--", *command).stdout


class Release(Namespace):
    """The release `conclave` in a namespace of its own."""

    def __init__(self, name: str, **values: object) -> None:
        super().__init__(name)
        self.values: dict[str, object] = values
        self.token, self.address = "", ""
        self.tls = ssl.create_default_context()

    def helm(self, *flags: str, **changed: object) -> str:
        self.values |= changed
        return run("helm", "upgrade", "--install", "conclave", CHART, "-n", self.name, "--values=-", *flags, stdin=json.dumps(self.values))

    def connect(self, tls: ssl.SSLContext | None = None) -> None:
        """Logs in as the administrator, through the Service and trusting only `tls` or the ConfigMap."""
        until(lambda: "ca.crt" in (self.find("configmap/conclave-cluster") or {}).get("data", {}), "the CA is published")
        self.tls = tls or ssl.create_default_context(cadata=self.find("configmap/conclave-cluster")["data"]["ca.crt"])
        self.address, self.token = self.find("service/conclave")["spec"]["clusterIP"], ""
        login = {"role": "admin", "jwt": self.kubectl("create", "token", "conclave-admin", "--audience=conclave").strip()}
        self.token = self.ask("POST", "auth/kubernetes/login", login)["auth"]["client_token"]

    def request(self, method: str, path: str, body: object = None, address: str = "", tls: ssl.SSLContext | None = None) -> tuple[int, Any]:
        """One attempt, on a new connection. The status is 0 if nothing has answered."""
        connection = http.client.HTTPConnection(f"conclave.{self.name}.svc")
        try:
            connection.sock = socket.create_connection((address or self.address, 8200), 3)
            connection.sock.settimeout(60)
            connection.sock = (tls or self.tls).wrap_socket(connection.sock, server_hostname=connection.host)
            connection.request(method, f"/v1/{path}", None if body is None else json.dumps(body), {"X-Vault-Token": self.token} if self.token else {})
            response = connection.getresponse()
            return response.status, json.loads(response.read() or "null")
        except (OSError, http.client.HTTPException) as error:
            return 0, repr(error)
        finally:
            connection.close()

    def ask(self, method: str, path: str, body: object = None) -> Any:
        """Waits until a node serves."""
        deadline = time.monotonic() + PATIENCE_S
        while not 0 < (answer := self.request(method, path, body))[0] < 500 and time.monotonic() < deadline:
            time.sleep(0.2)
        check(answer[0] in (200, 204), f"{method} {path}: {answer}")
        return answer[1]

    def status_of(self, pod: str) -> dict[str, Any]:
        """Also of a node that has no certificate of the cluster. Empty while it does not answer."""
        trusting = ssl.create_default_context()
        trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
        address = self.pods().get(pod, {}).get("status", {}).get("podIP")
        status, answer = self.request("GET", "sys/seal-status", address=address, tls=trusting) if address else (0, None)
        return answer if status == 200 else {}

    def until_whole(self, count: int) -> None:
        names = {f"conclave-{ordinal}" for ordinal in range(count)}
        until(lambda: {name for name in self.ready() if name[-1].isdigit() and name.count("-") == 1} == names, f"{names} are ready")

        def members() -> list[tuple[str, bool]]:
            return sorted((one["node_id"], one["voter"]) for one in self.ask("GET", "sys/storage/raft/configuration")["data"]["config"]["servers"])

        until(lambda: members() == [(name, True) for name in sorted(names)], f"{names} are the members, and vote")

    def stop(self) -> None:
        self.kubectl("scale", "statefulset/conclave", "--replicas=0")
        until(lambda: not any(f"conclave-{ordinal}" in pods for pods in [self.pods()] for ordinal in range(7)), "all servers are gone")

    def start(self) -> None:
        self.kubectl("scale", "statefulset/conclave", "--replicas=3")

    @contextmanager
    def working_client(self, what: str) -> Iterator[None]:
        """Writes and reads back all the while. Like Vault's client, it repeats a failed request twice, after a second."""
        done, failed, counts = threading.Event(), [], {"requests": 0, "repeated": 0}

        def retrying(method: str, body: object = None) -> Any:
            counts["requests"] += 1
            for _ in range(3):
                status, answer = self.request(method, "secret/data/counter", body)
                if status == 200:
                    return answer
                if 0 < status < 500:
                    break
                counts["repeated"] += 1
                time.sleep(1)
            failed.append((method, status, answer))
            return None

        def work() -> None:
            while not done.wait(0.1) and not failed:
                written = {"number": counts["requests"]}
                retrying("POST", {"data": written})
                if (read := retrying("GET")) and read["data"]["data"] != written:
                    failed.append((written, read))

        thread = threading.Thread(target=work, daemon=True)
        thread.start()
        yield
        check(thread.is_alive(), f"{what}: the client has failed: {failed}")
        done.set()
        thread.join()
        equal(failed, [], f"{what}: failed requests")
        check(counts["requests"] > 4, f"{what}: the client has worked")
        print(f"{what}: {counts['requests']} requests, {counts['repeated']} repeats, none failed")
