"""The rows of `object_table.py`: how each type of object is made, changed and used. No two rows share a mount or an object."""

import base64
import itertools
import json
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlencode

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from directories import PASSWORD as LDAP_PASSWORD
from directories import GitHub, Slapd
from signer import CERTIFICATE, public_key
from table_outside import (
    ACCOUNT,
    ENGINES,
    KEY_ID,
    OUTSIDE,
    PASSWORD,
    REQUESTS,
    accepts,
    called_at,
    valkey_login,
    valkey_user,
)
from tables import (
    TOTP_KEY,
    URL,
    attempt,
    call,
    claims_in,
    jwt,
    login,
    login_by_certificate,
    mount_route,
    read,
    require,
    secrets_manager,
    send,
    shows_code_of,
    signed,
    write,
)

Fields = dict[str, Any]
Use = Callable[[], object]
NUMBERS = itertools.count()
PLAINTEXT = "c2VjcmV0"
CALLBACK = "https://app.example/"
POLICIES = ({"token_policies": "first"}, {"token_policies": "second"})


@dataclass
class Row:
    """`mount` is empty for the cluster's own objects, and `use` returns what a client gets from the object."""

    mount: str
    below: str
    use: Use
    # Changes what `use` returns. None: the API cannot.
    overwrite: Use | None
    aliases: list[str] = field(default_factory=list)
    can_delete: bool = True
    # Its path stands for all issuers of the mount, and is protected only with that.
    is_collective: bool = False
    # It has no history, and what overwrites it sends it to the trash.
    is_key: bool = False
    has_password: bool = False
    # To delete it withdraws it, so a whole restore does not bring it back.
    grants_access: bool = False
    # Makes a key or password that no backup has, and returns a use of that.
    renew: Callable[[], Use] | None = None

    @property
    def path(self) -> str:
        return f"{self.mount}/{self.below}".lstrip("/")

    @property
    def owner(self) -> str:
        return self.mount.rpartition("-")[0]


ROWS: list[Row] = []


def mounted(owner: str) -> str:
    mount = f"{owner}-{next(NUMBERS)}"
    write(mount_route(mount), type=owner.removeprefix("auth/"))
    return mount


def add(mount: str, below: str, first: Fields, change: Fields, use: Use, **traits: Any) -> None:
    row = Row(mount, below, use, lambda: write(row.path, **first | change), **traits)
    write(row.path, **first)
    ROWS.append(row)


def hours(answer: Any) -> int:
    return round(answer["lease_duration"] / 3600)


def person(name: str) -> tuple[str, Callable[[], Any]]:
    """The ID of an entity that may use the OpenID provider, and its login."""
    def sign_on() -> Any:
        return login("auth/people/login", role_id=name)

    write(f"auth/people/role/{name}", role_id=name, bind_secret_id=False, token_bound_cidrs="127.0.0.0/8", token_policies="openid")
    return sign_on()["entity_id"], sign_on


def access() -> None:
    rule = 'path "secret/data/%s" { capabilities = ["read"] }'
    token = write("auth/token/create", policies=["shop"])["client_token"]
    add("", "sys/policies/acl/shop", {"policy": rule % "shop"}, {"policy": rule % "other"}, lambda: read("secret/data/shop", token)["data"],
        aliases=["sys/policy/shop"])
    length = 'length = %d\nrule "charset" { charset = "abcdefgh" }'
    add("", "sys/policies/password/db", {"policy": length % 20}, {"policy": length % 30},
        lambda: len(read("sys/policies/password/db/generate")["password"]))
    add("", "auth/token/roles/app", {"allowed_policies": "first"}, {"allowed_policies": "second"}, lambda: write("auth/token/create/app")["policies"])
    write("sys/policies/acl/team", policy=rule % "shop")
    member, sign_on = person("member")
    add("", "identity/group/name/team", {"policies": "team", "member_entity_ids": [member]}, {"member_entity_ids": [person("other")[0]]},
        lambda: read("secret/data/shop", sign_on()["client_token"])["data"])
    ROWS[-1].aliases = [f"identity/group/id/{read(ROWS[-1].path)['id']}"]
    viewer = write("auth/token/create", policies=["project.orders.viewer"])["client_token"]
    add("", "sys/projects/orders", {"production": "prod"}, {"environments": "staging,prod"}, lambda: read("secret/data/orders/dev/app", viewer)["data"])
    write("secret/data/orders/dev/app", data={"key": "value"})


def clouds() -> None:
    made = write("sys/access-keys", policies="administrator")
    key, mount = (made["access_key_id"], made["secret_access_key"]), mounted("kv-v2")
    write(f"{mount}/data/shop", data={"key": "value"})
    add("", "sys/config/cloud-apis", {"aws_account_id": "111111111111", "aws_mount": mount}, {"aws_account_id": "222222222222"},
        lambda: secrets_manager(key, "GetSecretValue", SecretId="shop")["ARN"], can_delete=False)

    def rotated_by() -> str:
        name = f"rotated-{next(NUMBERS)}"
        write(f"{mount}/data/{name}", data={"key": "value"})
        secrets_manager(key, "RotateSecret", SecretId=name, RotationLambdaARN="hook", ClientRequestToken=f"{name:x<32}")
        return called_at(name)

    add(mount, "rotators/hook", {"type": "webhook", "url": f"{OUTSIDE}/hook/first"}, {"url": f"{OUTSIDE}/hook/second"}, rotated_by, has_password=True)


def second_factors() -> None:
    methods = "identity/mfa/method/totp"
    method, enforced = (write(methods, issuer="First", qr_size=0)["method_id"] for _ in range(2))
    add("", f"{methods}/{method}", {"issuer": "First", "qr_size": 0}, {"issuer": "Second"},
        lambda: write(f"{methods}/admin-generate", method_id=method, entity_id=write("identity/entity")["id"])["url"].split(":")[1])
    entity, sign_on = person("guarded")
    add("", "identity/mfa/login-enforcement/staff", {"mfa_method_ids": [enforced], "identity_entity_ids": [entity]},
        {"identity_entity_ids": [person("unguarded")[0]]}, lambda: not sign_on()["client_token"])


def openid() -> None:
    entity, sign_on = person("openid")
    token, at = sign_on()["client_token"], "identity/oidc"
    for name in ("shared", "own"):
        write(f"{at}/key/{name}", algorithm="ES256", allowed_client_ids="*")
    write(f"{at}/role/plain", key="shared")
    write(f"{at}/provider/plain", allowed_client_ids="*")
    client = {"key": "shared", "redirect_uris": CALLBACK, "assignments": "allow_all"}
    write(f"{at}/client/plain", **client)

    def issued(role: str) -> str:
        return str(read(f"{at}/token/{role}", token)["token"])

    def flow(provider: str, name: str) -> Any:
        own = read(f"{at}/client/{name}")
        both = {"client_id": own["client_id"], "redirect_uri": CALLBACK}
        query = urlencode({**both, "response_type": "code", "scope": "openid team", "state": "s", "nonce": "n"})
        code = call("GET", f"{at}/provider/{provider}/authorize?{query}", token=token)["code"]
        grant = {**both, "client_secret": own["client_secret"], "grant_type": "authorization_code", "code": code}
        return claims_in(call("POST", f"{at}/provider/{provider}/token", grant, token="")["id_token"])

    def through(user: str, fields: Fields, use: Use) -> Use:
        """For an object that cannot be deleted while another one names it."""
        def used() -> object:
            write(f"{at}/{user}", **fields)
            try:
                return use()
            finally:
                call("DELETE", f"{at}/{user}")
        return used

    def verifies(text: str) -> bool:
        return bool(call("POST", f"{at}/introspect", {"token": text})["active"])

    def rotated() -> Use:
        write(f"{at}/key/shared/rotate")
        text = issued("plain")
        return lambda: verifies(text)

    add("", f"{at}/config", {"issuer": "https://first.example"}, {"issuer": "https://second.example"}, lambda: claims_in(issued("plain"))["iss"],
        can_delete=False)
    ROWS.append(Row("", f"{at}/key/own", through("role/user", {"key": "own"}, lambda: verifies(issued("user"))), None, is_key=True, renew=rotated))
    team = ({"template": '{"team": "first"}'}, {"template": '{"team": "second"}'})
    add("", f"{at}/role/app", {"key": "shared", **team[0]}, team[1], lambda: claims_in(issued("app"))["team"])
    add("", f"{at}/scope/team", *team,
        through("provider/user", {"allowed_client_ids": "*", "scopes_supported": "team"}, lambda: flow("user", "plain")["team"]))
    add("", f"{at}/assignment/staff", {"entity_ids": entity}, {"entity_ids": person("unassigned")[0]},
        through("client/user", client | {"assignments": "staff"}, lambda: flow("plain", "user")["sub"]))
    add("", f"{at}/client/app", client, {"redirect_uris": "https://other.example/"}, lambda: flow("plain", "app")["sub"])
    add("", f"{at}/provider/app", {"allowed_client_ids": "*"}, {"allowed_client_ids": "none"}, lambda: flow("app", "plain")["sub"])


def login_method(method: str, config: tuple[str, Fields, Fields], role: Fields, proof: Callable[[], Fields], **traits: Any) -> None:
    """Adds its role, and its settings, which the change makes refuse the proof."""
    def log_in(mount: str) -> Use:
        return lambda: login(f"{mount}/login", role="app", **proof())["policies"]

    one, other = mounted(f"auth/{method}"), mounted(f"auth/{method}")
    write(f"{one}/{config[0]}", **config[1])
    add(one, "role/app", role | POLICIES[0], POLICIES[1], log_in(one))
    add(other, *config, log_in(other), **traits)
    write(f"{other}/role/app", **role)


def vouched_logins() -> None:
    for method in ("jwt", "oidc"):
        login_method(method, ("config", {"jwt_validation_pubkeys": [public_key()]}, {"bound_issuer": "other"}),
                     {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "conclave"}, lambda: {"jwt": jwt(sub="app", aud="conclave")}, can_delete=False)
    pod = {"aud": ["conclave"], "sub": "system:serviceaccount:shop:app", "kubernetes.io": {"namespace": "shop", "serviceaccount": {"name": "app", "uid": "1"}}}
    reviewer = {"kubernetes_host": OUTSIDE, "kubernetes_ca_cert": CERTIFICATE, "token_reviewer_jwt": "reviewer", "disable_local_ca_jwt": True}
    login_method("kubernetes", ("config", reviewer, {"issuer": "other", "disable_iss_validation": False}),
                 {"bound_service_account_names": "app", "bound_service_account_namespaces": "shop", "audience": "conclave"}, lambda: {"jwt": jwt(**pod)}, can_delete=False)
    login_method("azure", ("config", {"tenant_id": "t-1", "resource": CALLBACK, "authority_host": OUTSIDE}, {"resource": "https://other.example/"}),
                 {"bound_service_principal_ids": "app"}, lambda: {"jwt": jwt(iss=OUTSIDE, aud=CALLBACK, oid="app")})


def cloud_logins() -> None:
    """Without settings, these two methods would ask the real clouds. So no login is sent unless the settings name the stand-in."""
    account, body = "app@shop.iam.gserviceaccount.com", "Action=GetCallerIdentity&Version=2011-06-15"

    def of_google() -> Fields:
        return {"jwt": jwt(sub=account, aud="vault/app")}

    def of_aws() -> Fields:
        headers = signed((KEY_ID, PASSWORD), "sts", f"{OUTSIDE}/", body, {"Content-Type": "application/x-www-form-urlencoded"})
        parts = {"url": f"{OUTSIDE}/", "body": body, "headers": json.dumps(headers)}
        return {"iam_http_request_method": "POST", **{f"iam_request_{name}": base64.b64encode(text.encode()).decode() for name, text in parts.items()}}

    methods: dict[str, Any] = {
        "gcp": ("config", {"custom_endpoint": {"api": OUTSIDE}}, {"type": "iam", "bound_service_accounts": account, "max_jwt_exp": "1h"}, of_google),
        "aws": ("config/client", {"sts_endpoint": OUTSIDE, "iam_endpoint": OUTSIDE, "sts_region": "us-east-1"},
                {"auth_type": "iam", "bound_iam_principal_arn": f"{ACCOUNT}:user/app", "resolve_aws_unique_ids": False}, of_aws),
    }

    def row(method: str, below: str, first: Fields, change: Fields, **traits: Any) -> None:
        (path, config, role, proof), mount = methods[method], mounted(f"auth/{method}")

        def use() -> object:
            if OUTSIDE not in json.dumps(call("GET", f"{mount}/{path}")):
                return None
            made = login(f"{mount}/login", role="app", **proof())
            return made["policies"], sorted(made["metadata"])

        write(f"{mount}/{path}", **config)
        write(f"{mount}/role/app", **role)
        add(mount, below, first, change, use, **traits)

    for method in methods:
        row(method, "role/app", *POLICIES)
    row("gcp", "config", methods["gcp"][1], {"iam_metadata": "role"}, can_delete=False)
    row("aws", "config/client", methods["aws"][1], {"iam_server_id_header_value": "other"})
    row("aws", "config/identity", {"iam_metadata": "account_id"}, {"iam_metadata": "client_arn"}, can_delete=False)


def mapped_logins() -> None:
    methods: dict[str, Any] = {
        "ldap": (Slapd().settings, "login/ann", {"password": LDAP_PASSWORD}),
        "github": (GitHub().settings, "login", {"token": "ghp_Ann"}),
    }

    def row(method: str, below: str, name: str, **traits: Any) -> None:
        (config, path, proof), mount = methods[method], mounted(f"auth/{method}")
        if below != "config":
            write(f"{mount}/config", **config)
        first = (config if below == "config" else {}) | {name: "first"}
        add(mount, below, first, {name: "second"}, lambda: login(f"{mount}/{path}", **proof)["policies"][1:] or None, **traits)

    row("ldap", "config", "token_policies", can_delete=False, has_password=True)
    row("ldap", "users/ann", "policies")
    row("ldap", "groups/developers", "policies")
    row("github", "config", "token_policies", can_delete=False)
    row("github", "map/users/ann", "value")
    row("github", "map/teams/web-team", "value")


def own_logins() -> None:
    users, roles = mounted("auth/userpass"), mounted("auth/approle")

    def by_password() -> object:
        # No user comes back with a password that was deleted.
        write(f"{users}/users/ann/password", password="new")
        return login(f"{users}/login/ann", password="new")["policies"]

    add(users, "users/ann", {"password": "old", **POLICIES[0]}, POLICIES[1], by_password, grants_access=True)
    add(roles, "role/app", {"role_id": "app", **POLICIES[0]}, POLICIES[1],
        lambda: login(f"{roles}/login", role_id="app", secret_id=write(f"{roles}/role/app/secret-id")["secret_id"])["policies"])
    made, one, other = write(f"{authority()}/issue/app", common_name="app"), mounted("auth/cert"), mounted("auth/cert")
    pem = f"{made['certificate']}\n{made['private_key']}"
    add(one, "certs/app", {"certificate": made["issuing_ca"], **POLICIES[0]}, POLICIES[1], lambda: login_by_certificate(one, pem)["policies"])
    write(f"{other}/certs/app", certificate=made["issuing_ca"])
    add(other, "config", {"disable_binding": True}, {"disable_binding": False},
        lambda: bool(write("auth/token/renew", token=login_by_certificate(other, pem)["client_token"])), can_delete=False)


def connected(engine: str) -> tuple[str, Callable[[], Any]]:
    """A mount, and a function that gets credentials from it, tries them, and returns the answer."""
    mount, (path, connection, role) = mounted(engine), ENGINES[engine]
    write(f"{mount}/{path}", **connection)
    write(f"{mount}/roles/app", **role)

    def use() -> Any:
        REQUESTS.clear()
        made = call("POST" if engine == "kubernetes" else "GET", f"{mount}/creds/app")
        secret = next(made["data"][name] for name in ("password", "secret_key", "service_account_token") if name in made["data"])
        require(valkey_login(made["data"]) if engine == "database" else accepts(secret), "its credentials do not work")
        write("sys/leases/revoke", lease_id=made["lease_id"])
        return made

    return mount, use


def other_systems() -> None:
    def row(engine: str, below: str, first: Fields, change: Fields, seen: Callable[[Any], object], **traits: Any) -> str:
        mount, use = connected(engine)
        add(mount, below, first, change, lambda: seen(use()), **traits)
        return mount

    def asked(_: Any) -> str:
        return "second" if any("second" in request for request in REQUESTS) else "first"

    row("database", "roles/app", ENGINES["database"][2] | {"default_ttl": "1h"}, {"default_ttl": "2h"}, hours)
    row("rabbitmq", "roles/app", ENGINES["rabbitmq"][2], {"tags": "second"}, asked)
    row("aws", "roles/app", ENGINES["aws"][2], {"user_path": "/second/"}, asked)
    row("kubernetes", "roles/app", ENGINES["kubernetes"][2], {"kubernetes_role_name": "second"}, asked)
    row("rabbitmq", "config/lease", {"ttl": "1h", "max_ttl": "9h"}, {"ttl": "2h"}, hours, can_delete=False)
    row("aws", "config/lease", {"lease": "1h", "lease_max": "9h"}, {"lease": "2h"}, hours, can_delete=False)
    for engine in ("rabbitmq", "aws"):
        row(engine, *ENGINES[engine][:2], {"username_template": "second-{{random 20}}"}, asked, has_password=True, can_delete=False)
    row("kubernetes", *ENGINES["kubernetes"][:2], {"kubernetes_host": f"{OUTSIDE}/second"}, asked, has_password=True)

    def rotating(path: str, use: Use) -> Callable[[], Use]:
        return lambda: (write(path), use)[1]

    valkey_user("owner")
    mount, use = connected("database")
    write(f"{mount}/config/main", username="owner", password=PASSWORD)
    # Each use logs in anew, by the password that the cluster has now.
    add(mount, "config/main", {"allowed_roles": "app"}, {"allowed_roles": "other"}, lambda: bool((write(f"{mount}/reset/main"), use())),
        has_password=True, renew=rotating(f"{mount}/rotate-root/main", use))
    valkey_user("service")
    static, _ = connected("database")

    def period() -> object:
        user = read(f"{static}/static-creds/service")
        return valkey_login(user) and user["rotation_period"]

    add(static, "static-roles/service", {"db_name": "main", "username": "service", "rotation_period": "24h"}, {"rotation_period": "48h"}, period,
        has_password=True, renew=rotating(f"{static}/rotate-role/service", period))


def keys() -> None:
    transit, upserts, totp = mounted("transit"), mounted("transit"), mounted("totp")

    def ciphertext(mount: str, key: str) -> Use:
        text = write(f"{mount}/encrypt/{key}", plaintext=PLAINTEXT)["ciphertext"]
        return lambda: write(f"{mount}/decrypt/{key}", ciphertext=text)["plaintext"] == PLAINTEXT

    def newer_transit_keys() -> Use:
        write(f"{transit}/keys/app/rotate")
        uses = [ciphertext(transit, "app"), ciphertext(transit, "newer"), ciphertext(mounted("transit"), "app")]
        return lambda: all(use() for use in uses)

    def seed(name: str) -> Use:
        url = write(f"{totp}/keys/{name}", **TOTP_KEY)["url"]
        return lambda: shows_code_of(f"{totp}/code/{name}", url)

    for name in ("app", "other"):
        write(f"{transit}/keys/{name}", exportable=True, allow_plaintext_backup=True)
        write(f"{transit}/keys/{name}/config", deletion_allowed=True)
    other = read(f"{transit}/backup/other")["backup"]
    ROWS.append(Row(transit, "keys/app", ciphertext(transit, "app"), lambda: write(f"{transit}/restore/app", backup=other, force=True), is_key=True,
                    renew=newer_transit_keys))
    add(upserts, "config/keys", {"disable_upsert": True}, {"disable_upsert": False},
        lambda: not attempt(lambda: ciphertext(upserts, f"new-{next(NUMBERS)}")), can_delete=False)
    ROWS.append(Row(totp, "keys/app", seed("app"), lambda: seed("app"), is_key=True, renew=lambda: seed("newer")))


def authority() -> str:
    mount = mounted("pki")
    write(f"{mount}/root/generate/internal", common_name=mount, issuer_name="root", key_type="ec", ttl="700h")
    write(f"{mount}/roles/app", allow_any_name=True, key_type="ec", ttl="24h")
    return mount


def pki() -> None:
    def leaf(at: str) -> x509.Certificate:
        made = write(f"{at}/issue/app", common_name="app")
        certificate, issuer = (x509.load_pem_x509_certificate(made[name].encode()) for name in ("certificate", "issuing_ca"))
        certificate.verify_directly_issued_by(issuer)
        return certificate

    def extension(at: str, kind: Any) -> str:
        return str([one.value for one in leaf(at).extensions if isinstance(one.value, kind)])

    def crl_hours() -> int:
        read(f"{crls}/crl/rotate")
        crl = x509.load_der_x509_crl(send("GET", f"/v1/{crls}/crl", None, {}).body)
        return round((crl.next_update_utc - crl.last_update_utc).total_seconds() / 3600)

    def issuer(name: str) -> Use:
        write(f"{issuers}/issuers/generate/root/internal", common_name=name, issuer_name=name, key_type="ec", ttl="700h")
        return lambda: extension(f"{issuers}/issuer/{name}", x509.AuthorityKeyIdentifier)

    def newer_issuer() -> Use:
        use = issuer("newer")
        # A restore keeps its key, and leaves it to the operator whether it issues.
        return lambda: write(f"{issuers}/issuer/newer", issuer_name="newer", usage="issuing-certificates,crl-signing") and use()

    def key(name: str) -> Use:
        def public() -> object:
            request = write(f"{spare}/intermediate/generate/existing", common_name="app", key_ref=name)["csr"]
            return x509.load_pem_x509_csr(request.encode()).public_key()
        write(f"{spare}/keys/generate/internal", key_name=name, key_type="ec")
        return public

    roles, issuers, whole, spare, urls, cluster, crls, tidy, acme = (authority() for _ in range(9))
    add(roles, "roles/app", {"allow_any_name": True, "key_type": "ec", "ttl": "24h", "ou": "first"}, {"ou": "second"}, lambda: leaf(roles).subject)
    ROWS.append(Row(issuers, "issuer/own", issuer("own"), None, is_key=True, grants_access=True, renew=newer_issuer))
    ROWS.append(Row(whole, "root", lambda: extension(whole, x509.AuthorityKeyIdentifier), None, is_key=True, is_collective=True))
    ROWS.append(Row(spare, "key/own", key("own"), None, is_key=True, renew=lambda: key("newer")))
    add(urls, "config/urls", {"crl_distribution_points": f"{URL}/first"}, {"crl_distribution_points": f"{URL}/second"},
        lambda: extension(urls, x509.CRLDistributionPoints), can_delete=False)
    add(cluster, "config/cluster", {"path": f"{URL}/first"}, {"path": f"{URL}/second"}, lambda: extension(cluster, x509.CRLDistributionPoints), can_delete=False)
    write(f"{cluster}/config/urls", crl_distribution_points="{{cluster_path}}/crl", enable_templating=True)
    add(crls, "config/crl", {"expiry": "50h"}, {"expiry": "60h"}, crl_hours, can_delete=False)
    # Its effect takes days, so it is only read.
    add(tidy, "config/auto-tidy", {"safety_buffer": "50h"}, {"safety_buffer": "60h"}, lambda: read(f"{tidy}/config/auto-tidy")["safety_buffer"], can_delete=False)
    write(f"{acme}/config/cluster", path=f"{URL}/v1/{acme}")
    add(acme, "config/acme", {"enabled": True, "default_directory_policy": "role:app", "dns_resolver": "127.0.0.1:1"}, {"eab_policy": "always-required"},
        lambda: call("GET", f"{acme}/acme/directory"), can_delete=False)


def ssh() -> None:
    roles, authorities, whole, anywhere = (mounted("ssh") for _ in range(4))
    role = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*", "default_user": "first"}

    def certificate(mount: str, name: str) -> Any:
        return serialization.load_ssh_public_identity(write(f"{mount}/issue/{name}", key_type="ed25519")["signed_key"].encode())

    def newer() -> Use:
        write(f"{authorities}/issuers/import/newer", generate_signing_key=True, key_type="ed25519")
        return lambda: (write(f"{authorities}/roles/newer", **role, issuer_ref="newer"), certificate(authorities, "newer"))

    write(f"{roles}/config/ca", key_type="ed25519")
    add(roles, "roles/app", role, {"default_user": "second"}, lambda: certificate(roles, "app").valid_principals)
    made = write(f"{authorities}/config/ca", key_type="ed25519")
    write(f"{authorities}/roles/app", **role)
    ROWS.append(Row(authorities, f"issuer/{made['issuer_id']}", lambda: certificate(authorities, "app").signature_key(), None,
                    is_key=True, grants_access=True, renew=newer))
    write(f"{whole}/config/ca", key_type="ed25519")
    write(f"{whole}/roles/app", **role)
    ROWS.append(Row(whole, "config/ca", lambda: certificate(whole, "app").signature_key(), None, is_key=True, is_collective=True, grants_access=True))
    for name in ("app", "other"):
        write(f"{anywhere}/roles/{name}", key_type="otp", default_user="deploy")
    add(anywhere, "config/zeroaddress", {"roles": "app"}, {"roles": "other"}, lambda: write(f"{anywhere}/creds/app", ip="127.0.0.1")["ip"])


def make_all() -> list[Row]:
    write("sys/trash/config", retention="24h")
    write("secret/data/shop", data={"key": "value"})
    write("sys/auth/people", type="approle")
    write("sys/policies/acl/openid", policy='path "identity/oidc/*" { capabilities = ["read"] }')
    for part in (access, clouds, second_factors, openid, vouched_logins, cloud_logins, mapped_logins, own_logins, other_systems, keys, pki, ssh):
        part()
    return ROWS
