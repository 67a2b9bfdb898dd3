"""The guard refuses each harm by name at every API, accepts it with force, and lets harmless changes pass. It needs its own cluster."""

import json
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import unquote

import aws_clients
from basics import check, equal, eventually
from cloud_clients import azure, azure_refuses, google, google_refuses
from team_calls import FORCE, log_in, member, read, refused, run, send, write
from wire import NODES, TOKEN, bao, conclave, request


def ask(method, path, body=None, token=TOKEN, headers=None, node=-1):
    return request(NODES[node]["api_addr"], method, f"/v1/{path}", body, token=token, headers=headers)


def harmful(method, path, body, code, text, token=TOKEN, headers=None):
    answer = ask(method, path, body, token, headers)
    equal((answer.status, answer.headers["X-Conclave-Error"]), (400, code), f"{method} {path}: {answer.body!r}")
    check(text in answer.json["errors"][0], f"{method} {path} does not say {text!r}: {answer.body!r}")
    return answer.json["errors"][0]


def a_whole_write_keeps_a_services_keys():
    run("set -project=shop -env=prod A=1 B=2 C=3")
    check("lose B, C of secret/shop/prod/app" in bao(NODES[-1], "kv", "put", "secret/shop/prod/app", "A=2", code=2), "bao is not told why")
    refused("kv put secret/shop/prod/app A=2 B=2", "lose C", LEA)
    refused("set -project=shop -env=prod A=", "empties A", LEA)
    refused("set -project=shop -env=prod 'A= '", "empties A", LEA)
    refused("kv delete secret/shop/prod/app", "cannot start without", LEA)
    refused("kv mv secret/shop/prod/app secret/shop/prod/old", "cannot start without")
    aws_clients.refused("InvalidRequestException", aws_clients.client().delete_secret, "cannot start", SecretId="shop/prod/app")
    equal(read("shop/prod/app", log_in(WEB)), {"A": "1", "B": "2", "C": "3"}, "after the refusals")

    bao(NODES[-1], "kv", "put", "secret/shop/prod/app", "A=2", "B=2", "C=3", "D=4")
    bao(NODES[-1], "kv", "put", "secret/shop/prod/app", "A=2", "B=2", "C=3", code=2)
    bao(NODES[-1], "kv", "patch", "-remove-data=D", "secret/shop/prod/app")
    bao(NODES[-1], "kv", "put", "-header=X-Conclave-Force=true", "secret/shop/prod/app", "A=2", "B=2")
    equal(read("shop/prod/app"), {"A": "2", "B": "2"}, "after a forced write")

    run("kv delete -force secret/shop/prod/app")
    refused("set -project=shop -env=prod N=3", "Its last version is deleted")
    run("kv undelete -versions=4 secret/shop/prod/app")


def a_writer_learns_no_names_of_keys():
    send("PUT", "sys/policies/acl/writer", {"policy": 'path "secret/data/shop/prod/app" { capabilities = ["update"] }'})
    token = send("POST", "auth/token/create", {"policies": ["writer"]})["auth"]["client_token"]
    said = harmful("POST", "secret/data/shop/prod/app", {"data": {"N": "1"}}, "force_required", "not named here", token)
    check("A, B" not in said, said)


def terraform_removes_a_key_by_leaving_it_out():
    for data in ({"A": "1", "B": "2", "C": "3"}, {"A": "2", "B": ""}):
        send("POST", "secret/data/shop/prod/planned", {"data": data})
    harmful("POST", "secret/data/shop/prod/planned", {"data": {"N": "1"}}, "force_required", "lose A, B")
    refused("kv put secret/shop/prod/planned A=3", "lose B")
    run("set -project=shop -env=prod -secret=planned C=3")
    harmful("POST", "secret/data/shop/prod/planned", {"data": {"A": "2", "B": ""}}, "force_required", "lose C")


def secrets_that_nobody_needs_behave_as_in_vault():
    for path in ("free", "shop/dev/free"):
        run(f"kv put secret/{path} A=1 B=2")
        for words in (["put", f"secret/{path}", "N="], ["delete", f"secret/{path}"], ["metadata", "put", "-delete-version-after=1h", f"secret/{path}"],
                      ["put", f"secret/{path}", "M=1"], ["metadata", "delete", f"secret/{path}"]):
            bao(NODES[-1], "kv", *words)


def a_reference_holds_at_every_api():
    run("kv put secret/smtp password=one host=mail")
    write("mailer", URL="smtp://${secret/smtp#password}@mail")
    harmful("POST", "secret/data/mailer", {"data": read("mailer")}, "force_required", "has references")
    aws = aws_clients.client()
    aws_clients.refused("InvalidRequestException", aws.put_secret_value, "has references", SecretId="mailer", SecretString=json.dumps(read("mailer")))
    aws_clients.refused("InvalidRequestException", aws.put_secret_value, "breaks references in secret/mailer", SecretId="smtp", SecretString="text")
    azure_refuses(400, "BadParameter", azure(TOKEN).set_secret, "smtp", "text")
    for transport in ("rest", "grpc"):
        google_refuses("INVALID_ARGUMENT", "breaks references", google(transport, TOKEN).delete_secret, name="projects/secret/secrets/smtp")
    harmful("POST", "secret/metadata/smtp", {"delete_version_after": "1h"}, "locks_out_services", "cannot read secret/mailer")
    equal(read("mailer"), {"URL": "smtp://one@mail"}, "after the refusals")

    # A leaked value must be destroyed even if a reference needs it.
    check("breaks references" in str(run("kv destroy -versions=1 secret/smtp")), "a destruction does not say what it breaks")


def a_folder_is_deleted_whole_or_not_at_all():
    for name in "abcdefghijklmnopqrstuvwxyz":
        send("POST", f"secret/data/folder/{name}", {"data": {"K": name}})
    write("folder/zz", K="${secret/folder/a#K}")
    write("outside", K="${secret/folder/z#K}")
    refused("kv delete -recursive -yes secret/folder/", "breaks references in secret/outside")
    equal(read("folder/b"), {"K": "b"}, "a part of the folder after the refusal")
    run("kv delete secret/outside")
    equal(run("kv delete -recursive -yes secret/folder/")["deleted"], 27, "a folder whose secrets refer to each other")


def a_service_keeps_its_login():
    role, policy = "auth/approle/role/project.shop.prod.web", "sys/policies/acl/project.shop.prod.read"
    for method, path, body in (("DELETE", role, None), ("POST", role, {"token_policies": "other"}), ("DELETE", policy, None),
                               ("DELETE", "sys/auth/approle", None), ("POST", "sys/remount", {"from": "auth/approle", "to": "auth/apps"})):
        harmful(method, path, body, "locks_out_services", "The service web of shop/prod")
    send("POST", role, {"token_ttl": "2h"})
    check(isinstance(read("shop/prod/app", log_in(WEB)), dict), "the service after the refusals")

    run("project service add shop/staging job")
    run("project service remove shop/staging job")


def production_values_get_no_more_readers():
    for line in ("project promote -yes shop/prod dev", "kv cp secret/shop/prod/app secret/shop/dev/copy"):
        refused(line, "wider audience", LEA)
    refused("project share shop/dev secret/shop/prod/app", "all members of shop can read it")
    equal(read("shop/dev/copy"), 404, "the copy")
    run("kv cp -force secret/shop/prod/app secret/shop/dev/copy", LEA)


def a_resource_policy_neither_denies_a_service_nor_opens_production():
    aws = aws_clients.client()

    def policy(effect, principal="*", **rest):
        statement = {"Effect": effect, "Principal": {"AWS": principal}, "Action": "secretsmanager:GetSecretValue", "Resource": "*", **rest}
        return json.dumps({"Version": "2012-10-17", "Statement": [statement]})

    run("kv put secret/relay key=one")
    run("project share shop/prod 'secret/relay#key'")
    run("set -project=shop -env=prod -references 'RELAY=${secret/relay#key}'")
    roles = "arn:aws:iam::123456789012:role/approle"
    for secret, text, harm in (("shop/prod/app", policy("Allow"), "wider audience"), ("shop/prod/app", policy("Deny"), "The service web"),
                               ("shop/prod/app", policy("Deny", f"{roles}/project.shop.prod.web"), "The service web"),
                               ("relay", policy("Deny"), "The service web")):
        aws_clients.refused("InvalidRequestException", aws.put_resource_policy, harm, SecretId=secret, ResourcePolicy=text)

    for text in (policy("Allow", f"{roles}/other"), policy("Deny", f"{roles}/other"), policy("Deny", Condition={"Bool": {"aws:SecureTransport": "false"}})):
        aws.put_resource_policy(SecretId="shop/prod/app", ResourcePolicy=text)
        equal(read("shop/prod/app", log_in(WEB))["RELAY"], "one", f"the service under {text}")
    aws.delete_resource_policy(SecretId="shop/prod/app")
    run("unset -project=shop -env=prod RELAY")


def a_dry_run_says_what_readers_get():
    edit = {"set": {"A": "", "URL": "pg://${#B}", "TEXT": "$${#B}"}, "references": True}
    found = send("POST", "sys/projects/shop/changes", {"environment": "prod", "changes": [edit], "dry_run": True}, LEA)["data"]
    equal([harm["kind"] for harm in found["harms"]], ["lost-keys"], "the harms")
    equal(found["readings"], [{"path": "secret/shop/prod/app", "readable": True, "keys": ["A", "B", "TEXT", "URL"], "expanded": ["URL"], "empty": ["A"]}],
          "what readers get")


def every_dry_run_returns_its_harms():
    def tried(path, body, token=TOKEN):
        found = send("POST", path, body | {"dry_run": True}, token)["data"]
        return [harm["kind"] for harm in found.get("harms", [])], {one["path"]: one["keys"] for one in found.get("readings", [])}

    equal(tried("sys/secrets/move/secret/shop/prod/app", {"to": "secret/shop/dev/moved"}),
          (["lockout", "wider-audience"], {"secret/shop/dev/moved": ["A", "B"]}), "a move")
    send("POST", "secret/data/shop/dev/single", {"data": {"A": "1"}})
    equal(tried("sys/secrets/copy/secret/shop/dev/single", {"to": "secret/shop/prod/app", "overwrite": True}),
          (["lost-keys"], {"secret/shop/prod/app": ["A"]}), "a copy that overwrites")
    send("POST", "secret/data/shop/prod/gone", {"data": {"G": "1"}})
    run("kv metadata delete -force secret/shop/prod/gone")
    equal(tried("sys/trash/restore/secret/shop/prod/gone", {"to": "secret/gone"}), (["wider-audience"], {"secret/gone": ["G"]}), "a restore")
    harms, readings = tried("sys/projects/shop/rename", {"environment": "dev", "to": "local"})
    equal((harms, readings["secret/shop/local/single"]), ([], ["A"]), "a rename")

    removal = {"items": [{"data": {"path": "secret/shop/prod/app", "deleted": True}}], "overwrite": True}
    equal(tried("sys/import/secrets", removal)[0], ["lockout"], "an import")

    role = "auth/approle/role/project.shop.prod.web"
    policies = send("GET", role)["data"]["token_policies"]
    send("POST", role, {"token_policies": "default"}, headers=FORCE)
    lacking = max(one["version"] for one in run(f"history list {role}")["versions"])
    send("POST", role, {"token_policies": policies})
    equal(tried(f"sys/history/rollback/{role}", {"version": lacking})[0], ["lockout"], "a rollback")
    equal([read(path) for path in ("shop/dev/moved", "gone", "shop/local/single")], [404] * 3, "after the dry runs")
    equal(read("shop/prod/app", log_in(WEB)), {"A": "2", "B": "2"}, "the service after the dry runs")


def a_route_without_a_dry_run_changes_nothing():
    send("POST", "secret/data/tried", {"data": {"dry_run": True}, "dry_run": False})
    for method, path, body in (
        ("POST", "secret/destroy/tried", {"versions": [1], "dry_run": "true"}),
        ("DELETE", "secret/metadata/tried?dry_run=true", None),
        ("POST", "secret/data/tried", {"data": {"X": "1"}, "options": {"dry_run": True}}),
        ("POST", "sys/policies/acl/tried", {"policy": "# none", "dry_run": True}),
        ("DELETE", "secret/metadata/tried?dry_run", None),
        ("POST", "sys/policies/acl/tried", {"policy": "# none", "dry-run": True}),
        ("POST", "sys/seal", {"dry_run": True}),
        ("POST", "sys/step-down?dry_run=true", None),
        ("POST", "auth/approle/login", {"role_id": "web", "secret_id": "tried", "dry_run": True}),
    ):
        harmful(method, path, body, "no_dry_run", "has no dry run", headers=FORCE)
    equal(read("tried"), {"dry_run": True}, "the secret")
    send("POST", "cubbyhole/own", {"dry_run": True})


def members_are_not_locked_out_by_a_reference():
    run("project create blog")
    run("kv put secret/mail key=one")
    run("set -project=blog -env=staging -references 'MAIL=${secret/mail#key}'")
    developer = member("blog", "developer")
    run("set -project=blog -env=dev A=1")
    refused("set -project=blog -env=dev -references 'MAIL=${secret/mail#key}'", "conclave project share blog/dev")
    equal(read("blog/dev/app", developer), {"A": "1"}, "what the developer reads")
    # No member reads production yet.
    run("set -project=blog -env=prod -references 'MAIL=${secret/mail#key}'")


def a_project_that_exists_is_not_restored():
    run("project preview create blog/pr-1")
    run("project preview remove blog/pr-1")
    refused("trash restore sys/projects/blog", "is not deleted")
    check(not any("pr-1" in name for name in run("policy list")), "a policy of the preview is back")


def a_file_stays_in_its_kind_of_environment():
    run("project create -environments=dev,eu pay")
    with tempfile.TemporaryDirectory() as folder:
        for name, environment, problem in (("eu.json", "dev", "it is for production"), ("example.json", "eu", "it is a template")):
            Path(folder, name).write_text('{"A": "1"}')
            check(problem in conclave("kv", "put", f"secret/pay/{environment}/app", f"@{folder}/{name}", code=1), f"{name} is taken for {environment}")


def a_reference_is_not_stored_as_text_by_mistake():
    text = "${secret/smtp#host}"
    refused(f"kv put secret/typed 'URL={text}'", "looks like a reference")
    check("looks like a reference" in conclave("set", "-project=shop", "-env=dev", f"URL={text}", code=1), "set stores the text")
    run(f"set -force -project=shop -env=dev -secret=app 'TEXT={text}'")
    bao(NODES[-1], "kv", "put", "secret/typed", f"URL={text}")
    equal((read("typed")["URL"], read("shop/dev/app")["TEXT"]), (text, text), "text that is meant")


def a_clients_encryption_is_not_dropped():
    run("secrets enable transit")
    run("write -f transit/keys/cards")
    run("kv put -encrypt=cards secret/card number=1")
    for words in (["put", "secret/card", "number=2"], ["patch", "secret/card", "number=2"]):
        check("encrypted by its client" in bao(NODES[-1], "kv", *words, code=2), f"bao kv {words}")
    run("kv put -encrypt=cards secret/card number=3")
    run("secrets enable -path=unversioned kv")
    for number in (1, 2):
        run(f"kv put -encrypt=cards unversioned/card number={number}")
    check("encrypted by its client" in bao(NODES[-1], "kv", "put", "unversioned/card", "number=3", code=2), "a plain write in version 1")


def a_rotation_writes_only_variables():
    run("kv put secret/shop/prod/session KEY=first")
    refused("write secret/rotation/shop/prod/session rotator=random field=A=B rotation_period=24h", "environment variable")


def a_rotated_key_keeps_its_name():
    run("set -project=shop -env=dev -secret=cookie KEY=first KEY_PREVIOUS=first OTHER=1")
    run("write secret/rotation/shop/dev/cookie rotator=random field=KEY rotation_period=24h")
    for key in "KEY", "KEY_PREVIOUS":
        refused(f"key rename -project=shop -env=dev -secret=cookie {key} SESSION_KEY", "by its old name")
    run("key rename -project=shop -env=dev -secret=cookie OTHER ANOTHER")


def a_secret_returns_from_the_trash_with_its_rotation():
    path = "shop/dev/cookie"

    def settings():
        """Without the next time, whose milliseconds vary with the nodes' clocks."""
        return send("GET", f"secret/rotation/{path}")["data"] | {"next_rotation": None}

    before = settings()
    for option in "", "-recursive":
        run(f"kv metadata delete {option} secret/{path}")
        equal(ask("GET", f"secret/rotation/{path}").status, 404, "the rotation of a deleted secret")
        harmful("POST", f"sys/trash/restore/secret/{path}", {"to": "secret/shop/dev/other"}, "force_required", "at the path that it had")
        harmful("POST", f"sys/trash/restore/secret/{path}", {}, "force_required", "who may configure rotations", LEA)
        run(f"trash restore {option} secret/{path}")
        equal(settings(), before, "the restored rotation")

    send("POST", f"secret/rotate/{path}", {})
    eventually(lambda: read(path)["KEY"] != "first", "the restored secret is rotated")


def a_password_is_not_taken_for_encoded():
    url = "pg://app:${#PW}@db"
    harmful("POST", "secret/data/own", {"data": {"PW": "ab%41c", "URL": url}, "options": {"references": True}}, "force_required", "another one")
    write("own", PW="p%40ss", URL=url)
    harmful("PATCH", "secret/data/own", {"data": {"PW": "ab%41c"}}, "force_required", "another one", headers={"Content-Type": "application/merge-patch+json"})

    run("kv put secret/login PW=first")
    write("uses-login", URL="pg://app:${secret/login#PW}@db")
    check("ab%41c" not in harmful("POST", "secret/data/login", {"data": {"PW": "ab%41c"}}, "force_required", "secret/uses-login"), "the value is shown")
    run("kv put -force secret/login PW=ab%41c")
    run("kv patch secret/login NAME=app")

    send("POST", "sys/policies/password/codes", {"policy": 'length = 4 rule "charset" { charset = "%45" }'})
    for _ in range(40):
        password = send("GET", "sys/policies/password/codes/generate")["data"]["password"]
        write("own", PW=password, URL=url)
        equal(unquote(read("own")["URL"]), f"pg://app:{password}@db", "a generated password")


def a_mount_stays_where_its_certificates_look():
    run("secrets enable pki")
    run("write pki/root/generate/internal common_name=root key_type=ec")
    run("secrets move pki authority")
    run("write authority/config/urls crl_distribution_points=https://conclave.example.com/v1/authority/crl")
    refused("secrets move authority pki", "verifiers could no longer check them")
    run("write authority/roles/any allow_any_name=true key_type=ec")
    run("write authority/issue/any common_name=web ttl=1h")
    run("write authority/config/urls crl_distribution_points=https://crl.example.com/root")
    refused("secrets move authority pki", "verifiers could no longer check them")


def of_two_simultaneous_changes_one_is_refused():
    """Each is harmless alone: one removes a key, and the other begins to refer to it."""
    run("secrets enable -path=old kv")
    with ThreadPoolExecutor(2) as pool:
        for number in range(60):
            path = f"old/target{number}" if number % 3 == 0 else f"secret/data/target{number}"
            typed, wrap = path.replace("data/", ""), (lambda data: data) if number % 3 == 0 else (lambda data: {"data": data})
            send("POST", path, wrap({"K": "1", "L": "2"}))
            reference = {"data": {"K": f"${{{typed}#K}}"}, "options": {"references": True}}
            both = [pool.submit(ask, "POST", f"secret/data/referrer{number}", reference, node=number % len(NODES)),
                    pool.submit(ask, "POST", path, wrap({"L": "2"}), node=(number + 1) % len(NODES))]
            equal(sorted(one.result().status < 300 for one in both), [False, True], f"the accepted changes of round {number}")


def a_mount_with_tokens_stays():
    run("auth enable -path=staff userpass")
    run("auth move staff people")
    send("POST", "auth/people/users/ann", {"password": "a long password"})
    send("POST", "auth/people/login/ann", {"password": "a long password"})
    refused("auth move people staff", "revokes all tokens")
    run("auth move -force people staff")


run("project create shop")
WEB = run("project service add shop/prod web")
LEA = member("shop", "maintainer")
a_whole_write_keeps_a_services_keys()
a_writer_learns_no_names_of_keys()
terraform_removes_a_key_by_leaving_it_out()
secrets_that_nobody_needs_behave_as_in_vault()
a_reference_holds_at_every_api()
a_folder_is_deleted_whole_or_not_at_all()
a_service_keeps_its_login()
production_values_get_no_more_readers()
a_resource_policy_neither_denies_a_service_nor_opens_production()
a_dry_run_says_what_readers_get()
every_dry_run_returns_its_harms()
a_route_without_a_dry_run_changes_nothing()
members_are_not_locked_out_by_a_reference()
a_project_that_exists_is_not_restored()
a_file_stays_in_its_kind_of_environment()
a_reference_is_not_stored_as_text_by_mistake()
a_clients_encryption_is_not_dropped()
a_rotation_writes_only_variables()
a_rotated_key_keeps_its_name()
a_secret_returns_from_the_trash_with_its_rotation()
a_password_is_not_taken_for_encoded()
a_mount_stays_where_its_certificates_look()
of_two_simultaneous_changes_one_is_refused()
a_mount_with_tokens_stays()
