"""`conclave import` puts the values of files where they were meant to go, as they were meant, or refuses them."""

import json
import tempfile
from pathlib import Path
from typing import Any

from basics import check, equal
from team_dev import ADMIN, PASSWORD, PROGRAM, Person, api
from wire import NODES

VERCEL = '# Created by Vercel CLI\nHIDDEN=""\nMASKED="[SENSITIVE]"\nSAID="a "b""\nVERCEL="1"\nVERCEL_ENV="{}"\n'


def write(person: Person, files: dict[str, str]) -> None:
    for name, text in files.items():
        path = person.home / "code" / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)


def stored(person: Person, path: str) -> Any:
    return json.loads(person.sh(f"conclave kv get -format=json -field=data secret/{path}"))


def refuses(person: Person, line: str, *words: str, code: int = 1) -> None:
    check("canary" not in person.sh(f"{line} 2>&1", *words, code=code), f"{line} repeats a value")


def maintainer(admin: Person) -> Person:
    admin.sh("mkdir code; conclave project create mill -environments=dev,staging,prod,eu; conclave project update -production=prod,eu mill", folder="")
    api("sys/auth/mill", type="userpass")
    api("auth/mill/users/mia", password=PASSWORD)
    admin.sh("conclave project member add -role=maintainer mill mill/mia; conclave setup mill")
    return Person(admin.home, ADMIN | {"CONCLAVE_TOKEN": api("auth/mill/login/mia", password=PASSWORD)["auth"]["client_token"]})


def names_select_environments(mia: Person) -> None:
    live = "KEY=canary\n"
    write(mia, {".env.development": "KEY=test\n", ".env.production": live, ".env.eu": live, "live.env": live, "prod/.env": live, ".env.prod.bak": live})
    mia.sh("conclave import .env.development .env.production", "mill/dev/app", "mill/prod/app")
    for words in ("-env=dev .env.production", "-env=staging .env.eu", "live.env", "-env=dev prod/.env", ".env.production secret/mill/dev/app",
                  "-env=prod .env.development", ".env.development secret/mill/eu/app"):
        refuses(mia, f"conclave import {words}", "production", "-force")
    refuses(mia, "CONCLAVE_ENV=dev conclave import .env.production", "the environment prod or eu")
    write(mia, {"prod.json": '{"KEY": "canary"}', ".env.ci": live, "own.json": '{"URL": "${#KEY}"}'})
    refuses(mia, "conclave import -env=prod .env.ci", "prod is production")
    refuses(mia, "cd prod; conclave import .env", "by its folder")
    refuses(mia, "conclave import own.json", "looks like a reference")
    for words in ("kv put secret/mill/dev/app", "kv patch secret/mill/dev/app", "project propose -reason=x mill/dev"):
        refuses(mia, f"conclave {words} @prod.json", "dev is not production")
    refuses(mia, "conclave import .env.prod.bak", "-env=NAME")
    refuses(mia, """echo '{"KEY": "canary", "DOPPLER_ENVIRONMENT": "prd"}' | conclave import -""", "an export of prd")
    equal([stored(mia, f"mill/{name}/app") for name in ("dev", "prod")], [{"KEY": "test"}, {"KEY": "canary"}], "each file's place")

    mia.sh("conclave import -env=staging .env.development; conclave import -env=staging -secret=copy -force .env.production")
    equal(stored(mia, "mill/staging/copy"), {"KEY": "canary"}, "a file that was forced")


def services_keep_the_rule(admin: Person) -> None:
    added = api("sys/projects/mill/services/staging/ci", write=True)["data"]
    service = Person(admin.home, ADMIN | {"CONCLAVE_ROLE_ID": added["role_id"], "CONCLAVE_SECRET_ID": added["secret_id"]})
    refuses(service, "conclave import .env.production", "staging is not production")
    refuses(service, "conclave import .env.production secret/mill/staging/app", "is not production")
    service.sh("echo BUILD=1 | conclave import -", "mill/staging/app")


def placeholders_replace_nothing(mia: Person) -> None:
    write(mia, {".env.example": "KEY=change-me\nPORT=80\nPW=\nURL=pg://${PW}@${KEY}\n", ".env.local": VERCEL.format("production")})
    mia.sh("conclave import .env.example", "keep their stored values", "Not imported", "PW, URL", code=2)
    equal(stored(mia, "mill/dev/app"), {"KEY": "test", "PORT": "80"}, "the keys after a template")
    mia.sh("conclave set PW=real; conclave import .env.example; conclave import -force .env.example secret/mill/dev/app")
    equal(stored(mia, "mill/dev/app"), {"KEY": "test", "PORT": "80", "PW": "real", "URL": "pg://real@test"}, "a template's reference")
    refuses(mia, "conclave import -env=prod .env.example", "template")

    refuses(mia, "conclave import .env.local", "an export of production")
    mia.sh("conclave set -env=eu HIDDEN=real; conclave import -env=eu .env.local", "refer to: MASKED", code=2)
    equal(stored(mia, "mill/eu/app"), {"HIDDEN": "real", "SAID": 'a "b"'}, "the keys after Vercel's file")

    refuses(mia, "echo PW= | conclave import - secret/mill/dev/app", "would empty PW", "-force", code=2)
    equal(mia.sh("echo PORT= | conclave import -force - secret/mill/dev/app >&2; conclave get PORT; conclave get PW"), "real", "a blank on purpose")
    mia.sh("echo PROXY= | conclave import -", "new keys are empty: PROXY")


def two_values_are_refused(mia: Person) -> None:
    write(mia, {"a.env": "A=1\nZ=canary\n", "b.json": '{\n"A": "1",\n\n"Z": "2"}', "c.env": "A=1\nC=${A}${Z}\n2FA=x\n", "twice.env": "Z=canary\nZ=2\n"})
    refuses(mia, "conclave import a.env b.json", "line 2 of a.env and line 4 of b.json")
    refuses(mia, "conclave import twice.env", "lines 1 and 2")
    refuses(mia, "conclave set Z=canary A=1 Z=2", "pairs 1 and 3")
    refuses(mia, "conclave import a.env missing.env", "missing.env: it cannot be read")
    mia.sh("conclave set -secret=two A=1 A=1; conclave import -secret=two a.env c.env")
    equal(stored(mia, "mill/dev/two"), {"A": "1", "Z": "canary", "C": "1canary", "2FA": "x"}, "two files as one")


def variables_become_references(admin: Person, mia: Person) -> None:
    texts = {"DOLLAR": "pa$$w0rd$", "QUOTED": "${PW}", "OURS": "${#PW}", "OPEN": "a${b"}
    write(mia, {".env": "PW=one\nURL=pg://${PW}\nDOLLAR=pa$$w0rd$\nQUOTED='${PW}'\nOURS=${#PW}\nOPEN=a${b\n"})
    mia.sh("conclave import -force -secret=linked .env; conclave set -secret=linked PW=two; conclave import -secret=text -without-references .env")
    equal(stored(mia, "mill/dev/linked"), texts | {"PW": "two", "URL": "pg://two"}, "a reference")
    equal(stored(mia, "mill/dev/text"), texts | {"PW": "one", "URL": "pg://${PW}"}, "the file's text")

    line = "mkdir split; cd split; conclave set -env=staging -secret=db PW=old; conclave setup -env=staging -secret=app -secret=db mill"
    equal(mia.sh(f"{{ {line}; conclave import -force ../.env; conclave set PW=new; }} >&2; conclave get URL"), "pg://new", "a key of another secret")

    admin.sh("conclave secrets enable -path=mill-v1 kv; conclave import a.env mill-v1/plain")
    refuses(admin, "conclave import -force .env mill-v1/app", "URL would become references", "-without-references")


def failures_have_their_exit_codes(mia: Person) -> None:
    mia.sh("conclave kv diff secret/mill/dev/app secret/mill/prod/app; conclave kv diff -require-keys secret/mill/prod/ secret/mill/dev/")
    for sides in ("secret/mill/dev/app secret/mill/prod/app", "secret/mill/staging/ secret/mill/dev/"):
        mia.sh(f"conclave kv diff -require-keys {sides}", code=2)
    for flag in ("", "-mask", "-watch"):
        mia.sh(f"conclave run -secret=app {flag} -- no-such-program", "cannot run", code=127)
        mia.sh(f"conclave run -secret=app {flag} -- ./a.env", "cannot run", code=126)


def the_only_cluster_is_used_anywhere(mia: Person) -> None:
    laptop = Person(mia.home, {})
    laptop.sh(f"conclave login -no-print {mia.variables['CONCLAVE_TOKEN']}")
    # The first command only prints its request, so that a failure sends nothing to the default address.
    laptop.sh("conclave read -output-curl-string sys/projects", f"{NODES[0]['api_addr']}/v1/sys/projects", folder="")
    laptop.sh("conclave project list", "mill", "the only cluster", folder="")


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        Path(name, "conclave").symlink_to(PROGRAM)
        admin = Person(Path(name, "lead"), ADMIN)
        mia = maintainer(admin)
        names_select_environments(mia)
        services_keep_the_rule(admin)
        placeholders_replace_nothing(mia)
        two_values_are_refused(mia)
        variables_become_references(admin, mia)
        failures_have_their_exit_codes(mia)
        the_only_cluster_is_used_anywhere(mia)


if __name__ == "__main__":
    main()
