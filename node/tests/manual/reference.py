"""Renders the references of the API, the command line and the configuration from the program, and compares them with the manual.

`CONCLAVE` names the program. `CLUSTER_JSON` names the `cluster.json` of a running `conclave dev`; without it, the script starts a cluster.
With `--write`, it replaces the pages, the console's types, and all that `alerts.py` renders from Prometheus' rules.
The reference of the metrics comes from a unit test beside their table.
"""

import difflib
import json
import os
import re
import ssl
import subprocess
import sys
import tempfile
import urllib.request
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import alerts
import console_types
import shared_rows
from shared_rows import Row, link

DOCS = Path(__file__).resolve().parents[2] / "docs"
UPDATE = "CONCLAVE=target/debug/conclave python3 node/tests/manual/reference.py --write"
GENERATED = "<!-- Generated from the program by node/tests/manual/reference.py. Do not edit. -->"
# Sections of `--help` that all commands have.
GLOBAL_SECTIONS = ("Connection", "Changes", "Output")
FIELD_HEAD = ("field", "type", "meaning")
FLAG_HEAD = ("argument", "meaning")
# A command repeats the table of an earlier one up to this length. A longer table is a link.
REPEATED_ROWS_MAX = 3
METHODS = ("get", "post", "patch", "delete")
# The introduction describes them.
LIST_PARAMETERS = ("list", "scan", "after", "limit")

API_INTRODUCTION = """\
All paths are below `/v1/`. `{mount}` is the path at which an engine or a login method is enabled.

- A request needs a token in `X-Vault-Token`, unless it is marked *no token*.
- PUT is the same as POST. To list, send LIST, or GET with `?list=true`.
- Most lists take `after`, the last name of the page before, and `limit`.
- A duration is a number of seconds, or text such as `1h30m`. A time is RFC 3339. Most lists of strings may be one string with commas.
  [Other spellings](requests.md#spellings-of-values) are read as Vault reads them.
- A field that names no default is empty, 0 or false. Vault's fields that set nothing here are left out: see the [differences](../start/coming-from-vault.md).
- [Headers, warnings and stale reads](requests.md) are the same for all paths.

`conclave path-help PATH` describes one path. The [guides](../README.md#guides) show requests with their answers.

## OpenAPI

`sys/internal/specs/openapi` returns this page as OpenAPI 3.0, with the responses. Where engines share a path, its body and response are any of theirs.
To generate a client, add `?generic_mount_paths=true`: then each engine and login method has paths of its own, such as
`/{pki_mount_path}/issue/{role}`. Requests and responses are typed.
The tests generate a client with `openapi-python-client`."""

COMMANDS_INTRODUCTION = """\
Flags take one dash or two: `-format=json` is `--format json`. Every command takes `--help`.

The token comes from `CONCLAVE_TOKEN`, `VAULT_TOKEN` or `BAO_TOKEN`, or else from `~/.vault-token`, where `conclave login` stores it.
The flags of `conclave server` are in the [configuration reference](configuration.md)."""

RARELY_NEEDED = (
    "request_wait_ms",
    "heartbeat_ms",
    "election_timeout_min_ms",
    "election_timeout_max_ms",
    "snapshot_after_entries",
    "entries_kept",
    "block_cache_mib",
)

CONFIGURATION_INTRODUCTION = """\
`conclave server --config FILE` (or `CONCLAVE_CONFIG`) reads a TOML file, such as [this sample](../operating/operating.md#run-it-with-systemd).
Each setting is also a flag and a variable. A flag wins over a variable, and a variable over the file. An unknown key is an error.
It also reads [Vault's HCL and JSON](../start/coming-from-vault.md#vaults-configuration-files), with [these blocks](vault-differences.md).
`--check` [judges the settings without starting the node](../operating/doctor.md#check-a-configuration)."""


@dataclass
class Help:
    """The parts of a command's `--help`."""

    about: str
    usage: list[str] = field(default_factory=list)
    # By the title of their section: the names of subcommands, arguments or flags, with their descriptions.
    sections: dict[str, dict[str, str]] = field(default_factory=dict)
    notes: str = ""
    # The paragraphs between the first one and the usage.
    details: list[str] = field(default_factory=list)


def conclave(*arguments: str, code: int = 0) -> str:
    """Runs the program without the caller's variables, whose values `--help` would show."""
    done = subprocess.run(
        ["conclave", *arguments],
        executable=os.environ["CONCLAVE"],
        env={"PATH": os.environ["PATH"], "AWS_EC2_METADATA_DISABLED": "true"},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    if done.returncode != code:
        sys.exit(f"conclave {' '.join(arguments)}: exit code {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout if code == 0 else done.stderr


def parse_help(*command: str) -> Help:
    about, rest = conclave(*command, "--help").split("\nUsage: ", 1)
    usage, *blocks = re.split(r"\n\n(?=\S)", rest.strip())
    first, *details = (" ".join(paragraph.split()) for paragraph in about.strip().split("\n\n"))
    parsed = Help(first, [line.strip() for line in usage.splitlines()], details=details)
    for block in blocks:
        title, _, body = block.partition(":\n")
        if title == "Commands" or title.startswith("Commands for "):
            parsed.sections.setdefault("Commands", {}).update(parse_entries(body))
        elif title in ("Arguments", "Options", *GLOBAL_SECTIONS):
            parsed.sections[title] = parse_entries(body)
        else:
            parsed.notes = f"{parsed.notes}\n\n{block}".strip()
    return parsed


def parse_entries(section: str) -> dict[str, str]:
    """An entry begins with at most six spaces. Its description follows after two spaces, or on the next lines."""
    entries = {}
    for entry in re.split(r"\n(?= {2,6}\S)", section):
        name, *description = re.split(r"\s{2,}", entry.strip(), maxsplit=1)
        if name not in ("help", "-h, --help"):
            # The list of possible values must fit into one line of a table.
            text = re.sub(r"\n\s*- ([\w-]+)", r" · `\1`", " ".join(description))
            entries[name] = " ".join(text.split()).replace(": ·", ":")
    return entries


def prose(text: str) -> str:
    """Escapes what Markdown would interpret outside of code."""
    parts = text.split("`")
    parts[::2] = [re.sub(r"([<*])", r"\\\1", part) for part in parts[::2]]
    return "`".join(parts)


def table(head: Row, rows: Sequence[Sequence[str]]) -> str:
    lines = ["| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |" for row in [head, *rows]]
    return "\n".join([lines[0], "|---" * len(head) + "|", *lines[1:]])


def group_blocks(head: Row, groups: dict[str, list[Row]]) -> list[str]:
    return [f"### {heading}\n\n{table(head, rows)}" for heading, rows in groups.items()]


def page(title: str, *blocks: str) -> str:
    return "\n\n".join([f"# {title}", GENERATED, *blocks]) + "\n"


def openapi(cluster_json: Path) -> dict[str, Any]:
    """Not by the command line, which would sort the fields."""
    cluster = json.loads(cluster_json.read_text(encoding="utf-8"))
    url = f"{cluster['nodes'][0]['api_addr']}/v1/sys/internal/specs/openapi?generic_mount_paths=true"
    tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=cluster["ca_cert"]))
    request = urllib.request.Request(url, headers={"X-Vault-Token": cluster["root_token"]})
    with urllib.request.build_opener(urllib.request.ProxyHandler({}), tls).open(request, timeout=120) as answer:
        return json.load(answer)


def section_title(path: str, operation: dict[str, Any]) -> str:
    is_login = path.startswith("auth/")
    if types := operation.get("x-conclave-mount-types"):
        return f"{'Login method' if is_login else 'Secrets engine'} {types[0]}"
    return f"Paths below {'auth/token' if is_login else path.partition('/')[0]}/"


def field_row(label: str, schema: dict[str, Any], is_required: bool) -> Row:
    kind = ", ".join(f"`{value}`" for value in schema.get("enum", [])) or schema["x-conclave-type"]
    return (label, kind, "*Required.* " * is_required + prose(schema["description"]))


def field_rows(item: dict[str, Any], schemas: dict[str, Any]) -> Iterator[Row]:
    """Of all methods at one path."""
    yield from (field_row(f"`{{{part['name']}}}`", part["schema"], False) for part in item["parameters"] if "description" in part)
    for method in filter(item.__contains__, METHODS):
        parameters = {one["name"]: one for one in item[method]["parameters"]}
        for name, one in parameters.items():
            if "list" not in parameters or name not in LIST_PARAMETERS:
                yield field_row(f"{method.upper()} `?{name}`", one["schema"], one["required"])
    for media_type, content in item.get("post", {}).get("requestBody", {}).get("content", {}).items():
        if "$ref" in content["schema"]:
            body = schemas[content["schema"]["$ref"].rpartition("/")[2]]
            yield from (field_row(f"`{name}`", one, name in body.get("required", [])) for name, one in body.get("properties", {}).items())
        elif "jose" not in media_type:
            yield ("the whole body", "bytes", f"`{media_type}`")


def api_page(document: dict[str, Any]) -> str:
    # By section: the methods of each path and summary, and the paths that have each table of fields.
    purposes: dict[str, dict[tuple[str, str], list[str]]] = defaultdict(lambda: defaultdict(list))
    fields: dict[str, dict[tuple[Row, ...], list[str]]] = defaultdict(lambda: defaultdict(list))
    for template, item in sorted(document["paths"].items()):
        path = re.sub(r"\w+_mount_path", "mount", template[1:])
        methods = [method for method in METHODS if method in item]
        section = section_title(path, item[methods[0]])
        for method in methods:
            marks = " *No token.*" * (not item[method]["security"]) + " *Needs sudo.*" * ("x-vault-sudo" in item[method])
            purposes[section][path, prose(item[method]["summary"]) + marks].append(method.upper())
        if rows := tuple(field_rows(item, document["components"]["schemas"])):
            fields[section][rows].append(f"`{path}`")

    sections = sorted(purposes)
    groups = shared_rows.find_groups(shared_rows.FIELDS, [list(rows) for tables in fields.values() for rows in tables])
    blocks = [" · ".join(map(link, [*sections, "Shared fields"])), API_INTRODUCTION]

    # A method can have two names.
    first_with: dict[str, str] = {}
    for section in sections:
        cells = [[f"`{path}`", ", ".join(methods), text] for (path, text), methods in purposes[section].items()]
        parts = [table(("path", "methods", "purpose"), cells)]
        for rows, paths in fields[section].items():
            parts += [f"### {', '.join(paths)}", table(FIELD_HEAD, shared_rows.link_to_groups(list(rows), groups))]
        text = "\n\n".join(parts)
        first = first_with.setdefault(text, section)
        blocks += [f"## {section}", text if first == section else f"The same as {link(first)}."]

    blocks += ["## Shared fields", "A path takes those of a group's fields that its own table names.", *group_blocks(FIELD_HEAD, groups)]
    return page("HTTP API", *blocks)


def flag_rows(parsed: Help, titles: tuple[str, ...] = ("Arguments", "Options")) -> list[Row]:
    return [(f"`{name}`", prose(text)) for title in titles for name, text in parsed.sections.get(title, {}).items()]


def command_helps(*command: str) -> Iterator[tuple[str, Help]]:
    """Yields the full name and the help of a command, and then of all commands below it."""
    parsed = parse_help(*command)
    yield " ".join(["conclave", *command]), parsed
    for name in parsed.sections.get("Commands", {}):
        yield from command_helps(*command, name)


def command_summary(name: str, parsed: Help) -> str:
    has_subcommands = "Commands" in parsed.sections
    usage = [f"`{line.replace(' [OPTIONS]', '')}`" for line in parsed.usage if not (has_subcommands and "<COMMAND>" in line)]
    # A command without arguments has its whole usage in the heading.
    usage = [line for line in usage if line != f"`{name}`"]
    return " ".join([prose(parsed.about).rstrip(".") + (":" if usage else "."), *usage])


def command_blocks(helps: dict[str, Help], groups: dict[str, list[Row]]) -> Iterator[str]:
    first_with: dict[tuple[Row, ...], str] = {}
    for name, parsed in helps.items():
        yield f"{'##' if len(name.split()) == 2 else '###'} {name}"
        yield command_summary(name, parsed)
        yield from map(prose, parsed.details)

        rows = shared_rows.link_to_groups(flag_rows(parsed), groups)
        first = first_with.setdefault(tuple(rows), name)
        if first != name and len(rows) > REPEATED_ROWS_MAX:
            yield f"It takes the same arguments as {link(first)}."
        elif rows:
            yield table(FLAG_HEAD, rows)

        if parsed.notes:
            yield f"```text\n{parsed.notes}\n```"


def command_line_page() -> str:
    parsed = parse_help()
    commands = [name for name in parsed.sections["Commands"] if name != "server"]
    helps = dict(entry for name in commands for entry in command_helps(name))
    groups = shared_rows.find_groups(shared_rows.FLAGS, [flag_rows(one) for one in helps.values()])

    blocks = [" · ".join(f"[{name}](#conclave-{name})" for name in commands), COMMANDS_INTRODUCTION, parsed.notes]
    blocks += ["## Flags of all commands", table(FLAG_HEAD, flag_rows(parsed, GLOBAL_SECTIONS))]
    blocks += command_blocks(helps, groups)
    blocks += ["## Shared flags", "A command takes those of a group's flags that its own table names.", *group_blocks(FLAG_HEAD, groups)]
    return page("Command line", *blocks)


def file_keys(section: str) -> list[str]:
    """The keys of a section of the configuration file. The server lists them when it refuses an unknown one."""
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        print(f"{section}\nunknown = 1", file=file, flush=True)
        refusal = conclave("server", "--config", file.name, code=2)
    return re.findall(r"`(\w+)`", refusal.split("expected one of")[1])


def settings_table(keys: list[str], flag_prefix: str, flags: dict[str, str]) -> str:
    """Takes the flags of these keys out of `flags`."""
    rows = []
    for key in keys:
        flag = flag_prefix + key.replace("_", "-")
        text, variable, rest = re.split(r" \[env: (\w+)=?\]", flags.pop(flag))
        rows.append([f"`{key}`", f"`{flag}` `{variable}`", prose(text + rest)])
    return table(("key", "flag and variable", "meaning"), rows)


def configuration_page() -> str:
    flags = {name.split()[0]: text for name, text in parse_help("server").sections["Options"].items()}
    server = settings_table([key for key in file_keys("") if key not in ("audit", "backup", *RARELY_NEEDED)], "--", flags)
    rarely_needed = settings_table(list(RARELY_NEEDED), "--", flags)
    backup = settings_table(file_keys("[backup]"), "--backup-", flags)
    if list(flags) != ["--config", "--check", "--format"]:
        sys.exit(f"flags of the server without a key in the file: {list(flags)}")
    # Audit devices have no flags, and so no `--help`: their keys are described by hand.
    audit_keys = [f"`{key}`" for key in file_keys("[[audit]]")]
    described = (DOCS / "operating/audit-log.md").read_text(encoding="utf-8")
    if missing := [key for key in audit_keys if key not in described]:
        sys.exit(f"operating/audit-log.md does not describe {', '.join(missing)}")
    return page(
        "Configuration of the server",
        CONFIGURATION_INTRODUCTION,
        "## Server",
        server,
        "## Backup",
        "The section `[backup]` is a [backup schedule](../operating/backups.md).",
        backup,
        "## Audit devices",
        "Each section `[[audit]]` is an [audit device](../operating/audit-log.md#devices-in-the-configuration-file). It has no flags.\n"
        f"Its keys are {', '.join(audit_keys)}.",
        "## Rarely needed",
        "Leave these unset. A node adapts its timeouts to its links and disks, and limits its log by its size. A timeout that you set is fixed:\n"
        "[an election](../internals/consensus.md#timing) then begins after the longer election timeout plus a random time between the two, and requests\n"
        "fail if that outlasts their wait.",
        rarely_needed,
    )


@contextmanager
def running_cluster() -> Iterator[Path]:
    """Yields the path of a running cluster's `cluster.json`."""
    if given := os.environ.get("CLUSTER_JSON"):
        yield Path(given)
        return
    with tempfile.TemporaryDirectory() as folder:
        conclave("dev", "--nodes", "1", "--dir", folder, "--base-port", "0", "--detach")
        try:
            yield Path(folder, "cluster.json")
        finally:
            conclave("dev", "--stop", folder)


def main() -> None:
    with running_cluster() as cluster_json:
        document = openapi(cluster_json)
    pages = {"api.md": api_page(document), "command-line.md": command_line_page(), "configuration.md": configuration_page()}
    files = {DOCS / "reference" / name: text for name, text in pages.items()}
    files[console_types.FILE] = console_types.render(document, UPDATE)
    files |= alerts.render()

    differences: list[str] = []
    for path, text in files.items():
        if sys.argv[1:] == ["--write"]:
            path.write_text(text, encoding="utf-8")
        stored = path.read_text(encoding="utf-8")
        differences += difflib.unified_diff(stored.splitlines(), text.splitlines(), path.name, "its source", n=0, lineterm="")
    if differences:
        sys.exit("\n".join([*differences, f"The reference differs from its source. To update it: {UPDATE}"]))


if __name__ == "__main__":
    main()
