"""The rows of `credential_table.py`: how a person gets each type of credential, how it is used, and how it is revoked."""

import base64
import datetime
import enum
import hmac
import re
import secrets
import subprocess
import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlencode

from acme_network import pem_of_key
from acme_requests import JOSE, Client, Key
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from signer import public_key, sign
from table_outside import ACCOUNT, ENGINES, PASSWORD, accepts, valkey_login, valkey_user
from tables import (
    TOTP_KEY,
    URL,
    Refused,
    call,
    file,
    jwt,
    login,
    login_by_certificate,
    mount_route,
    read,
    require,
    secrets_manager,
    send,
    shows_code_of,
    write,
)

MOUNTS = [*ENGINES, "pki", "ssh", "transit", "totp", "auth/userpass", "auth/approle", "auth/jwt", "auth/cert"]
ACME = f"{URL}/v1/pki/acme"
DAY_MS = 24 * 3600 * 1000
PRODUCTION = "secret/data/orders/prod/app"
PLAINTEXT = "c2VjcmV0"


class Bond(enum.Enum):
    """What a credential is to the person who got it."""

    SESSION = "it acts as their entity"
    LOGIN = "it logs them in"
    HELD = "it is theirs, and works without their entity"
    MADE = "they have made it for somebody else"
    KNOWN = "they know it, and the cluster cannot take that away"


@dataclass
class Credential:
    # Returns something true if it works.
    use: Callable[[], object]
    # None: nothing can end it.
    revoke: Callable[[], object] | None
    # What offboarding must print, unless it ends it.
    name: str = ""
    # What `conclave leaked` is given.
    leaked: str = ""
    lease: str = ""


class Person:
    """An entity with a password and single sign-on, who may do everything."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.entity = write("identity/entity", name=name)["id"]
        for method in ("userpass", "jwt"):
            write("identity/entity-alias", name=name, canonical_id=self.entity, mount_accessor=read(f"sys/auth/{method}")["accessor"])
        self.jwt = jwt(sub=name, aud="conclave")
        self.token = self.sign_on("staff")["client_token"]

    def sign_on(self, role: str) -> Any:
        return login("auth/jwt/login", role=role, jwt=self.jwt)

    def get(self, path: str) -> Any:
        return call("GET", path, token=self.token)

    def post(self, path: str, /, **fields: Any) -> Any:
        return call("POST", path, fields, self.token)


@dataclass
class Row:
    type: str
    bond: Bond
    make: Callable[[Person], Credential]
    # Disabling a mount ends its leases and its logins' tokens, with all below them.
    ends_with_mount: bool = False
    is_used_up: bool = False
    # No backup has it, so a restore may end it.
    is_transient: bool = False

    @property
    def name(self) -> str:
        return self.make.__name__.replace("_", " ")


ROWS: list[Row] = []


def row(kind: str, bond: Bond, **traits: bool) -> Callable[[Callable[[Person], Credential]], None]:
    return lambda make: ROWS.append(Row(kind, bond, make, **traits))


def prepare() -> None:
    write("sys/audit/file", type="file", options={"file_path": "audit.log"})
    write("sys/trash/config", retention="24h")
    write("sys/policies/acl/all", policy='path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }')
    write("secret/data/shop", data={"key": "value"})
    for mount in MOUNTS:
        write(mount_route(mount), type=mount.removeprefix("auth/"))
    for engine, (path, connection, role) in ENGINES.items():
        write(f"{engine}/{path}", **connection)
        write(f"{engine}/roles/app", **role)
    for method in ("userpass", "approle"):
        write(f"sys/auth/{method}/tune", user_lockout_config={"lockout_disable": True})
    write("auth/jwt/config", jwt_validation_pubkeys=[public_key()])
    for name, kind in (("staff", "service"), ("brief", "batch")):
        write(f"auth/jwt/role/{name}", role_type="jwt", user_claim="sub", bound_audiences="conclave", token_policies="all", token_type=kind)
    write("auth/approle/role/app", role_id="app", token_policies="all")
    write("auth/token/roles/app", allowed_policies="all", orphan=True)
    root = write("pki/root/generate/internal", common_name="Root", key_type="ec", ttl="700h")
    for name, more in (("stored", {}), ("unstored", {"no_store": True})):
        write(f"pki/roles/{name}", allow_any_name=True, key_type="ec", ttl="24h", **more)
    write("auth/cert/certs/all", certificate=root["certificate"], token_policies="all")
    write("pki/config/cluster", path=f"{URL}/v1/pki")
    write("pki/config/acme", enabled=True, eab_policy="always-required", default_directory_policy="role:stored", dns_resolver="127.0.0.1:1")
    write("ssh/config/ca", key_type="ed25519")
    write("ssh/roles/app", key_type="ca", allow_user_certificates=True, allowed_users="deploy", default_user="deploy")
    write("ssh/roles/otp", key_type="otp", default_user="deploy", cidr_list="127.0.0.0/8")
    write("identity/oidc/key/app", algorithm="ES256", allowed_client_ids="*")
    write("identity/oidc/role/app", key="app")
    write("identity/oidc/provider/app", allowed_client_ids="*")
    write("sys/projects/orders")
    write(PRODUCTION, data={"key": "value"})
    # It outranks `all`, and yields to the project's rules.
    write("sys/policies/acl/member", policy='path "secret/data/orders/*" { capabilities = ["list"] }')
    write("auth/jwt/role/member", role_type="jwt", user_claim="sub", bound_audiences="conclave", token_policies="member")
    write("auth/userpass/users/approver", password="first", token_policies="all")


def token(auth: Any) -> Credential:
    text = auth["client_token"]
    revoke = (lambda: write("auth/token/revoke", token=text)) if auth["accessor"] else (lambda: write("sys/leaked", credential=text, revoke=True))
    return Credential(lambda: read("secret/data/shop", text), revoke, auth["accessor"], text)


@row("token", Bond.SESSION, ends_with_mount=True)
def login_token(person: Person) -> Credential:
    return token(person.sign_on("staff"))


@row("token", Bond.SESSION, ends_with_mount=True)
def child_token(person: Person) -> Credential:
    return token(person.post("auth/token/create")["auth"])


@row("token", Bond.MADE)
def orphan_token(person: Person) -> Credential:
    return token(person.post("auth/token/create-orphan")["auth"])


@row("batch-token", Bond.SESSION, ends_with_mount=True)
def batch_token(person: Person) -> Credential:
    return token(person.sign_on("brief"))


@row("batch-token", Bond.MADE)
def orphan_batch_token(person: Person) -> Credential:
    return token(person.post("auth/token/create-orphan", type="batch")["auth"])


@row("wrapping-token", Bond.HELD, is_used_up=True, is_transient=True)
def wrapped_secret(person: Person) -> Credential:
    made = send("GET", "/v1/secret/data/shop", None, {"X-Vault-Token": person.token, "X-Vault-Wrap-TTL": "1h"}).json["wrap_info"]
    return Credential(lambda: call("POST", "sys/wrapping/unwrap", token=made["token"]),
                      lambda: write("auth/token/revoke-accessor", accessor=made["accessor"]), leaked=made["token"])


def bring(person: Person, route: str, **fields: Any) -> None:
    result = person.post(f"sys/import/{route}", items=[{"data": fields}])["data"]["results"][0]
    require(result["status"] == "written", f"the import says {result}")


def imported_token(person: Person, path: str, **fields: Any) -> Credential:
    text, accessor, now_ms = f"hvs.{secrets.token_hex(12)}", secrets.token_hex(12), int(time.time() * 1000)
    bring(person, "tokens", token=text, accessor=accessor, lease_id=f"{path}/h{secrets.token_hex(32)}", policies=["all"], created_ms=now_ms,
          expires_ms=now_ms + DAY_MS, **fields)
    return token({"client_token": text, "accessor": accessor})


def imported_session(person: Person) -> Credential:
    return imported_token(person, "auth/jwt/login", entity_id=person.entity, login={"alias": person.name, "subject": "staff"})


@row("token", Bond.SESSION, ends_with_mount=True)
def imported_login_token(person: Person) -> Credential:
    return imported_session(person)


@row("token", Bond.MADE)
def imported_orphan_token(person: Person) -> Credential:
    return imported_token(person, "auth/token/create-orphan")


def password(user: str) -> Credential:
    return Credential(lambda: read("secret/data/shop", login(f"auth/userpass/login/{user}", password="first")["client_token"]),
                      lambda: write(f"auth/userpass/users/{user}/password", password="second"), user)


@row("password", Bond.LOGIN)
def own_password(person: Person) -> Credential:
    write(f"auth/userpass/users/{person.name}", password="first", token_policies="all")
    return password(person.name)


@row("password", Bond.MADE)
def password_of_another_user(person: Person) -> Credential:
    person.post(f"auth/userpass/users/made-by-{person.name}", password="first", token_policies="all")
    return password(f"made-by-{person.name}")


@row("token", Bond.LOGIN)
def single_sign_on(person: Person) -> Credential:
    return Credential(lambda: read("secret/data/shop", person.sign_on("staff")["client_token"]), None)


@row("secret-id", Bond.MADE)
def secret_id(person: Person) -> Credential:
    made = person.post("auth/approle/role/app/secret-id")["data"]
    text = made["secret_id"]
    return Credential(lambda: login("auth/approle/login", role_id="app", secret_id=text),
                      lambda: write("auth/approle/role/app/secret-id/destroy", secret_id=text), made["secret_id_accessor"], text)


@row("secret-id", Bond.MADE)
def imported_secret_id(person: Person) -> Credential:
    text, accessor = str(uuid.uuid4()), str(uuid.uuid4())
    bring(person, "secret-ids", role="auth/approle/role/app", hmac_key="key", secret_id_hmac=hmac.digest(b"key", text.encode(), "sha256").hex(),
          secret_id_accessor=accessor, creation_time=int(time.time()))
    return Credential(lambda: login("auth/approle/login", role_id="app", secret_id=text),
                      lambda: write("auth/approle/role/app/secret-id/destroy", secret_id=text), accessor, text)


def access_key(person: Person, **owner: Any) -> Credential:
    made = person.post("sys/access-keys", **owner)["data"]
    name = made["access_key_id"]
    return Credential(lambda: secrets_manager((name, made["secret_access_key"]), "GetSecretValue", SecretId="shop"),
                      lambda: call("DELETE", f"sys/access-keys/{name}"), name, name)


@row("access-key", Bond.SESSION)
def own_access_key(person: Person) -> Credential:
    write(f"identity/entity/id/{person.entity}", policies="all")
    return access_key(person, entity=person.name)


@row("access-key", Bond.MADE)
def access_key_of_a_role(person: Person) -> Credential:
    return access_key(person, role="app")


@row("access-key", Bond.MADE)
def google_key_of_a_policy(person: Person) -> Credential:
    key, now = access_key(person, policies="all", public_key=public_key()), int(time.time())
    bearer = sign({"iss": "app", "sub": "app", "aud": "https://secretmanager.googleapis.com/", "iat": now, "exp": now + 3000}, kid=key.name)
    key.use = lambda: send("GET", "/v1/projects/secret/secrets/shop/versions/latest:access", None, {"Authorization": f"Bearer {bearer}"})
    return key


@row("sts-session", Bond.SESSION, ends_with_mount=True)
def sts_session(person: Person) -> Credential:
    form = {"Action": "AssumeRoleWithWebIdentity", "Version": "2011-06-15", "RoleArn": f"{ACCOUNT}:role/jwt/staff", "RoleSessionName": "job",
            "WebIdentityToken": person.jwt}
    text = send("POST", "/", urlencode(form), {"Content-Type": "application/x-www-form-urlencoded"}).body.decode()
    key = tuple(re.findall(f"<{name}>(.*?)<", text)[0] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken"))
    return Credential(lambda: secrets_manager(key, "GetSecretValue", SecretId="shop"), None, leaked=key[2])


@row("identity-token", Bond.SESSION)
def identity_token(person: Person) -> Credential:
    text = person.get("identity/oidc/token/app")["data"]["token"]
    return Credential(lambda: call("POST", "identity/oidc/introspect", {"token": text})["active"], None)


def leased(made: Any, use: Callable[[Any], object]) -> Credential:
    lease = made["lease_id"]
    return Credential(lambda: use(made["data"]), lambda: write("sys/leases/revoke", lease_id=lease), leaked=lease, lease=lease)


@row("database-user", Bond.HELD, ends_with_mount=True)
def database_user(person: Person) -> Credential:
    return leased(person.get("database/creds/app"), valkey_login)


@row("lease", Bond.HELD, ends_with_mount=True)
def lease_of_a_batch_token(person: Person) -> Credential:
    return leased(call("GET", "database/creds/app", token=person.sign_on("brief")["client_token"]), valkey_login)


@row("lease", Bond.HELD, ends_with_mount=True)
def imported_lease(person: Person) -> Credential:
    user, now_ms = {"username": f"v-old-{person.name}", "password": PASSWORD}, int(time.time() * 1000)
    lease = f"database/creds/app/{secrets.token_hex(12)}"
    valkey_user(user["username"])
    bring(person, "leases", lease_id=lease, token=imported_session(person).leaked, issued_ms=now_ms, expires_ms=now_ms + DAY_MS,
          internal_data={"username": user["username"], "role": "app"})
    return leased({"lease_id": lease, "data": user}, valkey_login)


@row("rabbitmq-user", Bond.HELD, ends_with_mount=True)
def rabbitmq_user(person: Person) -> Credential:
    return leased(person.get("rabbitmq/creds/app"), lambda user: accepts(user["password"]))


@row("iam-user", Bond.HELD, ends_with_mount=True)
def iam_user(person: Person) -> Credential:
    return leased(person.get("aws/creds/app"), lambda user: accepts(user["secret_key"]))


@row("kubernetes-account", Bond.HELD, ends_with_mount=True)
def kubernetes_account(person: Person) -> Credential:
    return leased(person.post("kubernetes/creds/app"), lambda account: accepts(account["service_account_token"]))


@row("ssh-otp", Bond.HELD, ends_with_mount=True, is_used_up=True, is_transient=True)
def one_time_password(person: Person) -> Credential:
    return leased(person.post("ssh/creds/otp", ip="127.0.0.1"), lambda made: write("ssh/verify", otp=made["key"]))


@row("ssh-certificate", Bond.HELD)
def ssh_certificate(person: Person) -> Credential:
    made = person.post("ssh/issue/app", key_type="ed25519")["data"]

    def use() -> bool:
        files = [file("krl", base64.b64decode(read("ssh/trust")["krl"])), file("key-cert.pub", made["signed_key"])]
        said = subprocess.run(["ssh-keygen", "-Qf", *files], capture_output=True, text=True, check=False).stdout.strip()
        require(said.endswith((": ok", ": REVOKED")), f"ssh-keygen says {said!r}")
        return said.endswith(": ok")

    return Credential(use, lambda: write("ssh/revoke", serial_number=made["serial_number"]), leaked=made["serial_number"])


def certificate(person: Person, role: str, name: str) -> Credential:
    made = person.post(f"pki/issue/{role}", common_name=name)["data"]
    serial = made["serial_number"] if role == "stored" else ""
    return Credential(lambda: login_by_certificate("auth/cert", f"{made['certificate']}\n{made['private_key']}"),
                      lambda: write("pki/revoke", certificate=made["certificate"]), serial, serial)


@row("x509-certificate", Bond.HELD)
def own_certificate(person: Person) -> Credential:
    return certificate(person, "stored", f"{person.name}.example.com")


@row("x509-certificate", Bond.MADE)
def certificate_of_a_service(person: Person) -> Credential:
    return certificate(person, "stored", "shop.example.com")


@row("x509-certificate", Bond.HELD)
def certificate_at_a_verifier(person: Person) -> Credential:
    made = certificate(person, "stored", f"{person.name}.example.com")

    def use() -> bool:
        read("pki/crl/rotate")
        crl = x509.load_der_x509_crl(send("GET", "/v1/pki/crl", None, {}).body)
        return crl.get_revoked_certificate_by_serial_number(int(made.name.replace(":", ""), 16)) is None

    made.use = use
    return made


@row("unstored-x509-certificate", Bond.HELD)
def unstored_certificate(person: Person) -> Credential:
    return certificate(person, "unstored", f"{person.name}.example.org")


def acme(key: Key, url: str, payload: Any, **signer: Any) -> Any:
    nonce = send("HEAD", "/v1/pki/acme/new-nonce", None, {}).headers["Replay-Nonce"]
    return send("POST", url.removeprefix(URL), key.jws({"url": url, "nonce": nonce, **signer}, payload), JOSE)


def register(key: Key, binding: Any) -> str:
    client = Client(SimpleNamespace(trusted=""), key=key)
    client.base = ACME
    return str(acme(key, f"{ACME}/new-account", client.binding(binding), jwk=key.jwk).headers["Location"])


@row("acme-eab-key", Bond.MADE, is_used_up=True)
def acme_binding(person: Person) -> Credential:
    made = person.post("pki/acme/new-eab")["data"]
    return Credential(lambda: register(Key(), made), lambda: call("DELETE", f"pki/eab/{made['id']}"), made["id"], made["id"])


@row("acme-account", Bond.MADE)
def acme_account(person: Person) -> Credential:
    key = Key()
    url = register(key, person.post("pki/acme/new-eab")["data"])
    return Credential(lambda: acme(key, url, None, kid=url).json["status"] == "valid", lambda: acme(key, url, {"status": "deactivated"}, kid=url),
                      url.rpartition("/")[2], url)


@row("static-database-password", Bond.KNOWN)
def static_password(person: Person) -> Credential:
    valkey_user(person.name)
    write(f"database/static-roles/{person.name}", db_name="main", username=person.name, rotation_period="24h")
    path = f"database/static-creds/{person.name}"
    user = person.get(path)["data"]
    return Credential(lambda: valkey_login(user), lambda: write(f"database/rotate-role/{person.name}"), path)


@row("exported-transit-key", Bond.KNOWN)
def exported_transit_key(person: Person) -> Credential:
    key, path = f"transit/keys/{person.name}", f"transit/export/hmac-key/{person.name}"
    write(key, exportable=True)
    mac = hmac.digest(base64.b64decode(person.get(path)["data"]["keys"]["1"]), base64.b64decode(PLAINTEXT), "sha256")
    return Credential(lambda: write(f"transit/verify/{person.name}", input=PLAINTEXT, hmac=f"vault:v1:{base64.b64encode(mac).decode()}")["valid"],
                      lambda: (write(f"{key}/rotate"), write(f"{key}/config", min_decryption_version=2)), path)


@row("exported-ca-key", Bond.KNOWN)
def exported_ca_key(person: Person) -> Credential:
    path = "pki/issuers/generate/root/exported"
    made = person.post(path, common_name=f"CA of {person.name}", key_type="ec", ttl="48h")["data"]
    write(f"auth/cert/certs/{person.name}", certificate=made["certificate"])
    key, now = serialization.load_pem_private_key(made["private_key"].encode(), None), datetime.datetime.now(datetime.UTC)
    issuer, own, hour = x509.load_pem_x509_certificate(made["certificate"].encode()), Key().private, datetime.timedelta(hours=1)
    leaf = x509.CertificateBuilder(issuer.subject, x509.Name.from_rfc4514_string("CN=app"), own.public_key(), 1, now - hour, now + hour)
    leaf = leaf.add_extension(x509.BasicConstraints(False, None), True).sign(key, hashes.SHA256())
    pem = (leaf.public_bytes(serialization.Encoding.PEM) + pem_of_key(own)).decode()
    return Credential(lambda: login_by_certificate("auth/cert", pem), lambda: write(f"pki/issuer/{made['issuer_id']}/revoke"), path)


@row("invitation", Bond.SESSION)
def invitation(person: Person) -> Credential:
    [made] = person.post("sys/invitations", names=f"guest-of-{person.name}", administrator=True)["data"]["invitations"]
    return Credential(lambda: call("POST", "sys/invitation/lookup", {"code": made["code"]}, token=""),
                      lambda: call("DELETE", f"sys/invitations/{made['id']}"), made["id"], URL + made["link"])


@row("token", Bond.SESSION)
def access_for_a_time(person: Person) -> Credential:
    """Each use logs in anew, so the end of a token does not pass for that of the access."""
    write(f"sys/projects/orders/members/{person.name}", role="viewer")
    asked = person.post("sys/projects/orders/requests", environment="prod", reason="an incident")["data"]
    path = f"sys/projects/orders/requests/{asked['id']}"
    call("POST", f"{path}/approve", {}, login("auth/userpass/login/approver", password="first")["client_token"])
    return Credential(lambda: read(PRODUCTION, person.sign_on("member")["client_token"]), lambda: write(f"{path}/cancel"))


@row("secret-id", Bond.MADE)
def service_of_a_project(person: Person) -> Credential:
    path = f"sys/projects/orders/services/prod/{person.name}"
    made = person.post(path)["data"]
    return Credential(lambda: read(PRODUCTION, login(made["login_path"], role_id=made["role_id"], secret_id=made["secret_id"])["client_token"]),
                      lambda: call("DELETE", path), made["role"], made["secret_id"])


@row("totp-seed", Bond.KNOWN)
def totp_seed(person: Person) -> Credential:
    path = f"totp/keys/{person.name}"
    url = person.post(path, **TOTP_KEY)["data"]["url"]
    return Credential(lambda: shows_code_of(f"totp/code/{person.name}", url), lambda: write(path, **TOTP_KEY), path)


@row("oidc-client-secret", Bond.KNOWN)
def oidc_client_secret(person: Person) -> Credential:
    path = f"identity/oidc/client/{person.name}"
    write(path, key="app", redirect_uris="https://app.example/")
    client = person.get(path)["data"]

    def use() -> bool:
        """A client that is known gets as far as its code."""
        try:
            return bool(call("POST", "identity/oidc/provider/app/token", {"client_id": client["client_id"], "client_secret": client["client_secret"],
                             "grant_type": "authorization_code", "code": "none", "redirect_uri": "https://app.example/"}, token=""))
        except Refused as refusal:
            return "invalid_grant" in str(refusal)

    return Credential(use, lambda: call("DELETE", path), path)


@row("aws-session", Bond.KNOWN)
def assumed_role(person: Person) -> Credential:
    write("aws/roles/deploy", credential_type="assumed_role", role_arns=f"{ACCOUNT}:role/deploy")
    secret = person.post("aws/sts/deploy")["data"]["secret_key"]
    return Credential(lambda: accepts(secret), None, "aws/sts/deploy")


@row("kubernetes-token", Bond.KNOWN)
def token_of_an_existing_account(person: Person) -> Credential:
    write(f"kubernetes/roles/{person.name}", allowed_kubernetes_namespaces="shop", service_account_name=person.name)
    secret = person.post(f"kubernetes/creds/{person.name}")["data"]["service_account_token"]
    return Credential(lambda: accepts(secret), None, f"kubernetes/creds/{person.name}")
