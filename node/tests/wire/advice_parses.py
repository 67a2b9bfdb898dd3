"""The real command line parses each command that a message, a help text or the console suggests. None of them is run.

A command ends at its closing quote, or else with its clause. One in quotes that has no arguments may be a mere name, such as 'conclave kv edit'.
With the argument `list`, all commands are printed.

So in a message, put a command in quotes or at the end of a clause, and write placeholders in capitals. Only a quoted command without interpolated
values may omit required arguments. If this script cannot follow a command, write it out, or name a test that runs it in `EXCEPTIONS`.
"""

import os
import re
import shlex
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from pathlib import Path
from typing import NamedTuple

from advice_texts import UNKNOWN, Sources, code, commands_in
from basics import TIMEOUT_S, check, equal, free_port

ROOT = Path(__file__).resolve().parents[3]
HOME = tempfile.TemporaryDirectory(prefix="conclave-wire-")
ENVIRONMENT = {"HOME": HOME.name, "CONCLAVE_ADDR": f"http://127.0.0.1:{free_port()}", "AWS_EC2_METADATA_DISABLED": "true"}
# The program refuses these flags after it has parsed the whole line, and before it does anything.
CLIENT_STOP = ["-wrap-ttl=1", "-namespace=none"]
SERVER_STOP = ["-check", "-dev"]
STOPPED = re.compile("omit --wrap-ttl|omit -namespace|leave --dev out")
INCOMPLETE = re.compile(r"required arguments were not provided|a value is required|requires a subcommand|\nCommands:")
# A second command in a sentence may lack the program's name.
SHORT_FORM = re.compile(r"(?<= ['`])(?=(kv|project|operator|trash|access|token|auth) [a-z])")
# In Vault's spelling, which tells them from the flags of git and other tools.
FLAG = re.compile(r"""(?<=[ "'`(])-([a-z]{2,}(?:-[a-z]+)*)\b""")

# The texts that cannot be checked here, by the end of the file's name and the start of the text.
EXCEPTIONS = {
    ("cli/src/help/mod.rs", "conclave VALUE"): "its own tests parse each example and synonym",
    ("explorer/endpoints.ts", "conclave VALUE"): "the_explorers_commands_parse checks them",
    ("lost/records.rs", "conclave kv VALUE"): "lost_secrets.py runs these commands",
    ("service/admission.rs", "conclave project service add"): "team_github.py runs it",
    ("git_hook/mod.rs", "conclave scan -pre-push"): "scan_hooks.py runs it",
    ("common/change.rs", "conclave trash restore"): "a pattern to search for",
    ("verify/keys.rs", "conclave import vault -verify"): "a sample to encrypt",
    ("audit/words.rs", "conclave 2026"): "the context of a key",
    ("audit/reads.rs", "conclave 2027"): "the context of a key",
    ("storage/src/format.rs", "conclave storage"): "the header of a file",
    ("iam/lint.rs", "-xxxxxx"): "the ending of an ARN",
    ("operator/pgp_keys.rs", "-dq"): "a flag of gpg",
    ("cloud/src/azure.rs", "-clcerts"): "a flag of openssl",
    ("vault-storage/src/folder.rs", "-empty"): "a flag of find",
}


class Advice(NamedTuple):
    file: str
    line: int
    command: str
    may_be_name: bool = False


def program_files() -> dict[str, str]:
    files = {}
    for top in ("node", "proto", "storage"):
        for folder, below, names in os.walk(ROOT / top):
            below[:] = set(below) - {"tests", "testing", "journeys", "node_modules", "target"}
            for name in names:
                if name.endswith((".rs", ".ts", ".tsx")) and not name.endswith(("tests.rs", "testing.rs", ".test.ts")):
                    path = Path(folder, name)
                    files[str(path.relative_to(ROOT))] = path.read_text(encoding="utf-8")
    return files


def collect(files: dict[str, str]) -> tuple[set[Advice], set[Advice]]:
    """Returns the commands, and all flags that are named: also those in prose, and those that reach a command through a list."""
    sources = Sources({name: text for name, text in files.items() if "conclave " in text or FLAG.search(text)})
    texts = list(sources.help)
    for node in sources.texts + sources.calls["push_str"]:
        if re.search(r"""conclave|[ "'`(]--?[a-z]""", code(node)):
            texts += [(node, text) for text in sources.values(node)]
    commands = set()
    flags = set()
    for node, text in texts:
        place = (sources.file_of[node], node.start_point[0] + 1)
        flags |= {Advice(*place, f"-{flag}") for flag in FLAG.findall(f" {text}")}
        for command, is_quoted in commands_in(SHORT_FORM.sub("conclave ", text)):
            may_be_name = (is_quoted or node.type == "jsx_element") and UNKNOWN not in command
            # Brackets are around optional arguments.
            commands.add(Advice(*place, re.sub(r"[][]", "", command), may_be_name))
    return commands, flags


def run_program(*words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([os.environ["CONCLAVE"], *words], env=ENVIRONMENT, cwd=HOME.name, stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, timeout=TIMEOUT_S, check=False)


@cache
def known_flags() -> set[str]:
    return set(re.findall(r"-(-[a-z-]+)", run_program("print", "completions", "bash").stdout + run_program("server", "--help").stdout))


@cache
def usage_error(command: str) -> str:
    """Empty if the command parses."""
    try:
        words = shlex.split(command)[1:]
    except ValueError as error:
        return str(error)
    done = run_program(*words, *SERVER_STOP) if words[0] == "server" else run_program(*CLIENT_STOP, *words)
    if STOPPED.search(done.stderr) or (done.returncode == 0 and "Usage:" in done.stdout):
        return ""
    # A placeholder gets a value of the kind that its argument takes.
    if invalid := re.search(r"invalid value '([A-Z_/]+)' for '(?:-(-[\w-]+))?(.*)", done.stderr):
        choice = re.search(r"possible values: ([\w-]+)", done.stderr)
        sample = choice[1] if choice else "1/1" if "/" in invalid[3].partition("'")[0] else "1"
        before = f"{invalid[2]}[= ]" if invalid[2] else " "
        filled = re.sub(rf"({before}){invalid[1]}(?= |$)", rf"\g<1>{sample}", command, count=1)
        if filled != command:
            return usage_error(filled)
    return done.stderr or "it was run"


def faults(commands: set[Advice], flags: set[Advice]) -> dict[Advice, str]:
    lines = sorted({advice.command for advice in commands})
    with ThreadPoolExecutor(2) as pool:
        errors = dict(zip(lines, pool.map(usage_error, lines), strict=True))
    found = {flag: "no command has this flag" for flag in flags if flag.command not in known_flags()}
    for advice in commands:
        error = errors[advice.command]
        if error and not (advice.may_be_name and INCOMPLETE.search(error)):
            found[advice] = " ".join(error.partition("\n\n")[0].split())
    return found


def wrong_advice_is_caught() -> None:
    # This comes first: without the stop, the commands below would be run.
    equal(usage_error("conclave version"), "", "the stop before a command is run")
    # `-orphan` is a flag, but of another command.
    rust = r'''fn all() {
        "see 'conclave kv edit', or run: conclave kv get -version=N PATH. That helps"; // conclave comment
        "run 'conclave kv gett'"; // wrong
        "run: conclave kv get"; // wrong
        "run: conclave kv get -version=x a"; // wrong
        "run: conclave server -confg=FILE"; // wrong
        /* wrong */ "run: conclave \
            status -orphan";
        let flag = if a { " -recursive" } else { " -orphan" };
        format!("conclave kv delete{flag} {}", path); // wrong
        format!("conclave kv {} a", unknown()); // wrong
        let mut line = format!("conclave status");
        line.push_str(" -orphan"); // wrong
        words.push("-untraced"); // wrong
        format!("conclave kv get {}", words.join(" ")); // wrong
        with("-orphan");
    }
    fn with(flag: &str) { format!("conclave kv put a b=c {flag}") } // wrong
    /// See `conclave nope`.
    #[derive(Args)] struct Help; // wrong
    #[cfg(test)] mod tests { const LINE: &str = "conclave nope"; }'''
    tsx = '''const a = <p>Run <code>conclave kv get {path}</code> first</p>;
    const b = <code>conclave kv get -orphan {path}</code>; // wrong
    const c = `conclave kv ${a ? "get" : "nope"} ${path}`; // wrong'''
    for name, text in (("a.rs", rust), ("a.tsx", tsx)):
        wrong = {number for number, line in enumerate(text.splitlines(), 1) if "wrong" in line}
        equal({advice.line for advice in faults(*collect({name: text}))}, wrong, f"the faulty lines of {name}")


def all_advice_parses() -> None:
    commands, flags = collect(program_files())
    if sys.argv[1:] == ["list"]:
        print("\n".join(f"{advice.file}:{advice.line}: {advice.command}" for advice in sorted(commands)))
    for folder, least in (("node/tools/cli/", 100), ("node/rules/", 100), ("node/server/src/", 80), ("node/console/", 10)):
        check(sum(advice.file.startswith(folder) for advice in commands) >= least, f"fewer than {least} commands were found in {folder}")
    unused = set(EXCEPTIONS)
    report = []
    for advice, error in sorted(faults(commands, flags).items()):
        excepted = {(file, text) for file, text in EXCEPTIONS if advice.file.endswith(file) and advice.command.startswith(text)}
        unused -= excepted
        if not excepted:
            report.append(f"{advice.file}:{advice.line}: {advice.command}\n    {error}")
    check(not report, "advice that does not parse:\n" + "\n".join(report))
    equal(unused, set(), "exceptions that are no longer needed")
    print(f"{len(commands)} suggested commands were checked")


def the_explorers_commands_parse() -> None:
    """Their form depends on the HTTP method, which `Sources` does not follow."""
    source = (ROOT / "node/console/app/explorer/endpoints.ts").read_text(encoding="utf-8")
    verbs = dict(re.findall(r'(\w+): "(\w+)"', re.findall(r"const COMMANDS.*", source)[0]))
    with_body = ["PATH -", "-f PATH"]
    forms = {"GET": ["PATH a=b"], "DELETE": ["PATH a=b"], "LIST": ["PATH"], "POST": with_body, "PATCH": with_body}
    equal(verbs.keys(), forms.keys(), "the explorer's methods")
    for method, verb in verbs.items():
        for form in forms[method]:
            equal(usage_error(f"conclave {verb} {form}"), "", f"the explorer's {verb} {form}")


if __name__ == "__main__":
    wrong_advice_is_caught()
    the_explorers_commands_parse()
    all_advice_parses()
