"""What can be said of the image, the chart and the Compose example without running a container. `in_pods.py` runs them."""

import hashlib
import io
import json
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
from pathlib import Path
from typing import Any

import yaml
from basics import check, equal
from kubernetes_node import INSTALLED, ROOT, attempt, run

CHART = ROOT / "deploy/helm/conclave"
PROGRAM = os.environ["CONCLAVE"]
VERSION = run(PROGRAM, "version").split()[1].removeprefix("v").split("+")[0]
IMAGE = f"conclave:{VERSION}"


def the_image(folder: Path) -> None:
    builds = [subprocess.Popen([ROOT / "deploy/image/build", "--compression=0", PROGRAM, folder / name], umask=mask)
              for name, mask in (("one", 0o22), ("two", 0o77))]
    equal([build.wait() for build in builds], [0, 0], "the builds")
    check((folder / "one").read_bytes() == (folder / "two").read_bytes(), "two builds give the same bytes")
    with tarfile.open(folder / "one") as archive:
        def blob(descriptor: dict[str, Any]) -> bytes:
            content = archive.extractfile(f"blobs/{descriptor['digest'].replace(':', '/')}").read()
            equal((f"sha256:{hashlib.sha256(content).hexdigest()}", len(content)), (descriptor["digest"], descriptor["size"]), "a blob")
            return content

        manifest = json.loads(blob(json.load(archive.extractfile("index.json"))["manifests"][0]))
        config, layers = json.loads(blob(manifest["config"]))["config"], [blob(layer) for layer in manifest["layers"]]
        for_docker = json.load(archive.extractfile("manifest.json"))[0]
        check(for_docker["RepoTags"] == [IMAGE] and {for_docker["Config"], *for_docker["Layers"]} <= set(archive.getnames()), str(for_docker))
    equal((config["User"], config["Entrypoint"], config["Cmd"]), ("100:1000", ["docker-entrypoint.sh"], ["server", "-dev"]), "how it starts")
    check(len(layers[0]) < 10_000_000, "beside the program there is little")
    entries, root = {}, folder / "root"
    root.mkdir()
    for layer in layers:
        with tarfile.open(fileobj=io.BytesIO(layer)) as files:
            entries |= {entry.name: entry for entry in files}
        subprocess.run(["tar", "-xz", "--no-same-owner", "-C", root], input=layer, check=True)
    for name in ("conclave", "vault", "bao", "sh", "cp", "sed", "grep", "sleep", "pidof", "base64"):
        check((root / "bin" / name).resolve() in (root / "bin/conclave", root / "bin/busybox"), f"the image has {name}")
    for name in ("conclave", "vault", "openbao"):
        equal({entries[path].uid for path in (f"{name}/config", f"{name}/file", f"{name}/logs", f"home/{name}")}, {100}, f"the owner of /{name}")
    equal([name for name, entry in entries.items() if entry.mode & 0o6002 and not entry.issym()], ["tmp"], "what is setuid, or anybody may write")
    equal(entries["bin/conclave"].uid, 0, "the program's owner")
    check((root / "etc/ssl/certs/ca-certificates.crt").read_text().count("BEGIN CERTIFICATE") > 50, "public authorities are trusted")
    packages = {path.name for path in (root / "var/lib/dpkg/status.d").iterdir()}
    check({"libc6", "dumb-init"} < packages and all(f"usr/share/doc/{name}/copyright" in entries for name in packages), f"licences of {packages}")
    libraries = (root / "usr/share/doc/conclave/libraries").read_text()
    check(all(word in libraries for word in ("\nopenraft ", "\npreact ", "Apache License")), "the licences of the program's libraries")
    loader = (next(root.rglob("ld-linux*")), "--library-path", next(root.rglob("libc.so.6")).parent)
    found = re.findall(r"=> (\S+)", run(*loader, "--list", root / "bin/conclave"))
    check(len(found) > 1 and all(path.startswith(str(root)) for path in found), f"the image has all libraries: {found}")
    equal(run(*loader, root / "bin/conclave", "version"), run(PROGRAM, "version"), "the program in the image")
    refused = attempt(ROOT / "deploy/image/build", "/bin/true", folder / "three")
    check("is not the program conclave" in refused.stderr and not (folder / "three").exists(), f"another program: {refused}")


def template(values: dict[str, Any], *flags: str, chart: Path = CHART) -> subprocess.CompletedProcess[str]:
    return attempt("helm", "template", "conclave", chart, "--namespace=own", "--values=-", *flags, stdin=json.dumps(values))


def rendered(values: dict[str, Any], *flags: str, chart: Path = CHART) -> dict[str, Any]:
    done = template(values, *flags, chart=chart)
    check(done.returncode == 0, f"{values}: {done.stderr}")
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in yaml.safe_load_all(done.stdout) if one}


def pod_of(objects: dict[str, Any], name: str = "StatefulSet/conclave") -> dict[str, Any]:
    return objects[name]["spec"]["template"]


def variables(objects: dict[str, Any], name: str = "StatefulSet/conclave") -> dict[str, str]:
    return {one["name"]: one.get("value") for one in pod_of(objects, name)["spec"]["containers"][0]["env"]}


def the_chart() -> None:
    run("helm", "lint", "--strict", CHART)
    plain = rendered({})
    check(plain == rendered({}) and not any(name.startswith("Secret/") for name in plain), "rendering draws no key")
    check({"PodDisruptionBudget/conclave", "NetworkPolicy/conclave"} < plain.keys() and "ConfigMap/conclave-cluster" not in plain, str(plain.keys()))
    equal(pod_of(plain)["spec"]["containers"][0]["image"], IMAGE, "the chart's image")
    equal(pod_of(rendered({"replicas": 5})), pod_of(plain), "scaling restarts no pod")
    check(pod_of(rendered({"extraConfig": 'cluster_name = "a"'})) != pod_of(plain), "another configuration does")
    kms = 'seal "transit" {}'
    for seal, drawn, has_key in (({}, "conclave-seal", True), ({"existingSecret": "mine"}, "", True), ({"kms": kms}, "", False),
                                 ({"kms": kms, "keepKey": True}, "conclave-seal", True)):
        objects = rendered({"seal": seal})
        equal((variables(objects, "Job/conclave-hook")["SEAL_SECRET"], "CONCLAVE_SEAL_KEY_FILE" in variables(objects)), (drawn, has_key), str(seal))
        equal("secrets" in json.dumps(objects["Role/conclave-hook"]), bool(drawn), f"the hook's rights with {seal}")
    equal(variables(rendered({"backup": {"s3": {"bucket": "b", "region": "r"}}}))["CONCLAVE_BACKUP_STORAGE_TYPE"], "aws-s3", "backups to a bucket")
    watched = rendered({"monitoring": {"tokenSecret": "metrics"}}, "--api-versions=monitoring.coreos.com/v1")
    equal(watched["PrometheusRule/conclave"]["spec"], yaml.safe_load((ROOT / "deploy/monitoring/rules.yml").read_text()), "the chart's copy of the rules")
    check("ServiceMonitor/conclave" in watched and "PrometheusRule/conclave" not in plain, "monitoring needs the operator")
    for values, why in (({"replicas": 2}, "replicas"), ({"replica": 3}, "replica"), ({"seal": {"key": "secret"}}, "key"),
                        ({"seal": {"kms": "awskms"}}, "kms"), ({"backup": {"interval": "daily"}}, "interval"), ({"image": {"tag": 0.3}}, "tag"),
                        ({"audit": {"enabled": "false"}}, "enabled"), ({"initialize": [{"data": {}}]}, "path"), ({"sync": {"enabled": True}}, "sync.secrets"),
                        ({"ingress": {"enabled": True}}, "ingress.hosts"), ({"fullnameOverride": "a.b"}, "fullnameOverride"),
                        ({"backup": {"existingClaim": "a", "s3": {"bucket": "b"}}}, "only one"), ({"backup": {"s3": {"bucket": "b"}}}, "region")):
        refused = template(values)
        check(refused.returncode != 0 and why in refused.stderr.partition("Error")[2], f"{values} is refused: {refused.stderr}")


def the_chart_fits_in() -> None:
    values = {
        "fullnameOverride": "vault", "commonLabels": {"team": 7}, "podLabels": {"inject": True, "app.kubernetes.io/name": "other"},
        "podAnnotations": {"a": "b"}, "hook": {"podLabels": {"inject": False}}, "image": {"tag": 20261229},
        "resources": {"limits": {"memory": "1Gi"}}, "csi": {"enabled": True, "requestTokens": True, "resources": {"limits": {"memory": "9Mi"}}},
        "sync": {"enabled": True, "secrets": [{"namespace": "a", "name": "b", "path": "c"}]}, "tls": {"existingSecret": "mine"},
        "ingress": {"enabled": True, "hosts": ["a.example"]}, "service": {"type": "LoadBalancer", "loadBalancerSourceRanges": ["fd00::/8"]},
    }
    objects = rendered(values)
    equal([name for name, one in objects.items() if "vault" not in name or one["metadata"]["labels"]["team"] != "7"], [], "names and labels")
    for name, inject, memory in (("StatefulSet/vault", "true", "1Gi"), ("Job/vault-hook", "false", "256Mi"),
                                 ("Deployment/vault-sync", "true", "256Mi"), ("DaemonSet/vault-csi", "true", "9Mi")):
        metadata, [container] = pod_of(objects, name)["metadata"], pod_of(objects, name)["spec"]["containers"]
        equal([metadata["labels"][label] for label in ("team", "inject", "app.kubernetes.io/name")], ["7", inject, "conclave"], name)
        equal((metadata["annotations"]["a"], container["image"], container["resources"]["limits"]), ("b", "conclave:20261229", {"memory": memory}), name)
    equal(objects["Service/vault"]["spec"]["loadBalancerSourceRanges"], ["fd00::/8"], "who may reach the load balancer")
    equal(objects["NetworkPolicy/vault"]["spec"]["ingress"][1]["ports"], [{"port": 8200}, {"port": 8443}], "the ports for clients")
    for given, own, found in ((8200, 8202, objects), (443, 8200, rendered(values, "--set=tls.port=443"))):
        equal({port["targetPort"]: port["port"] for port in found["Service/vault"]["spec"]["ports"]}, {"https": own, "https-clients": given}, "ports")
        equal(variables(found, "DaemonSet/vault-csi")["CONCLAVE_ADDR"], f"https://vault.own.svc:{own}", "the address for the cluster's CA")
        [route] = found["Ingress/vault"]["spec"]["rules"][0]["http"]["paths"]
        equal(route["backend"]["service"], {"name": "vault", "port": {"number": given}}, "where the Ingress leads")
    # `helm upgrade --reuse-values` from an earlier chart lacks these.
    later = ("nameOverride", "fullnameOverride", "commonLabels", "tls", "ingress", "trustedProxies", "hook", "extraContainers")
    equal(rendered(dict.fromkeys([*later, "zones", "nonVoters"])), rendered({}), "the chart without its later values")


def the_chart_in_zones() -> None:
    second, required = "StatefulSet/conclave-non-voter", "requiredDuringSchedulingIgnoredDuringExecution"
    pools = [{"key": "pool", "operator": "In", "values": [pool]} for pool in ("old", "new")]
    affinity = {"nodeAffinity": {required: {"nodeSelectorTerms": [{"matchExpressions": [pool]} for pool in pools]}}}
    values = {"zones": ["a", "b", "no"], "nonVoters": {"replicas": 2, "zones": [1]}, "affinity": affinity}
    objects = rendered(values, "--kube-version=1.35.0")
    for name, zones in (("StatefulSet/conclave", ["a", "b", "no"]), (second, ["1"])):
        in_zones = {"key": "topology.kubernetes.io/zone", "operator": "In", "values": zones}
        terms = pod_of(objects, name)["spec"]["affinity"]["nodeAffinity"][required]["nodeSelectorTerms"]
        equal(terms, [{"matchExpressions": [pool, in_zones]} for pool in pools], f"the machines of {name}")
    equal([variables(objects, second)[name] for name in ("CONCLAVE_ZONE", "CONCLAVE_NON_VOTER")], ["1", "true"], "a non-voter's settings")
    equal(objects["ConfigMap/conclave-config"]["data"]["formation.hcl"].count("retry_join"), 5, "the pods that an empty one asks")
    check("CONCLAVE_NON_VOTER" not in variables(objects), "the first set votes")
    equal(pod_of(rendered({"nonVoters": {"replicas": 1}})), pod_of(rendered({})), "non-voters restart no voter")
    check("needs Kubernetes 1.35" in template(values, "--kube-version=1.34.3").stderr, "pods that would not know their zones are refused")
    check("42 characters" in template({"fullnameOverride": "x" * 43, "nonVoters": {"replicas": 1}}).stderr, "so is a name that is too long")


def the_chart_as_a_dependency(parent: Path) -> None:
    shutil.copytree(CHART, parent / "charts/conclave", symlinks=True)
    dependencies = [{"name": "conclave", "version": VERSION, "alias": name, "condition": f"{name}.enabled"} for name in ("one", "two", "off")]
    (parent / "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": "platform", "version": "1.0.0", "dependencies": dependencies}))
    values = {"global": {"a": "b"}, "one": {"enabled": True}, "two": {"nameOverride": "two"}, "off": {"enabled": False, "nameOverride": "off"}}
    objects = rendered(values, chart=parent)
    selected = {name: one["spec"]["selector"]["matchLabels"]["app.kubernetes.io/name"] for name, one in objects.items() if "StatefulSet" in name}
    equal(selected, {"StatefulSet/conclave": "conclave", "StatefulSet/conclave-two": "two"}, "the clusters of a parent chart")


def the_examples() -> None:
    services = json.loads(run("docker-compose", "-f", ROOT / "deploy/compose/compose.yaml", "config", "--format=json"))["services"]
    equal({name for name, service in services.items() if service["image"] != IMAGE}, {"app"}, "services of another image")
    for name, service in services.items():
        check(all(Path(mount["source"]).exists() for mount in service["volumes"] if mount["type"] == "bind"), f"the files of {name}")
    check(Path(services["keys"]["build"]["context"], services["keys"]["build"]["dockerfile"]).exists(), "Compose can build the image")
    for path in (ROOT / "deploy/kubernetes").iterdir():
        equal(re.findall(r"image: (conclave\S*)", path.read_text()), [IMAGE], f"the image of {path.name}")


with tempfile.TemporaryDirectory() as scratch:
    the_image(Path(scratch))
if (INSTALLED / "helm/wanted").exists():
    the_chart()
    the_chart_fits_in()
    the_chart_in_zones()
    with tempfile.TemporaryDirectory() as scratch:
        the_chart_as_a_dependency(Path(scratch))
    the_examples()
else:
    print("SKIPPED: `make setup` installs Helm and Compose from conda-forge, and has not done so here")
