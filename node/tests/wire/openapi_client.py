"""The description is valid OpenAPI, and a client that is generated from it does a day's work."""

import base64
import json
import subprocess
import sys
from importlib import import_module
from typing import Any

from openapi_node import Node, running
from openapi_schema_validator import OAS30Validator
from openapi_spec_validator import validate


def generate(node: Node) -> None:
    (node.folder / "api.json").write_text(json.dumps(node.description(by_type=True)))
    # The generator knows bodies of bytes by one media type only. Its hooks would only format the code.
    as_bytes = dict.fromkeys(["application/ocsp-request", "application/jose+json"], "application/octet-stream")
    (node.folder / "config.json").write_text(json.dumps({"post_hooks": [], "literal_enums": True, "content_type_overrides": as_bytes}))
    # It warns of each operation that it leaves out.
    flags = ["--path=api.json", "--config=config.json", "--meta=none", "--output-path=generated", "--fail-on-warning"]
    subprocess.run([sys.executable, "-m", "openapi_python_client", "generate", *flags], cwd=node.folder, check=True)
    sys.path.insert(0, str(node.folder))


class Client:
    def __init__(self, node: Node, token: str) -> None:
        self.inner = import_module("generated").AuthenticatedClient(node.url, token=token, prefix="", auth_header_name="X-Vault-Token")

    def __call__(self, operation: str, *path: str, status: int = 200, **arguments: Any) -> Any:
        answer = import_module(f"generated.api.{operation}").sync_detailed(*path, client=self.inner, **arguments)
        assert answer.status_code == status, f"{operation}: {answer.status_code} {answer.content}"
        assert b"unrecognized parameters" not in answer.content, f"{operation}: {answer.content}"
        return answer.parsed


def secrets(root: Client, models: Any) -> None:
    def body(**fields: str) -> Any:
        return models.KvV2DataByPathRequest(data=models.KvV2DataByPathRequestData.from_dict(fields))

    place = ("secret", "shop/db")
    root("secrets.write_kv_v2_data_by_path", *place, body=body(user="ann"))
    root("secrets.patch_kv_v2_data_by_path", *place, body=body(port="5432"))
    assert root("secrets.read_kv_v2_data_by_path", *place).data.data.to_dict() == {"user": "ann", "port": "5432"}
    assert root("secrets.read_kv_v2_data_by_path", *place, version=1).data.data.to_dict() == {"user": "ann"}
    assert root("secrets.read_kv_v2_metadata_by_path", "secret", "shop", list_=True).data.keys == ["db"]
    root("secrets.write_kv_v2_destroy_by_path", *place, body=models.KvV2DestroyByPathRequest(versions=[1]), status=204)
    root("secrets.read_kv_v2_data_by_path", *place, version=1, status=404)


def keys(root: Client, models: Any) -> None:
    for engine in ("transit", "pki"):
        root("system.write_sys_mounts_by_path", engine, body=models.SysMountsByPathRequest(type_=engine), status=204)
    key, plaintext = ("transit", "orders"), base64.b64encode(b"4111").decode()
    sealed = root("secrets.write_transit_encrypt_by_name", *key, body=models.TransitEncryptByNameRequest(plaintext=plaintext))
    opened = root("secrets.write_transit_decrypt_by_name", *key, body=models.TransitDecryptByNameRequest(ciphertext=sealed.data.ciphertext))
    assert opened.data.plaintext == plaintext
    assert root("secrets.list_transit_keys", "transit").data.keys == ["orders"]

    authority = models.PkiRootGenerateByExportedRequest(common_name="Root", key_type="ec", ttl="48h")
    root("secrets.write_pki_root_generate_by_exported", "pki", "internal", body=authority)
    role = models.PkiRolesByNameRequest(allowed_domains=["example.com"], allow_subdomains=True, key_type="ec", key_bits=256)
    root("secrets.write_pki_roles_by_name", "pki", "web", body=role)
    issued = root("secrets.write_pki_issue_by_role", "pki", "web", body=models.PkiIssueByRoleRequest(common_name="a.example.com", ttl="1h"))
    assert root("secrets.read_pki_ca_pem", "pki").payload.read().decode().strip() == issued.data.issuing_ca.strip()


def login(node: Node, root: Client, models: Any) -> None:
    policy = models.SysPoliciesAclByPathRequest(policy='path "secret/data/shop/*" { capabilities = ["read"] }')
    root("system.write_sys_policies_acl_by_path", "shop", body=policy, status=204)
    root("system.write_sys_auth_by_path", "services", body=models.SysAuthByPathRequest(type_="approle"), status=204)
    role = ("services", "shop")
    # The second write must leave the policies alone.
    for settings in ({"token_policies": ["shop"], "role_id": "shop-id"}, {"token_ttl": "10m"}):
        root("auth.write_auth_approle_role_by_name", *role, body=models.AuthApproleRoleByNameRequest(**settings), status=204)
    secret_id = root("auth.write_auth_approle_role_by_name_secret_id", *role).data.secret_id
    proof = models.AuthApproleLoginRequest(role_id="shop-id", secret_id=secret_id)
    auth = Client(node, "")("auth.write_auth_approle_login", "services", body=proof).auth
    assert auth.lease_duration == 600
    shop = Client(node, auth.client_token)
    assert shop("secrets.read_kv_v2_data_by_path", "secret", "shop/db").data.data["user"] == "ann"
    assert "permission denied" in shop("system.read_sys_mounts", status=403).errors[0]
    assert shop("system.read_sys_seal_status").sealed is False


def strict_validation(node: Node) -> None:
    """A validator that gives `nullable` the meaning of OpenAPI 3.0.3 accepts responses with `null` in them."""
    document = node.description(by_type=True)
    for described, path in (("/{kv_v2_mount_path}/data/{path}", "secret/data/shop/db"), ("/auth/token/lookup-self", "auth/token/lookup-self")):
        name = document["paths"][described]["get"]["responses"]["200"]["$ref"].rpartition("/")[2]
        schema = document["components"]["responses"][name]["content"]["application/json"]["schema"]
        OAS30Validator(schema | {"components": document["components"]}).validate(node.ask(path))


def main() -> None:
    with running() as node:
        validate(node.description(by_type=False))
        generate(node)
        root, models = Client(node, node.token), import_module("generated.models")
        secrets(root, models)
        keys(root, models)
        login(node, root, models)
        strict_validation(node)


if __name__ == "__main__":
    main()
