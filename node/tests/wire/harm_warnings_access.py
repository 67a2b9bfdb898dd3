"""Changes to logins, identity, audit, backups and keys that can do harm say so, and harmless ones stay silent. It rekeys its cluster."""

import json
import os
import pty
import socket
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from wire import (
    CLUSTER,
    NODES,
    TOKEN,
    check,
    conclave,
    environment,
    equal,
    eventually,
    request,
)

PROGRAM = os.environ["CONCLAVE"]
ADDRESS = NODES[0]["api_addr"]


def run(line: str, **variables: str) -> subprocess.CompletedProcess[str]:
    done = subprocess.run([PROGRAM, *line.split()], env=environment(NODES[0]) | variables, stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, timeout=60, check=False)
    equal(done.returncode, 0, f"{line}: {done.stderr}")
    return done


def warns(line: str, *texts: str, **variables: str) -> str:
    """Standard error must have one line for each of the texts, and no other. Returns standard output."""
    done = run(line, **variables)
    check(len(done.stderr.splitlines()) == len(texts) and all(text in done.stderr for text in texts), f"{line}: {done.stderr}")
    return done.stdout


def keeps_status(path: str, **fields: Any) -> None:
    equal(request(ADDRESS, "POST", f"/v1/{path}", fields).status, 204, f"what other clients get from {path}")


def logged(text: str) -> int:
    return sum(Path(node["log"]).read_text().count(text) for node in NODES)


def ldap() -> None:
    """Writing the settings makes no connection."""
    run("auth enable ldap")
    write = "write -force auth/ldap/config"
    warns(f"{write} url=ldap://127.0.0.1,ldap://[::1],ldap://localhost")
    warns(f"{write} url=ldaps://a.invalid,ldap://b.invalid", "clear text")
    warns(f"{write} starttls=true")
    warns(f"{write} insecure_tls=true", "poses as the directory")
    keeps_status("auth/ldap/config", starttls=False)


def jwt() -> None:
    run("auth enable jwt")
    key = ec.generate_private_key(ec.SECP256R1()).public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    conclave("write", "auth/jwt/config", "jwt_validation_pubkeys=-", stdin=key.decode())
    write = "write auth/jwt/role/ci user_claim=sub bound_subject=ci allowed_redirect_uris=http://localhost/"
    settings = ["role_type=jwt", "callback_mode=device", "bound_claims_type=glob"]
    warns(" ".join([write, *settings]))
    warns(write.replace("write", "write -force"), "omits: bound_claims_type, callback_mode, role_type")
    warns(" ".join([write, *settings]))
    keeps_status("auth/jwt/role/ci", token_ttl="1h")

    run("project create shop")
    add = "project service add -mount=jwt -github=acme/shop -branch=main"
    for place, is_warned in (("prod", True), ("dev", False)):
        equal("branch ruleset" in run(f"{add} shop/{place} job").stderr, is_warned, f"a branch for {place}")


def second_factors_and_merges() -> None:
    run("auth enable userpass")
    conclave("policy", "write", "mfa", "-", stdin='path "identity/mfa/*" { capabilities = ["create", "update", "sudo"] }')
    run("write auth/userpass/users/ann password=old token_policies=mfa")
    token = run("write -field=token auth/userpass/login/ann password=old").stdout
    ann = run("token lookup -field=entity_id", BAO_TOKEN=token).stdout
    password_change(token)

    method = run("write -field=method_id identity/mfa/method/totp issuer=shop").stdout
    enforce = f"write identity/mfa/login-enforcement/people mfa_method_ids={method}"
    warns(f"{enforce.replace('write', 'write -force')} auth_method_types=userpass", "applies to you", "can no longer log in", BAO_TOKEN=token)
    run(f"write identity/mfa/method/totp/admin-generate method_id={method} entity_id={ann}")
    warns(f"{enforce} identity_entity_ids={ann}", BAO_TOKEN=token)
    target = run("write -field=id identity/entity name=target").stdout
    warns(f"{enforce} identity_entity_ids={target}", "can no longer log in")
    keeps_status("identity/mfa/login-enforcement/more", mfa_method_ids=method, auth_method_types="ldap")

    merge = f"write identity/entity/merge to_entity_id={target} from_entity_ids="
    warns(merge + run("write -field=id identity/entity name=plain").stdout)
    run(f"write identity/entity/id/{ann} policies=mfa disabled=true")
    warns(merge.replace("write", "write -force") + ann, "is locked out", "apply to it: mfa.")


def password_change(token: str) -> None:
    warns("auth change-password current_password=old password=new", BAO_TOKEN=token)
    screen, terminal = pty.openpty()
    subprocess.run([PROGRAM, "auth", "change-password", "current_password=new", "password=newer"], env=environment(NODES[0], token),
                   stdin=terminal, stdout=terminal, stderr=terminal, timeout=60, check=True)
    os.write(terminal, b"\0")
    shown = b""
    while not shown.endswith(b"\0"):
        shown += os.read(screen, 4096)
    check(b"conclave auth reset userpass/ann" in shown, f"at a terminal: {shown!r}")
    os.close(terminal)
    os.close(screen)


def secret_ids() -> None:
    run("auth enable approle")
    run("write -f auth/approle/role/app")
    path = "auth/approle/role/app/secret-id"
    remedy = "token revoke -role=app -mount=approle"
    for field, destroy in (("secret_id", f"{path}/destroy"), ("secret_id_accessor", f"{path}-accessor/destroy")):
        create = f"write -f -field={field} {path}"
        warns(f"write {destroy} {field}={run(create).stdout}", remedy)
        keeps_status(destroy, **{field: run(create).stdout})
    warns(f"write {path}/destroy secret_id=unknown")
    run(remedy)


def agent(folder: Path) -> None:
    folder.chmod(0o755)
    for name in "kept", "kept-token":
        (folder / name).touch()
        (folder / name).chmod(0o640)
    (folder / "role-id").write_text(run("read -field=role_id auth/approle/role/app/role-id").stdout)
    (folder / "secret-id").write_text(run("write -f -field=secret_id auth/approle/role/app/secret-id").stdout)
    files = {"role_id_file_path": f"{folder}/role-id", "secret_id_file_path": f"{folder}/secret-id"}
    config = folder / "agent.json"
    config.write_text(json.dumps({
        "auto_auth": {"method": [{"type": "approle", "exit_on_err": True, "config": files}],
                      "sink": [{"type": "file", "config": {"path": f"{folder}/{name}"}} for name in ("token", "kept-token")]},
        "template": [
            {"contents": "text", "destination": f"{folder}/new"},
            {"contents": "text", "destination": f"{folder}/chosen", "perms": "0644"},
            {"contents": "text", "destination": f"{folder}/kept"},
        ],
    }))
    line = f"agent -config={config} -exit-after-auth"
    log = run(line, BAO_TOKEN="").stderr
    check("can read" not in log and "a restart needs a new file" in log, log)
    modes = {"new": 0o600, "token": 0o600, "chosen": 0o644, "kept": 0o640, "kept-token": 0o640}
    equal({name: (folder / name).stat().st_mode & 0o777 for name in modes}, modes, "the files' modes")
    log = conclave(*line.split(), code=2, BAO_TOKEN="")
    check("remove_secret_id_file_after_reading = false" in log, log)


def audit() -> None:
    with socket.create_server(("127.0.0.1", 0)) as collector:
        enable = f"socket address=127.0.0.1:{collector.getsockname()[1]}"
        warns(f"audit enable -path=optional {enable} required=false")
        warns(f"audit enable {enable}", "only required audit device")
        warns("audit enable file file_path=a.log", "grow until their disk is full")
        warns("audit disable optional")
        warns("audit disable socket")
    for options in ("file_path=stdout", "file_path=b.log rotate_bytes=100000 rotate_max_files=2"):
        warns(f"audit enable -path=bounded file {options}")
        warns("audit disable bounded")
    warns("audit enable -path=writes file file_path=stdout filter=operation!=read")
    warns("audit disable file", "has a filter")
    warns("audit disable writes", "No audit device is left")
    warns("audit disable file")


def backups() -> None:
    path = "sys/storage/raft/snapshot-auto/config"
    folder = Path(NODES[0]["data_dir"]).with_name("backups")
    settings = f"interval=24h storage_type=local path_prefix={folder}"
    warns(f"write {path}/default {settings}")
    warns(f"write {path}/chosen {settings} retain=1")
    keeps_status(f"{path}/other", interval="24h", storage_type="local", path_prefix=str(folder))


def untrusted_proxy() -> None:
    for _ in range(2):
        request(ADDRESS, "GET", "/v1/sys/mounts", headers={"X-Forwarded-For": "192.0.2.1"})
    eventually(lambda: logged("no proxy is trusted") == 1, "the ignored header is not logged once")


def imports(folder: Path) -> None:
    other = json.loads(run(f"dev --nodes=1 --base-port=0 --detach --json --dir={folder}/other").stdout)
    try:
        there = {"BAO_ADDR": other["nodes"][0]["api_addr"], "BAO_TOKEN": other["root_token"], "BAO_CACERT": other["ca_cert"]}
        trust = f"-from-ca-cert={CLUSTER['ca_cert']}" if CLUSTER["ca_cert"] else ""
        line = f"import vault -from={ADDRESS} {trust}"
        run("kv put secret/moved key=value")
        for flag, texts in (("-only=secret/moved", []), ("-only=secret/moved", ["deletes nothing"])):
            warns(f"{line} {flag}", *texts, CONCLAVE_FROM_TOKEN=TOKEN, **there)
        said = conclave(*line.split(), "-only=auth/userpass", code=2, CONCLAVE_FROM_TOKEN=TOKEN, **there)
        check("listed as not imported" in said, said)
    finally:
        run(f"dev --stop {folder}/other")


def rekeys() -> None:
    start = "operator rekey -init -key-shares=1 -key-threshold=1"
    submit = "operator rekey -format=json"
    required = json.loads(warns(f"{start} -format=json"))["required"]
    *first, last = CLUSTER["unseal_keys"][:required]
    for key in first:
        warns(f"{submit} {key}")
    made = json.loads(warns(f"{submit} {last}"))
    check(made["verification_required"], "the old keys stay until the new ones are verified")
    key = made["keys"][0]
    warns(f"{submit} -verify {key}", "earlier backups")


def main() -> None:
    secret_ids()
    ldap()
    jwt()
    second_factors_and_merges()
    # The agent's warning needs a folder that all users can reach, and TMPDIR may be private.
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        agent(Path(folder))
    with tempfile.TemporaryDirectory() as folder:
        imports(Path(folder))
    audit()
    backups()
    untrusted_proxy()
    rekeys()


if __name__ == "__main__":
    main()
