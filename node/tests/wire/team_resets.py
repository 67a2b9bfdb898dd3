"""Reset links: what ends, who may make one, and when one stops working."""

import tempfile

from tables import URL, signed
from team_people import (
    OTHER_SEED,
    PASSWORD,
    SEED,
    acceptance,
    call,
    invite,
    join,
    log_in,
    passcode,
    warnings_of,
)
from wire import TOKEN, check, conclave, equal, request

NEW_PASSWORD = "another long password"
SECRET = "secret/data/raft/dev/app"


def reset(name: str, token: str = TOKEN) -> str:
    return str(call("POST", f"identity/reset/{name}", token)["code"])


def look_up(code: str, refused: str = "") -> None:
    call("POST", "sys/invitation/lookup", "", refused, code=code)


def renewal(code: str) -> dict[str, str]:
    return acceptance(code, password=NEW_PASSWORD, totp_secret=OTHER_SEED, passcode=passcode(OTHER_SEED))


def only_a_new_password_and_device_are_taken(home: str) -> None:
    join(invite("eve", projects="raft"))
    call("POST", "auth/userpass/users/eve", token_ttl="1h")
    conclave("operator", "snapshot", "save", f"{home}/eve")
    reset("eve")
    for line in ("invitation revoke eve", "history rollback -version=1 auth/userpass/users/eve", f"operator snapshot restore -yes {home}/eve"):
        conclave(*line.split())
        fields = renewal(reset("eve"))
        call("POST", "sys/invitation/accept", "", "old password", **fields | {"password": PASSWORD})
        call("POST", "sys/invitation/accept", "", "old second factor", **fields | {"totp_secret": SEED.lower(), "passcode": passcode(SEED)})
    call("POST", "sys/invitation/accept", "", **fields)


def all_that_was_lost_ends(home: str) -> None:
    login = join(invite("ann", projects="raft"))
    call("POST", "sys/policies/acl/tokens", policy='path "auth/token/create*" { capabilities = ["update"] }')
    call("POST", "identity/entity/name/ann", policies="tokens")
    tokens = [login] + [call("POST", "auth/token/create", login, type=kind)["client_token"] for kind in ("service", "batch")]
    call("POST", "auth/userpass/users/ann", token_type="batch")
    tokens.append(log_in("ann", passcode(SEED, 1)))
    key = call("POST", "sys/access-keys", entity="ann")

    def working() -> list[bool]:
        body = '{"SecretId": "raft/dev/app"}'
        headers = {"X-Amz-Target": "secretsmanager.GetSecretValue", "Content-Type": "application/x-amz-json-1.1"}
        headers = signed((key["access_key_id"], key["secret_access_key"]), "secretsmanager", f"{URL}/", body, headers)
        answers = [request(URL, "GET", f"/v1/{SECRET}", token=token) for token in tokens] + [request(URL, "POST", "/", body, "", headers)]
        return [answer.status == 200 for answer in answers]

    def check_ended(when: str) -> None:
        equal(working(), [False] * 5, f"the credentials {when}")
        call("POST", "auth/userpass/login/ann", "", "invalid username or password", password=PASSWORD)

    equal(working(), [True] * 5, "the credentials before")
    pending = call("POST", "auth/userpass/login/ann", "", password=PASSWORD)["mfa_requirement"]
    conclave("operator", "snapshot", "save", f"{home}/before")
    link = conclave("auth", "reset", "-field=link", "Ann")
    check_ended("before the link is used")
    codes = {rule["any"][0]["id"]: [passcode(SEED, 1)] for rule in pending["mfa_constraints"].values()}
    call("POST", "sys/mfa/validate", "", "no longer valid", mfa_request_id=pending["mfa_request_id"], mfa_payload=codes)
    conclave("operator", "snapshot", "save", f"{home}/between")

    code = link.partition("#")[2]
    call("POST", "sys/invitation/accept", "", "totp_secret", code=code, password=NEW_PASSWORD)
    call("POST", "sys/invitation/accept", "", "12 characters", **acceptance(code, password="y"))
    data = [f"password={NEW_PASSWORD}", f"totp_secret={OTHER_SEED}", f"passcode={passcode(OTHER_SEED)}"]
    conclave("invitation", "accept", link, *data, HOME=home, BAO_TOKEN="")
    conclave("kv", "get", "secret/raft/dev/app", HOME=home, BAO_TOKEN="")
    for backup, refusal in (("between", "already used"), ("before", "not known")):
        conclave("operator", "snapshot", "restore", "-yes", f"{home}/{backup}")
        check_ended(f"after restoring {backup}")
        look_up(code, refusal)
    log_in("ann", passcode(SEED, 1), "failed to validate", NEW_PASSWORD)
    call("GET", SECRET, log_in("ann", passcode(OTHER_SEED, 1), password=NEW_PASSWORD))


def only_administrators_reset() -> None:
    maintainer = join(invite("max", projects="raft", role="maintainer"))
    invited = join(invite("bo", maintainer, projects="raft"))
    call("POST", "identity/reset/bo", maintainer, "permission denied")
    call("POST", "sys/policies/acl/desk", policy='path "identity/reset/*" { capabilities = ["update", "sudo"] }')
    call("POST", "identity/entity/name/max", policies="desk")
    call("POST", "identity/reset/bo", maintainer, "only an administrator")
    administrator = join(invite("ada", administrator=True))
    call("POST", "identity/reset/ada", administrator, "your own token")
    call("POST", "identity/reset/bo", administrator, "ttl must be", ttl="9999h")
    call("POST", "identity/reset/bo", administrator, "unknown field", dry_run=True)
    call("GET", SECRET, invited)
    call("POST", "sys/invitation/accept", "", **renewal(reset("bo", administrator)))
    sponsors = {member["name"]: member["sponsors"] for member in call("GET", "sys/projects/raft")["members"]}
    equal(sponsors["bo"], ["max"], "the sponsors after a reset")
    code = reset("bo", administrator)
    call("POST", "identity/offboard/ada")
    look_up(code, "not known")
    call("POST", "sys/projects/raft/services/dev/api", maintainer)
    check("secret-id: 1" in warnings_of("auth reset max"), "the warning of what stays valid")


def links_end() -> None:
    call("POST", "auth/userpass/users/cy", password="x")
    for line in ("auth reset cy", "invitation revoke cy", "leaked -revoke CODE", "write auth/userpass/users/cy/password password=x"):
        code = reset("userpass/cy")
        look_up(code)
        conclave(*line.replace("CODE", code).split())
        look_up(code, "for a new one")
    code = reset("cy")
    stranger = join(code)
    call("POST", "sys/leaked", credential=code, revoke=True)
    call("GET", "auth/token/lookup-self", stranger, "permission denied")
    code = reset("cy")
    call("POST", "identity/offboard/cy")
    join(invite("cy", projects="raft"))
    look_up(code, "for a new one")


def the_old_commands_say_what_they_leave_open() -> None:
    def remedies() -> list[list[str]]:
        return [one["commands"] for one in call("GET", "sys/doctor")["findings"] if one["code"] == "second-factor-removed"]

    token = join(invite("di", projects="raft"))
    remedy = "conclave auth reset userpass/di"
    for line in ("auth totp -remove di", *(f"write auth/userpass/users/{path} password={SEED}" for path in ("di", "di/password"))):
        check(remedy in warnings_of(line), f"the warning of {line}")
    equal(request(URL, "POST", "/v1/auth/userpass/users/di/password", {"password": PASSWORD}).status, 204, "the status for Vault's clients")
    call("POST", "auth/userpass/change-password", token, "12 characters", current_password=PASSWORD, password="y")
    call("POST", "auth/userpass/users/di/password", refused="12 characters", password="x")
    equal(remedies(), [[remedy]], "doctor's remedy")
    call("POST", "sys/invitation/accept", "", **renewal(reset("di")))
    equal(remedies(), [], "after the remedy")


conclave("project", "create", "raft")
call("POST", SECRET, data={"key": "value"})
with tempfile.TemporaryDirectory() as folder:
    all_that_was_lost_ends(folder)
    only_a_new_password_and_device_are_taken(folder)
only_administrators_reset()
links_end()
the_old_commands_say_what_they_leave_open()
