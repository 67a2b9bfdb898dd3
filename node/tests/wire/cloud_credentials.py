"""Each source of AWS's credentials serves a seal in AWS KMS, a backup to S3, and the agent's login. moto checks the signatures."""

import json
import subprocess
from functools import partial

from amazon import MAY_ALL, aws, first_user, start_moto
from cloud_services import CANARY, POD_TOKEN, Cloud
from sealed_server import CONCLAVE, Server, together
from wire import CA_CERT, NODES, check, equal, request

ACCOUNT = "arn:aws:iam::123456789012"
ROLE = f"{ACCOUNT}:role/node"
SCHEDULE = "sys/storage/raft/snapshot-auto/{}/offsite"
AGENT = """exit_after_auth = true
auto_auth {
  method "aws" {
    exit_on_err = true
    config = { type = "iam", role = "%s" }
  }
  sink "file" { config = { path = "token" } }
}"""


class Account:
    """A user, a role with a session, a bucket and a key."""

    def __init__(self, url: str) -> None:
        self.url, self.key = url, first_user(url, "node")
        iam = aws("iam", url, self.key)
        iam.create_role(RoleName="node", AssumeRolePolicyDocument=json.dumps(MAY_ALL))
        iam.put_role_policy(RoleName="node", PolicyName="all", PolicyDocument=json.dumps(MAY_ALL))
        made = aws("sts", url, self.key).assume_role(RoleArn=ROLE, RoleSessionName="i-1")["Credentials"]
        self.session = (made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"])
        aws("s3", url, self.key).create_bucket(Bucket="backups")
        kms = aws("kms", url, self.key)
        self.key_id = kms.create_key()["KeyMetadata"]["KeyId"]
        for path, body in {"sys/auth/aws": {"type": "aws"}, "auth/aws/config/client": {"sts_endpoint": url}, **{
            f"auth/aws/role/{kind}": {"bound_iam_principal_arn": f"{ACCOUNT}:{kind}/node", "resolve_aws_unique_ids": False}
            for kind in ("user", "role")
        }}.items():
            check(request(NODES[0]["api_addr"], "POST", f"/v1/{path}", body).status < 300, path)

    def server(self, variables: dict[str, str], **settings: str) -> Server:
        return Server("awskms", {"kms_key_id": self.key_id, **settings}, {"AWS_ENDPOINT_URL": self.url, **variables})


def program(server: Server, *words: str, code: int = 0) -> str:
    """Runs a command on the server's machine, against the cluster."""
    variables = {**server.variables, "VAULT_ADDR": NODES[0]["api_addr"], "VAULT_CACERT": CA_CERT}
    done = subprocess.run([CONCLAVE, *words], cwd=server.folder, env=variables, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                          timeout=60, check=False)
    said = done.stdout + done.stderr
    check(done.returncode == code and CANARY not in said, f"{words} with {list(server.variables)}: exit code {done.returncode}: {said}")
    return said


def back_up(account: Account, server: Server) -> dict[str, str]:
    schedule = {"interval": "1h", "storage_type": "aws-s3", "aws_s3_bucket": "backups", "aws_s3_endpoint": account.url, "aws_s3_disable_tls": True}
    equal(server.ask("POST", SCHEDULE.format("config"), schedule).status, 204, "a schedule without credentials")

    def status() -> dict[str, str]:
        return server.ask("GET", SCHEDULE.format("status")).json["data"]

    server.until(lambda: status()["last_snapshot_url"] or status()["last_snapshot_error"], "a backup ends")
    return status()


def by_source(account: Account, source: str) -> None:
    cloud = Cloud(account.session)
    server = account.server({
        "variables": {"AWS_ACCESS_KEY_ID": account.key[0], "AWS_SECRET_ACCESS_KEY": account.key[1]},
        "file": {"AWS_SHARED_CREDENTIALS_FILE": "keys", "AWS_PROFILE": "user"},
        "profile": {"AWS_SHARED_CREDENTIALS_FILE": "keys", "AWS_PROFILE": "role"},
        "web identity": {"AWS_ROLE_ARN": ROLE, "AWS_WEB_IDENTITY_TOKEN_FILE": "pod", "AWS_ENDPOINT_URL_STS": cloud.url},
        "container": {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{cloud.url}/v1/credentials", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": "pod"},
        "instance": {"AWS_EC2_METADATA_SERVICE_ENDPOINT": cloud.url},
    }[source])
    server.write("keys", f"[user]\naws_access_key_id = {account.key[0]}\naws_secret_access_key = {account.key[1]}\n")
    server.write(".aws/config", f"[profile role]\nrole_arn = {ROLE}\nsource_profile = user\nregion = us-east-1\n")
    server.write("pod", f"{POD_TOKEN}\n")
    if source == "web identity":
        # The role that it has already: the stand-in knows no AssumeRole.
        server.settings["role_arn"] = ROLE
    server.round_trip()
    if source in ("web identity", "container", "instance"):
        equal(cloud.issued, 2, f"{source}: credentials that two processes fetched")
    made = back_up(account, server)
    equal(made["last_snapshot_error"], "", f"{source}: the backup's error")
    server.stop()
    name = made["last_snapshot_url"].removeprefix(f"{account.url}/")
    check("is complete" in program(server, "operator", "snapshot", "verify", f"s3://{name}"), f"{source}: the backup is read")
    server.write("agent.hcl", AGENT % ("user" if source in ("variables", "file") else "role"))
    program(server, "agent", "-config=agent.hcl")
    token = (server.folder / "token").read_text()
    equal(request(NODES[0]["api_addr"], "GET", "/v1/auth/token/lookup-self", token=token).status, 200, f"{source}: the agent's token")
    if source in ("web identity", "container"):
        # The instance's role would be another identity.
        server.variables["AWS_EC2_METADATA_SERVICE_ENDPOINT"] = cloud.url
        server.write("pod", "expired")
        check("gives no credentials" in program(server, "login", "-method=aws", code=2), f"{source}: a refused token")
        check("/latest/api/token" not in cloud.paths, f"{source}: the search went on after a failure")
    if source == "instance":
        cloud.paths = []
        program(server, "operator", "snapshot", "verify", f"{cloud.url}/public.snap", code=1)
        equal(cloud.paths, ["/public.snap"], "requests for a URL that asks for no credentials")
        said = program(server, "operator", "snapshot", "verify", f"{cloud.url}/private.snap", code=1)
        check("cannot download" not in said and cloud.paths.count("/private.snap") == 2, f"a URL that asks gets them: {said}")
        server.variables["AWS_EC2_METADATA_DISABLED"], cloud.paths = "true", []
        check("AWS_EC2_METADATA_DISABLED" in program(server, "login", "-method=aws", code=1) and not cloud.paths, "metadata that is off")


def by_settings(account: Account) -> None:
    """The seal has a key of its own, and the machine none."""
    server = account.server({}, access_key=account.key[0], secret_key=account.key[1], region="us-east-1")
    server.round_trip()
    error = back_up(account, server)["last_snapshot_error"]
    for tried in ("aws_access_key_id", "AWS_ACCESS_KEY_ID", "the container's endpoint", "instance metadata", "the profile default"):
        check(tried in error, f"a backup without credentials names {tried}: {error}")
    server.waits("check the credentials", secret_key=CANARY)
    server.waits("AWS KMS refused to decrypt", kms_key_id="alias/absent")
    server.waits("no AWS credentials", access_key="", secret_key="")
    server.start(role_arn=ROLE)
    server.unseals()
    server.stop()


def main() -> None:
    moto, url = start_moto()
    try:
        account = Account(url)
        sources = ("variables", "file", "profile", "web identity", "container", "instance")
        together([partial(by_settings, account), *(partial(by_source, account, source) for source in sources)])
    finally:
        moto.kill()


if __name__ == "__main__":
    main()
