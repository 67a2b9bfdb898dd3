"""A team's ordinary week, by people who are not root and scripts without a terminal. No line needs -force. It needs its own cluster."""

import json
import os
import subprocess
import tempfile
from pathlib import Path

from basics import check, equal
from team_people import call, invite, join
from wire import NODES, ROOT_TOKEN, TOKEN, environment

FOLDER = tempfile.TemporaryDirectory()
PATH = f"{Path(os.environ['CONCLAVE']).parent}:{Path(os.environ['BAO']).parent}:{os.environ['PATH']}"


def sh(token, script, **variables):
    check("-force" not in script, "the week has a forced line")
    variables = environment(NODES[0], token) | {"HOME": FOLDER.name, "PATH": PATH} | variables
    done = subprocess.run(["sh", "-exc", script], cwd=FOLDER.name, env=variables, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                          timeout=120, check=False)
    equal(done.returncode, 0, f"the exit code after {done.stderr[-2000:]}")
    return done.stdout


def add_service(token, place):
    added = json.loads(sh(token, f"conclave project service add -format=json {place} web"))
    return {"CONCLAVE_ROLE_ID": added["role_id"], "CONCLAVE_SECRET_ID": added["secret_id"]}


def variables_of(service):
    lines = sh("", "cd /; conclave run -- env", **service).splitlines()
    return dict(line.split("=", 1) for line in lines if "=" in line)


def monday_brings_the_files_in():
    sh(LEA, """
        printf 'DB_PASSWORD=dev\\nDATABASE_URL=postgres://app:${DB_PASSWORD}@localhost/shop\\nLOG_LEVEL=debug\\n' > .env.development
        printf 'DB_PASSWORD=live\\nDATABASE_URL=postgres://app:${DB_PASSWORD}@db/shop\\nLOG_LEVEL=warn\\nOLD_FLAG=1\\n' > .env.production
        conclave import -project=shop .env.development
        conclave import -project=shop .env.production
        conclave import -project=shop .env.production
        conclave project promote shop/dev staging
    """)


def tuesday_ships_a_feature():
    sh(DAN, """
        conclave set -project=shop -env=dev FEATURE_URL=https://dev.example
        conclave project promote shop/dev staging
        conclave project preview create -from=staging shop/pr-7
        conclave set -project=shop -env=pr-7 LOG_LEVEL=trace
        conclave unset -project=shop -env=pr-7 FEATURE_URL
        conclave project preview remove shop/pr-7
    """)
    asked = sh(DAN, "conclave set -field=id -project=shop -env=prod -propose -reason=launch FEATURE_URL=https://example.com")
    sh(LEA, f"conclave access approve -yes {asked}")


def wednesday_shares_and_rotates():
    sh(TOKEN, """
        conclave project create common
        conclave set -project=common -env=prod MAIL_KEY=first
        conclave project share shop/prod 'secret/common/prod/app#MAIL_KEY'
        conclave set -project=shop -env=prod -references 'MAIL_KEY=${secret/common/prod/app#MAIL_KEY}'
        conclave set -project=common -env=prod MAIL_KEY=second
        bao kv patch secret/common/prod/app MAIL_HOST=mail
        conclave key rename -project=common -env=prod MAIL_KEY SMTP_KEY
    """)
    sh(LEA, "conclave set -project=shop -env=prod DB_PASSWORD=q8Zk/3LmT")


def thursday_mends_a_mistake_and_tidies_up():
    sh(LEA, """
        conclave set -project=shop -env=prod LOG_LEVEL=nonsense
        conclave key rollback -project=shop -env=prod LOG_LEVEL
        conclave unset -project=shop -env=prod OLD_FLAG
        VISUAL='sed -i s/warn/error/' conclave kv edit secret/shop/prod/app
        conclave kv put secret/shop/dev/scratch A=1 B=2
        conclave kv put secret/shop/dev/scratch C=3
        conclave kv metadata delete secret/shop/dev/scratch
        conclave project rename shop/staging test
    """)


def friday_automates_and_says_goodbye():
    sh(TOKEN, """
        bao kv put secret/shop/prod/planned REGION=eu BUCKET=one ZONE=a
        bao kv put secret/shop/prod/planned REGION=eu BUCKET=two
        conclave project service add shop/prod job
        conclave project service remove shop/prod job
        conclave identity offboard dan
    """)


# As the manual advises, root goes once an administrator has joined.
call("POST", "auth/token/revoke-self", ROOT_TOKEN)
sh(TOKEN, "conclave project create shop")
LEA = join(invite("lea", projects="shop", role="maintainer"))
DAN = join(invite("dan", LEA, projects="shop", role="developer"))
monday_brings_the_files_in()
WEB = add_service(LEA, "shop/prod")
add_service(LEA, "shop/staging")
for day in (tuesday_ships_a_feature, wednesday_shares_and_rotates, thursday_mends_a_mistake_and_tidies_up, friday_automates_and_says_goodbye):
    day()
    check("DATABASE_URL" in variables_of(WEB), f"the service after {day.__name__}")

expected = {"DATABASE_URL": "postgres://app:q8Zk%2F3LmT@db/shop", "LOG_LEVEL": "error", "MAIL_KEY": "second", "FEATURE_URL": "https://example.com", "OLD_FLAG": None}
found = variables_of(WEB)
equal({name: found.get(name) for name in expected}, expected, "the service's variables at the end of the week")
