"""`conclave key leaked`, scans for earlier values, and the keys that are left after an offboarding. It needs its own cluster.

Arguments name the parts to run. Each part has its own projects.
"""

import base64
import json
import os
import secrets
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, ClassVar

from basics import check, equal, eventually
from plain_clouds import EU, add_region, aws, azure, encoded, google, vault
from surroundings import Handler, Server
from wire import NODES, TOKEN, conclave, environment

MARKER = "ErasedAsLeaked"
REFUSED = "declared leaked"
RETURNS = "comes back without the leaked value of"
ERASED = "has leaked and was erased"


def says(answer: object, expected: str) -> None:
    check(expected in str(answer), f"{expected!r} is not in {answer}")


def lacks(answer: object, *texts: str) -> None:
    check(not any(text in str(answer) for text in texts), f"one of {texts} is in {answer}")


def new_key() -> str:
    return f"sk_live_{secrets.token_hex(16)}"


def person(name: str, role: str, *projects: str) -> str:
    password = {"password": "long enough password"}
    vault("POST", f"auth/userpass/users/{name}", password)
    auth = vault("POST", f"auth/userpass/login/{name}", password)["auth"]
    for project in projects:
        vault("POST", f"sys/projects/{project}/members/{auth['entity_id']}", {"role": role})
    return str(auth["client_token"])


class Team:
    """A project with a maintainer, a developer, and a service in production."""

    def __init__(self, name: str) -> None:
        self.name = name
        conclave("project", "create", "-environments=dev,staging,prod", name)
        self.maintainer = person(f"{name}-maintainer", "maintainer", name)
        self.developer = person(f"{name}-developer", "developer", name)
        added = json.loads(conclave("project", "service", "add", "-format=json", f"{name}/prod", "web"))
        self.service = vault("POST", added["login_path"], {field: added[field] for field in ("role_id", "secret_id")})["auth"]["client_token"]

    def run(self, line: str, env: str = "prod", token: str = "", code: int = 0, stdin: str = "") -> str:
        return str(conclave(*line.split(), f"-project={self.name}", f"-env={env}", code=code, stdin=stdin, BAO_TOKEN=token or self.maintainer))

    def declare(self, key: str, new: str, flags: str = "", env: str = "prod", token: str = "") -> Any:
        return json.loads(self.run(f"key leaked -format=json {flags} {key}", env, token, stdin=new))

    def path(self, env: str = "prod") -> str:
        return f"secret/{self.name}/{env}/app"

    def api(self, folder: str, env: str = "prod") -> str:
        return f"secret/{folder}/{self.name}/{env}/app"

    def read(self, env: str = "prod", version: int = 0, token: str = TOKEN) -> Any:
        return vault("GET", f"{self.api('data', env)}?version={version}", token=token)["data"]["data"]

    def history(self, env: str = "prod") -> list[Any]:
        return readable_versions(f"{self.name}/{env}/app")

    def bring_back(self, key: str) -> None:
        """Undeletes dev's secret, and takes staging's from the trash. Each is a harm that names the key."""
        for line in (["kv", "undelete", "-versions=1", self.path("dev")], ["trash", "restore", self.path("staging")]):
            says(conclave(*line, code=2, BAO_TOKEN=self.maintainer), f"{RETURNS} {key}:")
            conclave(*line, "-force", BAO_TOKEN=self.maintainer)

    def activity(self) -> str:
        return str(conclave("project", "activity", self.name, BAO_TOKEN=self.maintainer))


def readable_versions(path: str, mount: str = "secret") -> list[Any]:
    versions = vault("GET", f"{mount}/metadata/{path}")["data"]["versions"]
    numbers = sorted(int(number) for number, state in versions.items() if not state["deletion_time"] and not state["destroyed"])
    return [vault("GET", f"{mount}/data/{path}?version={number}&raw=true")["data"]["data"] for number in numbers]


def places(report: Any, state: str = "") -> set[tuple[str, str]]:
    return {(copy["path"], key) for copy in report["copies"] for key in copy["fields"] if state in ("", copy["state"])}


def scan(token: str, *texts: str) -> list[tuple[int, str, str]]:
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "code.js").write_text("".join(f'const a = "{text}";\n' for text in texts))
        done = subprocess.run([os.environ["CONCLAVE"], "scan", "-format=json", folder], env=environment(NODES[0], token), capture_output=True, text=True, check=False)
    lacks(done.stdout + done.stderr, *texts)
    finds = json.loads(done.stdout)["finds"]
    equal(done.returncode, 2 if finds else 0, done.stderr)
    return sorted({(find["line"], find["field"], find.get("state", "current")) for find in finds})


def a_maintainer_replaces_a_value_and_it_stays_out() -> None:
    team, old, new = Team("shop"), new_key(), new_key()
    team.run(f"set KEY={old} PORT=1 HOOK=https://pay.example.com/?key={old}")
    team.run("set PORT=2")
    team.run("set -references URL=https://${#KEY}@pay.example.com")
    team.run("unset HOOK -force")
    team.run(f"set PAY={old} PORT=9", "staging")

    for token in (team.developer, team.service):
        says(team.run("key leaked -dry-run KEY", token=token, code=2), "permission denied")
    says(team.run("key leaked URL", code=2, stdin=new), "is made from ${#KEY}")
    says(team.run("key leaked KEY", code=1), "-keep-value")
    says(team.run("key leaked KEY", code=2, stdin=old), "nothing was changed")
    says(team.run("key leaked -dry-run KEY"), "Nothing was changed")
    equal(team.read(version=1)["KEY"], old, "after the refusals and the dry run")

    report = team.declare("KEY", new)
    equal(places(report), {(team.path(), "KEY"), (team.path(), "HOOK"), (team.path("staging"), "PAY")}, "copies")
    readers = {(row["name"], row["path"]) for row in report["readers"]}
    equal(readers, {("shop-maintainer", team.path()), ("shop/prod/web", team.path()), ("shop-maintainer", team.path("staging")), ("shop-developer", team.path("staging"))}, "readers")
    equal(places(report, "current"), {(team.path("staging"), "PAY")}, "what is left")
    lacks(report, old, new)
    equal((team.read(token=team.service)["KEY"], team.read("staging")["PAY"]), (new, old), "only the named key is replaced")
    says(team.activity(), "declared a value of KEY leaked")

    # The history keeps the other keys, and no reader gets the value from it.
    equal([version["PORT"] for version in team.history()], ["1", "2", "2", "2", "2"], "the history of another key")
    lacks([team.read(version=number, token=team.service) for number in range(1, 6)], old)
    lacks(team.run("key history -show-values KEY", token=team.service), old)
    lacks(aws("GetSecretValue", SecretId="shop/prod/app", VersionStage="AWSPREVIOUS"), old)
    team.run("key rollback PORT")

    says(team.run("key rollback KEY", code=2), ERASED)
    says(conclave("kv", "rollback", "-version=1", "-force", team.path(), code=2), ERASED)
    for value in (old, f"Bearer:{old}", base64.b64encode(old.encode()).decode()):
        says(team.run(f"set -force OTHER={value}", code=2), REFUSED)
    says(team.run(f"set KEY={old}", "dev", team.developer, code=2), REFUSED)
    says(aws("CreateSecret", Name="shop/dev/more", SecretString=old, succeeds=False), REFUSED)
    says(conclave("project", "promote", "-yes", "-force", "shop/staging", "prod", code=2), REFUSED)
    says(conclave("kv", "cp", team.path("staging"), "secret/elsewhere", code=2), "replace it first")
    conclave("kv", "put", "secret/existing", "A=1")
    says(conclave("kv", "cp", "-overwrite", team.path("staging"), "secret/existing", code=2), "replace it first")
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "keys.env").write_text(f"KEY={old}\n")
        says(team.run(f"import {folder}/keys.env", "dev", code=2), REFUSED)

    # A copy that is still current stays usable, and is erased when it is replaced.
    keys = vault("GET", "sys/environment?project=shop&environment=staging&resolve=keys", token=team.maintainer)["data"]
    equal(keys["secrets"][0]["leaked"], ["PAY"], "the keys that are left")
    team.run("set PORT=10", "staging", team.developer)
    equal(places(team.declare("KEY", "", "-dry-run -version=1"), "current"), {(team.path("staging"), "PAY")}, "asked again")
    team.run(f"set PAY={new_key()}", "staging", team.developer)
    lacks(team.history("staging"), old)

    # Only an administrator can take back a mistake.
    withdrawal = f"sys/projects/shop/leaks/{report['id']}/withdraw"
    vault("POST", withdrawal, {}, team.maintainer, succeeds=False)
    equal(vault("POST", withdrawal, {})["data"]["value"], old, "the withdrawn value")
    team.run(f"set KEY={old}")


def a_guess_tells_nothing_of_other_projects() -> None:
    ours, theirs, guess = Team("ours"), Team("theirs"), new_key()
    vault("POST", "sys/projects/theirs/members/ours-maintainer", {"role": "developer"})
    theirs.run(f"set KEY={guess}")
    theirs.run("set PORT=1")
    ours.run(f"set RIGHT={guess} WRONG={new_key()}", "dev")

    right, wrong = (ours.declare(key, new_key(), env="dev") for key in ("RIGHT", "WRONG"))
    equal((places(right), right["readers"], right["projects"]), ({(ours.path("dev"), "RIGHT")}, wrong["readers"], ["ours"]), "a right guess")
    equal([version["KEY"] for version in theirs.history()], [guess, guess], "their history")
    theirs.run(f"set AGAIN={guess}")
    says(theirs.run("key leaked -dry-run KEY", token=ours.maintainer, code=2), "permission denied")


def a_common_value_counts_only_for_its_key() -> None:
    team = Team("flags")
    team.run("set DEBUG=true CACHE=true DB_PASSWORD=postgres DB_USER=postgres")
    team.run("set DEBUG=true DB_PASSWORD=postgres", "dev")
    for key, new in (("DEBUG", "false"), ("DB_PASSWORD", new_key())):
        report = team.declare(key, new)
        equal((report["common"], places(report)), (True, {(team.path(), key)}), key)
    first = team.history()[0]
    equal((first["CACHE"], first["DB_USER"], first["DB_PASSWORD"].startswith(MARKER)), ("true", "postgres", True), "the first version")
    team.run("set MORE=true OWNER=postgres")
    team.run("set DB_PASSWORD=other", "dev")
    team.run("key rollback DB_PASSWORD", "dev")
    says(team.run("set DB_PASSWORD=postgres", code=2), REFUSED)
    equal(scan(team.maintainer, "postgres"), [], "a scan")

    # The password of a leaked URL has leaked too.
    password = secrets.token_hex(12)
    team.run(f"set DATABASE_URL=postgres://app:{password}@db.example.com/a")
    says(team.run("key leaked DATABASE_URL", code=2, stdin=f"postgres://app:{password}@other.example.com/a"), "same password")
    team.declare("DATABASE_URL", f"postgres://app:{secrets.token_hex(12)}@db.example.com/a")
    says(team.run(f"set PGPASSWORD={password}", code=2), REFUSED)


def an_administrator_declares_for_all_apis() -> None:
    team, old = Team("wide"), new_key()
    add_region()
    team.run(f"set KEY={old}")
    aws("CreateSecret", Name="plain", SecretString=old, AddReplicaRegions=[{"Region": EU}])
    first = aws("GetSecretValue", SecretId="plain")["VersionId"]
    second = aws("PutSecretValue", SecretId="plain", SecretString="another")["VersionId"]

    report = team.declare("KEY", new_key(), token=TOKEN)
    equal((report["everywhere"], places(report)), (True, {(team.path(), "KEY"), ("secret/plain", "value"), ("eu/plain", "value")}), "copies")
    check("has_read" in report, "the audit logs are searched")
    lacks([readable_versions("plain"), readable_versions("plain", "eu"), google("GET", "/plain/versions/1:access")], old, encoded(old.encode()))
    stage = {"VersionStage": "AWSCURRENT", "MoveToVersionId": first, "RemoveFromVersionId": second}
    says(aws("UpdateSecretVersionStage", SecretId="plain", succeeds=False, **stage), ERASED)
    says(aws("PutSecretValue", SecretId="plain", SecretString=old, succeeds=False), REFUSED)
    says(google("POST", "/plain:addVersion", {"payload": {"data": encoded(old.encode())}}, succeeds=False), REFUSED)
    says(azure("PUT", "/plain", {"value": old}, succeeds=False), REFUSED)
    says(vault("POST", "secret/data/any", {"data": {"nested": {"list": [old]}}}, succeeds=False), REFUSED)


def no_deletion_rename_or_approval_brings_it_back() -> None:
    team, old, new = Team("bank"), new_key(), new_key()
    for env in ("dev", "staging", "prod"):
        team.run(f"set KEY={old} PORT=1", env)
    conclave("kv", "delete", team.path("dev"))
    conclave("kv", "metadata", "delete", team.path("staging"))
    conclave("project", "update", "-yes", "-approve-changes=prod", "bank")
    pending = team.run(f"set -reason=copy -field=id COPY={old}", token=team.developer).strip()

    # The declaration holds at once, and the replacement waits for its approval.
    says(team.run("key leaked KEY", code=2, stdin=new), "Repeat the command")
    report = team.declare("KEY", new, "-reason=leak")
    equal((report["current"], team.read()["KEY"]), (True, old), "before the approval")
    equal(places(report, "in the trash"), {(team.path("staging"), "KEY")}, "the trash")
    second = person("bank-second", "maintainer", "bank")
    says(conclave("access", "approve", "-yes", pending, code=2, BAO_TOKEN=second), REFUSED)
    conclave("project", "rename", "bank", "vault")
    team.name = "vault"
    equal(team.read()["KEY"], old, "after a rename")
    conclave("access", "approve", "-yes", report["replacement"]["id"], BAO_TOKEN=second)
    equal((team.read()["KEY"], old in str(team.history())), (new, False), "after the approval")

    team.bring_back("KEY")
    for env in ("dev", "staging"):
        equal((team.read(env)["PORT"], team.read(env)["KEY"].startswith(MARKER)), ("1", True), env)
    says(team.run(f"set KEY={old}", "dev", code=2), REFUSED)

    # No program gets a marker as a value.
    run = ("run", "-project=vault", "-env=dev")
    for line in (("env", "-for=shell", *run[1:]), (*run, "--", "env"), ("run", f"-path={team.path('dev')}", "--", "env")):
        printed = conclave(*line)
        says(printed, "PORT=")
        lacks(printed, MARKER)
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "needed").write_text("KEY=\nPORT=\n")
        says(team.run(f"check -env-file={folder}/needed", "dev", code=2), "has no value for KEY")
        says(conclave(*run, f"-env-file={folder}/needed", "--", "true", code=2), "KEY needs a new value")


def a_guarded_value_does_not_return() -> None:
    team, old = Team("gate"), new_key()
    for env in ("dev", "staging", "prod"):
        team.run(f"set -guard=api.example.com PAY={old}", env)
    conclave("kv", "delete", team.path("dev"))
    conclave("kv", "metadata", "delete", team.path("staging"))
    team.declare("PAY", "", "-keep-value")
    team.run("set PORT=1")
    team.run("unset -force PAY")
    says(team.run("key rollback PAY", code=2), REFUSED)
    says(conclave("kv", "rollback", "-version=1", "-force", team.path(), code=2), REFUSED)

    team.bring_back("PAY")
    for env in ("dev", "staging"):
        says(team.run("set -guard=api.example.com -keep-value PAY", env, code=2), "no guarded value")
    for env in ("dev", "staging", "prod"):
        team.run(f"set -guard=api.example.com PAY={new_key()}", env)


def rotated_and_guarded_keys_are_replaced_too() -> None:
    team, old, new = Team("auto"), new_key(), new_key()
    team.run(f"set SESSION={new_key()}")
    team.run("key rotate -random -now SESSION")
    leaked = team.read()["SESSION"]
    equal(team.declare("SESSION", "")["current"], False, "a rotated key")
    lacks(team.history(), leaked)

    team.run(f"set -guard=api.example.com PAY={old}")
    placeholder = team.read()["PAY"]
    report = team.declare("PAY", new)
    equal((report["current"], team.read()["PAY"]), (False, placeholder), "a guarded key")
    says(team.run(f"set PAY={old}", code=2), REFUSED)
    equal(scan(team.maintainer, old), [(1, "PAY", "leaked")], "a scan")
    equal(vault("POST", f"sys/projects/auto/leaks/{report['id']}/withdraw", {})["data"]["value"], None, "nobody reads it")


def scans_find_earlier_values() -> None:
    team, leaked, replaced, removed, weak = Team("code"), new_key(), new_key(), new_key(), "sunshine42!"
    team.run(f"set LEAKED={leaked} REPLACED={replaced} DB_PASSWORD={weak}")
    team.run(f"set REMOVED={removed} PORT=1", "dev")
    team.run("unset REMOVED", "dev")
    team.run(f"set REPLACED={new_key()}")
    team.declare("LEAKED", new_key())
    team.declare("DB_PASSWORD", new_key())

    texts = (leaked, replaced, removed, weak, base64.b64encode(f"user:{leaked}".encode()).decode())
    of_leaks = [(1, "LEAKED", "leaked"), (4, "DB_PASSWORD", "leaked"), (5, "LEAKED", "leaked")]
    equal(scan(team.maintainer, *texts), sorted([*of_leaks, (2, "REPLACED", "replaced"), (3, "REMOVED", "replaced")]), "a maintainer")
    equal(scan(team.service, *texts), sorted([*of_leaks, (2, "REPLACED", "replaced")]), "a service")
    # A developer could guess a weak password of production from its fingerprint.
    equal(scan(team.developer, *texts), [of_leaks[0], (3, "REMOVED", "replaced"), of_leaks[2]], "a developer")
    stranger = person("stranger", "viewer")
    equal(vault("GET", "sys/secrets/fingerprints", token=stranger)["data"]["values"], [], "a stranger")
    lacks(vault("GET", "sys/secrets/fingerprints", token=team.service), *texts)

    conclave("kv", "metadata", "delete", "-purge", "-force", "-yes", team.path())
    with tempfile.TemporaryDirectory() as folder:
        variables = {**environment(NODES[0], team.developer), "PATH": f"{Path(os.environ['CONCLAVE']).parent}:{os.environ['PATH']}"}

        def sh(line: str) -> subprocess.CompletedProcess[str]:
            return subprocess.run(line, shell=True, cwd=folder, env=variables, capture_output=True, text=True, check=False)

        equal(sh("git init -q && conclave scan -install-hook -only=secret/code").returncode, 0, "the hook is installed")
        commit = sh(f"echo {leaked} > pay.js && git add pay.js && git -c user.name=a -c user.email=a@example.com commit -m pay")
        check(commit.returncode != 0, "the hook lets the value pass")
        says(commit.stdout + commit.stderr, "a leaked value of LEAKED of secret/code/prod/app")


def no_restore_brings_it_back() -> None:
    conclave("secrets", "enable", "-path=apart", "kv-v2")
    team, old, new = Team("past"), new_key(), new_key()
    team.run(f"set KEY={old} PORT=1")
    team.run("set PORT=2")
    vault("POST", "apart/data/copy", {"data": {"KEY": old}})
    with tempfile.TemporaryDirectory() as folder:
        before, between = f"{folder}/before", f"{folder}/between"
        conclave("operator", "snapshot", "save", before)
        team.declare("KEY", "", "-keep-value")
        conclave("operator", "snapshot", "save", between)
        team.run(f"set KEY={new} PORT=3")

        part = ("operator", "snapshot", "restore", "-yes", f"-only={team.path()}", before)
        says(conclave(*part, "-to=secret/fetched", code=2), f"{RETURNS} KEY:")
        conclave(*part, "-force", "-to=secret/fetched")
        vault("POST", "secret/data/taken", {"data": {"A": "1"}})
        says(conclave(*part, "-force", "-to=secret/taken", code=2), "nothing is overwritten")
        # A secret from beyond the declaration's reach loses the value when it arrives within.
        inwards = ("operator", "snapshot", "restore", "-yes", "-force", "-only=apart/copy", f"-to={team.path('dev')}", before)
        says(conclave(*inwards, code=2), REFUSED)
        vault("POST", "apart/data/copy", {"data": {"KEY": "other"}})
        conclave(*inwards)
        says(team.read("dev")["KEY"], MARKER)
        equal([version["PORT"] for version in readable_versions("fetched")], ["1", "2"], "a part that is restored elsewhere")
        lacks(readable_versions("fetched"), old)

        for backup in (between, before):
            conclave("operator", "snapshot", "restore", "-yes", backup)
            equal(team.read(token=team.service), {"KEY": new, "PORT": "2"}, backup)
            lacks(team.history(), old)
            says(team.run(f"set KEY={old}", code=2), REFUSED)

        # A whole mount comes back as records, from the trash or from a backup.
        conclave("secrets", "disable", "apart")
        team.declare("KEY", "", "-version=1", token=TOKEN)
        conclave("trash", "restore", "apart/")
        says(readable_versions("copy", "apart"), MARKER)
        conclave("secrets", "disable", "-purge", "-yes", "apart")
        conclave("operator", "snapshot", "restore", "-yes", "-force", "-only=apart/", before)
        says(readable_versions("copy", "apart"), MARKER)


class Chat(Handler):
    messages: ClassVar[list[bytes]] = []

    def do_POST(self) -> None:
        self.messages.append(self.body())
        self.answer(200)


def left_to_rotate(name: str, *flags: str) -> dict[str, list[str]]:
    rows = json.loads(conclave("identity", "offboard", "-format=json", *flags, name))["to_rotate"]
    return {row["path"]: row.get("keys", []) for row in rows}


def the_list_of_a_leaver_shrinks() -> None:
    team, copied = Team("mill"), new_key()
    leaver = person("lena", "developer", "mill")
    team.run(f"set KEY={copied} DB_PASSWORD=weak LOG_LEVEL=info WORKERS=4", "dev")
    team.run(f"set LIVE={new_key()} COPY={copied} LOG_LEVEL=info")
    pending = team.run(f"set -reason=mine -field=id HERS={new_key()}", token=leaver).strip()
    conclave("access", "approve", "-yes", pending, BAO_TOKEN=team.maintainer)

    # She has read one secret with rights that she has lost since.
    vault("POST", "secret/data/earlier", {"data": {"TOKEN": new_key()}})
    vault("PUT", "sys/policies/acl/earlier", {"policy": 'path "secret/data/earlier" { capabilities = ["read"] }'})
    entity = f"identity/entity/id/{vault('GET', 'auth/token/lookup-self', token=leaver)['data']['entity_id']}"
    vault("POST", entity, {"policies": ["earlier"]})
    vault("GET", "secret/data/earlier", token=leaver)
    vault("POST", entity, {"policies": []})

    everything = {team.path("dev"): ["DB_PASSWORD", "KEY"], team.path(): ["COPY", "HERS"], "secret/earlier": ["TOKEN"]}
    equal(left_to_rotate("lena", "-dry-run"), everything, "before")
    conclave("receiver", "add", "chat", f"url={Server('127.0.0.1', Chat).url}/chat", "topics=changes", "projects=mill")
    equal(left_to_rotate("lena", "-yes"), everything, "the offboarding")
    says(team.activity(), "offboarded the member lena")
    eventually(lambda: "offboarded the member" in str(Chat.messages), "the chat hears nothing")
    says(conclave("identity", "offboard", "-dry-run", "lena"), "look like settings: LOG_LEVEL, WORKERS")

    # Neither pruned versions, nor a rename, nor newer secrets disturb the list.
    team.run(f"set KEY={new_key()}", "dev")
    team.run(f"set NEWER={new_key()}", "staging")
    conclave("kv", "destroy", "-versions=1", team.path("dev"))
    conclave("project", "rename", "mill/dev", "local")
    equal(left_to_rotate("lena", "-dry-run"), {team.path("local"): ["DB_PASSWORD"], team.path(): ["COPY", "HERS"], "secret/earlier": ["TOKEN"]}, "later")

    team.run("set DB_PASSWORD=other", "local")
    team.run(f"set COPY={new_key()} HERS={new_key()}")
    vault("POST", "secret/data/earlier", {"data": {"TOKEN": new_key()}})
    says(conclave("identity", "offboard", "-dry-run", "lena"), "Nothing is left to rotate")
    team.run("key rollback COPY")
    equal(left_to_rotate("lena", "-dry-run"), {team.path(): ["COPY"]}, "after a rollback")

    # Other ways to lose a role are listed too, each once.
    vault("DELETE", f"identity/entity/id/{vault('GET', 'auth/token/lookup-self', token=team.developer)['data']['entity_id']}")
    person("mill-new", "developer", "mill")
    activity = team.activity()
    equal([activity.count(text) for text in ("removed the member mill-developer", "removed the member lena")], [1, 0], activity)


def temporary_access_ends_with_a_disabling() -> None:
    team = Team("kiln")
    team.run("set KEY=1")
    asked = conclave("access", "request", "-reason=a test", "-field=id", "kiln/prod", BAO_TOKEN=team.developer).strip()
    conclave("access", "approve", "-yes", asked, BAO_TOKEN=team.maintainer)
    team.read(token=team.developer)
    check({"kind": "request", "name": "kiln-developer", "path": team.path()} in team.declare("KEY", "", "-dry-run")["readers"], "the reader")

    entity = f"identity/entity/id/{vault('GET', 'auth/token/lookup-self', token=team.developer)['data']['entity_id']}"
    for disabled in (True, False):
        vault("POST", entity, {"disabled": disabled})
    vault("GET", "sys/projects/kiln", token=team.developer)
    vault("GET", team.api("data"), token=team.developer, succeeds=False)


PARTS = (
    a_maintainer_replaces_a_value_and_it_stays_out,
    a_guess_tells_nothing_of_other_projects,
    a_common_value_counts_only_for_its_key,
    an_administrator_declares_for_all_apis,
    no_deletion_rename_or_approval_brings_it_back,
    rotated_and_guarded_keys_are_replaced_too,
    a_guarded_value_does_not_return,
    scans_find_earlier_values,
    the_list_of_a_leaver_shrinks,
    temporary_access_ends_with_a_disabling,
    no_restore_brings_it_back,
)

if __name__ == "__main__":
    if "userpass/" not in vault("GET", "sys/auth")["data"]:
        vault("POST", "sys/auth/userpass", {"type": "userpass"})
    by_name = {part.__name__: part for part in PARTS}
    for name in sys.argv[1:] or by_name:
        by_name[name]()
