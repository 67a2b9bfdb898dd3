"""`conclave key rotate`, as a maintainer. All providers are the stand-ins of `key_providers.py`, on loopback.

Arguments: the names of the parts to run.
"""

import contextlib
import json
import re
import shlex
import subprocess
import sys
import threading
import time

from basics import check, equal, eventually
from hosts import CONCLAVE
from key_providers import ADMIN_KEY, Cloudflare, OpenAi, OpenRouter, Webhook
from machines import Cluster, run_parts
from platforms import TOKEN, Heroku, Refusal, ignore
from surroundings import attempt, has

PATIENCE_S = 90
YEAR_S = 365 * 86_400
LONG = "-grace=1h"
SHORT = "-grace=2s"


class Shop:
    """A cluster with a project, whose production has a reference, and a key of each provider under that provider's name."""

    def __init__(self, *providers, nodes=1):
        self.cluster, self.providers, self.environment = Cluster(nodes), providers, "shop/prod"
        self.node = self.cluster.first
        for path, body in ("auth/userpass", {"type": "userpass"}), ("projects/shop", {}), ("config/outbound", {"allowed_networks": "127.0.0.1"}):
            self.cluster.send("POST", f"sys/{path}", body)
        self.ann = self.join("ann", "maintainer")
        keys = {one.name.upper(): one.first.value for one in providers} | {"SESSION": "first", "URL": "db://${#SESSION}@db", "TEXT": "$${#x}"}
        self.cluster.send("POST", "secret/data/shop/prod/app", {"data": keys, "options": {"references": True}})

    def join(self, name, role):
        login = {"password": "a long password"}
        self.cluster.send("POST", f"auth/userpass/users/{name}", login)
        self.cluster.run(f"project member add -role={role} shop {name}")
        return self.node.insist("POST", f"auth/userpass/login/{name}", login)["auth"]["client_token"]

    def run(self, line, code=0, by=None, given=ADMIN_KEY, shows_values=False):
        """Runs a command in production."""
        project, environment = self.environment.split("/")
        done = attempt([CONCLAVE, *shlex.split(line), f"-project={project}", f"-env={environment}"], self.node.variables(by or self.ann), given=given)
        equal(done.returncode, code, f"the exit code of {line}:\n{done.stdout}{done.stderr}\n")
        check(shows_values or "canary" not in done.stdout + done.stderr, f"{line} shows a secret:\n{done.stdout}{done.stderr}")
        return done.stdout + done.stderr

    def set_up(self, provider, flags=SHORT, **options):
        shown = self.run(f"key rotate {provider.flags()} {flags} {provider.name.upper()}", **options)
        if signing_key := re.search(r"whsec_\S+", shown):
            provider.signing_key = signing_key[0]
            shown = self.run("key rotate WEBHOOK", **options)
        return shown

    def set_up_all(self, flags=SHORT):
        for one in self.providers:
            has(self.set_up(one, flags), "has a new value", "STILL VALID")

    def order(self, key, action="rotate", **more):
        """Sends an order, and does not wait for the leader."""
        project, environment = self.environment.split("/")
        change = {"environment": environment, "changes": [{"action": action, "key": key, **more}]}
        self.node.insist("POST", f"sys/projects/{project}/changes", change, self.ann)

    def values(self):
        """Reads the secret as Vault's clients do."""
        return self.cluster.ask("GET", f"secret/data/{self.environment}/app", at=self.node)["data"]

    def states(self):
        return {one["key"]: one for one in self.cluster.ask("GET", "sys/rotations/secret", at=self.node)["rotations"]}

    def until(self, holds, what):
        try:
            eventually(holds, what, PATIENCE_S)
        except BaseException:
            print(json.dumps(self.states(), indent=1), [(one.name, one.calls[-12:]) for one in self.providers], file=sys.stderr)
            raise

    def waits_for(self, key, reason):
        self.until(lambda: reason in "".join(self.states()[key]["waits_for"]), f"{key} does not wait for {reason}")

    def settle(self):
        """Waits until nothing is left to do. Each provider then has only the first key and the present one, with equal limits."""
        self.until(lambda: all(one["state"] == "idle" for one in self.states().values()), "the rotations do not come to rest")
        values = self.values()
        for one in self.providers:
            [value] = [value for value in values.values() if one.find(value)]
            equal(one.made(), [value], f"the keys that Conclave has left at {one.name}")
            check(one.first in one.keys and all(key.name.startswith("conclave-") for key in one.deleted), f"a foreign key is gone at {one.name}")
            equal((one.find(value).limits, one.find(value).guardrail), (one.first.limits, one.first.guardrail), f"the limits at {one.name}")

    def rotate_all(self, keys=None):
        before = self.states()
        for key in keys or before:
            self.order(key)
        self.until(lambda: all(self.states()[key]["rotation_count"] > before[key]["rotation_count"] for key in keys or before), "no rotation")


def all_providers():
    return OpenAi(), OpenRouter(), Cloudflare(), Webhook()


@contextlib.contextmanager
def client(shop):
    """Keeps using the keys that it has read last, also while the cluster has no leader. No use may fail."""
    failures, uses, stops = [], [], threading.Event()

    def work():
        values = {}
        while not stops.wait(0.2):
            with contextlib.suppress(BaseException):
                values = shop.values()
            uses.extend(values)
            failures.extend(one.name for one in shop.providers if values and not one.use(values[one.name.upper()]))

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield
    finally:
        stops.set()
        thread.join()
    check(uses and not failures, f"a client's requests have failed at {failures}")


def every_rotator():
    shop = Shop(*all_providers())
    for one in shop.providers[:3]:
        one.first.lifetime_s = YEAR_S
        for number in range(130):
            one.make(f"foreign {number}", one.first_limits)
    shop.providers[0].keys.reverse()

    with client(shop):
        shop.set_up_all(f"-every=30d {SHORT}")
        has(shop.run(f"key rotate -random {LONG} SESSION"), "has a new value")
        values = shop.values()
        equal([values[name] for name in ("SESSION_PREVIOUS", "URL", "TEXT")], ["first", f"db://{values['SESSION']}@db", "${#x}"], "the other keys")
        has(shop.run("key rotate SESSION", code=2), "still valid", "-confirm")
        shop.run("key rotate -confirm SESSION")
        equal(shop.values()["SESSION_PREVIOUS"], values["SESSION"], "the previous value after its end")

        # A write to another key aborts no rotation.
        for one in shop.providers:
            one.before = lambda *_, one=one: one.step == "test" and shop.run(f"set AT_{one.name}=1")
        shop.rotate_all([one.name.upper() for one in shop.providers])
        shop.settle()
    equal([len(one.deleted) for one in shop.providers], [1] * 4, "the revoked keys")
    check(all(abs(one.find(one.made()[0]).lifetime_s - YEAR_S) < 60 for one in shop.providers[:3]), "a lifetime is not copied")
    check(all(set(body["Current"]) == {"WEBHOOK"} for body in shop.providers[3].bodies), "the webhook gets other keys")
    has(shop.run("key rotations"), "OPENAI", "720h", "idle", "STILL VALID")

    # After a leak, nothing waits. The provider may have deleted the key already.
    openai = shop.providers[0]
    has(shop.run(f"key rotate -every=0 {LONG} OPENAI"), "Stored the settings")
    equal((shop.states()["OPENAI"]["next_rotation"], shop.states()["OPENAI"]["rotation_count"]), (None, 2), "after new settings")
    shop.run("key rotate OPENAI")
    openai.delete(openai.find(shop.values()["OPENAI"]))
    openai.use(openai.made()[0])
    leaked = shop.values()["SESSION"]
    for key in "OPENAI", "SESSION":
        shop.run(f"key rotate -now {key}")
    equal((openai.made(), leaked in json.dumps(shop.values())), ([shop.values()["OPENAI"]], False), "what is valid after a leak")
    has(shop.run("key rollback CLOUDFLARE", code=2), "has revoked")
    has(shop.run("key leaked OPENAI"), "has a new value")

    shop.run("key rotate -every=5s -grace=2s CLOUDFLARE")
    shop.until(lambda: shop.states()["CLOUDFLARE"]["rotation_count"] >= 4, "the schedule rotates nothing")
    for key in shop.states():
        shop.run(f"key rotate -stop {key}")
    shop.until(lambda: not shop.states(), "a stopped rotation stays")
    shop.settle()
    stored = b"".join(file.read_bytes() for file in shop.cluster.folder.rglob("*") if file.is_file())
    check(b"canary" not in stored, "a secret is in a file of the node")


def old_keys_wait_until_they_are_unused():
    provider = OpenRouter()
    shop = Shop(provider)
    shop.set_up_all()

    def rotate():
        old = shop.values()["OPENROUTER"]
        shop.rotate_all()
        return old

    # The provider shows a use.
    provider.find(provider.made()[0]).used_s = time.time() + 3_600
    old = rotate()
    shop.waits_for("OPENROUTER", "OpenRouter shows a use")
    shop.until(lambda: "rotation-waiting" in json.dumps(shop.cluster.ask("GET", "sys/doctor")), "there is no finding")
    provider.use(old)
    shop.settle()

    # A promotion has copied the value.
    shop.cluster.send("POST", "secret/data/shop/staging/app", {"data": {"COPY": f"Bearer {shop.values()['OPENROUTER']}"}})
    rotate()
    shop.waits_for("OPENROUTER", "a copy")
    shop.cluster.send("POST", "secret/data/shop/staging/app", {"data": {"COPY": "none"}})
    shop.settle()

    # A sync cannot deliver.
    platform = Heroku()
    shop.cluster.send("POST", "sys/projects/shop/syncs/prod/heroku", {"platform": "heroku", "target": platform.target, "api_url": platform.url, "token": TOKEN})
    shop.until(lambda: platform.values, "the sync delivers nothing")
    platform.before = refuse
    rotate()
    shop.waits_for("OPENROUTER", "the sync heroku")
    platform.before = ignore
    shop.cluster.send("POST", "sys/projects/shop/syncs/prod/heroku/run", {})
    shop.settle()

    # A service fails with the new value, and goes on with the old one. A rollback then makes the new one the old one.
    service = shop.cluster.ask("POST", "sys/projects/shop/services/prod/web", {})
    variables = shop.node.variables("") | {"CONCLAVE_ROLE_ID": service["role_id"], "CONCLAVE_SECRET_ID": service["secret_id"]}
    good, bad = shop.values()["OPENROUTER"], shop.cluster.folder / "bad"
    shop.cluster.send("POST", "sys/audit/file", {"type": "file", "options": {"file_path": "reports.log"}})
    program = f'test -e {bad} -a "$OPENROUTER" != {good} && exit 1; exec sleep 600'
    command = [CONCLAVE, "run", "-watch", "-stay-up=1s", "-offline-max=0", "--", "sh", "-c", program]
    with subprocess.Popen(command, env=variables, cwd=shop.cluster.folder) as running:
        try:
            shop.until(lambda: "secret/consumers/shop/prod/app" in next(shop.cluster.folder.rglob("reports.log")).read_text(), "the service does not report")
            bad.touch()
            rotate()
            shop.waits_for("OPENROUTER", "have not reloaded")
            shop.run("key rollback OPENROUTER")
            shop.settle()
            equal(provider.made(), [good], "the key after a rollback")
            bad.unlink()
            rotate()
            shop.settle()
        finally:
            running.terminate()


def keys_that_a_list_skips():
    shop = Shop(OpenRouter(), Cloudflare())
    shop.set_up_all()
    olds = [one.find(one.made()[0]) for one in shop.providers]
    for one, old in zip(shop.providers, olds, strict=True):
        old.used_s = time.time() + 3_600
        one.before = lambda *_, one=one, old=old: setattr(old, "is_skipped", len(one.made()) == 2)
    shop.rotate_all()
    for one in shop.providers:
        shop.waits_for(one.name.upper(), "shows a use")
        equal(one.deleted, [], f"the keys in use that are deleted at {one.name}")
        shop.run(f"key rotate -confirm {one.name.upper()}")
    shop.settle()


def lost_roles():
    openai, webhook = providers = OpenAi(), Webhook()
    shop = Shop(*providers)
    shop.set_up_all()
    shop.settle()
    shop.ann, calls = shop.join("bea", "maintainer"), len(openai.calls + webhook.calls)
    shop.cluster.run("project rename shop store")
    shop.environment = "store/prod"
    shop.cluster.send("POST", "sys/projects/store/members/userpass/ann", {"role": "developer"})
    has(shop.run("key rotate WEBHOOK", code=2), "has lost their role")
    shop.cluster.run("project member remove store ann")
    has(shop.run("key rotate OPENAI", code=2), "has lost their role")
    equal(len(openai.calls + webhook.calls), calls, "the calls to the addresses of a former maintainer")

    shop.set_up(openai)
    shop.until(lambda: shop.states()["OPENAI"]["rotation_count"] == 2, "an address that is given again gets no request")


def refuse(*_):
    raise Refusal(503, "unavailable")


def refusals_and_failures():
    openai, openrouter, cloudflare, webhook = providers = all_providers()
    shop = Shop(*providers)
    has(shop.run("key rotate SESSION", code=2), "-random, -webhook and -provider")
    has(shop.run("key rotate -random URL", code=2), "no text of its own")
    has(shop.run("key rotate -random -every=1h -grace=2h SESSION", code=2), "shorter")
    has(shop.set_up(openai, code=1, given=""), "standard input")
    has(shop.set_up(webhook, "-emergency -reason=now", code=2, by=shop.join("dan", "developer")), "permission denied")

    # Nothing is made whose limits are not known.
    openai.first.is_restricted = True
    cloudflare.keys.remove(cloudflare.first)
    shop.order("OPENAI", rotation={"rotator": "openai", "account": openai.account, "api_url": openai.url, "admin_key": ADMIN_KEY, "grace_period": 2})
    shop.order("CLOUDFLARE", rotation={"rotator": "cloudflare", "account": cloudflare.account, "api_url": cloudflare.url, "admin_key": ADMIN_KEY, "grace_period": 2})
    has(shop.set_up(openrouter, code=2, given="wrong-canary"), "the admin key is not accepted")
    has(shop.run("key rotations"), "restricted permissions", "no active key with the present value")
    equal([one.made() for one in providers], [[]] * 4, "the keys after refusals")
    has(shop.run(f"key rotate {cloudflare.flags()} OPENAI", code=2), "another rotator")

    # The answer to a creation is lost. A budget is not filled up again.
    def lose(*_):
        if openai.step == "create":
            openai.after = ignore
            refuse()

    openai.first.is_restricted, openai.after = False, lose
    cloudflare.keys.append(cloudflare.first)
    openrouter.first.limits = {name: value for name, value in openrouter.first_limits.items() if name != "limit_reset"}
    openrouter.spent = 2.5
    for one in providers:
        shop.set_up(one)
    shop.until(lambda: all(one["rotation_count"] for one in shop.states().values()), "a rotation does not recover")
    openrouter.first.limits["limit"], openrouter.spent = 10.0, 0
    shop.settle()
    equal(len(openai.deleted), 1, "the keys that were made in vain")

    # A key that somebody restricts after Conclave has made it gets no unrestricted successor.
    restricted = openai.find(openai.made()[0])
    restricted.is_restricted = True
    has(shop.run("key rotate OPENAI", code=2), "restricted permissions")
    equal(openai.made(), [restricted.value], "the keys after a restriction")
    restricted.is_restricted = False
    shop.rotate_all(["OPENAI"])
    shop.settle()

    # A token that is rolled at Cloudflare keeps its ID.
    cloudflare.find(cloudflare.made()[0]).value = "rolled-canary"
    cloudflare.calls.clear()
    shop.run("set CLOUDFLARE", given="rolled-canary")
    shop.until(lambda: cloudflare.calls, "the replaced token is not looked at")
    shop.settle()

    # A revocation is never given up by itself. No address is called that the settings do not allow, or that a leaver has chosen.
    shop.cluster.send("POST", "sys/config/outbound", {"allowed_networks": ""})
    has(shop.set_up(openai, code=2), "not public")
    calls = len(webhook.calls)
    has(shop.run("key rotate WEBHOOK", code=2), "not public")
    equal(len(webhook.calls), calls, "the calls to a closed address")
    shop.cluster.send("POST", "sys/config/outbound", {"allowed_networks": "127.0.0.1"})
    shop.run("key rotate WEBHOOK")
    shop.settle()
    openai.before = lambda *_: openai.step == "delete" and refuse()
    has(shop.run("key rotate -now OPENAI", code=2), "the deletion of the old key")
    shop.run("key rotate -stop OPENAI")
    shop.until(lambda: shop.states()["OPENAI"]["state"] == "failing", "the revocation does not fail")
    has(shop.run("key rotate -stop OPENAI", code=2), "stays valid")
    shop.run("key rotate -stop -force OPENAI")
    check("OPENAI" not in shop.states(), "a forgotten rotation stays")

    shop.ann, calls = shop.join("bea", "maintainer"), len(webhook.calls)
    shop.cluster.run("identity offboard -yes ann")
    has(shop.run("key rotate WEBHOOK", code=2), "has no account any more")
    equal(len(webhook.calls), calls, "the calls to a leaver's webhook")


def renames_approvals_and_deletions():
    openai, webhook = OpenAi(), Webhook()
    shop = Shop(openai, webhook)
    shop.set_up_all()
    shop.run(f"key rotate -random {SHORT} SESSION")
    shop.settle()

    # The project is renamed while the webhook tries a new key.
    for old, new in ("OPENAI", "AI"), ("WEBHOOK", "OWN"), ("SESSION", "SIGNING"), ("SESSION_PREVIOUS", "SIGNING_OLD"):
        shop.run(f"key rename {old} {new}")
    shop.cluster.run("project rename shop/prod live")
    shop.environment = "shop/live"
    webhook.before = lambda *_: webhook.step == "test" and shop.cluster.run("project rename shop store")
    shop.rotate_all()
    webhook.before, shop.environment = ignore, "store/live"
    shop.settle()
    equal({(key, one["path"]) for key, one in shop.states().items()}, {(key, "secret/store/live/app") for key in ("AI", "OWN", "SIGNING")}, "the rotations")
    equal(set(shop.values()), {"AI", "OWN", "SIGNING", "SIGNING_OLD", "URL", "TEXT"}, "the keys")
    equal(shop.node.insist("GET", "sys/rotations/secret", None, shop.cluster.send("POST", "auth/token/create", {"policies": ["default"]})["auth"]["client_token"])["data"],
          {"rotations": []}, "what a stranger sees")

    # A removed key's value is revoked, and then its rotation ends.
    shop.run("unset OWN")
    shop.until(lambda: "OWN" not in shop.states(), "the rotation of a removed key stays")
    equal(webhook.made(), [], "the values of a removed key")
    shop.providers = (openai,)

    shop.cluster.run("project update store -approve-changes=live")
    has(shop.run("key rotate AI", code=2), "needs approval")
    proposed = shop.run(f"key rotate {openai.flags()} -every=9h -now -reason=leak AI")
    has(proposed, f"Rotates AI by openai at {openai.url}", "every 9h", "without waiting")
    equal(shop.states()["AI"]["rotation_count"], 2, "the rotations before the approval")
    request = re.search(r"access approve (\S+)", proposed)[1]
    check("canary" not in shop.cluster.run(f"access show -show-values {request}"), "a request shows the admin key")
    shop.cluster.run(f"access approve -yes {request}")
    shop.until(lambda: shop.states()["AI"]["rotation_count"] == 3, "an approved rotation does not happen")
    shop.settle()
    shop.cluster.run("project update store -yes -approve-changes=")

    # The key lasts while its secret is in the trash. Another secret at its path does not get the rotation.
    has(shop.cluster.run("secrets disable secret", code=2), "Such rotations: 1")
    shop.cluster.run("kv metadata delete -force secret/store/live/app")
    shop.until(lambda: shop.states()["AI"]["state"] == "removed", "the deletion is not noticed")
    shop.cluster.run("trash restore secret/store/live/app")
    shop.settle()
    shop.run("key rotate -now AI")
    shop.settle()
    shop.cluster.run("project delete -yes store")
    shop.cluster.run("kv metadata delete -force -purge secret/store/live/app")
    shop.cluster.send("POST", "secret/data/store/live/app", {"data": {"AI": openai.first.value}})
    shop.until(lambda: not shop.states(), "the rotations of a purged secret stay")
    equal(openai.keys, [openai.first], "the keys after the project's end")

    # The rotation of a whole secret keeps its mount too.
    webhook.signing_key = shop.cluster.ask("POST", "secret/rotation/store/live/app", {"url": webhook.url})["secret_key"]
    webhook.before = refuse
    shop.cluster.send("POST", "secret/rotate/store/live/app", {})
    shop.until(lambda: shop.cluster.ask("GET", "secret/rotation/store/live/app").get("failure"), "the rotation does not begin")
    has(shop.cluster.run("secrets disable secret", code=2), "Such rotations: 1")
    shop.cluster.run("secrets disable -force secret")


def guarded_keys():
    openai, webhook, thief = OpenAi(), Webhook(), OpenAi()
    shop = Shop(openai, webhook)
    guard = "-guard=" + openai.url.removeprefix("http://")
    for one in shop.providers:
        one.first = one.make("made by hand", one.first_limits)
        shop.run(f"set {guard} {one.name.upper()}", given=one.first.value)
    placeholders = shop.values()
    has(shop.set_up(thief, code=2), "the key is guarded")
    has(shop.run("key rotate -random OPENAI", code=2), "guarded")

    shop.set_up_all()
    for one in shop.providers:
        shop.run(f"key rotate -now {one.name.upper()}")
        [value] = one.made()
        has(json.dumps(shop.cluster.ask("POST", "sys/secrets/find-value", {"value": value})), one.name.upper())
    equal((shop.values(), thief.calls), (placeholders, []), "the secret's values, and the calls to another address")
    check(webhook.first.value not in json.dumps(webhook.bodies), "a webhook has learnt a guarded value")
    has(shop.run(f"key rotate -webhook={thief.url} WEBHOOK", code=2), "another rotator")

    # No rotation fills a guard that somebody has widened with a worthless value.
    shop.run(f"set {guard} -guard={thief.url.removeprefix('http://')} OPENAI", given="worthless")
    has(shop.run("key rotate -now OPENAI", code=2), "no longer guarded")


def restores():
    shop = Shop(OpenAi(), Webhook())
    shop.set_up_all()
    shop.run(f"key rotate -random {SHORT} SESSION")
    shop.settle()
    backup = shop.cluster.save("early.snap")

    shop.run("key rename OPENAI AI")
    for flag in "", "-exact":
        shop.rotate_all()
        shop.settle()
        session = shop.values()["SESSION"]
        shop.cluster.run(f"operator snapshot restore -force {flag} {backup}")
        shop.settle()
        equal((shop.values()["SESSION"], set(shop.states())), (session, {"OPENAI", "WEBHOOK", "SESSION"}), f"after a restore {flag}")

    shop.run("key rotate -stop WEBHOOK")
    shop.until(lambda: "WEBHOOK" not in shop.states(), "a stopped rotation stays")
    shop.cluster.run(f"operator snapshot restore -force {backup}")
    shop.settle()
    check("WEBHOOK" not in shop.states(), "a restore has revived a rotation")

    # The cluster is lost. Its successor knows nothing of the newest key, and finds it by its name.
    [openai, _], shop.providers = shop.providers, shop.providers[:1]
    shop.cluster.stop()
    successor = Cluster(1)
    successor.run(f"operator snapshot restore -force {backup}")
    successor.token, shop.cluster, shop.node = shop.cluster.token, successor, successor.first
    successor.serves()
    openai.calls.clear()
    has(shop.run("key rotate -now OPENAI", code=2), "may be a copy")
    shop.run("key rotate -now SESSION")
    equal(openai.calls, [], "the calls of a copy")
    successor.run("operator activate")
    shop.until(lambda: openai.find(shop.values()["OPENAI"]), "the successor makes no key")
    shop.settle()


def killed_leaders():
    """A stand-in kills the leader when all that have the step are in it: before the call takes effect, and after each call that changes something."""
    shop = Shop(*all_providers(), nodes=3)
    shop.set_up_all("-grace=4s")
    moments = [(step, False) for step in ("list", "guardrails", "create", "set", "test", "finish", "second list", "delete")]

    def leader():
        address = shop.cluster.send("GET", "sys/leader", at=shop.node)["leader_address"]
        return next((node for node in shop.cluster.nodes if node.url == address), None)

    with client(shop):
        for step, is_after in [*moments, ("create", True), ("set", True), ("delete", True)]:
            shop.settle()
            eventually(leader, "there is no leader", PATIENCE_S)
            victim, is_dead = leader(), threading.Event()
            shop.node = next(node for node in shop.cluster.nodes if node is not victim)
            webhook_steps = ("create", "set", "test", "finish", "delete")
            trapped = [one for one in shop.providers if step.split()[-1] in getattr(one, "steps", webhook_steps)]

            def kill(victim=victim, is_dead=is_dead):
                if not is_dead.is_set():
                    is_dead.set()
                    victim.signal(9)

            def trap(one, together, step=step, is_after=is_after, is_dead=is_dead, kill=kill):
                def hold(*_):
                    is_second = one.step == "list" and len(one.made()) == 2
                    if ("second list" if is_second else one.step) == step and not is_dead.is_set():
                        with contextlib.suppress(threading.BrokenBarrierError):
                            together.wait()
                        kill()
                        if not is_after:
                            refuse()
                return hold

            together = threading.Barrier(len(trapped), timeout=7)
            for one in trapped:
                one.before, one.after = (ignore, trap(one, together)) if is_after else (trap(one, together), ignore)
            before = shop.states()
            for key in before:
                shop.order(key)
            check(is_dead.wait(PATIENCE_S), f"no rotation reaches the step {step}")
            shop.cluster.restart(victim)
            shop.cluster.serves()
            shop.settle()
            equal({key: one["rotation_count"] - before[key]["rotation_count"] for key, one in shop.states().items()}, dict.fromkeys(before, 1),
                  f"the rotations with a kill at {step}")


run_parts(every_rotator, old_keys_wait_until_they_are_unused, keys_that_a_list_skips, lost_roles, refusals_and_failures,
          renames_approvals_and_deletions, guarded_keys, restores, killed_leaders)
