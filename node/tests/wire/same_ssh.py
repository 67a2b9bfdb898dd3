"""Sends the same requests about SSH to OpenBao and to Conclave: answers must be the same. For the comparison see same_pki.py."""

import re
import subprocess
from typing import Any

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519, rsa
from same_identity import compare
from same_pki import Pki, Step, each, general, post
from wire import Answer


def public_of(key: ed25519.Ed25519PrivateKey | rsa.RSAPrivateKey) -> str:
    return key.public_key().public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH).decode()


KEY = public_of(ed25519.Ed25519PrivateKey.generate())
RSA = rsa.generate_private_key(65537, 2048)
IMPORTED = {"public_key": public_of(RSA),
            "private_key": RSA.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()).decode()}


def with_role(settings: dict[str, Any], *bodies: dict[str, Any]) -> list[Step]:
    role = {"key_type": "ca", "allow_user_certificates": True, "key_id_format": "{{role_name}}-{{public_key_hash}}", **settings}
    return [post("ss/roles/c", role), ("GET", "/v1/ss/roles/c"), *(post("ss/sign/c", {"public_key": KEY, **body}) for body in bodies)]


STEPS: list[Step] = [
    post("sys/mounts/ss", {"type": "ssh", "config": {"default_lease_ttl": "768h"}}),
    *each("GET", "ss", "config/ca public_key config/issuers config/zeroaddress roles/x issuer/x"),
    *each("LIST", "ss", "roles issuers"), post("ss/config/ca", {"public_key": KEY}), post("ss/config/ca", {"key_type": "ed25519"}),
    post("ss/issuers/import/two", IMPORTED), post("ss/issuers/import/two", {"key_type": "ec"}), post("ss/issuer/two", {"issuer_name": "rsa"}),
    *each("GET", "ss", "config/ca public_key config/issuers issuer/rsa issuer/rsa/public_key"), ("LIST", "/v1/ss/issuers"),
    post("ss/roles/c"), post("ss/roles/c", {"key_type": "ca"}), post("ss/sign/none", {"public_key": KEY}),
    *with_role({"allowed_users": "a,b", "default_user": "a", "ttl": "1h", "max_ttl": "2h", "default_extensions": {"permit-pty": ""},
                "allowed_extensions": "permit-pty,permit-user-rc", "allowed_critical_options": "force-command"},
               {}, {"valid_principals": "b,a"}, {"valid_principals": "c"}, {"ttl": "2h"}, {"ttl": "3h"}, {"cert_type": "host"}, {"key_id": "x"},
               {"extensions": {"permit-user-rc": ""}}, {"extensions": {"other": ""}}, {"critical_options": {"force-command": "ls"}},
               {"critical_options": {"source-address": "::1"}}, {"public_key": "x"}),
    *with_role({"allow_host_certificates": True, "allowed_domains": "example.com", "allow_subdomains": True, "allow_user_key_ids": True, "issuer_ref": "rsa",
                "algorithm_signer": "rsa-sha2-512"},
               {}, *({"cert_type": "host", "key_id": "x", "valid_principals": name} for name in ("a.example.com", "example.com", "aexample.com"))),
    *with_role({"allowed_users": "*", "default_user": "a", "issuer_ref": "rsa", "allowed_user_key_lengths": {"rsa": [2048], "ec": 256}},
               {}, {"public_key": IMPORTED["public_key"]}),
    *with_role({"allowed_users": "*", "default_user": "a", "key_id_format": "x"}), *(post("ss/issue/c", {"key_type": name}) for name in ("ed25519", "ec", "x")),
    post("ss/roles/o", {"key_type": "otp"}), post("ss/roles/o", {"key_type": "otp", "default_user": "u", "cidr_list": "10.0.0.0/8"}),
    ("GET", "/v1/ss/roles/o"), ("LIST", "/v1/ss/roles"), *(post("ss/lookup", {"ip": ip}) for ip in ("10.0.0.1", "11.0.0.1", "x")),
    post("ss/creds/o", {"ip": "10.0.0.1"}, otp="key"), *(post("ss/verify", {"otp": otp}) for otp in ("{otp}", "{otp}", "verify-echo-request")),
    post("ss/creds/o", {"ip": "10.0.0.1", "username": "root"}), post("ss/creds/o", {"ip": "11.0.0.1"}), post("ss/config/zeroaddress", {"roles": "none"}),
    post("ss/config/zeroaddress", {"roles": "o"}), ("GET", "/v1/ss/config/zeroaddress"), post("ss/creds/o", {"ip": "11.0.0.1"}),
    post("ss/config/issuers", {"default": "rsa"}), *each("DELETE", "ss", "config/zeroaddress roles/o issuer/rsa issuer/rsa config/ca"),
]

DIFFERENT = {"DELETE /v1/ss/config/ca": "OpenBao counts the deleted issuers in a warning"}


def described(value: Any, name: str = "") -> Any:
    """Returns a value with what OpenSSH says about its certificates, and only the types of its keys."""
    if isinstance(value, dict):
        # Only Conclave tells the expiration, for the agent.
        return {key: described(member, key) for key, member in value.items() if key not in ("serial_number", "expiration")}
    if name == "signed_key":
        told = subprocess.run(["ssh-keygen", "-L", "-f", "-"], input=value, capture_output=True, text=True, check=True).stdout
        certificate = serialization.load_ssh_public_identity(value.strip().encode())
        assert isinstance(certificate, serialization.SSHCertificate)
        certificate.verify_cert_signature()
        return [certificate.valid_before - certificate.valid_after, re.sub(r"(SHA256:|Serial: |Valid: from )\S+( to \S+)?", "", told)]
    # OpenBao has PEM for some types. OpenSSH reads both.
    if name == "private_key":
        return "PRIVATE KEY" in value
    return value.split()[0] if name == "public_key" else value


class Ssh(Pki):
    def seen(self, answer: Answer) -> tuple[int, Any]:
        if answer.status >= 400 or not answer.body:
            return answer.status, None
        if answer.headers.get("Content-Type") == "text/plain":
            return answer.status, answer.body.split()[0].decode()
        return answer.status, [general(described(answer.json["data"])), answer.json["lease_duration"], answer.json["renewable"]]


if __name__ == "__main__":
    compare(STEPS, set(), DIFFERENT, Ssh)
