"""A misspelled field, a missing policy or an omitted field never removes a restriction unnoticed, and Vault's clients keep working.

It acts as an invited administrator, and needs a cluster of its own.
"""

import json
import os
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from basics import check, equal
from signer import public_key
from wire import NODES, ROOT_TOKEN, TOKEN, Answer, bao, conclave, environment, request

ADDRESS = NODES[-1]["api_addr"]
FORCE = {"X-Conclave-Force": "true"}
STRICT = {"X-Conclave-Strict": "true"}
DENY = 'path "secret/data/hr/*" { capabilities = ["deny"] }'


def log_in(name: str, policy: str) -> str:
    conclave("policy", "write", name, "-", stdin=policy)
    conclave("write", f"auth/userpass/users/{name}", "password=example", f"token_policies={name}")
    return str(conclave("write", "-field=token", f"auth/userpass/login/{name}", "password=example"))


conclave("auth", "enable", "userpass")


def run(line: str, token: str = TOKEN, stdin: str = "") -> str:
    return str(conclave(*line.split(), node=-1, stdin=stdin, BAO_TOKEN=token))


def refused(line: str, *texts: str, token: str = TOKEN, stdin: str = "") -> str:
    told = str(conclave(*line.split(), node=-1, code=2, stdin=stdin, BAO_TOKEN=token))
    check("nothing is changed" in told and all(text in told for text in texts), f"{line}: {told}")
    return told


def post(path: str, body: dict[str, Any], status: int, headers: dict[str, str] | None = None) -> Answer:
    answer = request(ADDRESS, "POST", f"/v1/{path}", body, headers=headers)
    equal(answer.status, status, f"{path} {body}: {answer.body!r}")
    return answer


def read(path: str) -> Any:
    answer = request(ADDRESS, "GET", f"/v1/{path}")
    return answer.json["data"] if answer.status == 200 else None


def misspelled_fields() -> None:
    user, typed = "auth/userpass/users/ann", {"password": "example", "token_bound_cidr": "10.9.0.0/16"}
    answer = post(user, typed, 400)
    equal(answer.headers["X-Conclave-Error"], "force_required", "the code")
    check(b"token_bound_cidrs" in answer.body and b"10.9" not in answer.body, f"the refusal: {answer.body!r}")
    bao(NODES[0], "write", user, "password=example", "token_bound_cidr=10.9.0.0/16", code=2)
    equal(read(user), None, "the user after the refusals")
    post(user, typed, 200, FORCE)

    run("auth enable approle")
    run("write -f auth/approle/role/app")
    post("auth/approle/role/app/secret-id", {"token_bound_cidr": "10.9.0.0/16"}, 400)
    equal(request(ADDRESS, "LIST", "/v1/auth/approle/role/app/secret-id").status, 404, "the secret IDs after the refusal")
    post("auth/token/create", {"policies": ["default"], "num_use": 1}, 400)
    post("secret/data/app", {"data": {"key": "value"}, "option": {"cas": 7}}, 400)
    for path, body, meant in (
        ("secret/data/app", {"data": {"key": "value"}, "options": {"cass": 7}}, b"options.cas"),
        ("sys/mounts/typed", {"type": "kv", "options": {"verison": "2"}}, b"options.version"),
        ("sys/auth/typed", {"type": "userpass", "config": {"max_lease_tll": "1h"}}, b"config.max_lease_ttl"),
        ("sys/auth/userpass/tune", {"user_lockout_config": {"lockout_treshold": "3"}}, b"user_lockout_config.lockout_threshold"),
    ):
        check(meant in post(path, body, 400).body, f"the refusal of {body}")
    post("sys/mounts/typed", {"type": "kv", "options": {"owner": "me"}, "config": {"plugin_name": "", "options": None}}, 204)

    # These are no typing mistakes: users' own data, Vault's own fields, and a field beside the one that it resembles.
    run("secrets enable -path=plain kv-v1")
    for path in ("plain/app", "cubbyhole/app"):
        run(f"write {path} tll=1 polices=2 token_policies=absent")
        equal(read(path), {"tll": "1", "polices": "2", "token_policies": "absent"}, path)
    run("kv put secret/app option=1 dat=2 policies=absent")
    post("auth/approle/role/app", {"role_name": "app", "alias_metadata": {}}, 204, STRICT)
    run("secrets enable database")
    run("write database/config/main plugin_name=redis-database-plugin host=127.0.0.1 port=1 username=admin password=example "
        "verify_connection=false max_idle_connections=2 plugin_version= rotation_period=0 self_managed=false")
    post("secret/data/app", {"data": {"key": "value"}, "date": "today"}, 200)


def root_tokens() -> None:
    for option in "-ttl=1h", "-orphan":
        refused(f"token create {option}", "-policy=root", token=ROOT_TOKEN)
    run("token create -policy=root -ttl=1h", ROOT_TOKEN)
    run("token create")
    bao(NODES[0], "token", "create")


def unknown_fields() -> None:
    role = "auth/approle/role/app"
    refused(f"write {role} token_ttl=5m colour=blue", "[colour]")
    refused(f"write {role}/token-ttl token_ttl=5m token_num_uses=1", "[token_num_uses]")
    post(role, {"token_ttl": "5m", "colour": "blue"}, 400, {"X-Conclave-Refuse": "unknown-fields"})
    equal(read(role)["token_ttl"], 0, "the role after the refusals")
    post(role, {"token_ttl": "5m", "colour": "blue"}, 204)
    nested = {"data": {"key": "value"}, "options": {"check_and_set": 0}}
    check(b"options.check_and_set" in post("secret/data/app", nested, 400, STRICT).body, "an unknown member")
    post("secret/data/app", nested, 200)
    post("sys/mounts/free", {"type": "kv", "options": {"owner": "me"}, "config": {"plugin_version": ""}}, 204, STRICT)
    post(role, {"token_ttl": "6m"}, 400, {"X-Conclave-Strict": "yes"})
    forced = post(role, {"colour": "blue"}, 200, STRICT | FORCE | {"X-Conclave-Warnings": "all"})
    equal(["[colour]" in warning for warning in forced.json["warnings"]], [True], "the warnings of a forced write")


def missing_policies() -> None:
    run("policy write nohr -", stdin=DENY)
    user = "auth/userpass/users/ben"
    refused(f"write {user} password=example token_policies=default,no-hr", 'did you mean "nohr"')
    equal(read(user), None, "the user after the refusal")
    for line in ("token create -policy=no-hr", "access-key create -policy=no-hr", "write identity/group name=eng policies=no-hr",
                 "write auth/token/roles/ci disallowed_policies=no-hr"):
        refused(line, '"no-hr" does not exist')

    helper = log_in("helpdesk", 'path "auth/userpass/users/*" { capabilities = ["create", "update"] }')
    told = refused(f"write {user} password=example token_policies=no-hr", "write the policy first", token=helper)
    check("nohr" not in told, f"a caller who may not list policies learns a name: {told}")
    run(f"write {user} password=example token_policies=NoHR", helper)

    # Terraform may create the user first. A later write may then repeat the name.
    post(user, {"token_policies": ["later"]}, 204)
    run(f"write {user} token_policies=later,nohr")


def replaced_roles() -> None:
    run("secrets enable pki")
    run("write pki/root/generate/internal common_name=root key_type=ec issuer_name=root")
    role = "pki/roles/web"
    run(f"write {role} allowed_domains=a.example allow_localhost=false allow_ip_sans=false")
    before = read(role)
    refused(f"write {role} allowed_domains=a.example,b.example", "omits: allow_ip_sans, allow_localhost.", f"conclave patch {role}")
    equal(read(role), before, "the role after the refusal")
    run(f"patch {role} allowed_domains=a.example,b.example")
    equal(read(role), before | {"allowed_domains": ["a.example", "b.example"]}, "the patched role")
    run(f"write {role} -", stdin=json.dumps(read(role)))
    run(f"write {role} allowed_domains=a.example allow_localhost=false allow_ip_sans=true key_type=ec")
    post(role, {"allowed_domains": "a.example"}, 200)
    equal(read(role)["allow_localhost"], True, "the role that a client of Vault has replaced")
    refused("write pki/issuer/root leaf_not_after_behavior=truncate", "omits: issuer_name")

    run("auth enable jwt")
    post("auth/jwt/config", {"jwt_validation_pubkeys": public_key()}, 204)
    run("write auth/jwt/role/CI role_type=jwt user_claim=sub bound_subject=ci allowed_redirect_uris=http://localhost/ bound_claims_type=glob")
    refused("write auth/jwt/role/CI token_ttl=1h", "omits: bound_claims_type, role_type.", "conclave read auth/jwt/role/CI")

    run("write sys/policies/acl/brief policy=- ttl=1h", stdin=DENY)
    run("write sys/policies/acl/brief policy=- ttl=2h", stdin=DENY)
    refused("policy write brief -", "omits: expiration.", stdin=DENY)

    # A field's other name is no omission.
    for fields in ("token_policies=default token_period=1h", "policies=nohr period=2h", "token_policies=default", "bound_cidr_list=10.0.0.0/8"):
        run(f"write auth/approle/role/app {fields}")


def ssh_roles() -> None:
    run("secrets enable ssh")
    role = "ssh/roles/deploy"
    base = "key_type=ca allow_user_certificates=true"
    run(f"write {role} {base} allowed_users=deploy ttl=10m default_critical_options=force-command=deploy")
    run(f"patch {role} -", stdin='{"allowed_user_key_lengths": {"rsa": [3072]}}')
    before = read(role)
    refused(f"write {role} {base} allowed_users=deploy,ops", "default_critical_options, ttl.", f"conclave patch {role}")
    run(f"patch {role} allowed_users=deploy,ops")
    equal(read(role), before | {"allowed_users": "deploy,ops"}, "the patched role")
    run(f"patch {role} -", stdin='{"ttl": null}')
    equal(read(role)["ttl"], 0, "a field that a patch has removed")
    refused(f"patch {role} tll=1h", 'did you mean "ttl"')
    conclave("patch", role, "allow_user_certificates=false", code=2)
    conclave("patch", "ssh/roles/absent", "key_type=ca", "allow_user_certificates=true", code=2)

    run("write ssh/roles/otp key_type=otp default_user=deploy cidr_list=10.0.0.0/8 port=2222")
    before = read("ssh/roles/otp")
    run("patch ssh/roles/otp exclude_cidr_list=10.1.0.0/16")
    equal(read("ssh/roles/otp"), before | {"exclude_cidr_list": "10.1.0.0/16"}, "the patched role")


def scripts_for_vault() -> None:
    with tempfile.TemporaryDirectory() as folder:
        for name in ("vault", "bao"):
            link = Path(folder, name)
            link.symlink_to(os.environ["CONCLAVE"])
            run("patch ssh/roles/deploy ttl=10m")
            for line, code in (("write ssh/roles/deploy key_type=ca allow_user_certificates=true colour=blue", 0),
                               (f"write auth/approle/role/{name} token_policies=absent", 0), ("token create -policy=absent", 0),
                               (f"write auth/approle/role/{name} token_tll=1h", 2)):
                done = subprocess.run([link, *line.split()], env=environment(NODES[0]), capture_output=True, text=True, timeout=60, check=False)
                equal(done.returncode, code, f"{name} {line}: {done.stderr}")
            equal(read("ssh/roles/deploy")["ttl"], 0, f"the role that {name} has replaced")


def settings_that_vault_accepts() -> None:
    """Writing these settings makes no connection."""
    run("auth enable ldap")
    refused("write auth/ldap/config url=ldap://a.invalid", "clear text")
    refused("write auth/ldap/config url=ldaps://a.invalid insecure_tls=true", "poses as the directory")
    refused("write auth/ldap/config userfilter=(&(uid={{.Username}})(ou=staff))", "userfilter has no effect")
    post("auth/ldap/config", {"url": "ldap://a.invalid"}, 204)
    run("write auth/ldap/config token_ttl=1h")

    refused("write pki/config/urls enable_templating=true crl_distribution_points={{cluster_aia_path}}/crl", "Issuance will fail")
    run("write pki/config/cluster path=https://127.0.0.1/v1/pki")
    refused("write pki/config/acme enabled=true", "Anybody who reaches")
    check("Anybody who reaches" in post("pki/config/acme", {"enabled": True}, 200).json["warnings"][0], "the warning for Vault's clients")
    run("write pki/config/acme max_ttl=24h")

    run("secrets enable -path=other pki")
    foreign = post("other/root/generate/internal", {"common_name": "other", "key_type": "ec"}, 200).json["data"]["certificate"]
    keyless = post("pki/issuers/import/cert", {"pem_bundle": foreign}, 200).json["data"]["imported_issuers"][0]
    refused(f"write pki/config/issuers default={keyless}", "cannot sign")


def own_second_factor() -> None:
    method = run("write -field=method_id identity/mfa/method/totp issuer=shop")
    path, body = "identity/mfa/login-enforcement/people", {"mfa_method_ids": [method], "auth_method_types": ["userpass"]}
    check(b"applies to you" in post(path, body, 400).body, "the author of an enforcement is locked out")
    equal(read(path), None, "the enforcement after the refusal")
    run(f"write identity/mfa/method/totp/admin-generate method_id={method} entity_id={run('token lookup -field=entity_id')}")
    post(path, body, 204)


for part in (misspelled_fields, root_tokens, unknown_fields, missing_policies, replaced_roles, ssh_roles, scripts_for_vault, settings_that_vault_accepts,
             own_second_factor):
    part()
