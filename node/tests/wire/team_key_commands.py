"""`get`, `set`, `unset`, `keys`, `import` and personal overrides, as a team uses them. It pauses the nodes."""

import json
import os
import pty
import signal
import subprocess
import tempfile
from pathlib import Path

from basics import TIMEOUT_S, check, equal
from team_dev import ADMIN, PASSWORD, PROGRAM, Person, api
from wire import NODES


def with_token(person: Person, token: str) -> Person:
    return Person(person.home, ADMIN | {"CONCLAVE_TOKEN": token})


def values(lead: Person) -> None:
    lead.sh("mkdir code; conclave set A=1", "conclave setup PROJECT", code=1, folder="")
    lead.sh("conclave project create kiosk; conclave setup kiosk; conclave project show", "staging")
    lead.sh("conclave keys", "conclave import", code=2)
    lead.sh("conclave get -env=prdo A", "dev, staging, prod", code=2)
    lead.sh(r"conclave set A=@b=c EMPTY=; echo ' x ' | conclave set LINE; printf 'a\n${#A}\n' | conclave set TEXT")
    equal(lead.sh("for key in A EMPTY LINE TEXT; do conclave get $key; done"), "@b=c x a\n${#A}\n", "values as they were given")
    for line in ("set A", "set A canary", "set A=-", "set A=@.conclave.toml"):
        check("canary" not in lead.sh(f"conclave {line} 2>&1", code=1), f"{line} repeats a value")
    lead.sh("conclave unset A NONE", "no key NONE", code=2)
    equal(lead.sh("conclave unset A >&2; conclave key rollback A >&2; conclave get A"), "@b=c", "a key that was removed")
    lead.sh("conclave kv put secret/kiosk/dev/app A=1 2>&1 >/dev/null", "dropped EMPTY, LINE, TEXT")
    lead.sh("conclave kv put secret/kiosk/dev K=1", "conclave set -project=kiosk -env=dev")
    equal(lead.sh("for key in A B; do conclave kv put secret/no-kiosk/dev/app $key=1 2>&1 >/dev/null; done"), "", "warnings outside projects")

    lead.sh("conclave secrets enable -path=kiosk-transit transit; conclave write -f kiosk-transit/keys/k")
    lead.sh("conclave kv put -encrypt=kiosk-transit/k secret/kiosk/dev/sealed A=1; echo B=1 > b.env")
    for line in ("set -secret=sealed B=1", "keys -secret=sealed", "import b.env secret/kiosk/dev/sealed"):
        lead.sh(f"conclave {line}", "encrypted by the client", code=1)


def concurrent_writers(lead: Person) -> None:
    for secret in ("free", "cas"):
        api(f"secret/metadata/kiosk/staging/{secret}", cas_required=secret == "cas")
        lead.sh(f"for key in A B C D; do CONCLAVE_ENV=staging conclave set -secret={secret} $key=1 & done; wait")
        equal(lead.sh(f"conclave keys -env=staging -secret={secret}").split(), list("ABCD"), f"the keys of {secret}")


def several_secrets(lead: Person) -> None:
    lead.sh("conclave setup -secret=app kiosk")
    lead.sh("mkdir two; cd two; conclave set -secret=db A=2; conclave setup -secret=app -secret=db kiosk; conclave set A=3 NEW=4")
    equal(lead.sh("conclave get A; conclave get NEW; cd two; conclave get A; conclave run -- printenv A"), "1433\n", "where keys go")
    equal(lead.sh("cd two; conclave unset A >&2; conclave keys"), "NEW\n", "the keys after unset")


def approval(lead: Person) -> None:
    api("sys/auth/kiosk", type="userpass")
    api("auth/kiosk/users/kim", password=PASSWORD)
    lead.sh("conclave project member add -role=developer kiosk kiosk/kim; conclave set -env=prod A=1")
    kim = with_token(lead, api("auth/kiosk/login/kim", password=PASSWORD)["auth"]["client_token"])
    equal(kim.sh("conclave keys -env=prod"), "A\n", "names without values")
    kim.sh("conclave get -env=prod A", "conclave access request", code=2)
    kim.sh("conclave set -env=prod A=2", "-propose -reason=TEXT", code=2)
    kim.sh("conclave import -env=prod -propose -reason=new b.env", "Proposed as")
    for answer, code, result in ((b"\n", 1, b"Cancelled"), (b"unused\n", 0, b"Proposed as")):
        keyboard, terminal = pty.openpty()
        os.write(keyboard, answer)
        done = subprocess.run([PROGRAM, "unset", "-project=kiosk", "-env=prod", "A"], env=kim.environment(),
                              stdin=terminal, stdout=terminal, stderr=terminal, timeout=TIMEOUT_S, check=False)
        equal(done.returncode, code, "the exit code at a terminal")
        os.close(terminal)
        # Without the result, reading fails at the end of the output.
        seen = b""
        while result not in seen:
            seen += os.read(keyboard, 4096)
    equal(lead.sh("conclave get -env=prod A"), "1", "a value before its approval")


def services(lead: Person) -> None:
    added = api("sys/projects/kiosk/services/staging/ci", write=True)["data"]
    service = Person(lead.home, ADMIN | {"CONCLAVE_ROLE_ID": added["role_id"], "CONCLAVE_SECRET_ID": added["secret_id"]})
    service.sh("conclave set BUILD=1; cd ..; conclave set BUILD=2", "secret/kiosk/staging/app (new,")
    job = with_token(lead, api("auth/approle/login", role_id=added["role_id"], secret_id=added["secret_id"])["auth"]["client_token"])
    equal(job.sh("conclave get -project=kiosk BUILD", folder=""), "2", "a service's own environment")
    for line in ("run -- true", "set A=1"):
        job.sh(f"conclave {line}", "-env=staging", code=2)


def files(lead: Person) -> None:
    file = lead.home / "code/file"
    for number, (text, expected) in enumerate([
        ('{"A": "${#x}", "B": 1, "C": null}', {"A": "${#x}", "B": 1, "C": ""}),
        ("# c\n---\nA: 0123\nB: 1.10\nC: yes\nD:\nE: a=b", {"A": "0123", "B": "1.10", "C": "yes", "D": "", "E": "a=b"}),
        ("apiVersion: v1\nkind: Secret\nmetadata: {name: a}\ndata: {A: eA==}\nstringData: {B: y}", {"A": "x", "B": "y"}),
    ]):
        file.write_text(text)
        lead.sh(f"conclave import -force -secret=file{number} file")
        equal(json.loads(lead.sh(f"conclave kv get -format=json -field=data secret/kiosk/dev/file{number}")), expected, text)
    for text, advice in [
        ("A=ENC[canary]\nsops_mac=ENC[b]", "sops --decrypt"),
        ("A: ENC[canary]\nsops:\n  mac: ENC[b]", "sops --decrypt"),
        ("A:\n  B: canary", "must be flat"),
        ("A: 1\n---\nB: canary", "one YAML document"),
        ('["canary"]', "one object"),
        ("apiVersion: v1\nkind: SealedSecret", "kubectl get secret"),
        ("apiVersion: v1\nkind: Secret\ndata: {A: canary}", "stringData"),
    ]:
        file.write_text(text)
        check("canary" not in lead.sh("conclave import file 2>&1", advice, code=1), f"a value is repeated: {text}")
    file.write_text("PW=stored\nHOST=a\nLOGIN=u:${PW}\nURL=${LOGIN}@${HOST}\n")
    equal(lead.sh("conclave import -without-references file >&2; conclave get LOGIN"), "u:${PW}", "the file's text")
    lead.sh("conclave import -references file secret/kiosk/dev/app")


def overrides(lead: Person) -> None:
    equal(lead.sh("conclave run -- printenv URL; echo PW=mine > .conclave.dev.local"), "u:stored@a\n", "without overrides")
    try:
        for node in NODES:
            os.kill(node["pid"], signal.SIGSTOP)
        lead.sh("conclave run -- printenv URL", "u:mine@a", "Using the values of")
    finally:
        for node in NODES:
            os.kill(node["pid"], signal.SIGCONT)
    script = "printenv URL; test $HOST = b || { conclave set HOST=b PW=new >&2; exec sleep 20; }"
    equal(lead.sh(f"conclave run -with-token -watch -- sh -c '{script}'").split(), ["u:mine@a", "u:mine@b"], "overrides with -watch")


def literals(lead: Person) -> None:
    """The secret has references already."""
    for text in ("a$${#b}c", "echo ${#arr}", "${#HOST}"):
        equal(lead.sh(f"conclave set -force 'TEXT={text}' >&2; conclave get TEXT"), text, "a value without -references")
    lead.sh("conclave set 'TEXT=${#PW}'", "add -references", code=1)


def renames(lead: Person) -> None:
    lead.sh("conclave key rename PW PASS; conclave run -- true", "Only in your overrides: PW")
    lead.sh("conclave key rollback -dry-run PASS", "- PASS", "+ PW")
    lead.sh("conclave project preview create kiosk/pr; conclave unset -env=pr TEXT; conclave key rollback -env=pr TEXT", "+ TEXT")
    lead.sh("conclave project rename kiosk/dev own", "a client has encrypted it", code=2)
    lead.sh("conclave kv metadata delete -force secret/kiosk/dev/sealed")
    lead.sh("conclave project rename kiosk/dev own; conclave project rename kiosk/dev local", "Renamed kiosk/own to kiosk/local")
    advice = lead.sh("conclave setup; conclave run -- true 2>&1", "overrides for dev are not used")
    lead.sh(advice.split("To use them: ")[1].splitlines()[0] + "; conclave run -- true", "your own PW")
    lead.sh("conclave project rename kiosk stall; conclave project rename kiosk booth", "Renamed stall to booth", "not copies")
    lead.sh("conclave set TOKEN=q7Zr2mXv9Lp4Tk8w; conclave get TOKEN > leak")
    for former in ("kiosk", "booth/dev"):
        lead.sh(f"conclave scan -only=secret/{former} leak", "TOKEN", code=2)


def help_and_suggestions(lead: Person) -> None:
    check(lead.sh("conclave --help").split("\nCommands")[1].startswith(" for developers:"), "the first group")
    for typed, harmful in (("put", "kv put"), ("rm", "delete"), ("leavs", "leave"), ("destroy", "kv destroy"), ("kv destory", "destroy")):
        check(harmful not in lead.sh(f"conclave {typed} 2>&1", code=1), f"{typed} suggests {harmful}")


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        Path(name, "conclave").symlink_to(PROGRAM)
        lead = Person(Path(name, "lead"), ADMIN)
        for part in (values, concurrent_writers, several_secrets, approval, services, files, overrides, literals, renames, help_and_suggestions):
            part(lead)


if __name__ == "__main__":
    main()
