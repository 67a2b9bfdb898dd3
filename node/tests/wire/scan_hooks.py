"""`scan -install-hook` beside hand-written hooks, and with the argument `tools` beside the real husky, lefthook and pre-commit."""

import os
import sys
import tempfile
from pathlib import Path

from basics import check, equal
from team_dev import ADMIN, DEV, PROGRAM, Person, api

TARGET = Path(sys.prefix).parent
INSTALL = "conclave scan -install-hook -only=secret/hooked -offline=warn"
DISPLACED = "does not scan for secrets any more"
# The user's own steps: the first leaves a mark, the second keeps the references of a push.
MARK = "touch ../committed"
KEEP = "cat > ../pushed"
PRE_COMMIT = "repos:\n- repo: local\n  hooks:\n  - {{id: own, name: own, language: system, pass_filenames: false, entry: '{}'}}\n"
LEFTHOOK = f"# Ours\npre-commit:\n  commands:\n    own:\n      run: {MARK}\npre-push:\n  jobs:\n    - run: {MARK}\n"


def repository(home: Path, files: dict[str, str], setup: str = "true") -> Person:
    tools = [home.parent, Path(sys.executable).parent, TARGET / "npm-tools/node_modules/.bin", TARGET / "node/bin", os.environ["PATH"]]
    person = Person(home, ADMIN | {"PATH": ":".join(map(str, tools))})
    person.sh("git init -q --bare remote; git init -q -b main code; git -C code remote add origin ../remote", folder="")
    for name, text in files.items():
        file = home / "code" / name
        file.parent.mkdir(exist_ok=True)
        file.write_text(text)
        file.chmod(0o755)
    person.sh(f"echo a > file; git add .; git commit -qnm a; git push -qu --no-verify origin main; {setup}")
    return person


def contents(person: Person) -> dict[Path, bytes]:
    return {file: file.read_bytes() for file in (person.home / "code").rglob("*") if file.is_file()}


def is_guarded(person: Person, reinstall: str = "true") -> None:
    person.sh("echo staged > file; git add file; echo unstaged >> file")
    before = contents(person)
    person.sh(INSTALL, "Tested both hooks")
    installed = contents(person)
    check(all(installed[file] == before[file] for file in before if file.name in ("file", "index")), "the index or a file has changed")
    person.sh(f"{INSTALL}; test ! -e ../committed; test ! -e ../pushed")
    check(contents(person) == installed, "a second installation changes something")

    output = person.sh(f"{reinstall}; git add .; git commit -m b 2>&1; test -e ../committed; git push -q", "0 finds")
    check(DISPLACED not in output, output)
    person.sh(f"echo {DEV} > file; git commit -am c", "file:1: KEY", code=1)
    person.sh("git checkout -qb side; CONCLAVE_TOKEN=expired git commit -am c", "NOT looked for")
    # Neither the branch at hand nor the first one that is pushed has the secret.
    person.sh("git checkout -q main; git push origin main:copy side", "file:1: KEY", code=1)
    person.sh(f"git commit -qn --allow-empty -m {DEV}; git push", "(message of", code=1)


def hand_written(top: Path) -> None:
    shell = {"pre-commit": f"#!/bin/bash -eu\nexec {MARK}", "pre-push": f"{KEEP}\nexit 0\n"}
    python = {name: f"#!{sys.executable}\nimport os\nos.system('{step}')\n" for name, step in (("pre-commit", MARK), ("pre-push", KEEP))}
    for name, folder, hooks, setup in (
        ("shell", ".git/hooks", shell, "true"),
        ("python", ".githooks", python, "git config core.hooksPath .githooks"),
        ("linked", "scripts", shell, "cd .git/hooks; ln -s ../../scripts/* ."),
        ("global", "../hooks", shell, "git config --global core.hooksPath '~/hooks'"),
    ):
        person = repository(top / name, {f"{folder}/{hook}": text for hook, text in hooks.items()}, setup)
        is_guarded(person)
        equal((person.home / "pushed").read_text().split()[::2], ["refs/heads/main"] * 2, f"the input of the {name} hook")
    person.sh(f"git init -q ../other; cd ../other; echo {DEV} > file; git add file; git commit -qm a")


def displaced(top: Path) -> None:
    person = repository(top / "displaced", {".conclave.toml": '[project]\nname = "hooked"\n'})
    person.sh(INSTALL)
    person.sh("git config core.hooksPath elsewhere; conclave scan; git config --unset core.hooksPath", DISPLACED)
    person.sh(f"git worktree add -q ../linked; cd ../linked; {INSTALL}; echo {DEV} > file; git commit -am b", "file:1: KEY", code=1)
    equal(person.sh("git commit --allow-empty -m b 2>&1").count("0 finds"), 1, "scans of one commit")
    person.sh(f"git tag -a v1 -m {DEV} HEAD~1; git push origin v1", "(tag v1)", code=1)
    person.sh("git push origin main:gone; git push origin :gone", "Nothing to scan")
    person.sh(f"sed -i '1a exit 0' .git/hooks/pre-commit; conclave run -- true; {INSTALL}", DISPLACED, INSTALL)
    for hook, reason in (("#!/nosuch/bash", "does not run the scan"), ("#!/usr/bin/ruby\nrun File.basename($0)", "depends on its file name")):
        (person.home / "code/.git/hooks/pre-commit").write_text(hook)
        person.sh(INSTALL, reason, code=1)


def husky(top: Path) -> None:
    person = repository(top / "husky", {".husky/pre-commit": f"{MARK}\nexit 0\n"})
    person.sh(f"{INSTALL}; husky; conclave scan", DISPLACED)
    person.sh(f"HUSKY=0 {INSTALL}", "does not run the scan", code=1)
    is_guarded(person, "husky")
    person.sh(f"git worktree add -q ../linked; cd ../linked; conclave scan; {INSTALL}", DISPLACED, "npx husky", code=1)
    person.sh(f"sed -i 's/^exit .c/exit 0/' .husky/_/h; {INSTALL}", "passes though the scan fails", code=1)


def lefthook(top: Path) -> None:
    person = repository(top / "lefthook", {"lefthook.yml": LEFTHOOK})
    person.sh(f"{INSTALL}; lefthook install; conclave scan", DISPLACED)
    is_guarded(person, "lefthook install")
    quiet = repository(top / "quiet", {"lefthook.toml": 'output = ["failure"]\n[pre-commit.commands.own]\nrun = "true"\n'}, "lefthook install")
    quiet.sh(f"{INSTALL}; git add .; git commit -m b", "can hide warnings")
    quiet.sh("echo b > file; CONCLAVE_TOKEN=expired git commit -am c", "NOT looked for", code=1)

    # The setting is in another file, or in a variable, and comes after the installation.
    extended = repository(top / "extended", {"lefthook.yml": f"extends: [shared.yml]\n{LEFTHOOK}", "shared.yml": "colors: false"}, "lefthook install")
    extended.sh(f"{INSTALL}; git add .; git commit -m b; echo b > file")
    extended.sh("LEFTHOOK_OUTPUT=failure CONCLAVE_TOKEN=expired git commit -am c", "NOT looked for", "could hide", code=1)
    extended.sh("echo 'output: [failure]' > shared.yml; CONCLAVE_TOKEN=expired git commit -am c", "NOT looked for", "could hide", code=1)
    extended.sh(INSTALL, "can hide warnings")


def pre_commit(top: Path) -> None:
    install = "pre-commit install -t pre-commit -t pre-push"
    person = repository(top / "pre-commit", {".pre-commit-config.yaml": PRE_COMMIT.format(MARK)}, install)
    is_guarded(person, install)
    person.sh(f"{install} -f; conclave scan", DISPLACED)
    for rest, reason in (("|| exit", "nothing was scanned"), ("-offline=warn", "NOT looked for")):
        (person.home / "code/.pre-commit-config.yaml").write_text(PRE_COMMIT.format(f"conclave scan -staged {rest}"))
        person.sh("CONCLAVE_TOKEN=expired git commit -am d", "Failed", reason, code=1)


def main() -> None:
    api("secret/data/hooked/dev/app", data={"KEY": DEV})
    with tempfile.TemporaryDirectory() as name:
        Path(name, "conclave").symlink_to(PROGRAM)
        top = Path(name)
        for step in (husky, lefthook, pre_commit) if sys.argv[1:] == ["tools"] else (hand_written, displaced):
            step(top)


if __name__ == "__main__":
    main()
