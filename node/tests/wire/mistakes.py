"""Mistakes of an operator: commands that find nothing to act on, misspelled fields, a server with the wrong settings.

It acts as an invited administrator, and needs a cluster of its own.
"""

import datetime
import json
import os
import pathlib
import ssl
import subprocess
import tempfile
import urllib.error
import urllib.request

import certificates
from basics import check, equal, eventually, free_port
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from wire import NODES, conclave, environment, request


def said(line: str, **variables: str) -> str:
    """Runs a command at a follower or the leader, and returns its output and its warnings. It must exit with 0."""
    done = subprocess.run([os.environ["CONCLAVE"], *line.split()], env={**environment(NODES[1]), **variables},
                          capture_output=True, text=True, timeout=60, check=False)
    equal(done.returncode, 0, f"{line}: {done.stderr}")
    return done.stdout + done.stderr


def succeeds(line: str, *texts: str, **variables: str) -> None:
    told = said(line, **variables)
    check(told.startswith("Success!") and all(text in told for text in texts), f"{line}: {told}")
    check(("Warning" in told) == any("Warning" in text for text in texts), f"{line}: {told}")


def does_nothing(line: str, *texts: str) -> None:
    told = said(line)
    check(told.startswith("Nothing") and "uccess" not in told and all(text in told for text in texts), f"{line}: {told}")


def folders() -> None:
    for name in ("web/a", "web/deep/b", "webshop", "lone"):
        said(f"kv put secret/staging/{name} k=v")
    folder = "secret/staging/web/ is a folder with 2 secrets"
    does_nothing("kv delete secret/staging/web/", folder, "kv delete -recursive secret/staging/web/")
    does_nothing("kv metadata delete secret/staging/web", folder, "kv metadata delete -recursive")
    does_nothing("kv metadata delete secret/staging/web/*", "not a pattern", folder)
    does_nothing("kv delete -recursive secret/staging/w*", "not a pattern")
    does_nothing("kv destroy -versions=1 secret/staging/web", folder)
    does_nothing("secrets disable secret/staging/web", "lies in the mount secret/", folder)
    does_nothing("delete secret/metadata/staging/web", "is a folder")
    equal(json.loads(said("kv delete -format=json secret/absent"))["changed"], False, "what a program is told")
    conclave("kv", "metadata", "delete", "-recursive", "secret/", code=1)

    succeeds("kv delete -recursive secret/staging/web", "Deleted 2 secrets")
    does_nothing("kv delete -recursive secret/staging/web", "deleted already")
    does_nothing("kv delete secret/staging/web/a", "Version 1 is deleted already")
    succeeds("kv undelete -versions=1,7 secret/staging/web/a", "Warning: Version 7 does not exist")
    does_nothing("kv undelete -versions=1 secret/staging/web/a", "Version 1 is not deleted")
    succeeds("kv destroy -versions=1 secret/staging/web/a")
    does_nothing("kv undelete -versions=1 secret/staging/web/a", "Version 1 is destroyed")
    conclave("policy", "write", "tidy", "-", stdin='path "secret/metadata/staging/web/*" { capabilities = ["list", "delete"] }')
    token = said("token create -policy=tidy -field=token")
    succeeds("kv metadata delete -recursive secret/staging/web", "Deleted 2 secrets", BAO_TOKEN=token)
    does_nothing("kv undelete -versions=1 secret/staging/web/a", "there is no secret at secret/staging/web/a")
    equal(json.loads(said("kv list -format=json secret/staging")), ["lone", "webshop"], "what is left")

    said("secrets enable -path=plain kv-v1")
    for name in ("a", "a/b", "a/c"):
        said(f"kv put plain/{name} k=v")
    succeeds("kv delete -recursive plain/a/", "Deleted 2 secrets")
    succeeds("kv delete -recursive plain/a", "Deleted 1 secret ")
    succeeds("secrets disable plain")

    succeeds(f"token revoke {token}")
    does_nothing(f"token revoke {token}", "no such token")
    refused = conclave("kv", "get", "secret/staging/lone", code=2, BAO_TOKEN=token)
    check("invalid token" in refused and "secrets enable" not in refused, refused)


def absent() -> None:
    said("auth enable approle")
    for line in ("kv delete secret/absent", "secrets disable absent", "auth disable absent", "policy delete absent", "audit disable absent",
                 "delete auth/approle/role/absent", "delete identity/entity/name/absent", "token revoke -accessor absent",
                 "token revoke -mode=path auth/approle/login/payment", "lease revoke -prefix auth/approle/role/payment",
                 "lease revoke -sync auth/approle/login/absent", "operator raft remove-peer absent"):
        does_nothing(line)
    equal(request(NODES[0]["api_addr"], "DELETE", "/v1/secret/data/absent").status, 204, "what other clients are answered")


def misspelled() -> None:
    for line in ("auth enable userpass", "secrets enable transit", "write -f transit/keys/k", "write identity/entity/name/ann disabled=false"):
        said(line)
    for path, more, typed, meant in [
        ("auth/approle/role/x", "", "secret_id_bound_cidr", "secret_id_bound_cidrs"),
        ("auth/userpass/users/ann", "password=x", "polices", "policies"),
        ("auth/token/roles/x", "", "token_perod", "token_period"),
        ("auth/token/create", "", "tll", "ttl"),
        ("identity/entity/name/ann", "", "metdata", "metadata"),
        ("secret/config", "", "max_version", "max_versions"),
        ("transit/keys/k/config", "", "deletion_alowed", "deletion_allowed"),
        ("sys/mounts/secret/tune", "", "max_lease_tll", "max_lease_ttl"),
    ]:
        told = conclave("write", path, f"{typed}=1", *more.split(), code=2)
        equal(told.count(f'"{typed}" is unknown, and sets nothing: did you mean "{meant}"?'), 1, f"harms in {told}")
    told = conclave("write", "auth/approle/role/x", "token_policies=default,paymnet", "colour=blue", code=2)
    check('Policy "paymnet" does not exist' in told and "[colour]" in told, told)
    succeeds("write auth/approle/role/x token_policies=default token_ttl=5m")
    # Other clients are refused only for a misspelling.
    for body, status in [({"token_tll": 1}, 400), ({"colour": 1, "token_policies": "later", "role_name": "x", "alias_metadata": {}}, 204)]:
        equal(request(NODES[2]["api_addr"], "POST", "/v1/auth/approle/role/x", body).status, status, str(body))
    large = conclave("kv", "put", "secret/large", "k=-", stdin="x" * 2 ** 20, code=2)
    check("the secret is too large" in large and "1 MiB" in large, large)


def expire(folder: pathlib.Path) -> None:
    """Issues the folder's certificate anew, for a time that has passed."""
    issued = x509.load_pem_x509_certificate((folder / "own.pem").read_bytes())
    now = datetime.datetime.now(datetime.UTC)
    expired = x509.CertificateBuilder(issued.issuer, issued.subject, issued.public_key(), 1, now - datetime.timedelta(days=2),
                                      now - datetime.timedelta(days=1), list(issued.extensions))
    key = serialization.load_pem_private_key((folder / "ca.key").read_bytes(), None)
    (folder / "own.pem").write_bytes(expired.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))


def health(address: str) -> dict:
    try:
        return json.load(urllib.request.urlopen(f"{address}/v1/sys/health?uninitcode=200", context=ssl._create_unverified_context()))
    except urllib.error.URLError:
        return {}


def own_certificate(folder: pathlib.Path) -> None:
    authority = certificates.authority(folder)
    certificate, key = certificates.issued(folder, "/CN=n1", "subjectAltName=IP:127.0.0.1")
    port, log, settings = free_port(), folder / "log", folder / "conclave.toml"
    address = f"https://127.0.0.1:{port}"
    settings.write_text(f'data_dir = "{folder}/data"\napi_listen = "127.0.0.1:{port}"\ncluster_listen = "127.0.0.1:{free_port()}"\n'
                        f'tls_cert_file = "{certificate}"\ntls_key_file = "{key}"\nlog_level = "warning"\n')
    check("log_level must be" in conclave("server", f"--config={settings}", "--log-level=verbose", code=2), "an unknown level is refused")
    for is_expired in (False, True):
        with log.open("w") as lines:
            server = subprocess.Popen([os.environ["CONCLAVE"], "server", f"--config={settings}"], stdout=lines, stderr=lines)
        try:
            eventually(lambda: health(address), "the server starts")
            if is_expired:
                check("certificate expired at" in health(address)["warnings"][0], "health warns")
                eventually(lambda: "certificate expired at" in log.read_text(), "the log warns")
                told = conclave("status", "-tls-skip-verify", code=2, BAO_ADDR=address)
                check("Warning: the API's certificate expired" in told, told)
            else:
                check("Warning" not in conclave("status", code=2, BAO_ADDR=address, BAO_CACERT=authority), "nothing is warned of")
                told = conclave("status", "-timeout=5", code=1, BAO_ADDR=address)
                check("not trusted here" in told and "the CA that issued it" in told, told)
                expire(folder)
        finally:
            server.terminate()
            server.wait()


folders()
absent()
misspelled()
with tempfile.TemporaryDirectory() as temporary:
    own_certificate(pathlib.Path(temporary))
