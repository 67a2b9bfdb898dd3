"""Deliverers follow a change of their role, and replace what ends with their token: once, and in time."""

import json
import socket
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from agent_runs import ADDRESS, CONCLAVE, Run, put, write
from cryptography import x509
from gateways import Misbehaving
from wire import CA_CERT, check, equal, eventually, free_port, request

PATIENCE_S = 90
GATEWAY = Misbehaving(ADDRESS, CA_CERT, 0)
PERSIST = {"persist": {"type": "file", "path": "cache"}}
SERIAL = "{{ with secret `pki/issue/leased` `common_name=app` }}{{ .Data.serial_number }}{{ end }}"
PEM = "{{ with pkiCert `pki/issue/leased` `common_name=app` }}{{ .Key }}{{ .Cert }}{{ end }}"


class CachingLogins(Misbehaving):
    """It repeats the response to the first login, as Vault's proxy does."""

    login = b""

    def _pass_on(self, request: bytes, client: socket.socket, is_cut_off: bool = False) -> None:
        if b"/login " not in request.partition(b"\r\n")[0]:
            return super()._pass_on(request, client, is_cut_off)
        if not self.login:
            near, far = socket.socketpair()
            with near:
                super()._pass_on(request, near)
            with far, far.makefile("rb") as reader:
                self.login = reader.read()
        client.sendall(self.login)


class Service(Run):
    """It has an AppRole of its own."""

    def __init__(self, name: str, **role: object) -> None:
        super().__init__()
        self.name, self.address = name, GATEWAY.open(name)
        self.set_role(role_id=name, **role)
        self.secret_id = request(ADDRESS, "POST", f"/v1/auth/approle/role/{name}/secret-id", {}).json["data"]["secret_id"]

    def set_role(self, **fields: object) -> None:
        write(f"auth/approle/role/{self.name}", fields)

    def start_agent(self, templates: dict[str, str], **blocks: object) -> None:
        (self.folder / "role_id").write_text(self.name)
        (self.folder / "secret_id").write_text(self.secret_id)
        method = {"type": "approle", "config": {"role_id_file_path": "role_id", "secret_id_file_path": "secret_id"}}
        files = [{"destination": name, "contents": text} for name, text in templates.items()]
        config = {"auto_auth": {"method": [method], "sink": [{"type": "file", "config": {"path": "sink"}}]}, "template": files, **blocks}
        (self.folder / "agent.json").write_text(json.dumps(config))
        self.start([CONCLAVE, "agent", "-config=agent.json"], {"VAULT_ADDR": self.address})

    def run_watching(self, code: int, *secrets: str) -> None:
        variables = {"VAULT_ADDR": self.address, "CONCLAVE_ROLE_ID": self.name, "CONCLAVE_SECRET_ID": self.secret_id}
        self.start([CONCLAVE, "run", *(f"-path=secret/{name}" for name in secrets), "-watch", "--", "true"], variables)
        self.ends(code, f"{self.name} with {secrets}")

    def logins(self) -> int:
        return GATEWAY.asked(self.name, "auth/approle/login")

    def until(self, holds: Any, what: str) -> None:
        try:
            eventually(holds, what, PATIENCE_S)
        except SystemExit:
            print(f"The log of {self.name}:\n{self.text('log')}")
            raise


def value_of(name: str) -> str:
    return f"{{{{ with secret `secret/{name}` }}}}{{{{ .Data.data.value }}}}{{{{ end }}}}"


def is_revoked(serial: str) -> bool:
    return bool(request(ADDRESS, "GET", f"/v1/pki/cert/{serial}").json["data"]["revocation_time"])


def a_start_has_the_present_policies(name: str, **role: object) -> None:
    service = Service(name, token_policies="a", **role)
    for _ in range(2):
        service.run_watching(0, "a")
    equal(service.logins(), 1, "logins while the role is the same")
    service.set_role(token_policies="a,b")
    service.run_watching(0, "a", "b")
    if not role.get("token_no_default_policy"):
        service.set_role(token_policies="b")
        service.run_watching(2, "a", "b")


def a_refusal_replaces_the_token_only_if_that_helps() -> None:
    service, address = Service("refused", token_policies="pki"), f"127.0.0.1:{free_port()}"
    proxy = {"listener": [{"type": "tcp", "address": address, "tls_disable": True}], "api_proxy": {"use_auto_auth_token": True}}
    templates = {"serial": SERIAL, "a": value_of("a")}
    service.start_agent(templates, cache=PERSIST)
    service.until(lambda: service.text("serial") and "secret/a" in service.text("log"), "the agent does not start")
    serial, token = service.text("serial"), service.text("sink")

    service.stop()
    service.start_agent(templates, cache=PERSIST, **proxy)
    service.until(lambda: "secret/a" in service.text("log"), "the refusal is not reported")
    equal((service.text("serial"), service.text("sink")), (serial, token), "what a restart with a forbidden path has left")

    service.set_role(token_policies="pki,a")
    service.until(lambda: service.text("a") == "a", "a running agent does not get a new policy")
    service.set_role(token_policies="pki,a,b")
    service.until(lambda: request(f"http://{address}", "GET", "/v1/secret/data/b", token=None).status == 200, "nor does its proxy")
    equal((service.text("serial"), service.text("sink")), (serial, token), "the lease and the token with the new policies")
    equal(service.logins(), 2, "logins: the first, and one in vain")


def a_failing_login_leaves_the_token() -> None:
    service = Service("spent", token_policies="a", secret_id_num_uses=1)
    service.run_watching(0, "a")
    service.run_watching(2, "a", "b")
    check("a new login fails" in service.text("log"), service.text("log"))
    service.run_watching(0, "a")


def a_cached_login_is_not_revoked() -> None:
    service, gateway = Service("cached", token_policies="a"), CachingLogins(ADDRESS, CA_CERT, 0)
    service.address = gateway.open("cached")
    service.run_watching(0, "a")
    service.run_watching(2, "a", "b")
    equal(gateway.asked("cached", "auth/approle/login"), 2, "logins: the first, and one after the refusal")
    equal(gateway.asked("cached", "auth/token/revoke-self"), 0, "revocations of the token that is in use")
    service.run_watching(0, "a")


def a_certificate_is_replaced_with_its_token() -> None:
    service = Service("pem", token_policies="pki")

    def serial() -> str:
        text = service.text("pem")
        return x509.load_pem_x509_certificate(text.encode()).serial_number.to_bytes(20).lstrip(b"\0").hex(":") if text else ""

    service.start_agent({"pem": PEM})
    service.until(serial, "there is no certificate")
    first = serial()
    service.stop()

    # The old token outlasts the test, so only the change of the token can cause this replacement.
    service.start_agent({"pem": PEM})
    service.until(lambda: serial() != first, "a restart keeps the certificate of an earlier token")
    check(not any(map(is_revoked, (first, serial()))), "a certificate was replaced only after its revocation")


def a_batch_token_has_one_lease() -> None:
    service = Service("batch", token_policies="pki", token_type="batch", token_ttl=8)
    service.start_agent({"serial": SERIAL}, template_config={"lease_renewal_threshold": 0.4})
    service.until(lambda: GATEWAY.asked("batch", "pki/issue/leased") >= 3, "the lease is not replaced")
    check(service.logins() >= 3, f"three leases for {service.logins()} tokens")
    service.stop()


def the_log_says_why_nothing_is_renewed() -> None:
    service = Service("plain", token_policies="pki", token_no_default_policy=True, token_ttl=6)
    service.start_agent({"serial": SERIAL})
    service.until(lambda: "auth/token/renew-self" in service.text("log"), "no line says why the token is not renewed")
    service.stop()


def main() -> None:
    for name in "ab":
        put(name, value=name)
        write(f"sys/policies/acl/{name}", {"policy": f'path "secret/data/{name}" {{ capabilities = ["read"] }}'})
    write("sys/policies/acl/pki", {"policy": 'path "pki/issue/leased" { capabilities = ["update"] }'})
    write("sys/auth/approle", {"type": "approle"})
    write("sys/mounts/pki", {"type": "pki"})
    write("pki/root/generate/internal", {"common_name": "root", "key_type": "ec", "ttl": "48h"})
    write("pki/roles/leased", {"allow_any_name": True, "key_type": "ec", "ttl": "1h", "generate_lease": True})

    # The parts mostly wait, so they run together.
    with ThreadPoolExecutor(8) as pool:
        parts = [pool.submit(part) for part in (
            a_refusal_replaces_the_token_only_if_that_helps, a_failing_login_leaves_the_token, a_certificate_is_replaced_with_its_token,
            a_batch_token_has_one_lease, a_cached_login_is_not_revoked, the_log_says_why_nothing_is_renewed)]
        parts.append(pool.submit(a_start_has_the_present_policies, "usual"))
        # This token may not look itself up, so only a refusal shows that it is outdated.
        parts.append(pool.submit(a_start_has_the_present_policies, "blind", token_no_default_policy=True))
        for part in parts:
            part.result()


main()
