"""Which keys `conclave run` and `conclave env` pass on, keys as files, masks against real encoders, and waiting for a proxy."""

import json
import os
import pty
import random
import signal
import subprocess
import sys
import tempfile
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from basics import TIMEOUT_S, check, equal, eventually
from run_flags import PEM, read_until
from team_dev import ADMIN, PROGRAM, Person, api
from wire import NODES, TOKEN, request

# Each program prints one line for each value and encoder, with the encoded value between < and >.
PYTHON = """
import base64, html, json, os, shlex, urllib.parse as url, xml.sax.saxutils as xml
for value in (os.environ[name] for name in os.environ if name.startswith("SECRET_")):
    for text in (value, json.dumps(value), json.dumps(json.dumps(value)), repr(value), ascii(value), repr(value.encode())[1:], url.quote(value),
                 url.quote_plus(value), url.quote(url.quote(value, safe="")), html.escape(value), xml.quoteattr(value), shlex.quote(value),
                 value.encode("ascii", "xmlcharrefreplace").decode(), base64.b64encode(value.encode()).decode(),
                 url.quote(base64.b64encode(value.encode())), base64.urlsafe_b64encode(value.encode()).decode()):
        print("<", text, ">")
"""
NODE = """
for (const [name, value] of Object.entries(process.env).filter(([name]) => name.startsWith("SECRET_")))
  for (const text of [JSON.stringify(value), util.inspect(value), encodeURI(value), encodeURIComponent(value), escape(value),
                      querystring.escape(value), new URLSearchParams({"": value}).toString(), Buffer.from(value).toString("base64url")])
    console.log("<", text, ">");
"""
BASH = 'for name in ${!SECRET_@}; do printf "< %q >\\n< %s >\\n" "${!name}" "${!name@Q}"; done'
PYTEST = """
import os
def test_text(): assert os.environ["STRIPE_KEY"] == "other"
def test_list(): assert [os.environ["STRIPE_KEY"], 1] == [os.environ["STRIPE_KEY"][:20], 2]
def test_environment(): assert "ABSENT" in os.environ["DB_URL"]
"""
STRIPE_KEY = "sk_live_51Hq7Kx9LmZr8w1Nv3bVn8KpRs2YhGd5Jm6UeT4c"
DB_URL = "postgres://app:Wd4Tz9Qb7Xc2Lk@db.example.com/shop"


def store(**keys: str) -> None:
    api("secret/data/picks/dev/app", data=keys)


def flags_choose_the_keys(lead: Person) -> None:
    store(A="1", PUBLIC_B="2", PUBLIC_C="$x", NODE_OPTIONS="--require=/nowhere", PATH="/nowhere")
    show = "sh -c 'echo $A-$PUBLIC_B-$PUBLIC_C-$NODE_OPTIONS'"
    (lead.home / "code/example").write_text("NODE_OPTIONS=\nMISSING=\n")
    for flags, expected in (
        ("-only=A,PUBLIC_B", "1-2--"),
        ("'-only=PUBLIC_*' -except=PUBLIC_B", "--$x-"),
        ("-allow=NODE_OPTIONS -except=A", "-2-$x---require=/nowhere"),
        ("-only=NODE_OPTIONS", "-----require=/nowhere"),
        ("-env-file=example -except=MISSING", "-----require=/nowhere"),
    ):
        equal(lead.sh(f"conclave run {flags} -- {show}"), f"{expected}\n", f"run {flags}")
    equal(lead.sh(f"conclave run -- {show}", "left out NODE_OPTIONS, PATH", "-allow=NODE_OPTIONS,PATH"), "1-2-$x-\n", "run without flags")

    lead.sh("conclave env -for=dotenv", "PUBLIC_C", "-except", code=2)
    equal(lead.sh("conclave env -for=dotenv -except=PUBLIC_C", "left out NODE_OPTIONS"), "A='1'\nPUBLIC_B='2'\n", "a file for dotenv")
    equal(len(json.loads(lead.sh("conclave env -for=json"))), 5, "the keys in JSON")
    for command in ("run {} -- true", "env -for=shell {}"):
        lead.sh(f"conclave {command.format('-only=A,TYPO')}", "no key TYPO", code=2)
        lead.sh(f"conclave {command.format('-except=TYPO')}", "no key TYPO")
        lead.sh(f"conclave {command.format('-only=')}", "empty", code=1)

    store(A="a\rb")
    lead.sh("conclave env -for=dotenv", "carriage return", code=2)


def files_end_with_the_run(lead: Person) -> None:
    large = "a\0" * 100_000
    store(PEM=PEM, **{"store.p12": large})
    runtime = Path(lead.variables["XDG_RUNTIME_DIR"])
    runtime.mkdir()
    script = 'stat -c %a "$PEM" "${PEM%/*}"; wc -c < "$STORE"; cat "$PEM"; exit 3'
    equal(lead.sh(f"conclave run -file=PEM -file=STORE=store.p12 -- sh -c '{script}'", code=3), f"600\n700\n{len(large)}\n{PEM}", "the files")
    check("MC4C" not in lead.sh("conclave run -mask -file=PEM -- sh -c 'cat $PEM'"), "a file's content is not masked")
    lead.sh("conclave run -file=TYPO -- true", "no key TYPO", code=2)
    lead.sh("conclave run -file=../PEM -- true", "only letters", code=1)
    for flag in ("-file=PEM", "-file=PEM -watch"):
        lead.sh(f"conclave run {flag} -- no-such-program", code=127)
        lead.sh(f"conclave run {flag} -- ./example", code=126)
    equal(list(runtime.iterdir()), [], "what is left")

    # A run that was killed with its guard has left this folder.
    (runtime / "conclave-run-old").mkdir()
    (runtime / "conclave-run-old/.lock").touch()
    line = ["conclave", "run", "-watch", "-file=PEM", "--", "sh", "-c", 'cat "$PEM"; echo .; sleep 1000; true']
    process = subprocess.Popen(line, env=lead.environment(), cwd=lead.home / "code", stdout=subprocess.PIPE, start_new_session=True)
    assert process.stdout
    read_until(process.stdout.fileno(), b".\n")
    lead.sh("conclave run -file=PEM -- true")
    equal([file.name for file in runtime.glob("*/PEM")], ["PEM"], "the files while one run is left")
    store(PEM="new")
    equal(read_until(process.stdout.fileno(), b".\n"), b"new.\n", "the file after a change")
    # The output ends only when the command and its child have.
    process.kill()
    process.communicate(timeout=TIMEOUT_S)
    eventually(lambda: not list(runtime.iterdir()), "the files outlive a run that was killed")


def at_a_terminal_the_command_ends_with_the_run(lead: Person) -> None:
    # The shell stays as the terminal's leader, so no hang-up ends the command. `cat` ends when all writers have.
    pid, terminal = pty.fork()
    if pid == 0:
        os.chdir(lead.home / "code")
        script = "conclave run -watch -- sh -c 'echo run $PPID.; sleep 1000; true' | cat; echo ended"
        os.execve("/bin/sh", ["sh", "-c", script], lead.environment())
    read_until(terminal, b"run ")
    run = int(read_until(terminal, b".")[:-1])
    eventually(lambda: len("".join(file.read_text() for file in Path(f"/proc/{run}/task").glob("*/children")).split()) == 2, "there is no guard")
    os.kill(run, signal.SIGKILL)
    read_until(terminal, b"ended")
    os.waitpid(pid, 0)


def real_encoders_are_masked(lead: Person) -> None:
    draw = random.Random(1)
    # Signs stand so close together that no run of letters would be long enough by itself.
    signs = "\"'`\\/+=&<>%$#@!?*(){}[]|;:,.~^ éß€😀"
    secrets = {f"SECRET_{number}": "K" + "".join(draw.choice(signs) + "".join(draw.choices("ghjkmpqsvwyzGHJ4789", k=2)) for _ in range(5)) for number in range(100)}
    store(**secrets, SECRET_AWS="wJalrXUtnFEMI/K7MDENG+bPxRfiCYzQ9mW2kLs8")
    for program, flag, script in ((sys.executable, "-c", PYTHON), ("node", "-e", NODE), ("bash", "-c", BASH)):
        (lead.home / "code/script").write_text(script)
        lines = lead.sh(f'LC_ALL=C conclave run -mask -- {program} {flag} "$(cat script)"').splitlines()
        check(len(lines) > len(secrets), f"{program} has printed {lines}")
        equal([line for line in lines if line.strip("<> \"'`\\$=") != "***"], [], f"readable output of {program}")


def fragments_and_the_token_are_masked(lead: Person) -> None:
    harmless = {"APP_URL": "http://localhost:3000", "IMAGE": "ghcr.io/acme/shop-api"}
    key_file = json.dumps({"type": "service_account", "private_key": PEM, "scopes": ["a"]}, indent=2)
    store(STRIPE_KEY=STRIPE_KEY, DB_URL=DB_URL, GCP_KEY=key_file, **harmless)
    (lead.home / "code/test_keys.py").write_text(PYTEST)
    for flags in ("", "-vv --color=yes"):
        output = lead.sh(f"conclave run -mask -- {sys.executable} -m pytest -p no:cacheprovider {flags} test_keys.py", "3 failed", code=1)
        fragments = [secret[at : at + 8] for secret in (STRIPE_KEY, "Wd4Tz9Qb7Xc2Lk") for at in range(len(secret) - 7)]
        equal([fragment for fragment in fragments if fragment in output], [], f"fragments in {output}")

    equal(lead.sh("conclave run -mask -- sh -c 'echo $APP_URL $IMAGE'", "ordinary: APP_URL, IMAGE"), " ".join(harmless.values()) + "\n", "harmless values")
    (lead.home / "code/.env").write_text(f"STRIPE_KEY={STRIPE_KEY}\n")
    equal(lead.sh("conclave run -mask -env-file=.env -- sh -c 'echo $STRIPE_KEY'"), "***\n", "a secret that the file has too")
    (lead.home / ".vault-token").write_text(TOKEN)
    lead.sh("unset CONCLAVE_TOKEN; conclave run -mask -- conclave token lookup", "***")

    said = lead.sh("GITHUB_ACTIONS=true conclave env -for=github 2>&1 >/dev/null", "log: DB_URL, GCP_KEY, STRIPE_KEY")
    masks = {line.removeprefix("::add-mask::") for line in said.splitlines() if line.startswith("::add-mask::")}
    equal(masks, {STRIPE_KEY, "Wd4Tz9Qb7Xc2Lk", *PEM.splitlines()[1:3]}, "the masks for GitHub")


class Proxy(BaseHTTPRequestHandler):
    """Answers with the statuses in `REFUSALS`, and then passes the requests on. It knows no turns, as Vault does not."""

    def respond(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, headers, text = 404, {}, b'{"errors":[]}'
        if self.path != "/v1/sys/health" and REFUSALS:
            SEEN.append((time.monotonic(), self.headers["X-Conclave-Idempotency-Key"]))
            status, headers, text = *REFUSALS.pop(0), b"<html></html>"
        elif self.path != "/v1/sys/restarts" and "subscribe" not in self.path:
            answer = request(NODES[0]["api_addr"], self.command, self.path, json.loads(body) if body else None, token=self.headers["X-Vault-Token"])
            status, text = answer.status, answer.body
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(len(text))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_POST = do_PUT = respond

    def log_message(self, *_: object) -> None:
        pass


REFUSALS: list[tuple[int, dict[str, str]]] = []
SEEN: list[tuple[float, str]] = []


def clients_wait_for_a_proxy(client: Person) -> None:
    store(A="1")
    REFUSALS[:] = [(429, {"Retry-After": "1"}), (503, {})]
    equal(client.sh("conclave run -project=picks -- printenv A"), "1\n", "a run behind a busy proxy")
    check(SEEN[1][0] - SEEN[0][0] >= 1, "Retry-After is not waited for")

    # These are more than the rounds that other failures get.
    SEEN.clear()
    REFUSALS[:] = [(503, {})] * 6
    client.sh("conclave write secret/config max_versions=20")
    check(len({key for _, key in SEEN}) == 1 and SEEN[0][1], "the repeats of a write do not have one key")

    for refusal, advice in (((429, {"Retry-After": "3600"}), "limits the rate"), ((413, {}), "too large")):
        REFUSALS[:] = [refusal] * 2
        client.sh("conclave read secret/config", advice, code=2)
        equal(len(REFUSALS), 1, f"refusals that are left after {refusal}")
    REFUSALS[:] = [(503, {})] * 100
    client.sh("conclave read -timeout=1 secret/config", "503", code=2)
    REFUSALS.clear()


def without_turns_restarts_are_spread(client: Person) -> None:
    # The proxy passes no events on, so the replica reads again only because its values may not get old.
    service = api("sys/projects/picks/services/dev/web")["data"]
    variables = client.environment() | {"CONCLAVE_ROLE_ID": service["role_id"], "CONCLAVE_SECRET_ID": service["secret_id"]}
    line = ["conclave", "run", "-watch", "-offline-max=4s", "--", "sh", "-c", "echo started; exec sleep 1000"]
    with subprocess.Popen(line, env=variables, cwd=client.home, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        assert process.stdout
        try:
            read_until(process.stdout.fileno(), b"started\n")
            store(A="2")
            read_until(process.stdout.fileno(), b"gives no turns to replicas: restarting in ")
        finally:
            process.terminate()


def main() -> None:
    with tempfile.TemporaryDirectory() as name, ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        Path(name, "conclave").symlink_to(PROGRAM)
        lead = Person(Path(name, "lead"), ADMIN | {"XDG_RUNTIME_DIR": f"{name}/runtime"})
        lead.sh("mkdir code; cd code; conclave project create picks; conclave setup picks", folder="")
        for step in (flags_choose_the_keys, files_end_with_the_run, at_a_terminal_the_command_ends_with_the_run, real_encoders_are_masked, fragments_and_the_token_are_masked):
            step(lead)

        client = Person(Path(name, "client"), ADMIN | {"CONCLAVE_ADDR": f"http://127.0.0.1:{proxy.server_port}", "CONCLAVE_CACERT": ""})
        client.sh("mkdir code", folder="")
        clients_wait_for_a_proxy(client)
        without_turns_restarts_are_spread(client)


if __name__ == "__main__":
    main()
