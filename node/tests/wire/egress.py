"""A node whose only way out is a proxy. The proxy connects nowhere: it plays all servers behind it, also inside its tunnels."""

import base64
import hashlib
import json
import ssl
import subprocess
import time
from typing import Any
from urllib.parse import urlsplit

from cloud_services import CANARY, Cloud, Handler, Reply, unpadded
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from sealed_server import CONCLAVE, Server
from wire import check, equal

LOGIN = f"node:{CANARY}"
TLS_HOST = "behind.test"
# Too long for DNS: a direct connection fails on this machine, and no name server is asked.
DOMAIN = f"{'x' * 64}.test"
STS_ANSWER = """<AssumeRoleResponse><AccessKeyId>a</AccessKeyId><SecretAccessKey>b</SecretAccessKey><SessionToken>c</SessionToken>
<Expiration>2100-01-01T00:00:00Z</Expiration></AssumeRoleResponse>"""


class Proxy(Cloud):
    def __init__(self) -> None:
        super().__init__()
        self.RequestHandlerClass = ProxyHandler
        # The first label of each host that was asked for.
        self.hosts: set[str] = set()
        self.tls, self.certificate = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ""


class ProxyHandler(Handler):
    server: Proxy
    is_in_tunnel = False

    def admits(self) -> bool:
        self.server.hosts.add(self.headers["Host"].split(".")[0])
        login = None if self.is_in_tunnel else f"Basic {base64.b64encode(LOGIN.encode()).decode()}"
        if self.headers["Proxy-Authorization"] != login:
            self.send_error(407)
        elif not self.headers.get("User-Agent", "").startswith("conclave/") or self.path.startswith("forbidden."):
            self.send_error(403)
        else:
            return True
        return False

    def tunnel(self) -> None:
        if self.admits():
            self.send_response(200)
            self.end_headers()
            with self.server.tls.wrap_socket(self.connection, server_side=True) as self.request:
                self.is_in_tunnel = True
                self.setup()
                self.handle_one_request()

    def forward(self) -> None:
        if self.admits():
            self.path = urlsplit(self.path)._replace(scheme="", netloc="").geturl()
            self.serve()

    do_CONNECT = tunnel
    do_GET = do_HEAD = do_POST = forward

    def of_aws(self, path: str) -> Reply | None:
        answers: dict[str, Reply] = {
            "/": (200, STS_ANSWER), "/audit": (200, ""),
            "/.well-known/openid-configuration": (200, {"issuer": f"https://{TLS_HOST}", "jwks_uri": f"https://{TLS_HOST}/jwks"}),
            "/api/v1/namespaces/shop/serviceaccounts/app/token": (201, {"status": {"token": "t", "expirationTimestamp": "2100-01-01T00:00:00Z"}}),
        }
        return answers.get(path)

    def of_azure(self, path: str) -> Reply | None:
        """Entra ID, for an application with a certificate."""
        if path != "/tenant/oauth2/v2.0/token":
            return None
        signed, _, signature = self.fields["client_assertion"].rpartition(".")
        key = x509.load_pem_x509_certificate(self.server.certificate.encode()).public_key()
        assert isinstance(key, rsa.RSAPublicKey)
        key.verify(unpadded(signature), signed.encode(), padding.PSS(padding.MGF1(hashes.SHA256()), 32), hashes.SHA256())
        header, claims = (json.loads(unpadded(part)) for part in signed.split("."))
        thumbprint = hashlib.sha256(ssl.PEM_cert_to_DER_cert(self.server.certificate)).digest()
        found = (header["alg"], unpadded(header["x5t#S256"]), claims["iss"], claims["sub"], claims["aud"])
        return self.token(found == ("PS256", thumbprint, "app", "app", f"https://{TLS_HOST}{path}") and claims["nbf"] <= time.time() < claims["exp"])


def behind(proxy: Proxy) -> Server:
    server = Server("azurekeyvault", {"vault_name": "shop", "key_name": "root", "endpoint": f"http://seal.{DOMAIN}"}, {
        "HTTPS_PROXY": f"http://{LOGIN}@{proxy.host}", "http_proxy": f"{LOGIN}@{proxy.host}", "NO_PROXY": f"excepted.{DOMAIN}",
        "SSL_CERT_FILE": "both.pem", "AZURE_CLIENT_CERTIFICATE_PATH": "both.pem", "AZURE_AUTHORITY_HOST": TLS_HOST,
        "AZURE_TENANT_ID": "tenant", "AZURE_CLIENT_ID": "app", "GCE_METADATA_HOST": f"metadata.{DOMAIN}"})
    command = f"openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -subj /CN=a -addext subjectAltName=DNS:{TLS_HOST}"
    proxy.certificate = subprocess.run(command.split(), cwd=server.folder, check=True, capture_output=True, text=True).stdout
    server.write("both.pem", proxy.certificate + (server.folder / "key.pem").read_text())
    proxy.tls.load_cert_chain(server.folder / "both.pem")
    return server


def write(server: Server, path: str, body: dict[str, Any], refusal: str = "") -> None:
    answer = server.ask("POST", path, body)
    said = answer.body.decode()
    check((answer.status >= 400) == bool(refusal) and refusal in said and CANARY not in said, f"{path}: {answer.status} {said}")


def fails(server: Server, reason: str, *words: str) -> None:
    variables = {**server.variables, "VAULT_ADDR": server.address}
    done = subprocess.run([CONCLAVE, *words], cwd=server.folder, env=variables, capture_output=True, text=True, timeout=60, check=False)
    check(reason in done.stderr, f"{words}: {done.stderr}")


def through_the_proxy(server: Server, proxy: Proxy) -> None:
    write(server, "sys/auth/jwt", {"type": "jwt"})
    proxy.outages = {"/openid-configuration": [503], "/app/token": [429]}
    write(server, "auth/jwt/config", {"oidc_discovery_url": f"https://{TLS_HOST}"})
    write(server, "auth/jwt/config", {"jwks_url": "https://forbidden.test"}, "the proxy refused")
    write(server, "auth/jwt/config", {"jwks_url": "https://other.test"}, "not valid for other.test")
    write(server, "sys/mounts/aws", {"type": "aws"})
    write(server, "aws/config/root", {"access_key": "a", "secret_key": CANARY, "sts_endpoint": f"https://{TLS_HOST}"})
    write(server, "aws/roles/app", {"credential_type": "assumed_role", "role_arns": "arn:aws:iam::123456789012:role/app"})
    write(server, "aws/sts/app", {})
    write(server, "sys/mounts/kubernetes", {"type": "kubernetes"})
    write(server, "kubernetes/config", {"kubernetes_host": f"https://{TLS_HOST}", "service_account_jwt": CANARY, "disable_local_ca_jwt": True})
    write(server, "kubernetes/roles/app", {"allowed_kubernetes_namespaces": "shop", "service_account_name": "app"})
    write(server, "kubernetes/creds/app", {})
    equal(list(proxy.outages.values()), [[], []], "outages that nobody met")
    write(server, "sys/audit/http", {"type": "http", "options": {"uri": f"https://{TLS_HOST}/audit"}})
    write(server, "sys/storage/raft/snapshot-auto/config/offsite", {
        "interval": "1h", "storage_type": "aws-s3", "aws_s3_bucket": "backups", "aws_s3_endpoint": f"http://backups.{DOMAIN}",
        "aws_s3_disable_tls": True, "aws_access_key_id": "a", "aws_secret_access_key": CANARY})
    server.until(lambda: "/audit" in proxy.paths and "backups" in proxy.hosts, "audit records and a backup pass the proxy")
    fails(server, "answered 404", "operator", "snapshot", "verify", f"http://download.{DOMAIN}/a")


def never_through_it(server: Server, proxy: Proxy) -> None:
    fails(server, "did not answer: ", "operator", "snapshot", "verify", f"http://excepted.{DOMAIN}/a")
    fails(server, "did not answer: ", "login", "-method=gcp", "role=app")
    local = Cloud()
    write(server, "auth/jwt/config", {"jwks_url": f"{local.url}/local"}, "404")
    check("/local" in local.paths, "a server on this machine was not asked")
    token = server.ask("POST", "sys/cluster/join-token", {}).json["data"]["token"]
    joining = Server(server.kind, server.settings, {
        "HTTP_PROXY": server.variables["http_proxy"], "CONCLAVE_JOIN_ADDR": f"http://member.{DOMAIN}", "CONCLAVE_JOIN_TOKEN": token})
    joining.start()
    joining.until(lambda: "it did not answer: " in joining.log(), "it tries to join")
    joining.stop()
    equal(proxy.hosts, {"seal", "behind", "forbidden", "other", "backups", "download"}, "the hosts that the proxy was asked for")


def main() -> None:
    proxy = Proxy()
    server = behind(proxy)
    server.start()
    server.founds()
    through_the_proxy(server, proxy)
    never_through_it(server, proxy)
    right = server.variables
    for variables, reason in (
        ({"HTTPS_PROXY": f"http://other:{CANARY}@{proxy.host}"}, "the proxy needs a valid user"),
        ({"HTTPS_PROXY": f"socks5://{LOGIN}@{proxy.host}"}, "HTTPS_PROXY must be"),
        ({"AZURE_CLIENT_CERTIFICATE_PATH": "key.pem"}, "must hold the certificate"),
        ({"CONCLAVE_PROXY_FROM_ENVIRONMENT": "false", "AZURE_AUTHORITY_HOST": DOMAIN}, "did not answer: "),
    ):
        server.variables = right | variables
        server.waits(reason)


if __name__ == "__main__":
    main()
