"""A credential has leaked: `conclave leaked`, and the questions to the audit log and to `doctor` that go with it."""

import json
import tempfile
from typing import Any

from aws_clients import FOLLOWERS, LEADER, api, client, new_key
from basics import check, equal
from wire import conclave, request

POLICY = "\n".join(
    f'path "{path}" {{ capabilities = ["create", "read", "update", "list", "sudo"] }}'
    for path in ("secret/*", "west/*", "auth/*", "sys/access-keys", "sys/leaked", "sys/audit-query", "transit/*")
)


def send(token: str, method: str, path: str, body: object = None, node: str = LEADER) -> Any:
    answer = request(node, method, f"/v1/{path}", body, token=token)
    check(answer.status in (200, 204), f"{method} {path}: {answer.status} {answer.body!r}")
    return answer.json


def new_token() -> tuple[str, str]:
    auth = request(LEADER, "POST", "/v1/auth/token/create", {"policies": ["ci"]}).json["auth"]
    return auth["client_token"], auth["accessor"]


def orphan_of(token: str, node: str = LEADER, **fields: str) -> str:
    return str(send(token, "POST", "auth/token/create-orphan", fields, node)["auth"]["client_token"])


def log_in(secret_id: str) -> Any:
    return request(FOLLOWERS[1], "POST", "/v1/auth/approle/login", {"role_id": "ci", "secret_id": secret_id})


def works(token: str) -> bool:
    return bool(request(FOLLOWERS[0], "GET", "/v1/auth/token/lookup-self", token=token).status == 200)


def leaked(pasted: str, *flags: str) -> Any:
    return json.loads(conclave("leaked", "-format=json", *flags, stdin=pasted))


def paths(rows: Any) -> list[str]:
    return sorted({row["path"] for row in rows})


def query(**fields: object) -> Any:
    return api("POST", "sys/audit-query", fields)


def without_a_device_the_built_in_file_tells() -> None:
    token, _ = new_token()
    orphan = orphan_of(token)
    found = leaked(token, "-revoke")
    equal((found["has_read"], found["ended"], works(token), works(orphan)), ([], {"token": 2}, False, False), "with only the built-in audit file")


def a_token_is_followed_through_nodes_and_kinds() -> None:
    (token, accessor), (bystander, other_accessor) = new_token(), new_token()
    send(token, "GET", "secret/data/a")
    send(token, "GET", "transit/export/encryption-key/k")
    send(token, "POST", "auth/token/renew-accessor", {"accessor": other_accessor})
    send(bystander, "GET", "secret/data/d")
    between = orphan_of(token, FOLLOWERS[0])
    batch = orphan_of(between, type="batch")
    secret_id = send(between, "POST", "auth/approle/role/ci/secret-id")["data"]["secret_id"]
    login = log_in(secret_id).json["auth"]["client_token"]
    send(login, "GET", "secret/data/b", node=FOLLOWERS[0])
    key = send(login, "POST", "sys/access-keys", {"policies": ["ci"]})["data"]
    client((key["access_key_id"], key["secret_access_key"])).get_secret_value(SecretId="c")
    api("POST", "auth/token/revoke", {"token": between})

    read = ["secret/a", "secret/b", "secret/c", "transit/export/encryption-key/k"]
    found = leaked(f'export VAULT_TOKEN="{token}"\r\n')
    equal((found["active"], found["credentials"][0]["id"], paths(found["has_read"])), (True, accessor, read), "the report")
    equal(found["created"]["counts"], {"access-key": 1, "secret-id": 1, "token": 1}, "what it created")
    rows = query(by=accessor, paths=["secret/"])["requests"]
    equal((len(rows), rows[0]["accessor"], rows[2]["accessor"], rows[2]["version"]), (3, accessor, key["token_accessor"], 1), "rows")
    equal(paths(query(by=key["access_key_id"])["requests"]), ["secret/data/c"], "by an access key")
    for name, pasted in [(accessor, None), (key["access_key_id"], None), ("-", token)]:
        check("secret/a" in conclave("access", "of", "-secrets", name, stdin=pasted), "access of a credential")
    check("your own token" in conclave("leaked", "-revoke", accessor, VAULT_TOKEN=login, code=2), "a descendant asks")
    check("several" in conclave("leaked", "-revoke", stdin=f"{token} {other_accessor}", code=2), "one that is only mentioned")
    check(all(map(works, (token, login, batch))), "nothing has ended yet")

    api("POST", "auth/token/revoke", {"token": token})
    found = leaked(accessor, "-revoke")
    equal((found["active"], found["remaining"], found["ended"], paths(found["has_read"])), (False, 0, found["created"]["counts"], read), "the end")
    equal((works(login), works(batch), log_in(secret_id).status, works(bystander)), (False, False, 400, True), "afterwards")
    equal(api("GET", f"sys/access-keys/{key['access_key_id']}")["status"], "revoked", "the key")


def only_the_log_knows_what_is_gone() -> None:
    used, other = (api("POST", "auth/approle/role/ci/secret-id", {"num_uses": 1})["secret_id"] for _ in range(2))
    login, bystander = (log_in(secret_id).json["auth"]["client_token"] for secret_id in (used, other))
    send(login, "GET", "secret/data/a")
    found = leaked(f'  "secret_id": "{used}",', "-revoke")
    equal((paths(found["has_read"]), works(login), works(bystander)), (["secret/a"], False, True), "a secret ID that was used up")
    key = new_key(policies=["ci"])
    client(key).get_secret_value(SecretId="b")
    api("DELETE", f"sys/access-keys/{key[0]}")
    for pasted in (key[0], f"aws_secret_access_key = {key[1]}"):
        equal(paths(leaked(pasted)["has_read"]), ["secret/b"], "a key that was revoked")


def a_name_that_matches_nobody_is_unknown() -> None:
    cut = new_token()[0][:-1]
    check(not works(cut) and log_in(cut).status == 400, "it is refused, which the log shows")
    said = conclave("leaked", "-revoke", stdin=cut, code=2)
    check("unknown" in said and cut not in said, said)
    equal([query(by=name)["by_known"] for name in ("nobody", cut, "ci")], [False, False, True], "known names")
    for body in ({}, {"credential": cut, "revok": True}):
        equal(request(LEADER, "POST", "/v1/sys/leaked", body).status, 400, "a bad request")


def an_object_is_found_by_all_its_paths() -> None:
    for path in ("sys/policy/web", "sys/policies/acl/Web"):
        api("PUT", path, {"policy": POLICY})
    equal(len(query(paths=["sys/policies/acl/web"])["requests"]), 2, "a policy")
    group = api("POST", "identity/group", {"name": "devs"})["id"]
    api("POST", "identity/group", {"name": "others", "metadata": {"like": "devs"}})
    api("DELETE", f"identity/group/id/{group}")
    found = query(paths=["identity/group/name/devs"])["requests"]
    equal([row["path"] for row in found], ["identity/group", f"identity/group/id/{group}"], "a group that is gone")
    api("POST", "sys/mounts/west", {"type": "kv-v2"})
    api("POST", "sys/config/cloud-apis", {"aws_regions": {"eu-west-1": "west"}})
    client().replicate_secret_to_regions(SecretId="e", AddReplicaRegions=[{"Region": "eu-west-1"}])
    api("GET", "west/data/e")
    equal(paths(query(paths=["secret/e"], reads=True, summary=True)["summary"]), ["secret/e", "west/e"], "replication and its readers")
    role = next(row for row in api("GET", "sys/access/who/secret/e")["principals"] if row["kind"] == "role")
    check("read-replica" in role["may"], f"{role}")


def missing(answer: Any) -> dict[str, Any]:
    return {finding["code"]: finding for finding in answer["findings"] if finding["code"].startswith("missing-")}


def doctor_leads_back_to_what_is_gone() -> None:
    api("POST", "sys/mounts/hidden-ca", {"type": "pki"})
    api("POST", "hidden-ca/root/generate/internal", {"common_name": "root", "key_type": "ec"})
    api("POST", "hidden-ca/roles/web", {"allow_any_name": True})
    api("PUT", "sys/policies/acl/doctor", {"policy": 'path "sys/doctor" { capabilities = ["read", "sudo"] }'})
    narrow = request(LEADER, "POST", "/v1/auth/token/create", {"policies": ["doctor"]}).json["auth"]["client_token"]
    equal(missing(api("GET", "sys/doctor")), {}, "at first")
    for path in ("hidden-ca/root", "sys/mounts/west", "sys/policies/acl/ci"):
        api("DELETE", path)
    found, hidden = missing(api("GET", "sys/doctor")), send(narrow, "GET", "sys/doctor")["data"]
    equal(sorted(found), ["missing-issuer", "missing-mount", "missing-policy"], "codes")
    equal(sorted(missing(hidden)), sorted(found), "a token that may list nothing gets them too")
    check(not any(name in json.dumps(hidden) for name in ("hidden-ca", "west/", "approle")), f"{hidden}")
    for finding in found.values():
        conclave(*finding["commands"][0].split()[1:])
    equal(missing(api("GET", "sys/doctor")), {}, "after the remedies")


def the_undo_of_a_restore_revives_nothing() -> None:
    token, _ = new_token()
    with tempfile.TemporaryDirectory() as folder:
        conclave("operator", "snapshot", "save", f"{folder}/backup")
        orphan = orphan_of(token)
        secret_id, other = (api("POST", "auth/approle/role/ci/secret-id")["secret_id"] for _ in range(2))
        conclave("operator", "snapshot", "restore", f"{folder}/backup")
    for pasted in (token, secret_id):
        leaked(pasted, "-revoke")
    conclave("operator", "snapshot", "undo", "-yes")
    equal((works(orphan), log_in(secret_id).status, log_in(other).status), (False, 400, 200), "after the undo")


def main() -> None:
    api("PUT", "sys/policies/acl/ci", {"policy": POLICY})
    api("POST", "sys/auth/approle", {"type": "approle"})
    api("POST", "auth/approle/role/ci", {"role_id": "ci", "token_policies": ["ci"]})
    api("POST", "sys/mounts/transit", {"type": "transit"})
    api("POST", "transit/keys/k", {"exportable": True})
    for name in "abcde":
        api("POST", f"secret/data/{name}", {"data": {"value": name}})
    without_a_device_the_built_in_file_tells()
    for device in ("one", "two"):
        api("PUT", f"sys/audit/{device}", {"type": "file", "options": {"file_path": f"{device}.log"}})
    # A read returns when its node has applied the devices.
    for node in (LEADER, *FOLLOWERS):
        equal(request(node, "GET", "/v1/sys/mounts").status, 200, "a read")
    a_token_is_followed_through_nodes_and_kinds()
    only_the_log_knows_what_is_gone()
    a_name_that_matches_nobody_is_unknown()
    an_object_is_found_by_all_its_paths()
    doctor_leads_back_to_what_is_gone()
    the_undo_of_a_restore_revives_nothing()


main()
