"""Single cases of the rules about access, as an invited administrator. `access_model_holders.py` draws random ones.

It revokes the root token, so it needs its own cluster.
"""

import os
import subprocess
import tempfile
import time
from pathlib import Path

from administrator import MOUNT, NAME, PASSWORD
from basics import check, equal
from team_calls import FORCE, NODE, read, refused, run, send
from wire import NODES, ROOT_TOKEN, TOKEN, environment, request

HOUR = 3_600


def ask(method, path, body=None, token=TOKEN, headers=None):
    return request(NODE, method, f"/v1/{path}", body, token=token, headers=headers)


def policy(name, rules):
    text = "\n".join(f'path "{path}" {{ capabilities = ["{capability}"] }}' for path, capability in rules.items())
    send("POST", f"sys/policies/acl/{name}", {"policy": text})


def user(name, policies="", **settings):
    """Returns the answer to a login."""
    send("POST", f"auth/userpass/users/{name}", {"password": PASSWORD, "token_policies": policies, **settings})
    return send("POST", f"auth/userpass/login/{name}", {"password": PASSWORD}, "")["auth"]


def a_scan_shows_nothing_below_a_denied_folder():
    policy("scanner", {"secret/metadata/*": "scan", "secret/metadata/+/prod/*": "deny"})
    equal(send("SCAN", "secret/metadata/shop/", None, user("sam", "scanner")["client_token"])["data"]["keys"], ["dev/app"], "the scan")


def a_restore_lifts_no_deny_without_force():
    kim = user("kim", "readers")["client_token"]
    with tempfile.TemporaryDirectory() as folder:
        run(f"operator snapshot save {folder}/backup")
        send("POST", "auth/userpass/users/kim", {"token_policies": "readers,no-prod"})
        check("needs -force" in str(run(f"operator snapshot restore -dry-run {folder}/backup")), "the dry run names the harm")
        refused(f"operator snapshot restore -yes {folder}/backup", 'A deny stops applying to the user "kim"')
        equal(read("shop/prod/app", kim), 403, "after the refusal")
        run(f"operator snapshot restore -force {folder}/backup")
    equal(read("shop/prod/app", kim), {"key": "prod"}, "after the forced restore")


def a_deleted_user_is_told_from_a_namesake():
    user("ned", "readers")
    run("project member add -role=developer shop ned")
    run("team create ops ned")
    run("delete auth/userpass/users/ned")
    check("secret/shop/prod/app" in str(run("identity offboard -dry-run ned")), "the offboarding says what ned could read")

    equal(read("shop/dev/app", user("ned")["client_token"]), 403, "what a namesake reads")
    members = send("GET", "sys/teams")["data"]["key_info"]["ops"]["members"]
    equal([(one["name"], one["disabled"]) for one in members], [("ned", True)], "the team")
    run("team remove ops ned")
    run("project member remove shop ned")


def tokens_say_how_long_they_last():
    equal(user("tim")["lease_duration"], 12 * HOUR, "a login")
    equal(send("POST", "auth/token/create", {"policies": ["readers"]})["auth"]["lease_duration"], 12 * HOUR, "its child")
    refused("token create -policy=readers -ttl=24h", "-orphan")

    send("POST", "auth/token/roles/ci", {"allowed_policies": "readers", "orphan": True})
    job = send("POST", "auth/token/create/ci", {})["auth"]["client_token"]
    send("DELETE", "auth/token/roles/ci", headers=FORCE)
    check(b"not renewing" in ask("POST", "auth/token/renew-self", {}, job).body, "a token of a deleted role is not renewed")


def commands_renew_the_stored_token():
    user("rob", "readers", token_ttl="1h")
    with tempfile.TemporaryDirectory() as home:
        variables = {name: value for name, value in environment(NODES[0]).items() if "TOKEN" not in name} | {"HOME": home}

        def command(*arguments):
            return subprocess.run([os.environ["CONCLAVE"], *arguments], env=variables, capture_output=True, text=True, check=True).stdout

        command("login", "-method=userpass", "username=rob", f"password={PASSWORD}")
        command("token", "renew", "-increment=10m")
        for file in Path(home).rglob("*"):
            os.utime(file, (time.time() - HOUR / 2,) * 2)
        command("kv", "get", "secret/shop/dev/app")
        check(int(command("read", "-field=ttl", "auth/token/lookup-self")) > HOUR / 2, "the token is renewed")


def an_access_key_is_no_administrator():
    run("access-key create -policy=administrator")
    equal(ask("DELETE", f"auth/{MOUNT}/users/{NAME}").headers["X-Conclave-Error"], "last_administrator", "deleting the last administrator")


send("POST", "auth/token/revoke-self", None, ROOT_TOKEN)
run("auth enable userpass")
run("project create shop")
for name in ("dev", "prod"):
    send("POST", f"secret/data/shop/{name}/app", {"data": {"key": name}})
policy("readers", {"secret/data/shop/*": "read"})
policy("no-prod", {"secret/+/prod/*": "deny"})

a_scan_shows_nothing_below_a_denied_folder()
a_restore_lifts_no_deny_without_force()
a_deleted_user_is_told_from_a_namesake()
tokens_say_how_long_they_last()
commands_renew_the_stored_token()
an_access_key_is_no_administrator()
