"""`import` and `-format=env` agree with the real dotenv libraries and Docker Compose, or name the key.

With the argument `all` it tries every text of three parts, and otherwise a sample of them.
"""

import json
import re
import sys
import tempfile
from itertools import product
from pathlib import Path

from basics import check, equal
from env_readers import by_compose, by_libraries, variables
from team_dev import ADMIN, PROGRAM, Person, api

CASES = Path(__file__).resolve().parents[2] / "tools/toolkit/src/interpolation.json"
PARTS = ["", "t", "1", " ", "#", "'", '"', "`", "$", "(true)", "\\", "\n", "\r", "\t", "é"]
SHORT = [between.join(chosen) for between in ("", "${A}") for chosen in product(PARTS, repeat=2)]
LONG = sorted({"".join(chosen) for chosen in product(PARTS, repeat=3)})
# The time of dotenv-expand grows with the square of the number of keys.
BATCHES = 23
ORDINARY = ["t t", "t #", "t$", "t\\t", "t#", "t\n'", "t't", "t$ ", 't"\n', "t${A}t"]


def import_file(lead: Person, secret: str, text: str) -> list[str]:
    """Returns the keys that have a warning."""
    (lead.home / "code/.env").write_bytes(text.encode())
    said = lead.sh(f"conclave import -force -project=dotenv -secret={secret} .env 2>&1 >/dev/null")
    return sorted(key for keys in re.findall(r"(?:Not expanded in|disagree on) ([\w, ]+):", said) for key in keys.split(", "))


def compare(lead: Person, secret: str, named: list[str]) -> None:
    ours = json.loads(lead.sh(f"conclave kv get -format=json -field=data secret/dotenv/dev/{secret}"))
    loaders = by_libraries(lead) | {"Compose": by_compose(lead)}
    # This one expands nothing.
    if "${" in (lead.home / "code/.env").read_text():
        del loaders["dotenv"]
    # These give up the whole file for one value that they cannot read.
    for loader in ("Compose", "Next.js"):
        if named and not loaders[loader]:
            del loaders[loader]

    for loader, theirs in loaders.items():
        check(theirs, f"{loader} has read nothing of {secret}")
        equal({key: (ours[key], theirs.get(key)) for key in ours.keys() - named if theirs.get(key) != ours[key]}, {}, f"{secret}, by {loader}")


def imported_values_are_read_alike_or_named(lead: Person, texts: list[str]) -> None:
    written = [text for text in texts if not re.search("^[ \t]*['\"`]|[\r\n]", text)]
    written += [f"'{text}'" for text in texts if not re.search("['\r]", text)]
    written += [f'"{text}"' for text in texts if re.fullmatch(r'([^"\\\r]|\\[^\r])*', text)]
    lines = {f"K{number}": text for number, text in enumerate(written)}
    # The short ones with a $ or a backslash are also inserted into another value.
    lines |= {f"R{number}": f"x${{K{number}}}x" for number, text in enumerate(written) if len(text.strip("'")) < 3 and re.search(r"[$\\]", text)}

    def import_lines(secret: str) -> list[str]:
        lead.sh(f"conclave kv metadata delete secret/dotenv/dev/{secret}")
        return import_file(lead, secret, "A=a\n" + "".join(f"{key}={text}\n" for key, text in lines.items()))

    for key in import_lines("all"):
        del lines[key]
    check({"t t", "t #", "t$", "t\\t", "'t#'", '"t\n\'"', "t${A}t"} <= set(lines.values()), "ordinary values get a warning")
    equal(import_lines("expanded"), [], "warnings about the other values")
    compare(lead, "expanded", [])

    lines = {key: text for key, text in lines.items() if "${" not in text}
    import_lines("plain")
    compare(lead, "plain", [])


def exported_values_are_read_alike_or_named(lead: Person, texts: list[str]) -> None:
    values = {f"K{number}": text for number, text in enumerate(texts)} | {"a.b": "t", "a-b": "t"}

    def export() -> str:
        api("secret/data/exported", data=values)
        return lead.sh("conclave kv get -format=env secret/exported 2>&1 >.env")

    for key in export().partition("how to read ")[2].partition(". ")[0].split(", "):
        del values[key]
    check({"t't", "t$ ", 't"\n', "t\\t"} <= set(values.values()), "ordinary values get a warning")
    equal(export(), "", "warnings about the other values")
    readers = by_libraries(lead) | {"Compose": by_compose(lead), "the shell": variables(lead.sh("set -a; . ./.env; printenv -0"))}
    for reader, theirs in readers.items():
        equal([value for key, value in values.items() if theirs.get(key) != value], [], f"misread by {reader}")


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        Path(name, "conclave").symlink_to(PROGRAM)
        lead = Person(Path(name, "lead"), ADMIN)
        lead.sh("mkdir code; conclave project create dotenv", folder="")
        for number, case in enumerate(json.loads(CASES.read_text())):
            named = import_file(lead, f"case{number}", case["file"])
            equal(named, sorted(case["kept"] + case["disputed"]), f"the keys with a warning in {case['file']!r}")
            compare(lead, f"case{number}", named)

        batches = [SHORT[::2], SHORT[1::2], *(LONG[start::BATCHES] for start in range(BATCHES))]
        for batch in batches if sys.argv[1:] == ["all"] else batches[:3]:
            imported_values_are_read_alike_or_named(lead, ORDINARY + batch)
            exported_values_are_read_alike_or_named(lead, ORDINARY + batch)


if __name__ == "__main__":
    main()
