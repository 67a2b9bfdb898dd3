"""For each engine and each way of delivery, many refreshes without a change cause no restart. A real change still causes one.

Usage: steady_deliveries.py [kubernetes]. With `kubernetes`, the sync and the engines for Kubernetes and RabbitMQ take part.
Wherever a way can, it delivers whole responses, so that any field that changes by itself shows.
"""

import atexit
import json
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from agent_runs import ADDRESS, CONCLAVE, Run, put, write
from amazon import MAY_ALL, first_user, start_moto
from broker import RabbitMq
from csi_driver import call_mount, connect, pod_attributes
from databases import Redis
from gateways import Misbehaving
from kubernetes_server import PROGRAMS, Kubernetes
from signer import public_key, sign
from wire import CA_CERT, check, equal, eventually, free_port, request

REFRESHES = 5
PATIENCE_S = 120
STATIC = "database/static-creds/fixed"
READS = {"kv2": "secret/data/shop", "kv1": "kv1/shop", "user": "database/creds/app", "static": STATIC, "aws": "aws/creds/app",
         "identity": "identity/oidc/token/app", "transit": "transit/export/encryption-key/app", "totp": "totp/keys/app", "trust": "ssh/trust"}
WRITES = {"certificate": ("pki/issue/plain", {"common_name": "app"}), "leased": ("pki/issue/leased", {"common_name": "app"}),
          "ssh": ("ssh/issue/app", {"valid_principals": "app", "key_type": "ed25519"})}
STAY = "while kill -0 $PPID; do sleep 1; done"

# Returns what an application has from each source, with the number of its restarts. It lacks the sources that are not delivered yet.
Held = Callable[[], dict[str, Any]]


def post(path: str, body: object = None) -> Any:
    answer = request(ADDRESS, "POST", f"/v1/{path}", body or {})
    check(answer.status < 300, f"{path}: {answer.body!r}")
    return (answer.json or {}).get("data")


def add_engines() -> None:
    put("shop", password="first")
    for path, kind in (("kv1", "kv"), *((kind, kind) for kind in ("database", "aws", "transit", "totp", "pki", "ssh"))):
        post(f"sys/mounts/{path}", {"type": kind})
    post("kv1/shop", {"password": "first"})

    database = Redis()
    database.client(*database.keeper).acl_setuser("app", enabled=True, commands=["+@read", "+@connection"], keys=["*"])
    post("database/config/main", database.settings())
    post("database/roles/app", {"db_name": "main", "creation_statements": database.create, "default_ttl": "1h"})
    post("database/static-roles/fixed", {"db_name": "main", "username": "app", "rotation_period": "720h"})

    moto, url = start_moto()
    atexit.register(moto.kill)
    key = first_user(url, "admin")
    post("aws/config/root", {"region": "us-east-1", "iam_endpoint": url, "sts_endpoint": url, "access_key": key[0], "secret_key": key[1]})
    post("aws/roles/app", {"credential_type": "iam_user", "policy_document": json.dumps(MAY_ALL)})

    post("identity/oidc/key/app", {"algorithm": "ES256", "allowed_client_ids": "*"})
    post("identity/oidc/role/app", {"key": "app", "ttl": "1h"})
    post("transit/keys/app", {"exportable": True})
    WRITES["decrypted"] = ("transit/decrypt/app", {"ciphertext": post("transit/encrypt/app", {"plaintext": "YQ=="})["ciphertext"]})
    post("totp/keys/app", {"generate": True, "issuer": "shop", "account_name": "app"})
    post("pki/root/generate/internal", {"common_name": "root", "key_type": "ec", "ttl": "48h"})
    for role in ("plain", "leased"):
        post(f"pki/roles/{role}", {"allow_any_name": True, "key_type": "ec", "ttl": "1h", "generate_lease": role == "leased"})
    post("ssh/config/ca", {"key_type": "ed25519"})
    post("ssh/roles/app", {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*", "ttl": "1h"})


def add_further_engines(kubernetes: Kubernetes) -> None:
    for kind in ("rabbitmq", "kubernetes"):
        post(f"sys/mounts/{kind}", {"type": kind})
    post("rabbitmq/config/connection", RabbitMq().settings())
    post("rabbitmq/roles/app", {"tags": "management"})
    READS["rabbitmq"] = "rabbitmq/creds/app"

    kubernetes.run("create", "serviceaccount", "app")
    post("kubernetes/config", {"kubernetes_host": kubernetes.host, "kubernetes_ca_cert": Path(kubernetes.ca_cert).read_text(), "service_account_jwt": "admin-token"})
    post("kubernetes/roles/app", {"allowed_kubernetes_namespaces": "default", "service_account_name": "app", "token_default_ttl": "1h"})
    WRITES["kubernetes"] = ("kubernetes/creds/app", {"kubernetes_namespace": "default"})


def add_logins() -> dict[str, str]:
    """Returns the credentials of an AppRole."""
    rules = [f'path "{path}" {{ capabilities = ["read"] }}' for path in (*READS.values(), "sys/events/subscribe/*")]
    rules += [f'path "{path}" {{ capabilities = ["update"] }}' for path, _ in WRITES.values()]
    post("sys/policies/acl/app", {"policy": "\n".join(rules)})
    for method in ("approle", "jwt"):
        write(f"sys/auth/{method}", {"type": method})
    post("auth/jwt/config", {"jwt_validation_pubkeys": [public_key()]})
    post("auth/jwt/role/app", {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "vault", "token_policies": "app"})
    post("auth/approle/role/app", {"token_policies": "app", "role_id": "app"})
    return {"role_id": "app", "secret_id": post("auth/approle/role/app/secret-id")["secret_id"]}


def templates(part: str = "") -> dict[str, str]:
    """Each prints a whole response, or this part of it."""
    calls = {name: f"secret `{path}`" for name, path in READS.items()}
    for name, (path, fields) in WRITES.items():
        calls[name] = f"secret `{path}` " + " ".join(f"`{key}={value}`" for key, value in fields.items())
    calls |= {f"pem-{role}": f"pkiCert `pki/issue/{role}` `common_name=app`" for role in ("plain", "leased")}
    return {name: f"{{{{ ({call}){part} | toJSON }}}}" for name, call in calls.items()}


class Ways:
    def __init__(self) -> None:
        self.login = add_logins()
        self.gateway = Misbehaving(ADDRESS, CA_CERT, 0)
        self.runs: dict[str, Run] = {}
        self.starts: dict[str, Callable[[], None]] = {}
        self.held: dict[str, Held] = {}
        self.sources: dict[str, set[str]] = {}

    def start(self, name: str, words: list[str], config: dict[str, object] | None = None) -> Run:
        run = self.runs[name] = Run()
        variables = {"VAULT_ADDR": self.gateway.open(name)}
        if config:
            for file, text in self.login.items():
                (run.folder / file).write_text(text)
            files = {"role_id_file_path": "role_id", "secret_id_file_path": "secret_id", "remove_secret_id_file_after_reading": False}
            common = {"auto_auth": {"method": [{"type": "approle", "config": files}]}, "template_config": {"static_secret_render_interval": "1s"}}
            (run.folder / "agent.json").write_text(json.dumps(common | config))
            words = [*words, "-config=agent.json"]
        elif words[0] == "run":
            variables |= {f"CONCLAVE_{key.upper()}": value for key, value in self.login.items()}
        self.starts[name] = lambda: run.start([CONCLAVE, *words], variables)
        self.starts[name]()
        return run

    def add_templates(self) -> None:
        blocks = [{"contents": text, "destination": name, "command": f"cat {name} >> {name}.reloads"} for name, text in templates().items()]
        agent = self.start("template", ["agent"], {"template": blocks, "cache": {"persist": {"type": "file", "path": "cache"}}})
        self.sources["template"] = set(templates())
        self.held["template"] = lambda: {name: text for name in templates() if (text := agent.text(f"{name}.reloads"))}

    def add_exec(self) -> None:
        variables = {f"V{number}": {"contents": text} for number, text in enumerate(templates().values())}
        agent = self.start("exec", ["agent"], {"env_template": variables, "exec": {"command": ["sh", "-c", f"echo $$ >> starts; {STAY}"]}})
        self.sources["exec"] = {"static"}
        self.held["exec"] = lambda: {"static": agent.text("starts")} if agent.text("starts") else {}

    def add_runs(self) -> None:
        # `run` reads its secrets four times within their maximum age.
        for name, path in READS.items():
            words = ["run", f"-path={path.replace('secret/data/', 'secret/')}", "-watch", "-offline-max=4s", "--", "sh", "-c", f"echo $$ >> starts; {STAY}"]
            run = self.start(f"run {name}", words)
            self.sources[f"run {name}"] = {name}
            self.held[f"run {name}"] = lambda name=name, run=run: {name: run.text("starts")} if run.text("starts") else {}

    def add_proxy(self) -> None:
        address = f"127.0.0.1:{free_port()}"
        listener = {"type": "tcp", "address": address, "tls_disable": True}
        self.start("proxy", ["agent"], {"listener": [listener], "cache": {}, "api_proxy": {"use_auto_auth_token": True}})
        self.through_proxy = lambda path: request(f"http://{address}", "GET", f"/v1/{path}", token=None)
        names = [name for name, path in READS.items() if "creds/" in path]

        def held() -> dict[str, Any]:
            try:
                answers = {name: self.through_proxy(READS[name]) for name in names}
            except OSError:
                return {}
            return {name: (answer.json["lease_id"], answer.json["data"].get("password")) for name, answer in answers.items() if answer.status == 200}

        self.sources["proxy"], self.held["proxy"] = set(names), held

    def add_csi(self) -> None:
        provider = self.start("CSI", ["agent", "kubernetes-csi", "-endpoint=csi.sock", "-cache=cache"])
        channel = connect(provider.folder / "csi.sock")
        token = sign({"sub": "app", "aud": "vault", "iat": int(time.time()), "exp": int(time.time()) + 3600})
        objects: list[object] = [{"objectName": name, "secretPath": path} for name, path in READS.items()]
        objects += [{"objectName": name, "secretPath": path, "method": "POST", "secretArgs": fields} for name, (path, fields) in WRITES.items()]
        attributes = {"roleName": "app", "vaultAuthMountPath": "jwt", "objects": json.dumps(objects), **pod_attributes("default", "default", "app", "uid"),
                      "csi.storage.k8s.io/serviceAccount.tokens": json.dumps({"vault": {"token": token}})}
        self.sources["CSI"] = {*READS, *WRITES}
        self.held["CSI"] = lambda: files if isinstance(files := call_mount(channel, attributes), dict) else {}

    def add_sync(self, name: str, kubernetes: Kubernetes, secrets: dict[str, dict[str, object]], **settings: str) -> None:
        token = Path(kubernetes.folder, "token")
        token.write_text("admin-token")
        kubernetes.run("create", "deployment", name, "--image=app")
        secrets["static"]["restart"] = [f"deployment/{name}"]
        settings |= {"host": kubernetes.host, "ca_cert": kubernetes.ca_cert, "token_path": str(token)}
        blocks = {f"{name}-{source}": secret for source, secret in secrets.items()}
        self.start(name, ["agent", "kubernetes-sync"], {"kubernetes": settings, "kubernetes_secret": blocks})

        def held() -> dict[str, Any]:
            objects = json.loads(kubernetes.run("get", "secrets,deployments", "-o=json"))["items"]
            settled = {one["metadata"]["name"]: one for one in objects if "conclave/restart-pending" not in one["metadata"].get("annotations", {})}
            found = {source: settled[f"{name}-{source}"]["metadata"]["resourceVersion"] for source in secrets if f"{name}-{source}" in settled}
            # The Deployment is listed after the Secret, so it shows the restart that has settled the Secret.
            return found | ({"static": (found["static"], settled[name]["metadata"]["generation"])} if "static" in found else {})

        self.sources[name], self.held[name] = set(secrets), held

    def delivered(self, name: str) -> dict[str, Any]:
        """Waits until this way has all of its sources."""
        found: list[dict[str, Any]] = []

        def is_complete() -> bool:
            found.append(self.held[name]())
            return found[-1].keys() == self.sources[name]

        eventually(is_complete, f"{name} does not deliver everything", PATIENCE_S)
        return found[-1]

    def refresh_often(self) -> None:
        """Returns when each way that has the static role has read it several times."""
        names = [name for name, sources in self.sources.items() if "static" in sources]
        before = {name: self.gateway.asked(name, STATIC) for name in names}

        def has_refreshed() -> bool:
            # These two read only when they are asked.
            self.held["CSI"]()
            self.held["proxy"]()
            return all(self.gateway.asked(name, STATIC) >= before[name] + REFRESHES for name in names)

        eventually(has_refreshed, "not all ways refresh", PATIENCE_S)

    def check_unchanged(self, before: dict[str, dict[str, Any]], when: str, apart_from: str = "") -> None:
        for name, held in before.items():
            now = self.delivered(name)
            equal([source for source in held if source != apart_from and now[source] != held[source]], [], f"what {name} has changed {when}")


def the_proxy_tells_what_is_left(ways: Ways) -> None:
    lease = {"lease_id": ways.through_proxy(READS["user"]).json["lease_id"]}

    def is_checked() -> bool:
        most_s = post("sys/leases/lookup", lease)["ttl"]
        answer = ways.through_proxy(READS["user"])
        least_s = post("sys/leases/lookup", lease)["ttl"]
        # On a busy machine, the proxy may respond before it has looked up the lease.
        if "X-Conclave-Stale" in answer.headers:
            return False
        left_s = answer.json["lease_duration"] - int(answer.headers["Age"])
        # Each of these times is rounded, and the agent ignores a difference of two seconds.
        check(least_s - 4 <= left_s <= most_s + 4, f"Age leaves {left_s} s of a lease that has {most_s} s")
        return True

    eventually(is_checked, "the proxy confirms no lease", PATIENCE_S)
    post("sys/leases/renew", lease)
    eventually(is_checked, "the proxy confirms no renewed lease", PATIENCE_S)


def real_changes_arrive(ways: Ways, before: dict[str, dict[str, Any]]) -> None:
    post("database/rotate-role/fixed")
    for name, held in before.items():
        if "static" in held:
            eventually(lambda name=name, held=held: ways.delivered(name)["static"] != held["static"], f"{name} misses a rotation", PATIENCE_S)
    ways.refresh_often()
    for name in ("exec", "run static"):
        equal(len(ways.runs[name].text("starts").split()), 2, f"starts of {name} after one rotation")

    agent = ways.runs["template"]
    certificate = agent.text("ssh")
    post("ssh/revoke", {"serial_number": json.loads(certificate)["Data"]["serial_number"]})
    eventually(lambda: agent.text("ssh") != certificate, "a revoked SSH certificate stays", PATIENCE_S)


def scenario(ways: Ways, kubernetes: Kubernetes | None) -> None:
    for add in (ways.add_templates, ways.add_exec, ways.add_runs, ways.add_proxy, ways.add_csi):
        add()
    restarted = ["template", "CSI"]
    if kubernetes:
        # The sync stores no plain reads, so their request IDs would differ after its restart.
        ways.add_sync("kept", kubernetes, {name: {"data": {"all": text}} for name, text in templates(".Data").items()}, state_secret="state")
        ways.add_sync("stateless", kubernetes, {name: {"path": READS[name]} for name in ("kv2", "kv1", "static")})
        restarted += ["kept", "stateless"]

    before = {name: ways.delivered(name) for name in ways.held}
    ways.refresh_often()
    ways.check_unchanged(before, "without a reason")

    for name in restarted:
        ways.runs[name].stop()
        ways.starts[name]()
    ways.refresh_often()
    # An identity token cannot be checked for revocation, so a deliverer that starts asks for a new one.
    ways.check_unchanged(before, "after a restart", apart_from="identity")

    the_proxy_tells_what_is_left(ways)
    real_changes_arrive(ways, before)


def main() -> None:
    has_kubernetes = "kubernetes" in sys.argv
    if has_kubernetes and not all(PROGRAMS.values()):
        print("SKIPPED: the setup has not installed Kubernetes from conda-forge")
        return

    kubernetes = Kubernetes() if has_kubernetes else None
    add_engines()
    if kubernetes:
        add_further_engines(kubernetes)
    ways = Ways()
    try:
        scenario(ways, kubernetes)
    except SystemExit:
        for name, run in ways.runs.items():
            print(f"The log of {name}:\n{run.text('log')}")
        raise


main()
