"""A network of its own for the tests of ACME: a cluster, HAProxy in front of it, and a name server that knows `example.test`.

The namespace has no way out, so no client reaches a real CA or name server, and ports 53, 80 and 443 are free.
"""

import contextlib
import datetime
import importlib
import json
import os
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset
import dns.update
import requests
from basics import TIMEOUT_S, check, equal, eventually
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

Data = dict[str, Any]
BIN = Path(sys.executable).parent
ZONE = "example.test"
# Where names lead unless `Names.addresses` says otherwise, and where the test's own servers listen.
CLIENTS, OWN, OWN_V6, LINK_LOCAL = "10.44.0.1", "10.44.0.2", "fd44::2", "169.254.7.7"
NAME_SERVER = "127.0.0.1"
URL = "https://localhost:8443/v1/pki"
# On a busy machine, too, the leader is to change only when it is killed.
TIMING = {"CONCLAVE_HEARTBEAT_MS": "200", "CONCLAVE_ELECTION_TIMEOUT_MIN_MS": "1500", "CONCLAVE_ELECTION_TIMEOUT_MAX_MS": "2500"}
# What the guide tells operators to add.
REPEATS = "    retry-on all-retryable-errors\n    http-request disable-l7-retry unless { path_reg ^/v1/pki/(.*/)?acme/ }\n"


def pem_of_key(key: Any) -> bytes:
    return bytes(key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))


def self_signed(names: list[x509.GeneralName], *extensions: tuple[x509.ExtensionType, bool]) -> bytes:
    """A certificate and its key, in PEM."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.now(datetime.UTC)
    subject, day = x509.Name.from_rfc4514_string("CN=For tests"), datetime.timedelta(days=1)
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), 1, now - day, now + day)
    for extension, is_critical in ((x509.SubjectAlternativeName(names), False), *extensions):
        builder = builder.add_extension(extension, is_critical)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM) + pem_of_key(key)


class Names:
    """The name server. It takes updates (RFC 2136), and has no cache."""

    def __init__(self) -> None:
        self.addresses: dict[str, str] = {}
        self.texts: dict[str, list[str]] = {}
        self.aliases: dict[str, str] = {}
        # Called once, when the name is asked for.
        self.triggers: dict[str, Any] = {}
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind((NAME_SERVER, 53))
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self) -> None:
        while True:
            packet, client = self.socket.recvfrom(4096)
            query = dns.message.from_wire(packet)
            response = dns.message.make_response(query, recursion_available=True)
            if isinstance(query, dns.update.UpdateMessage):
                for records in query.update:
                    values = [] if records.deleting else [b"".join(record.strings).decode() for record in records]
                    self.texts[records.name.to_text(True).lower()] = values
            else:
                self.answer(query.question[0].name.to_text(True).lower(), dns.rdatatype.to_text(query.question[0].rdtype), response)
            self.socket.sendto(response.to_wire(), client)

    def answer(self, name: str, kind: str, response: dns.message.Message) -> None:
        self.triggers.pop(name, lambda: None)()
        if name in self.aliases:
            response.answer.append(dns.rrset.from_text(f"{name}.", 0, "IN", "CNAME", f"{self.aliases[name]}."))
            name = self.aliases[name]
        address = self.addresses.get(name, CLIENTS)
        values = {"AAAA" if ":" in address else "A": [address], "TXT": [f'"{text}"' for text in self.texts.get(name, [])]}
        if name == ZONE:
            values |= {"SOA": [f"ns.{ZONE}. admin.{ZONE}. 1 1 1 1 0"], "NS": [f"ns.{ZONE}."]}
        if not name.endswith(ZONE):
            response.set_rcode(dns.rcode.NXDOMAIN)
        elif values.get(kind):
            response.answer.append(dns.rrset.from_text(f"{name}.", 0, "IN", kind, *values[kind]))


class Network:
    def __init__(self, folder: Path) -> None:
        self.folder, self.names, self.trusted = folder, Names(), str(folder / "conclave.pem")
        self.names.addresses[f"ns.{ZONE}"] = NAME_SERVER
        # No challenge may go to a proxy, which would get around the guard on addresses. This one is dead.
        proxy = {"HTTP_PROXY": "http://127.0.0.1:1", "HTTPS_PROXY": "http://127.0.0.1:1", "NO_PROXY": "", "no_proxy": ""}
        started = self.run(os.environ["CONCLAVE"], "dev", "--detach", "--json", "--dir", str(folder / "cluster"), **TIMING, **proxy)
        self.cluster = json.loads(started)
        self.nodes = self.cluster["nodes"]
        self.killed: list[tuple[Data, list[str], dict[str, str]]] = []
        self.start_balancer()
        self.ask("POST", "sys/mounts/root", {"type": "pki", "config": {"max_lease_ttl": "87600h"}})
        self.ask("POST", "sys/mounts/pki", {"type": "pki"})
        root = self.ask("POST", "root/root/generate/internal", {"common_name": "Root", "key_type": "ec", "ttl": "87600h"})
        (folder / "root.pem").write_text(root["certificate"])
        csr = self.ask("POST", "pki/intermediate/generate/internal", {"common_name": "Issuing", "key_type": "ec"})["csr"]
        signed = self.ask("POST", "root/root/sign-intermediate", {"csr": csr, "ttl": "8760h", "format": "pem_bundle"})
        self.ask("POST", "pki/intermediate/set-signed", {"certificate": signed["certificate"]})
        self.ask("POST", "pki/config/cluster", {"path": URL})
        self.ask("POST", "pki/roles/web", {"allowed_domains": ZONE, "allow_subdomains": True, "key_type": "any", "ttl": "72h"})
        self.ask("POST", "pki/config/acme", {"enabled": True, "dns_resolver": f"{NAME_SERVER}:53"})

    def run(self, *command: str, **variables: str) -> str:
        done = subprocess.run(command, env=self.environment(**variables), cwd=self.folder, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, timeout=180, check=False)
        equal(done.returncode, 0, f"{' '.join(command)}\n{done.stdout}{done.stderr}")
        return done.stdout

    def environment(self, **variables: str) -> dict[str, str]:
        return {"PATH": os.environ["PATH"], "HOME": str(self.folder), **variables}

    def start_balancer(self) -> None:
        Path(self.trusted).write_bytes(self_signed([x509.DNSName("localhost")]))
        text = (Path(__file__).resolve().parents[3] / "deploy/load-balancer/haproxy.cfg").read_text() + REPEATS
        for old, new in [("/etc/haproxy/conclave-ca.pem", self.cluster["ca_cert"]), ("/etc/haproxy/conclave.pem", self.trusted),
                         ("bind :8200", "bind 127.0.0.1:8443"), ("leastconn", "roundrobin"),
                         *((f"{node['id']}.example:8200", node["api_addr"].removeprefix("https://")) for node in self.nodes)]:
            check(old in text, f"haproxy.cfg has {old}")
            text = text.replace(old, new)
        (self.folder / "haproxy.cfg").write_text(text)
        self.run(str(BIN / "haproxy"), "-D", "-f", "haproxy.cfg", LD_LIBRARY_PATH=str(BIN.parent / "lib"))

    def send(self, method: str, path: str, body: Data | None = None) -> requests.Response:
        return requests.request(method, f"{URL.removesuffix('pki')}{path}", json=body, verify=self.trusted, timeout=TIMEOUT_S,
                                headers={"X-Vault-Token": self.cluster["root_token"]})

    def ask(self, method: str, path: str, body: Data | None = None) -> Data:
        answer = self.send(method, path, body)
        check(answer.ok, f"{path}: {answer.status_code} {answer.text}")
        return (answer.json()["data"] or {}) if answer.content else {}

    def kill_leader_at(self, name: str) -> None:
        """Kills the leader when it asks for this name: in the middle of a validation."""
        def kill() -> None:
            servers = self.ask("GET", "sys/storage/raft/configuration")["config"]["servers"]
            node = next(node for node in self.nodes for server in servers if server["leader"] and server["node_id"] == node["id"])
            command, variables = (Path(f"/proc/{node['pid']}/{file}").read_text().split("\0")[:-1] for file in ("cmdline", "environ"))
            self.killed.append((node, command, dict(variable.split("=", 1) for variable in variables)))
            os.kill(node["pid"], signal.SIGKILL)

        self.names.triggers[name] = kill

    def restart_killed(self) -> None:
        equal(len(self.killed), 1, "leaders that were killed")
        node, command, variables = self.killed.pop()
        node["pid"] = subprocess.Popen(command, env=variables, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL).pid

        def serves() -> bool:
            with contextlib.suppress(requests.ConnectionError):
                return requests.get(f"{node['api_addr']}/v1/sys/health?standbyok=true", verify=self.cluster["ca_cert"], timeout=TIMEOUT_S).ok
            return False

        eventually(serves, "the node that was killed serves again", 60)

    def judge(self, chain: bytes, *names: str) -> x509.Certificate:
        """Checks a chain with OpenSSL and pkilint, and returns its first certificate."""
        leaf, issuer = x509.load_pem_x509_certificates(chain)
        for file, certificate in (("leaf.pem", leaf), ("issuer.pem", issuer)):
            (self.folder / file).write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
        self.run("openssl", "verify", "-x509_strict", "-purpose", "sslserver", "-CAfile", "root.pem", "-untrusted", "issuer.pem", "leaf.pem")
        found = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        equal(sorted(str(name.value) for name in found), sorted(names), "the names of a certificate")
        # pkilint takes RFC 5280 to allow no wildcard.
        if not any("*" in name for name in names):
            errors = importlib.import_module("pkilint.bin.lint_pkix_cert").main(["lint", "-s", "ERROR", str(self.folder / "leaf.pem")])
            equal(errors, 0, f"errors of pkilint for {names}")
        return leaf

    def is_revoked(self, certificate: x509.Certificate) -> bool:
        return bool(self.ask("GET", f"pki/cert/{certificate.serial_number:040x}")["revocation_time"])

    def tls_server(self, pem: bytes) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        with tempfile.NamedTemporaryFile(dir=self.folder) as file:
            Path(file.name).write_bytes(pem)
            context.load_cert_chain(file.name)
        return context


@contextlib.contextmanager
def network() -> Iterator[Network]:
    """Runs this script again as the first process of new namespaces. All that it starts there ends with it."""
    if "ACME_FOLDER" not in os.environ:
        unshare = "setpriv --pdeathsig KILL unshare --map-root-user --net --mount --pid --fork --kill-child --mount-proc"
        if subprocess.run([*unshare.split(), "true"], check=False).returncode != 0:
            print("SKIPPED: ACME's challenges need namespaces of their own, which this machine does not allow")
            sys.exit()
        with tempfile.TemporaryDirectory(prefix="conclave-acme-") as folder:
            variables = {"ACME_FOLDER": folder, "PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin", "NO_PROXY": "*", "no_proxy": "*"}
            done = subprocess.run([*unshare.split(), sys.executable, "-u", *sys.argv], env=os.environ | variables, check=False)
            for log in sorted(Path(folder).glob("cluster/*.log")) if done.returncode else []:
                print(log.name, *log.read_text().splitlines()[-8:], sep="\n")
        sys.exit(done.returncode)
    here = Path(os.environ["ACME_FOLDER"])
    equal((os.getpid(), socket.if_nameindex()[0][1]), (1, "lo"), "the first process of a namespace")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for address in (CLIENTS, OWN, OWN_V6, LINK_LOCAL):
        subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
    (here / "resolv.conf").write_text(f"nameserver {NAME_SERVER}\n")
    subprocess.run(["mount", "--bind", here / "resolv.conf", "/etc/resolv.conf"], check=True)
    yield Network(here)
