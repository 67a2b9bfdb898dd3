"""Runs `conclave import`: everything from a running OpenBao, repeatedly; and one secret from a file and back."""

import json
import os
import subprocess
import tempfile

from import_reports import import_report
from same_answers import OpenBao
from wire import CA_CERT, NODES, TOKEN, check, environment, equal, request

FOLDERS, SECRETS = 5, 40


def conclave(*arguments, code=0, **variables):
    done = subprocess.run([os.environ["CONCLAVE"], *arguments], env={**environment(NODES[1]), **variables}, stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, timeout=120, check=False)
    equal(done.returncode, code, f"conclave {' '.join(arguments)}: {done.stdout}{done.stderr}")
    return done.stdout if code == 0 else done.stderr


def fill(ask):
    """Writes one of everything that is imported, and some things that cannot be."""
    ask("POST", "sys/mounts/old", {"type": "kv", "options": {"version": "2"}, "description": "of old"})
    ask("POST", "sys/mounts/plain", {"type": "kv"})
    ask("POST", "sys/mounts/keys", {"type": "transit"})
    for folder in range(FOLDERS):
        for number in range(SECRETS // FOLDERS):
            ask("POST", f"old/data/team{folder}/s{number}", {"data": {"n": number}})
    for number in range(12):
        ask("POST", "old/data/versions", {"data": {"n": number}})
    ask("POST", "old/destroy/versions", {"versions": [5]})
    ask("POST", "old/delete/versions", {"versions": [6]})
    ask("POST", "old/metadata/versions", {"custom_metadata": {"owner": "ann"}, "cas_required": True})
    ask("POST", "old/data/%20odd/%C3%BC%25%3F%23+", {"data": {"a": 1}})
    ask("POST", "old/config", {"max_versions": 12})
    ask("POST", "plain/a/b", {"x": 1, "list": [1, {"y": None}]})
    ask("POST", "sys/policies/acl/readers", {"policy": 'path "old/data/*" { capabilities = ["read"] }'})
    ask("POST", "sys/policies/password/short", {"policy": 'length = 9\nrule "charset" { charset = "abc" }'})
    ask("POST", "auth/token/roles/ci", {"allowed_policies": "readers", "orphan": True})
    for kind in ("approle", "userpass"):
        ask("POST", f"sys/auth/{kind}", {"type": kind})
    ask("POST", "auth/approle/role/web", {"token_policies": "readers", "token_ttl": "20m"})
    ask("POST", "auth/userpass/users/ann", {"password": "opened", "token_policies": "readers"})
    accessor = ask("GET", "sys/auth")["data"]["userpass/"]["accessor"]
    entity = ask("POST", "identity/entity", {"name": "Ann", "metadata": {"team": "a"}, "policies": ["readers"]})["data"]["id"]
    ask("POST", "identity/entity-alias", {"name": "ann", "canonical_id": entity, "mount_accessor": accessor})
    ask("POST", "identity/group", {"name": "staff", "member_entity_ids": [entity], "policies": ["readers"]})


def everything():
    with OpenBao() as openbao:
        def old(method, path, body=None):
            answer = request(openbao.address, method, f"/v1/{path}", body, openbao.token)
            check(answer.status < 300, f"{method} {path} at OpenBao: {answer.status} {answer.body}")
            return answer.json

        fill(old)
        line = ["vault", f"-from={openbao.address}", "-format=json"]
        first = json.loads(import_report(*line, node=1, CONCLAVE_FROM_TOKEN=openbao.token))
        equal(first["taken"]["secrets"], SECRETS + 3, f"secrets taken over: {first}")
        for words in ("auth/approle/: secret IDs cannot be read", "users/ann: its password"):
            check(any(words in message for message in first["left"]), f"{words} is among what was left: {first['left']}")
        same(old)
        again = json.loads(import_report(*line, node=1, CONCLAVE_FROM_TOKEN=openbao.token))
        equal(again["taken"], {"secrets as they were": SECRETS + 3}, f"nothing is taken over twice: {again}")
        check(not any("differs" in message for message in again["left"]), f"nothing differs: {again['left']}")

        # The next run imports changes made in OpenBao, and keeps changes made in Conclave.
        old("POST", "old/data/team0/s0", {"data": {"n": "changed there"}})
        here("POST", "old/data/team0/s1", {"data": {"n": "changed here"}})
        third = json.loads(import_report(*line, node=1, CONCLAVE_FROM_TOKEN=openbao.token))
        equal(third["taken"]["secrets"], 1, f"one has changed there: {third}")
        check(any("team0/s1: it differs here" in message for message in third["left"]), f"one has changed here: {third['left']}")
        equal(here("GET", "old/data/team0/s0")["data"]["data"], {"n": "changed there"}, "the secret that changed there")
        equal(here("GET", "old/data/team0/s1")["data"]["data"], {"n": "changed here"}, "the secret that changed here")
        # A repeated import undoes nothing in Conclave: neither a destroyed version nor a secret that both sides have written.
        here("POST", "old/destroy/team0/s2", {"versions": [1]})
        old("POST", "old/data/team0/s3", {"data": {"n": "there"}})
        here("POST", "old/data/team0/s3", {"data": {"n": "here"}})
        here("POST", "plain/a/b", {"x": "here"})
        fourth = json.loads(import_report(*line, node=1, CONCLAVE_FROM_TOKEN=openbao.token))
        check("secrets" not in fourth["taken"] and len([s for s in fourth["left"] if "it differs here" in s]) == 4, f"four differ: {fourth}")
        equal(here("GET", "old/data/team0/s3")["data"]["data"], {"n": "here"}, "a secret that was written at both")
        last = json.loads(import_report(*line, "-overwrite", node=1, CONCLAVE_FROM_TOKEN=openbao.token))
        equal(last["taken"]["secrets"], 4, f"all are overwritten: {last}")
        equal(here("GET", "old/data/team0/s3")["data"]["data"], {"n": "there"}, "the other server's secret")
        logins_wait_for_their_second_factor(old, lambda: import_report(*line, node=1, CONCLAVE_FROM_TOKEN=openbao.token))
        whole = conclave("import", "vault", f"-from={NODES[2]['api_addr']}", f"-from-ca-cert={CA_CERT}", code=1, CONCLAVE_FROM_TOKEN=TOKEN)
        check("belong to the same cluster" in whole, f"a cluster is not copied onto itself: {whole}")
    check("CONCLAVE_FROM_TOKEN" in conclave("import", "vault", "-from=http://127.0.0.1:1", code=1), "a missing token is named")


def logins_wait_for_their_second_factor(old, run_import):
    def enforce(ask):
        method = ask("POST", "identity/mfa/method/totp", {"issuer": "us"})["data"]["method_id"]
        ask("POST", "identity/mfa/login-enforcement/jobs", {"mfa_method_ids": [method], "auth_method_types": ["approle"]})

    enforce(old)
    old("POST", "auth/approle/role/job", {"token_policies": "readers"})
    run_import()
    here("GET", "auth/approle/role/job", status=(404,))

    enforce(here)
    run_import()
    here("GET", "auth/approle/role/job")


def here(method, path, body=None, status=(200, 204)):
    answer = request(NODES[0]["api_addr"], method, f"/v1/{path}", body)
    check(answer.status in status, f"{method} {path} at Conclave: {answer.status} {answer.body}")
    return answer.json


def same(old):
    """Compares the imported data in both servers."""
    whole = ["plain/a/b", "old/data/versions", "old/data/versions?version=4", "old/data/team4/s7", "sys/policies/acl/readers",
             "sys/policies/password/short", "auth/approle/role/web/role-id"]
    for path in whole:
        there = old("GET", path)["data"]
        ours = here("GET", path)["data"]
        for told in (there, ours):
            told.pop("modified", None)
        if "metadata" in there:
            equal(ours["metadata"]["created_time"][:19], there["metadata"]["created_time"][:19], f"when {path} was written")
            there["metadata"].pop("created_time")
            ours["metadata"].pop("created_time")
        equal(ours, there, path)
    versions = here("GET", "old/metadata/versions")["data"]
    equal((versions["current_version"], versions["oldest_version"], versions["cas_required"]), (12, 3, True), "what is known of the versions")
    equal([number for number, state in versions["versions"].items() if state["destroyed"]], ["5", "6"], "versions without data")
    equal(here("GET", "auth/token/roles/ci")["data"]["orphan"], True, "the token role")
    equal(here("GET", "auth/approle/role/web")["data"]["token_ttl"], 1200, "the role")
    ann = here("GET", "identity/entity/name/Ann")["data"]
    equal((ann["metadata"], ann["aliases"][0]["name"]), ({"team": "a"}, "ann"), "the entity")
    equal(here("GET", "identity/group/name/staff")["data"]["member_entity_ids"], [ann["id"]], "the group")


def one_file():
    text = "# settings\nexport USER=app\nPASSWORD='it # $HOME'\nKEY=\"-----BEGIN-----\nab\n-----END-----\n\"\r\n"
    fields = {"USER": "app", "PASSWORD": "it # $HOME", "KEY": "-----BEGIN-----\nab\n-----END-----\n"}
    with tempfile.TemporaryDirectory() as folder:
        path = os.path.join(folder, ".env")
        with open(path, "w", encoding="utf-8") as file:
            file.write(text)
        conclave("import", path, "secret/imported/app")
        equal(here("GET", "secret/data/imported/app")["data"]["data"], fields, "the fields of a file")
        printed = conclave("kv", "get", "-format=env", "secret/imported/app")
        shown = subprocess.run(["sh", "-c", f'{printed}\nprintf %s "$PASSWORD$KEY"'], capture_output=True, text=True, check=True).stdout
        equal(shown, fields["PASSWORD"] + fields["KEY"], "a shell reads the same")
        with open(path, "w", encoding="utf-8") as file:
            file.write("USER=other\n")
        conclave("import", path, "secret/imported/app")
        equal(here("GET", "secret/data/imported/app")["data"]["data"], {**fields, "USER": "other"}, "other fields stay")
        with open(path, "w", encoding="utf-8") as file:
            file.write("USER=other\nhunter2\n")
        said = conclave("import", path, "secret/imported/app", code=1)
        check("line 2" in said and "hunter2" not in said, f"the line is named and not repeated: {said}")
    check("kv get" in conclave("status", "-format=env", code=1), "the format is for secrets")


def main():
    check(TOKEN, "the cluster has a token")
    one_file()
    everything()


main()
