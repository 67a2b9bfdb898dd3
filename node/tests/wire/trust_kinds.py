"""The rows of trust.py: kinds of certificates that people have, and kinds that nobody may accept."""

import datetime
import ipaddress
import ssl
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.x509.name import _ASN1Type
from pyasn1.codec.der import decoder, encoder
from pyasn1.type import univ
from pyasn1_modules import rfc5280

HOST = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
CA = x509.BasicConstraints(ca=True, path_length=None)
NO_CA = x509.BasicConstraints(ca=False, path_length=None)
PRIVATE_OID = x509.ObjectIdentifier("1.2.3.4")
POLICIES = x509.CertificatePolicies([x509.PolicyInformation(PRIVATE_OID, None)])
UNTRUSTED = "signed by an authority that is not trusted here"
WRONG_NAME = "is not valid for 127.0.0.1"


class Holder:
    """A key and its certificate. All extensions are critical."""

    def __init__(self, name: str, issuer: "Holder | None", *extensions: x509.ExtensionType, **options: Any) -> None:
        self.key = options.get("key") or ec.generate_private_key(ec.SECP256R1())
        self.name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name, options.get("string_type"))])
        self.issuer = issuer or self
        start, end = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(days) for days in options.get("days", (-1, 30)))
        builder = x509.CertificateBuilder(self.issuer.name, self.name, self.key.public_key(), x509.random_serial_number(), start, end)
        for extension in extensions:
            builder = builder.add_extension(extension, critical=True)
        self.der = builder.sign(self.issuer.key, options.get("digest", hashes.SHA256())).public_bytes(serialization.Encoding.DER)

    def outdated(self, *, version: str = "v3", sha1: bool = False) -> "Holder":
        """In a form that current libraries no longer write."""
        certificate, _ = decoder.decode(self.der, rfc5280.Certificate())
        tbs = certificate["tbsCertificate"]
        tbs["version"] = version
        if sha1:
            tbs["signature"]["algorithm"] = certificate["signatureAlgorithm"]["algorithm"] = "1.2.840.10045.4.1"
        signature = self.issuer.key.sign(encoder.encode(tbs), ec.ECDSA(hashes.SHA1() if sha1 else hashes.SHA256()))
        certificate["signature"] = univ.BitString.fromOctetString(signature)
        self.der = encoder.encode(certificate)
        return self


@dataclass(frozen=True)
class Kind:
    name: str
    # A part of the sentence with which it is refused; empty: it is accepted.
    fault: str
    chain: Path
    key: Path
    trusted: Path


def rows() -> list[tuple[str, str, list[Holder], Holder]]:
    """The name, the fault, what is presented, and what is trusted."""
    root = Holder("root", None, CA)

    def leaf(issuer: Holder | None, *extensions: x509.ExtensionType, **options: Any) -> Holder:
        return Holder("host", issuer, HOST, *extensions, **options)

    def below(authority: Holder, **options: Any) -> tuple[list[Holder], Holder]:
        return [leaf(authority, **options)], authority

    def through(intermediate: Holder, *extensions: x509.ExtensionType) -> tuple[list[Holder], Holder]:
        return [leaf(intermediate, *extensions), intermediate], root

    def itself(holder: Holder) -> tuple[list[Holder], Holder]:
        return [holder], holder

    p384, p521, other_p521 = (ec.generate_private_key(curve()) for curve in (ec.SECP384R1, ec.SECP521R1, ec.SECP521R1))
    elsewhere = x509.SubjectAlternativeName([x509.DNSName("other.example")])
    one_network = x509.NameConstraints([x509.IPAddress(ipaddress.ip_network("10.0.0.0/8"))], None)
    any_usage = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE])
    for_code = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.CODE_SIGNING])
    return [
        ("issued, and trusted itself", "", *itself(leaf(root))),
        ("issued with CA:true, for any usage", "", [leaf(root, CA, any_usage)], root),
        ("critical policies", "", *through(Holder("intermediate", root, CA, POLICIES), POLICIES)),
        ("P-521", "", *below(Holder("root", None, CA, key=p521), key=other_p521, digest=hashes.SHA512())),
        ("Ed25519 by P-384 with SHA-512", "",
         *below(Holder("root", None, CA, key=p384), key=ed25519.Ed25519PrivateKey.generate(), digest=hashes.SHA512())),
        ("T61String and BMPString", "",
         *below(Holder("ops_ca", None, CA, string_type=_ASN1Type.T61String), string_type=_ASN1Type.BMPString)),
        ("version 1", f"{WRONG_NAME}: it names no host", [Holder("127.0.0.1", root).outdated(version="v1")], root),
        ("wrong name", f"{WRONG_NAME}, but for other.example", [Holder("host", root, elsewhere)], root),
        ("wrong name, trusted itself", WRONG_NAME, *itself(Holder("host", None, CA, elsewhere))),
        ("expired", "expired at 2", *below(root, days=(-3, -2))),
        ("expired, trusted itself", "expired at 2", *itself(leaf(None, CA, days=(-3, -2)))),
        ("expired root", "expired at 2", *below(Holder("root", None, CA, days=(-3, -2)))),
        ("not valid yet", "is not valid before 2", *below(root, days=(2, 3))),
        ("root with another key", UNTRUSTED, [leaf(Holder("root", None, CA))], root),
        ("self-signed with another key", UNTRUSTED, [leaf(None, CA)], leaf(None, CA)),
        ("signed by a trusted server", UNTRUSTED, *below(Holder("server", None, NO_CA))),
        ("signed by a trusted server without constraints", UNTRUSTED, *below(Holder("server", None, elsewhere))),
        ("signed by a version 1 leaf", "is not an authority", *through(Holder("client", root).outdated(version="v1"))),
        ("outside the name constraints", "may not certify", *through(Holder("intermediate", root, CA, POLICIES, one_network))),
        ("unknown critical extension", "unknown critical", [leaf(root, x509.UnrecognizedExtension(PRIVATE_OID, b"\x05\x00"))], root),
        ("for signing code", "extended key usage", [leaf(root, for_code)], root),
        ("for signing code, trusted itself", "extended key usage", *itself(leaf(root, for_code))),
        ("SHA-1", "such as SHA-1", [leaf(root).outdated(sha1=True)], root),
    ]


def kinds(folder: Path) -> list[Kind]:
    usual = Kind("openssl req -x509", "", folder / "usual.pem", folder / "usual.key", folder / "usual.pem")
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost", "-out", usual.chain,
                    "-keyout", usual.key, "-addext", "subjectAltName=IP:127.0.0.1"], check=True, capture_output=True)
    made = [usual]
    for number, (name, fault, chain, trusted) in enumerate(rows()):
        kind = Kind(name, fault, *(folder / f"{number}.{ending}" for ending in ("pem", "key", "trusted")))
        kind.chain.write_text("".join(ssl.DER_cert_to_PEM_cert(holder.der) for holder in chain))
        kind.trusted.write_text(ssl.DER_cert_to_PEM_cert(trusted.der))
        form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        kind.key.write_bytes(chain[0].key.private_bytes(*form))
        made.append(kind)
    return made
