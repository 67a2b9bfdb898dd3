"""`conclave env`: generated values go through each format to its real reader, by the recipes of the manual.

Docker's client and Compose talk to a mock of the engine, act stands in for GitHub's runner, and of Vite and Next.js only the loaders run.
"""

import json
import os
import random
import re
import tempfile
import textwrap
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import product
from pathlib import Path
from typing import ClassVar

from basics import check, equal
from env_readers import COMPOSE, TARGET, by_libraries, variables
from team_dev import ADMIN, PROGRAM, Person, api

GUIDE = (Path(__file__).resolve().parents[2] / "docs/guides/other-tools.md").read_text()
PARTS = ["", "t", " ", "#", "'", '"', "`", "$", "\\", "\n", "\r", "é"]
RARE_PARTS = ["${PATH}", "$(true)", "=", "\t", "\u2028", "\u00a0", "\ufeff", "😀", "END", "\nEND\n", "<<", "%0A", "n", "0", "!"]
PEM = "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIDq7Lw9xTz\n-----END PRIVATE KEY-----\n"
# Each format must take these.
ORDINARY = {"URL": "postgres://u:p@h/db?sslmode=require#a", "EMPTY": "", "SPACED": " it's é ", "JSON": '{"a": "it\'s"}'}
NAMES = ["a.b", "a-b", "2FA", "a b", "#a", "a=b", "a<<b", "Log:Level", "UID", "NODE_OPTIONS", "GITHUB_SHA", "export"]
DOTENV_BATCHES = 5
POWERSHELL = (
    f"DOTNET_ROOT='{TARGET}/databases/powershell/lib/dotnet' DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1 "
    f"POWERSHELL_TELEMETRY_OPTOUT=1 POWERSHELL_UPDATECHECK=Off '{TARGET}/databases/powershell/bin/pwsh'"
)
# Compose knows its containers by these.
LABELS = {f"com.docker.compose.{name}": value for name, value in (("project", "code"), ("service", "shop"), ("container-number", "1"))}

Variables = dict[str, str]


def generated() -> Variables:
    draw = random.Random(1)
    texts = sorted({"".join(chosen) for chosen in product(PARTS, repeat=3)})
    texts += ["".join(draw.choices(PARTS + RARE_PARTS, k=draw.randint(1, 8))) for _ in range(500)]
    odd = {"PEM": PEM, "NUL": "a\0", "LONG": "a" * 70_000, "HUGE": "a" * 140_000}
    return {f"K{number}": text for number, text in enumerate(texts)} | dict.fromkeys(NAMES, "t") | odd | ORDINARY


def recipes(heading: str, language: str = "console") -> list[str]:
    section = GUIDE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return [block.removeprefix("$ ") for block in re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)]


def bash(lead: Person, script: str) -> str:
    """Returns the output with its carriage returns."""
    (lead.home / "code/recipe").write_text(script)
    lead.sh("bash -e recipe > output")
    return (lead.home / "code/output").read_bytes().decode()


class Engine(BaseHTTPRequestHandler):
    """Stands in for Docker's engine, and keeps the variables of the last container that was created."""

    created: ClassVar[Variables] = {}

    def respond(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        path = self.path.partition("?")[0]
        answer: object = {"Id": "a" * 64, "Name": "/shop", "Config": {}, "NetworkSettings": {}, "ApiVersion": "1.47"}
        if path.endswith("/containers/create"):
            Engine.created = dict(variable.split("=", 1) for variable in json.loads(body)["Env"])
        elif path.endswith(("/containers/json", "/networks")):
            answer = [{"Id": "a" * 64, "Names": ["/shop"], "State": "running", "Labels": LABELS}] if Engine.created and "containers" in path else []

        text = json.dumps(answer).encode()
        self.send_response(200)
        self.send_header("Api-Version", "1.47")
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(text)

    do_GET = do_HEAD = do_POST = respond

    def log_message(self, *_: object) -> None:
        pass


def by_engine(lead: Person, recipe: str) -> Variables:
    Engine.created = {}
    bash(lead, recipe)
    return Engine.created


def by_shells(lead: Person) -> dict[str, Variables]:
    recipe = recipes("A shell, or direnv")[0] + "printenv -0"
    return {"bash": variables(bash(lead, recipe)), "sh": variables(bash(lead, f"sh -e <<'EOF'\n{recipe}\nEOF"))}


def by_powershell(lead: Person) -> dict[str, Variables]:
    (lead.home / "code/recipe.ps1").write_text(recipes("PowerShell", "powershell")[0] + "Start-Process printenv -ArgumentList '-0' -Wait")
    return {"PowerShell": variables(bash(lead, f"{POWERSHELL} -NoProfile -NonInteractive -File recipe.ps1"))}


def by_docker(lead: Person) -> dict[str, Variables]:
    return {"Docker": by_engine(lead, recipes("Docker")[0])}


def by_compose(lead: Person) -> dict[str, Variables]:
    (lead.home / "code/compose.yaml").write_text(recipes("Docker Compose", "yaml")[0])
    return {"Compose": by_engine(lead, recipes("Docker Compose")[0])}


def by_dotenv(lead: Person) -> dict[str, Variables]:
    bash(lead, recipes("A `.env` file")[0])
    read = by_libraries(lead)
    (lead.home / "code/.env").unlink()
    return read


def by_json(lead: Person) -> dict[str, Variables]:
    return {"Python": json.loads(bash(lead, "conclave env -for=json"))}


def in_a_job(lead: Person, last_step: str) -> str:
    """Runs the recipe and a further step with act, which runs GitHub's workflows on this machine. Returns the log."""
    steps = recipes("GitHub Actions", "yaml")[0] + f"- run: {last_step}\n"
    workflow = "on: push\njobs:\n  test:\n    runs-on: here\n    steps:\n" + textwrap.indent(steps, "      ")
    (lead.home / "code/workflow.yml").write_text(workflow)
    flags = "--workflows workflow.yml --platform here=-self-hosted --no-cache-server --container-daemon-socket -"
    addresses = "--artifact-server-addr 127.0.0.1 --cache-server-addr 127.0.0.1"
    return bash(lead, f"ACT_DISABLE_VERSION_CHECK=1 act {flags} {addresses} 2>&1")


def by_github(lead: Person) -> dict[str, Variables]:
    in_a_job(lead, f"printenv -0 > '{lead.home}/job'")
    return {"act": variables((lead.home / "job").read_bytes().decode())}


def store(values: Variables) -> None:
    api("secret/data/formats/dev/app", data=values)


def arrives_or_is_refused(lead: Person, name: str, read: Callable[[Person], dict[str, Variables]], values: Variables) -> Variables:
    """Returns the values that the format takes."""
    store(values)
    said = bash(lead, f"conclave env -for={name} 2>&1 >printed || {{ test $? = 2; test ! -s printed; }}")
    refused = [key.strip('"') for key in re.findall(r"^  (.+?): ", said, re.MULTILINE)]
    # A key that steers the loader is left out by default.
    refused += [] if name == "json" else ["NODE_OPTIONS"]
    taken = {key: value for key, value in values.items() if key not in refused}
    # Older PowerShells have no empty variables.
    required = {key: value for key, value in ORDINARY.items() if value or name != "powershell"}
    check(required.items() <= taken.items(), f"{name} refuses an ordinary value: {said}")

    store(taken)
    for reader, theirs in read(lead).items():
        equal({key: (value[:40], theirs.get(key)) for key, value in taken.items() if theirs.get(key) != value}, {}, f"{name}, by {reader}")
    print(f"{name}: {len(taken)} of {len(values)} values arrive, and the others are refused")
    return taken


def main() -> None:
    with tempfile.TemporaryDirectory() as name, ThreadingHTTPServer(("127.0.0.1", 0), Engine) as engine:
        threading.Thread(target=engine.serve_forever, daemon=True).start()
        Path(name, "conclave").symlink_to(PROGRAM)
        path = f"{name}:{TARGET}/databases/docker/bin:{os.environ['PATH']}"
        lead = Person(Path(name, "lead"), ADMIN | {"PATH": path, "DOCKER_HOST": f"tcp://127.0.0.1:{engine.server_port}"})
        lead.sh(f"mkdir -p code .docker/cli-plugins; ln -s '{COMPOSE}' .docker/cli-plugins; conclave project create formats", folder="")
        # act runs the steps in another folder, so the project file is above both.
        lead.sh("conclave setup formats", folder="")

        values = generated()
        texts = {key for key in values if key.startswith("K")} | {"PEM"}
        equal(arrives_or_is_refused(lead, "json", by_json, values), values, "what JSON takes")
        check(texts <= arrives_or_is_refused(lead, "shell", by_shells, values).keys(), "a shell takes each text")
        not_empty = {key for key in texts if values[key]}
        check(not_empty <= arrives_or_is_refused(lead, "powershell", by_powershell, values).keys(), "PowerShell takes each text")
        check(texts <= arrives_or_is_refused(lead, "compose", by_compose, values).keys(), "Compose takes each text")
        # The time of dotenv-expand grows with the square of the number of keys.
        for start in range(DOTENV_BATCHES):
            batch = dict(list(values.items())[start::DOTENV_BATCHES]) | ORDINARY | {"PEM": PEM}
            check("PEM" in arrives_or_is_refused(lead, "dotenv", by_dotenv, batch), "dotenv takes a key in PEM")
        check("PEM" not in arrives_or_is_refused(lead, "docker", by_docker, values), "Docker takes no line break")
        # Unlike GitHub's runner, act drops the empty lines at the start of a value, and a carriage return before a line feed.
        for_act = {key: value for key, value in values.items() if not value.startswith("\n") and "\r\n" not in value}
        check("PEM" in arrives_or_is_refused(lead, "github", by_github, for_act), "GitHub takes a key in PEM")

        store({"PEM": PEM, "KEY": "7Kq2%25x9Lm", "MODE": "test"})
        equal(by_engine(lead, recipes("Docker")[1])["PEM"], PEM, "a value that Docker takes from its environment")
        log = in_a_job(lead, 'echo "<$KEY> <$MODE> $PEM"')
        check("<***> <test>" in log and "7Kq2" not in log and "MC4C" not in log, f"the job's log: {log}")

        # Neither the format of other commands nor a missing secret changes the output in silence.
        store({"Z": "a "})
        equal(lead.sh("CONCLAVE_FORMAT=json conclave env -for=docker"), "Z=a \n", "the last value")
        equal(lead.sh("conclave env -for=docker -secret=other", "No value found", code=2), "", "a missing secret")


if __name__ == "__main__":
    main()
