"""`bao`, hvac and conclave log in by AWS IAM at every node. moto stands in for AWS: it creates users, keys and sessions, and checks
signatures as STS does."""

import base64
import json
import os
import subprocess
import time

import hvac
from hvac.aws_utils import SigV4Auth, generate_sigv4_auth_request

from amazon import MAY_ALL, REGION, aws, first_user, start_moto
from wire import CA_CERT, NODES, TOKEN, bao, bao_json, check, environment, equal, request

ACCOUNT = "123456789012"


def client(node, token=TOKEN):
    return hvac.Client(url=node["api_addr"], token=token, verify=CA_CERT or True)


def people(url):
    """Creates a user with a role of the mount, a user without one, and a session of an AWS role."""
    ann = first_user(url, "ann")
    iam = aws("iam", url, ann)
    iam.create_role(RoleName="web", Path="/services/", AssumeRolePolicyDocument=json.dumps(MAY_ALL))
    iam.create_user(UserName="eve")
    made = iam.create_access_key(UserName="eve")["AccessKey"]
    eve = (made["AccessKeyId"], made["SecretAccessKey"])
    role = f"arn:aws:iam::{ACCOUNT}:role/services/web"
    session = aws("sts", url, ann).assume_role(RoleArn=role, RoleSessionName="i-1")["Credentials"]
    return ann, eve, (session["AccessKeyId"], session["SecretAccessKey"], session["SessionToken"])


def log_in(node, key, role="", header=None):
    stranger = client(node, None)
    made = stranger.auth.aws.iam_login(key[0], key[1], session_token=key[2] if len(key) > 2 else None, header_value=header,
                                       role=role, region=REGION)
    return stranger, made["auth"]


def refused(node, key, message, **further):
    try:
        log_in(node, key, **further)
    except hvac.exceptions.InvalidRequest as error:
        check(message in str(error), f"expected the error {message!r}, got {error}")
        return
    check(False, f"the login succeeds, instead of failing with: {message}")


def by_program(node, key, *data, code=0, **variables):
    """Logs in with `conclave`, which signs the request itself. Returns its output."""
    names = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
    known = {**environment(node), **dict(zip(names, (*key, ""))), **variables}
    done = subprocess.run([os.environ["CONCLAVE"], "login", "-method=aws", "-token-only", *data], env=known, stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, check=False)
    equal(done.returncode, code, f"conclave login {data}: {done.stderr}")
    return done.stderr if code else client(node, done.stdout.strip()).auth.token.lookup_self()["data"]["display_name"]


def signed(key):
    """Returns the fields of a login request, signed by hvac."""
    made = generate_sigv4_auth_request()
    SigV4Auth(key[0], key[1], key[2] if len(key) > 2 else None, REGION).add_auth(made)
    return made


def fields(made, **changed):
    values = {"url": made.url, "body": made.body, "headers": json.dumps(dict(made.headers)), **changed}
    coded = {f"iam_request_{name}": base64.b64encode(value.encode()).decode() for name, value in values.items()}
    return {"iam_http_request_method": "POST", "role": "ann", **coded}


def by_bao(node, ann, session):
    """`bao` cannot sign: it sends a request that another tool has signed."""
    login = lambda key: [f"{name}={value}" for name, value in fields(signed(key)).items()]
    auth = bao_json(node, "write", "auth/aws/login", *login(ann))["auth"]
    equal((auth["metadata"]["account_id"], auth["lease_duration"]), (ACCOUNT, 600), "a login by bao")
    equal(bao_json(node, "token", "lookup", token=auth["client_token"])["data"]["display_name"], "aws-ann", "its token")
    complaint = bao(node, "write", "auth/aws/login", *login(session), code=2)
    check("does not belong to the role" in complaint, f"a session is not ann: {complaint}")


def tampered(node, ann):
    """A signed request is passed on unchanged or refused."""
    made = signed(ann)
    url = f"{node['api_addr']}"
    answer = request(url, "POST", "/v1/auth/aws/login", fields(made), token=None)
    equal(answer.status, 200, "untouched it is a login")
    later = dict(made.headers)
    later["X-Amz-Date"] = "20200101T000000Z"
    for changed in [
        {"headers": json.dumps(later)},
        {"headers": json.dumps({**made.headers, "Content-Type": "application/x-www-form-urlencoded"})},
        {"headers": json.dumps({**made.headers, "X-Amz-Target": "x"})},
        {"headers": json.dumps({**made.headers, "Host": "iam.amazonaws.com"})},
        {"body": "Action=AssumeRole&Version=2011-06-15"},
        {"body": made.body + "&Action=GetCallerIdentity"},
        {"url": made.url + "?Action=GetCallerIdentity"},
        {"url": "https://iam.amazonaws.com/"},
    ]:
        answer = request(url, "POST", "/v1/auth/aws/login", fields(made, **changed), token=None)
        equal(answer.status, 400, f"changed: {changed}")


def limited_by_role(node, ann, session):
    """A login that names no role counts for the rate limit of the role that STS's answer leads to."""
    url, rule = node["api_addr"], "/v1/sys/quotas/rate-limit/ann"
    login = fields(signed(ann))
    del login["role"]
    equal(request(url, "POST", rule, {"path": "auth/aws", "role": "ann", "rate": 2, "interval": "1h"}).status, 204, "the rule")
    # A node takes its limits from its own state, ten times a second. A read brings that state up to date.
    equal(request(url, "GET", rule).status, 200, "the rule at this node")
    time.sleep(0.2)
    equal([request(url, "POST", "/v1/auth/aws/login", login, token=None).status for _ in range(3)], [200, 200, 429], "logins of one role")
    log_in(node, session)
    equal(request(url, "DELETE", rule).status, 204, "the rule is gone")
    request(url, "GET", rule)
    time.sleep(0.2)
    equal(request(url, "POST", "/v1/auth/aws/login", login, token=None).status, 200, "no limit")


def by_ids(root, url, ann, eve, session):
    """With Vault's defaults, IAM resolves a name to its unique id and its path."""
    arn, iam = f"arn:aws:iam::{ACCOUNT}", aws("iam", url, ann)
    root.auth.aws.configure(access_key=ann[0], secret_key="wrong" * 8, iam_endpoint=url)
    try:
        root.auth.aws.create_role("eve", bound_iam_principal_arn=f"{arn}:user/eve")
        check(False, "IAM answers nobody without a key")
    except hvac.exceptions.BadGateway as error:
        check("status 403" in str(error), f"why IAM does not answer: {error}")
    root.auth.aws.configure(secret_key=ann[1])
    check(ann[1] not in json.dumps(root.auth.aws.read_config()), "the secret key is not shown")
    root.auth.aws.create_role("eve", bound_iam_principal_arn=f"{arn}:user/eve")
    shown = root.auth.aws.read_role("eve")
    equal((shown["resolve_aws_unique_ids"], shown["bound_iam_principal_id"]), (True, [iam.get_user(UserName="eve")["User"]["UserId"]]), "the id")
    for role, start in [("services", "role/services/*"), ("others", "role/other/*"), ("all", "*")]:
        root.auth.aws.create_role(role, bound_iam_principal_arn=f"{arn}:{start}")
    for node in NODES:
        log_in(node, eve)
        stranger, _ = log_in(node, session, role="services")
        stranger.auth.token.renew_self()
        log_in(node, eve, role="all")
        refused(node, session, "does not belong to the role", role="others")
        refused(node, eve, "does not belong to the role", role="services")
    # A different user with the same name.
    iam.delete_access_key(UserName="eve", AccessKeyId=eve[0])
    iam.delete_user(UserName="eve")
    iam.create_user(UserName="eve")
    made = iam.create_access_key(UserName="eve")["AccessKey"]
    other = (made["AccessKeyId"], made["SecretAccessKey"])
    for node in NODES:
        refused(node, other, "does not belong to the role")
    root.auth.aws.create_role("eve", bound_iam_principal_arn=f"{arn}:user/eve")
    log_in(NODES[0], other)


def main():
    moto, url = start_moto()
    try:
        ann, eve, session = people(url)
        root = client(NODES[0])
        root.sys.enable_auth_method("aws", path="aws")
        root.auth.aws.configure(sts_endpoint=url)
        equal(root.auth.aws.read_config()["sts_endpoint"], url, "the setting")
        arn = f"arn:aws:iam::{ACCOUNT}"
        root.auth.aws.create_role("ann", auth_type="iam", bound_iam_principal_arn=f"{arn}:user/ann", resolve_aws_unique_ids=False,
                                  policies=["default"], ttl="10m")
        root.auth.aws.create_role("web", auth_type="iam", bound_iam_principal_arn=f"{arn}:role/web", resolve_aws_unique_ids=False)
        equal(root.auth.aws.list_roles()["keys"], ["ann", "web"], "roles")
        equal(root.auth.aws.read_role("ann")["bound_iam_principal_arn"], [f"{arn}:user/ann"], "the bound principal")
        for node in NODES:
            stranger, auth = log_in(node, ann)
            equal((auth["metadata"]["account_id"], auth["metadata"]["auth_type"], auth["lease_duration"]), (ACCOUNT, "iam", 600), "auth")
            told = stranger.auth.token.lookup_self()["data"]
            equal((told["display_name"], told["path"]), ("aws-ann", "auth/aws/login"), "the token")
            stranger.auth.token.renew_self()
            stranger, _ = log_in(node, session, role="web")
            equal(stranger.auth.token.lookup_self()["data"]["display_name"], "aws-web/i-1", "an assumed role")
            equal(by_program(node, ann), "aws-ann", "a user, by the program")
            equal(by_program(node, session, "role=web", "region=auto", AWS_REGION="eu-central-1"), "aws-web/i-1", "and a role")
            check("403 from STS" in by_program(node, (ann[0], "wrong"), code=2), "a wrong key is refused")
            refused(node, (ann[0], "wrong" * 8), "received error code 403 from STS")
            refused(node, ("AKIANOBODY", ann[1]), "received error code 403 from STS")
            refused(node, eve, "entry for the role not found")
            refused(node, eve, "does not belong to the role", role="ann")
            refused(node, session, "does not belong to the role", role="ann")
            by_bao(node, ann, session)
            tampered(node, ann)
            limited_by_role(node, ann, session)
        by_ids(root, url, ann, eve, session)
        root.auth.aws.configure(iam_server_id_header_value="vault.example")
        for node in NODES:
            refused(node, ann, "missing header")
            refused(node, ann, "the expected value", header="other.example")
            log_in(node, ann, header="vault.example")
            by_program(node, ann, "header_value=vault.example")
            by_program(node, ann, "header_value=other.example", code=2)
        root.auth.aws.configure_identity_integration(iam_alias="full_arn")
        equal(root.auth.aws.read_identity_integration()["iam_alias"], "full_arn", "the alias")
        stranger, auth = log_in(NODES[-1], session, role="web", header="vault.example")
        entity = root.secrets.identity.read_entity(auth["entity_id"])["data"]
        equal([alias["name"] for alias in entity["aliases"]], [f"arn:aws:sts::{ACCOUNT}:assumed-role/web/i-1"], "the alias of a session")
        moto.terminate()
        moto.wait()
        try:
            log_in(NODES[0], ann, header="vault.example")
            check(False, "a login succeeds though STS cannot be asked")
        except hvac.exceptions.BadGateway:
            pass
        root.auth.aws.delete_role("web")
        try:
            stranger.auth.token.renew_self()
            check(False, "its role is gone")
        except hvac.exceptions.Forbidden:
            pass
    finally:
        moto.kill()


main()
