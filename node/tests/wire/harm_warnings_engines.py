"""Warnings of mounts, leases, engines and KV: each comes when its harm is at hand, and not otherwise.

It needs a cluster of its own, since it holds mounts and turns the trash off.
"""

import os
import subprocess
import time
from typing import Any

from basics import check, equal, free_port
from wire import NODES, conclave, environment, request

NOWHERE = f"127.0.0.1:{free_port()}"


def run(line: str, stdin: str = "") -> str:
    """Returns the standard error of a command, which must succeed."""
    done = subprocess.run([os.environ["CONCLAVE"], *line.split()], env=environment(NODES[-1]), input=stdin,
                          capture_output=True, text=True, timeout=60, check=False)
    equal(done.returncode, 0, f"{line}: {done.stderr}")
    return done.stderr


def warns(line: str, text: str, stdin: str = "") -> None:
    told = run(line, stdin)
    check(text in told, f"{line} does not say {text!r}: {told}")


def quiet(line: str, stdin: str = "") -> None:
    equal(run(line, stdin), "", line)


def post(path: str, body: dict[str, Any], status: int) -> Any:
    """As a client of Vault, which does not ask for all warnings."""
    answer = request(NODES[-1]["api_addr"], "POST", f"/v1/{path}", body)
    equal(answer.status, status, f"{path}: {answer.body!r}")
    return answer.json


def import_lease(lease_id: str, internal: dict[str, Any], token: str = "") -> None:
    now_ms = int(time.time() * 1000)
    lease = {"lease_id": lease_id, "token": token, "issued_ms": now_ms, "expires_ms": now_ms + 3_600_000, "internal_data": internal}
    answer = post("sys/import/leases", {"items": [{"data": lease}]}, 200)
    check("error" not in answer["data"]["results"][0], str(answer))


def mounts() -> None:
    run("secrets enable -path=old kv")
    quiet("secrets move old plain")
    warns("kv enable-versioning plain", "no longer matches")
    quiet("kv enable-versioning plain")
    run("project create shop -mount=plain")
    warns("secrets move plain teams", "old path: shop")
    run("project update shop -mount=teams/")


def roles() -> None:
    run("secrets enable aws")
    warns("write aws/roles/own credential_type=session_token", "all permissions")
    quiet("write aws/roles/own default_sts_ttl=1h")
    post("aws/roles/other", {"credential_type": "session_token"}, 204)
    run("secrets enable kubernetes")
    role = "kubernetes_role_type=ClusterRole kubernetes_role_name=view allowed_kubernetes_namespaces"
    quiet(f"write kubernetes/roles/one {role}=shop")
    quiet(f"write kubernetes/roles/all {role}=*")
    run("secrets enable database")
    redis = f"write database/config/main plugin_name=redis-database-plugin connection_url=redis://{NOWHERE} verify_connection=false"
    warns(f"{redis} username=admin password=example", "aclfile")
    quiet(f"{redis} allowed_roles=app")


def sessions() -> None:
    for flags in ("", "-sync", "-prefix", "-prefix -sync"):
        lease_id = f"aws/sts/own/id{len(flags)}"
        import_lease(lease_id, {"is_sts": True})
        warns(f"lease revoke {flags} {lease_id}", "aws:TokenIssueTime")
    for route in ("revoke", "revoke-prefix"):
        import_lease(f"aws/sts/own/{route}", {"is_sts": True})
        post(f"sys/leases/{route}/aws/sts/own/{route}", {}, 204)
    import_lease("aws/sts/own/moved", {"is_sts": True})
    warns("secrets move -force aws amazon", "revokes all leases")


def hold() -> None:
    post("database/roles/app", {"db_name": "main", "creation_statements": ['["~*", "+get"]']}, 204)
    token = conclave("token", "create", "-policy=default", "-field=token").strip()
    for name, owner in (("alone", ""), ("owned", token), ("later", "")):
        import_lease(f"database/creds/app/{name}", {"username": name, "role": "app", "db_name": "main"}, owner)
    run("kv put secret/hooked key=first")
    run(f"write secret/rotation/hooked rotator=webhook url=https://{NOWHERE}/ rotation_period=24h")
    run("write sys/hold mounts=secret,database")
    warns("lease revoke database/creds/app/alone", "real system")
    warns(f"token revoke {token}", "real system")
    warns("write -header=X-Conclave-Force=true -f secret/rotate/hooked", "real system")
    run("operator activate")
    quiet("lease revoke database/creds/app/later")


def envelopes() -> None:
    run("secrets enable transit")
    run("write -f transit/keys/cards")
    for _ in range(2):
        quiet("kv put -encrypt=cards secret/card number=1")
    check("cannot be decrypted" in conclave("kv", "cp", "secret/card", "secret/twin", code=2), "a copy under another name")
    warns("kv cp -header=X-Conclave-Force=true secret/card secret/twin", "cannot be decrypted")
    quiet("kv cp secret/card teams/card")
    warns("patch -force secret/data/card -", "ignore them", '{"data": {"number": "2"}}')
    warns("kv put -force secret/card conclave_encrypted=1 ciphertext=x number=3", "ignore them")
    warns("kv put -force secret/card number=4", "the new version is not")
    quiet("kv put secret/card number=5")


def versions() -> None:
    run("secrets enable -path=short kv-v2")
    quiet("write short/config max_versions=8")
    for number in range(3):
        run(f"kv put short/app key={number}")
    quiet("kv metadata put -max-versions=5 short/app")
    warns("kv metadata put -max-versions=2 short/app", "newest 2")
    post("short/metadata/app", {"max_versions": 1}, 204)
    warns("write short/config max_versions=2", "newest 2")
    warns("kv metadata put -delete-version-after=1h short/app", "current one")
    warns("write short/config delete_version_after=1h", "current one")
    quiet("write short/config delete_version_after=2h")


def proposals() -> None:
    run("auth enable -path=staff userpass")
    run("write auth/staff/users/dan password=example-of-dan")
    run("project member add shop staff/dan -role=developer")
    token = post("auth/staff/login/dan", {"password": "example-of-dan"}, 200)["auth"]["client_token"]
    quiet("kv find-value", "proposed-value")
    conclave("project", "propose", "shop/prod/app", "KEY=proposed-value", "-reason=test", BAO_TOKEN=token)
    warns("kv find-value", "wait for approval", "proposed-value")


def deletions() -> None:
    run("write sys/trash/config retention=0")
    warns("delete kubernetes/roles/one", "trash is off")
    warns("delete secret/metadata/card", "trash is off")
    quiet("delete -purge kubernetes/roles/all")
    equal(conclave("delete", "-format=json", "secret/metadata/twin").strip(), "{}", "the output for scripts")


for part in (mounts, roles, sessions, hold, envelopes, versions, proposals, deletions):
    part()
