"""No response, file or log has the value of a guarded key, and no copy, share or restore lets more people or hosts use it.

It restores backups and enables an audit device, so it needs its own cluster. The arguments name the parts to run. Default: all.
"""

import base64
import contextlib
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import uuid
from pathlib import Path

import certificates
from basics import check, equal, eventually
from plain_clouds import aws, azure, encoded, google
from relay_frames import REQUEST, Stream, frame
from run_guarded_provider import Provider
from team_calls import log_in, member
from wire import CA_CERT, NODES, ROOT_TOKEN, TOKEN, environment, request

CANARY = f"canary{uuid.uuid4().hex}"
FOLDER = Path(tempfile.mkdtemp(prefix="guarded-"))
DENIED, UNKNOWN = 403, 400
REPLACED = "would replace its placeholder"
LEFT_OUT = "Guarded keys are left out"
PROVIDERS = []


def clean(text, what):
    data = text if isinstance(text, bytes) else text.encode()
    # In Base64, the canary has a spelling for each of three alignments.
    spellings = [base64.b64encode(CANARY.encode()[start:])[:40] for start in range(3)]
    check(all(spelling not in data for spelling in [CANARY.encode(), *spellings]), f"the value is in {what}")
    return text


def run(line, expected="", code=0, token=TOKEN, stdin=""):
    done = subprocess.run([os.environ["CONCLAVE"], *shlex.split(line)], env=environment(NODES[0], token), input=stdin, cwd=FOLDER,
                          capture_output=True, text=True, timeout=120, check=False)
    output = clean(done.stdout + done.stderr, line)
    check(done.returncode == code and expected in output, f"{line}: expected {code} and {expected!r}, got {done.returncode}: {output}")
    return output


def api(method, path, body=None, token=TOKEN, status=200, headers=None):
    answer = request(NODES[0]["api_addr"], method, f"/v1/{path}", body, token=token, headers=headers)
    clean(answer.body, path)
    check(status is None or answer.status == status or (status, answer.status) == (200, 204), f"{method} {path}: {answer.status} {answer.body!r}")
    return answer.json or {}


def service(place, name="web"):
    return log_in(json.loads(run(f"project service add -format=json {place} {name}").rpartition("}")[0] + "}"))


def with_policy(text):
    name = f"p{uuid.uuid4().hex[:8]}"
    api("PUT", f"sys/policies/acl/{name}", {"policy": text})
    return api("POST", "auth/token/create", {"policies": [name]}, ROOT_TOKEN)["auth"]["client_token"]


class Key:
    """A guarded key of a new project, for the first provider."""

    def __init__(self, project, env="dev", flags="", name="KEY"):
        if not any(project in str(known) for known in api("LIST", "sys/projects", status=None).get("data", {}).get("keys", [])):
            run(f"project create {project}")
        self.scope, self.secret, self.name = f"-project={project} -env={env}", f"{project}/{env}/app", name
        run(f"set {self.scope} PLAIN=text")
        self.set("first", f"-guard={PROVIDERS[0].host} {flags}")
        self.placeholder = self.read()["data"][name]

    def set(self, suffix, flags="", expected="Guarded: ", **options):
        return run(f"set {self.scope} {flags} {self.name}", expected, stdin=f"{CANARY}-{suffix}", **options)

    def read(self, token=TOKEN, secret=None):
        return api("GET", f"secret/data/{secret or self.secret}", token=token)["data"]

    def use(self, token=TOKEN, secret=None, provider=0, line="GET /v1/models", header="Authorization", mount="secret"):
        """Returns what follows the canary in the value that the provider got, or the status of the refusal."""
        mock = PROVIDERS[provider]
        mock.seen.clear()
        method, target = line.split()
        stream = Stream(NODES[0]["api_addr"], CA_CERT, f"{mount}/use/{secret or self.secret}", {"X-Vault-Token": token})
        head = {"placeholder": self.placeholder, "host": mock.host, "method": method, "target": target, "headers": [[header, f"Bearer {self.placeholder}"]]}
        # A node may refuse before it has read the whole request.
        with contextlib.suppress(OSError):
            stream.send(frame(REQUEST, head))
            stream.end()
        clean(stream.begin().body() + str(stream.error).encode(), "a relayed response")
        return mock.last(header).removeprefix(f"Bearer {CANARY}-") if mock.seen else stream.error[0]

    def is_found(self, suffix):
        return self.secret in str(api("POST", "sys/secrets/find-value", {"value": f"{CANARY}-{suffix}"}))


def nothing_shows_the_value():
    key = Key("shown")
    path = f"secret/{key.secret}"
    equal(key.use(), "first", "the provider's key")
    (listed,) = key.read()["metadata"]["guarded"]
    equal([listed[name] for name in ("key", "placeholder", "use_path", "hosts")], ["KEY", key.placeholder, f"secret/use/{key.secret}", [PROVIDERS[0].host]], "metadata")
    run(f"set {key.scope} -references 'HEADER=Bearer ${{#KEY}}'")

    # A repeated request gets the stored response of the first.
    change = {"environment": "dev", "changes": [{"set": {"KEY": f"{CANARY}-second"}}]}
    api("POST", "sys/projects/shown/changes", {**change, "dry_run": True, "with_values": True})
    repeated = {"X-Conclave-Idempotency-Key": uuid.uuid4().hex}
    for _ in range(2):
        api("POST", "sys/projects/shown/changes", change, headers=repeated)
    equal((key.use(), key.read()["data"]["KEY"]), ("second", key.placeholder), "after a new value")
    run(f"key history {key.scope} KEY", "changed")
    run(f"key rollback {key.scope} KEY", "are not kept", 2)
    api("POST", "sys/projects/shown/changes", {"environment": "dev", "changes": [{"set": {"KEY": CANARY}, "seen_version": 3}]}, status=400)

    for token in (TOKEN, ROOT_TOKEN):
        for route in (*(f"secret/{folder}/{key.secret}" for folder in ("data", "metadata", "subkeys")), f"secret/data/{key.secret}?raw=true&version=2",
                      f"secret/data/{key.secret}?templates=true", "secret/detailed-metadata/shown/dev?list=true", f"sys/secrets/diff/{path}?key=KEY",
                      "sys/environment?resolve=values&project=shown", "sys/environment?resolve=keys&project=shown", "sys/projects/shown", "sys/doctor"):
            api("GET", route, token=token)
        api("GET", "sys/raw/logical", token=token, status=404)
        for line in (f"get {key.scope} KEY", f"key history {key.scope} -show-values KEY", f"kv get {path}", "project activity shown"):
            run(line, token=token)
    check(key.placeholder in clean(aws("GetSecretValue", SecretId=key.secret)["SecretString"], "AWS's response"), "AWS's client lacks the placeholder")

    output = run(f"env {key.scope} -for=json", f"{LEFT_OUT}, because nobody can read or copy their values: HEADER, KEY")
    check("PLAIN" in output and key.placeholder not in output, output)
    (FOLDER / "notes.txt").write_text(key.placeholder)
    run("scan notes.txt")
    check(key.is_found("second") and not key.is_found("first") and not key.is_found("secon"), "find-value")

    viewer = member("shown", "viewer")
    Key("shown", "prod")
    (listed,) = api("GET", "sys/environment?resolve=keys&project=shown&environment=prod", token=viewer)["data"]["secrets"][0]["guarded"]
    check(listed["hosts"] and "placeholder" not in listed, listed)

    # Google's and Azure's names have no slashes.
    run(f"kv mv -force {path} secret/flat")
    equal((key.use(secret="flat"), key.use()), ("second", UNKNOWN), "after a move")
    check(key.placeholder in clean(azure("GET", "/flat")["value"], "Azure's response"), "Azure's client lacks the placeholder")
    clean(base64.b64decode(google("GET", "/flat/versions/latest:access")["payload"]["data"]), "Google's response")
    text = json.dumps({"KEY": CANARY})
    for refusal in (aws("PutSecretValue", succeeds=False, is_forced=True, SecretId="flat", SecretString=text), azure("PUT", "/flat", {"value": text}, succeeds=False),
                    google("POST", "/flat:addVersion", {"payload": {"data": encoded(text.encode())}}, succeeds=False)):
        check(REPLACED in clean(str(refusal), "a cloud's refusal"), refusal)


def writes():
    first, second = (provider.host for provider in PROVIDERS)
    key = Key("writes", flags="-header=X-Api-Key -header=Authorization -allow='GET /v1/*'")
    path = f"secret/{key.secret}"
    equal([key.use(header="X-Api-Key"), key.use(header="X-Other"), key.use(line="POST /v1/x"), key.use(line="GET /v1/../x"), key.use(provider=1)],
          ["first", UNKNOWN, DENIED, UNKNOWN, DENIED], "the destination")
    for line in (f"kv put {path} KEY={CANARY}", f"kv patch -force {path} KEY={CANARY}", f"set {key.scope} -references 'KEY=${{#PLAIN}}'"):
        run(line, REPLACED, 2, ROOT_TOKEN)
    run(f"kv put {path} KEY={key.placeholder} PLAIN=other")

    for wider in (f"-guard={first},{second} -allow='GET /v1/*'", f"-guard={first}", f"-guard={first} -header=X-New -allow='GET /v1/*'"):
        run(f"set {key.scope} -force {wider} -keep-value KEY", "needs its value", 2, ROOT_TOKEN)
        run(f"set {key.scope} -force {wider} KEY={key.placeholder}", "needs its value", 2, ROOT_TOKEN)
    run(f"set {key.scope} -guard={first} -allow='GET /v1/models' -keep-value KEY", "GET /v1/models")
    equal([key.use(), key.use(line="GET /v1/other"), key.use(header="X-Api-Key")], ["first", DENIED, UNKNOWN], "narrowed")
    key.set("second", f"-guard=openai -guard={second}")
    equal([key.use(), key.use(provider=1), key.use(provider=1, line="POST /v1/organization/admin_api_keys")], [DENIED, "second", DENIED], "with a preset")
    key.set("third", f"-guard={first}")

    (FOLDER / "keys.env").write_text(f"KEY={CANARY}-imported\n")
    run(f"import {key.scope} keys.env")
    (FOLDER / "keys.env").unlink()
    run(f"key rename {key.scope} KEY OTHER")
    equal(key.use(), "imported", "after an import and a rename")
    run(f"unset {key.scope} OTHER")
    equal(key.use(), UNKNOWN, "after unset")
    run(f"kv rollback -version=2 {path}")
    equal(key.use(), "imported", "after a rollback")

    # A new guard of the same name ends the former one.
    run(f"unset {key.scope} KEY")
    key.set("fourth", f"-guard={first}")
    equal(key.use(), UNKNOWN, "the former placeholder")
    run(f"kv rollback -version=2 {path}", REPLACED, 2)

    run(f"set {key.scope} OLD=was-in-clear")
    run(f"set {key.scope} OLD=something-else")
    run(f"set {key.scope} -guard={first} OLD=was-in-clear", "Get a new key", 2)
    run(f"set {key.scope} -guard={first} -force OLD=was-in-clear", "Guarded: OLD")
    for flags, reason, code in (("-guard=opnai K=long-enough", "presets", 1), ("-guard=*.example.test K=long-enough", "wildcards", 1),
                                (f"-guard={first} K=short", "8 to 4096", 2), (f"-guard={first} -keep-value PLAIN", "no guarded value", 2),
                                (f"-guard={first} K={key.placeholder}", "placeholder of another", 2), ("-header=X-Api-Key K=long-enough", "-guard", 1)):
        run(f"set {key.scope} {flags}", reason, code)
    misspelt = {"set": {"K": CANARY}, "guard": {"K": {"hosts": [first], "alow": ["GET /"]}}}
    api("POST", "sys/projects/writes/changes", {"environment": "dev", "changes": [misspelt]}, status=400)


def rights():
    dev, prod = Key("rights"), Key("rights", "prod")
    developer, web = member("rights", "developer"), service("rights/prod")
    equal([dev.use(developer), prod.use(developer), prod.use(web), dev.use(web)], ["first", DENIED, "first", DENIED], "members and services")
    run(f"token capabilities secret/use/{dev.secret}", "update", token=developer)
    who = {row["name"]: row["may"] for row in api("GET", f"sys/access/who/secret/{prod.secret}")["data"]["principals"]}
    check(any("use" in may for name, may in who.items() if "web" in name) and "use" not in who["rights-developer"], who)
    check(not api("GET", "sys/projects/rights")["data"]["drift"], "the project has drifted")

    run(f"set {dev.scope} PASTED={prod.placeholder}", token=developer)
    equal((prod.use(developer, dev.secret), [one["key"] for one in dev.read()["metadata"]["guarded"]]), (UNKNOWN, ["KEY"]), "a pasted placeholder")

    def rule(folder, capability):
        return f'path "secret/{folder}/rights/*" {{ capabilities = ["{capability}"] }}\n'

    for text, expected in ((rule("data", "read"), DENIED), (rule("use", "update"), "first"), (rule("use", "update") + rule("data", "deny"), DENIED)):
        equal(prod.use(with_policy(text)), expected, text)
    api("PUT", "sys/policies/acl/no-use", {"policy": rule("use", "deny")})
    denied = api("POST", "auth/token/create", {"policies": ["no-use", "project.rights.maintainer"]}, ROOT_TOKEN)["auth"]["client_token"]
    equal((prod.use(denied), prod.read(denied)["data"]["KEY"]), (DENIED, prod.placeholder), "a member who is denied the use")

    second = Key("rights", "prod", name="SECOND")
    run("project create guest")
    guest = service("guest/prod")
    run(f"project share -force guest/prod secret/{prod.secret}#KEY")
    run(f"set -project=guest -env=prod -references 'MINE=${{secret/{prod.secret}#KEY}}'")
    (listed,) = api("GET", "sys/environment?resolve=values", token=guest)["data"]["secrets"][0]["guarded"]
    equal([listed["key"], listed["use_path"], prod.use(guest), second.use(guest)], ["MINE", f"secret/use/{prod.secret}", "first", DENIED], "a share")
    run(f"access who secret/{prod.secret}", "use-key")
    run(f"project share -remove -force guest/prod secret/{prod.secret}#KEY")
    equal(prod.use(guest), DENIED, "after the share")

    run("project preview create -from=dev rights/pr-1")
    preview = service("rights/pr-1")
    equal((dev.use(preview), prod.use(preview)), ("first", DENIED), "a preview")
    for verb in ("patch", "put"):
        run(f"kv {verb} -force secret/rights/pr-1/app KEY={CANARY}", REPLACED, 2)
    run("set -project=rights -env=pr-1 KEY", "Guarded: KEY", stdin=f"{CANARY}-preview")
    equal(dev.use(preview), DENIED, "a key that the preview overrides")
    dev.placeholder, inherited = dev.read(preview, "rights/pr-1/app")["data"]["KEY"], dev.placeholder
    equal(dev.use(preview, "rights/pr-1/app"), "preview", "the preview's own key")

    dev.placeholder = inherited
    for scope in (dev.scope, "-project=rights -env=pr-1"):
        run(f"set {scope} KEY", "somebody else may have chosen", 2, developer, f"{CANARY}-unnamed")
    dev.set("typed", f"-guard={PROVIDERS[0].host}", token=developer)
    run("identity offboard -yes rights-developer", dev.secret)
    equal(dev.use(developer), DENIED, "after offboarding")


def clear_values():
    key = Key("exposed")
    path, guard = f"secret/{key.secret}", f"-guard={PROVIDERS[0].host}"
    developer = member("exposed", "developer")
    key.set("second-secret", "-secret=two", f"is a guarded key of {path}", code=2)
    run("project preview create -from=dev exposed/pr-1")
    run("set -project=exposed -env=pr-1 -secret=two KEY", "is a guarded key of", 2, stdin=f"{CANARY}-preview")
    run("project preview remove exposed/pr-1")

    run(f"kv delete {path}")
    run(f"kv put {path} KEY={CANARY}", "Add -guard", 2)
    run(f"kv undelete -versions=2 {path}")
    run(f"key rename {key.scope} KEY OTHER", token=developer)
    key.set("renamed", expected="Add -guard", code=2)
    run(f"key rename {key.scope} OTHER KEY", token=developer)
    run(f"unset {key.scope} KEY", token=developer)
    key.set("removed", expected="Add -guard", code=2)
    run(f"kv patch {path} KEY={CANARY}", "Add -guard", 2)
    run(f"set {key.scope} KEY=worthless", token=developer)
    key.set("ordinary", expected="Add -guard", code=2)

    run("set -project=exposed -env=staging -secret=two STAGED=clear-in-staging")
    run(f"set -project=exposed -env=prod {guard} COPY=clear-in-staging", "secret/exposed/staging/two", 2)
    # The developer may not read production, and so must not learn that it has this value.
    run("set -project=exposed -env=prod LIVE=clear-in-production")
    run(f"set {key.scope} {guard} GUESS=clear-in-production", "Guarded: GUESS", token=developer)

    one, other = (api("POST", "auth/token/create-orphan", {"policies": ["project.exposed.developer"]}, ROOT_TOKEN)["auth"] for _ in range(2))
    equal((one["entity_id"], other["entity_id"]), ("", ""), "the entities of two created tokens")
    key.set("chosen", guard, token=one["client_token"])
    key.set("unnamed", expected="somebody else may have chosen", code=2, token=other["client_token"])


def approvals():
    key = Key("approved", "prod")
    developer, maintainer = member("approved", "developer"), member("approved", "maintainer")
    run(f"set {key.scope} OLD=was-in-clear")
    run("project update approved -approve-changes=prod")

    def proposed(output):
        return re.findall(r"access approve (\S+)", output)[0]

    key.set("direct", f"-guard={PROVIDERS[0].host}", expected="needs approval", code=2, token=maintainer)
    wider = proposed(key.set("wider", f"-guard={PROVIDERS[1].host} -reason=x", token=developer))
    late = proposed(key.set("late", "-force -reason=x", token=developer))
    equal(key.use(), "first", "before the approval")
    run(f"access show -show-values {wider}", PROVIDERS[1].host, token=maintainer)
    for token in (developer, maintainer, ROOT_TOKEN):
        equal(api("GET", f"sys/projects/approved/requests/{wider}/values", token=token)["data"]["values"], {"app": {"KEY": key.placeholder}}, "proposed values")
    run(f"access approve -yes {wider}", token=maintainer)
    equal((key.use(), key.use(provider=1)), (DENIED, "wider"), "after the approval")
    api("POST", f"sys/projects/approved/requests/{late}/approve", {}, maintainer, 400)

    # The developer may not read the secret, and so must not learn that it has this value.
    guess = proposed(run(f"set {key.scope} -guard={PROVIDERS[0].host} -reason=x OLD=was-in-clear", token=developer))
    run(f"access approve -yes {guess}", "Get a new key", 2, maintainer)


def copies():
    key = Key("copied")
    path = f"secret/{key.secret}"
    run(f"kv cp {path} secret/copy", LEFT_OUT)
    run(f"kv cp {path} secret/copy")
    run("project promote copied/dev staging -yes", LEFT_OUT)
    run("project promote copied/dev staging -keys=KEY -yes", "neither promoted", 2)
    for copy in ("copy", "copied/staging/app"):
        equal((key.read(secret=copy)["data"], key.use(secret=copy)), ({"PLAIN": "text"}, UNKNOWN), copy)
    staging = Key("copied", "staging")
    run(f"set {key.scope} PLAIN=other")
    run(f"kv cp -overwrite -force {path} secret/{staging.secret}")
    equal(staging.read()["data"], {"PLAIN": "other", "KEY": staging.placeholder}, "after a copy that overwrites")

    run(f"kv delete {path}")
    equal(key.use(), UNKNOWN, "a deleted version")
    key.set("clear", expected="Add -guard", code=2)
    run(f"kv undelete -versions=3 {path}")
    run(f"kv metadata delete {path}")
    equal(key.use(), UNKNOWN, "in the trash")
    run(f"trash restore {path}")
    run("project rename copied renamed")
    run("project rename renamed/dev local")
    equal((key.use(), key.use(secret="renamed/local/app")), ("first", "first"), "by the former and the present name")

    api("POST", "sys/mounts/other", {"type": "kv-v2"})
    run("kv mv -force secret/renamed/local/app other/app", "cannot leave their mount", 2)
    run("kv destroy -versions=2,3 secret/renamed/local/app")
    run(f"kv put secret/renamed/local/app KEY={key.placeholder}")
    equal(key.use(), UNKNOWN, "after its versions are destroyed")

    run("project create elsewhere -mount=other")
    run(f"set -project=elsewhere -guard={PROVIDERS[0].host} KEY", stdin=f"{CANARY}-mounted")
    key.placeholder = api("GET", "other/data/elsewhere/dev/app")["data"]["data"]["KEY"]
    run("secrets move -force other moved")
    eventually(lambda: key.use(secret="elsewhere/dev/app", mount="moved") == "mounted", "the key does not follow its mount")

    # A purged mount comes back from a backup only with the keys that had not changed since.
    run("project update elsewhere -mount=moved")
    run(f"set -project=elsewhere -guard={PROVIDERS[0].host} SAME", stdin=f"{CANARY}-same")
    run("operator snapshot save mount-backup")
    run(f"set -project=elsewhere -guard={PROVIDERS[0].host} -allow=/v2/* -keep-value KEY")
    run("secrets disable -force -purge moved")
    run("operator snapshot restore -force -only=moved mount-backup")
    equal(key.use(secret="elsewhere/dev/app", mount="moved"), UNKNOWN, "a key that was narrowed before the purge")
    key.placeholder = api("GET", "moved/data/elsewhere/dev/app")["data"]["data"]["SAME"]
    equal(key.use(secret="elsewhere/dev/app", mount="moved"), "same", "an unchanged key")


def restores():
    both = f"-guard={PROVIDERS[1].host}"
    kept, moved, trashed, purged = (Key(name, flags=both) for name in ("kept", "shifted", "trashed", "purged"))
    developer = member("kept", "developer")
    run("operator snapshot save backup")

    for key in (kept, moved, trashed, purged):
        key.set("newer", f"-guard={PROVIDERS[0].host}")
    run("project member remove kept kept-developer")
    run(f"kv mv -force secret/{moved.secret} secret/shifted/prod/app")
    run(f"kv metadata delete secret/{trashed.secret}")
    run(f"kv metadata delete secret/{purged.secret}")
    run(f"trash purge -force secret/{purged.secret}")
    run(f"operator snapshot restore -only=secret/{kept.secret} -to=secret/aside backup", LEFT_OUT)
    equal(kept.use(secret="aside"), UNKNOWN, "a copy from a backup")
    run(f"operator snapshot restore -only=secret/{trashed.secret} backup")
    equal((trashed.use(), trashed.use(provider=1)), ("newer", DENIED), "one secret from a backup")
    run(f"kv metadata delete secret/{trashed.secret}")
    later = Key("later")

    run("operator snapshot restore -force backup", "without their values")
    equal([(key.use(), key.use(provider=1)) for key in (kept, trashed, moved, purged)],
          [("newer", DENIED), ("newer", DENIED), ("first", DENIED), (UNKNOWN, UNKNOWN)], "after the restore")
    equal((kept.use(developer), later.use()), (DENIED, UNKNOWN), "a former member, and a newer key")
    run("operator snapshot undo -yes")
    equal((later.use(), kept.use()), ("first", "newer"), "after undoing the restore")


def main():
    authority = Path(certificates.authority(str(FOLDER)))
    certificates.issued(str(FOLDER), "/CN=localhost", "subjectAltName=DNS:localhost")
    PROVIDERS.extend(Provider(FOLDER) for _ in range(2))
    api("POST", "sys/config/outbound", {"allowed_networks": "127.0.0.1/32,::1/128", "ca_cert": authority.read_text()})
    run("audit enable file file_path=guarded.log")

    for part in sys.argv[1:] or ("nothing_shows_the_value", "writes", "rights", "clear_values", "approvals", "copies", "restores"):
        globals()[part]()
        print(part, "passed", flush=True)

    files = [path for folder in (Path(os.environ["CLUSTER_JSON"]).parent, FOLDER) for path in folder.rglob("*") if path.is_file()]
    check(any(path.name == "guarded.log" and b"/changes" in path.read_bytes() for path in files), "the audit log is not searched")
    for path in files:
        # The store deletes files of its own at any time.
        with contextlib.suppress(FileNotFoundError):
            clean(path.read_bytes(), path)
    shutil.rmtree(FOLDER)


if __name__ == "__main__":
    main()
