"""An ACME client that can also send what no real one would, and the servers that answer its challenges."""

import base64
import contextlib
import hashlib
import hmac
import http.server
import ipaddress
import json
import socket
import ssl
import threading
from typing import Any

import requests
from acme_network import URL, Data, Network, self_signed
from basics import TIMEOUT_S, check, equal, eventually
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa, utils

HASHES: dict[str, Any] = {"256": hashes.SHA256, "384": hashes.SHA384, "512": hashes.SHA512}
CURVES: dict[str, Any] = {"ES256": ec.SECP256R1, "ES384": ec.SECP384R1, "ES512": ec.SECP521R1}
ACME_IDENTIFIER = x509.ObjectIdentifier("1.3.6.1.5.5.7.1.31")
JOSE = {"Content-Type": "application/jose+json"}


def b64(value: bytes | Data | None) -> str:
    data = json.dumps(value).encode() if isinstance(value, dict) else value or b""
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def general_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)


class Key:
    def __init__(self, algorithm: str = "ES256", rsa_bits: int = 2048) -> None:
        self.algorithm = algorithm
        self.private: Any
        if algorithm in CURVES:
            self.private = ec.generate_private_key(CURVES[algorithm]())
            point, self.size = self.private.public_key().public_numbers(), (self.private.key_size + 7) // 8
            self.jwk = {"crv": f"P-{self.private.key_size}", "kty": "EC", "x": b64(point.x.to_bytes(self.size)), "y": b64(point.y.to_bytes(self.size))}
        elif algorithm == "EdDSA":
            self.private = ed25519.Ed25519PrivateKey.generate()
            self.jwk = {"crv": "Ed25519", "kty": "OKP", "x": b64(self.private.public_key().public_bytes_raw())}
        else:
            self.private = rsa.generate_private_key(65537, rsa_bits)
            self.jwk = {"e": "AQAB", "kty": "RSA", "n": b64(self.private.public_key().public_numbers().n.to_bytes(rsa_bits // 8))}
        self.thumbprint = b64(hashlib.sha256(json.dumps(self.jwk, separators=(",", ":")).encode()).digest())

    def signature(self, data: bytes) -> bytes:
        if self.algorithm == "EdDSA":
            return bytes(self.private.sign(data))
        digest = HASHES[self.algorithm[2:]]()
        if self.algorithm in CURVES:
            return b"".join(number.to_bytes(self.size) for number in utils.decode_dss_signature(self.private.sign(data, ec.ECDSA(digest))))
        pad = padding.PSS(padding.MGF1(digest), digest.digest_size) if self.algorithm[0] == "P" else padding.PKCS1v15()
        return bytes(self.private.sign(data, pad, digest))

    def jws(self, header: Data, payload: Data | None) -> Data:
        protected = b64({"alg": self.algorithm, **header})
        return {"protected": protected, "payload": b64(payload), "signature": b64(self.signature(f"{protected}.{b64(payload)}".encode()))}

    def csr(self, *names: str, subject: str = "", extension: x509.ExtensionType | None = None) -> Data:
        builder = x509.CertificateSigningRequestBuilder(x509.Name.from_rfc4514_string(subject))
        for wanted in filter(None, [names and x509.SubjectAlternativeName(map(general_name, names)), extension]):
            builder = builder.add_extension(wanted, False)
        csr = builder.sign(self.private, None if self.algorithm == "EdDSA" else hashes.SHA256())
        return {"csr": b64(csr.public_bytes(serialization.Encoding.DER))}


def refused(answer: requests.Response, kind: str, status: int = 400) -> None:
    equal((answer.status_code, answer.json().get("type")), (status, f"urn:ietf:params:acme:error:{kind}"), answer.text)
    check(answer.headers["Content-Type"] == "application/problem+json" and bool(answer.headers["Replay-Nonce"]), "the headers of a refusal")


class Client:
    def __init__(self, net: Network, directory: str = "roles/web/acme", key: Key | None = None) -> None:
        self.key, self.base, self.url = key or Key(), f"{URL}/{directory}", ""
        self.session, self.trusted = requests.Session(), net.trusted

    def http(self, method: str, url: str, **more: Any) -> requests.Response:
        return self.session.request(method, url, verify=self.trusted, timeout=TIMEOUT_S, **more)

    def absolute(self, url: str) -> str:
        return url if "://" in url else f"{self.base}/{url}"

    def signed(self, target: str, payload: Data | None = None, /, **header: Any) -> Data:
        signer = {"kid": self.url} if self.url else {"jwk": self.key.jwk}
        nonce = self.http("HEAD", f"{self.base}/new-nonce").headers["Replay-Nonce"]
        return self.key.jws({"url": self.absolute(target), "nonce": nonce, **signer, **header}, payload)

    def send(self, target: str, message: Data) -> requests.Response:
        return self.http("POST", self.absolute(target), data=json.dumps(message), headers=JOSE)

    def post(self, target: str, payload: Data | None = None, /, **header: Any) -> requests.Response:
        return self.send(target, self.signed(target, payload, **header))

    def ok(self, target: str, payload: Data | None = None, status: int = 200) -> Data:
        answer = self.post(target, payload)
        equal(answer.status_code, status, f"{target}: {answer.text}")
        return {"url": answer.headers.get("Location"), **(answer.json() if answer.content else {})}

    def register(self, **fields: Any) -> "Client":
        self.url = self.ok("new-account", fields, 201)["url"]
        return self

    def binding(self, eab: Data, jwk: Data | None = None) -> Data:
        protected, payload = b64({"alg": "HS256", "kid": eab["id"], "url": f"{self.base}/new-account"}), b64(jwk or self.key.jwk)
        mac = hmac.digest(base64.urlsafe_b64decode(eab["key"] + "="), f"{protected}.{payload}".encode(), "sha256")
        return {"externalAccountBinding": {"protected": protected, "payload": payload, "signature": b64(mac)}}

    def order(self, *names: str, **fields: Any) -> Data:
        return self.ok("new-order", identifiers(*names) | fields, 201)

    def challenge(self, authorization: str, kind: str) -> tuple[Data, str]:
        """With its key authorization."""
        found = next(challenge for challenge in self.ok(authorization)["challenges"] if challenge["type"] == kind)
        return found, f"{found['token']}.{self.key.thumbprint}"

    def outcome(self, authorization: str) -> Data:
        eventually(lambda: self.ok(authorization)["status"] != "pending", "a validation ends", 60)
        return self.ok(authorization)

    def finish(self, order: Data, csr: Data) -> bytes:
        for authorization in order["authorizations"]:
            outcome = self.outcome(authorization)
            equal(outcome["status"], "valid", str(outcome))
        return self.post(self.ok(order["finalize"], csr)["certificate"]).content


def identifiers(*names: str) -> Data:
    return {"identifiers": [{"type": "ip" if isinstance(general_name(name), x509.IPAddress) else "dns", "value": name} for name in names]}


class Site:
    """Answers on ports 80 and 443 of one address, and counts its connections."""

    def __init__(self, net: Network, address: str) -> None:
        self.net, self.connections = net, 0
        # By path: the status, and the body or the place to go to.
        self.pages: dict[str, tuple[int, str]] = {}
        self.proofs: dict[str, ssl.SSLContext] = {}
        self.tls = net.tls_server(self_signed([x509.DNSName("other.example")]))
        self.tls.sni_callback = lambda connection, name, _: setattr(connection, "context", self.proofs.get(name or "", self.tls))
        for port in (80, 443):
            listener = socket.create_server((address, port), family=socket.AF_INET6 if ":" in address else socket.AF_INET)
            threading.Thread(target=self.serve, args=(listener, port), daemon=True).start()

    def serve(self, listener: socket.socket, port: int) -> None:
        pages = self.pages

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                status, text = pages.get(self.path, (404, ""))
                head = f"Location: {text}\r\n" if status == 302 else ""
                # At port 443 the document ends with the connection, without TLS's close_notify.
                head += f"Content-Length: {len(text)}\r\n" if port == 80 else ""
                self.wfile.write(f"HTTP/1.0 {status} x\r\n{head}\r\n{text}".encode())

        while True:
            connection, client = listener.accept()
            self.connections += 1
            with contextlib.suppress(OSError), self.tls.wrap_socket(connection, server_side=True) if port == 443 else connection as stream:
                Handler(stream, client, None)  # type: ignore[arg-type]

    def prove_by_alpn(self, name: str, key_authorization: str, more: tuple[str, ...] = (), critical: bool = True, alpn: bool = True) -> None:
        proof = x509.UnrecognizedExtension(ACME_IDENTIFIER, b"\x04\x20" + hashlib.sha256(key_authorization.encode()).digest())
        context = self.net.tls_server(self_signed([general_name(one) for one in (name, *more)], (proof, critical)))
        context.set_alpn_protocols(["acme-tls/1" if alpn else "http/1.1"])
        self.proofs[getattr(general_name(name).value, "reverse_pointer", name)] = context
