"""What real clients send for "nothing" and for lists and maps, and what it then allows. `same_spellings.py` has many more cases."""

from typing import Any

import hvac
from basics import check, equal
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519
from openapi_replies import Replies
from wire import CA_CERT, NODES, TOKEN, keep_connections, request

ADDRESS = NODES[0]["api_addr"]
JWT_ROLE = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "a"}


def write(path: str, method: str = "POST", **body: Any) -> Any:
    headers = {"Content-Type": "application/merge-patch+json"} if method == "PATCH" else None
    answer = request(ADDRESS, method, f"/v1/{path}", body, headers=headers)
    check(answer.status < 300, f"{path} {body}: {answer.body}")
    return answer.json


def read(path: str) -> Any:
    return request(ADDRESS, "GET", f"/v1/{path}").json


def stores(path: str, body: dict[str, Any], **expected: Any) -> None:
    write(path, **body)
    stored = read(path)["data"]
    equal({name: stored[name] or None for name in expected}, expected, f"{path} after {body}")


def refuses(path: str, body: dict[str, Any], reason: str, status: int = 400, token: str = TOKEN) -> None:
    answer = request(ADDRESS, "POST", f"/v1/{path}", body, token)
    check(answer.status == status and reason in answer.json["errors"][0], f"{path} {body}: {answer.status} {answer.body}")


def nulls() -> None:
    user = "auth/userpass/users/ann"
    stores(user, {"password": "x", "ttl": "10m", "token_ttl": None, "token_max_ttl": "1h"}, token_ttl=600)
    stores(user, {"password": "y", "ttl": None, "max_ttl": None, "period": None}, token_ttl=600, token_max_ttl=3600)
    refuses(user, {"bound_cidrs": "10.0.0.0/8", "token_bound_cidrs": None}, "would lift the limit")

    write("auth/approle/role/web", secret_id_bound_cidrs="10.0.0.0/8")
    refuses("auth/approle/role/web/secret-id-bound-cidrs", {"secret_id_bound_cidrs": None}, "delete this path")

    role = "auth/jwt/role/web"
    stores(role, JWT_ROLE | {"bound_claims": None, "claim_mappings": {"a": "b"}}, claim_mappings={"a": "b"})
    stores(role, JWT_ROLE | {"bound_claims": {"a": "x"}, "claim_mappings": None}, claim_mappings=None)
    refuses(role, JWT_ROLE | {"bound_claims": None}, "would let more users log in")
    for path in ("identity/entity/name/ann", "identity/group/name/staff"):
        write(path, metadata={"a": "b"})
        stores(path, {"metadata": None}, metadata=None)

    flags = dict.fromkeys(["allow_localhost", "allow_wildcard_certificates", "enforce_hostnames"])
    stores("pki/roles/web", flags | {"max_ttl": "1h"}, allow_localhost=None, allow_wildcard_certificates=None, enforce_hostnames=True)
    equal(write("pki/roles/web", "PATCH", max_ttl=None)["data"]["max_ttl"], 3600, "the limit after a patch with null")
    refuses("pki/config/acme", {"allowed_roles": None}, "must have names")
    stores("sys/rotate/config", {"enabled": "true", "interval": None}, enabled=True)


def defaults_of_hvac() -> None:
    client = hvac.Client(ADDRESS, TOKEN, verify=CA_CERT)
    key = ed25519.Ed25519PrivateKey.generate().public_key().public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH)
    write("ssh/config/ca", key_type="ed25519")
    for may_be_empty in (False, True):
        write("ssh/roles/r", key_type="ca", allow_user_certificates=True, allowed_users="*", default_user="deploy", allow_empty_principals=may_be_empty)
        for signed in (client.secrets.ssh.sign_ssh_key(name="r", public_key=key.decode()), write("ssh/issue/r", key_type="ed25519", valid_principals=None)):
            certificate = serialization.load_ssh_public_identity(signed["data"]["signed_key"].encode())
            equal(certificate.valid_principals, [b"deploy"], "the principals")

    client.auth.kubernetes.create_role("r", "a", "*", policies="")
    stores("auth/kubernetes/role/r", {"alias_name_source": ""}, alias_name_source="serviceaccount_uid", token_policies=None)


def lists() -> None:
    stores("auth/jwt/role/list", JWT_ROLE | {"bound_audiences": ["a", " b"], "token_policies": [""]}, bound_audiences=["a", "b"], token_policies=None)
    stores("pki/roles/list", {"allowed_domains": ["a.com", " b.com"], "postal_code": [12345]}, allowed_domains=["a.com", "b.com"], postal_code=["12345"])
    stores("identity/group/name/list", {"policies": ["a", ""], "member_entity_ids": [""]}, policies=["a"], member_entity_ids=None)
    stores("auth/token/roles/list", {"allowed_policies": ["a", ""]}, allowed_policies=["a"])
    equal(write("auth/token/create", policies=["a", ""])["auth"]["policies"], ["a", "default"], "the policies of a token")

    for blank in ([""], " , "):
        stores("auth/jwt/role/list", JWT_ROLE | {"bound_audiences": blank}, bound_audiences=[""])
        refuses("auth/jwt/role/list", JWT_ROLE | {"token_bound_cidrs": blank}, "token_bound_cidrs")
        refuses("auth/token/create", {"policies": blank}, "only empty names")
        for field in ("allowed_policies", "allowed_policies_glob"):
            refuses("auth/token/roles/list", {field: blank}, "only empty names")

    rule = 'path "pki/roles/*" { capabilities = ["create", "update"] denied_parameters = { allowed_domains = ["b.com"] } }'
    write("sys/policies/acl/roles", policy=rule)
    token = write("auth/token/create", policies=["roles"])["auth"]["client_token"]
    refuses("pki/roles/list", {"allowed_domains": [" b.com"]}, "permission denied", 403, token)


def maps() -> None:
    stores("secret/data/a", {"data": [{"k": "v"}, {"l": 1}], "options": []}, data={"k": "v", "l": 1})
    refuses("secret/data/a", {"data": {}, "options": [{"cas": 7}]}, "check-and-set")
    stores("secret/metadata/a", {"custom_metadata": [{"a": "x"}]}, custom_metadata={"a": "x"})
    stores("auth/jwt/role/map", JWT_ROLE | {"bound_claims": [{"a": "x"}, {"b": ["y"]}]}, bound_claims={"a": "x", "b": ["y"]})
    for meta in ([{"a": "x"}], "a=x"):
        equal(write("auth/token/create", meta=meta)["auth"]["metadata"], {"a": "x"}, "the metadata of a token")


def counters() -> None:
    for name, counter, creation in (("entities", "entities", "identity/entity"), ("tokens", "service_tokens", "auth/token/create")):
        before = read(f"sys/internal/counters/{name}")["data"]["counters"][counter]["total"]
        write(creation)
        equal(read(f"sys/internal/counters/{name}")["data"], {"counters": {counter: {"total": before + 1}}}, f"the count of {name}")
        equal(request(ADDRESS, "GET", f"/v1/sys/internal/counters/{name}", token=None).status, 403, "a count without a token")


def described_responses() -> None:
    replies = Replies(read("sys/internal/specs/openapi?generic_mount_paths=true"))
    for method, path, answer in (
        ("GET", "/{kv_v2_mount_path}/data/{path}", read("secret/data/a")),
        ("GET", "/{kv_v2_mount_path}/data/{path}", request(ADDRESS, "GET", "/v1/secret/data/a", headers={"X-Vault-Wrap-TTL": "60"}).json),
        ("POST", "/auth/token/create", write("auth/token/create")),
        ("GET", "/sys/internal/counters/tokens", read("sys/internal/counters/tokens")),
    ):
        equal(replies.fault(method, path, answer), None, f"the misfit of {path}")


def main() -> None:
    keep_connections()
    for engine in ("pki", "ssh"):
        write(f"sys/mounts/{engine}", type=engine)
    for method in ("userpass", "approle", "jwt", "kubernetes"):
        write(f"sys/auth/{method}", type=method)
    for part in (nulls, defaults_of_hvac, lists, maps, counters, described_responses):
        part()


if __name__ == "__main__":
    main()
