"""Runs the commands of the tutorial and of every guide, and compares their output with what the page shows.

Usage: CONCLAVE=PROGRAM BAO=PROGRAM guides.py [--external | PAGE...]

Without arguments it runs the pages that need no outside server, and with `--external` the others.

Each page gets an empty folder, one `bash`, and a new cluster, so that no guide depends on another. In a `console` block:

- `$ ` begins a command. It continues after a backslash, and through a here-document that ends with `EOF`.
- The lines below it are its output. `...` stands for any text, and alone for any number of lines. Without lines, any output is right.
- A command must succeed, unless its comment begins with `# fails`.
- A command whose comment begins with `# after a moment` is repeated until it gives the right result.

A block below a line `<!-- not run: REASON -->` is left out. The first block of a page must be one that is run.

A line `<!-- given: NAME -->` above the first block names a fixture, so that the page needs no setup of its own. The commands of
`given/NAME.md` then run before the page's, in the same shell. A fixture can name others.

Fixtures and pages run as an invited administrator, and the root token is revoked. A line `<!-- as: WHO -->` changes that for the blocks below it:

- `maintainer` and `developer` are Ann and Bo of the fixture `project`, and `administrator` goes back.
- `service` has no token, so its commands log in with the credential that the page gives them.
- `root` is for a whole page that founds its own cluster, or needs root by design. Nobody is invited then.

The pages in `scenarios/` run like guides, but are no part of the manual: they test how features work together.
"""

import contextlib
import json
import os
import re
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path

from stand_ins import OUTSIDE_SERVERS, STAND_INS, Sandbox

DOCS = Path(__file__).resolve().parents[2] / "docs"
TUTORIAL = DOCS / "start/tutorial.md"
# `moving.py` runs this one.
MOVING = DOCS / "guides/moving.md"
# It starts six nodes, so it runs only if it is named.
REGIONS = DOCS / "operating/regions.md"
FIXTURES = Path(__file__).resolve().with_name("given")
SCENARIOS = FIXTURES.with_name("scenarios")
COMMAND_TIMEOUT_S = 60
MOMENT_S = 30
PAGES_AT_ONCE = 3
BLOCK = re.compile(r"^(?P<not_run><!-- not run: [^\n]+ -->\n)?```(?P<language>\w*)\n(?P<text>.*?)^```$", re.MULTILINE | re.DOTALL)
GIVEN = re.compile(r"^<!-- given: (?P<name>.*) -->$", re.MULTILINE)
AS = re.compile(r"^<!-- as: (?P<who>.*) -->$", re.MULTILINE)
AS_ROOT = "<!-- as: root -->"
# A command fails if no fixture has set its variable.
BECOME = {
    "administrator": 'test -n "$ADA" && export VAULT_TOKEN=$ADA',
    "maintainer": 'test -n "$ANN" && export VAULT_TOKEN=$ANN',
    "developer": 'test -n "$BO" && export VAULT_TOKEN=$BO',
    "service": "unset VAULT_TOKEN",
}


class PageError(Exception):
    """A page does not follow the rules above, or the program does not do what the page says."""


@dataclass
class Command:
    line: int
    text: str
    output: list[str] = field(default_factory=list)

    def is_incomplete(self) -> bool:
        return self.text.endswith("\\") or ("<<'EOF'" in self.text and not self.text.endswith("\nEOF"))

    def accepts(self, status: int, output: str) -> bool:
        # The shell's own statuses, such as for a command that was not found, are not the failure that a page means.
        statuses = (1, 2) if "# fails" in self.text else (0,)
        return status in statuses and (not self.output or matches(self.output, output))


def commands(page: str) -> list[Command]:
    """Returns all commands that a page needs, with those of fixtures and changes of person, so that a release's record of them needs nothing else."""
    is_record = page.startswith("```")
    if is_record or AS_ROOT in page:
        if len(AS.findall(page)) > 1:
            raise PageError("a page for root can name nobody else")
        return fixture_commands(page) + shown_commands(page)

    founding = [replace(command, line=1) for command in shown_commands((FIXTURES / "administrator.md").read_text())]
    own = sorted(shown_commands(page) + changes_of_person(page), key=lambda command: command.line)
    return founding + fixture_commands(page) + own


def changes_of_person(page: str) -> list[Command]:
    found = []
    for marker in AS.finditer(page):
        line = page.count("\n", 0, marker.start()) + 1
        if marker["who"] not in BECOME:
            raise PageError(f"line {line}: there is no `{marker['who']}`, only: root, {', '.join(BECOME)}")
        found.append(Command(line, BECOME[marker["who"]]))
    return found


def fixture_commands(page: str) -> list[Command]:
    """Returns the commands of the fixtures that the page names. Each has the number of the line that names its fixture."""
    known = {file.stem: file for file in FIXTURES.glob("*.md")}
    found: list[Command] = []
    for given in GIVEN.finditer(page):
        line = page.count("\n", 0, given.start()) + 1
        if given["name"] not in known:
            raise PageError(f"line {line}: there is no fixture `{given['name']}`, only: {', '.join(sorted(known))}")
        if BLOCK.search(page, 0, given.start()):
            raise PageError(f"line {line}: a fixture runs first, so name it above the first block")

        fixture = known[given["name"]].read_text()
        found += [replace(command, line=line) for command in fixture_commands(fixture) + shown_commands(fixture)]
    return found


def shown_commands(page: str) -> list[Command]:
    blocks = list(BLOCK.finditer(page))
    if not blocks or blocks[0]["language"] != "console" or blocks[0]["not_run"]:
        raise PageError("it must begin with a `console` block that is run")
    found: list[Command] = []
    for block in blocks:
        first_line = page.count("\n", 0, block.start("text")) + 1
        if block["language"] in ("", "sh", "bash", "shell"):
            raise PageError(f"line {first_line}: commands belong into a `console` block")
        if block["language"] != "console" or block["not_run"]:
            continue
        if not block["text"].startswith("$ "):
            raise PageError(f"line {first_line}: a block must begin with a command")
        for number, line in enumerate(block["text"].splitlines(), first_line):
            if found and found[-1].is_incomplete():
                found[-1].text += f"\n{line}"
            elif line.startswith("$ "):
                found.append(Command(number, line[2:]))
            else:
                found[-1].output.append(line)
    return found


def matches(expected: list[str], output: str) -> bool:
    """Ignores empty lines and the width of blanks, since the columns of a table depend on its values."""

    def squeezed(lines: list[str]) -> list[str]:
        return [" ".join(line.split()) for line in lines if line.strip()]

    def pattern(line: str) -> str:
        return r"(?:.*\n)*" if line == "..." else ".*".join(map(re.escape, line.split("..."))) + r"\n"

    text = "".join(f"{line}\n" for line in squeezed(output.splitlines()))
    return re.fullmatch("".join(map(pattern, squeezed(expected))), text) is not None


class Shell:
    """One `bash` without a terminal, which keeps its variables and background jobs from one command to the next."""

    def __init__(self, sandbox: Sandbox) -> None:
        self.script, self.output = sandbox.folder / ".command", sandbox.folder / ".output"
        self.process = subprocess.Popen(
            ["bash", "-o", "pipefail"],
            cwd=sandbox.folder,
            env=sandbox.environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            start_new_session=True,
        )

    def run(self, text: str) -> tuple[int, str]:
        assert self.process.stdin and self.process.stdout
        self.script.write_text(f"{text}\n")
        self.process.stdin.write(f". '{self.script}' </dev/null >'{self.output}' 2>&1; echo $?\n".encode())
        has_ended = select.select([self.process.stdout], [], [], COMMAND_TIMEOUT_S)[0]
        status = self.process.stdout.readline() if has_ended else b""
        if not status:
            raise PageError(f"no result of: {text}\n{self.output.read_text()}")
        return int(status), self.output.read_text()

    def close(self) -> None:
        """Ends the background jobs too: they are in the shell's process group."""
        os.killpg(self.process.pid, signal.SIGTERM)
        self.process.communicate(timeout=COMMAND_TIMEOUT_S)


@contextlib.contextmanager
def new_sandbox() -> Iterator[Sandbox]:
    with tempfile.TemporaryDirectory(prefix="conclave-manual-", ignore_cleanup_errors=True) as name, contextlib.ExitStack() as cleanup:
        folder = Path(name)
        (folder / ".bin").mkdir()
        (folder / ".bin/conclave").symlink_to(Path(os.environ["CONCLAVE"]).resolve())
        environment = {"PATH": f"{folder}/.bin:{os.environ['PATH']}", "HOME": name, "LC_ALL": "C.UTF-8"}
        environment |= {"AWS_EC2_METADATA_DISABLED": "true", "GCE_METADATA_HOST": "127.0.0.1:1",
                        "AZURE_POD_IDENTITY_AUTHORITY_HOST": "http://127.0.0.1:1"}
        # The usual ports may be those of a developer's own cluster.
        sandbox = Sandbox(folder, environment, cleanup, {"conclave dev --detach": "conclave dev --base-port 0 --detach"})
        cleanup.callback(stop_cluster, sandbox)
        yield sandbox


def start_cluster(sandbox: Sandbox) -> None:
    """As in the tutorial, but with one node, which starts faster."""
    started = sandbox.call("conclave", "dev", "--nodes=1", "--base-port=0", "--detach", "--json", "--dir=cluster")
    cluster = json.loads(started)
    sandbox.environment.update(
        VAULT_ADDR=cluster["nodes"][0]["api_addr"], VAULT_TOKEN=cluster["root_token"], VAULT_CACERT=cluster["ca_cert"]
    )


def stop_cluster(sandbox: Sandbox) -> None:
    # It fails if the page has stopped the cluster, or has never started one.
    with contextlib.suppress(RuntimeError):
        sandbox.call("conclave", "dev", "--stop", "cluster")


def run_command(shell: Shell, command: Command, replacements: dict[str, str]) -> None:
    text = command.text
    for shown, actual in replacements.items():
        text = text.replace(shown, actual)
    deadline = time.monotonic() + (MOMENT_S if "# after a moment" in text else 0)
    while True:
        status, output = shell.run(text)
        if command.accepts(status, output):
            return
        if time.monotonic() >= deadline:
            expected = "\n".join(command.output)
            raise PageError(f"line {command.line}: $ {text}\nthe page shows:\n{expected}\nexit code {status}, with:\n{output}")
        time.sleep(0.2)


def run_commands(name: str, found: list[Command], stand_in: Callable[[Sandbox], None] | None) -> bool:
    """Runs the commands of one page in a new sandbox, and prints the result. `name` ends in the page's file name."""
    began = time.monotonic()
    try:
        with new_sandbox() as sandbox:
            if Path(name).name not in (TUTORIAL.name, REGIONS.name):
                start_cluster(sandbox)
            if stand_in:
                stand_in(sandbox)
            with contextlib.closing(Shell(sandbox)) as shell:
                for command in found:
                    run_command(shell, command, sandbox.replacements)
    except PageError as error:
        print(f"FAILED: {name}: {error}", flush=True)
        return False
    print(f"{name}: {len(found)} commands in {time.monotonic() - began:.1f} s", flush=True)
    return True


def run_page(page: Path) -> bool:
    name = str(page.relative_to(page.parents[1]))
    try:
        found = commands(page.read_text())
    except PageError as error:
        print(f"FAILED: {name}: {error}", flush=True)
        return False
    return run_commands(name, found, STAND_INS.get(page.name))


def selected_pages(arguments: list[str]) -> list[Path]:
    is_external = arguments == ["--external"]
    if arguments and not is_external:
        return [Path(name).resolve() for name in arguments]
    pages = [TUTORIAL, *sorted(set(DOCS.glob("guides/*.md")) - {MOVING}), *sorted(SCENARIOS.glob("*.md"))]
    return [page for page in pages if (STAND_INS.get(page.name) in OUTSIDE_SERVERS) == is_external]


def main() -> int:
    missing = [program for program in ("bash", "curl", "git", "jq", "openssl") if not shutil.which(program)]
    if missing:
        sys.exit(f"FAILED: the guides use programs that are not installed: {', '.join(missing)}")
    with ThreadPoolExecutor(PAGES_AT_ONCE) as pool:
        results = list(pool.map(run_page, selected_pages(sys.argv[1:])))
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
