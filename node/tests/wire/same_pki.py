"""Sends the same requests about PKI to OpenBao and to Conclave: answers must be the same. For the comparison see same_identity.py.

Certificates, requests and CRLs are compared by what they say. Of refusals only the status counts, and warnings do not count.
"""

import base64
import json
import re
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from same_identity import Server, compare
from wire import Answer, request

Step = tuple[Any, ...]
PEM = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----\n.*?-----END \1-----", re.DOTALL)
UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
SERIAL = re.compile(r"([0-9a-f]{2}:){18,19}[0-9a-f]{2}")
MOMENTS = ("expiration", "not_before", "not_after", "revocation_time", "revocation_time_rfc3339")
URLS = ("issuing_certificates", "crl_distribution_points", "delta_crl_distribution_points", "ocsp_servers")
EC = {"key_type": "ec"}
WEB = {"common_name": "a.example.com"}


def csr_of(common_name: str, *names: x509.GeneralName) -> str:
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name.from_rfc4514_string(f"CN={common_name},O=Bell"))
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


CSR = csr_of("c.example.com", x509.DNSName("d.example.com"))
FOREIGN = csr_of("c.example.com", x509.DNSName("example.org"))


def post(path: str, body: dict[str, Any] | None = None, **gives: str) -> Step:
    return ("POST", f"/v1/{path}", body or {}, {name: f"data.{at}" for name, at in gives.items()})


def each(method: str, mount: str, paths: str) -> list[Step]:
    return [(method, f"/v1/{mount}/{path}") for path in paths.split()]


def with_role(settings: dict[str, Any], *bodies: dict[str, Any]) -> list[Step]:
    return [post("sp/roles/t", {**EC, "ttl": "1h", **settings}), *(post("sp/sign/t" if "csr" in body else "sp/issue/t", body) for body in bodies)]


def named(*names: str) -> list[dict[str, Any]]:
    return [{"common_name": name} for name in names]


PUBLIC = "ca ca/pem ca_chain cert/ca cert/ca_chain cert/crl crl crl/pem crl/delta crl/delta/pem"
NAMES = named("example.com", "a.example.com", "*.example.com", "a.b.example.com", "aexample.com", "a@example.com", "a@b.example.com", "localhost", "a b")
STEPS: list[Step] = [
    *(post(f"sys/mounts/{mount}", {"type": "pki", "config": {"max_lease_ttl": "87600h"}}) for mount in ("sp", "si")),
    # An empty mount.
    *each("GET", "sp", f"{PUBLIC} crl/rotate cert/00 cert/00/raw issuer/default issuer/x issuer/x/pem issuer/x/crl key/x roles/x"),
    *each("GET", "sp", "config/issuers config/keys config/urls config/crl config/cluster config/auto-tidy config/acme"),
    *each("LIST", "sp", "issuers keys certs roles certs/revoked"),
    post("sp/roles/web", {**EC, "allowed_domains": "example.com", "allow_subdomains": True, "ttl": "1h"}), post("sp/issue/web", WEB), post("sp/issue/none", WEB),
    # Settings.
    post("sp/config/cluster", {"path": "http://a.test/v1/sp", "aia_path": "http://b.test"}), post("sp/config/urls", {"ocsp_servers": "x y"}),
    post("sp/config/urls", {"ocsp_servers": "http://a.test/ocsp", "issuing_certificates": ["http://a.test/ca"], "crl_distribution_points": "http://a.test/crl"}),
    post("sp/config/crl", {"expiry": "48h"}), post("sp/config/crl", {"enable_delta": True}), post("sp/config/crl", {"auto_rebuild": True, "expiry": "1h"}),
    post("sp/config/crl", {"expiry": "x"}), post("sp/config/auto-tidy", {"enabled": True, "tidy_cert_store": True, "tidy_revoked_certs": True}),
    post("sp/tidy", {"tidy_cert_store": True}), post("sp/tidy", {"safety_buffer": 0}),
    # A root.
    post("sp/root/generate/bogus", {"common_name": "Root X"}), post("sp/root/generate/internal", {**EC, "common_name": "Root X", "issuer_name": "default"}),
    post("sp/root/generate/exported", {**EC, "common_name": "Root X", "ttl": "8760h", "issuer_name": "root", "key_name": "rk", "country": "DE", "ou": "a"},
         root="certificate", root_key="private_key", root_serial="serial_number"),
    *each("GET", "sp", f"{PUBLIC} cert/delta-crl crl/rotate crl/rotate-delta key/rk config/issuers config/keys"),
    *each("GET", "sp", "issuer/root issuer/root/json issuer/root/pem issuer/root/der issuer/root/crl issuer/root/crl/pem issuer/root/crl/delta/der"),
    *each("LIST", "sp", "issuers keys certs certs/detailed roles"),
    # Roles.
    *(post("sp/roles/t", body) for body in ({}, {"ttl": "2h", "max_ttl": "1h"}, {"key_bits": 1024}, {"key_type": "x"}, {"key_type": "ed25519"},
                                            {"no_store": True, "generate_lease": True}, {"cn_validations": "disabled,email"}, {"ext_key_usage_oids": "x"},
                                            {"key_type": "any", "policy_identifiers": "1.2.3", "allowed_ip_sans_cidr": "10.0.0.1/8"})),
    ("PATCH", "/v1/sp/roles/t", {"ttl": 60}), ("PATCH", "/v1/sp/roles/none", {"ttl": 60}), *each("DELETE", "sp", "roles/t roles/t"),
    *(step for flag in ("allow_bare_domains", "allow_subdomains", "allow_any_name") for step in with_role({"allowed_domains": "example.com", flag: True}, *NAMES)),
    *with_role({"allowed_domains": "*.example.com", "allow_glob_domains": True, "allow_wildcard_certificates": False}, *NAMES),
    *with_role({"allow_any_name": True, "enforce_hostnames": False, "require_cn": False}, *named("a b", "a_b.test"), {"alt_names": "a.test,b@a.test"}),
    *with_role({"allow_any_name": True, "allowed_uri_sans": "spiffe://a/*", "allowed_other_sans": "1.2.3;UTF8:*", "allowed_serial_numbers": "7*",
                "allowed_user_ids": "u", "allowed_ip_sans_cidr": "10.0.0.0/8"},
               *({**WEB, field: value} for field, values in (("uri_sans", "spiffe://a/b spiffe://b/b"), ("other_sans", "1.2.3;utf8:a 1.2.4;UTF8:a x"),
                                                             ("serial_number", "71 8"), ("user_ids", "u v"), ("ip_sans", "10.0.0.1 11.0.0.1 x")) for value in values.split())),
    *with_role({"allow_any_name": True, "server_flag": False, "code_signing_flag": True, "ext_key_usage": "TimeStamping", "ext_key_usage_oids": "1.2.3.4",
                "key_usage": "DigitalSignature", "basic_constraints_valid_for_non_ca": True, "organization": "Bell", "locality": "Köln", "signature_bits": 384,
                "policy_identifiers": '[{"oid":"1.2.3","cps":"http://a.test/cps","notice":"n"}]'}, {"csr": CSR}, {**WEB, "ttl": "1h"}),
    *with_role({"allow_any_name": True, "use_csr_sans": False, "use_csr_common_name": False}, {"csr": CSR}, {"csr": CSR, **WEB, "alt_names": "e.test"}),
    *with_role({"allow_any_name": True, "key_type": "any"}, WEB, {**WEB, "key_type": "ed25519"}, {**WEB, "key_type": "rsa"}, {"csr": CSR}),
    *with_role({"allow_any_name": True, "key_bits": 384, "max_ttl": "2h", "generate_lease": True}, {"csr": CSR}, {**WEB, "ttl": "3h"}),
    # Issuing.
    *(post("sp/issue/web", {**WEB, **more}) for more in ({"format": "der"}, {"format": "pem_bundle"}, {"format": "x"}, {"private_key_format": "pkcs8"},
                                                        {"remove_roots_from_chain": True}, {"exclude_cn_from_sans": "true"}, {"ttl": "9000h"},
                                                        {"ttl": "1h", "not_after": "2099-01-01T00:00:00Z"})),
    post("sp/issue/web"), *(post("sp/sign/web", {"csr": csr}) for csr in (CSR, FOREIGN, "", "x")),
    post("sp/sign-verbatim", {"csr": FOREIGN, "ttl": "1h"}), post("sp/issuer/root/sign-verbatim/web", {"csr": CSR, "ext_key_usage": "ClientAuth"}),
    # Revoking.
    post("sp/issue/web", WEB, one="serial_number", one_key="private_key"), post("sp/issuer/root/issue/web", WEB, two="certificate"),
    *each("GET", "sp", "cert/{one} cert/{one}/raw cert/{one}/raw/pem"), post("sp/revoke-with-key", {"serial_number": "{one}"}),
    post("sp/revoke-with-key", {"serial_number": "{one}", "private_key": "{one_key}"}), post("sp/revoke", {"serial_number": "{one}"}),
    post("sp/revoke", {"certificate": "{two}"}), post("sp/revoke"), post("sp/revoke", {"serial_number": "01:02"}), post("sp/revoke", {"serial_number": "{root_serial}"}),
    *each("GET", "sp", "cert/{one} crl"), ("LIST", "/v1/sp/certs/revoked"),
    post("sp/issuer/root/sign-revocation-list", {"crl_number": 1, "revoked_certs": [{"serial_number": "12", "revocation_time": "2020-01-01T00:00:00Z"}]}, crl="crl"),
    post("sp/issuer/root/resign-crls", {"crl_number": 2, "crls": ["{crl}"], "delta_crl_base_number": 1}),
    # An intermediate.
    post("si/intermediate/generate/internal", {**EC, "common_name": "Issuing X", "add_basic_constraints": True}, request="csr"),
    post("sp/root/sign-intermediate", {"csr": "{request}", "use_csr_values": True, "ttl": "100h", "max_path_length": 0, "permitted_dns_domains": "example.com"}),
    post("sp/root/sign-intermediate", {"csr": "{request}", "common_name": "Issuing Y", "format": "pem_bundle", "ttl": "100h"}, signed="certificate"),
    *[post("si/intermediate/set-signed", {"certificate": "{signed}"})] * 2, post("si/intermediate/set-signed"), post("si/issuers/import/cert", {"pem_bundle": "{two}"}),
    *each("GET", "si", "ca_chain cert/ca_chain crl"), post("si/roles/web", {**EC, "allow_any_name": True}), post("si/issue/web", {**WEB, "ttl": "1h"}), post("si/issue/web", WEB),
    ("PATCH", "/v1/si/issuer/default", {"leaf_not_after_behavior": "truncate", "revocation_signature_algorithm": "ECDSAWithSHA384"}), post("si/issue/web", WEB),
    # Keys and issuers.
    post("sp/keys/generate/exported", {**EC, "key_name": "k2"}, key="private_key"), post("sp/keys/generate/internal", {**EC, "key_name": "k2"}),
    post("si/keys/import", {"pem_bundle": "{key}", "key_name": "i"}), post("si/keys/import", {"pem_bundle": "{key}"}),
    post("sp/key/k2", {"key_name": "k3"}), post("sp/config/keys", {"default": "rk"}),
    *each("DELETE", "sp", "key/k3 key/k3 key/rk"), post("si/config/ca", {"pem_bundle": "{root_key}\n{root}"}),
    post("sp/root/rotate/internal", {**EC, "common_name": "Root Y", "max_path_length": 1}), post("sp/root/replace"), post("sp/config/issuers", {"default": "no"}),
    post("sp/intermediate/cross-sign", {"key_ref": "rk", "common_name": "Root X"}), post("sp/root/sign-self-issued", {"certificate": "{root}"}),
    post("sp/issuer/root", {"issuer_name": "next"}), post("sp/issuer/root", {"issuer_name": "root", "manual_chain": "self", **dict.fromkeys(URLS, "http://c.test")}),
    post("sp/issuer/root/revoke"), *each("DELETE", "sp", "issuer/next issuer/next root"), ("LIST", "/v1/sp/issuers"),
]

DIFFERENT = {
    "GET /v1/sp/config/auto-tidy": "expired records are always deleted here, and the defaults say so",
    "GET /v1/sp/config/acme": "it has the fields of Vault 2",
    'POST /v1/sp/roles/t {"cn_validations": "disabled,email"}': "OpenBao refuses it with status 500",
    'POST /v1/sp/issue/t {"common_name": "a.example.com", "ttl": "1h"}': "with an EC issuer, OpenBao obeys signature_bits only in sign",
}


def extensions(signed: x509.Certificate | x509.CertificateSigningRequest) -> list[str]:
    told = []
    for extension in signed.extensions:
        value = extension.value
        if isinstance(value, x509.KeyUsage):
            # OpenBao also sets the usages that the type of key cannot have.
            key = signed.public_key()
            exchange = value.key_encipherment if isinstance(key, rsa.RSAPublicKey) else isinstance(key, ec.EllipticCurvePublicKey) and value.key_agreement
            told.append(f"usage {extension.critical} {value.digital_signature} {exchange} {value.key_cert_sign} {value.crl_sign}")
        elif isinstance(value, x509.SubjectAlternativeName | x509.ExtendedKeyUsage):
            told.append(f"{extension.critical} {sorted(map(repr, value))}")
        elif not isinstance(value, x509.SubjectKeyIdentifier | x509.AuthorityKeyIdentifier):
            told.append(f"{extension.critical} {value!r}")
    return sorted(told)


def described(label: str, der: bytes) -> str:
    if label == "CERTIFICATE":
        own = x509.load_der_x509_certificate(der)
        minutes = (own.not_valid_after_utc - own.not_valid_before_utc).total_seconds() // 60
        return f"<{own.subject.public_bytes().hex()} by {own.issuer.rfc4514_string()} {minutes} {own.signature_algorithm_oid.dotted_string} {extensions(own)}>"
    if label == "CERTIFICATE REQUEST":
        csr = x509.load_der_x509_csr(der)
        return f"<request {csr.subject.rfc4514_string()} {csr.is_signature_valid} {extensions(csr)}>"
    if label == "X509 CRL":
        crl = x509.load_der_x509_crl(der)
        lifetime = crl.next_update_utc and crl.next_update_utc - crl.last_update_utc
        return f"<crl {crl.issuer.rfc4514_string()} {len(crl)} {lifetime} {sorted(one.oid.dotted_string for one in crl.extensions)}>"
    return f"<{label}>"


def general(value: Any, name: str = "") -> Any:
    """Returns a value without what is random or depends on the time."""
    if isinstance(value, dict):
        # OpenBao ignores this setting of an issuer.
        if "usage" in value:
            value = {**value, "delta_crl_distribution_points": None}
        # The list of issuers has these for the agent.
        if "is_default" in value and "serial_number" in value:
            value = {key: member for key, member in value.items() if key not in ("revoked", "subject_key_id")}
        return sorted(([general(key), general(member, key)] for key, member in value.items()), key=json.dumps)
    if isinstance(value, list):
        return [general(member, name) for member in value]
    if name in MOMENTS and value:
        return "<moment>"
    if not isinstance(value, str):
        return value
    if re.fullmatch(r"M[A-Za-z0-9+/=]{100,}", value):
        return described("KEY" if name == "private_key" else "CERTIFICATE", base64.b64decode(value))
    text = PEM.sub(lambda found: described(found[1], base64.b64decode("".join(found[0].splitlines()[1:-1]))), value)
    return SERIAL.sub("<serial>", UUID.sub("<id>", text))


class Pki(Server):
    def fill(self, text: str) -> str:
        for name, value in self.names.items():
            text = text.replace(f"{{{name}}}", json.dumps(value)[1:-1])
        return text

    def send(self, method: str, path: str, body: str | None, token: str) -> Answer:
        headers = {"Content-Type": "application/merge-patch+json"} if method == "PATCH" else None
        return request(self.address, method, path, body, token, headers)

    def seen(self, answer: Answer) -> tuple[int, Any]:
        kind = answer.headers.get("Content-Type")
        if answer.status >= 400 or not answer.body:
            return answer.status, None
        if kind == "application/json":
            return answer.status, [general(answer.json["data"]), bool(answer.json["lease_id"]), answer.json["renewable"]]
        if answer.body.startswith(b"-----"):
            return answer.status, [kind, general(answer.body.decode())]
        return answer.status, [kind, described("X509 CRL" if "crl" in kind else "CERTIFICATE", answer.body)]


if __name__ == "__main__":
    compare(STEPS, set(), DIFFERENT, Pki)
