"""Logins and identities after a move: passwords, secret IDs, groups, second factors and identity tokens."""

import base64
import time
from collections.abc import Iterator
from urllib.parse import parse_qs, urlparse

import jwt
from basics import check, equal
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.twofactor.totp import TOTP
from move import Move
from old_server import Api


def person(server: Api, accessor: str, name: str) -> str:
    entity = server.write("identity/entity", {"name": f"people-{name}"})["id"]
    server.write("identity/entity-alias", {"name": name, "canonical_id": entity, "mount_accessor": accessor})
    return entity


def steps_users(move: Move) -> Iterator[None]:
    old, here, users = move.old, move.here, "auth/people-users/users"

    def login(name: str, password: str = "first") -> dict[str, object] | None:
        return here.send("POST", f"auth/people-users/login/{name}", {"password": password}, token="").json().get("auth")

    # The aliases of a local mount are stored apart from their entities.
    accessor = old.mount("auth/people-users", "userpass", local=True)
    for name in ("ann", "bob", "cat", "dan"):
        old.write(f"{users}/{name}", {"password": "first", "policies": "people-own"})
    ann, bob, cat, dan = (person(old, accessor, name) for name in ("ann", "bob", "cat", "dan"))
    team = old.write("identity/group", {"name": "people-team", "member_entity_ids": [ann, bob]})["id"]
    old.write("identity/group", {"name": "people-all", "policies": "people-all", "member_group_ids": [team]})
    yield
    auth = login("ann")
    equal([auth["entity_id"], auth["policies"]], [ann, ["default", "people-all", "people-own"]], "a login with the old password")
    here.write(f"{users}/ann/password", {"password": "second"})
    old.write(f"{users}/ann", {"token_ttl": 600})
    old.write(f"identity/group/id/{team}", {"member_entity_ids": [bob]})
    old.write(f"identity/entity/id/{bob}", {"disabled": True})
    here.write("identity/offboard/people-cat")
    old.write(f"{users}/cat", {"password": "second"})
    old.write(f"identity/entity/id/{cat}", {"metadata": {"desk": "7"}})
    old.delete(f"identity/entity/id/{dan}")
    namesake = person(old, accessor, "dan")
    # An entity of this name is in the way of a disabled one.
    here.write("identity/entity", {"name": "people-stays"})
    old.write(f"{users}/stays", {"password": "first"})
    old.write(f"identity/entity/id/{person(old, accessor, 'stays')}", {"disabled": True})
    yield
    auth = login("ann", "second")
    equal([auth["lease_duration"], auth["policies"]], [600, ["default", "people-own"]], "changes on both servers")
    equal([login("bob"), login("cat", "second"), login("stays")], [None] * 3, "disabled, offboarded, and without their entity")
    equal(login("dan")["entity_id"], namesake, "an entity that was made anew")
    move.left(f"{users}/stays")


def steps_secret_ids(move: Move) -> Iterator[None]:
    old, here, role = move.old, move.here, "auth/people-apps/role/web"

    def logs_in(server: Api, secret_id: str) -> bool:
        return server.status("POST", "auth/people-apps/login", {"role_id": "people-web", "secret_id": secret_id}, token="") == 200

    old.mount("auth/people-apps", "approle")
    old.write(role, {"role_id": "people-web", "secret_id_ttl": "24h", "secret_id_num_uses": 3, "alias_metadata": {"a": "b"}})
    used, destroyed, leaked = (old.write(f"{role}/secret-id", {"metadata": '{"job":"7"}'})["secret_id"] for _ in range(3))
    distant = old.write(f"{role}/secret-id", {"cidr_list": "192.0.2.0/24"})["secret_id"]
    check(logs_in(old, used), "a login there")
    yield
    there, found = (server.write(f"{role}/secret-id/lookup", {"secret_id": used}) for server in (old, here))
    for name in ("secret_id_accessor", "secret_id_num_uses", "secret_id_ttl", "metadata"):
        equal(found[name], there[name], name)
    equal([logs_in(here, one) for one in (used, destroyed, leaked, distant)], [True, True, True, False], "the old secret IDs")
    here.write("sys/leaked", {"credential": leaked, "revoke": True})
    check(logs_in(old, used) and logs_in(old, leaked), "more logins there")
    old.write(f"{role}/secret-id/destroy", {"secret_id": destroyed})
    later = old.write(f"{role}/secret-id")["secret_id"]
    yield
    equal([logs_in(here, one) for one in (used, destroyed, leaked, later)], [False, False, False, True], "after the second import")
    here.policy("people-importer", {"sys/import/*": ["update", "sudo"]})
    token = here.write("auth/token/create", {"policies": ["people-importer"]})["client_token"]
    (result,) = here.write("sys/import/secret-ids", {"items": [{"data": {"role": role}}]}, token=token)["results"]
    check("custom-secret-id" in result["error"], f"a caller who may not register secret IDs: {result}")


def steps_second_factors(move: Move) -> Iterator[None]:
    old, here, login = move.old, move.here, ("auth/people-mfa/login/eve", {"password": "first"})
    accessor = old.mount("auth/people-mfa", "userpass")
    old.write("auth/people-mfa/users/eve", login[1])
    eve = person(old, accessor, "eve")
    method = old.write("identity/mfa/method/totp", {"issuer": "people", "algorithm": "SHA256", "digits": 8, "period": 3600})["method_id"]
    url = old.write("identity/mfa/method/totp/admin-generate", {"method_id": method, "entity_id": eve})["url"]
    device = TOTP(base64.b32decode(parse_qs(urlparse(url).query)["secret"][0]), 8, SHA256(), 3600)
    # The device keeps the parameters that it was enrolled with.
    old.write(f"identity/mfa/method/totp/{method}", {"issuer": "people"})
    old.write("identity/mfa/login-enforcement/people", {"mfa_method_ids": [method], "identity_entity_ids": [eve]})
    yield
    equal(here.write(*login, token="")["client_token"], "", "a login without a code")
    code = device.generate(int(time.time())).decode()
    check(here.write(*login, token="", headers={"X-Vault-MFA": f"{method}:{code}"})["client_token"], "a code of the old device")
    duo = old.write("identity/mfa/method/duo", {"secret_key": "s", "integration_key": "i", "api_hostname": "127.0.0.1:1"})["method_id"]
    old.write("identity/mfa/login-enforcement/people-stays", {"mfa_method_ids": [duo], "auth_method_accessors": [accessor]})
    old.delete("identity/mfa/login-enforcement/people")
    yield
    auth = here.write(*login, token="")
    equal([auth["client_token"], *auth["mfa_requirement"]["mfa_constraints"]], ["", "people-stays"], "a login that needs Duo there")
    move.left("people-stays", "duo")


def steps_identity_tokens(move: Move) -> Iterator[None]:
    old, here = move.old, move.here
    old.write("identity/oidc/config", {"issuer": "https://vault.example"})
    old.policy("people-oidc", {"identity/oidc/token/*": ["read"]})
    old.mount("auth/people-oidc", "approle")
    old.write("auth/people-oidc/role/a", {"role_id": "a", "bind_secret_id": False, "token_bound_cidrs": "127.0.0.0/8", "token_policies": "people-oidc"})

    def sign(server: Api, name: str) -> str:
        token = server.write("auth/people-oidc/login", {"role_id": "a"}, token="")["client_token"]
        return server.read(f"identity/oidc/token/{name}", token=token)["token"]

    def accepts(server: Api, token: str) -> bool:
        return server.send("POST", "identity/oidc/introspect", {"token": token}).json().get("active", False)

    names = {"people-rsa": "RS256", "people-ec": "ES512", "people-ed": "EdDSA"}
    for name, algorithm in names.items():
        old.write(f"identity/oidc/key/{name}", {"algorithm": algorithm, "allowed_client_ids": "*"})
        old.write(f"identity/oidc/role/{name}", {"key": name})
    old.write("identity/oidc/client/people", {"key": "people-ec", "assignments": "allow_all"})
    old.write("identity/oidc/provider/people", {"issuer": "https://login.example", "allowed_client_ids": "*"})
    earlier = sign(old, "people-ec")
    old.write("identity/oidc/key/people-ec/rotate")
    yield
    check(accepts(here, earlier), "a token of a retired key")
    for name in names:
        check(accepts(old, sign(here, name)), f"the old server accepts what {name} signs here")
    equal(*(server.read("identity/oidc/provider/people")["issuer"] for server in (here, old)), "the provider's issuer")
    withdrawn = sign(old, "people-ec")
    old.write("identity/oidc/key/people-ec/rotate", {"verification_ttl": 0})
    yield
    equal([accepts(here, earlier), accepts(here, withdrawn)], [True, False], "after a rotation there")
    equal(*(jwt.get_unverified_header(sign(server, "people-ec"))["kid"] for server in (here, old)), "the key that signs")


def steps_restrictions(move: Move) -> Iterator[None]:
    old, here, role = move.old, move.here, "auth/people-pods/role/stays"
    old.mount("auth/people-pods", "kubernetes")
    old.write(role, {"bound_service_account_names": "a", "bound_service_account_namespaces": "*"})
    yield
    equal(here.read(role)["bound_service_account_names"], ["a"], "a role")
    old.write(role, {"bound_service_account_namespaces": "b", "bound_service_account_namespace_selector": '{"matchLabels":{"a":"b"}}'})
    yield
    equal(here.status("GET", role), 404, "a role that has gained a restriction which this server lacks")
    move.left(role, "selector")


def steps_directories(move: Move) -> Iterator[None]:
    """From the running server. OpenBao has neither method."""
    old, here = move.old, move.here
    yield
    yield
    if not old.is_vault:
        return
    items = {
        "auth/people-ldap/config": {"url": "ldap://127.0.0.1:1", "userdn": "dc=example", "case_sensitive_names": True},
        "auth/people-ldap/groups/Domain Admins": {"policies": ["a"]},
        "auth/people-ldap/users/Ann": {"groups": "Domain Admins"},
        "auth/people-github/config": {"organization": "example", "organization_id": 7, "base_url": "http://127.0.0.1:1/"},
        "auth/people-github/map/teams/dev": {"value": "a,b"},
    }
    for kind in ("ldap", "github"):
        old.mount(f"auth/people-{kind}", kind)
    for path, body in items.items():
        old.write(path, body)
    move.run(f"-from={old.address}", "-only=auth/people-ldap", "-only=auth/people-github")
    for path, body in items.items():
        equal({name: here.read(path)[name] for name in body}, body, path)
