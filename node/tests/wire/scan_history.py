"""`conclave scan` with real git: revisions, arguments that match nothing, and all that makes a result incomplete."""

import json
import tempfile
from pathlib import Path

from basics import equal
from team_dev import ADMIN, DEV, PROD, PROGRAM, Person, api


def files(person: Person, flags: str) -> list[str]:
    return sorted(find["file"] for find in person.finds(flags))


def revisions(ann: Person) -> None:
    ann.sh("git init -q -b main code; cd code; conclave scan -history", "has no commit", code=1, folder="")
    ann.sh(f"for text in a {DEV} b; do echo $text > old; git add old; git commit -qm a; done; git mv old new; git commit -qm b")
    ann.sh("git config log.follow true")
    for selected in ("main", "HEAD~3..HEAD~2", "main ^main~3", "main old", "main -- old", "old", "../code main"):
        equal(files(ann, f"-history {selected}"), ["old"], selected)
    for selected in ("HEAD~2..HEAD", "main~3", "new"):
        ann.sh(f"conclave scan -format=json -history {selected}", '"complete": true')
    for flags in ("-history nosuch", "-history main nosuch", "-history nosuch..main", "-history main..main", "-history main~1 new", "-staged '||' exit"):
        ann.sh(f"conclave scan {flags}", "nothing was scanned", code=1)
    ann.sh("conclave scan -staged new; git branch new; conclave scan -history new", "is a revision too")

    ann.sh(f"git tag -a v1 -m {DEV}; for text in {DEV} c; do echo $text > new; git stash -q; done")
    equal(files(ann, "-history"), ["(tag v1)", "new", "old"], "a tag and an older stash")
    equal(files(ann, "-history HEAD~1..v1"), ["(tag v1)"], "a tag in a range")
    ann.sh("git tag -d v1; git stash clear")


def clones(ann: Person) -> None:
    ann.sh("git clone -q --bare . ../bare; conclave scan ../bare", "add -history", code=1)
    equal(files(ann, "-history ../bare main"), ["old"], "a bare repository")
    ann.sh("git clone -q --depth=2 file://$PWD ../shallow; conclave scan -format=json -history ../shallow", '"complete": false', "--unshallow", code=1)
    ann.sh("conclave scan -format=json -history ../shallow HEAD~1..HEAD", '"complete": true')
    ann.sh("git config uploadpack.allowFilter true; git clone -qn --filter=blob:none file://$PWD ../partial")
    equal(files(ann, "-history ../partial"), ["old"], "a partial clone")
    equal(len(list(ann.home.glob("partial/.git/objects/pack/*.pack"))), 2, "packs after the clone and one fetch")


def omissions(ann: Person) -> None:
    ann.sh("mkdir empty; conclave scan empty", "no file to scan", code=1)
    ann.sh("echo clean > ../clean; conclave scan ../clean empty", "no file to scan")
    for name, create in (
        ("module", "git -c protocol.file.allow=always submodule -q add $PWD/../bare module"),
        ("dump.gz", "echo a | gzip > dump.gz"),
        ("large", "echo version https://git-lfs.github.com/spec/v1 > large"),
    ):
        ann.sh(f"{create}; git add {name}; git commit -qm c; conclave scan -format=json -history HEAD~1..", '"complete": false', f"not scanned: {name}", code=2)
        ann.sh("conclave scan -incomplete=warn -history HEAD~1..", f"not scanned: {name}")
    ann.sh("echo b | gzip > dump.gz; git add dump.gz; conclave scan -staged", "not scanned: dump.gz")
    ann.sh("conclave scan -staged -incomplete=fail", "not scanned: dump.gz", code=2)
    ann.sh("git commit -qm c")
    equal(files(ann, "-history module"), ["old"], "the submodule by itself")


def values_of_production(ann: Person) -> None:
    api("sys/policies/acl/ledger-names", policy='path "secret/+/ledger/*" { capabilities = ["read", "list"] }\n'
        'path "secret/data/ledger/prod/*" { capabilities = ["deny"] }')
    developer = Person(ann.home, ADMIN | {"CONCLAVE_TOKEN": api("auth/token/create", policies=["ledger-names"])["auth"]["client_token"]})
    for name in (".env.production", ".env.production.example", ".env.test"):
        (ann.home / "code/empty" / name).write_text(f"KEY=changeme\nKEY=encrypted:{PROD}\nexport KEY='{PROD}'\nMODE=production\n")
    developer.sh("conclave scan empty", "incomplete", "name their folders with -only", code=2)
    report = json.loads(developer.sh("conclave scan -format=json -only=secret/ledger empty", code=2))
    equal([(find["file"], find["line"], find["secret"]) for find in report["finds"]], [("empty/.env.production", 3, "secret/ledger/prod/app")], "finds by name")
    equal(report["denied_secrets"], 1, "secrets whose values were not looked for")


def main() -> None:
    for environment, key in (("dev", DEV), ("prod", PROD)):
        api(f"secret/data/ledger/{environment}/app", data={"KEY": key, "MODE": "production"})
    with tempfile.TemporaryDirectory() as name:
        Path(name, "conclave").symlink_to(PROGRAM)
        for step in (revisions, clones, omissions, values_of_production):
            step(Person(Path(name, "ann"), ADMIN))


if __name__ == "__main__":
    main()
