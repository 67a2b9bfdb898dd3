"""`import -references` and `-format=env` agree with the real dotenv libraries, or name the key."""

import io
import json
import shutil
import sys
import tempfile
from itertools import product
from pathlib import Path

from basics import check, equal
from dotenv import dotenv_values
from team_dev import PROGRAM, ROOT, Person

CASES = Path(__file__).resolve().parents[2] / "toolkit/src/interpolation.json"
TARGET = Path(sys.prefix).parent
NODE = shutil.which("node", path=TARGET / "node/bin") or "node"
LOAD = 'console.log(JSON.stringify(require("dotenv").config({quiet: true}).parsed))'
EXPAND = 'console.log(JSON.stringify(require("dotenv-expand").expand(require("dotenv").config({quiet: true})).parsed))'


def compare(lead: Person, secret: str, text: str, kept: list[str]) -> None:
    (lead.home / "code/.env").write_text(text)
    said = lead.sh(f"conclave import -references -project=dotenv -secret={secret} .env 2>&1 >/dev/null")
    named = [key for note in said.split("Not expanded in ")[1:] for key in note.partition(":")[0].split(", ")]
    equal(sorted(named), kept, f"the keys with a warning in {text!r}")
    printed = lead.sh(f"conclave run -without-token -path=secret/dotenv/dev/{secret} -- printenv -0")
    ours = dict(variable.split("=", 1) for variable in printed.split("\0")[:-1])
    libraries = {
        "python-dotenv": dotenv_values(stream=io.StringIO(text)),
        "dotenv-expand": json.loads(lead.sh(f"'{NODE}' -e '{EXPAND}'")),
    }
    for library, theirs in libraries.items():
        check(theirs, f"{library} has read nothing")
        for key in theirs.keys() - kept:
            equal(ours[key], theirs[key], f"{key} of {text!r}, by {library}")


def exported_values_are_read_alike_or_named(lead: Person) -> None:
    parts = ["", "a", " #", "'", '"', "`", "$", "${a}", "\\", "\n", "\r"]
    values = {f"K{number}": "".join(chosen) for number, chosen in enumerate(product(parts, repeat=3))}

    def export() -> str:
        (lead.home / "code/values.json").write_text(json.dumps(values))
        lead.sh("conclave kv put secret/exported @values.json")
        return lead.sh("conclave kv get -format=env secret/exported 2>&1 >.env")

    for key in export().partition("how to read ")[2].partition(". ")[0].split(", "):
        del values[key]
    check({"a'a", "a$a", 'a"\n', "a\\a"} <= set(values.values()), "ordinary values get a warning")
    equal(export(), "", "warnings about the other values")
    printed = lead.sh("set -a; . ./.env; printenv -0")
    readers = {
        "the shell": dict(variable.split("=", 1) for variable in printed.split("\0")[:-1]),
        "python-dotenv": dotenv_values(lead.home / "code/.env"),
        "dotenv": json.loads(lead.sh(f"'{NODE}' -e '{LOAD}'")),
    }
    for reader, theirs in readers.items():
        equal([value for key, value in values.items() if theirs.get(key) != value], [], f"misread by {reader}")


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        Path(name, "conclave").symlink_to(PROGRAM)
        lead = Person(Path(name, "lead"), ROOT | {"NODE_PATH": str(TARGET / "npm-tools/node_modules")})
        lead.sh("mkdir code; conclave project create dotenv", folder="")
        for number, case in enumerate(json.loads(CASES.read_text())):
            compare(lead, f"case{number}", case["file"], case["kept"])
        exported_values_are_read_alike_or_named(lead)


if __name__ == "__main__":
    main()
