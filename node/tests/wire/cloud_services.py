"""Stand-ins for the services of Google Cloud and Azure, and for AWS's sources of credentials, written from their documents.

One server on a loopback address plays them all. It checks what the real ones check, and misbehaves on request.
"""

import base64
import http.server
import json
import os
import re
import threading
import time
import urllib.parse
from typing import Any

from cryptography.exceptions import InvalidSignature, InvalidTag
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

# A status, and a text or JSON.
Reply = tuple[int, Any]

# Part of every secret, and of every error's message: no log and no error may have it.
CANARY = "canary-5e1f"
POD_TOKEN, ACCESS_TOKEN, CLIENT_SECRET = f"pod.{CANARY}", f"access.{CANARY}", f"client.{CANARY}"
GOOGLE_KEY = "projects/shop/locations/global/keyRings/ring/cryptoKeys/root"
OAEP = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), None)


def crc32c(data: bytes) -> str:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return str(crc ^ 0xFFFFFFFF)


def unpadded(text: str) -> bytes:
    return base64.urlsafe_b64decode(text + "==")


def new_key() -> rsa.RSAPrivateKey:
    return rsa.generate_private_key(65537, 2048)


ACCOUNT_KEY = new_key()


class Cloud(http.server.ThreadingHTTPServer):
    def __init__(self, session: tuple[str, str, str] = ("", "", "")) -> None:
        """`session`: the temporary key that AWS's sources hand out."""
        super().__init__(("127.0.0.1", 0), Handler)
        self.host = f"127.0.0.1:{self.server_port}"
        self.url = f"http://{self.host}"
        self.session = session
        self.lifetime_s = 3600
        # How often credentials were handed out, and the paths of all requests.
        self.issued = 0
        self.paths: list[str] = []
        # Statuses that the next requests get, by the end of their path.
        self.outages: dict[str, list[int]] = {}
        # How the KMS misbehaves.
        self.fault = ""
        self.google_keys = [AESGCM(os.urandom(32))]
        self.azure_keys = {os.urandom(16).hex(): ACCOUNT_KEY}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def rotate(self) -> None:
        self.google_keys.append(AESGCM(os.urandom(32)))
        self.azure_keys[os.urandom(16).hex()] = new_key()

    def service_account(self, key: rsa.RSAPrivateKey = ACCOUNT_KEY) -> str:
        pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        return json.dumps({"type": "service_account", "private_key_id": "1", "private_key": pem.decode(),
                           "client_email": "seal@shop.example", "token_uri": f"{self.url}/token"})

    def handle_error(self, request: object, client_address: object) -> None:
        """A client that gave up is no error."""


class Handler(http.server.BaseHTTPRequestHandler):
    server: Cloud

    def log_message(self, *_: object) -> None:
        pass

    def serve(self) -> None:
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        path, _, query = self.path.partition("?")
        self.fields = dict(urllib.parse.parse_qsl(query or self.body))
        self.server.paths.append(path)
        if outage := next((left for end, left in self.server.outages.items() if left and path.endswith(end)), None):
            status, body = outage.pop(), ""
        elif path.startswith(("/v1/projects/", "/keys/")):
            status, body = self.kms(path)
        else:
            status, body = self.of_aws(path) or self.of_google(path) or self.of_azure(path) or (404, "")
        data = (body if isinstance(body, str) else json.dumps(body)).encode()
        self.send_response(status)
        self.send_header("Location", f"{self.server.url}/elsewhere")
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    do_GET = do_PUT = do_POST = serve

    def has(self, **fields: str) -> bool:
        return fields.items() <= self.fields.items()

    def end(self) -> str:
        self.server.issued += 1
        return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + self.server.lifetime_s))

    def of_aws(self, path: str) -> Reply | None:
        key = dict(zip(("AccessKeyId", "SecretAccessKey", "Token"), self.server.session, strict=True))
        if path == "/latest/api/token":
            return (200, POD_TOKEN) if self.command == "PUT" and self.headers["X-aws-ec2-metadata-token-ttl-seconds"] else (400, "")
        if path.startswith("/latest/"):
            if self.headers["X-aws-ec2-metadata-token"] != POD_TOKEN:
                return 401, ""
            if path == "/latest/meta-data/iam/security-credentials/node":
                return 200, {"Code": "Success", **key, "Expiration": self.end()}
            return {"/latest/meta-data/iam/security-credentials/": (200, "node"),
                    "/latest/meta-data/placement/region": (200, "us-east-1")}.get(path)
        if path == "/private.snap":
            return (200, "no backup") if self.headers["X-Amz-Security-Token"] == key["Token"] else (403, "")
        if path == "/v1/credentials":
            return (200, {**key, "Expiration": self.end()}) if self.headers["Authorization"] == POD_TOKEN else (401, CANARY)
        if self.has(Action="AssumeRoleWithWebIdentity"):
            if not self.has(WebIdentityToken=POD_TOKEN):
                return 400, f"<ErrorResponse><Error><Code>InvalidIdentityToken</Code><Message>{CANARY}</Message></Error></ErrorResponse>"
            key |= {"SessionToken": key["Token"], "Expiration": self.end()}
            return 200, "<Credentials>" + "".join(f"<{name}>{value}</{name}>" for name, value in key.items()) + "</Credentials>"
        return None

    def token(self, is_right: bool, lifetime: type = int) -> Reply:
        if not is_right:
            return 400, {"error": "invalid_grant", "error_description": CANARY}
        self.end()
        return 200, {"access_token": ACCESS_TOKEN, "expires_in": lifetime(self.server.lifetime_s), "token_type": "Bearer"}

    def is_assertion_right(self) -> bool:
        signed, _, signature = self.fields["assertion"].rpartition(".")
        try:
            ACCOUNT_KEY.public_key().verify(unpadded(signature), signed.encode(), padding.PKCS1v15(), hashes.SHA256())
        except InvalidSignature:
            return False
        header, claims = (json.loads(unpadded(part)) for part in signed.split("."))
        return (header["alg"], claims["iss"], claims["aud"]) == ("RS256", "seal@shop.example", f"{self.server.url}/token") \
            and claims["iat"] <= time.time() < claims["exp"] <= claims["iat"] + 3600 and claims["scope"].endswith("/cloud-platform")

    def of_google(self, path: str) -> Reply | None:
        if path == "/token":
            return self.token(self.has(grant_type="refresh_token", refresh_token=CLIENT_SECRET)
                              or self.has(grant_type="urn:ietf:params:oauth:grant-type:jwt-bearer") and self.is_assertion_right())
        if path == "/computeMetadata/v1/instance/service-accounts/default/token":
            return self.token(self.headers["Metadata-Flavor"] == "Google")
        if path == "/v1/token" and self.has(grant_type="urn:ietf:params:oauth:grant-type:token-exchange", subject_token=POD_TOKEN):
            return 200, {"access_token": "federated", "expires_in": 3600}
        if path == "/v1/seal@shop.example:generateAccessToken" and self.headers["Authorization"] == f"Bearer {ACCESS_TOKEN}":
            return (200, {"accessToken": ACCESS_TOKEN, "expireTime": self.end()}) if json.loads(self.body)["delegates"] == ["between"] else None
        if path.endswith(":generateAccessToken") and self.headers["Authorization"] == "Bearer federated":
            return 200, {"accessToken": ACCESS_TOKEN, "expireTime": self.end()}
        return None

    def of_azure(self, path: str) -> Reply | None:
        if path == "/tenant/oauth2/v2.0/token":
            assertion = {"client_assertion": POD_TOKEN, "client_assertion_type": "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"}
            if not self.has(client_secret=CLIENT_SECRET) and not self.has(**assertion):
                return 401, {"error": "invalid_client", "error_codes": [7000215], "error_description": CANARY}
            return self.token(self.has(grant_type="client_credentials", client_id="app", scope="https://vault.azure.net/.default"))
        # These write their numbers as texts.
        is_for_vaults = self.has(resource="https://vault.azure.net", client_id="app")
        if path == "/metadata/identity/oauth2/token":
            return self.token(is_for_vaults and self.headers["Metadata"] == "true" and self.has(**{"api-version": "2018-02-01"}), str)
        if path == "/msi/token" and is_for_vaults and self.headers["X-IDENTITY-HEADER"] == POD_TOKEN:
            self.end()
            return 200, {"access_token": ACCESS_TOKEN, "expires_on": str(int(time.time()) + 3600)}
        return None

    def kms(self, path: str) -> Reply:
        fault = self.server.fault
        if fault == "slow":
            time.sleep(30)
        if self.headers["Authorization"] != f"Bearer {ACCESS_TOKEN}" or fault == "denying":
            return 403, {"error": {"status": "PERMISSION_DENIED", "code": "Forbidden", "message": CANARY}}
        answers = {"redirecting": (307, ""), "endless": (200, CANARY * 100_000), "garbling": (200, f"<html>{CANARY}"),
                   "rambling": (400, {"error": {"status": f"{CANARY} " * 9, "code": CANARY * 9}})}
        call = self.key_vault if path.startswith("/keys/") else self.cloud_kms
        return answers.get(fault) or call(path, json.loads(self.body))

    def decrypted(self, plaintext: bytes) -> bytes:
        return os.urandom(32) if self.server.fault == "lying" else plaintext

    def cloud_kms(self, path: str, body: dict[str, str]) -> Reply:
        name, method = path.removeprefix("/v1/").split(":")
        if name != GOOGLE_KEY:
            return 404, {"error": {"status": "NOT_FOUND"}}
        given = {field: base64.b64decode(text, validate=True) for field, text in body.items() if not field.endswith("Crc32c")}
        if any(body[f"{field}Crc32c"] != crc32c(value) for field, value in given.items()):
            return 400, {"error": {"status": "INVALID_ARGUMENT"}}
        keys, context = self.server.google_keys, given.get("additionalAuthenticatedData")
        if method == "encrypt":
            nonce = os.urandom(12)
            field, value = "ciphertext", bytes([len(keys)]) + nonce + keys[-1].encrypt(nonce, given["plaintext"], context)
            more = {"name": f"{name}/cryptoKeyVersions/{len(keys)}", "verifiedPlaintextCrc32c": True,
                    "verifiedAdditionalAuthenticatedDataCrc32c": True}
        else:
            blob = given["ciphertext"]
            try:
                field, value, more = "plaintext", self.decrypted(keys[blob[0] - 1].decrypt(blob[1:13], blob[13:], context)), {}
            except InvalidTag:
                return 400, {"error": {"status": "INVALID_ARGUMENT"}}
        checksum = "1" if self.server.fault == "corrupting" else crc32c(value)
        return 200, {field: base64.b64encode(value).decode(), f"{field}Crc32c": checksum, **more}

    def key_vault(self, path: str, body: dict[str, str]) -> Reply:
        found, keys = re.fullmatch(r"/keys/root/(?:(\w+)/)?(wrapkey|unwrapkey)", path), self.server.azure_keys
        if not found:
            return 404, {"error": {"code": "KeyNotFound"}}
        if body["alg"] != "RSA-OAEP-256" or "api-version" not in self.fields or not re.fullmatch(r"[\w-]+", body["value"]):
            return 400, {"error": {"code": "BadParameter"}}
        version, value = found[1] or list(keys)[-1], unpadded(body["value"])
        key = keys[version]
        value = key.public_key().encrypt(value, OAEP) if found[2] == "wrapkey" else self.decrypted(key.decrypt(value, OAEP))
        return 200, {"kid": f"{self.server.url}/keys/root/{version}", "value": base64.urlsafe_b64encode(value).decode().rstrip("=")}
