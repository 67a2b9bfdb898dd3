"""OIDC's device flow, and groups from Google Workspace and Entra ID, at a stand-in for all three."""

import base64
import json
import time
from email.message import Message
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from ldap_logins import HERE, has, refusal
from signer import Signer, sign
from wire import NODES, TOKEN, bao, check, conclave, equal

KEY = rsa.generate_private_key(65537, 2048)
ANN, ADMIN = "ann+x@shop.example", "admin@shop.example"
MEMBERSHIPS = {ANN: ["first@", "second@"], "second@": ["parent@"], "parent@": ["second@", "top@"]}
POLL = "auth/device/oidc/poll"
ROLE = {"user_claim": "email", "callback_mode": "device", "oidc_scopes": "email", "allowed_redirect_uris": "http://localhost/"}


def decoded(text: str) -> bytes:
    return base64.urlsafe_b64decode(f"{text}==")


class Provider(Signer):
    def __init__(self) -> None:
        super().__init__()
        # The answers to the next polls, and more claims for the ID token that follows them.
        self.errors: list[str] = []
        self.claims: dict[str, Any] = {}
        self.throttles = 1

    def id_token(self) -> str:
        now = int(time.time())
        return sign({"iss": self.url, "aud": "us", "sub": "1", "email": ANN, "iat": now, "exp": now + 3600} | self.claims)

    def tell(self, path: str, body: bytes | None, headers: Message) -> tuple[int, object]:
        url, form = urlsplit(path), dict(parse_qsl((body or b"").decode()))
        query = dict(parse_qsl(url.query))
        match url.path, headers["Authorization"], form:
            case "/.well-known/openid-configuration" | "/keys", _, _:
                answer = super().tell(path, body, headers)[1] | {"device_authorization_endpoint": f"{self.url}/device"}
            case "/device", None, {"client_id": "public"} if "client_secret" not in form:
                return 400, {"error": "invalid_scope", "error_description": "Ask for less\r\nTrace"}
            case "/admin/directory/v1/groups", _, _ if self.throttles:
                self.throttles -= 1
                # Longer than a request waits for the cluster.
                time.sleep(5)
                return 403, {"error": {"errors": [{"reason": "userRateLimitExceeded"}]}}
            case "/device", None, {"client_id": "us", "client_secret": "s", "scope": "openid email"}:
                answer = {"device_code": "d", "user_code": "ABCD", "verification_uri": f"{self.url}/enter", "interval": 1, "expires_in": 900}
            case "/token", None, {"grant_type": "urn:ietf:params:oauth:grant-type:device_code", "device_code": "d", "client_secret": "s"}:
                if self.errors:
                    return 400, {"error": self.errors.pop(0)}
                answer = {"id_token": self.id_token(), "access_token": "anns", "token_type": "Bearer"}
            case "/token", None, {"grant_type": "urn:ietf:params:oauth:grant-type:jwt-bearer", "assertion": assertion}:
                header, claims, signature = assertion.split(".")
                KEY.public_key().verify(decoded(signature), f"{header}.{claims}".encode(), padding.PKCS1v15(), hashes.SHA256())
                answer = {"access_token": json.loads(decoded(claims))["sub"].partition("@")[0]}
            case "/admin/directory/v1/groups", "Bearer admin", _:
                page = int(query.get("pageToken", 0))
                rest = MEMBERSHIPS.get(query["userKey"], [])[page:]
                answer = ({"groups": [{"email": rest[0]}]} if rest else {}) | ({"nextPageToken": str(page + 1)} if rest[1:] else {})
            case "/admin/directory/v1/users/ann%2Bx%40shop.example", "Bearer admin", _:
                answer = {"customSchemas": {query["customFieldMask"]: {"desk": "7"}}}
            case "/v1.0/tenant/users/o1/getMemberObjects" | "/v1.0/users/o1/getMemberObjects" | "/v1.0/me/getMemberObjects", "Bearer anns", _:
                answer = {"value": ["top@", *map(str, range(1500))]}
            case _:
                return 403, {}
        return 200, answer

    def settings(self, **provider_config: object) -> dict[str, object]:
        client = {"oidc_discovery_url": self.url, "oidc_client_id": "us", "oidc_client_secret": "s", "default_role": "staff"}
        return client | {"provider_config": provider_config and provider_config | {"api_url": self.url}}


def begin() -> dict[str, str]:
    """The body of the polls."""
    begun = HERE.write("auth/device/oidc/auth_url", {"client_nonce": "n"}, token="")
    equal((begun["user_code"], begun["poll_interval"]), ("ABCD", "1"), "what the user is shown")
    return {"state": begun["state"], "client_nonce": "n"}


def failed_logins() -> list[str]:
    lines = HERE.send("GET", "sys/metrics?format=prometheus").text.splitlines()
    return [line for line in lines if "login" in line and '"oidc"' in line]


def device_flow(provider: Provider) -> None:
    has(refusal(HERE, "auth/device/oidc/auth_url"), "missing client_nonce")
    poll, before = begin(), failed_logins()
    provider.errors = ["authorization_pending", "slow_down", "access_denied"]
    equal([refusal(HERE, POLL, poll) for _ in range(2)], ["400 authorization_pending", "400 slow_down"], "the polls")
    check(before and failed_logins() == before, "waiting counts as a failed login")
    has(refusal(HERE, POLL, poll), "authorization failed: access_denied")
    has(refusal(HERE, POLL, poll | {"client_nonce": ""}), "invalid client_nonce")
    equal(HERE.status("GET", f"auth/device/oidc/callback?state={poll['state']}&code=d&client_nonce=n"), 400, "its state at the callback")
    provider.claims = {"aud": "another client"}
    has(refusal(HERE, POLL, poll), "aud")
    provider.claims = {}
    HERE.write(POLL, poll, token="")
    has(refusal(HERE, POLL, poll), "Expired or missing OAuth state")
    options = ["login", "-token-only", "-method=oidc", "-path=device", "skip_browser=true"]
    provider.errors = ["authorization_pending"]
    for token in (conclave(*options, "port=0"), bao(NODES[0], *options, "callbackmode=device")):
        equal(HERE.read("auth/token/lookup-self", token=token.strip())["display_name"], f"device-{ANN}", "the user")


def groups(provider: Provider, accessor: str) -> None:
    for name in ("first", "second", "parent", "top"):
        made = HERE.write("identity/group", {"type": "external", "policies": name})["id"]
        HERE.write("identity/group-alias", {"name": f"{name}@", "mount_accessor": accessor, "canonical_id": made})
    HERE.write("auth/device/role/staff", ROLE | {"groups_claim": "groups", "claim_mappings": {"/Office/desk": "desk"}})
    pem = KEY.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()).decode()
    key = json.dumps({"client_email": "conclave@shop.example", "private_key": pem, "token_uri": f"{provider.url}/token"})
    google = {"provider": "gsuite", "gsuite_service_account": key, "gsuite_admin_impersonate": ADMIN, "fetch_groups": True}
    source = {"src1": {"endpoint": "https://graph.windows.net/tenant/users/o1/getMemberObjects"}}
    for config, provider.claims, expected in [
        ({"provider": "azure"}, {"groups": ["first@"]}, "first"),
        ({"provider": "azure"}, {"_claim_names": {"groups": "src1"}, "_claim_sources": source}, "top"),
        ({"provider": "azure", "fetch_groups": "true"}, {"groups": ["first@"]}, "top"),
        ({"provider": "secureauth"}, {"groups": "first@,top@"}, "first top"),
        (google, {}, "first second"),
        (google | {"groups_recurse_max_depth": 1}, {}, "first parent second"),
        (google | {"groups_recurse_max_depth": 999, "fetch_user_info": True, "user_custom_schemas": "Office"}, {}, "first parent second top"),
    ]:
        HERE.write("auth/device/config", provider.settings(**config))
        made = HERE.write(POLL, begin(), token="")
        equal(sorted(made["identity_policies"]), expected.split(), f"the groups by {list(config)}")
    equal(made["metadata"]["desk"], "7", "a custom attribute")
    check("PRIVATE KEY" not in str(HERE.read("auth/device/config")) + conclave("history", "list", "-format=json", "auth/device/config"), "the key is shown")
    has(refusal(HERE, "auth/device/config", provider.settings(**google | {"gsuite_service_account": "/etc/key.json"}), TOKEN), "not its path")
    HERE.write("auth/device/config", provider.settings(**google | {"gsuite_admin_impersonate": ANN}))
    has(refusal(HERE, POLL, begin()), "from Google: status 403")

    HERE.write("auth/device/config", provider.settings(provider="azure", fetch_groups=True))
    HERE.write("auth/device/role/staff", {"role_type": "jwt", "bound_audiences": "us"})
    for provider.claims, status in [({"oid": "o1"}, 200), ({"oid": "o2"}, 400), ({}, 400)]:
        body = {"jwt": provider.id_token(), "distributed_claim_access_token": "anns"}
        equal(HERE.status("POST", "auth/device/login", body, token=""), status, f"Ann's access token with {provider.claims}")


class PickyProvider(Provider):
    """Lists no way to send the client's secret, and takes only one."""

    def __init__(self, takes_header: bool) -> None:
        super().__init__()
        self.takes_header, self.is_expired = takes_header, False

    def tell(self, path: str, body: bytes | None, headers: Message) -> tuple[int, object]:
        if path == "/keys":
            keys = super().tell(path, body, headers)[1]["keys"]
            return 200, {"keys": [keys[0] | {"kid": str(number)} for number in range(70)] + keys}
        if path not in ("/token", "/device"):
            return super().tell(path, body, headers)
        if self.takes_header != ("Authorization" in headers):
            return 401, {"error": "invalid_client", "error_description": "Wrong method"}
        if self.is_expired:
            return 401, {"error": "invalid_client", "error_description": "The key ran out"}
        if path == "/device":
            return 200, {"device_code": "d", "user_code": "ABCD", "verification_uri": f"{self.url}/enter", "interval": 1}
        return 200, {"id_token": self.id_token(), "token_type": "Bearer"}


def either_way_to_send_the_secret(provider: PickyProvider) -> None:
    HERE.write("auth/device/config", provider.settings())
    HERE.write("auth/device/role/staff", ROLE)
    HERE.write("auth/device/role/browser", ROLE | {"callback_mode": "client"})

    def callback() -> str:
        link = HERE.write("auth/device/oidc/auth_url", {"role": "browser", "redirect_uri": "http://localhost/"}, token="")["auth_url"]
        asked = dict(parse_qsl(urlsplit(link).query))
        provider.claims = {"nonce": asked["nonce"]}
        return f"auth/device/oidc/callback?state={asked['state']}&code=XYZ"

    HERE.write(POLL, begin(), token="")
    equal(HERE.status("GET", callback(), token=""), 200, "a login in the browser")
    provider.is_expired = True
    has(HERE.send("GET", callback()).text, "The key ran out")


def main() -> None:
    with Provider() as provider:
        accessor = HERE.mount("auth/device", "oidc")
        HERE.write("auth/device/config", provider.settings() | {"oidc_client_id": "public", "oidc_client_secret": "", "oidc_public_client": True})
        HERE.write("auth/device/role/staff", ROLE)
        equal(refusal(HERE, "auth/device/oidc/auth_url", {"client_nonce": "n"}), "400 authorization failed: invalid_scope: Ask for less", "a public client")
        HERE.write("auth/device/config", provider.settings())
        device_flow(provider)
        for takes_header in True, False:
            with PickyProvider(takes_header) as picky:
                either_way_to_send_the_secret(picky)
        HERE.write("auth/device/config", provider.settings())
        groups(provider, accessor)


if __name__ == "__main__":
    main()
