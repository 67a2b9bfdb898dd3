"""nginx, with CRLs that an agent keeps, and the certificate login judge the clients of a CA that `pki init` has made.

Usage: pki_verifiers.py revocations | renewals
"""

import http.client
import json
import socket
import ssl
import sys
import time
import urllib.parse
from pathlib import Path
from typing import Any

from agent_runs import ADDRESS, Run
from basics import TIMEOUT_S
from pki import post
from pki_agent import QUIET, agent
from wire import BAO, CA_CERT, NODES, TOKEN, check, conclave, equal, eventually, request

NGINX = """
daemon off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
    server {
        listen unix:FOLDER/socket ssl;
        ssl_certificate server.pem;
        ssl_certificate_key server.pem;
        ssl_client_certificate root.pem;
        ssl_verify_client on;
        ssl_verify_depth 2;
        ssl_crl CRLS;
        return 200;
    }
}
"""


class Client:
    """Has a new certificate, and shows it with its issuer."""

    def __init__(self, mount: str, name: str, role: str = "default", token: str = TOKEN) -> None:
        answer = request(ADDRESS, "POST", f"/v1/{mount}/issue/{role}", {"common_name": f"{name}.example.com"}, token)
        equal(answer.status, 200, f"a certificate for {name}: {answer.body!r}")
        self.mount, self.issued = mount, answer.json["data"]
        self.file = Run().folder / "client.pem"
        self.file.write_text("\n".join(self.issued[part] for part in ("private_key", "certificate", "issuing_ca")))

    def revoke(self) -> None:
        post(f"{self.mount}/revoke", {"certificate": self.issued["certificate"]})

    def post(self, path: str, body: dict[str, str], token: str = "") -> dict[str, Any]:
        tls = ssl.create_default_context(cafile=CA_CERT)
        tls.load_cert_chain(self.file)
        connection = http.client.HTTPSConnection(urllib.parse.urlsplit(NODES[-1]["api_addr"]).netloc, timeout=TIMEOUT_S, context=tls)
        connection.request("POST", f"/v1/{path}", json.dumps(body), {"X-Vault-Token": token} if token else {})
        answer: dict[str, Any] = json.load(connection.getresponse())
        connection.close()
        return answer

    def login(self, role: str = "issuer") -> dict[str, Any]:
        return self.post(f"auth/{self.mount}/login", {"name": role})

    def verdicts(self) -> set[str]:
        """Those of all login roles."""
        return {verdict(self.login(role)) for role in ("root", "issuer", "ocsp")}


def verdict(answer: dict[str, Any]) -> str:
    return "accepted" if answer.get("auth") else "revoked" if "has revoked" in str(answer) else str(answer)


class Proxy:
    def __init__(self, mount: str, root: str, path: str, field: str) -> None:
        self.nginx = Run()
        folder = self.nginx.folder
        contents = "".join(f"{{{{ with secret `{one}/{path}` }}}}{{{{ .Data.{field} }}}}\\n{{{{ end }}}}" for one in (f"{mount}-root", mount))
        reload = f"test ! -s {folder}/nginx.pid || kill -HUP $(cat {folder}/nginx.pid)"
        self.agent = agent(f'{QUIET}\ntemplate {{ destination = "crls.pem" contents = "{contents}" command = ["sh", "-c", "{reload}"] }}', mount)
        eventually(lambda: self.agent.text("crls.pem"), "the agent writes the CRLs")
        (folder / "root.pem").write_text(root)
        (folder / "server.pem").write_text(Client(mount, "proxy").file.read_text())
        (folder / "nginx.conf").write_text(NGINX.replace("FOLDER", str(folder)).replace("CRLS", str(self.agent.folder / "crls.pem")))
        self.nginx.start([str(Path(BAO).with_name("nginx")), "-p", f"{folder}/", "-c", "nginx.conf", "-e", "stderr"], {})
        eventually(lambda: self.nginx.text("nginx.pid"), "nginx starts")

    def status(self, client: Client) -> int:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        tls.load_cert_chain(client.file)
        answers: list[bytes] = []

        def ask() -> bool:
            """A reload closes the connections that have sent no request yet."""
            try:
                with tls.wrap_socket(socket.socket(socket.AF_UNIX)) as peer:
                    peer.settimeout(TIMEOUT_S)
                    peer.connect(str(self.nginx.folder / "socket"))
                    peer.sendall(b"GET / HTTP/1.0\r\n\r\n")
                    answers.extend(peer.recv(100).split()[1:2])
            except (ConnectionError, ssl.SSLEOFError, ssl.SSLZeroReturnError):
                return False
            return bool(answers)

        eventually(ask, "nginx answers")
        return int(answers[0])

    def refuses(self, client: Client, why: str) -> None:
        eventually(lambda: self.status(client) == 400, f"nginx refuses {why}")


def set_up(mount: str, *flags: str) -> list[Proxy]:
    root = conclave("pki", "init", f"-mount={mount}", "-field=certificate", *flags, "example.com")
    issuer = conclave("read", "-field=certificate", f"{mount}/cert/ca")
    post(f"sys/auth/{mount}", {"type": "cert"})
    for role, trusted in (("root", root), ("issuer", issuer), ("ocsp", issuer)):
        post(f"auth/{mount}/certs/{role}", {"certificate": trusted, "ocsp_enabled": role == "ocsp"})
    readable = (f"{mount}/cert/*", f"{mount}-root/cert/*", "sys/events/subscribe/*")
    post(f"sys/policies/acl/{mount}", {"policy": "".join(f'path "{path}" {{ capabilities = ["read"] }}\n' for path in readable)})
    first = Client(mount, "first")
    eventually(lambda: first.verdicts() == {"accepted"}, "all roles accept a certificate")
    return [Proxy(mount, root, *source) for source in (("cert/crls", "crl"), ("cert/crl", "certificate"), ("issuer/default/crl", "crl"))]


def a_leaver_is_locked_out(mount: str, proxy: Proxy) -> None:
    post(f"{mount}/roles/unstored", {"allow_any_name": True, "key_type": "ec", "ttl": "1h", "no_store": True})
    post("sys/policies/acl/edge-issuing", {"policy": f'path "{mount}/issue/*" {{ capabilities = ["update"] }}'})
    post("sys/auth/edge-people", {"type": "userpass"})
    post("auth/edge-people/users/lea", {"password": "a password", "token_policies": "edge-issuing"})
    token = request(ADDRESS, "POST", "/v1/auth/edge-people/login/lea", {"password": "a password"}, "").json["auth"]["client_token"]
    clients = [Client(mount, name, role, token) for name, role in (("lea", "default"), ("laptop", "unstored"), ("shop", "default"))]
    tokens = [one.login()["auth"]["client_token"] for one in clients]
    conclave("identity", "offboard", "-mount=edge-people", "lea")
    equal([verdict(one.login()) for one in clients], ["revoked", "revoked", "accepted"], "her own, her unstored one and a service's")
    equal([request(ADDRESS, "GET", "/v1/auth/token/lookup-self", None, one).status for one in tokens], [403, 403, 200], "their tokens")
    proxy.refuses(clients[0], "a leaver")
    equal(proxy.status(clients[2]), 200, "the service at nginx")


def revocations() -> None:
    proxies = set_up("edge")
    valid, revoked = Client("edge", "valid"), Client("edge", "revoked")
    post("auth/edge/certs/pinned", {"certificate": valid.issued["certificate"]})
    token = revoked.login()["auth"]["client_token"]
    equal(verdict(revoked.post("auth/token/renew-self", {}, token)), "accepted", "a renewal")
    revoked.revoke()
    equal((valid.verdicts(), revoked.verdicts()), ({"accepted"}, {"revoked"}), "logins after a revocation")
    equal(verdict(revoked.post("auth/token/renew-self", {}, token)), "revoked", "a renewal after it")
    for proxy in proxies:
        proxy.refuses(revoked, "a revoked client")
        equal(proxy.status(valid), 200, "a valid client at nginx")
    a_leaver_is_locked_out("edge", proxies[0])

    equal(verdict(valid.login("pinned")), "accepted", "a role that trusts one certificate")
    post("edge/issuer/default/revoke", {})
    for proxy in proxies:
        proxy.refuses(valid, "the client of a revoked intermediate")
    for mount in ("edge", "edge-root"):
        equal(request(ADDRESS, "DELETE", f"/v1/sys/mounts/{mount}?purge=true").status // 100, 2, f"{mount} is purged")
    equal(valid.verdicts() | {verdict(valid.login("pinned"))}, {"revoked"}, "logins below a revoked intermediate, without its mounts")


def renewals() -> None:
    """Until the intermediate that the login roles trust has expired."""
    proxies = set_up("brief", "-intermediate-ttl=60s", "-ttl=20s")
    first_end, issuers, crossed = time.time() + 62, set(), 0
    clients: list[Client] = []
    while len(issuers) < 4 or time.time() < first_end:
        newest = Client("brief", "valid")
        if clients and newest.issued["issuing_ca"] not in issuers:
            revoked = clients.pop()
            revoked.revoke()
            equal(revoked.verdicts(), {"revoked"}, "logins of a revoked client of the previous issuer")
            for proxy in proxies:
                proxy.refuses(revoked, "a revoked client of the previous issuer")
            check(time.time() < revoked.issued["expiration"], "it was refused before it expired")
        issuers.add(newest.issued["issuing_ca"])
        clients = [one for one in clients if one.issued["expiration"] > time.time() + 8] + [newest]
        crossed += clients[0].issued["issuing_ca"] != newest.issued["issuing_ca"]
        for client in (clients[0], newest):
            equal(({proxy.status(client) for proxy in proxies}, client.verdicts()), ({200}, {"accepted"}), f"with issuer {len(issuers)}")
        time.sleep(0.5)
    check(crossed >= 3, "clients of earlier issuers were tried")


if __name__ == "__main__":
    {"revocations": revocations, "renewals": renewals}[sys.argv[1]]()
