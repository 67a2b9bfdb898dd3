"""No answer means no: what scripts and people may do without `-yes`, what `-force` sends, and what promotions and new environments default to.

It restores a backup and enables a login method, so it needs its own cluster.
"""

import contextlib
import json
import os
import pty
import shlex
import subprocess
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any, ClassVar

from basics import TIMEOUT_S, check, equal
from team_calls import log_in, member, read, run, send, write
from wire import NODES, ROOT_TOKEN, TOKEN, environment

PROGRAM = os.environ["CONCLAVE"]
QUESTION = "[y/N]"
PROD = {"HOST": "prod.db", "SAME": "1"}
HARM = "The service api cannot start. To keep it: conclave project show shop"
REFUSAL = "this would do harm, so nothing is changed. To do it anyway, add -force (in other clients, the header X-Conclave-Force: true; in vault and bao, -header=X-Conclave-Force=true)."


def says(line: str, outcome: tuple[int, str], code: int, texts: tuple[str, ...]) -> str:
    check(outcome[0] == code and all(text in outcome[1] for text in texts), f"{line}: expected {code} and {texts}, got {outcome}")
    return outcome[1]


def script(line: str, *texts: str, code: int = 0, token: str = TOKEN, **variables: str) -> str:
    """Runs a command without a terminal. Returns its output, followed by its errors."""
    done = subprocess.run([PROGRAM, *shlex.split(line)], env=environment(NODES[0], token) | variables, stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    return says(line, (done.returncode, done.stdout + done.stderr), code, texts)


def typed(line: str, answer: str, *texts: str, token: str = TOKEN) -> str:
    """Runs a line of the shell at a terminal, at which a person types `answer`. Returns what the terminal shows."""
    child, terminal = pty.fork()
    if child == 0:
        os.execve("/bin/sh", ["sh", "-c", f"{PROGRAM} {line}"], environment(NODES[0], token))
    os.write(terminal, f"{answer}\n".encode())
    shown = b""
    with contextlib.suppress(OSError):
        while more := os.read(terminal, 4096):
            shown += more
    os.close(terminal)
    os.waitpid(child, 0)
    return says(line, (0, shown.decode()), 0, texts)


def a_promotion_only_adds_keys(maintainer: str) -> None:
    write("shop/prod/app", **PROD)
    write("shop/prod/db", PASSWORD="prod")
    write("shop/staging/app", HOST="staging.db", SAME="1", NEW="on")
    write("shop/staging/db", PASSWORD="staging")
    left_alone = ("shop/prod/app has already: HOST\n", "shop/prod/db has already: PASSWORD\n", "-overwrite")
    script("project promote shop/staging prod", "Changed 1 secret", *left_alone, token=maintainer)
    script("project promote -missing shop/staging prod", "nothing to change", *left_alone, token=maintainer)
    script("project promote -missing -keys=HOST shop/staging prod", "nothing to change", token=maintainer)
    for selection in ({}, {"changes": [{"action": "promote"}]}):
        answer = send("POST", "sys/projects/shop/changes", {"environment": "prod", "from": "staging", **selection}, maintainer)
        equal(answer["data"]["outcome"], "unchanged", f"a promotion by the API with {selection}")
    equal([read("shop/prod/app"), read("shop/prod/db")], [PROD | {"NEW": "on"}, {"PASSWORD": "prod"}], "production")


def overwriting_needs_an_answer(maintainer: str) -> None:
    overwrite = "project promote -overwrite shop/staging prod"
    for flags in ("", "-force"):
        script(f"{overwrite} {flags}", "~ HOST", "~ PASSWORD", "add -yes", code=1, token=maintainer)
    for rest in ("", "| tail", "2>&1 | tail", ">/dev/null 2>&1"):
        typed(f"{overwrite} {rest}", "n", "~ HOST", QUESTION, token=maintainer)
    for rest in ("</dev/null", "-non-interactive"):
        check(QUESTION not in typed(f"{overwrite} {rest}", "y", "add -yes", token=maintainer), f"{rest} asks")
    equal(read("shop/prod/app")["HOST"], "prod.db", "a value without consent")

    script("project promote -keys=HOST shop/staging prod", token=maintainer)
    equal([read("shop/prod/app")["HOST"], read("shop/prod/db")], ["staging.db", {"PASSWORD": "prod"}], "a named key")
    typed(f"{overwrite} | tail", "y", QUESTION, "Changed 1 secret", token=maintainer)
    equal(read("shop/prod/db"), {"PASSWORD": "staging"}, "a value after a yes")
    write("shop/prod/db", PASSWORD="prod")
    script(f"{overwrite} -yes", token=maintainer)
    equal(read("shop/prod/db"), {"PASSWORD": "staging"}, "a value after -yes")


def a_line_that_names_the_loss_is_consent() -> None:
    write("scratch/a", KEY="1")
    typed("kv destroy -versions=1 secret/scratch/a | tail", "n", QUESTION, "Cancelled")
    equal(read("scratch/a"), {"KEY": "1"}, "a secret after a no")
    run("secrets enable -path=spare kv-v2")
    run("project service add shop/dev old")
    for line in (
        "kv destroy -versions=1 secret/scratch/a",
        "kv metadata delete -recursive secret/scratch/",
        "trash purge secret/scratch/a",
        "secrets disable spare",
        "project service remove shop/dev old",
        "identity offboard shop-viewer",
    ):
        script(line, "Success")


def side_effects_need_an_answer(maintainer: str, developer: str, folder: Path) -> None:
    service = run("project service add shop/prod api")
    service = service.get("data", service)
    script("project service new-secret shop/prod api", "locks out", "add -yes", code=1, token=maintainer)
    script("project service new-secret -keep-old shop/prod api", token=maintainer)
    check(log_in(service), "the old secret is revoked without consent")
    script("project service new-secret -yes shop/prod api", token=maintainer)
    check(not log_in(service), "the old secret works after -yes")

    proposal = script("project propose shop/prod HOST=new.db -reason=move -field=id", token=developer)
    script(f"access approve {proposal}", "~ HOST", "add -yes", code=1, token=maintainer)
    script(f"access approve {proposal}", code=2, token=developer)
    equal(read("shop/prod/app")["HOST"], "staging.db", "a value before the approval")
    script(f"access approve -yes {proposal}", token=maintainer)
    equal(read("shop/prod/app")["HOST"], "new.db", "a value after the approval")

    script(f"operator snapshot save {folder}/backup")
    write("later", KEY="1")
    script(f"operator snapshot restore {folder}/backup")
    script("operator snapshot undo", "add -yes", code=1)
    equal(read("later"), 404, "a secret before the undo")
    script("operator snapshot undo -yes")
    equal(read("later"), {"KEY": "1"}, "a secret after the undo")

    stored = folder / ".vault-token"
    stored.write_text(send("POST", "auth/token/create", {"policies": ["root"], "ttl": "1h"}, ROOT_TOKEN)["auth"]["client_token"])
    script("logout", "root token", "add -yes", code=1, token="", HOME=str(folder))
    script("token lookup", token="", HOME=str(folder))
    script("logout -yes", "Revoked", token="", HOME=str(folder))


def only_test_names_are_open(viewer: str) -> None:
    def doubtful() -> list[Any]:
        return [one for one in send("GET", "sys/doctor")["data"]["findings"] if one["code"] == "doubtful-environment"]

    run("project update shop -add-environments=eu,qa,ci")
    run("project update shop -add-environments=demo -production=prod,eu")
    run("project preview create shop/pr-1")
    for name in ("eu", "qa", "demo", "pr-1"):
        write(f"shop/{name}/app", KEY="1")
    equal([read(f"shop/{name}/app", viewer) == 403 for name in ("eu", "qa", "demo", "pr-1")], [True, False, False, False], "closed environments")
    equal(doubtful(), [], "findings about a choice")

    run("project rename shop/qa main")
    run("project rename shop/ci us")
    equal([one["commands"] for one in doubtful()], [["conclave project update shop -production=main,us,prod,eu"]], "the remedy")
    run("project update shop -production=us,prod,eu")
    check("main of shop, whose present list is -production=us,prod,eu" in doubtful()[0]["problem"], "marking one confirms another")
    run("project update shop -production=us,prod,eu")
    equal((doubtful(), read("shop/main/app", viewer)), ([], {"KEY": "1"}), "a confirmed environment")


class Refuser(BaseHTTPRequestHandler):
    """Refuses each change as the guard does, unless it is forced."""

    code: ClassVar[str] = "force_required"
    accepted: ClassVar[list[str]] = []

    def answer(self, status: int, body: object) -> None:
        self.send_response(status)
        self.send_header("X-Conclave-Node", "n1")
        if status == 400:
            self.send_header("X-Conclave-Error", self.code)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def do_GET(self) -> None:
        self.answer(200, {"data": {"path": "secret/", "type": "kv", "options": {"version": "2"}}})

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers["X-Conclave-Force"] == "true":
            self.accepted.append(self.path)
            self.answer(200, {"data": {}})
        else:
            self.answer(400, {"errors": [f"{REFUSAL}\n{HARM}"]})

    do_PUT = do_PATCH = do_DELETE = do_POST

    def log_message(self, *_: Any) -> None:
        pass


def force_accepts_harms() -> None:
    with HTTPServer(("127.0.0.1", 0), Refuser) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        address = f"-address=http://127.0.0.1:{server.server_port}"

        def is_accepted(line: str, *texts: str) -> bool:
            Refuser.accepted.clear()
            done = subprocess.run([PROGRAM, address, *line.split()], env=environment(NODES[0], "unused"), stdin=subprocess.DEVNULL,
                                  capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
            check(all(text in done.stderr for text in texts), f"{line}: {done.stderr}")
            return bool(Refuser.accepted)

        for line in (
            "kv put secret/a K=1", "kv patch secret/a K=1", "kv delete secret/a", "kv mv secret/a secret/b", "kv cp -yes secret/a secret/b",
            "kv metadata put -max-versions=1 secret/a", "secrets move a b", "secrets disable a", "auth move a b", "auth disable -yes a",
            "policy delete -yes a", "delete a/b", "write a/b K=1", "write -f a/b K=1", "patch a/b K=1", "project preview remove a/b",
            "project share a/b secret/c", "project rename a b", "trash restore secret/a",
        ):
            check(not is_accepted(line, f"\n  {HARM}\nTo do it anyway, add -force\n"), f"{line} accepts a harm")
            check(is_accepted(f"{line} -force") and is_accepted(f"-force {line}"), f"{line} does not send -force")

        header = "-header=X-Conclave-Force=true"
        for line in ("write -f a/b", "write -force a/b", "-force write a/b", "patch -force a/b"):
            check(not is_accepted(line, f"add {header}\n") and is_accepted(f"{line} {header}"), f"{line}, which has no data")
        check(not is_accepted("-force lease revoke a/b", "needs -prefix"), "one lease is revoked as a prefix")

        Refuser.code = "last_administrator"
        check(not is_accepted("policy delete a", "last administrator", "add -yes"), "a script removes the last administrator")
        check(is_accepted("policy delete -yes a") and is_accepted("write -f -yes a/b"), "-yes does not remove the last administrator")
        server.shutdown()
    script("kv delete -force -output-curl-string secret/a", "X-Conclave-Force: true")


def main() -> None:
    run("project create shop")
    maintainer, developer, viewer = (member("shop", role) for role in ("maintainer", "developer", "viewer"))
    a_promotion_only_adds_keys(maintainer)
    overwriting_needs_an_answer(maintainer)
    only_test_names_are_open(viewer)
    a_line_that_names_the_loss_is_consent()
    with tempfile.TemporaryDirectory() as folder:
        side_effects_need_an_answer(maintainer, developer, Path(folder))
    force_accepts_harms()


main()
