"""Syncs keep their keys at platforms, and never touch another key. All platforms are the stand-ins of `platforms.py`, on loopback.

Arguments: the names of the parts to run.
"""

import itertools
import json
import shlex
import threading
import time

from basics import check, equal, eventually
from hosts import CONCLAVE
from machines import Cluster, audit_records, run_parts
from platforms import (
    TOKEN,
    Cloudflare,
    GitHub,
    GitHubEnvironment,
    Heroku,
    Refusal,
    Render,
    Vercel,
    ignore,
)
from surroundings import attempt, has

CANARY = "canary-of-a-secret"
PATIENCE_S = 90
FOREIGN = {"THEIRS": "not ours"}


class Team:
    """A cluster with the project shop, whose maintainer is Ann."""

    def __init__(self, nodes=1):
        self.cluster = Cluster(nodes)
        self.at = self.cluster.first
        self.send("POST", "sys/auth/userpass", {"type": "userpass"})
        self.send("POST", "sys/projects/shop", {})
        self.send("POST", "sys/config/outbound", {"allowed_networks": "127.0.0.1"})
        self.ann = self.member("ann", "maintainer")

    def send(self, method, path, body=None):
        return self.cluster.send(method, path, body, self.at)

    def member(self, name, role):
        self.send("POST", f"auth/userpass/users/{name}", {"password": CANARY})
        self.send("POST", f"sys/projects/shop/members/userpass/{name}", {"role": role})
        return self.at.insist("POST", f"auth/userpass/login/{name}", {"password": CANARY})["auth"]["client_token"]

    def put(self, values, path="shop/prod/app"):
        self.send("POST", f"secret/data/{path}", {"data": values, "options": {"references": True}})

    def run(self, line, code=0, token=None, given=TOKEN):
        done = attempt([CONCLAVE, *shlex.split(line)], self.at.variables(token or self.ann), given=given + "\n")
        shown = done.stdout + done.stderr
        equal(done.returncode, code, f"the exit code of {line}:\n{shown}\n")
        check(CANARY not in shown and TOKEN not in shown, f"{line} shows a secret:\n{shown}")
        return shown

    def add(self, platform, more="shop/prod", **options):
        return self.run(f"project sync add {platform.flags()} {more}", **options)

    def add_all(self, platforms):
        """Adds the syncs without waiting for them."""
        for one in platforms:
            hook = {"deploy_hook": f"{one.url}/hook/{TOKEN}"} if one.name == "vercel" else {}
            self.send("POST", f"sys/projects/shop/syncs/prod/{one.name}", {"platform": one.name, "target": one.target, "api_url": one.url, "token": TOKEN, **hook})

    def order_runs(self):
        for name in self.syncs():
            self.send("POST", f"sys/projects/shop/syncs/prod/{name}/run", {})

    def syncs(self):
        return {one["name"]: one for one in self.send("GET", "sys/projects/shop/syncs")["data"]["syncs"]}

    def settle(self, state="synced", **others):
        def have_settled():
            return all(one["state"] == others.get(name, state) for name, one in self.syncs().items())

        try:
            eventually(have_settled, "", PATIENCE_S)
        finally:
            check(have_settled(), f"the syncs are not {state} {others}: {self.syncs()}")

    def findings(self):
        return "\n".join(one["problem"] for one in self.send("GET", "sys/doctor")["data"]["findings"] if one["code"] == "sync")


def with_foreign_keys(*platforms):
    for one in platforms:
        one.put(*next(iter(FOREIGN.items())))
        one.deploy()
    return platforms


def all_platforms():
    return with_foreign_keys(GitHub(), Vercel(), Cloudflare(), Render(), Heroku())


def all_have(platforms, values, when):
    for one in platforms:
        equal(one.values, FOREIGN | values, f"the keys at {one.name} {when}")
        check(not any("THEIRS" in path for _, path in one.changes()), f"a foreign key was touched at {one.name} {when}")


def write_nothing(team, platforms, action):
    """Runs all syncs after `action`, and checks that they only read."""
    for one in platforms:
        one.calls.clear()
    action()
    team.order_runs()
    team.settle()
    for one in platforms:
        check(one.calls and not one.changes(), f"the calls of a run without changes at {one.name}: {one.calls}")


def every_platform():
    team = Team()
    github, vercel, cloudflare, render, heroku = platforms = all_platforms()
    values = {"KEY": CANARY, "TEXT": 'two\nlines "ü" 🔑 ' * 40, "OLD": "1"}
    team.put(values)
    has(team.add(github, "-dry-run shop/prod"), "create: KEY, OLD, TEXT", "which stay: 1")
    equal((github.changes(), team.syncs()), ([], {}), "what a dry run has changed")
    has(team.add(github), "create: KEY, OLD, TEXT", "Success!")
    team.add_all(platforms[1:])
    team.settle()
    all_have(platforms, values, "at first")
    write_nothing(team, platforms, lambda: team.put(values))

    # A change, a removal, and a value from another project.
    team.put({"PASSWORD": f"{CANARY}-1", "OTHER": "unshared"}, "shared/db")
    team.cluster.run("project share shop/prod secret/shared/db#PASSWORD")
    team.put({"KEY": "new", "TEXT": values["TEXT"], "DB": "${secret/shared/db#PASSWORD}"})
    team.settle()
    team.put({"PASSWORD": f"{CANARY}-2"}, "shared/db")
    team.settle()
    values = {"KEY": "new", "TEXT": values["TEXT"], "DB": f"{CANARY}-2"}
    all_have(platforms, values, "after changes")
    for one in vercel, render, heroku:
        equal((one.live_values(), len(one.deployments)), (one.values, 4), f"the deployments at {one.name}")
    check(not any(path.endswith("TEXT") for _, path in github.changes() + render.changes()), "an unchanged key was sent")
    has(team.cluster.run("access who secret/shared/db"), "the sync render of shop/prod to Render srv-1")

    # The next run writes a missing key again, but only reports a changed one.
    for one in platforms:
        one.put("KEY", "by hand")
        one.drop("DB")
    team.put({"MORE": "1"}, "shop/prod/more")
    team.settle("drifted", cloudflare="synced")
    all_have(platforms, values | {"KEY": "by hand", "MORE": "1"}, "after drift")
    equal(team.findings().count("at the platform: KEY"), 4, "the findings of drift")
    has(team.run("project sync list shop"), "drifted", "overwrites them: KEY")
    cloudflare.drop("KEY")
    team.order_runs()
    team.settle()
    all_have(platforms, values | {"MORE": "1"}, "after a requested run")

    records = audit_records(team.cluster.first.data, "audit/*.jsonl")
    check(any(one["request"]["path"].endswith("syncs/prod/github") and "shared/db" in json.dumps(one) for one in records), "no run is audited")
    stored = b"".join(file.read_bytes() for file in team.cluster.folder.rglob("*") if file.is_file())
    check(TOKEN.encode() not in stored and CANARY.encode() not in stored, "a token or a value is in a file")

    team.cluster.run("project rename shop/prod live")
    has(team.run("project sync run shop/prod heroku"), "Success!")
    has(team.run("project sync remove shop/live heroku"), "keeps its keys")
    has(team.add(heroku, "shop/live", code=2), "-take-over=DB,KEY,MORE,TEXT")
    all_have(platforms, values | {"MORE": "1"}, "after a rename and a removal")


def refusals():
    team = Team()
    team.put({"THEIRS": CANARY, "KEY": CANARY})
    github, vercel, cloudflare, render, heroku = platforms = all_platforms()
    for one in platforms:
        has(team.add(one, code=2), "-take-over=THEIRS")
        has(team.add(one, code=2, given="wrong"), "status 401")
    has(team.add(heroku, code=2, token=team.member("dan", "developer")), "permission denied")
    cloudflare.variables["KEY"] = "plain"
    has(team.add(cloudflare, "-take-over=THEIRS,KEY shop/prod", code=2), "another binding has the name KEY")
    team.send("DELETE", "sys/config/outbound")
    has(team.add(heroku, code=2), "not public")
    calls = len(heroku.calls)
    has(team.run(f"project sync add -heroku=shop -api-url={heroku.url.replace('127.0.0.1', 'localhost')} shop/prod", code=2), "not public")
    equal(len(heroku.calls), calls, "the calls to a closed address")
    team.send("POST", "sys/config/outbound", {"allowed_networks": "127.0.0.1"})

    for one, keys, text in (
        (github, {"GITHUB_TOKEN": "1"}, "reserves the names"),
        (github, {"key": "1", "KEY": "2"}, "only in case"),
        (github, {f"K{number}": "1" for number in range(100)}, "at most 100 variables"),
        (vercel, {"A-B": "1"}, "takes only names"),
        (cloudflare, {"BIG": "x" * 5_121}, "5 KiB"),
        (render, {"EMPTY": ""}, "no empty value"),
        (heroku, {"A": "x" * 40_000, "B": "x" * 40_000}, "64 KiB of variables"),
    ):
        team.put({"A_FIRST": "1"} | keys, "shop/dev/app")
        has(team.add(one, "shop/dev", code=2), text)
    equal(([one.changes() for one in platforms], team.syncs()), ([[]] * 5, {}), "what refused syncs have changed")

    # Taking over a record of Vercel leaves its other environments as they are.
    vercel.extras["THEIRS"] = {"target": ["production", "preview"]}
    vercel.elsewhere.append(vercel.record("THEIRS") | {"id": "branch", "key": "KEY", "target": ["preview"], "gitBranch": "next"})
    team.add(vercel, "-take-over=THEIRS shop/prod")
    equal(vercel.values, {"THEIRS": CANARY, "KEY": CANARY}, "the keys of production")
    equal([(one["target"], one["value"]) for one in vercel.elsewhere], [(["preview"], ""), (["preview"], "not ours")], "the other records")
    team.put({"KEY": "other"}, "shop/staging/app")
    has(team.add(vercel, "-take-over=KEY shop/staging", code=2), "another sync owns KEY")
    has(team.run(f"project sync add -vercel=acme/shop/preview -api-url={vercel.url} shop/prod", code=2), "choose another name")
    team.run("project sync remove shop/prod vercel")

    # A key that appears later stops the whole run. Guarded and skipped keys are named.
    [github] = with_foreign_keys(GitHubEnvironment())
    team.run("set -project=shop -env=prod -guard=localhost:1 GUARDED=a-guarded-value")
    has(team.add(github, "-skip=THEIRS shop/prod"), "guarded: GUARDED", "-skip: THEIRS")
    github.put("LATER", "theirs too")
    team.run("set -project=shop -env=prod later=ours KEY=new")
    team.settle("failing")
    all_have([github], {"KEY": CANARY, "LATER": "theirs too"}, "beside a foreign key")
    team.run("project sync run -take-over=later shop/prod github")
    all_have([github], {"KEY": "new", "LATER": "ours"}, "after taking it over")


def unreadable_is_not_empty():
    team = Team()
    [heroku] = with_foreign_keys(Heroku())
    team.put({"KEY": CANARY})
    team.put({"DB": "1"}, "shop/prod/db")
    team.put({"PASSWORD": CANARY}, "shared/db")
    team.add(heroku)
    for harm, repair, text in (
        ("kv delete -force secret/shop/prod/app", "kv undelete -versions=1 secret/shop/prod/app", "the secret that had KEY is deleted"),
        ("kv put -force secret/shop/prod/twin KEY=2", "kv metadata delete -force secret/shop/prod/twin", "both have KEY"),
        ("set -force -references -project=shop -env=prod STOLEN=${secret/shared/db#PASSWORD}", "unset -force -project=shop -env=prod STOLEN", "cannot be read"),
    ):
        team.cluster.run(harm)
        team.settle("failing")
        has(team.findings(), text)
        team.run("project sync run shop/prod heroku", code=2)
        team.cluster.run(repair)
        team.settle()
    equal(len(heroku.changes()), 1, "the changes of a platform whose environment was unreadable")

    # The platform still has the value of a reference whose secret is deleted.
    team.cluster.run("project share shop/prod secret/shared/db#PASSWORD")
    team.put({"DB": "${secret/shared/db#PASSWORD}"}, "shop/prod/db")
    team.settle()
    team.cluster.run("kv metadata delete -force secret/shop/prod/db")
    has(team.cluster.run("access who secret/shared/db"), "the sync heroku")
    has(team.run("project sync run shop/prod heroku", code=2), "This deletes DB")
    team.run("project sync run -force shop/prod heroku")
    all_have([heroku], {"KEY": CANARY}, "after a forced run")

    # A list that is none does not count as empty either.
    heroku.handle = lambda *_: (200, None)
    has(team.run("project sync run shop/prod heroku", code=2), "not one of Heroku's API")


def pages_limits_and_partial_failures():
    team = Team()
    github, vercel, render = platforms = with_foreign_keys(GitHub(count_max=1_000), Vercel(), Render())
    many = {f"F{number:03}": "theirs" for number in range(250)}
    for one, (name, value) in itertools.product(platforms, many.items()):
        one.put(name, value)
    team.put({"F249": CANARY})
    for one in platforms:
        has(team.add(one, code=2), "-take-over=F249")

    # A deletion between two pages moves F100 to the page that was already read.
    team.put({"F100": CANARY})
    github.calls.clear()
    github.before = lambda *_: len(github.calls) == 2 and github.drop("F000")
    has(team.add(github, code=2), "has changed while it was read")
    github.put("F000", "theirs")

    # Each platform lets 100 changes through, and then asks to wait. No key is sent twice.
    refused_at = {}

    def limit(one, refusal):
        def before(method, _):
            if one in refused_at:
                gaps.setdefault(one.name, time.monotonic() - refused_at[one])
            elif method != "GET" and (len(one.changes()) > 100 or one is vercel):
                refused_at[one] = time.monotonic()
                raise refusal()
        one.before = before

    gaps = {}
    limit(github, lambda: Refusal(403, "limit", x_ratelimit_remaining="0", x_ratelimit_reset=str(int(time.time()) + 5)))
    limit(vercel, lambda: Refusal(429, "rate_limited", retry_after="4"))
    limit(render, lambda: Refusal(429, "limit", ratelimit_reset="4"))
    ours = {f"K{number:03}": f"{CANARY}-{number}" for number in range(250)}
    team.put(ours)
    team.add_all(platforms)
    team.settle()
    all_have(platforms, many | ours, "after a rate limit")
    check(len(gaps) == 3 and min(gaps.values()) > 3, f"the pauses after a rate limit: {gaps}")
    equal(len(github.changes()), 251, "the writes at GitHub")
    write_nothing(team, platforms, lambda: None)

    # One write fails, so nothing is deleted, and the name of that key stays free.
    def refuse(method, path):
        if method == "PUT" and path.endswith("/NEW"):
            raise Refusal(400, "invalid")

    github.before = render.before = refuse
    vercel.refused.add("NEW")
    team.put({"K000": "changed", "NEW": CANARY})
    team.settle("failing")
    all_have(platforms, many | ours | {"K000": "changed"}, "after a partial failure")
    check(CANARY not in team.findings() + json.dumps(team.syncs()), "a platform's message is repeated")
    for one in platforms:
        one.put("NEW", "theirs")
    team.order_runs()
    eventually(lambda: team.findings().count("-take-over=NEW") == 3, "a name that was never written stays claimed", PATIENCE_S)
    for one in platforms:
        one.before = ignore
        one.drop("NEW")
    vercel.refused.clear()
    team.order_runs()
    team.settle()
    all_have(platforms, many | {"K000": "changed", "NEW": CANARY}, "in the end")


def deployments():
    team = Team()
    vercel, cloudflare, render = with_foreign_keys(Vercel(), Cloudflare(), Render())
    team.put({"KEY": "1"})
    has(team.run(f"project sync add -vercel={vercel.target} -api-url={vercel.url} shop/prod"), "This sync starts none")
    render.build_result = "failed"
    team.add_all([render, cloudflare])
    team.settle("undeployed", cloudflare="synced")
    equal((len(vercel.deployments), len(render.deployments)), (1, 2), "the deployments")
    vercel.deploy()
    render.build_result = "live"
    team.order_runs()
    team.settle()
    equal(render.live_values()["KEY"], "1", "the value after a second deployment")

    # A project's deploy hook is called only once the syncs have written.
    hook, may_write = Render(), threading.Event()
    seen = []
    hook.before = lambda *_: seen.append(vercel.values["KEY"])
    vercel.before = lambda *_: may_write.wait() and None
    team.run(f"project hook add shop/prod deploy url={hook.url}/hook")
    cloudflare.has_undeployed_version = True
    team.put({"KEY": "2"})
    eventually(lambda: render.live_values()["KEY"] == "2", "Render gets no deployment", PATIENCE_S)
    may_write.set()
    eventually(lambda: seen, "the hook is not called", PATIENCE_S)
    equal(seen[0], "2", "the value at Vercel when the hook is called")
    has(team.findings(), "newest version is not deployed")


def release_commands():
    team = Team()
    [heroku] = with_foreign_keys(Heroku())

    def release(values, result):
        heroku.build_result = "building"
        heroku.calls.clear()
        team.put(values)
        eventually(lambda: heroku.calls.count(("GET", "/apps/shop/releases")) >= 3, "the sync does not wait for the release", PATIENCE_S)
        equal(team.syncs()["heroku"]["state"], "pending", "the state during a release")
        at, _, released = heroku.deployments[0]
        heroku.deployments[0] = at, result, released
        team.settle("synced" if result == "live" else "failing")
        equal(len(heroku.changes()), 1, f"the releases for a change whose release ends as {result}")

    team.put({"KEY": "1"})
    team.add(heroku)
    release({"KEY": "2"}, "live")
    release({"KEY": "2", "NEW": "1"}, "failed")
    heroku.build_result = "live"
    team.run("project sync run shop/prod heroku")
    equal(heroku.live_values(), FOREIGN | {"KEY": "2", "NEW": "1"}, "the values after a requested run")


def lost_roles():
    team, heroku = Team(), Heroku()
    team.put({"KEY": "0"})
    people = {name: team.member(name, "maintainer") for name in ("bea", "cem", "dan")}
    for name, lose, text in (
        ("bea", lambda: team.send("POST", "sys/projects/shop/members/userpass/bea", {"role": "developer"}), "has lost their role"),
        ("cem", lambda: team.cluster.run("project member remove shop cem"), "has lost their role"),
        ("dan", lambda: team.cluster.run("identity offboard -yes dan"), "has no account any more"),
    ):
        team.add(heroku, token=people[name])
        lose()
        has(team.run("project sync list shop"), "failing", text)
        heroku.calls.clear()
        team.put({"KEY": name})
        eventually(lambda text=text: text in team.findings(), f"the sync of {name} has no finding", PATIENCE_S)
        equal(heroku.calls, [], f"the calls to the destination of {name}")
    team.add(heroku)
    equal(heroku.values, {"KEY": "dan"}, "the keys once a maintainer has added the sync again")


def approvals_and_leavers():
    team = Team()
    [heroku] = with_foreign_keys(Heroku())
    team.put({"KEY": CANARY})
    bea = team.member("bea", "maintainer")
    for name in "ann", "bea":
        team.cluster.run(f"project member confirm shop {name}")
    team.cluster.run("project update -approve-changes=prod shop")
    has(team.add(heroku, code=2), "-reason")

    def propose():
        return team.add(heroku, "-reason=launch shop/prod").split()[-1]

    team.run(f"access refuse {propose()}", token=bea)
    request = propose()
    has(team.run(f"access show {request}", token=bea), f"send all values of shop/prod to Heroku shop at {heroku.url}")
    team.run(f"access approve -yes {request}", code=2)
    equal((team.syncs(), heroku.changes()), ({}, []), "the syncs before an approval")
    team.run(f"access approve -yes {request}", token=bea)
    team.settle()
    all_have([heroku], {"KEY": CANARY}, "after an approval")

    # A sync goes with its environment, and rests while its project is deleted.
    preview, [render] = {"project": "shop", "name": "pr-1"}, with_foreign_keys(Render())
    team.put({"KEY": "dev"}, "shop/dev/app")
    team.send("POST", "sys/previews", preview)
    team.add(render, "shop/pr-1")
    team.send("POST", "sys/previews/remove", preview)
    team.send("POST", "sys/previews", preview)
    equal(list(team.syncs()), ["heroku"], "the syncs of a preview's namesake")
    all_have([render], {"KEY": "dev"}, "after the removal of a preview")

    has(team.cluster.run("identity offboard -dry-run ann"), "the sync heroku of shop/prod")
    team.cluster.run("identity offboard -yes -revoke-created ann")
    equal(team.syncs(), {}, "the syncs of a leaver")

    team.cluster.run("project update -yes -approve-changes= shop")
    team.add(heroku, "-take-over=KEY shop/prod", token=bea)
    team.cluster.run("project delete -force shop")
    team.cluster.run("project adopt -environments=dev,prod secret/shop")
    equal(team.syncs(), {}, "the syncs of a project's namesake")
    has(team.add(heroku, token=team.cluster.token, code=2), "-take-over=KEY")


def restores_and_copies():
    team = Team()
    platforms = with_foreign_keys(GitHub(), Heroku())
    team.put({"KEY": "1", "GONE": "1"})
    team.add_all(platforms)
    team.settle()
    backup = team.cluster.save("early.snap")

    # After the backup, the sync gives up one name, which somebody else then uses, and gets another.
    for flag in "", "-exact":
        team.put({"KEY": "2", "LATER": "2"})
        team.settle()
        for one in platforms:
            one.put("GONE", "theirs now")
        team.cluster.run(f"operator snapshot restore -force {flag} {backup}")
        team.settle("failing")
        all_have(platforms, {"KEY": "2", "LATER": "2", "GONE": "theirs now"}, f"after a restore {flag}")
        for one in platforms:
            one.drop("GONE")
        team.order_runs()
        team.settle()
        all_have(platforms, {"KEY": "1", "GONE": "1"}, f"once the name is free {flag}")

    backup = team.cluster.save("late.snap")
    team.cluster.stop()
    for one in platforms:
        one.calls.clear()
    copy = Cluster(1)
    copy.run(f"operator snapshot restore -force {backup}")
    copy.token, team.cluster, team.at = team.cluster.token, copy, copy.first
    copy.serves()
    team.put({"KEY": "3"})
    team.settle("held")
    has(team.run("project sync run shop/prod heroku", code=2, token=copy.token), "may be a copy")
    # No request shows that the leader has decided to call nobody.
    time.sleep(8)
    equal([one.calls for one in platforms], [[], []], "the calls of a copy")
    copy.run("operator activate")
    team.settle()
    all_have(platforms, {"KEY": "3"}, "after the activation")


def killed_leaders():
    """The leader is killed while the platforms hold their nth call of a run: once before the call takes effect, and once after."""
    team = Team(3)
    platforms = all_platforms()
    team.put({"KEY": "0", "OLD0": "0"})
    team.add_all(platforms)
    team.settle()

    def leader():
        address = team.send("GET", "sys/leader")["leader_address"]
        return next((node for node in team.cluster.nodes if node.url == address), None)

    # The longest run is Render's: two pages, two writes, a deletion, two pages, its deployments, and a new one.
    for number, (step, is_after) in enumerate(itertools.product(range(9), (False, True)), 1):
        eventually(leader, "there is no leader", PATIENCE_S)
        victim = leader()
        team.at = next(node for node in team.cluster.nodes if node is not victim)
        waiting, is_dead = set(), threading.Event()

        def trap(one, step=step, is_after=is_after, waiting=waiting, is_dead=is_dead):
            def hold(*_):
                if len(one.calls) == step + 1 and not is_dead.is_set():
                    waiting.add(one.name)
                    is_dead.wait()
                    if not is_after:
                        raise Refusal(500, "lost")
            return hold

        for one in platforms:
            one.calls.clear()
            one.before, one.after = (ignore, trap(one)) if is_after else (trap(one), ignore)
        values = {"KEY": str(number), f"OLD{number}": CANARY}
        team.put(values)
        eventually(lambda waiting=waiting: all(name in waiting or one["state"] != "pending" for name, one in team.syncs().items()), "a run hangs", PATIENCE_S)
        check(waiting, f"no run has a call {step}")
        victim.stop()
        is_dead.set()
        victim.start()
        team.cluster.serves()
        team.settle()
        all_have(platforms, values, f"after a kill at call {step} of {waiting}")
        for one in platforms[1], platforms[3], platforms[4]:
            equal(one.live_values(), one.values, f"the live deployment at {one.name} after a kill at call {step}")


def leaks():
    team, platform = Team(), Heroku()
    team.put({"KEY": "tok_9fK2mQ7xLp4Zr8Vb", "OTHER": "1"})
    team.add(platform)
    has(team.run("key leaked -project=shop -env=prod KEY", given="tok_3hT6nW1yCd5Js0Ag"), "shop/prod to Heroku shop")
    eventually(lambda: platform.values["KEY"] == "tok_3hT6nW1yCd5Js0Ag", "the platform keeps the leaked value", PATIENCE_S)

    # A secret comes back from the trash with a marker in the place of a leaked value. A marker in a previous value stops nothing.
    team.put(dict.fromkeys(("A_PREVIOUS", "COPY"), "tok_5vB8cX2zRq7Lm4Ne"), "shop/prod/more")
    team.put({"KEY": "tok_5vB8cX2zRq7Lm4Ne"}, "shop/dev/app")
    team.settle()
    team.cluster.run("kv metadata delete -force secret/shop/prod/more")
    team.run("key leaked -project=shop -env=dev KEY", given="tok_8pD1gH6kWs3Yt9Uf")
    team.cluster.run("trash restore -force secret/shop/prod/more")
    eventually(lambda: "COPY needs a new value" in team.findings(), "a marker does not stop the sync", PATIENCE_S)
    check("Erased" not in platform.values["COPY"], "the platform has got a marker")


run_parts(every_platform, leaks, refusals, unreadable_is_not_empty, pages_limits_and_partial_failures, deployments, release_commands,
          lost_roles, approvals_and_leavers, restores_and_copies, killed_leaders)
