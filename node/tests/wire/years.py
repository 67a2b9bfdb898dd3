"""Eighteen years of a cluster on a quick clock: all that has an end rolls over, also at nodes that were off meanwhile.

libfaketime moves the wall clocks of all nodes together. This script keeps its own, so OpenSSL verifies for it, at the nodes' time.
"""

import base64
import contextlib
import json
import os
import shutil
import signal
import ssl
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from datetime import datetime
from pathlib import Path
from typing import Any

from basics import check, equal, eventually, free_port

CONCLAVE = os.environ["CONCLAVE"]
DAY_S = 86_400
YEAR = 365
PATIENCE_S = 120
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE
Json = dict[str, Any]


class Cluster:
    def __init__(self, folder: Path) -> None:
        library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
        check(library, "libfaketime is missing: run `make setup`")
        self.folder, self.day, self.token = folder, 0, ""
        self.nodes: list[Json] = []
        self.children: list[subprocess.Popen[bytes]] = []
        self.variables = os.environ | {
            "HOME": str(folder), "LD_PRELOAD": str(library), "FAKETIME_TIMESTAMP_FILE": str(folder / "clock"), "FAKETIME_NO_CACHE": "1",
            # The allocator's thread sleeps until a time of the wall clock. With a bent one it would spin.
            "FAKETIME_DONT_FAKE_MONOTONIC": "1", "_RJEM_MALLOC_CONF": "background_thread:false"}
        # The copy of the CA that a client was given.
        self.trusted = folder / "trusted.pem"
        self.set_clocks(0)

    def set_clocks(self, day: int) -> None:
        self.day = day
        (self.folder / "clock.next").write_text(f"+{day}d\n")
        (self.folder / "clock.next").replace(self.folder / "clock")

    def now(self) -> int:
        return int(time.time()) + self.day * DAY_S

    def run(self, *arguments: str) -> str:
        done = subprocess.run([CONCLAVE, *arguments], env=self.variables, capture_output=True, text=True, timeout=300, check=False)
        equal(done.returncode, 0, f"day {self.day}: conclave {' '.join(arguments)}: {done.stderr}")
        return done.stdout

    def start(self) -> None:
        file = json.loads(self.run("dev", "-nodes=3", "-base-port=0", "-detach", "-json", f"-dir={self.folder}/c"))
        self.nodes, self.token = file["nodes"], file["root_token"]
        self.variables |= {"VAULT_ADDR": self.nodes[0]["api_addr"], "VAULT_TOKEN": self.token, "VAULT_CACERT": str(self.trusted)}

    def start_node(self, node: Json, *more: str) -> None:
        """Nobody gives it key shares."""
        api, peers = node["api_addr"], node["cluster_addr"]
        line = [CONCLAVE, "server", f"--node-name={node['id']}", f"--data-dir={node['data_dir']}", f"--api-addr={api}",
                f"--api-listen={api.removeprefix('https://')}", f"--cluster-listen={peers}", f"--cluster-addr={peers}", *more]
        with (self.folder / f"c/{node['id']}.log").open("ab") as log:
            self.children.append(subprocess.Popen(line, env=self.variables, stdout=log, stderr=log))
        self.nodes.append(node)

    def stop(self) -> None:
        for child in self.children:
            child.terminate()
            child.wait()
        if self.nodes:
            self.nodes = []
            self.run("dev", f"-stop={self.folder}/c")

    def ask(self, path: str, body: Json | None = None, token: str | None = None, status: int = 200) -> Json:
        """At the node that was started last. An election or a start is waited for."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self.nodes[-1]['api_addr']}/v1/{path}", data, {"X-Vault-Token": token or self.token})
        deadline = time.monotonic() + PATIENCE_S
        while True:
            try:
                with urllib.request.urlopen(request, timeout=30, context=UNVERIFIED) as answer:
                    found, text = 200, answer.read()
            except urllib.error.HTTPError as error:
                found, text = error.code, error.read()
            except OSError as error:
                found, text = 503, str(error).encode()
            if found < 500 or time.monotonic() > deadline:
                equal(found, status, f"day {self.day}: {path}: {text!r}")
                return json.loads(text or "{}")
            time.sleep(0.5)

    def until(self, holds: Callable[[], object], what: str) -> None:
        eventually(holds, f"day {self.day}: not in time: {what}", PATIENCE_S)

    def openssl(self, command: str, *arguments: str | Path, text: str = "") -> bool:
        line = ["openssl", command, "-attime", str(self.now()), *arguments]
        return subprocess.run(line, input=text, text=True, capture_output=True, timeout=30, check=False).returncode == 0

    def is_trusted(self, node: Json) -> bool:
        return self.openssl("s_client", "-connect", node["api_addr"].removeprefix("https://"), "-CAfile", self.trusted,
                            "-verify_return_error", "-verify_ip", "127.0.0.1")

    def authorities(self) -> set[str]:
        return {Path(node["data_dir"], "tls/ca.pem").read_text() for node in self.nodes}

    def give_out_authority(self) -> None:
        self.until(lambda: len(self.authorities()) == 1, "all nodes have the same CA")
        self.trusted.write_text(self.authorities().pop())

    def settle(self) -> None:
        def stamped() -> float:
            self.ask("sys/clock/accept", {})
            return datetime.fromisoformat(self.ask("secret/data/time", {"data": {}})["data"]["created_time"]).timestamp()
        self.until(lambda: stamped() > self.now() - 60, "the cluster's time follows the clocks")
        self.until(lambda: all(map(self.is_trusted, self.nodes)), "each node shows a valid certificate")
        self.run("kv", "get", "secret/time")


class Tenant:
    """Has one of each thing that rolls over, and all that was made with them."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.root = cluster, cluster.folder / "root.pem"
        self.root.write_text(cluster.run("pki", "init", "-field=certificate", "-root-ttl=262800h", "-intermediate-ttl=26280h", "example.com"))
        for path, body in {
            "sys/rotate/config": {"interval": "480h"},
            "sys/mounts/transit": {"type": "transit"},
            "transit/keys/k": {"auto_rotate_period": "480h"},
            "sys/auth/token/tune": {"max_lease_ttl": "17520h"},
            "sys/policies/acl/app": {"policy": 'path "identity/oidc/token/app" { capabilities = ["read"] }'},
            "sys/auth/userpass": {"type": "userpass"},
            "auth/userpass/users/app": {"password": "for years", "token_policies": "app", "token_ttl": "24h"},
            "identity/oidc/config": {"issuer": "https://conclave.example"},
            "identity/oidc/role/app": {"key": "default", "ttl": "1h"},
        }.items():
            cluster.ask(path, body)
        self.periodic = cluster.ask("auth/token/create", {"policies": ["app"], "period": "17520h"})["auth"]["client_token"]
        self.ciphertexts: dict[int, str] = {}
        self.issuers: set[str] = set()
        self.log_in()
        self.keys = self.present_keys()
        self.work()

    def log_in(self) -> None:
        self.login = self.cluster.ask("auth/userpass/login/app", {"password": "for years"})["auth"]["client_token"]

    def present_keys(self) -> Json:
        ask = self.cluster.ask
        self.jwt = ask("identity/oidc/token/app", token=self.login)["data"]["token"]
        return {"the keyring": ask("sys/key-status")["data"]["term"], "the transit key": ask("transit/keys/k")["data"]["latest_version"],
                "the key of identity tokens": json.loads(base64.urlsafe_b64decode(self.jwt.split(".")[0] + "=="))["kid"]}

    def roll_over(self) -> None:
        """To be called when weeks have passed."""
        cluster = self.cluster
        cluster.ask("auth/token/lookup-self", token=self.login, status=403)
        self.log_in()
        for name in self.keys:
            cluster.until(lambda name=name: self.present_keys()[name] != self.keys[name], f"{name} is rotated")
        self.keys = self.present_keys()
        equal(cluster.ask("identity/oidc/introspect", {"token": self.jwt})["active"], True, "a new identity token")
        cluster.until(lambda: cluster.openssl("verify", "-CAfile", self.root, text=self.pem("pki/cert/ca")), "the issuer is valid")
        self.work()

    def replace_expired_issuer(self) -> None:
        """Its parent has forgotten it, and whether it was revoked. So that takes an operator."""
        ask = self.cluster.ask
        ask("pki/issue/default", {"common_name": "app.example.com"}, status=400)
        request = ask("pki/intermediate/generate/internal", {"common_name": "After the rest", "key_type": "ec"})["data"]["csr"]
        signed = ask("pki-root/root/sign-intermediate", {"csr": request, "ttl": "26280h", "auto_renew": True})["data"]["certificate"]
        issuer = ask("pki/intermediate/set-signed", {"certificate": signed})["data"]["imported_issuers"][0]
        ask("pki/config/issuers", {"default": issuer})

    def pem(self, path: str) -> str:
        return self.cluster.ask(path)["data"]["certificate"]

    def work(self) -> None:
        cluster, ask = self.cluster, self.cluster.ask
        ask(f"secret/data/day-{cluster.day}", {"data": {"day": cluster.day}})
        self.ciphertexts[cluster.day] = ask("transit/encrypt/k", {"plaintext": f"{cluster.day:04}"})["data"]["ciphertext"]
        for day, ciphertext in self.ciphertexts.items():
            equal(ask(f"secret/data/day-{day}")["data"]["data"], {"day": day}, "an old secret")
            equal(ask("transit/decrypt/k", {"ciphertext": ciphertext})["data"]["plaintext"], f"{day:04}", "an old ciphertext")
        issued = ask("pki/issue/default", {"common_name": "app.example.com"})["data"]
        self.issuers.add(issued["issuing_ca"])

        def is_verified() -> bool:
            chain = cluster.folder / "chain.pem"
            chain.write_text("\n".join([issued["issuing_ca"], self.pem("pki/cert/crl"), self.pem("pki-root/cert/crl")]))
            return cluster.openssl("verify", "-CAfile", self.root, "-untrusted", chain, "-CRLfile", chain, "-crl_check_all",
                                   text=issued["certificate"])
        cluster.until(is_verified, "a new certificate verifies, with the CRLs of both issuers")

    def live(self, days: int) -> None:
        self.cluster.set_clocks(self.cluster.day + days)
        self.cluster.settle()
        self.cluster.ask("auth/token/renew-self", {}, token=self.periodic)
        self.roll_over()
        print(f"day {self.cluster.day}", flush=True)


def one_node_is_off_for_years(cluster: Cluster, tenant: Tenant) -> None:
    """Clients keep the first copy of the CA, through its renewal."""
    off = cluster.nodes.pop()
    show_key = ["openssl", "x509", "-noout", "-pubkey", "-in", f"{off['data_dir']}/tls/node.pem"]
    key = subprocess.check_output(show_key)
    os.kill(off["pid"], signal.SIGTERM)
    for _ in range(6):
        tenant.live(YEAR)
    check(len(tenant.issuers) > 2, "the issuer was renewed more than once")
    cluster.start_node(off)
    cluster.settle()
    tenant.work()
    cluster.until(lambda: subprocess.check_output(show_key) != key, "the node replaces the key of its expired certificate")
    check(cluster.trusted.read_text() not in cluster.authorities(), "each node has the renewed CA")
    cluster.give_out_authority()


def all_are_off_beyond_the_end_of_everything(cluster: Cluster, tenant: Tenant) -> None:
    cluster.stop()
    cluster.set_clocks(18 * YEAR)
    cluster.start()
    check(not cluster.is_trusted(cluster.nodes[0]), "the clients' copy of the CA has expired")
    cluster.give_out_authority()
    cluster.settle()
    cluster.ask("auth/token/renew-self", {}, token=tenant.periodic, status=403)
    tenant.replace_expired_issuer()
    tenant.roll_over()


def a_node_joins(cluster: Cluster, tenant: Tenant) -> None:
    token = cluster.ask("sys/cluster/join-token", {})["data"]["token"]
    node = {"id": "n4", "api_addr": f"https://127.0.0.1:{free_port()}", "cluster_addr": f"127.0.0.1:{free_port()}",
            "data_dir": cluster.folder / "c/n4"}
    cluster.start_node(node, f"--join-addr={cluster.nodes[0]['api_addr']}", f"--join-token={token}")
    cluster.settle()
    tenant.work()


def main() -> None:
    folder = Path(tempfile.mkdtemp(prefix="conclave-years-"))
    print(f"after a failure, the logs are in {folder}/c", flush=True)
    cluster = Cluster(folder)
    with contextlib.ExitStack() as ending:
        ending.callback(cluster.stop)
        cluster.start()
        cluster.give_out_authority()
        tenant = Tenant(cluster)
        # The second is beyond the end of the nodes' first certificates.
        tenant.live(25)
        tenant.live(25)
        one_node_is_off_for_years(cluster, tenant)
        all_are_off_beyond_the_end_of_everything(cluster, tenant)
        a_node_joins(cluster, tenant)
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
