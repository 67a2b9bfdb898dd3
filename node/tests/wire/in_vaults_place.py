"""`conclave server` as the images, charts and test suites of Vault start it: with its files, flags and variables, and as `-dev`."""

import base64
import contextlib
import hmac
import http.client
import json
import os
import re
import signal
import ssl
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import certificates
from basics import check, equal, eventually, free_port

CONCLAVE = os.environ["CONCLAVE"]
LAST_LINE = "Development mode should NOT be used in production installations!"


class Machine:
    """A home, a temporary folder, and the program under its other names."""

    def __init__(self, folder: str) -> None:
        self.folder = Path(folder)
        self.log = self.folder / "log"
        for name in ("home", "tmp", "config"):
            (self.folder / name).mkdir()
        for name in ("conclave", "vault", "bao"):
            (self.folder / name).symlink_to(CONCLAVE)

    def command(self, line: str, variables: dict[str, str]) -> dict[str, Any]:
        program, *arguments = line.split()
        environment = {"HOME": f"{self.folder}/home", "TMPDIR": f"{self.folder}/tmp", "AWS_EC2_METADATA_DISABLED": "true", **variables}
        return {"args": [str(self.folder / program), *arguments], "env": environment, "cwd": self.folder, "stderr": subprocess.STDOUT}

    def run(self, line: str, code: int = 0, **variables: str) -> str:
        done = subprocess.run(**self.command(line, variables), stdout=subprocess.PIPE, text=True, timeout=60, check=False)
        equal(done.returncode, code, f"{line}: {done.stdout}")
        return str(done.stdout)

    @contextlib.contextmanager
    def server(self, line: str, ready: str, **variables: str) -> Iterator[subprocess.Popen[bytes]]:
        with self.log.open("wb") as log, subprocess.Popen(**self.command(line, variables), stdout=log) as process:
            try:
                eventually(lambda: ready in self.log.read_text() or process.poll() is not None, f"{line} prints {ready}")
                check(process.poll() is None, f"{line} has ended: {self.log.read_text()}")
                yield process
            finally:
                process.kill()

    def leftovers(self) -> list[Path]:
        return list((self.folder / "tmp").iterdir())


def ask(port: int, line: str, body: object = None, *, tls: ssl.SSLContext | None = None,
        **headers: str) -> tuple[int, Any, http.client.HTTPMessage]:
    """Status 0: no answer came."""
    method, path = line.split()
    connection = (http.client.HTTPSConnection("127.0.0.1", port, timeout=30, context=tls) if tls
                  else http.client.HTTPConnection("127.0.0.1", port, timeout=30))
    with contextlib.closing(connection):
        try:
            named = {name.replace("_", "-"): value for name, value in headers.items()}
            connection.request(method, f"/v1/{path}", None if body is None else json.dumps(body), named)
            answer = connection.getresponse()
        except OSError:
            return 0, None, http.client.HTTPMessage()
        return answer.status, json.loads(answer.read() or "null"), answer.headers


def stop(process: subprocess.Popen[bytes], how: signal.Signals) -> None:
    process.send_signal(how)
    equal(process.wait(30), 0, f"the exit code after {how.name}")


def development(machine: Machine) -> None:
    port = free_port()
    token_file = machine.folder / "home/.vault-token"
    line = f"vault server -config=config -dev-root-token-id= -dev-listen-address=127.0.0.1:{port} -dev"
    with machine.server(line, "", VAULT_DEV_ROOT_TOKEN_ID="root") as process:
        while (status := ask(port, "GET sys/health")[0]) == 0:
            check(process.poll() is None, f"it has ended: {machine.log.read_text()}")
        equal(status, 200, "the very first answer")
        equal(ask(port, "PUT secret/data/a", {"data": {"k": "v"}}, X_Vault_Token="root")[0], 200, "the first write")
        printed = machine.log.read_text()
        check(f"export VAULT_ADDR='http://127.0.0.1:{port}'" in printed and "\nRoot Token: root\n" in printed, printed)
        equal(machine.run("vault kv get -field=k secret/a", VAULT_ADDR=f"http://0.0.0.0:{port}"), "v", "a read by the stored token")
        share = re.findall(r"^Unseal Key: (\S+)$", printed, re.MULTILINE)[0]
        equal(ask(port, "PUT sys/seal", X_Vault_Token="root")[0], 204, "sealing")
        equal(ask(port, "PUT sys/unseal", {"key": share})[1]["sealed"], False, "sealed after the printed key")
        check("cannot listen" in machine.run(line, code=1), "a port that is in use")
        equal(len(machine.leftovers()), 1, "folders while one server runs")
    token_file.unlink()

    line = "bao server -dev-tls -dev-tls-cert-dir=certs -dev-no-store-token -dev-kv-v1"
    with machine.server(line, LAST_LINE, BAO_DEV_LISTEN_ADDRESS="127.0.0.1:0") as process:
        equal(len(machine.leftovers()), 1, "folders after a server was killed and another started")
        printed = machine.log.read_text()
        exports = dict(re.findall(r"export (\w+)='(.*)'", printed))
        token = re.findall(r"^Root Token: (\S+)$", printed, re.MULTILINE)[0]
        tls = ssl.create_default_context(cafile=exports["BAO_CACERT"])
        tls.verify_flags |= ssl.VERIFY_X509_STRICT
        port = int(exports["BAO_ADDR"].rsplit(":", 1)[1])
        equal(ask(port, "PUT secret/a", {"k": "v"}, tls=tls, X_Vault_Token=token)[0], 204, "a write to version 1")
        stop(process, signal.SIGINT)
    equal((machine.leftovers(), list((machine.folder / "certs").iterdir()), token_file.exists()), ([], [], False), "what is left")

    with machine.server("conclave server -dev -dev-listen-address=127.0.0.1:0", LAST_LINE, HOME=f"{machine.folder}/none") as process:
        check("the root token is not stored" in machine.log.read_text(), "a home that cannot be written")
        stop(process, signal.SIGTERM)


def configuration(machine: Machine) -> None:
    folder = str(machine.folder)
    authority = certificates.authority(folder)
    certificate, key = certificates.issued(folder, "/CN=node", "subjectAltName=IP:127.0.0.1", "authorityKeyIdentifier=keyid")
    strict, proxied, local, cluster = (free_port() for _ in range(4))
    (machine.folder / "config/node.hcl").write_bytes(f"""\ufeff// As Windows writes it.
        storage "raft" {{ path = "data" }}
        listener "tcp" {{
          address = "127.0.0.1:{strict}"
          cluster_address = "127.0.0.1:{cluster}"
          tls_cert_file = "{certificate}"
          tls_key_file = "{key}"
          tls_min_version = "tls13"
          tls_require_and_verify_client_cert = "true"
          tls_client_ca_file = "{authority}"
        }}
        listener "tcp" {{
          address = "localhost:{proxied}"
          tls_disable = 1
          max_request_size = 200
          x_forwarded_for_authorized_addrs = "127.0.0.1"
          x_forwarded_for_reject_not_present = true
          custom_response_headers {{
            "default" = {{ "X-Note" = ["a", "b"] }}
            "4xx" = {{ "X-Note" = ["refused"] }}
          }}
        }}
        audit "file" "all" {{ options {{ file_path = "{folder}/logs/audit.log" }} }}
        user_lockout "all" {{ lockout_threshold = 1 }}
        disable_mlock = true
        """.replace("\n", "\r\n").encode())
    more = {"listener": {"tcp": {"address": f"127.0.0.1:{local}", "tls_disable": "True",
                                 "telemetry": {"unauthenticated_metrics_access": True}}},
            "pid_file": "pid", "cluster_name": "shop", "max_lease_ttl": "2h"}
    (machine.folder / "config/local.json").write_text(json.dumps(more))
    variables = {"VAULT_API_ADDR": f"https://127.0.0.1:{strict}", "VAULT_CLUSTER_ADDR": f"https://127.0.0.1:{cluster}",
                 "VAULT_RAFT_NODE_ID": "pod-0", "VAULT_LOG_FORMAT": "json", "VAULT_K8S_POD_NAME": "pod-0"}
    line = "vault server -config=config -dev-root-token-id= -dev-listen-address=0.0.0.0:8200"
    check("node.hcl, line 25: disable_mlock" in machine.run(f"{line} -check", 0, **variables), "the check warns")
    with machine.server(line, '"message":"the node is up"', **variables) as process:
        equal((machine.folder / "pid").read_text(), str(process.pid), "pid_file")
        machine.run("vault status -tls-skip-verify", 2, VAULT_ADDR=f"http://127.0.0.1:{local}", **variables)
        made = ask(local, "PUT sys/init", {"secret_shares": 1, "secret_threshold": 1})[1]
        equal(ask(local, "PUT sys/unseal", {"key": made["keys"][0]})[1]["cluster_name"], "shop", "cluster_name")
        for harmless in (signal.SIGHUP, signal.SIGUSR2):
            process.send_signal(harmless)
        handshakes(machine, strict)
        behind_a_proxy(machine, proxied)
        equal(ask(local, "GET sys/metrics")[0], 200, "metrics at the listener that opens them")
        defaults(local, made["root_token"])
        stop(process, signal.SIGTERM)
    check(not (machine.folder / "pid").exists(), "pid_file is removed")

    (machine.folder / "config/local.json").write_text(json.dumps({**more, "max_lease_ttl": "1h"}))
    with machine.server(line, "the node is up", **{**variables, "VAULT_RAFT_NODE_ID": "another-container"}):
        ask(local, "PUT sys/unseal", {"key": made["keys"][0]})
        eventually(lambda: ask(local, "GET sys/auth/token/tune", X_Vault_Token=made["root_token"])[1].get("data", {})
                   .get("max_lease_ttl") == 3600, "a changed max_lease_ttl holds after a restart")


def handshakes(machine: Machine, port: int) -> None:
    def status(folder: Path | None, version: ssl.TLSVersion) -> int:
        tls = ssl.create_default_context(cafile=machine.folder / "ca.pem")
        tls.maximum_version = version
        if folder:
            tls.load_cert_chain(folder / "own.pem", folder / "own.key")
        return ask(port, "GET sys/seal-status", tls=tls)[0]

    other = machine.folder / "other"
    other.mkdir()
    certificates.authority(str(other))
    certificates.issued(str(other), "/CN=stranger", "extendedKeyUsage=clientAuth")
    old, new = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
    found = [status(machine.folder, new), status(machine.folder, old), status(None, new), status(other, new)]
    equal(found, [200, 0, 0, 0], "with a certificate, with TLS 1.2, without one, and with one of another authority")


def behind_a_proxy(machine: Machine, port: int) -> None:
    def through(line: str, body: object = None) -> tuple[int, str]:
        status, _, headers = ask(port, line, body, X_Forwarded_For="192.0.2.7")
        return status, headers["X-Note"]

    equal(ask(port, "GET sys/seal-status")[0], 400, "around the proxy")
    equal(through("GET sys/seal-status"), (200, "a; b"), "through the proxy")
    equal(through("GET sys/metrics"), (403, "refused"), "metrics at another listener")
    equal(through("PUT secret/a", {"k": "v" * 200}), (413, "refused"), "max_request_size")
    check("192.0.2.7" in (machine.folder / "logs/audit.log").read_text(), "the audit log has the client's address")


def defaults(port: int, token: str) -> None:
    ask(port, "POST sys/auth/userpass", {"type": "userpass"}, X_Vault_Token=token)
    ask(port, "POST auth/userpass/users/ann", {"password": "right"}, X_Vault_Token=token)
    equal(ask(port, "POST auth/userpass/login/ann", {"password": "right"})[1]["auth"]["lease_duration"], 7200, "a login's lifetime")
    made = ask(port, "POST auth/token/create", {"policies": ["default"], "ttl": "9h"}, X_Vault_Token=token)[1]
    equal(made["auth"]["lease_duration"], 7200, "a token's lifetime")
    ask(port, "POST auth/userpass/login/ann", {"password": "wrong"})
    equal(ask(port, "POST auth/userpass/login/ann", {"password": "right"})[0], 403, "a login after one wrong password")


class Script:
    """The commands of a setup script, with the root token of a server that it has initialised."""

    def __init__(self, machine: Machine, port: int) -> None:
        made = ask(port, "PUT sys/init", {"secret_shares": 1, "secret_threshold": 1})[1]
        self.machine, self.variables = machine, {"VAULT_ADDR": f"http://127.0.0.1:{port}", "VAULT_TOKEN": made["root_token"]}
        self.run(f"operator unseal -non-interactive {made['keys'][0]}")

    def run(self, line: str, code: int = 0) -> str:
        return self.machine.run(f"vault {line}", code, **self.variables)


def in_memory(machine: Machine) -> None:
    port = free_port()
    (machine.folder / "config/a.hcl").write_text(f'backend "inmem" {{}}\nlistener "tcp" {{ address = "127.0.0.1:{port}" tls_disable = 1 }}')
    check("loses all data" in machine.run("vault operator diagnose -config=config"), "the check warns")
    line = "vault server -config=config -tls-skip-verify -non-interactive"
    with machine.server(line, "Vault server started!", CONCLAVE_AUDIT_EXTRA_DIRS=f"{machine.folder}/logs") as process:
        script = Script(machine, port)
        for part in (commands, previews, loggers, auditing):
            part(script)
        stop(process, signal.SIGTERM)
    equal(machine.leftovers(), [], "what is left")


def commands(script: Script) -> None:
    for line in ("secrets enable kv", "kv put kv/a k=v", "kv enable-versioning kv/", "secrets enable -plugin-name=transit plugin"):
        script.run(line)
    check('"version": 1' in script.run("read -format=json kv/data/a"), "the secret has a version")
    key = bytes(range(32))
    script.run(f"transit import transit/keys/own {base64.b64encode(key).decode()} type=hmac")
    signed = base64.b64encode(hmac.digest(key, b"a", "sha256")).decode()
    equal(script.run("write -field=hmac transit/hmac/own input=YQ=="), f"vault:v1:{signed}", "the imported key")
    equal([node["active_node"] for node in json.loads(script.run("operator members -format=json"))["Nodes"]], [True], "the members")
    check(script.machine.run("conclave version").split()[1][1:] in script.run("version-history"), "the version history")
    check("postgresql-database-plugin" in script.run("plugin list database"), "the catalog")
    equal(script.run("plugin info -field=builtin auth approle"), "true", "a login method")
    equal(script.run("write -field=token sys/decode-token encoded_token=Qk9SAA otp=1a3b"), "s.ab", "a decoded token")
    token = script.run("token create -policy=default -ttl=1h -explicit-max-ttl=2h -field=token")
    check("renewed for less" in script.run(f"token renew -fail-if-not-fulfilled -increment=3h {token}", 1), "a capped renewal")
    check("namespaces are not supported" in script.run("kv put -namespace=team kv/a k=other", 1), "another namespace")


def previews(script: Script) -> None:
    line = script.run("kv patch -output-curl-string kv/a k=it's$HOME")
    check(script.variables["VAULT_TOKEN"] not in line, "the token is not printed")
    equal(script.run("kv get -field=k kv/a"), "v", "the secret before the line is run")
    variables = {**script.variables, "PATH": f"{script.machine.folder}:{os.environ['PATH']}"}
    subprocess.run(["sh", "-c", line], env=variables, check=True, capture_output=True, timeout=60)
    equal(script.run("kv get -field=k kv/a"), "it's$HOME", "and after")
    for line, path, capabilities in [("kv get -field=k kv/a", "kv/data/a", ["read"]), ("secrets disable kv", "sys/mounts/kv", ["delete"]),
                                     ("operator seal", "sys/seal", ["create", "update", "sudo"])]:
        equal(script.run(f"{line} -output-policy"), f'path "{path}" {{\n  capabilities = {json.dumps(capabilities)}\n}}\n', line)
    check("more than a request" in script.run("logout -output-policy", 1), "a command that changes this machine")


def loggers(script: Script) -> None:
    # Each change is logged as a warning of `system`, before it holds.
    for line, level, lines in [("write sys/loggers/system level=error", "error", 1), ("write sys/loggers/http level=debug", "error", 1),
                               ("write sys/loggers level=debug", "debug", 1), ("delete sys/loggers", "info", 2)]:
        script.run(line)
        equal((script.run("read -field=system sys/loggers"), script.machine.log.read_text().count("sets the log's level")), (level, lines), line)
    check("the loggers are" in script.run("write sys/loggers/hyper level=trace", 2), "a library's log")
    check("level must be" in script.run("write sys/loggers level=off", 2), "no log at all")


def auditing(script: Script) -> None:
    logs, vaults = script.machine.folder / "logs", '{"type":"request","request":{"id":"1"}}\n'
    logs.mkdir()
    (logs / "audit.log").write_text(vaults)
    check("audit_extra_dirs" in script.run(f"audit enable file file_path={logs}/../config/b.hcl", 2), "another folder")
    check("has no effect" in script.run(f"audit enable -local file file_path={logs}/audit.log hmac_accessor=false"), "an idle option")
    equal([path.read_text() for path in logs.glob("before-*")], [vaults], "Vault's own records")
    script.run("kv get kv/a")
    check("kv/data/a" in script.run("audit query -format=json kv/a"), "the file is searched")
    for line in ("audit disable file", "audit enable -path=out file file_path=stdout", "kv put kv/b k=canary"):
        script.run(line)
    records = "".join(line for line in script.machine.log.read_text().splitlines(keepends=True) if '"chain":' in line)
    check("kv/data/b" in records and "canary" not in records, records)
    (logs / "out").write_text(records)
    for name in ("audit.log", "out"):
        script.run(f"audit verify logs/{name}")


def mistakes(machine: Machine) -> None:
    check("data_dir is not set" in machine.run("conclave server -config=config", 1), "an empty folder")
    (machine.folder / "config/a.hcl").write_text('storage "file" {\n  path = "data"\n}\n')
    for name in ("vault.db", "core/_keyring"):
        found = machine.folder / "data" / name
        found.parent.mkdir()
        found.touch()
        before = sorted(machine.folder.rglob("*"))
        for line, code in [("conclave server -config config", 1), ("bao server --config config", 1),
                           ("conclave server --config config", 2), ("vault server -check -config=config", 2)]:
            check("conclave import" in machine.run(line, code), f"{line}, on Vault's data")
        equal(sorted(machine.folder.rglob("*")), before, "the files after the refusals")
        found.unlink()
    check(re.match(r"Vault v[\d.]+ \(Conclave v", machine.run("vault version")), "vault version")
    check(machine.run("bao -version").startswith("OpenBao v"), "bao -version")
    check(machine.run("conclave version").startswith("Conclave v"), "conclave version")


def main() -> None:
    for part in (development, configuration, in_memory, mistakes):
        with tempfile.TemporaryDirectory() as folder:
            part(Machine(folder))


if __name__ == "__main__":
    main()
