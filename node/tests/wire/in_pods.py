"""The Helm chart, the image and the Compose example on real pods. It needs root.

By hand, with any build and some of the scenarios: `CONCLAVE=target/release/conclave target/venv/bin/python node/tests/wire/in_pods.py serving`

install              the time from `helm install` to the first secret
serving              a deleted pod, a rolling upgrade and scaling under a working client; the sync, CSI and a sidecar
fitting, non_voters  the chart's options, such as a given certificate
losses               a partition at the first start, and emptied volumes
image, compose       the image's entry point, and the Compose example

Add `ipv6` for a Kubernetes without IPv4.
"""

import json
import os
import re
import shutil
import ssl
import sys
import time
from pathlib import Path
from typing import Any

import certificates
import yaml
from basics import check, equal
from chart_release import CHART, Namespace, Release, until
from image_in_pods import compose, image
from kubernetes_node import (
    IS_IPV6,
    ROOT,
    STATE,
    VOLUMES,
    apply,
    attempt,
    lack,
    run,
    within_kubernetes,
)

PAGES = ROOT / "node/docs/operating"
SERVERS = [f"conclave-{ordinal}" for ordinal in range(3)]
# Long enough for the liveness probe to fail as often as it may, and for many rounds of a node that looks for its peers.
WATCHED_S = 35


def block(page: str, containing: str) -> str:
    return next(text for text in re.findall(r"```\w+\n(.*?)```", (PAGES / page).read_text(), re.DOTALL) if containing in text)


def type_in(release: Release, commands: str) -> str:
    """Types the commands of a page but Helm's, in the release's namespace."""
    lines = [line[2:] for line in commands.splitlines() if line.startswith("$ ") and not line.startswith("$ helm")]
    return run("bash", "-euo", "pipefail", "-c", f"cd {ROOT}\n" + "\n".join(lines).replace("-n conclave ", f"-n {release.name} "))


def restarts(release: Release) -> int:
    return sum(one["restartCount"] for name, pod in release.pods().items() if name in SERVERS for one in pod["status"]["containerStatuses"])


def has_its_secret(release: Release) -> None:
    equal(release.ask("GET", "secret/data/shop")["data"]["data"], {"password": "first"}, "the first secret")


def first_secret(release: Release) -> None:
    # Kubernetes then refuses every pod that is not hardened.
    run("kubectl", "label", "namespace", release.name, "pod-security.kubernetes.io/enforce=restricted")
    began = time.monotonic()
    notes = release.helm()
    release.connect()
    release.ask("POST", "secret/data/shop", {"data": {"password": "first"}})
    has_its_secret(release)
    print(f"from `helm install` to the first secret: {time.monotonic() - began:.1f} s")
    release.until_whole(3)
    commands = [line for line in notes.splitlines() if line.startswith("  kubectl")]
    [recovery] = [line for line in commands if "recover-root" in line]
    run("bash", "-euo", "pipefail", "-c", "\n".join(line for line in commands if line != recovery))
    equal(release.ask("GET", "secret/data/hello")["data"]["data"], {"to": "world"}, "what the commands of the notes write")
    key = release.find("secret/conclave-seal")["data"]["key"]
    any_token = re.compile(rf"\b{release.token.partition('.')[0]}\.[\w-]{{20,}}")
    check(bool(any_token.match(release.token)), "this test knows what tokens look like")
    for text in [run("helm", "get", "all", "conclave", "-n", release.name), *map(release.log, SERVERS)]:
        check(len(text) > 100 and key not in text and not any_token.search(text), f"no key and no token in: {text}")
    for accessor in release.ask("LIST", "auth/token/accessors")["data"]["keys"]:
        check("root" not in release.ask("POST", "auth/token/lookup-accessor", {"accessor": accessor})["data"]["policies"], "no root token is left")
    check(bool(any_token.search(run("bash", "-c", recovery))), "the notes' command for a locked-out owner prints a token")
    stranger = {"role": "admin", "jwt": release.kubectl("create", "token", "default", "--audience=conclave").strip()}
    equal(release.request("POST", "auth/kubernetes/login", stranger)[0], 403, "another service account as the administrator")
    until(lambda: any(".snap" in release.output(pod, "ls", "/conclave/data/backups") for pod in SERVERS), "a backup is made")
    check("secret/data/hello" in release.output("conclave-0", "cat", "/conclave/data/audit/audit.log"), "requests are audited")


def restarted_and_scaled(release: Release) -> None:
    key = release.find("secret/conclave-seal")
    with release.working_client("the leader's pod is deleted"):
        leader = next(one for one in release.ask("GET", "sys/storage/raft/configuration")["data"]["config"]["servers"] if one["leader"])
        release.kubectl("delete", "pod", leader["node_id"])
        release.until_whole(3)
    with release.working_client("a rolling upgrade"):
        release.helm("--wait", image={"tag": "next"})
        release.kubectl("rollout", "status", "statefulset/conclave")
        equal({release.pods()[pod]["spec"]["containers"][0]["image"] for pod in SERVERS}, {"conclave:next"}, "the pods' image")
    with release.working_client("3 to 5 to 3 nodes"):
        for count in (5, 3):
            release.helm(replicas=count)
            release.until_whole(count)
    equal(release.find("secret/conclave-seal"), key, "the seal key after upgrades")
    equal(restarts(release), 0, "restarts of containers")


def options(release: Release) -> None:
    release.ask("POST", "sys/policies/acl/sync", {"policy": 'path "secret/data/shop" { capabilities = ["read"] }'})
    # The CSI provider is root.
    run("kubectl", "label", "namespace", release.name, "pod-security.kubernetes.io/enforce-")
    release.helm(csi={"enabled": True}, sync={"enabled": True, "secrets": [{"namespace": "default", "name": "shop", "path": "secret/shop"}]})
    until(lambda: attempt("kubectl", "get", "secret/shop", "-o=jsonpath={.data.password}").stdout == "Zmlyc3Q=", "the sync writes its Secret")
    # `in_kubernetes.py` plays the driver.
    until(Path("/etc/kubernetes/secrets-store-csi-providers/conclave.sock").is_socket, "the CSI provider listens where the driver looks")


def an_application_and_a_full_stop(release: Release) -> None:
    with Namespace("prod") as prod:
        type_in(release, block("kubernetes.md", "create token") + block("kubernetes.md", "role/shop") + block("kubernetes.md", "sidecar.yaml"))
        until(lambda: "the password has 5 characters" in prod.log("shop-0"), "the application gets its secret")
        release.stop()
        prod.kubectl("delete", "pod", "shop-0")
        until(lambda: "the password has 5 characters" in prod.log("shop-0"), "it starts anew while all servers are down")
        release.start()
        release.until_whole(3)
        has_its_secret(release)
        release.ask("POST", "secret/data/shop", {"data": {"password": "second"}})
        until(lambda: "second" in prod.output("shop-0", "cat", "/secrets/app.env"), "and follows a change when they are back")


def uninstalled(release: Release) -> None:
    key = release.find("secret/conclave-seal")
    run("helm", "uninstall", "conclave", "-n", release.name, "--cascade=foreground", "--wait")
    release.kubectl("delete", "secret/conclave-seal")
    refused = attempt("helm", "install", "conclave", CHART, "-n", release.name)
    check(refused.returncode != 0 and "Restore the Secret" in release.log("job/conclave-hook"), f"an install after the key was lost: {refused}")
    equal(release.find("secret/conclave-seal"), None, "a new key")
    run("helm", "uninstall", "conclave", "-n", release.name)
    apply({**key, "metadata": {"name": "conclave-seal"}}, namespace=release.name)
    # As tools do it that only render the chart.
    release.kubectl("delete", "job/conclave-hook", "--ignore-not-found")
    release.kubectl("apply", "-f-", stdin=run("helm", "template", "conclave", CHART, "-n", release.name))
    release.kubectl("wait", "--for=condition=Complete", "job/conclave-hook", "--timeout=240s")
    equal(release.find("secret/conclave-seal")["data"], key["data"], "the key")
    release.connect()
    equal(release.ask("GET", "secret/data/hello")["data"]["data"], {"to": "world"}, "a secret from before the uninstall")


def serving() -> None:
    with Release("conclave") as release:
        first_secret(release)
        restarted_and_scaled(release)
        options(release)
        an_application_and_a_full_stop(release)
        uninstalled(release)


def install() -> None:
    with Release("install") as release:
        first_secret(release)


def give_certificate(release: Release) -> ssl.SSLContext:
    """Of a new authority, and without the names of pods. Returns what trusts it."""
    folder = STATE / "given"
    folder.mkdir(exist_ok=True)
    authority = certificates.authority(folder)
    files = certificates.issued(folder, "/CN=secrets", f"subjectAltName=DNS:conclave.{release.name}.svc")
    fields = {name: Path(path).read_text() for name, path in zip(("tls.crt", "tls.key"), files, strict=True)}
    apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "secrets-tls"}, "stringData": fields}, namespace=release.name)
    return ssl.create_default_context(cafile=authority)


def fitting() -> None:
    values = {}
    for word in ("existingSecret", "ingress:", "limits:", "extraContainers"):
        values |= yaml.safe_load(block("kubernetes-fitting.md", word))
    first = [{"path": "secret/data/shop", "data": {"data": {"password": "first"}}},
             {"path": "sys/policies/acl/sync", "data": {"policy": 'path "secret/data/shop" { capabilities = ["read"] }'}}]
    sync = {"enabled": True, "secrets": [{"namespace": "fitting", "name": "shop", "path": "secret/shop"}]}
    with Release("fitting", **values, initialize=first, sync=sync, storage={"size": "1024Mi"}) as release:
        release.kubectl("create", "quota", "all", "--hard=limits.memory=8Gi,limits.cpu=10")
        trusting = give_certificate(release)
        release.helm()
        release.connect(trusting)
        release.until_whole(3)
        equal(":" in release.pods()["conclave-0"]["status"]["podIP"], IS_IPV6, "the pods have IPv6")
        has_its_secret(release)
        until(lambda: release.find("secret/shop"), "the sync reaches the cluster beside the given certificate")
        until(lambda: any("secret/data/shop" in release.kubectl("logs", pod, "-c", "audit") for pod in SERVERS), "the sidecar prints the audit log")
        release.kubectl("exec", "conclave-0", "--", "conclave", "operator", "recover-root", "-config=/conclave/config")

        pods = [release.pods()[pod] for pod in SERVERS]
        release.tls = give_certificate(release)
        # A change of a pod makes the kubelet look at its Secrets now, instead of within a minute.
        release.kubectl("annotate", "pods", *SERVERS, "renewed=yes")
        until(lambda: all(release.request("GET", "secret/data/shop")[0] == 200 for _ in range(40)), "all pods have the renewed certificate")
        release.helm()
        refused = attempt("helm", "upgrade", "conclave", CHART, "-n", release.name, "--reuse-values", "--set=storage.size=2Gi")
        check(refused.returncode != 0 and "--cascade=orphan" in refused.stderr, f"another size says what to do: {refused}")
        for override in ("nameOverride", "fullnameOverride"):
            refused = attempt("helm", "upgrade", "conclave", CHART, "-n", release.name, "--reuse-values", f"--set={override}=other")
            check(refused.returncode != 0 and "an empty cluster" in refused.stderr, f"another {override} is refused: {refused}")
        with release.working_client("the StatefulSet is replaced for larger volumes"):
            type_in(release, block("kubernetes-fitting.md", "--cascade=orphan"))
            release.helm("--wait", storage={"size": "2Gi"})
        equal([release.pods()[pod]["metadata"]["uid"] for pod in SERVERS], [pod["metadata"]["uid"] for pod in pods], "the pods")
        equal(restarts(release), 0, "restarts of containers")
        release.helm(replicas=1)
        release.until_whole(1)


def non_voters() -> None:
    run("kubectl", "label", "nodes", "--all", "--overwrite", "topology.kubernetes.io/zone=east")
    with Release("non-voters", replicas=1, zones=["east"]) as release:

        def members() -> dict[str, tuple[str, str]]:
            return {one["id"]: (one["zone"], one["suffrage"]) for one in release.ask("GET", "sys/cluster/members")["data"]["members"]}

        pod, first = "conclave-non-voter-0", {"conclave-0": ("east", "voter")}
        release.helm()
        release.connect()
        release.helm("--wait", nonVoters={"replicas": 1, "zones": ["east"]})
        until(lambda: members() == first | {pod: ("east", "non-voter")}, "the new pod is a non-voter in its zone")
        release.ask("POST", "sys/storage/raft/promote", {"server_id": pod})
        shrunk = attempt("helm", "upgrade", "conclave", CHART, "-n", release.name, "--reuse-values", "--set=nonVoters.replicas=0")
        check(shrunk.returncode != 0 and "has a vote now" in release.log("job/conclave-hook"), "the hook keeps a pod that votes")
        release.ask("POST", "sys/storage/raft/demote", {"server_id": pod})
        with release.working_client("the non-voter goes"):
            release.helm(nonVoters={"replicas": 0})
        equal(members(), first, "the members afterwards")


def cut(match: str) -> None:
    """Drops what matches between pods, in place of what was dropped before."""
    rule = f"{match} tcp dport {{ 8200, 8201 }} drop" if match else ""
    run("nft", "-f-", stdin=f"table bridge cut\nflush table bridge cut\ntable bridge cut {{\nchain cut {{\ntype filter hook forward priority 0\n{rule}\n}}\n}}\n")


def keep_waiting(release: Release, pods: list[str], saying: str, seconds: float) -> None:
    def waits(pod: str) -> bool:
        status = release.status_of(pod)
        check(not status.get("initialized"), f"{pod} has no cluster: {status}")
        return saying in json.dumps(status.get("reasons"))

    until(lambda: all(map(waits, pods)), f"{pods} say that they wait, with {saying!r}")
    time.sleep(seconds)
    check(all(waits(pod) and saying in release.log(pod) for pod in pods), f"{pods} still wait, and their logs say {saying!r}")
    equal(release.ready() & set(pods), set(), "waiting pods that are ready")


def a_partition_at_the_first_start(release: Release) -> None:
    cut("ether type ip")
    release.helm()
    until(lambda: all(map(release.status_of, SERVERS)), "the pods run")
    # The founder is with the majority, and that is not enough.
    last = release.pods()["conclave-2"]["status"]["podIP"]
    others = ", ".join(f"{last} . {address}, {address} . {last}" for address in (release.pods()[pod]["status"]["podIP"] for pod in SERVERS[:2]))
    cut(f"ip saddr . ip daddr {{ {others} }}")
    keep_waiting(release, ["conclave-0"], "conclave-2", 15)
    check(not any(release.status_of(pod)["initialized"] for pod in SERVERS) and not release.find("configmap/conclave-cluster"), "nothing is founded")
    cut("")
    release.connect()
    release.until_whole(3)


def empty(release: Release, pods: list[str]) -> None:
    release.stop()
    for pod in pods:
        for path in (VOLUMES / release.find(f"pvc/data-{pod}")["spec"]["volumeName"]).iterdir():
            shutil.rmtree(path)
    release.start()


def losses() -> None:
    with Release("losses", initialize=[{"path": "secret/data/shop", "data": {"data": {"password": "first"}}}]) as release:
        a_partition_at_the_first_start(release)
        mark: dict[str, Any] = release.find("configmap/conclave-cluster")["data"]
        with release.working_client("the founder's volume is replaced by an empty one"):
            release.kubectl("delete", "pvc/data-conclave-0", "pod/conclave-0")
            release.until_whole(3)

        empty(release, SERVERS[:2])
        keep_waiting(release, SERVERS[:2], "operator recover", WATCHED_S)
        equal(restarts(release), 0, "restarts without a majority")
        refused = attempt("helm", "upgrade", "conclave", CHART, "-n", release.name, "--reuse-values", "--set=replicas=1")
        check(refused.returncode != 0 and "No member was removed" in release.log("job/conclave-hook"), f"scaling down now: {refused}")
        release.stop()
        pod = yaml.safe_load(block("kubernetes.md", "name: recover"))
        apply(pod, namespace=release.name)
        until(lambda: release.pods()["recover"]["status"]["phase"] in ("Succeeded", "Failed"), "the recovery ends")
        equal(release.pods()["recover"]["status"]["phase"], "Succeeded", "the recovery")
        release.start()
        release.until_whole(3)
        release.ask("POST", "secret/data/saved", {"data": {"in": "the backup"}})
        release.kubectl("exec", "conclave-0", "--", "env", f"VAULT_TOKEN={release.token}", "conclave", "operator", "snapshot", "save", "/tmp/backup.snap")
        release.kubectl("cp", "conclave-0:/tmp/backup.snap", "/run/backup.snap")

        empty(release, SERVERS)
        keep_waiting(release, ["conclave-0"], "snapshot", 15)
        check(not any(release.status_of(pod)["initialized"] for pod in SERVERS), "three empty nodes found no second cluster")
        equal(release.find("configmap/conclave-cluster")["data"], mark, "the mark")
        type_in(release, block("kubernetes.md", "snapshot restore").replace(" backup.snap", " /run/backup.snap"))
        release.connect()
        equal(release.ask("GET", "secret/data/saved")["data"]["data"], {"in": "the backup"}, "a secret of the backup")
        release.until_whole(3)

        # As after a restore of another namespace's backup.
        release.ask("POST", "auth/kubernetes/role/admin", {"bound_service_account_namespaces": "elsewhere"})
        type_in(release, block("kubernetes.md", "recover-root"))
        release.connect()


SCENARIOS = {scenario.__name__: scenario for scenario in (install, serving, fitting, non_voters, losses, image, compose)}


def main() -> None:
    names = [name for name in sys.argv[1:] if name != "ipv6"]
    check(bool(names) and set(names) <= SCENARIOS.keys(), f"name some of: {', '.join(SCENARIOS)}")
    if why := lack():
        print(f"SKIPPED: {why}")
        return

    def work() -> None:
        for name in names:
            SCENARIOS[name]()

    within_kubernetes(Path(os.environ["CONCLAVE"]), work)


if __name__ == "__main__":
    main()
