"""A CA as its users see it: issued at one node and checked at the others, by OpenSSL, pkilint, hvac and `bao pki health-check`."""

import base64
import contextlib
import email.utils
import importlib
import json
import pathlib
import subprocess
import sys
import tempfile
import urllib.parse
from datetime import UTC, datetime
from typing import Any

import hvac
from wire import CA_CERT, NODES, TOKEN, check, equal, eventually, request, run_bao

Data = dict[str, Any]
URL = "http://pki.example.com/v1"
# Of the root and the intermediate, with the settings of their signatures.
KINDS: dict[str, Data] = {
    "p256": {"key_type": "ec"},
    "p521": {"key_type": "ec", "key_bits": 521},
    "ed25519": {"key_type": "ed25519"},
    "rsa": {"key_type": "rsa"},
    "pss": {"key_type": "rsa", "use_pss": True, "signature_bits": 384},
}


def post(path: str, body: Data, node: int = 0) -> Data:
    answer = request(NODES[node]["api_addr"], "POST", f"/v1/{path}", body)
    check(answer.status < 300, f"{path}: {answer.status} {answer.body!r}")
    return (answer.json or {}).get("data") or {}


def public(path: str, body: bytes | None = None) -> bytes:
    """Asks the last node, without a token."""
    headers = {"Content-Type": "application/ocsp-request"} if body else None
    answer = request(NODES[-1]["api_addr"], "POST" if body else "GET", f"/v1/{path}", body, None, headers)
    equal(answer.status, 200, path)
    return bytes(answer.body)


class Judges:
    """Runs programs on files in one folder."""

    def __init__(self, folder: str) -> None:
        self.folder = pathlib.Path(folder)

    def put(self, **files: str | bytes) -> None:
        for name, content in files.items():
            (self.folder / name).write_bytes(content.encode() + b"\n" if isinstance(content, str) else content)

    def openssl(self, line: str) -> str:
        done = subprocess.run(["openssl", *line.split()], cwd=self.folder, capture_output=True, text=True, timeout=120, check=False)
        return done.stdout + done.stderr

    def lint(self, linter: str, *arguments: str) -> None:
        # In this process, since pkilint takes longer to load than to check.
        with contextlib.chdir(self.folder):
            errors = importlib.import_module(f"pkilint.bin.{linter}").main(["lint", "-s", "ERROR", *arguments])
        equal(errors, 0, f"errors of {linter} {arguments}")

    def ocsp(self, mount: str, by_get: bool = False) -> str:
        self.openssl("ocsp -issuer issuing -cert leaf -no_nonce -reqout question")
        question = (self.folder / "question").read_bytes()
        in_path = urllib.parse.quote(base64.urlsafe_b64encode(question))
        self.put(response=public(f"{mount}/ocsp/{in_path}") if by_get else public(f"{mount}/ocsp", question))
        told = self.openssl("ocsp -issuer issuing -cert leaf -no_nonce -respin response -CAfile root -verify_other issuing")
        check("Response verify OK" in told, told)
        return told


def set_up(judges: Judges, name: str, kind: Data) -> None:
    signature = {field: value for field, value in kind.items() if not field.startswith("key_")}
    for mount in (f"{name}-root", name):
        post(f"sys/mounts/{mount}", {"type": "pki", "config": {"max_lease_ttl": "87600h"}})
        post(f"{mount}/config/cluster", {"path": f"{URL}/{mount}"})
    root = post(f"{name}-root/root/generate/internal", {"common_name": "Root", "country": "DE", "ou": "a,b", "ttl": "87600h", **kind})
    for mount in (f"{name}-root", name):
        issuer = "{{cluster_path}}/issuer/{{issuer_id}}"
        post(f"{mount}/config/urls", {"enable_templating": True, "issuing_certificates": f"{issuer}/der", "ocsp_servers": "{{cluster_path}}/ocsp",
                                      "crl_distribution_points": f"{issuer}/crl/der", "delta_crl_distribution_points": f"{issuer}/crl/delta/der"})
    csr = post(f"{name}/intermediate/generate/internal", {"common_name": "Issuing", **kind})["csr"]
    signed = post(f"{name}-root/root/sign-intermediate", {"csr": csr, "ttl": "43800h", "permitted_dns_domains": "example.com", "max_path_length": 0,
                                                          "excluded_ip_ranges": "192.168.0.0/16", **signature})
    post(f"{name}/intermediate/set-signed", {"certificate": "\n".join(signed["ca_chain"])})
    post(f"{name}/config/crl", {"auto_rebuild": True, "enable_delta": True})
    post(f"{name}/roles/web", {"allowed_domains": "example.com", "allow_subdomains": True, "ttl": "1h", "allow_localhost": False, **kind,
                               "policy_identifiers": json.dumps([{"oid": "1.3.6.1.4.1.32473.1", "cps": f"{URL}/cps", "notice": "For tests"}])})
    judges.put(root=root["certificate"], issuing=signed["certificate"], above=public(f"{name}-root/crl/pem").decode())


def revocation_arrives(judges: Judges, name: str) -> None:
    issued = post(f"{name}/issue/web", {"common_name": "a.example.com", "alt_names": "b.example.com,a@b.example.com", "ip_sans": "10.0.0.1,::1"}, len(NODES) // 2)
    judges.put(leaf=issued["certificate"], key=issued["private_key"], base=public(f"{name}/crl/pem").decode())
    equal(judges.openssl("pkey -in key -pubout"), judges.openssl("x509 -in leaf -noout -pubkey"), "the key is that of the certificate")
    verify = "verify -x509_strict -purpose sslserver -CAfile root -untrusted issuing -crl_check_all -CRLfile above"
    equal(judges.openssl(f"{verify} -CRLfile base leaf"), "leaf: OK\n", name)
    check("leaf: good" in judges.ocsp(name, by_get=True), name)

    post(f"{name}/revoke", {"serial_number": issued["serial_number"]})
    check("leaf: revoked" in judges.ocsp(name), name)

    def is_listed() -> bool:
        judges.put(complete=public(f"{name}/crl/pem").decode(), delta=public(f"{name}/crl/delta/pem").decode())
        return "certificate revoked" in judges.openssl(f"{verify} -CRLfile complete leaf")

    eventually(is_listed, f"{name}: the CRL has the revocation")
    check("certificate revoked" in judges.openssl(f"{verify} -extended_crl -use_deltas -CRLfile base -CRLfile delta leaf"), f"{name}: the delta CRL")


def all_is_clean(judges: Judges, name: str) -> None:
    for certificate in ("root", "issuing", "leaf"):
        judges.lint("lint_pkix_cert", certificate)
    # pkilint takes every RSA signature for PKCS#1 v1.5. OpenSSL has verified this one.
    if name != "pss":
        judges.lint("lint_pkix_signer_signee_cert_chain", "issuing", "leaf")
    for crl in ("base", "complete", "delta"):
        judges.lint("lint_crl", "-t", "CRL", "-p", "PKIX", crl)
    judges.lint("lint_ocsp_response", "response")


def clients_work() -> None:
    client = hvac.Client(NODES[-1]["api_addr"], TOKEN, verify=CA_CERT or True).secrets.pki
    serial = client.generate_certificate("web", "h.example.com", mount_point="p256")["data"]["serial_number"]
    check(serial in client.list_certificates(mount_point="p256")["data"]["keys"], "hvac lists its certificate")
    client.revoke_certificate(serial, mount_point="p256")
    check(client.read_certificate(serial, mount_point="p256")["data"]["revocation_time"] > 0, "hvac has revoked it")
    issuer = client.read_issuer("default", mount_point="p256")["data"]["issuer_id"]
    replaced = request(NODES[-1]["api_addr"], "POST", "/v1/p256/root/replace", {"default": issuer, "default_follows_latest_issuer": False})
    equal((replaced.status, replaced.json.get("warnings")), (200, None), "root/replace knows the fields that it applies")
    for year, status in ((2020, 200), (2099, 304)):
        since = {"If-Modified-Since": email.utils.format_datetime(datetime(year, 1, 1, tzinfo=UTC), usegmt=True)}
        equal(request(NODES[-1]["api_addr"], "GET", f"/v1/p256/issuer/{issuer}/crl/der", None, None, since).status, status, f"a CRL since {year}")
    checks = json.loads(run_bao(NODES[0], "pki", "health-check", "-format=json", "p256", form="json").stdout)
    # These two are advice on how the mount is tuned.
    failed = {name: results for name, results in checks.items() if name not in ("allow_if_modified_since", "audit_visibility")
              and any(result["status"] not in ("ok", "not_applicable", "informational") for result in results or [])}
    equal(failed, {}, "the health check")


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        judges = Judges(folder)
        for name in sys.argv[1:] or KINDS:
            set_up(judges, name, KINDS[name])
            revocation_arrives(judges, name)
            all_is_clean(judges, name)
    clients_work()


if __name__ == "__main__":
    main()
