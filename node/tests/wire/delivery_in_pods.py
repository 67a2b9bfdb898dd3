"""The rows of `delivery_table.py` in real pods, from the manifests that `project service add` prints. It needs root.

This script plays the CSI driver, and writes the pod that Vault's injector would write. Each application leaves what it holds in a
folder of the machine.
"""

import base64
import contextlib
import json
import os
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml
from basics import check, equal
from chart_release import Namespace, Release, until
from csi_driver import call_mount, connect, pod_attributes
from databases import PostgreSql
from delivery_table import ISSUE, POLICY, SHELL, TEMPLATE, Held, Table, Way, read_held
from kubernetes_node import STATE, apply, attempt, lack, run, within_kubernetes

TTL_S = 90
ROLE = "auth/pods/role/project.shop.prod.web"
SOCKET = Path("/etc/kubernetes/secrets-store-csi-providers/conclave.sock")
TLS = {"tls.crt": ISSUE + "{{ .Data.certificate }}{{ end }}", "tls.key": ISSUE + "{{ .Data.private_key }}{{ end }}"}


def pod_spec(name: str, script: str = "true", **container: object) -> dict[str, Any]:
    (STATE / name).mkdir()
    (STATE / name).chmod(0o777)
    own = {"name": "app", "image": "debian:12-slim", "workingDir": "/out", "volumeMounts": [{"name": "out", "mountPath": "/out"}],
           "command": ["sh", "-c", f"{script}; exec sleep inf"], **container}
    return {"serviceAccountName": "web", "terminationGracePeriodSeconds": 0, "containers": [own], "volumes": [{"name": "out", "hostPath": {"path": str(STATE / name)}}]}


def add_pod(name: str, spec: dict[str, Any]) -> None:
    apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}, namespace="prod")


def by_sync(prod: Namespace, manifest: str) -> Way:
    """With two more Secrets, added as the manual says."""
    objects = list(yaml.safe_load_all(manifest))
    objects[1]["rules"][1]["resourceNames"] += ["db", "tls"]
    data = ", ".join(f'"{key}" = {json.dumps(text)}' for key, text in TLS.items())
    objects[3]["spec"]["template"]["metadata"]["annotations"]["agent.hcl"] += f"""
        kubernetes_secret "db" {{ path = "database/creds/app", restart = ["deployment/web"] }}
        kubernetes_secret "tls" {{ type = "kubernetes.io/tls", data = {{ {data} }}, restart = ["deployment/web"] }}"""
    variables = [{"name": name, "valueFrom": {"secretKeyRef": {"name": "tls", "key": key}}} for name, key in zip(("client_certificate", "private_key"), TLS, strict=True)]
    spec = pod_spec("web", SHELL.replace("$$", "$HOSTNAME"), env=variables, envFrom=[{"secretRef": {"name": name}} for name in ("web", "db")])
    apply({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
           "spec": {"selector": {"matchLabels": {"app": "web"}}, "template": {"metadata": {"labels": {"app": "web"}}, "spec": spec}}}, *objects, namespace="prod")
    return Way("sync", lambda: read_held(STATE / "web"), lambda: prod.kubectl("delete", "pod", "-l", "app=web-sync", "--force"))


def by_csi(release: Release, prod: Namespace, manifest: str, unmounted: threading.Event) -> Way:
    add_pod("mounting", pod_spec("mounting"))
    attributes = yaml.safe_load(manifest.replace("YOUR_KEY", "account"))["spec"]["parameters"]
    attributes |= pod_attributes("prod", "web", "mounting", prod.find("pod/mounting")["metadata"]["uid"])
    attributes["objects"] += """
- {objectName: username, secretKey: username, secretPath: database/creds/app}
- {objectName: password, secretKey: password, secretPath: database/creds/app}
- {objectName: certificate, secretKey: certificate, secretPath: pki/issue/app, method: POST, secretArgs: {common_name: app}}
- {objectName: key, secretKey: private_key, secretPath: pki/issue/app, method: POST}"""
    mounted: list[Held | None] = [None]

    def rotate() -> None:
        channel = connect(SOCKET)
        while True:
            if isinstance(files := call_mount(channel, attributes), dict):
                mounted.append(Held(**{name: content for name, (_, content) in files.items()}))
            if unmounted.wait(5):
                return

    threading.Thread(target=rotate, daemon=True).start()
    return Way("CSI", lambda: mounted[-1], lambda: release.kubectl("delete", "pod", "-l", "app.kubernetes.io/component=csi"))


def by_injector(prod: Namespace, manifest: str) -> Way:
    template = yaml.safe_load(manifest)
    given = {key.removeprefix("vault.hashicorp.com/"): value for key, value in template["metadata"]["annotations"].items()}
    files = {"held": TEMPLATE, "app.json": given["agent-inject-template-app.json"],
             "optional": '{{ with secret "' + given["agent-inject-secret-app.json"] + '" }}{{ .Data.data.absent }}{{ end }}'}
    config = {"auto_auth": {"method": {"type": "kubernetes", "mount_path": given["auth-path"], "config": {"role": given["role"], "token_path": "/token/token"}}},
              "vault": {"address": given["service"], "ca_cert": given["ca-cert"]}, "template_config": {"exit_on_retry_failure": True},
              "cache": {"persist": {"type": "kubernetes", "path": "/vault/agent-cache"}},
              "template": [{"contents": text, "destination": f"/vault/secrets/{name}"} for name, text in files.items()]}
    mounts = {given["agent-service-account-token-volume-name"]: "/token", "tls": "/vault/tls", "cache": "/vault/agent-cache", "out": "/vault/secrets"}

    def container(name: str, exits: bool) -> dict[str, Any]:
        return {"name": name, "image": given["agent-image"], "env": [{"name": "CONFIG", "value": json.dumps(config | {"exit_after_auth": exits})}],
                "command": ["sh", "-ec", "printf %s \"$CONFIG\" > ~vault/config.json && vault agent -config ~vault/config.json; exit"],
                "volumeMounts": [{"name": volume, "mountPath": path} for volume, path in mounts.items()]}

    spec = pod_spec("injected") | {"initContainers": [container("vault-agent-init", exits=True)], "containers": [container("vault-agent", exits=False)]}
    spec["volumes"] += [*template["spec"]["volumes"], {"name": "tls", "secret": {"secretName": given["tls-secret"]}}, {"name": "cache", "emptyDir": {}}]
    add_pod("injected", spec)

    def restart() -> None:
        until(lambda: "injected" in prod.ready(), "the sidecar runs")
        count = prod.pods()["injected"]["status"]["containerStatuses"][0]["restartCount"]
        attempt("kubectl", "-n", "prod", "exec", "injected", "--", "sh", "-c", "kill -9 -1")
        until(lambda: prod.pods()["injected"]["status"]["containerStatuses"][0]["restartCount"] > count, "the sidecar restarts")

    return Way("injector", lambda: read_held(STATE / "injected"), restart)


def operators_are_replayed(release: Release, prod: Namespace, manifests: dict[str, str]) -> None:
    store, external = (one["spec"] for one in yaml.safe_load_all(manifests["external-secrets"]))
    _, auth, static = (one["spec"] for one in yaml.safe_load_all(manifests["vault-operator"]))
    vault, own = store["provider"]["vault"], auth["kubernetes"]
    login = vault["auth"]["kubernetes"]
    for mount, role, account, [audience], path in (
        (login["mountPath"], login["role"], *login["serviceAccountRef"].values(), f"{vault['path']}/data/{external['dataFrom'][0]['extract']['key']}"),
        (auth["mount"], own["role"], own["serviceAccount"], own["audiences"], f"{static['mount']}/data/{static['path']}"),
    ):
        jwt = prod.kubectl("create", "token", account, f"--audience={audience}").strip()
        release.token = release.ask("POST", f"auth/{mount}/login", {"role": role, "jwt": jwt})["auth"]["client_token"]
        equal(release.ask("GET", path)["data"]["data"], {"account": "third"}, "what an operator reads")
    release.connect()


def the_charts_sync(release: Release, prod: Namespace) -> None:
    def value(name: str, key: str) -> str:
        return base64.b64decode((prod.find(f"secret/{name}") or {"data": {}})["data"].get(key, "")).decode()

    def events(name: str) -> str:
        return prod.kubectl("get", "events", f"--field-selector=involvedObject.name={name},type=Warning")

    release.ask("POST", "sys/policies/acl/sync", {"policy": POLICY})
    release.ask("POST", "secret/data/shop/brief", {"data": {"a": "b"}})
    kept = [{"namespace": "prod", "name": "user", "path": "database/creds/app", "restart": ["deployment/web"]},
            {"namespace": "prod", "name": "typed", "type": "kubernetes.io/tls", "data": TLS}]
    others = [{"namespace": "prod", "name": name, "path": f"secret/shop/{path}"} for name, path in (("removed", "prod/app"), ("brief", "brief"), ("misspelt", "none"))]
    release.helm(sync={"enabled": True, "prune": True, "secrets": kept + others})
    until(lambda: "No value found" in events("misspelt"), "a misspelt path is an Event")
    before = value("user", "username"), value("typed", "tls.crt"), prod.find("deployment/web")["spec"]
    check(all(before) and bool(value("removed", "account")), "the other Secrets are written")
    prod.kubectl("delete", "secret", "user")
    release.ask("DELETE", "secret/data/shop/brief")
    until(lambda: "Repaired" in events("user") and not value("brief", "a"), "a deleted Secret comes back, and one without a source goes")
    check(not any("-sync-" in pod for pod in release.ready()), "a sync that fails is ready")
    release.helm("--wait", sync={"enabled": True, "prune": True, "secrets": kept})
    until(lambda: not value("removed", "account"), "the Secret of a removed entry goes")
    check((value("user", "username"), value("typed", "tls.crt"), prod.find("deployment/web")["spec"]) == before, "an unrelated upgrade has changed something")


def work() -> None:
    with Release("conclave", csi={"enabled": True, "requestTokens": True}) as release, Namespace("prod") as prod:
        release.helm()
        release.connect()
        release.until_whole(3)
        # A mount of its own, so that revoking its tokens spares the administrator's.
        release.ask("POST", "sys/auth/pods", {"type": "kubernetes"})
        release.ask("POST", "auth/pods/config", {"kubernetes_host": release.ask("GET", "auth/kubernetes/config")["data"]["kubernetes_host"]})
        release.ask("POST", "sys/projects/shop", {})
        service = {"method": "kubernetes", "namespace": "prod", "mount": "pods", "address": "https://conclave.conclave.svc:8200"}
        manifests = {one["tool"]: one["text"] for one in release.ask("POST", "sys/projects/shop/services/prod/web", service)["data"]["instructions"]}
        prod.kubectl("create", "serviceaccount", "web")
        prod.kubectl("create", "secret", "generic", "conclave-ca", f"--from-literal=ca.crt={release.find('configmap/conclave-cluster')['data']['ca.crt']}")
        PostgreSql.host = run("kubectl", "get", "node/node", "-o=jsonpath={.status.addresses[0].address}")
        table, unmounted = Table(release.ask, PostgreSql(), [ROLE], TTL_S), threading.Event()
        until(SOCKET.is_socket, "the CSI provider listens")
        table.ways = [by_sync(prod, manifests["sync"]), by_csi(release, prod, manifests["csi"], unmounted), by_injector(prod, manifests["injector"])]

        def kill_leader() -> None:
            servers = release.ask("GET", "sys/storage/raft/configuration")["data"]["config"]["servers"]
            attempt("kubectl", "-n", release.name, "exec", next(one["node_id"] for one in servers if one["leader"]), "--", "sh", "-c", "kill -9 -1")
            time.sleep(5)
            release.until_whole(3)

        @contextlib.contextmanager
        def outage() -> Iterator[None]:
            release.stop()
            yield
            release.start()

        table.run(kill_leader, outage)
        equal([(STATE / "injected" / name).read_text() for name in ("app.json", "optional")], ['{"account":"third"}', "<no value>"], "injected files")
        unmounted.set()
        prod.kubectl("delete", "pod", "mounting")
        operators_are_replayed(release, prod, manifests)
        the_charts_sync(release, prod)
        until(lambda: table.usernames()["CSI"] not in table.users(), "the user of a deleted pod's volume is dropped")


if why := lack():
    print(f"SKIPPED: {why}")
else:
    within_kubernetes(Path(os.environ["CONCLAVE"]), work)
