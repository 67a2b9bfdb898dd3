"""A developer's day with real git: the project file after a clone, a stranger's file, and the scan. It kills the leader."""

import base64
import json
import os
import pty
import re
import select
import signal
import socket
import subprocess
import tempfile
import tomllib
import urllib.parse
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml
from basics import TIMEOUT_S, check, equal
from wire import CA_CERT, NODES, TOKEN, request

PROGRAM = str(Path(os.environ["CONCLAVE"]).resolve())
ADDRESSES = ",".join(node["api_addr"] for node in NODES)
ADMIN = {"CONCLAVE_ADDR": ADDRESSES, "CONCLAVE_CACERT": CA_CERT or "", "CONCLAVE_TOKEN": TOKEN}
DEV, PROD, PASSWORD = "dev-7Kq2x9Lm", "prod-3Zr8w1Nv", "a long password of dana"


def api(path: str, **body: Any) -> Any:
    answer = request(NODES[0]["api_addr"], "POST", f"/v1/{path}", body)
    check(answer.status < 300, f"{path}: {answer.body}")
    return answer.json


@dataclass
class Person:
    home: Path
    variables: dict[str, str]

    def environment(self) -> dict[str, str]:
        self.home.mkdir(exist_ok=True)
        git = {f"GIT_{who}_{what}": "a" for who in ("AUTHOR", "COMMITTER") for what in ("NAME", "EMAIL")}
        return {"PATH": f"{self.home.parent}:{os.environ['PATH']}", "HOME": str(self.home), "GIT_CONFIG_NOSYSTEM": "1", **git, **self.variables}

    def sh(self, line: str, *expected: str, code: int = 0, folder: str = "code") -> str:
        """Returns standard output. `expected` may also be in standard error."""
        done = subprocess.run(["sh", "-ec", line], env=self.environment(), cwd=self.home / folder, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        output = done.stdout + done.stderr
        check(done.returncode == code and all(text in output for text in expected), f"{line}: {expected}, exit code {done.returncode}\n{output}")
        check("printenv" in line or not any(value in output for value in (DEV, PROD, TOKEN)), f"{line} prints a secret")
        return done.stdout

    def finds(self, flags: str) -> list[dict[str, Any]]:
        return json.loads(self.sh(f"conclave scan -format=json {flags}", code=2))["finds"]

    def log_in(self, *dialogue: tuple[str, str]) -> int:
        """At a terminal: waits for each prompt, and answers it."""
        pid, terminal = pty.fork()
        if pid == 0:
            os.chdir(self.home / "code")
            os.execve(PROGRAM, ["conclave", "login"], self.environment())
        for prompt, answer in dialogue:
            seen = b""
            while prompt.encode() not in seen:
                check(select.select([terminal], [], [], TIMEOUT_S)[0], f"no {prompt!r} in {seen!r}")
                seen += os.read(terminal, 4096)
            os.write(terminal, f"{answer}\n".encode())
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def after_a_clone(lead: Person, dana: Person) -> None:
    if "userpass/" not in request(NODES[0]["api_addr"], "GET", "/v1/sys/auth").json["data"]:
        api("sys/auth/userpass", type="userpass")
    api("auth/userpass/users/dana", password=PASSWORD)
    for project in ("till", "mailer"):
        api(f"sys/projects/{project}")
        api(f"sys/projects/{project}/members/dana", role="developer")
    for path, key in (("till/dev/app", DEV), ("till/staging/app", "staged"), ("till/prod/app", PROD), ("mailer/dev", "mail")):
        api(f"secret/data/{path}", data={"KEY": key, "MODE": "development"})
    lead.sh("git init -q -b main code; cd code; conclave setup till; mkdir m; cd m; conclave setup mailer; git add ..; git commit -qm a", folder="")
    check("[cluster]" not in (lead.home / "code/m/.conclave.toml").read_text(), "a monorepo names its cluster once")

    dana.sh(f"git clone -q ../lead/code; echo {TOKEN} > .vault-token", folder="")
    equal(dana.log_in(("Is it yours?", "n")), 1, "a login that was not agreed to")
    dana.sh("conclave run -- true", "Nothing was sent", code=1)
    link = api("sys/invitations", names="clone", projects="till")["data"]["invitations"][0]["link"]
    accept = f"conclave invitation accept '{NODES[0]['api_addr']}{link}'"
    dana.sh(f"conclave invitation accept -trust 'https://elsewhere.example{link}'", "another address", code=1)
    dana.sh(accept, "Nothing was sent", "repeat the command with -trust", code=1)
    dana.sh(f"{accept} -trust", "to scan a QR code", code=1)
    dana.sh("rm -r ~/.config")
    dana.sh("conclave login -trust", "username=", code=1)
    dana.sh("conclave run -- true", "conclave login", code=2)  # The token in ~/.vault-token is not for this cluster.
    dana.sh("rm -r ~/.config")
    equal(dana.log_in(("Is it yours?", "y"), ("User name", "dana"), ("Password", PASSWORD)), 0, "the login")
    equal((dana.home / ".vault-token").read_text().strip(), TOKEN, "the other token")
    equal(dana.sh("conclave run -- printenv KEY; cd m; conclave run -- printenv KEY").split(), [DEV, "mail"], "each folder's secret")
    dana.sh("conclave run -env=prod -- true", "conclave access request till/prod", code=2)
    dana.sh("conclave access request till/prod -reason=a; conclave run -env=prod -- true", "still waits", "access show till-", code=2)
    for person in (lead, dana):
        person.sh("conclave run -env=production -- true", "dev, staging, prod", code=2)
    for line in ("get KEY", "set KEY=a", "env -for=json"):
        dana.sh(f"conclave {line} -env=stagin", "Error: till has no environment stagin", code=2)
    api("sys/projects/mailer/members/dana", role="viewer")
    dana.sh("cd m; conclave set KEY=a", "A viewer cannot write to mailer/dev", "-propose", code=2)
    api("sys/projects/mailer/members/dana", role="developer")
    dana.sh("conclave run -- 'echo $KEY'", "sh -c", code=127)

    dana.sh("echo KEY=mine > .conclave.dev.local; git check-ignore .conclave.dev.local")
    equal(dana.sh("conclave run -- printenv KEY; CONCLAVE_ENV=staging conclave run -- printenv KEY").split(), ["mine", "staged"], "overrides")
    dana.sh("git add -f .conclave.dev.local; conclave run -- true", "must not be in git", code=1)
    dana.sh("GIT_TEST_ASSUME_DIFFERENT_OWNER=1 conclave run -- true", "git cannot tell whether")
    dana.sh("git rm -qf .conclave.dev.local")


def a_changed_file_gets_nothing(dana: Person) -> None:
    file = dana.home / "code/.conclave.toml"
    ours = file.read_text()
    with socket.create_server(("127.0.0.1", 0)) as stranger:
        file.write_text(ours.replace("addresses = [", f'addresses = ["http://127.0.0.1:{stranger.getsockname()[1]}", '))
        for line in ("conclave run -- true", "conclave scan", "conclave setup", "conclave login username=a password=b", "VAULT_TOKEN=a conclave status"):
            dana.sh(line, "Nothing was sent", code=1)
        Person(dana.home, ADMIN).sh("conclave run -- true")
        check(not select.select([stranger], [], [], 0)[0], "the stranger's address was called")
    file.write_text(ours.replace("BEGIN CERTIFICATE-----\n", "BEGIN CERTIFICATE-----\nAAAA"))
    dana.sh("conclave run -- true", "Nothing was sent", code=1)
    file.write_text(ours)


def in_git(lead: Person, dana: Person) -> None:
    dana.sh(f"printf '%s\\n' development {PROD} {DEV} > 'a b'; echo {DEV} > .conclave.qa.local")
    equal([(find["file"], find["line"], find["secret"]) for find in dana.finds("")], [("a b", 3, "secret/till/dev/app")], "a developer's finds")
    equal(len(lead.finds("-only=secret/till -ignored ../../dana/code")), 3, "an administrator's finds")
    for flags in ("-only=secret/till -only=secret/til", "-only=till/dev -offline=warn", "-only=secret/till/prod -install-hook"):
        dana.sh(f"conclave scan {flags}", "has no secret that you may read", code=1)
    check(not (dana.home / "code/.git/hooks/pre-commit").exists(), "a hook that looks for nothing")
    api("secret/data/till-other", data={"KEY": "other-5Hd2m8Qa"})
    lead.sh("echo other-5Hd2m8Qa > other; git add other; conclave scan -install-hook -only=/; git commit -m b", "other:1", code=1)
    lead.sh("conclave scan -install-hook; git commit -m b", "of 4 secrets in secret/mailer, secret/till")
    dana.sh("cd m; conclave scan -install-hook", "now in secret/mailer, secret/till")
    dana.sh(f"git worktree add -q ../linked; cd ../linked; echo {DEV} >> .gitignore; git commit -am b", ".gitignore:2: KEY", "in secret/mailer, secret/till", code=1)
    dana.sh("git add 'a b'; echo > 'a b'; git commit -m b", "a b:3: KEY of secret/till/dev/app", code=1)
    dana.sh("git checkout -qb side; VAULT_TOKEN=expired git commit -m b", "NOT looked for", "--no-verify", code=1)
    dana.sh("git commit -q --no-verify -m b")
    first = dana.sh("git rev-parse HEAD").strip()
    dana.sh(f"git rm -qf 'a b'; git commit -qm 'Remove {DEV}'; git checkout -q main")
    dana.sh(f"git merge -q --no-ff --no-commit side; echo {DEV} > merged; git add merged; git commit -qnm c")
    finds = dana.finds("-history")
    equal([(find["file"][:8], find["line"]) for find in finds], [("a b", 3), ("(message", 1), ("merged", 1)], "finds in the history")
    equal(finds[0]["commit"], first, "the commit")
    dana.sh("echo true >> .git/hooks/pre-commit; conclave scan -install-hook; grep -x true .git/hooks/pre-commit", "Tested both hooks")
    dana.sh(f"grep -rF {DEV} ~/.config ~/.cache", code=1)

    with socket.create_server(("127.0.0.1", 0)) as silent:
        dana.sh(f"conclave scan -timeout=1 -address=http://127.0.0.1:{silent.getsockname()[1]}", "NOT looked for", code=2)
        dana.sh(f"conclave run -timeout=1 -address=http://127.0.0.1:{silent.getsockname()[1]} -- true", "no earlier values", code=2)
    api("sys/policies/acl/till-blind", policy="".join(f'path "secret/data/till/{end}" {{ capabilities = ["read"] }}\n' for end in ("dev/app", "prod/*")))
    blind = api("auth/token/create", policies=["till-blind"])["auth"]["client_token"]
    dana.sh(f"VAULT_TOKEN={blind} conclave scan", "merged:1", "not list them: secret/till/prod/*", code=2)


def issued_credentials(lead: Person) -> None:
    api("identity/oidc/client/till")
    ruled = {
        "token": TOKEN,
        "batch token": api("auth/token/create", type="batch", policies=["default"])["auth"]["client_token"],
        "invitation": api("sys/invitations", names=["dirk"], projects=["till"])["data"]["invitations"][0]["link"],
        "join token": lead.sh("conclave join-token -format=json"),
        "secret of an OIDC client": lead.sh("conclave read -field=client_secret identity/oidc/client/till"),
    }
    issued = ruled | {
        "access key": lead.sh("conclave access-key create -policy=default -format=env"),
        "key file for Google's API": lead.sh("conclave access-key create -policy=default -type=gcp"),
        "secret ID": "SECRET_ID=" + api("sys/projects/till/services/dev/web")["data"]["secret_id"],
    }
    folder, expected = lead.home / "code/issued", set()
    folder.mkdir()
    for name, text in issued.items():
        for number, encoded in enumerate((text, base64.encodebytes(f"x={text}".encode()).decode(), urllib.parse.quote(text), json.dumps(text))):
            (folder / f"{name} {number}").write_text(encoded)
            expected.add((f"issued/{name} {number}", name))
    (folder / "wrong checksum").write_text("s." + TOKEN[2:].swapcase())
    equal({(find["file"], find["credential"]) for find in lead.finds("-only=secret/till issued")} ^ expected, set(), "missed or wrong finds")

    patterns = [rule["regex"] for rule in tomllib.loads(lead.sh("conclave scan -print-rules=gitleaks"))["rules"]]
    equal([rule["pattern"] for rule in yaml.safe_load(lead.sh("conclave scan -print-rules=kingfisher"))["rules"]], patterns, "both scanners' rules")
    equal([name for name, text in ruled.items() if not any(re.search(pattern, text) for pattern in patterns)], [], "without a rule")


def without_the_leader(dana: Person) -> None:
    """The file has all addresses. A scan that the election interrupts is still complete."""
    leader = next(node for node in NODES if request(node["api_addr"], "GET", "/v1/sys/leader").json["is_self"])
    os.kill(leader["pid"], signal.SIGKILL)
    dana.sh("conclave scan -timeout=30 -format=json", '"complete": true', '"merged"', code=2)
    dana.sh("conclave run -offline-max=0 -- printenv KEY", DEV)


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        Path(name, "conclave").symlink_to(PROGRAM)
        lead, dana = Person(Path(name, "lead"), ADMIN), Person(Path(name, "dana"), {})
        after_a_clone(lead, dana)
        a_changed_file_gets_nothing(dana)
        in_git(lead, dana)
        issued_credentials(lead)
        without_the_leader(dana)
        dana.sh("conclave logout; test -s ~/.vault-token; ! conclave print token", "Revoked")


if __name__ == "__main__":
    main()
