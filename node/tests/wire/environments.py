"""The server resolves an environment: every reader gets the same keys, in one request, with their own rights and a full record."""

import json
import subprocess
import tempfile
import threading
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from basics import TIMEOUT_S, check, equal, eventually
from generated_environments import World
from run_flags import read_until
from team_calls import FORCE, NODE, log_in, member, run, send, write, write_unshared
from team_dev import ADMIN, PROGRAM, Person
from wire import TOKEN, Answer, keep_connections, request

SEED = 116
STEPS = 60
MANY = 1_000
PRINT_ALL = "conclave run -offline-max=0 -- env -0"


class Counter(BaseHTTPRequestHandler):
    """Passes requests on to the node, and notes them."""

    seen: list[str] = []  # noqa: RUF012

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"] or 0)) or None
        self.seen.append(f"{self.command} {self.path.partition('?')[0]}")
        answer = request(NODE, self.command, self.path, body, token=self.headers["X-Vault-Token"])
        self.send_response(answer.status)
        for name, value in answer.headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(answer.body)

    do_POST = do_PUT = do_GET

    def log_message(self, *_: Any) -> None:
        pass


def resolve(part: str, place: str, token: str = TOKEN, **query: str) -> Answer:
    project, name = place.split("/")
    text = urllib.parse.urlencode({"resolve": part, "project": project, "environment": name, **query})
    return request(NODE, "GET", f"/v1/sys/environment?{text}", token=token)


def person(top: Path, name: str, **variables: str) -> Person:
    (top / name / "code").mkdir(parents=True)
    return Person(top / name, ADMIN | variables)


def service(top: Path, place: str, name: str = "web") -> tuple[Person, dict[str, str]]:
    project, environment = place.split("/")
    added = send("POST", f"sys/projects/{project}/services/{environment}/{name}", {})["data"]
    login = {"CONCLAVE_TOKEN": "", "CONCLAVE_ROLE_ID": added["role_id"], "CONCLAVE_SECRET_ID": added["secret_id"]}
    return person(top, f"{project}-{environment}-{name}", **login), added


def variables_of_run(reader: Person, flags: str = "") -> dict[str, str]:
    own = dict(line.split("=", 1) for line in reader.sh("env -0").split("\0")[:-1])
    given = dict(line.split("=", 1) for line in reader.sh(PRINT_ALL.replace("run", f"run {flags}")).split("\0")[:-1])
    return {name: value for name, value in given.items() if name not in own}


def all_readers_agree(top: Path) -> None:
    def call(method: str, path: str, body: Any = None) -> tuple[int, Any]:
        answer = request(NODE, method, f"/v1/{path}", body)
        return answer.status, answer.json

    world = World(call, SEED)
    world.build()
    services = {place: service(top, place) for place in world.environments}
    tokens = {place: log_in(added) for place, (_, added) in services.items()}
    maintainers = {project: member(project, "maintainer") for project in (world.shop, world.common)}
    developers = {project: member(project, "developer") for project in maintainers}
    laptops = {project: person(top, f"{project}-laptop", CONCLAVE_TOKEN=token) for project, token in maintainers.items()}
    for project, laptop in laptops.items():
        laptop.sh(f"conclave setup {project}")

    def digest_after_comparing(place: str, what: str) -> str:
        project, expected = place.split("/")[0], world.expected(place)
        answers = [resolve("values", place, token).json["data"] for token in (maintainers[project], tokens[place])]
        for answer in answers:
            equal({key: value for secret in answer["secrets"] for key, value in secret["values"].items()}, expected, f"{place} after {what}")
        equal(answers[0]["digest"], answers[1]["digest"], f"the digests of {place} for two readers")
        # The console asks for these names, also for a developer who may not read production.
        names = resolve("keys", place, developers[project]).json["data"]
        equal(sorted(key for secret in names["secrets"] for key in secret["keys"]), sorted(expected), f"the names of {place} after {what}")
        return str(answers[0]["digest"])

    def compare_programs(place: str) -> None:
        project, name = place.split("/")
        expected = world.expected(place)
        equal(variables_of_run(services[place][0]), expected, f"what the service of {place} gets")
        equal(variables_of_run(laptops[project], f"-env={name}"), expected, f"what a laptop gets of {place}")
        equal(json.loads(laptops[project].sh(f"conclave env -for=json -env={name}")), expected, f"env of {place}")
        key = world.random.choice(sorted(expected))
        equal(services[place][0].sh(f"conclave get {key}"), expected[key], f"{key} of {place}")

    digests = {place: digest_after_comparing(place, "the start") for place in world.environments}
    equal(len(set(digests.values())), len(digests), "the number of different digests")
    for _ in range(STEPS):
        step = world.step()
        now = {place: digest_after_comparing(place, step.description) for place in world.environments}
        equal({place for place in now if now[place] != digests[place]}, step.changed, f"the digests that changed with {step.description}")
        digests = now
    for place in world.environments:
        compare_programs(place)

    run(f"project rename {world.shop} gen-store")
    send("POST", "sys/rotate", {})
    equal(resolve("values", "gen-store/prod").json["data"]["digest"], digests[f"{world.shop}/prod"], "a digest after a rename and a new key")


def a_thousand_secrets_take_one_request(top: Path) -> None:
    run("project create many")
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda number: send("POST", f"secret/data/many/dev/s{number}", {"data": {f"K{number}": f"v{number}"}}), range(MANY)))
    counter = ThreadingHTTPServer(("127.0.0.1", 0), Counter)
    threading.Thread(target=counter.serve_forever, daemon=True).start()
    address = {"CONCLAVE_ADDR": f"http://127.0.0.1:{counter.server_port}"}
    dev = person(top, "many", CONCLAVE_TOKEN=member("many", "developer"), **address)
    web = service(top, "many/dev")[0]
    web.variables |= address
    (dev.home / "code/example").write_text("K7=\n")

    read = "GET /v1/sys/environment"
    for who, line, expected, requests in (
        (dev, "get -project=many K999", "v999", [read]),
        (dev, "env -project=many -for=json", '"K500"', [read]),
        (dev, "keys -project=many", "K123\n", [read]),
        (dev, "check -project=many -env-file=example", "has all", [read]),
        (dev, "run -project=many -- printenv K0", "secret/many/dev (1000 secrets)", [read]),
        (dev, "set -project=many K5=new ADDED=1", "secret/many/dev/s5", [read, "POST /v1/sys/projects/many/changes"]),
        (web, "run -- printenv K5 ADDED", "new\n1\n", [read]),
    ):
        Counter.seen.clear()
        who.sh(f"conclave {line}", expected)
        equal([one for one in Counter.seen if "/login" not in one and "/sys/health" not in one], requests, f"the requests of {line}")
    counter.shutdown()
    person(top, "many-lead").sh("conclave setup many; conclave unset K6; conclave key history K6", "(1001 secrets)", "-secret", code=2)


def two_secrets_with_one_key(top: Path, lead: Person) -> None:
    lead.sh("conclave project create twice; conclave setup twice; conclave set A=1 B=1; conclave set -secret=worker A=2")
    for line in ("get A", "env -for=json", "run -- true", "set A=3", "unset A"):
        lead.sh(f"conclave {line}", "key A in two secrets: secret/twice/dev/app and secret/twice/dev/worker", code=2)
    equal(lead.sh("conclave get B; conclave get -secret=worker A; conclave keys", "two secrets"), "12A\nB\n", "what still works")
    lead.sh("mkdir ordered; cd ordered; conclave setup -secret=app -secret=worker twice; conclave run -- printenv A", "\n2\n")
    lead.sh("conclave project service add twice/dev web", "cannot start unless it names its secrets")

    write("twice/prod/app", A="1")
    web = service(top, "twice/prod")[0]
    # Until the service has read the whole environment, it may be one that reads by path.
    lead.sh("conclave set -env=prod -secret=worker A=2; conclave unset -env=prod -secret=worker A")
    web.sh("conclave run -- true")
    eventually(lambda: "would be in both" in lead.sh("conclave set -dry-run -env=prod -secret=worker A=2 2>&1"), "the guard does not know the service")
    lead.sh("conclave set -env=prod -secret=worker A=2", "would be in both", "-force", code=2)
    for turn in range(20):
        with ThreadPoolExecutor() as pool:
            writes = [pool.submit(request, NODE, "POST", f"/v1/secret/data/twice/prod/{side}{turn}", {"data": {f"K{turn}": side}}) for side in "ab"]
        equal([done.result().status for done in writes].count(200), 1, "accepted writes of one key to two new secrets")
    lead.sh("conclave set -env=prod -secret=empty E=1; conclave unset -env=prod E; conclave kv delete secret/twice/prod/empty")

    write("twice/staging/app", FAR="1")
    write_unshared("twice/prod/far", FAR="${secret/twice/staging/app#FAR}")
    lead.sh("echo A= > example; conclave check -env=prod -env-file=example", "not shared", code=2)
    lead.sh("conclave kv delete -force secret/twice/prod/far")
    lead.sh("conclave set -env=prod -secret=worker C=2; conclave kv delete -force secret/twice/prod/app")
    lead.sh("conclave run -env=prod -- true", "No value found at secret/twice/prod/app", "is deleted", code=2)


def reads_of(secret: str, *flags: str) -> str:
    return json.dumps(run(f"audit query {' '.join(flags)} secret/{secret}"))


def rights_and_records(top: Path, lead: Person) -> None:
    run("project create bank")
    write("bank/prod/keys", CARD="4111", BLANK="")
    write("bank/prod/app", HOST="h", COPY="${secret/bank/prod/keys#BLANK}")
    write("bank/dev/app", HOST="d")
    write("bank/dev/hidden", PIN="1")
    token = member("bank", "developer")
    dev = person(top, "bank", CONCLAVE_TOKEN=token)
    dev.sh("conclave setup bank; printf 'HOST=\\ncard=\\n' > good; printf 'HOST=\\nCOPY=\\nNONE=x\\n' > bad")

    # Names need no right to read values, and are no read.
    dev.sh("conclave check -env=prod -env-file=good", "has all")
    found = json.loads(dev.sh("conclave check -env=prod -env-file=bad -format=json", code=2))
    equal(found, {"missing": ["NONE"], "empty": ["COPY"], "problems": []}, "the result of a check")
    names = resolve("keys", "bank/prod", token)
    check(not any(word in names.body for word in (b"4111", b"digest", b"targets")), f"names show more: {names.body!r}")
    dev.sh("conclave env -for=json -env=prod", "conclave access request bank/prod", code=2)
    check("bank-developer" in reads_of("bank/prod/app", "-refused"), "a refused attempt is not found")
    check("bank-developer" not in reads_of("bank/prod/keys", "-reads"), "a check counts as a read")

    # Temporary access records the one secret that has the key.
    asked = run("access request bank/prod -for=1h -reason=test", token)["id"]
    run(f"access approve -yes {asked}")
    equal(dev.sh("conclave get -env=prod CARD"), "4111", "a value with temporary access")
    equal([read["path"] for read in send("GET", f"sys/projects/bank/requests/{asked}")["data"]["reads"]], ["secret/bank/prod/keys"], "its reads")
    check("bank-developer" in reads_of("bank/prod/keys", "-reads") and "bank-developer" not in reads_of("bank/prod/app", "-reads"), "who has read what")
    dev.sh("conclave run -env=prod -- true")
    check("secret/data/bank/prod/app" in reads_of("bank/prod/app", "-by=userpass-bank-developer"), "the row of a read")
    report = send("GET", "sys/secrets/report?path=secret/bank/")["data"]["secrets"]
    equal({row["path"] for row in report if row["last_read_hour"]}, {"secret/bank/prod/app", "secret/bank/prod/keys"}, "the secrets with a last read")
    lead.sh("conclave identity offboard -dry-run bank-developer", "secret/bank/prod/keys", "look like settings: BLANK, HOST")

    # A denied secret refuses the whole, and a stranger learns nothing.
    send("PUT", "sys/policies/acl/no-pin", {"policy": 'path "secret/+/bank/dev/hidden" { capabilities = ["deny"] }'})
    send("POST", "auth/userpass/users/bank-developer/policies", {"token_policies": "no-pin"})
    dev.variables["CONCLAVE_TOKEN"] = send("POST", "auth/userpass/login/bank-developer", {"password": "a long password"})["auth"]["client_token"]
    dev.sh("conclave run -- true", "you may not read", "-secret", code=2)
    dev.sh("conclave get PIN", "permission denied", code=2)
    equal(dev.sh("conclave get HOST; conclave run -secret=app -- printenv HOST; conclave keys", "may not see: 1"), "dd\nHOST\n", "the other secret")
    stranger = member("twice", "viewer")
    for query in ({}, {"mount": "secret"}, {"mount": "secret", "secrets": "keys"}):
        real, made_up = (resolve("values", f"{project}/prod", stranger, **query) for project in ("bank", "tank"))
        equal((real.status, real.body.replace(b"bank", b"tank")), (made_up.status, made_up.body), f"a stranger's answer to {query}")
        check(real.status in (400, 403), f"a stranger gets {real.status}")


def a_running_service_follows(top: Path) -> None:
    run("project create live")
    write("live/prod/app", A="1")
    write("live/prod/other", UNUSED="1")
    web = service(top, "live/prod")[0]
    (web.home / "code/.conclave.toml").write_text("project.name = 'live'\n")
    line = [PROGRAM, "run", "-watch", "--", "sh", "-c", 'echo "$A$B"; exec sleep 1000']
    process = subprocess.Popen(line, env=web.environment(), cwd=web.home / "code", stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    try:
        equal(read_until(process.stdout.fileno(), b"\n"), b"1\n", "the first values")
        write("live/prod/deep/new", B="2")
        equal(read_until(process.stdout.fileno(), b"\n"), b"12\n", "the values with a new secret")
        # While two secrets have the key, the command keeps what it has.
        send("POST", "secret/data/live/prod/other", {"data": {"A": "wrong"}}, headers=FORCE)
        send("POST", "secret/data/live/prod/other", {"data": {"UNUSED": "1"}}, headers=FORCE)
        run("project rename live alive")
        run("project release-name live")
        write("alive/prod/app", A="3")
        equal(read_until(process.stdout.fileno(), b"\n"), b"32\n", "the values after a rename")
    finally:
        process.terminate()
        process.wait(TIMEOUT_S)


def main() -> None:
    keep_connections()
    with tempfile.TemporaryDirectory() as name:
        top = Path(name)
        (top / "conclave").symlink_to(PROGRAM)
        lead = person(top, "lead")
        two_secrets_with_one_key(top, lead)
        rights_and_records(top, lead)
        a_running_service_follows(top)
        all_readers_agree(top)
        a_thousand_secrets_take_one_request(top)


if __name__ == "__main__":
    main()
