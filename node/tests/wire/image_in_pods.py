"""Scenarios of `in_pods.py`: the image as people start that of Vault, and the Compose example with a pod for each service."""

import json
import os
import shlex
from pathlib import Path
from typing import Any

from basics import check, equal
from chart_release import Namespace, until
from kubernetes_node import ROOT, apply, run

IMAGE = "conclave:next"


def pod(name: str, container: dict[str, Any], variables: dict[str, str], **spec: object) -> dict[str, Any]:
    container = {"name": name, "image": IMAGE, "env": [{"name": key, "value": value} for key, value in variables.items()], **container}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"service": name}},
            "spec": {"containers": [container], "restartPolicy": "Never", "enableServiceLinks": False, **spec}}


def exit_code(namespace: Namespace, name: str) -> int:
    until(lambda: namespace.pods()[name]["status"]["phase"] in ("Succeeded", "Failed"), f"{name} ends")
    return int(namespace.pods()[name]["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"])


def image() -> None:
    locked = {"securityContext": {"readOnlyRootFilesystem": True, "runAsNonRoot": True, "capabilities": {"drop": ["ALL"]}}}
    plain = {"VAULT_ADDR": "http://127.0.0.1:8200"}

    as_charts = 'echo broken >/openbao/config/a.hcl; echo "$CONFIG" >/tmp/a.json; /usr/local/bin/docker-entrypoint.sh bao server -config=/tmp/a.json'

    def local(folder: str) -> str:
        return json.dumps({"storage": {"file": {"path": folder}}, "listener": [{"tcp": {"address": "0.0.0.0:8200", "tls_disable": True}}]})

    with Namespace("image") as namespace:
        apply(pod("dev", locked, {**plain, "VAULT_DEV_ROOT_TOKEN_ID": "root", "VAULT_TOKEN": "root"}),
              pod("locked", {**locked, "args": ["server"]}, {**plain, "BAO_LOCAL_CONFIG": local("/openbao/file")}),
              # As their charts start it: the folder has a file that is not to be read.
              pod("bao", {"args": ["sh", "-ec", as_charts]}, {**plain, "CONFIG": local("/openbao/file")}),
              pod("root", {"args": ["server"], "securityContext": {"runAsUser": 0}, "volumeMounts": [{"name": "roots", "mountPath": "/vault/file"}]},
                  {**plain, "VAULT_LOCAL_CONFIG": local("/vault/file"), "VAULT_REDIRECT_INTERFACE": "eth0"},
                  volumes=[{"name": "roots", "hostPath": {"path": "/var/lib/roots", "type": "DirectoryOrCreate"}}]),
              pod("version", {**locked, "args": ["version"]}, {}), pod("shell", {**locked, "args": ["sh", "-c", "exit 7"]}, {}),
              namespace=namespace.name)
        until(lambda: "Development mode should NOT be used" in namespace.log("dev"), "dev mode is the default command")
        address = f"-address=http://{namespace.pods()['dev']['status']['podIP']}:8200"
        equal(namespace.output("dev", "sh", "-c", f"vault kv put {address} secret/a b=c >/dev/null && bao kv get -field=b secret/a"), "c", "a secret")
        tools = ("apk add -q jq && ! apk add nothing && nc -z -w 5 127.0.0.1 8200 && ! nc -z 127.0.0.1 1 && pgrep -x vault >/dev/null && "
                 "nohup su-exec vault vault audit enable file file_path=/vault/logs/a.log >/dev/null && head -1 /vault/logs/a.log | jq -r .request.path")
        equal(namespace.output("dev", "sh", "-c", tools), "sys/audit/test\n", "what setup scripts use")
        for name in ("locked", "bao", "root"):
            until(lambda name=name: '"initialized": false' in namespace.output(name, "vault", "status", "-format=json"), f"{name} reads its configuration")
            check("root_token" in namespace.output(name, "vault", "operator", "init", "-format=json"), f"{name} can write its folder")
        equal(namespace.output("root", "sh", "-c", "stat -c %u:%g /proc/$(pidof vault)/"), "100:1000\n", "started as root, the server's user")
        check(exit_code(namespace, "version") == 0 and "Conclave v" in namespace.log("version"), "a subcommand")
        equal(exit_code(namespace, "shell"), 7, "another program")
        # As the charts of Vault and OpenBao stop it, and as an engine does.
        for name, command in (("bao", "kill -SIGTERM $(pidof bao)"), ("root", "kill -SIGTERM $(pidof vault)"), ("dev", "kill 1")):
            namespace.output(name, "sh", "-c", command)
            equal(exit_code(namespace, name), 0, f"the exit code after `{command}`")


def as_pod(name: str, service: dict[str, Any]) -> dict[str, Any]:
    """What an engine would make of the service. Kubernetes reads `$$` in arguments as Compose does."""
    known = {"build", "cap_drop", "command", "depends_on", "entrypoint", "environment", "healthcheck", "image", "init", "networks", "ports", "pull_policy",
             "read_only", "restart", "tmpfs", "user", "volumes"}
    equal(service.keys() - known, set(), f"keys of {name} that this test cannot play")
    sources = {path: {"emptyDir": {"medium": "Memory"}} for path in service.get("tmpfs", [])}
    for mount in service["volumes"]:
        source = Path(mount["source"]) if mount["type"] == "bind" else Path("/var/lib/compose", mount["source"])
        if not source.exists():
            source.mkdir(parents=True)
            # A new volume gets the owner of the image's folder, or that of its options.
            if mount["target"] in ("/conclave/file", "/secrets"):
                os.chown(source, 100, 1000)
        sources[mount["target"]] = {"hostPath": {"path": str(source)}}
    read_only = {mount["target"] for mount in service["volumes"] if mount.get("read_only")}
    container = {
        "image": service["image"],
        "args": service["command"],
        "securityContext": {"readOnlyRootFilesystem": service.get("read_only", False), "capabilities": {"drop": service.get("cap_drop", [])},
                            **({"runAsUser": int(service["user"])} if "user" in service else {})},
        "volumeMounts": [{"name": f"v{number}", "mountPath": path, "readOnly": path in read_only} for number, path in enumerate(sources)]}
    if "healthcheck" in service:
        container["readinessProbe"] = {"exec": {"command": service["healthcheck"]["test"][1:]}, "periodSeconds": 2, "timeoutSeconds": 30}
    return pod(name, container, service.get("environment", {}), hostname=name,
               volumes=[{"name": f"v{number}", **source} for number, source in enumerate(sources.values())])


def up(namespace: Namespace, services: dict[str, Any]) -> None:
    waiting = dict(services)
    while waiting:
        due = [name for name, service in waiting.items() if not service.get("depends_on", {}).keys() & waiting.keys()]
        for name in due:
            for other, need in waiting.pop(name).get("depends_on", {}).items():
                if need["condition"] == "service_healthy":
                    until(lambda other=other: other in namespace.ready(), f"{other} is healthy")
                else:
                    equal(exit_code(namespace, other), 0, f"the exit code of {other}")
        apply(*(as_pod(name, services[name]) for name in due), namespace=namespace.name)


def compose() -> None:
    services = json.loads(run("docker-compose", "-f", ROOT / "deploy/compose/compose.yaml", "config", "--format=json"))["services"]
    with Namespace("compose") as namespace:
        apply(*({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": {
            "clusterIP": "None", "publishNotReadyAddresses": True, "selector": {"service": name}}} for name in services), namespace=namespace.name)
        up(namespace, services)
        until(lambda: "the key has 64 characters" in namespace.log("app"), "the application gets its secret")
        page = (ROOT / "node/docs/operating/containers.md").read_text().splitlines()
        for name, *command in (shlex.split(line)[4:] for line in page if line.startswith("$ docker compose exec")):
            namespace.kubectl("exec", name, "--", *command)
        until(lambda: namespace.output("app", "cat", "/secrets/app.env") == "API_KEY='sk-123'\n", "the agent writes the change")
        # `down` keeps the volumes, but for the one in memory.
        namespace.kubectl("delete", "pods", "--all")
        Path("/var/lib/compose/secrets/app.env").unlink()
        up(namespace, services)
        until(lambda: "the key has 6 characters" in namespace.log("app"), "a second `up` finds the same cluster")
