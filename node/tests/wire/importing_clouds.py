"""`conclave import aws` from moto, and `import gcp` and `import azure` from those APIs of a second cluster."""

import atexit
import http.server
import json
import os
import subprocess
import tempfile
import threading
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import amazon
from aws_clients import ACCESS_KEY, LEADER, api, client
from azure.keyvault.secrets import SecretClient
from cloud_clients import Bearer, azure, google
from google.cloud.secretmanager import SecretManagerServiceClient
from google.oauth2.credentials import Credentials
from import_reports import import_report
from wire import CA_CERT, TOKEN, check, conclave, equal

# No credentials of the machine are found, and no metadata service is asked.
LOCAL = {"GCE_METADATA_HOST": "127.0.0.1:1", "AZURE_POD_IDENTITY_AUTHORITY_HOST": "http://127.0.0.1:1"}
DENY = {"Version": "2012-10-17", "Statement": [{"Effect": "Deny", "Principal": "*", "Action": "secretsmanager:DeleteSecret", "Resource": "*"}]}
DENY_INTERN = DENY | {"Statement": [DENY["Statement"][0] | {"Principal": {"AWS": "arn:aws:iam::123456789012:user/intern"}}]}


def imported(*arguments: str, **variables: str) -> Any:
    return json.loads(import_report(*arguments, "-format=json", **LOCAL, **variables))


def as_aws_shows(aws: Any, name: str) -> list[Any]:
    described = aws.describe_secret(SecretId=name)
    listed = aws.list_secret_version_ids(SecretId=name, IncludeDeprecated=True)["Versions"]
    values = [aws.get_secret_value(SecretId=name, VersionId=version["VersionId"]) for version in listed]
    versions = {value["VersionId"]: (value.get("SecretString"), value.get("SecretBinary"), sorted(value.get("VersionStages", []))) for value in values}
    return [described["ARN"], described.get("Description"), described.get("Tags") or [], versions, aws.get_secret_value(SecretId=name)["VersionId"]]


def from_aws() -> None:
    moto, url = amazon.start_moto()
    atexit.register(moto.kill)
    key = amazon.first_user(url, "importer")
    there, here = amazon.aws("secretsmanager", url, key), client()
    account = {"AWS_ENDPOINT_URL": url, "AWS_ACCESS_KEY_ID": key[0], "AWS_SECRET_ACCESS_KEY": key[1], "AWS_REGION": amazon.REGION}
    there.create_secret(Name="shop/db", SecretString='{"password":  "first"}', Description="the shop", Tags=[{"Key": "empty", "Value": ""}, {"Key": "team", "Value": "shop"}])
    there.put_secret_value(SecretId="shop/db", SecretString='{"password":  "second"}')
    there.put_secret_value(SecretId="shop/db", SecretString="pending", VersionStages=["AWSPENDING", "blue"])
    there.put_resource_policy(SecretId="shop/db", ResourcePolicy=json.dumps(DENY))
    there.create_secret(Name="/prod/key", SecretBinary=bytes(range(256)) * 256)
    for name in "a/../b", "taken", "deleted":
        there.create_secret(Name=name, SecretString="theirs")
    there.delete_secret(SecretId="deleted")
    api("POST", "secret/data/taken", {"data": {"value": "ours"}})

    equal(imported("aws", "-dry-run", **account)["would_write"], ["secret/~/prod/key"], "a dry run, without the secret that has a Deny")
    equal(imported("aws", "-dry-run", "-force", **account)["would_write"], ["secret/shop/db", "secret/~/prod/key"], "a dry run")
    equal(api("LIST", "secret/metadata")["keys"], ["taken"], "the secrets after a dry run")
    report = imported("aws", "-force", **account)
    equal((report["taken"], [line.split(":")[0] for line in report["left"]]), ({"secrets": 2}, ["secret/a/../b", "secret/shop/db", "secret/taken"]), "the report")
    for name in "shop/db", "/prod/key":
        equal(as_aws_shows(here, name), as_aws_shows(there, name), name)
    equal(api("GET", "secret/data/shop/db")["data"], {"password": "second"}, "what Vault's API reads")
    there.delete_resource_policy(SecretId="shop/db")
    equal(imported("aws", **account)["taken"], {"secrets as they were": 2}, "a repeated import")

    here.put_resource_policy(SecretId="shop/db", ResourcePolicy=json.dumps(DENY))
    there.put_secret_value(SecretId="shop/db", SecretString="fourth")
    check("secret/shop/db: permission denied" in str(imported("aws", **account)["left"]), "an import gets past a Deny")
    here.put_resource_policy(SecretId="shop/db", ResourcePolicy=json.dumps(DENY_INTERN))
    here.tag_resource(SecretId="/prod/key", Tags=[{"Key": "changed", "Value": "here"}])
    report = imported("aws", **account)
    equal(report["taken"], {"secrets": 1}, f"an import after changes on both sides, which left {report['left']}")
    equal(as_aws_shows(here, "shop/db"), as_aws_shows(there, "shop/db"), "a secret that has changed there")
    equal(api("GET", "secret/data/shop/db")["metadata"]["version"], 4, "the number of its new version")
    equal(json.loads(here.get_resource_policy(SecretId="shop/db")["ResourcePolicy"]), DENY_INTERN, "its policy here")
    check(api("GET", "secret/metadata/shop/db")["has_resource_policy"], "its metadata does not show the policy")
    equal(imported("aws", "-overwrite", "-only=secret/taken", **account)["taken"], {"secrets": 1}, "one secret is overwritten")
    equal((api("GET", "secret/data/taken")["data"], len(here.describe_secret(SecretId="/prod/key")["Tags"])), ({"value": "theirs"}, 1), "after that")
    conclave("trash", "restore", "-to=secret/ours", "secret/taken")
    equal(api("GET", "secret/data/ours")["data"], {"value": "ours"}, "what was overwritten")
    number = api("GET", "secret/metadata/taken")["current_version"]
    api("POST", "secret/destroy/taken", {"versions": [number]})
    check("destroyed here" in imported("aws", "-overwrite", "-only=secret/taken", **account)["notes"][0], "a destroyed version is not named")
    check(api("GET", "secret/metadata/taken")["versions"][str(number)]["destroyed"], "a destroyed version is back")

    api("POST", "sys/mounts/short", {"type": "kv-v2"})
    api("POST", "short/config", {"max_versions": 1})
    limited = ["aws", "-to=short/aws", "-only=short/aws/shop"]
    check(any("max_versions" in line for line in imported(*limited, **account)["left"]), "versions are dropped in silence")
    equal(imported(*limited, **account)["taken"], {"secrets as they were": 1}, "a repeated import under a limit")

    for code, words, arguments, variables in (
        (2, "SignatureDoesNotMatch|status 403", [], {"AWS_SECRET_ACCESS_KEY": "wrong"}),
        (2, "nothing to import", ["-only=secret/none"], {}),
        (2, "did not answer", ["-from=http://127.0.0.1:1"], {}),
        (1, "lead to this cluster", [], {"AWS_ENDPOINT_URL": os.environ["AWS_ENDPOINT_URL"]}),
        (1, "region is missing", [], {"AWS_REGION": ""}),
        (1, "-project is not valid", ["-project=shop"], {}),
    ):
        said = conclave("import", "aws", *arguments, code=code, **{**account, **variables})
        check(any(word in said for word in words.split("|")), f"{arguments} {variables}: {said}")
    api("POST", "sys/policies/acl/writer", {"policy": 'path "secret/*" { capabilities = ["create", "read", "update"] }'})
    writer = conclave("token", "create", "-policy=writer", "-field=token").strip()
    equal(imported("aws", "-to=secret/other", BAO_TOKEN=writer, **account)["taken"], {}, "an import without sudo")

    # moto has one page for so few secrets.
    for number in range(101):
        api("POST", f"secret/data/many/{number}", {"data": {"number": number}})
    own = {"AWS_ACCESS_KEY_ID": ACCESS_KEY[0], "AWS_SECRET_ACCESS_KEY": ACCESS_KEY[1]}
    paged = imported("aws", f"-from={LEADER}", f"-from-ca-cert={CA_CERT}", "-region=us-east-1", "-to=short", "-only=short/many/99", "-only=short/many/100", **own)
    equal(paged["taken"], {"secrets": 2}, "secrets of a list's second page")


class Faulty(http.server.BaseHTTPRequestHandler):
    """A Secrets Manager with 20 secrets of three versions. Its server has `calls`, and `refusal` gives the code for one."""

    def log_message(self, *_: object) -> None:
        pass

    def do_POST(self) -> None:
        action, body = self.headers["X-Amz-Target"].split(".")[1], json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        call = (action, body.get("SecretId", "")[:3], body.get("VersionId", "")[:1])
        self.server.calls.append(call)
        stages = enumerate(("AWSPREVIOUS", "AWSCURRENT", "AWSPENDING"), 1)
        answer = {
            "ListSecrets": {"SecretList": [{"Name": f"s{number:02}", "ARN": f"s{number:02}-abcdef"} for number in range(20)]},
            "ListSecretVersionIds": {"Versions": [{"VersionId": str(number) * 32, "CreatedDate": number, "VersionStages": [stage]} for number, stage in stages]},
            "GetSecretValue": {"SecretString": f"value {call[2]}"},
        }.get(action, {})
        code = self.server.refusal(*call)
        if code != "drop":
            self.send_response(400 if code else 200)
            self.end_headers()
            self.wfile.write(json.dumps({"__type": code} if code else answer).encode())


def with_faults() -> None:
    http.server.ThreadingHTTPServer.request_queue_size = 64
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Faulty)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    account = {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{server.server_port}", "AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "AWS_REGION": amazon.REGION}
    api("POST", "sys/mounts/faulty", {"type": "kv-v2"})

    def run(refusal: Callable[[str, str, str], object], code: int = 0) -> str:
        server.calls, server.refusal = [], refusal
        line = ["aws", "-to=faulty", "-format=json"]
        return conclave("import", *line, code=code, **account) if code else import_report(*line, **account)

    def value(version: int) -> str:
        return api("GET", f"faulty/data/s19?version={version}")["data"]["value"]

    check("renew them" in run(lambda _action, name, _version: name >= "s10" and "ExpiredTokenException", code=2), "credentials that expire")
    check("cannot list" in run(lambda *_: len(server.calls) > 1 and "AccessDeniedException", code=2), "a session that is revoked")
    passing = ["ThrottlingException", "drop"]
    report = json.loads(run(lambda _action, name, version: name == "s19" and (passing.pop() if passing else version == "3" and "ResourceNotFoundException")))
    equal(report["taken"], {"secrets": 10, "secrets as they were": 10}, "a run that resumes")
    check(server.calls[1][1] >= "s10" and all(name >= "s10" for _, name, version in server.calls if version), "values were read again")
    equal((len(report["left"]), "3" * 32 + " (AWSPENDING)" in report["left"][0], value(0)), (1, True, "value 2"), "a secret with an empty version")
    run(lambda _action, _name, version: version == "1" and "DecryptionFailure")
    equal((value(1), value(3)), ("value 1", "value 3"), "a version that can no longer be read, and one that now can")


def second_cluster(folder: Path) -> Any:
    command = [os.environ["CONCLAVE"], "dev", "--nodes=1", "--base-port=0", "--detach", "--json", f"--dir={folder}"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    atexit.register(subprocess.run, [os.environ["CONCLAVE"], "dev", "--stop", str(folder)], check=False, stdout=subprocess.DEVNULL)
    return json.loads((folder / "cluster.json").read_text())


def from_google(url: str, token: str, flags: list[str]) -> None:
    options = {"api_endpoint": url.removeprefix("https://")}
    there, here = SecretManagerServiceClient(credentials=Credentials(token), client_options=options, transport="rest"), google("rest")
    given = {"replication": {"automatic": {}}, "labels": {"team": "shop"}, "annotations": {"Note": "any text"}}
    name = there.create_secret(parent="projects/secret", secret_id="g_db", secret=given).name
    for data in b"\xff\x00", b"destroyed", b"disabled", b'{"password": "fourth"}':
        there.add_secret_version(parent=name, payload={"data": data})
    there.destroy_secret_version(name=f"{name}/versions/2")
    there.disable_secret_version(name=f"{name}/versions/3")
    there.update_secret(secret={"name": name, "version_aliases": {"old": 1}}, update_mask={"paths": ["version_aliases"]})
    there.create_secret(parent="projects/secret", secret_id="g_empty", secret={"replication": {"automatic": {}}})

    report = imported("gcp", "-project=secret", *flags)
    equal((report["taken"], len(report["left"]), "1 disabled" in report["left"][0]), ({"secrets": 2}, 1, True), "Google's report")

    def shown(side: Any) -> list[Any]:
        secret = side.get_secret(name=name)
        values = [side.access_secret_version(name=f"{name}/versions/{version}").payload.data for version in ("old", "latest", 4)]
        times = [version.create_time for version in side.list_secret_versions(parent=name)]
        return [dict(secret.labels), dict(secret.annotations), dict(secret.version_aliases), secret.create_time, values, times]

    equal(shown(here), shown(there), "Google's secret")
    equal([version.state.name for version in here.list_secret_versions(parent=name)], ["ENABLED", "DESTROYED", "DESTROYED", "ENABLED"], "its states")
    there.enable_secret_version(name=f"{name}/versions/3")
    equal(imported("gcp", *flags, GOOGLE_CLOUD_PROJECT="secret")["taken"], {"secrets": 1, "secrets as they were": 1}, "a repeated import")
    equal(here.access_secret_version(name=f"{name}/versions/3").payload.data, b"disabled", "a version that was enabled since")
    check("credentials" in conclave("import", "gcp", "-project=secret", *flags[:2], code=2, CONCLAVE_FROM_TOKEN=TOKEN, **LOCAL), "a wrong token")
    check("no Google credentials" in conclave("import", "gcp", "-project=secret", *flags[:2], code=1, **LOCAL), "no credentials")


def from_azure(url: str, token: str, flags: list[str]) -> None:
    there, here = SecretClient(url, Bearer(token)), azure()
    there.set_secret("a-db", "one", content_type="text/plain", tags={"team": "shop"}, expires_on=datetime(2040, 1, 2, tzinfo=UTC))
    # More than a page, and many within one second.
    for number in range(26):
        there.set_secret("a-db", f"välue {number}", tags={"team": "bank"})
    equal(imported("azure", *flags)["taken"], {"secrets": 1}, "Azure's report")

    def shown(side: SecretClient) -> list[Any]:
        versions = {version.version: (version.created_on, version.content_type, version.tags, version.expires_on, side.get_secret("a-db", version.version).value)
                    for version in side.list_properties_of_secret_versions("a-db")}
        return [versions, side.get_secret("a-db").value]

    equal(shown(here), shown(there), "Azure's secret")
    equal(imported("azure", *flags)["taken"], {"secrets as they were": 1}, "a repeated import")
    check("key vault is missing" in conclave("import", "azure", code=1, **LOCAL), "no address")


def main() -> None:
    from_aws()
    with_faults()
    folder = tempfile.TemporaryDirectory()
    atexit.register(folder.cleanup)
    cluster = second_cluster(Path(folder.name, "second"))
    url, token = cluster["nodes"][0]["api_addr"], cluster["root_token"]
    authorities, token_file = Path(folder.name, "both.pem"), Path(folder.name, "token")
    authorities.write_text(Path(CA_CERT).read_text() + Path(cluster["ca_cert"]).read_text())
    token_file.write_text(f"{token}\n")
    os.environ["REQUESTS_CA_BUNDLE"] = str(authorities)
    flags = [f"-from={url}", f"-from-ca-cert={cluster['ca_cert']}", f"-from-token-file={token_file}"]
    from_google(url, token, flags)
    from_azure(url, token, flags)


if __name__ == "__main__":
    main()
