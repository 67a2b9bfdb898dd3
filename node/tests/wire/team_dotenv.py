"""After `import -references`, an application gets what the real python-dotenv and dotenv-expand give it, or the import names the key."""

import io
import json
import shutil
import sys
import tempfile
from pathlib import Path

from basics import check, equal
from dotenv import dotenv_values
from team_dev import PROGRAM, ROOT, Person

CASES = Path(__file__).resolve().parents[2] / "toolkit/src/interpolation.json"
TARGET = Path(sys.prefix).parent
NODE = shutil.which("node", path=TARGET / "node/bin") or "node"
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


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        Path(name, "conclave").symlink_to(PROGRAM)
        lead = Person(Path(name, "lead"), ROOT | {"NODE_PATH": str(TARGET / "npm-tools/node_modules")})
        lead.sh("mkdir code; conclave project create dotenv", folder="")
        for number, case in enumerate(json.loads(CASES.read_text())):
            compare(lead, f"case{number}", case["file"], case["kept"])


if __name__ == "__main__":
    main()
