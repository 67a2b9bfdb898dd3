"""Files of `conclave agent` with secrets that expire without a lease: passwords of static roles, and certificates."""

import contextlib
import json
import os
import pathlib
import ssl
import subprocess
import tempfile
import time

from databases import PostgreSql
from same_rights import DevBao
from wire import BAO, NODES, TIMEOUT_S, TOKEN, bao, bao_json, bao_write, check, environment, equal, eventually

CONCLAVE = os.environ["CONCLAVE"]


@contextlib.contextmanager
def agent(file, contents, *flags, program=CONCLAVE, node=NODES[1], token=TOKEN, interval="5m"):
    token_file, config = file.with_name("token"), file.with_name("agent.json")
    token_file.write_text(token)
    config.write_text(json.dumps({
        "auto_auth": {"method": [{"type": "token_file", "config": {"token_file_path": str(token_file)}}]},
        "template_config": {"static_secret_render_interval": interval},
        "template": [{"contents": contents, "destination": str(file)}],
    }))
    with subprocess.Popen([program, "agent", f"-config={config}", "-log-level=error", *flags], env=environment(node, token)) as process:
        try:
            yield process
        finally:
            process.terminate()


def changes(file, what):
    eventually(file.exists, f"{what} is not written")
    first = file.read_text()
    eventually(lambda: file.read_text() != first, f"{what} is not replaced")


def passwords(file, database):
    database.ask("CREATE ROLE shop LOGIN")
    bao(NODES[0], "secrets", "enable", "database")
    bao_write(NODES[0], "database/config/main", database.settings())
    bao(NODES[0], "write", "database/static-roles/shop", "db_name=main", "username=shop", "rotation_period=5s")
    with agent(file, '{{ with secret "database/static-creds/shop" }}{{ .Data.password }}{{ end }}'):
        changes(file, "the password of a static role")
        eventually(lambda: database.can_log_in("shop", file.read_text()), "the file has no password that works")


def confirmations(file, database):
    """The earlier of two users can log in until the agent and another consumer both have the later one."""
    database.ask("CREATE ROLE blue LOGIN; CREATE ROLE green LOGIN")
    path, fields = "database/static-roles/two", ("db_name=main", "username=blue", "rotation_period=1h", "confirmed_by_consumers=true")
    check("alternate_username" in bao(NODES[0], "write", path, *fields, code=2), "a role with one user takes confirmations")
    bao(NODES[0], "write", path, *fields, "alternate_username=green")

    def read(path="database/static-creds/two"):
        return bao_json(NODES[2], "read", path)["data"]

    def report(credentials):
        bao(NODES[2], "write", "database/consumers/two", "consumer=other", f"version={credentials['version']}")

    blue = read()
    report(blue)
    with agent(file, '{{ with secret "database/static-creds/two" }}{{ .Data.username }}{{ end }}', interval="1s"):
        bao(NODES[0], "write", "-f", "database/rotate-role/two")
        green = read()
        eventually(lambda: green["version"] in read(path)["consumers"].values(), "the agent does not report")
        equal(file.read_text(), "green", "the user whom the agent has reported")
        time.sleep(1)
        check(database.can_log_in("blue", blue["password"]), "a password ends that a consumer has")
        report(green)
        eventually(lambda: not database.can_log_in("blue", blue["password"]), "a password lasts that nobody has")
        check(database.can_log_in("green", green["password"]), "the new password does not work")


def certificates(file, issuer):
    """OpenBao issues them: Conclave has no PKI engine."""
    node, token = {"id": "OpenBao", "api_addr": issuer.address}, issuer.token
    bao(node, "secrets", "enable", "pki", token=token)
    bao(node, "write", "pki/root/generate/internal", "common_name=root", "key_type=ec", "ttl=24h", token=token)
    bao(node, "write", "pki/roles/web", "allow_any_name=true", "key_type=ec", token=token)

    def template(name, ttl="1h"):
        parts = "{{ .Cert }}{{ .Data.Key }}{{ .CA }}"
        return f'{{{{ with pkiCert "pki/issue/web" "common_name={name}" "ttl={ttl}" }}}}{parts}{{{{ end }}}}'

    def written(name, program=CONCLAVE):
        with agent(file, template(name), "-exit-after-auth", program=program, node=node, token=token) as process:
            equal(process.wait(TIMEOUT_S), 0, "the exit code of an agent")
        # Fails unless the key is the certificate's.
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(file)
        return file.read_text()

    theirs = written("a", BAO)
    check(written("a") == theirs, "a certificate of bao agent is replaced while it is good")
    ours = written("b")
    check(ours != theirs, "a certificate is kept for another name")
    check(written("b", BAO) == ours, "bao agent writes the same certificate differently")
    file.write_text(ours[:len(ours) // 2])
    check(written("b") != ours, "a file that was cut is used")
    file.unlink()
    with agent(file, template("c", "5s"), node=node, token=token):
        changes(file, "a certificate that expires")


with tempfile.TemporaryDirectory(prefix="conclave-agent-") as folder, DevBao() as openbao:
    postgresql = PostgreSql()
    passwords(pathlib.Path(folder, "password"), postgresql)
    confirmations(pathlib.Path(folder, "user"), postgresql)
    certificates(pathlib.Path(folder, "certificate"), openbao)
