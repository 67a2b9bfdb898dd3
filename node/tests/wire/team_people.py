"""Invitations, a person's own second factor, and members of groups by name. With the argument `failover`, the leader is killed."""

import http.client
import json
import os
import signal
import subprocess
import sys
import tempfile
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from pathlib import Path
from typing import Any

import wire
from administrator import PASSWORD, SEED, acceptance, passcode
from tables import secrets_manager
from wire import NODES, ROOT_TOKEN, TOKEN, check, conclave, equal, eventually, request

OTHER_SEED = "B" * 32


def call(method: str, path: str, token: str = TOKEN, /, refused: str = "", **fields: Any) -> Any:
    answer = request(NODES[-1]["api_addr"], method, f"/v1/{path}", fields or None, token)
    is_expected = answer.status in (400, 403) and refused in answer.body.decode() if refused else answer.status < 300
    check(is_expected, f"{method} {path}: expected {refused or 'success'}, got {answer.status} {answer.body[:400]!r}")
    return answer.json and (answer.json.get("auth") or answer.json.get("data"))


def warnings_of(line: str) -> str:
    return subprocess.run([os.environ["CONCLAVE"], *line.split()], env=wire.environment(NODES[0]), capture_output=True, text=True, check=True).stderr


def invite(name: str, token: str = TOKEN, **fields: Any) -> str:
    return str(call("POST", "sys/invitations", token, names=name, **(fields or {"projects": "crew"}))["invitations"][0]["code"])


def log_in(name: str, code: str, refused: str = "", password: str = PASSWORD) -> Any:
    pending = call("POST", f"auth/userpass/login/{name}", "", password=password)
    equal(pending["client_token"], "", f"the token of {name} without a second factor")
    needed = pending["mfa_requirement"]
    codes = {rule["any"][0]["id"]: [code] for rule in needed["mfa_constraints"].values()}
    auth = call("POST", "sys/mfa/validate", "", refused, mfa_request_id=needed["mfa_request_id"], mfa_payload=codes)
    return auth and auth["client_token"]


def join(code: str) -> str:
    accepted = call("POST", "sys/invitation/accept", "", **acceptance(code))
    return str(log_in(accepted["name"], accepted["first_passcode"]))


def the_first_passcode_is_audited_as_a_hash() -> None:
    call("POST", "sys/audit/passcodes", type="file", options={"file_path": "passcodes.log"})
    accepted = call("POST", "sys/invitation/accept", "", **acceptance(invite("crew-audited")))
    first = accepted["first_passcode"]
    log_in(accepted["name"], first)
    hashed = call("POST", "sys/audit-hash/passcodes", input=first)["hash"]
    call("DELETE", "sys/audit/passcodes")
    records = Path(NODES[-1]["data_dir"], "audit", "passcodes.log").read_text(encoding="utf-8")
    check(first not in records, "the first passcode is in the audit log")
    check(f'"first_passcode":"{hashed}"' in records, "the audit log lacks the hash of the first passcode")


def from_root_to_a_developer() -> str:
    """Returns the token of a maintainer."""
    root = call("POST", "auth/token/create", ROOT_TOKEN, policies=["root"])["client_token"]
    code = invite("crew-ada", root, administrator=True)
    call("POST", "auth/token/revoke-self", root)
    ada = join(code)
    call("POST", "sys/projects/crew", ada, mode="create")
    for environment in ("dev", "prod"):
        call("POST", f"secret/data/crew/{environment}/app", ada, data={"key": environment})
    code = invite("crew-max", ada, projects="crew", role="maintainer")
    call("POST", "auth/token/revoke-self", ada)
    offers = {call("POST", "sys/invitation/lookup", "", code=code)["totp"]["secret"] for _ in range(2)}
    equal(len(offers), 2, "different secrets for two who look")
    for wrong, message in (({"passcode": "1"}, "passcode is wrong"), ({"password": "short"}, "12 characters"), ({"totp_secret": "AA"}, "20 bytes")):
        call("POST", "sys/invitation/accept", "", message, **acceptance(code, **wrong))
    maintainer = join(code)

    link = conclave("project", "invite", "-field=link", "crew", "crew-dee", BAO_TOKEN=maintainer)
    data = [f"password={PASSWORD}", f"totp_secret={SEED}", f"passcode={passcode(SEED)}"]
    with tempfile.TemporaryDirectory() as home:
        conclave("invitation", "accept", link, *data, HOME=home, BAO_TOKEN="")
        equal(conclave("kv", "get", "-field=key", "secret/crew/dev/app", HOME=home, BAO_TOKEN=""), "dev", "what a developer reads")
        conclave("kv", "get", "secret/crew/prod/app", HOME=home, BAO_TOKEN="", code=2)
    check("already used" in conclave("invitation", "revoke", "crew-dee", code=2), "revoking a used link does not pass for a success")
    sponsors = {member["name"]: member["sponsors"] for member in call("GET", "sys/projects/crew")["members"]}
    equal(sponsors, {"crew-dee": ["crew-max"], "crew-max": []}, "the sponsors")
    call("POST", "sys/leaked", credential=link, revoke=True)
    call("POST", "auth/userpass/login/crew-dee", "", "invalid username or password", password=PASSWORD)
    return maintainer


def names(maintainer: str) -> None:
    call("POST", "identity/offboard/crew-dee")
    call("POST", "sys/invitations", maintainer, "has had this name", names="crew-dee", projects="crew")
    call("POST", "identity/oidc/scope/crew", template='{"login": {{identity.entity.name}}}')
    call("POST", "identity/oidc/key/crew", algorithm="ES256", allowed_client_ids="*")
    call("POST", "identity/oidc/client/crew", key="crew", assignments="allow_all")
    call("POST", "sys/invitations", maintainer, "OIDC scope crew", names="crew-boss", projects="crew")
    call("DELETE", "identity/oidc/client/crew")

    account = call("GET", "sys/config/cloud-apis")["aws_account_id"]
    users = [f"arn:aws:iam::{account}:user/{name}" for name in ("crew-max", "crew-kim", "userpass/crew-kim")]
    statement = {"Effect": "Allow", "Principal": {"AWS": users}, "Action": "secretsmanager:GetSecretValue", "Resource": "*"}
    call("POST", "secret/data/crew-outside", data={"key": "value"})
    call("POST", "auth/token/roles/crew", allowed_policies="administrator", orphan=True)
    key, policy = call("POST", "sys/access-keys", role="crew"), json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    secrets_manager((key["access_key_id"], key["secret_access_key"]), "PutResourcePolicy", SecretId="crew-outside", ResourcePolicy=policy)
    call("GET", "secret/data/crew-outside", maintainer)
    call("GET", "secret/data/crew-outside", join(invite("crew-kim", maintainer)), "permission denied")


def groups_and_own_factor() -> None:
    call("POST", "auth/userpass/users/crew-uma", password=PASSWORD)
    call("POST", "identity/group/name/crew-readers", policies="project.crew.dev.read")
    conclave("identity", "group", "add", "crew-readers", "Crew-Uma")
    call("POST", "identity/person", refused="nobody is named", name="userpass/crew-typo", create=True)
    uma = call("POST", "auth/userpass/login/crew-uma", "", password=PASSWORD)["client_token"]
    call("GET", "secret/data/crew/dev/app", uma)
    conclave("identity", "group", "remove", "crew-readers", "crew-uma")
    call("GET", "secret/data/crew/dev/app", uma, "permission denied")

    def enrol(seed: str, refused: str = "", **fields: str) -> None:
        body = {"current_password": PASSWORD, "totp_secret": seed, "passcode": passcode(seed), **fields}
        call("POST", "auth/userpass/second-factor", uma, refused, **body)

    enrol(SEED, "password is wrong", current_password="another")
    conclave("write", "-force", "identity/group/name/totp", "policies=project.crew.prod.read")
    enrol(SEED, "have no policies")
    call("POST", "identity/group/name/totp", policies=[])
    enrol(SEED)
    enrol(OTHER_SEED, "missing current_passcode")
    enrol(OTHER_SEED, "present device", current_passcode="1")
    enrol(OTHER_SEED, current_passcode=passcode(SEED, 1))
    log_in("crew-uma", passcode(SEED, 1), "failed to validate")
    log_in("crew-uma", passcode(OTHER_SEED, 1))
    call("POST", "sys/auth/crew-corp", type="userpass")
    other, entity = call("GET", "sys/auth/crew-corp")["accessor"], call("GET", "auth/token/lookup-self", uma)["entity_id"]
    call("POST", "identity/entity-alias", name="crew-uma", mount_accessor=other, canonical_id=entity)
    methods = call("GET", "identity/mfa/login-enforcement/totp")["mfa_method_ids"]
    call("POST", "identity/mfa/login-enforcement/crew", mfa_method_ids=methods, auth_method_accessors=other)
    conclave("identity", "group", "remove", "totp", "crew-uma")
    enrol(SEED, "guards another login")
    conclave("identity", "group", "add", "totp", "crew-uma")
    conclave("auth", "totp", "-remove", "crew-uma")
    check(call("POST", "auth/userpass/login/crew-uma", "", password=PASSWORD)["client_token"], "a login after the loss of a device")


def a_second_factor_outlasts_a_rollback_and_a_restore() -> None:
    def enrol(name: str) -> None:
        token = call("POST", f"auth/userpass/login/{name}", "", password=PASSWORD)["client_token"]
        call("POST", "auth/userpass/second-factor", token, current_password=PASSWORD, totp_secret=SEED, passcode=passcode(SEED))

    call("POST", "auth/userpass/users/crew-new", password=PASSWORD)
    saved = request(NODES[-1]["api_addr"], "GET", "/v1/sys/storage/raft/snapshot").body
    for name in ("crew-uma", "crew-new"):
        enrol(name)
    conclave("history", "rollback", "-version=1", "identity/group/name/totp")
    log_in("crew-new", passcode(SEED, 1))
    warnings = request(NODES[-1]["api_addr"], "POST", "/v1/sys/storage/raft/snapshot?dry_run=true", saved).json["data"]["warnings"]
    check(any('second factor of: "crew-new".' in warning for warning in warnings), f"only one has no entity in the backup: {warnings}")
    equal(request(NODES[-1]["api_addr"], "POST", "/v1/sys/storage/raft/snapshot", saved).status // 100, 2, "the restore")
    log_in("crew-uma", passcode(SEED, 1))


def failover() -> None:
    """Two rivals accept each link, at different nodes, and repeat what has no answer."""
    call("POST", "sys/projects/crew", mode="create")
    codes = {f"crew-{number}": invite(f"crew-{number}") for number in range(8)}
    NODES.sort(key=lambda node: not request(node["api_addr"], "GET", "/v1/sys/leader").json["is_self"])

    def wins(name: str, rival: int) -> bool:
        body, statuses = acceptance(codes[name], password=f"{PASSWORD} {rival}"), list[int]()

        def is_answered() -> bool:
            node = NODES[-1 if statuses else rival]
            try:
                key = {"X-Conclave-Idempotency-Key": f"{name}-{rival}"}
                statuses.append(request(node["api_addr"], "POST", "/v1/sys/invitation/accept", body, "", key).status)
            except (OSError, http.client.HTTPException):
                statuses.append(503)
            return statuses[-1] < 429

        eventually(is_answered, f"an answer for {name}")
        check(statuses[-1] in (200, 403), f"the answers for {name}: {statuses}")
        return statuses[-1] == 200

    with ThreadPoolExecutor(6) as pool:
        attempts = {(name, rival): pool.submit(wins, name, rival) for name in codes for rival in (0, 1)}
        wait(attempts.values(), return_when=FIRST_COMPLETED)
        os.kill(NODES[0]["pid"], signal.SIGKILL)
    winners = [who for who, attempt in attempts.items() if attempt.result()]
    equal([name for name, _ in winners], list(codes), "one winner for each link")
    for name, rival in winners:
        token = log_in(name, passcode(SEED, 1), password=f"{PASSWORD} {rival}")
        equal(call("GET", "sys/projects/crew", token)["role"], "developer", f"the role of {name}")


if __name__ == "__main__":
    if sys.argv[1:] == ["failover"]:
        failover()
    else:
        names(from_root_to_a_developer())
        groups_and_own_factor()
        the_first_passcode_is_audited_as_a_hash()
        a_second_factor_outlasts_a_rollback_and_a_restore()
