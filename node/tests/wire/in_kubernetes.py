"""Secrets for pods, with a real API server of Kubernetes: as its own Secrets, and as volumes of the Secrets Store CSI driver.

In the end it kills all nodes, so it needs a cluster of its own.
"""

import base64
import json
import os
import signal
import subprocess
import tempfile

import grpc

from csi_driver import call_mount, connect, fields
from kubernetes_server import PROGRAMS, Kubernetes
from wire import CA_CERT, NODES, bao, bao_write, check, equal, eventually, request

FOLDER = tempfile.mkdtemp(prefix="conclave-in-kubernetes-")
ROOT = os.path.join(os.path.dirname(__file__), "..", "..", "..")


def prepare(kubernetes):
    for account in ("conclave-sync", "shop", "stranger"):
        kubernetes.run("create", "serviceaccount", account)
    kubernetes.run("create", "deployment", "shop", "--image=shop")
    kubernetes.run("rollout", "pause", "deployment/shop")
    pods = {"selector": {"matchLabels": {"app": "db"}}, "updateStrategy": {"type": "OnDelete"},
            "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "db", "image": "db"}]}}}
    kubernetes.run("apply", "-f", "-", stdin=json.dumps({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": pods}))
    # What the documentation gives the agent must be enough.
    kubernetes.run("apply", "-f", os.path.join(ROOT, "deploy/kubernetes/sync.yaml"))
    kubernetes.run("apply", "-f", os.path.join(ROOT, "deploy/kubernetes/csi.yaml"))
    write(password="first", port=5432)
    bao(NODES[0], "write", "sys/policies/acl/shop", 'policy=path "secret/data/shop" { capabilities = ["read"] }\n'
        'path "sys/events/subscribe/*" { capabilities = ["read"] }')
    bao(NODES[0], "auth", "enable", "kubernetes")
    with open(kubernetes.ca_cert, encoding="utf-8") as file:
        bao_write(NODES[0], "auth/kubernetes/config", {"kubernetes_host": kubernetes.host, "kubernetes_ca_cert": file.read(), "token_reviewer_jwt": "admin-token"})
    bao_write(NODES[0], "auth/kubernetes/role/shop", {"bound_service_account_names": "shop,conclave-sync", "bound_service_account_namespaces": "default",
                                                      "audience": "vault", "token_policies": "shop", "token_ttl": "1h"})


def write(**fields):
    equal(request(NODES[0]["api_addr"], "POST", "/v1/secret/data/shop", {"data": fields}).status, 200, "write")


def start(*arguments):
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("BAO_", "VAULT_", "CONCLAVE_"))}
    variables.update(HOME=FOLDER, VAULT_CACERT=CA_CERT or "", VAULT_ADDR=",".join(node["api_addr"] for node in NODES))
    with open(f"{FOLDER}/log", "ab") as log:
        return subprocess.Popen([os.environ["CONCLAVE"], "agent", *arguments], env=variables, stdout=log, stderr=log)


def log():
    with open(f"{FOLDER}/log", encoding="utf-8") as file:
        return file.read()


def as_secrets(kubernetes):
    for name, token in (("login", kubernetes.token("conclave-sync")), ("api", kubernetes.token("conclave-sync", "https://kubernetes.default.svc"))):
        with open(f"{FOLDER}/{name}", "w", encoding="utf-8") as file:
            file.write(token)
    with open(f"{FOLDER}/sync.hcl", "w", encoding="utf-8") as file:
        file.write(f"""
auto_auth {{
  method "kubernetes" {{ config = {{ role = "shop", token_path = "{FOLDER}/login" }} }}
}}
kubernetes {{
  host = "{kubernetes.host}"
  ca_cert = "{kubernetes.ca_cert}"
  token_path = "{FOLDER}/api"
}}
kubernetes_secret "shop" {{
  path  = "secret/shop"
  owner = "deployment/shop"
  restart = ["deployment/shop", "statefulset/db"]
  data  = {{ url = "postgres://shop:{{{{ with secret \\"secret/shop\\" }}}}{{{{ .Data.data.password }}}}{{{{ end }}}}@db" }}
}}
kubernetes_secret "late" {{ namespace = "late", path = "secret/shop" }}
kubernetes_secret "others" {{ path = "secret/shop" }}
""")
    kubernetes.run("create", "secret", "generic", "others", "--from-literal=a=b")
    agent = start("kubernetes-sync", f"-config={FOLDER}/sync.hcl")

    def data():
        found = kubernetes.secret("shop")
        return {key: base64.b64decode(value).decode() for key, value in found["data"].items()} if found else None

    try:
        expected = {"password": "first", "port": "5432", "url": "postgres://shop:first@db"}
        eventually(lambda: data() == expected or agent.poll() is not None, f"the Secret is there: {data()} {log()}")
        made = kubernetes.secret("shop")["metadata"]
        equal([owner["name"] for owner in made["ownerReferences"]], ["shop"], "the owner")
        write(password="second", port=5432)
        eventually(lambda: data()["url"] == "postgres://shop:second@db", "a change is in the Secret")
        changed = kubernetes.secret("shop")["metadata"]["resourceVersion"]
        request(NODES[0]["api_addr"], "POST", "/v1/secret/metadata/shop", {"custom_metadata": {"a": "b"}})
        write(password="second", port=5432)
        check(kubernetes.secret("others")["data"].keys() == {"a"} and "is not the agent's" in log(), "a Secret of somebody else is left alone")
        equal(kubernetes.secret("shop")["metadata"]["resourceVersion"], changed, "what has not changed is not written")
        what_kubernetes_will_not_do(kubernetes, data)
        kubernetes.run("create", "clusterrolebinding", "anywhere", "--clusterrole=cluster-admin", "--serviceaccount=default:conclave-sync")
        eventually(lambda: "(status 404)" in log(), "a write to a missing namespace fails")
        check("Wrote the Secret late" not in log(), "and does not count")
        kubernetes.run("create", "namespace", "late")
        eventually(lambda: kubernetes.run("get", "secret", "late", "-n", "late"), "it is repeated until it holds")
    finally:
        agent.terminate()
        equal(agent.wait(30), 0, f"the agent's exit code: {log()}")


def what_kubernetes_will_not_do(kubernetes, data):
    def events(reason):
        return kubernetes.run("get", "events", f"--field-selector=reason={reason},involvedObject.name=shop", "-o=jsonpath={.items[*].message}")

    eventually(lambda: all(word in events("RestartDeferred") for word in ("paused", "OnDelete")), "pods that keep the old values are not reported")
    check("Restarted" not in log(), "the log claims a restart")

    refused = ["Logging:Level", "..data", "größe", "k" * 254]
    write(password="second", port=1, **{".env": "taken"}, **dict.fromkeys(refused, "x"))
    eventually(lambda: data()["port"] == "1", "keys that Kubernetes refuses hold back a change")
    equal(sorted(data()), [".env", "password", "port", "url"], "the keys")
    eventually(lambda: all(key in events("KeysLeftOut") for key in refused), "the keys that are left out are not named")
    write(password="second", port=5432)


def mount(channel, kubernetes, account, objects, further=()):
    """As the driver asks: the files by their paths, with mode and content; or the error."""
    tokens = {"vault": {"token": kubernetes.token(account), "expirationTimestamp": "2030-01-01T00:00:00Z"}}
    attributes = {"roleName": "shop", "objects": objects, "csi.storage.k8s.io/pod.namespace": "default",
                  "csi.storage.k8s.io/serviceAccount.name": account, "csi.storage.k8s.io/serviceAccount.tokens": json.dumps(tokens)}
    attributes.update(further)
    return call_mount(channel, attributes)


def as_volumes(kubernetes):
    with open(f"{FOLDER}/provider", "w", encoding="utf-8") as file:
        file.write(kubernetes.run("create", "token", "conclave-csi", "-n", "kube-system"))
    provider = start("kubernetes-csi", f"-endpoint={FOLDER}/conclave.sock", f"-cache={FOLDER}/cache", f"-kubernetes-host={kubernetes.host}",
                     f"-kubernetes-ca-cert={kubernetes.ca_cert}", f"-kubernetes-token-path={FOLDER}/provider")
    channel = connect(f"{FOLDER}/conclave.sock")
    password = "- objectName: db/password\n  secretPath: secret/data/shop\n  secretKey: password\n  filePermission: 0400\n"
    whole = "- objectName: all\n  secretPath: secret/data/shop\n"
    try:
        eventually(lambda: os.path.exists(f"{FOLDER}/conclave.sock") or provider.poll() is not None, f"the provider listens: {log()}")
        version = dict(fields(channel.unary_unary("/v1alpha1.CSIDriverProvider/Version")(b"", timeout=30)))
        equal(version[1], b"v1alpha1", "the version")
        found = mount(channel, kubernetes, "shop", password + whole)
        check(isinstance(found, dict), f"the files: {found}")
        equal(found["db/password"], (0o400, "second"), "a field")
        equal((found["all"][0], json.loads(found["all"][1])["data"]["data"]["port"]), (0o644, 5432), "a whole secret")
        check("is decimal" not in log(), "a warning of a correct mode")
        equal(mount(channel, kubernetes, "shop", password.replace("0400", "440"))["db/password"][0], 0o670, "a decimal mode")
        check("write 0440" in log(), "no warning of a decimal mode")
        for account, objects, why in (("stranger", password, "authorized"), ("shop", password.replace("shop", "none"), "none"),
                                      ("shop", password.replace("db/", "../"), "inside the volume"), ("shop", password.replace("password\n  f", "pasword\n  f"), "pasword")):
            refused = mount(channel, kubernetes, account, objects)
            check(isinstance(refused, grpc.RpcError) and why in refused.details(), f"{account}, {objects}: {refused}")
        bao(NODES[0], "lease", "revoke", "-prefix", "-sync", "auth/kubernetes/login")
        equal(mount(channel, kubernetes, "shop", password), {"db/password": (0o400, "second")}, "after the kept token was revoked")
        uid = kubernetes.run("run", "shop", "--image=shop", '--overrides={"spec": {"serviceAccountName": "shop"}}', "-o", "jsonpath={.metadata.uid}")
        no_token = {"audience": "vault", "csi.storage.k8s.io/serviceAccount.tokens": "", "csi.storage.k8s.io/pod.name": "shop", "csi.storage.k8s.io/pod.uid": uid}
        equal(mount(channel, kubernetes, "shop", password, no_token), {"db/password": (0o400, "second")}, "the driver passes no token")
        for node in NODES:
            os.kill(node["pid"], signal.SIGKILL)
        equal(mount(channel, kubernetes, "shop", password, {"csi.storage.k8s.io/pod.uid": "new"}), {"db/password": (0o400, "second")}, "a pod that starts while no node responds")
        equal(mount(channel, kubernetes, "stranger", password).code(), grpc.StatusCode.UNAVAILABLE, "somebody who had no files before")
    finally:
        provider.terminate()
        equal(provider.wait(30), 0, f"the provider's exit code: {log()}")


def main():
    if not all(PROGRAMS.values()):
        print("SKIPPED: `make test-all` installs Kubernetes from conda-forge, and has not done so here")
        return
    kubernetes = Kubernetes()
    prepare(kubernetes)
    as_secrets(kubernetes)
    as_volumes(kubernetes)


main()
