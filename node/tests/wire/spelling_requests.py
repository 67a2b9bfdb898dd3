"""The requests of `same_spellings.py`: a valid one for each write endpoint, and the spellings of each type of field."""

import random
import re
import socket
from dataclasses import dataclass, field
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519

Body = dict[str, Any]

# The address of every other server. The port is held, and nothing listens there.
_CLOSED = socket.socket()
_CLOSED.bind(("127.0.0.1", 0))
NOWHERE = f"127.0.0.1:{_CLOSED.getsockname()[1]}"

PEM = serialization.Encoding.PEM
KEY = ec.generate_private_key(ec.SECP256R1())
PUBLIC_KEY = KEY.public_key().public_bytes(PEM, serialization.PublicFormat.SubjectPublicKeyInfo).decode()
SUBJECT = x509.Name.from_rfc4514_string("CN=x.example.com")
CSR = x509.CertificateSigningRequestBuilder().subject_name(SUBJECT).sign(KEY, hashes.SHA256()).public_bytes(PEM).decode()
SSH_KEY = ed25519.Ed25519PrivateKey.generate().public_key().public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH).decode()

ENGINES = ["kv-v2", "pki", "ssh", "transit", "totp", "database", "rabbitmq", "kubernetes"]
METHODS = ["userpass", "approle", "jwt", "cert", "kubernetes"]

NAMED = {"common_name": "x.example.com"}
NEW_CA = NAMED | {"key_type": "ec", "ttl": "1h"}
SSH_ROLE = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*", "default_user": "x", "allowed_extensions": "*"}
DATABASE = {"plugin_name": "postgresql-database-plugin", "connection_url": f"postgresql://{NOWHERE}/x", "verify_connection": False}
INPUT = {"input": "eA=="}

# What the requests refer to: a path, its body, and the members of the response that later bodies use as `<NAME>`.
SETUP: list[tuple[str, Body, dict[str, str]]] = [
    ("sys/mounts/ca", {"type": "pki"}, {}),
    ("sys/mounts/ssh-ca", {"type": "ssh"}, {}),
    ("sys/policies/acl/a", {"policy": "# a"}, {}),
    ("sys/policies/acl/b", {"policy": "# b"}, {}),
    ("kv-v2/data/x", {"data": {"a": "b"}}, {}),
    ("pki/root/generate/internal", NAMED | {"key_type": "ec", "ttl": "700h"},
     {"certificate": "data.certificate", "issuer": "data.issuer_id", "key": "data.key_id"}),
    ("pki/roles/x", {"allow_any_name": True, "key_type": "ec", "ttl": "1h", "allowed_uri_sans": "*", "allowed_other_sans": "*", "allowed_user_ids": "*"}, {}),
    ("pki/config/cluster", {"path": f"http://{NOWHERE}/v1/pki"}, {}),
    ("ssh/issuers/import", {"key_type": "ed25519", "set_default": True}, {"ssh_issuer": "data.issuer_id"}),
    ("ssh/roles/x", SSH_ROLE, {}),
    *((f"ssh/roles/{name}", {"key_type": "otp", "default_user": "x", "cidr_list": "10.0.0.0/8"}, {}) for name in "ab"),
    ("transit/keys/x", {}, {}),
    ("transit/keys/signing", {"type": "ed25519"}, {}),
    ("transit/encrypt/x", {"plaintext": "eA=="}, {"ciphertext": "data.ciphertext"}),
    ("transit/sign/signing", INPUT, {"signature": "data.signature"}),
    ("database/config/x", DATABASE | {"allowed_roles": "*"}, {}),
    ("auth/userpass/users/x", {"password": "x"}, {}),
    ("auth/approle/role/x", {"role_id": "x"}, {}),
    ("auth/approle/role/fields", {"secret_id_bound_cidrs": "10.0.0.0/8"}, {}),
    ("auth/approle/role/x/secret-id", {}, {"secret_id": "data.secret_id", "secret_id_accessor": "data.secret_id_accessor"}),
    ("auth/token/roles/x", {}, {}),
    ("auth/token/create", {"policies": "a", "ttl": "2h"}, {"token": "auth.client_token", "accessor": "auth.accessor"}),
    ("auth/userpass/login/x", {"password": "x"}, {}),
    *((f"identity/entity/name/{name}", {}, {f"entity_{name}": "data.id"}) for name in ("a", "b", "x")),
    *((f"identity/group/name/{name}", {}, {f"group_{name}": "data.id"}) for name in ("a", "b", "x")),
    ("identity/group/name/external", {"type": "external"}, {"external": "data.id"}),
    ("identity/entity-alias", {"name": "alias", "canonical_id": "<entity_x>", "mount_accessor": "<userpass>"}, {"alias": "data.id"}),
    ("identity/group-alias", {"name": "alias", "canonical_id": "<external>", "mount_accessor": "<userpass>"}, {"group_alias": "data.id"}),
    ("identity/mfa/method/totp", {"issuer": "x"}, {"method": "data.method_id"}),
    ("identity/oidc/key/x", {"algorithm": "ES256", "allowed_client_ids": "*"}, {}),
    *((f"identity/oidc/{kind}/{name}", {}, {}) for kind in ("assignment", "scope") for name in "ab"),
]


@dataclass
class Endpoint:
    """`<new>` in a path or a body stands for a new name in each case."""

    # Matches the paths in OpenBao's description.
    pattern: str
    body: Body = field(default_factory=dict)
    # Replaces the variable parts of the path, in their order. Default: `x`.
    names: tuple[str, ...] = ()
    # Replaces the mount, and is emptied after each case by deleting this path.
    scratch: str = ""
    # Whether a read of the path shows what was stored. Otherwise the responses are compared.
    is_stored: bool = False
    # Where the read goes, if not to the same path.
    read_at: str = ""
    # The share of the cases that is drawn, for slow endpoints that have the same fields.
    share: float = 1


def stored(pattern: str, body: Body | None = None, *names: str, read_at: str = "") -> Endpoint:
    return Endpoint(pattern, body or {}, names or ("<new>",), is_stored=True, read_at=read_at)


# The requests that use settings come before those that change them.
ENDPOINTS = [
    Endpoint(r"auth/token/create(-orphan|/{})?", {"policies": "a"}, share=0.6),
    Endpoint(r"auth/token/(lookup|renew)|sys/capabilities", {"token": "<token>", "paths": "a"}),
    Endpoint(r"auth/token/(lookup|renew)-accessor|sys/capabilities-accessor", {"accessor": "<accessor>", "paths": "a"}),
    Endpoint(r"sys/capabilities-self", {"paths": "a"}),
    Endpoint(r"auth/userpass/login/{}", {"password": "x"}),
    Endpoint(r"auth/approle/(login|role/{}/secret-id/lookup)", {"role_id": "x", "secret_id": "<secret_id>"}),
    Endpoint(r"auth/approle/role/{}/secret-id-accessor/lookup", {"secret_id_accessor": "<secret_id_accessor>"}),
    Endpoint(r"auth/approle/role/{}/(custom-)?secret-id", {"secret_id": "<new>"}),
    Endpoint(r"identity/lookup/(entity|group)", {"name": "x"}),
    Endpoint(r"identity/oidc/key/{}/rotate"),
    Endpoint(r"kv-v2/(delete|undelete|destroy)/{}", {"versions": [9]}),
    Endpoint(r"(sys/tools|transit)/hash(/{})?", INPUT, ("sha2-256",)),
    Endpoint(r"(sys/tools|transit)/random(/{})?", names=("16",)),
    Endpoint(r"transit/encrypt/{}", {"plaintext": "eA=="}),
    Endpoint(r"transit/(decrypt|rewrap)/{}", {"ciphertext": "<ciphertext>"}),
    Endpoint(r"transit/datakey/{}/{}", names=("wrapped", "x")),
    Endpoint(r"transit/(hmac|sign)/{}(/{})?", INPUT, ("signing", "sha2-256")),
    Endpoint(r"transit/verify/{}(/{})?", INPUT | {"signature": "<signature>"}, ("signing", "sha2-256")),
    Endpoint(r"ssh/sign/{}", {"public_key": SSH_KEY}),
    Endpoint(r"ssh/issue/{}", {"key_type": "ed25519"}),
    Endpoint(r"ssh/(creds/{}|lookup)", {"ip": "10.0.0.1"}, ("a",)),
    Endpoint(r"ssh/(config/ca|issuers/import(/{})?)", {"key_type": "ed25519"}, scratch="ssh-ca/config/ca"),
    Endpoint(r"pki/(issue/{}|sign/{}|sign-verbatim(/{})?|root/sign-intermediate)", NAMED | {"csr": CSR, "ttl": "1h"}, share=0.4),
    Endpoint(r"pki/issuer/{}/(issue/{}|sign/{}|sign-verbatim(/{})?|sign-intermediate)", NAMED | {"csr": CSR, "ttl": "1h"}, ("default", "x"), share=0.1),
    Endpoint(r"pki/(root/(generate|rotate)|intermediate/generate|issuers/generate/\w+)/{}", NEW_CA, ("internal",), scratch="ca/root", share=0.15),
    Endpoint(r"pki/keys/generate/(internal|exported)", {"key_type": "ec"}, scratch="ca/root"),
    Endpoint(r"pki/issuer/{}/sign-revocation-list", {"crl_number": 1}, ("default",)),

    stored(r"auth/token/roles/{}|auth/approle/role/{}|identity/(entity|group)/name/{}|identity/oidc/(assignment|scope|provider)/{}"),
    stored(r"auth/userpass/users/{}", {"password": "x"}),
    stored(r"auth/userpass/users/{}/(password|policies)", {"password": "x"}, "x", read_at="auth/userpass/users/x"),
    stored(r"auth/approle/role/{}/(bound-cidr-list|period|policies|role-id|secret-id-(bound-cidrs|num-uses|ttl)|token-[\w-]+)", {}, "fields"),
    stored(r"auth/jwt/config", {"jwt_validation_pubkeys": [PUBLIC_KEY]}),
    stored(r"auth/jwt/role/{}", {"role_type": "jwt", "user_claim": "sub", "bound_subject": "x", "bound_audiences": "x"}),
    stored(r"auth/cert/certs/{}", {"certificate": "<certificate>"}),
    stored(r"auth/kubernetes/config|kubernetes/config", {"kubernetes_host": f"https://{NOWHERE}", "kubernetes_ca_cert": "<certificate>", "disable_local_ca_jwt": True}),
    stored(r"auth/kubernetes/role/{}", {"bound_service_account_names": "x", "bound_service_account_namespaces": "x"}),
    stored(r"identity/(entity|group)", {"name": "<new>"}, read_at="<path>/name/<new>"),
    stored(r"identity/entity/id/{}", {}, "<entity_x>"),
    stored(r"identity/group/id/{}", {}, "<group_x>"),
    stored(r"identity/entity-alias(/id/{})?", {"name": "alias", "canonical_id": "<entity_x>", "mount_accessor": "<userpass>"}, "<alias>",
           read_at="identity/entity-alias/id/<alias>"),
    stored(r"identity/group-alias(/id/{})?", {"id": "<group_alias>", "name": "alias", "canonical_id": "<external>", "mount_accessor": "<userpass>"},
           "<group_alias>", read_at="identity/group-alias/id/<group_alias>"),
    stored(r"identity/mfa/method/totp/{}", {"issuer": "x"}, "<method>"),
    stored(r"identity/mfa/login-enforcement/{}", {"mfa_method_ids": "<method>", "auth_method_types": "jwt", "identity_entity_ids": "<entity_x>"}),
    stored(r"identity/oidc/key/{}", {"algorithm": "ES256"}),
    stored(r"identity/oidc/(client|role)/{}", {"key": "x"}),
    stored(r"kv-v2/data/{}", {"data": {"a": "b"}}),
    stored(r"kv-v2/metadata/{}", {"max_versions": 3}),
    stored(r"database/config/{}", DATABASE),
    stored(r"database/roles/{}", {"db_name": "x", "creation_statements": "x"}),
    stored(r"rabbitmq/roles/{}", {"tags": "x"}),
    stored(r"kubernetes/roles/{}", {"allowed_kubernetes_namespaces": "x", "service_account_name": "x"}),
    stored(r"totp/keys/{}", {"key": "JBSWY3DPEHPK3PXP", "issuer": "x", "account_name": "x"}),
    stored(r"transit/keys/{}"),
    stored(r"transit/keys/{}/config", {}, "x", read_at="transit/keys/x"),
    stored(r"ssh/roles/{}", SSH_ROLE),
    stored(r"ssh/config/zeroaddress", {"roles": "a"}),
    stored(r"pki/roles/{}"),
    stored(r"(pki|ssh)/issuer/{}|pki/key/{}", {}, "default"),
    stored(r"pki/config/issuers", {"default": "<issuer>"}),
    stored(r"pki/config/keys", {"default": "<key>"}),
    stored(r"ssh/config/issuers", {"default": "<ssh_issuer>"}),
    stored(r"pki/config/(acme|auto-tidy|crl|urls|cluster)|(kv-v2|auth/cert|identity/oidc|sys/quotas|sys/rotate(/keyring)?)/config"),
    stored(r"rabbitmq/config/lease|transit/(config/keys|cache-config)"),
    stored(r"sys/mounts/{}", {"type": "transit"}),
    stored(r"sys/auth/{}", {"type": "userpass"}),
    stored(r"sys/mounts/{}/tune", {}, "totp"),
    stored(r"sys/auth/{}/tune", {}, "cert"),
    stored(r"sys/(policies/acl|policy)/{}", {"policy": "# x"}),
    stored(r"sys/policies/password/{}", {"policy": 'length = 8\nrule "charset" { charset = "abcdefgh" }'}),
    stored(r"sys/config/auditing/request-headers/{}"),
    stored(r"sys/config/cors", {"allowed_origins": "https://x.example"}),
    stored(r"sys/quotas/rate-limit/{}", {"rate": 1000, "path": "rabbitmq/"}, "x"),
    # It deletes entities that other requests name.
    Endpoint(r"identity/entity/batch-delete", {"entity_ids": "none"}),
]

# The other write endpoints that both servers have. Their fields go through the same parser.
LEFT_OUT = {
    r".*/acme/.*|identity/oidc/provider/{}/(authorize|token)": "an RFC defines the body, not Vault's parser",
    r"sys/(init|unseal|decode-token|(generate-root|rekey|rotate/(root|recovery)|storage/raft|loggers).*|remount|audit.*)":
        "it changes the server itself, or writes to its files",
    r"auth/(jwt|kubernetes|cert)/(login|oidc/.*)|(database/static-roles|kubernetes/creds)/{}|rabbitmq/config/connection":
        "a valid request needs another party",
    r".*/(revoke.*|destroy|admin-destroy|merge|tidy|trim|rotate|replace|verify|validate)|sys/(wrapping|leases)/.*|auth/token/\w+-self|totp/code/{}"
    r"|identity/mfa/method/totp/(admin-)?generate|identity/oidc/introspect":
        "a valid request uses up what it names, or works on a credential that it names by one string",
    r"pki/(config/ca|.*/import.*|intermediate/(set-signed|cross-sign)|.*/sign-self-issued|.*/resign-crls|keys/generate/kms)|auth/cert/crls/{}"
    r"|transit/(restore.*|derive-key/{}|keys/{}/(csr|import.*|set-certificate))":
        "a valid request needs key material that was made for it",
    r"auth/approle/role/{}/bind-secret-id": "OpenBao describes the path, but does not serve it",
}

# Two valid items for a list, by the first pattern that matches the field's name.
ITEMS = {
    r"cidr|ip_ranges": ("10.0.0.0/8", "192.168.0.0/16"),
    r"ip_sans": ("10.0.0.1", "10.0.0.2"),
    r"other_sans": ("1.2.3;UTF8:a", "1.2.3;UTF8:b"),
    r"uri_sans|uris|origins|issuing_certificates|distribution_points|ocsp_servers": (f"http://{NOWHERE}/a", f"http://{NOWHERE}/b"),
    r"oids|policy_identifiers|metadata_extensions": ("1.2.3", "1.2.4"),
    r"required_extensions": ("1.2.3:a", "1.2.4:b"),
    r"ext_key_usage": ("ServerAuth", "ClientAuth"),
    r"key_usage": ("DigitalSignature", "KeyAgreement"),
    r"^usage": ("read-only", "crl-signing"),
    r"cn_validations": ("email", "hostname"),
    r"entity_ids": ("<entity_a>", "<entity_b>"),
    r"group_ids": ("<group_a>", "<group_b>"),
    r"mfa_method_ids": ("<method>", "<method>"),
    r"accessors": ("<userpass>", "<userpass>"),
    r"method_types": ("jwt", "cert"),
    r"algs": ("ES256", "RS256"),
    r"pubkeys|pem_keys": (PUBLIC_KEY.strip(), PUBLIC_KEY.strip()),
    r"headers": ("X-A", "X-B"),
    r"domains|alt_names": ("a.example.com", "b.example.com"),
    r"": ("a", "b"),
}
# Valid values of the integers that cannot be small, by the ends of their names.
INTEGERS = {"bits": 256, "max_operations": 2_000_000}


def spellings(name: str, described: Body, rng: random.Random) -> tuple[Any, dict[str, Any]]:
    """Returns an ordinary value of a field, or `None` if its type suggests none, and other spellings by their names."""
    nothing = {"null": None, "empty": ""}
    number = rng.randint(2, 9)
    blank = rng.choice([" ", "  ", "\t", "\n"])
    match described["x-conclave-type"]:
        case "boolean":
            return True, nothing | {"text": rng.choice(["true", "True", "1", "t"]), "number": rng.choice([0, 1])}
        case "integer" | "number":
            valid = next((value for end, value in INTEGERS.items() if name.endswith(end)), number)
            return valid, nothing | {"text": str(valid)}
        case "duration":
            return "20m", nothing | {"number": number * 600, "text": str(number * 600)}
        case "list of integers":
            return [1], nothing | {"number": number, "commas": f"1,{number}", "texts": ["1", str(number)]}
        case "list of strings":
            one, other = next(items for pattern, items in ITEMS.items() if re.search(pattern, name))
            return [one], nothing | {
                "empty list": rng.choice([[], {}]),
                "only blanks": rng.choice([[""], [blank], [None], ",", blank]),
                "a blank item": rng.sample([one, rng.choice(["", blank, None])], 2),
                "padded": rng.choice([[one, blank + other], [one + blank, other], f"{one},{blank}{other}"]),
                "number": rng.choice([[number], number]),
            }
        case "map of strings" | "object":
            return {"a": "x"}, nothing | {
                "empty list": [],
                "objects": rng.choice([[{"a": "y"}], [{"a": "y"}, {"b": "z"}]]),
                "pairs": rng.choice(["a=y", ["a=y", "b=z"]]),
                "number": {"a": number},
            }
    return None, nothing
