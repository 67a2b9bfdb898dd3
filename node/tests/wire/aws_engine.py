"""Credentials of AWS, made on demand at every node. moto checks the signatures, and what the credentials may do.

With the argument `losses`: a held copy, and a leader that is killed halfway.
"""

import json
import sys
from typing import Any

import hvac
from amazon import MAY_ALL, aws, first_user, start_moto
from botocore.exceptions import ClientError
from dynamic_secrets import (
    INTENT_S,
    Proxy,
    a_copy_waits,
    backup_restored,
    has_leases,
    kill_leader_during,
    node_with,
    refusal,
    revoke,
    send,
)
from wire import (
    CA_CERT,
    NODES,
    TOKEN,
    bao,
    bao_json,
    check,
    conclave,
    equal,
    eventually,
)

ACCOUNT = "arn:aws:iam::123456789012"
ROTATE = "aws/config/rotate-root"
# Signs that mean something in a form or in XML.
ODD = "a b+c=/@"


def policy(action: str) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": action, "Resource": "*"}]})


def error(code: str) -> str:
    return f"<ErrorResponse><Error><Code>{code}</Code><Message>told by the test</Message></Error></ErrorResponse>"


def action_in(asked: str) -> str:
    return asked.partition("Action=")[2].partition("&")[0]


def key_of(made: Any) -> tuple[str, ...]:
    return tuple(filter(None, (made["data"][name] for name in ("access_key", "secret_key", "session_token"))))


class Account:
    def __init__(self, url: str) -> None:
        self.url, self.proxy = url, Proxy(url)
        self.iam = iam = aws("iam", url, first_user(url, "admin"))
        iam.create_user(UserName="conclave")
        iam.put_user_policy(UserName="conclave", PolicyName="all", PolicyDocument=json.dumps(MAY_ALL))
        made = iam.create_access_key(UserName="conclave")["AccessKey"]
        self.key = (made["AccessKeyId"], made["SecretAccessKey"])
        self.managed = iam.create_policy(PolicyName="roles", PolicyDocument=policy("iam:ListRoles"))["Policy"]["Arn"]
        iam.create_group(GroupName="team")
        iam.put_group_policy(GroupName="team", PolicyName="groups", PolicyDocument=policy("iam:ListGroups"))
        iam.create_role(RoleName="deploy", AssumeRolePolicyDocument=json.dumps(MAY_ALL))
        iam.put_role_policy(RoleName="deploy", PolicyName="users", PolicyDocument=policy("iam:ListUsers"))
        self.place = {"region": "us-east-1", "iam_endpoint": self.proxy.url, "sts_endpoint": self.proxy.url}
        bao(NODES[1], "secrets", "enable", "aws")
        send("POST", "aws/config/root", {**self.place, "access_key": self.key[0], "secret_key": self.key[1]})
        send("POST", "aws/config/lease", {"lease": "1h", "lease_max": "2h"})
        send("POST", "aws/roles/app", {"credential_type": "iam_user", "policy_document": policy("iam:ListUsers"), "policy_arns": [self.managed],
                                       "iam_groups": "team", "iam_tags": {"odd": ODD}, "user_path": "/made/"})

    def users(self) -> list[str]:
        return [user["UserName"] for user in self.iam.list_users()["Users"] if user["UserName"] not in ("admin", "conclave")]

    def keys(self) -> list[str]:
        return [key["AccessKeyId"] for key in self.iam.list_access_keys(UserName="conclave")["AccessKeyMetadata"]]

    def may(self, key: tuple[str, ...], *actions: str) -> list[bool]:
        client = aws("iam", self.url, key)

        def works(action: str) -> bool:
            try:
                getattr(client, action)()
            except ClientError:
                return False
            return True

        return [works(action) for action in actions]

    def is_clean(self) -> bool:
        return not self.users() and not has_leases("aws/creds/app")


def users(account: Account) -> None:
    for node in NODES:
        made = bao_json(node, "read", "aws/creds/app")
        check(3500 < made["lease_duration"] <= 3600 and made["renewable"], f"the lease of a user: {made['lease_duration']}")
        equal(account.may(key_of(made), "list_users", "list_roles", "list_groups", "list_policies"), [True, True, True, False], "what a user may do")
        [name] = account.users()
        user = account.iam.get_user(UserName=name)["User"]
        equal((user["Path"], user["Tags"]), ("/made/", [{"Key": "odd", "Value": ODD}]), "the user")
        check(bao_json(NODES[0], "lease", "renew", "-increment=90m", made["lease_id"])["lease_duration"] > 5300, "a renewal")
        # What users add to themselves goes too.
        account.iam.create_access_key(UserName=name)
        revoke(made)
        check(account.is_clean() and account.may(key_of(made), "list_users") == [False], "a revoked user is there")
    send("POST", "aws/config/lease", {"lease": "2s", "lease_max": "2h"})
    send("GET", "aws/creds/app")
    eventually(account.is_clean, "a user outlasts the lease")
    send("POST", "aws/config/lease", {"lease": "1h", "lease_max": "2h"})


def sessions(account: Account) -> None:
    """By hvac, at a follower. moto ignores the policies of a session, so the request is looked at."""
    engine = hvac.Client(url=NODES[1]["api_addr"], token=TOKEN, verify=CA_CERT or True).secrets.aws
    asked: list[str] = []
    account.proxy.after = asked.append
    engine.create_or_update_role("deploy", "assumed_role", role_arns=[f"{ACCOUNT}:role/deploy"], max_sts_ttl="30m")
    made = engine.generate_credentials("deploy", ttl="2h", role_session_name="a job")
    check(1700 < made["lease_duration"] <= 1800 and not made["renewable"], f"the lease of a session: {made['lease_duration']}")
    equal(made["data"]["arn"], "arn:aws:sts::123456789012:assumed-role/deploy/a_job", "the session")
    equal(account.may(key_of(made), "list_users", "list_roles"), [True, False], "what a session may do")
    revoke(made)
    refusal("GET", f"aws/sts/deploy?role_arn={ACCOUNT}:role/other", None, 400, "role_arns")
    send("POST", "aws/roles/guest", {"credential_type": "federation_token", "iam_groups": "team", "policy_arns": account.managed})
    equal(len(key_of(engine.generate_credentials("guest", endpoint="sts"))), 3, "the parts of a federation token")
    check(all(words in asked[-1] for words in ("GetFederationToken", "iam%3AListGroups", "policy%2Froles")), f"its policies: {asked[-1]}")
    send("POST", "aws/roles/own", {"credential_type": "session_token"})
    equal(len(key_of(engine.generate_credentials("own"))), 3, "the parts of a session token")
    equal(engine.list_roles()["data"]["keys"], ["app", "deploy", "guest", "own"], "the roles")
    account.proxy.after = lambda _: None


def failures(account: Account) -> None:
    proxy = account.proxy
    send("POST", "aws/roles/half", {"credential_type": "iam_user", "iam_groups": "absent"})
    refusal("GET", "aws/creds/half", None, 400, "AddUserToGroup: NoSuchEntity")
    eventually(lambda: not account.users() and not has_leases("aws/creds/half"), "half of a user is left")
    send("POST", "aws/config/root", {"secret_key": "wrong-canary"})
    check("canary" not in refusal("GET", "aws/creds/app", None, 502, "SignatureDoesNotMatch"), "an error has the secret")
    check(account.is_clean(), "a lease is left for a user who was never made")
    send("POST", "aws/config/root", {"secret_key": account.key[1]})
    throttled = [(400, error("Throttling"))] * 2
    proxy.instead = lambda asked: throttled.pop() if throttled and "CreateUser" in asked else None
    made = send("GET", "aws/creds/app")
    # Access ends before the rest, and a success counts only if the user is gone.
    for answer, words in (((403, error("AccessDenied")), "DeleteUser: AccessDenied"), ((200, "<html>"), "not come from AWS")):
        proxy.instead = lambda asked, answer=answer: answer if "Action=DeleteUser&" in asked else None
        refusal("POST", "sys/leases/revoke", {"lease_id": made["lease_id"]}, 502, words)
        check(account.users() and account.may(key_of(made), "list_users") == [False], "a user who is not deleted yet has access")
    proxy.instead = lambda _: None
    eventually(account.is_clean, "a user outlasts an outage")
    made = send("GET", "aws/creds/app")
    [name] = account.users()
    account.iam.create_login_profile(UserName=name, Password="a password")
    # moto deletes a user who has a password. AWS does not.
    conflicts = [(409, error("DeleteConflict"))]
    asked: list[str] = []
    proxy.instead, proxy.after = lambda one: conflicts.pop() if conflicts and "Action=DeleteUser&" in one else None, asked.append
    revoke(made)
    check(account.is_clean() and any("DeleteLoginProfile" in one for one in asked), "a user with a password stays")
    proxy.after = lambda _: None


def transient_errors(account: Account) -> None:
    proxy = account.proxy
    faults = {"AssumeRole": (503, ""), "CreateUser": (500, error("ServiceFailure")), "DeleteUser": (429, "")}
    proxy.instead = lambda asked: faults.pop(action_in(asked), None)
    revoke(send("GET", "aws/sts/deploy"))
    revoke(send("GET", "aws/creds/app"))
    check(not faults and account.is_clean(), f"after faults that passed: {faults}")
    asked: list[str] = []
    proxy.instead, proxy.after = lambda one: (403, error("AccessDenied")) if action_in(one) == "AttachUserPolicy" else None, asked.append
    conclave("read", "aws/creds/app", code=2)
    eventually(account.is_clean, "half of a user is left")
    equal([action_in(one) for one in asked].count("CreateUser"), 1, "users that a lasting refusal has cost")
    proxy.instead, proxy.after = lambda _: None, lambda _: None


def deleted_users(account: Account) -> None:
    """With rights that are limited to a path, IAM denies all questions about a user who is gone."""
    denied = (403, error("AccessDenied"))
    made = send("GET", "aws/creds/app")
    account.proxy.instead = lambda _: None if account.users() else (503, "")
    revoke(made)
    check(account.is_clean(), "a lease stays because its deletion was not read back")
    account.proxy.instead = lambda _: None
    made = send("GET", "aws/creds/app")
    [name] = account.users()

    def loses_the_answer(asked: str) -> tuple[int, str] | None:
        if not account.users():
            return denied
        if action_in(asked) != "DeleteUser":
            return None
        account.iam.delete_user(UserName=name)
        return 504, ""

    account.proxy.instead = lambda asked: denied if "UserName=" in asked else None
    refusal("POST", "sys/leases/revoke", {"lease_id": made["lease_id"]}, 502, "AccessDenied")
    # The list of all users tells a missing user from a missing right.
    account.proxy.instead = lambda asked: denied if "UserName=" in asked else (200, "<ListUsersResponse/>")
    refusal("POST", "sys/leases/revoke", {"lease_id": made["lease_id"]}, 502, "does not show the user")
    account.proxy.instead = loses_the_answer
    eventually(account.is_clean, "a lease stays because the answer to its deletion was lost")
    account.proxy.instead = lambda _: None


def pages(account: Account) -> None:
    empty = "<ListGroupPoliciesResponse><IsTruncated>true</IsTruncated><Marker>0</Marker></ListGroupPoliciesResponse>"
    last = "<ListGroupPoliciesResponse><PolicyNames><member>groups</member></PolicyNames></ListGroupPoliciesResponse>"
    asked: list[str] = []
    account.proxy.instead = lambda one: (200, last if "Marker=0" in one else empty) if action_in(one) == "ListGroupPolicies" else None
    account.proxy.after = asked.append
    send("GET", "aws/sts/guest")
    check("iam%3AListGroups" in asked[-1], f"the policy of the second page is missing: {asked[-1]}")
    account.proxy.instead, account.proxy.after = lambda _: None, lambda _: None


def rotation(account: Account) -> None:
    second = account.iam.create_access_key(UserName="conclave")["AccessKey"]["AccessKeyId"]
    refusal("POST", ROTATE, {}, 400, "second access key")
    account.iam.delete_access_key(UserName="conclave", AccessKeyId=second)
    send("POST", "sys/auth/same-key", {"type": "aws"})
    send("POST", "auth/same-key/config/client", {"access_key": account.key[0], "secret_key": account.key[1], "iam_endpoint": account.url, "sts_endpoint": account.url})
    refusal("POST", ROTATE, {}, 400, "A login mount acts with the same key")
    send("DELETE", "sys/auth/same-key")
    with backup_restored():
        # AWS does not know a new key at once.
        unknown = [(403, error("InvalidClientTokenId"))] * 2
        account.proxy.instead = lambda asked: unknown.pop() if unknown and "MaxItems" in asked else None
        new = bao_json(NODES[2], "write", "-f", ROTATE)["data"]["access_key"]
        check(account.keys() == [new] != [account.key[0]] and not unknown, f"the keys after a rotation: {account.keys()}")
        send("GET", "aws/creds/app")
    eventually(account.is_clean, "a user outlasts a restore")
    equal(send("GET", "aws/config/root")["data"]["access_key"], new, "the key after a restore")


def own_credentials(account: Account) -> None:
    """Without a key of its own, a mount uses those of the node."""
    with node_with(AWS_ACCESS_KEY_ID=account.key[0], AWS_SECRET_ACCESS_KEY=account.key[1], AWS_ENDPOINT_URL=account.url) as write:
        write("sys/mounts/aws", {"type": "aws"})
        write("aws/roles/deploy", {"credential_type": "assumed_role", "role_arns": f"{ACCOUNT}:role/deploy"})
        equal(write("aws/sts/deploy", {}).status, 400, "the node's credentials before config/root is written")
        write("aws/config/root", {})
        equal(account.may(key_of(write("aws/sts/deploy", {}).json), "list_users"), [True], "a session by the node's credentials")
        equal(write("aws/config/rotate-root", {}).status, 400, "a rotation of the node's credentials")


def losses(account: Account) -> None:
    a_copy_waits("aws/creds/app", lambda: bool(account.users()))
    kill_leader_during(account.proxy, "Action=CreateAccessKey", [("aws/creds/app", {}), (ROTATE, {})])
    equal((len(account.users()), len(account.keys())), (1, 2), "users and keys that nobody has got")
    eventually(lambda: account.is_clean() and account.keys() == [account.key[0]], "they stay", INTENT_S + 30)
    eventually(lambda: not send("GET", "aws/config/root")["warnings"], "the rotation is not finished")
    equal([send("POST", ROTATE, {})["data"]["access_key"]], account.keys(), "the keys after another rotation")


def main() -> None:
    moto, url = start_moto()
    try:
        account = Account(url)
        for part in [losses] if sys.argv[1:] == ["losses"] else [users, sessions, failures, transient_errors, deleted_users, pages, own_credentials, rotation]:
            part(account)
        send("GET", "aws/creds/app")
        bao(NODES[1], "secrets", "disable", "aws")
        eventually(lambda: not account.users(), "a user outlasts the mount")
    finally:
        moto.kill()


if __name__ == "__main__":
    main()
