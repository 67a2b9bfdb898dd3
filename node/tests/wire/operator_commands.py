"""What operators type, with `bao` and with `conclave`: peers, autopilot, step-down, monitor, debug, and YAML.

The operator is an invited administrator.

Usage: operator_commands.py [PROGRAM...], where each PROGRAM is a further client, such as Vault's.
"""

import atexit
import json
import os
import re
import signal
import stat
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path
from typing import Any

import yaml
from wire import (
    BAO,
    CA_CERT,
    NODES,
    TOKEN,
    check,
    environment,
    equal,
    eventually,
    request,
)

OURS = os.environ["CONCLAVE"]
THEIRS = [BAO, *sys.argv[1:]]
TEMPORARY = tempfile.TemporaryDirectory(prefix="conclave-operators-")
FOLDER = Path(TEMPORARY.name)
CANARY = "canary-4711"


def variables(node: int, token: str) -> dict[str, str]:
    return {**environment(NODES[node], token), "VAULT_ADDR": NODES[node]["api_addr"], "VAULT_TOKEN": token, "VAULT_CACERT": CA_CERT}


def run(program: str, line: str, code: int = 0, token: str = TOKEN) -> str:
    done = subprocess.run([program, *line.split()], env=variables(1, token), cwd=FOLDER, capture_output=True, text=True, timeout=60, check=False)
    equal(done.returncode, code, f"{program} {line}: {done.stdout}{done.stderr}")
    return done.stdout if code == 0 else done.stderr


def start(program: str, line: str, token: str = TOKEN, node: int = 1) -> tuple[subprocess.Popen[bytes], Path]:
    """Returns the process, and the file with all its output."""
    with tempfile.NamedTemporaryFile(dir=FOLDER, delete=False) as output:
        process = subprocess.Popen([program, *line.split()], env=variables(node, token), cwd=FOLDER, stdout=output, stderr=output)
    atexit.register(process.kill)
    return process, Path(output.name)


def api(method: str, path: str, body: Any = None, token: str | None = TOKEN) -> Any:
    return request(NODES[1]["api_addr"], method, f"/v1/{path}", body, token)


def token_with(name: str, capabilities: list[str]) -> str:
    equal(api("PUT", f"sys/policy/{name}", {"policy": json.dumps({"path": {"sys/monitor": {"capabilities": capabilities}}})}).status, 204, "a policy")
    return api("POST", "auth/token/create", {"policies": [name]}).json["auth"]["client_token"]


def raft() -> None:
    def steady(text: str) -> str:
        return re.sub(r'(Last ?(Contact|Index)"?:).*', r"\1", text).strip()

    for program in THEIRS:
        for command in ("list-peers", "autopilot state"):
            line = f"operator raft {command}"
            eventually(lambda p=program, c=line: steady(run(p, c)) == steady(run(OURS, c)), f"{line} prints the same as {program}")
        rows = [[row.split() for row in run(one, "operator raft autopilot get-config").splitlines()] for one in (OURS, program)]
        equal(rows[0][:-2], rows[1][: len(rows[0]) - 2], "the rows of get-config, before those for zones and spares")
        peers = [json.loads(run(one, "operator raft list-peers -format=json"))["data"]["config"]["servers"] for one in (OURS, program)]
        equal(*[[(peer["node_id"], peer["address"], peer["voter"]) for peer in listed] for listed in peers], "the peers as JSON")

    def health(program: str) -> tuple[object, ...]:
        state = json.loads(run(program, "operator raft autopilot state -format=json"))
        return state["Healthy"], state["FailureTolerance"], state["Servers"]["n2"]["ID"], state["Servers"]["n2"]["NodeStatus"]

    for program in (OURS, *THEIRS):
        # A new leader has not heard from all members yet.
        eventually(lambda one=program: health(one) == (True, 1, "n2", "alive"), f"{program} shows a healthy cluster")
        for flags, wanted in (("-cleanup-dead-servers -min-quorum=3 -dead-server-last-contact-threshold=600", [True, 3, "10m0s", 1000]),
                              ("-cleanup-dead-servers=false -min-quorum=5", [False, 5, "10m0s", 1000])):
            run(program, f"operator raft autopilot set-config {flags}")
            settings = json.loads(run(program, "operator raft autopilot get-config -format=json"))
            names = ("cleanup_dead_servers", "min_quorum", "dead_server_last_contact_threshold", "max_trailing_logs")
            equal([settings[name] for name in names], wanted, "the settings")
        before = api("GET", "sys/leader").json.get("leader_address")
        check("Success!" in run(program, "operator step-down"), "step-down says so")
        eventually(lambda old=before: api("GET", "sys/leader").json.get("leader_address") not in (old, None, ""), "another node leads")


def yaml_output() -> None:
    plain = {"lines": "a\nb\n", "y": "yes", "number": "012", "list": [1, {"a": None}, []], "time": "2026-01-02T03:04:05Z", "odd": "a: #b", "": ""}
    hard = {"big": 123456789012345678901234567890, "a\nb": "=", "k" * 2000: " x\n\u2028\x7f", "clock": "-1:30.5", "hex": "-0x1f", "space": "a\u00a0"}
    for name, data in (("plain", plain), ("hard", hard)):
        equal(api("POST", f"secret/data/{name}", {"data": data}).status, 200, "a secret is written")
        equal(yaml.safe_load(run(OURS, f"kv get -format=yaml secret/{name}"))["data"]["data"], data, "a secret as YAML")
    for program in THEIRS:
        for line in ("kv get -format=yaml secret/plain", "kv get -format=yaml -field=y secret/plain", "kv list -format=yml secret", "policy list -format=yaml"):
            equal(*[re.sub("request_id: .*", "", run(one, line)) for one in (OURS, program)], line)
    check("\nsealed: false\n" in run(OURS, "status -format yaml"), "the charts' tests find their line")
    for line in ("secrets list", "auth list", "members", "policy read default", "token capabilities secret/a", "operator raft autopilot get-config"):
        as_yaml, as_json = yaml.safe_load(run(OURS, f"-format=yaml {line}")), json.loads(run(OURS, f"-format=json {line}"))
        if isinstance(as_json, dict) and "request_id" in as_json:
            as_json["request_id"] = as_yaml["request_id"]
        if line == "members":
            # Measurements, and the warnings about them, change between two calls.
            for member in as_yaml["data"]["members"] + as_json["data"]["members"]:
                for measured in ("round_trip_ms", "sync_ms", "warnings", "heavy_callers"):
                    del member[measured]
        equal(as_yaml, as_json, line)


def monitor() -> None:
    equal(api("GET", "sys/monitor", token=None).status, 403, "the log without a token")
    check("sudo" in run(OURS, "monitor", code=2, token=token_with("reads", ["read"])), "the refusal names what is missing")
    check("log_level must be" in run(OURS, "monitor -log-level=loud", code=2), "a wrong level")
    equal(api("GET", "sys/monitor?log_format=xml").status, 400, "a wrong format")
    token = token_with("monitors", ["read", "sudo"])
    verbose = [start(program, "monitor -log-level=debug -log-format=json", token) for program in (OURS, *THEIRS)]
    brief, brief_output = start(OURS, "monitor", token)
    eventually(lambda: "a client monitors the log" in brief_output.read_text(), "a monitor sees its own beginning")
    for _, output in verbose:
        eventually(lambda out=output: api("GET", "sys/mounts").status == 200 and "sys/mounts" in out.read_text(), "a monitor sees a line of the level debug")
        check("level" in json.loads(output.read_text().splitlines()[0]), "the lines are JSON")
    check("DEBUG" not in brief_output.read_text() + Path(NODES[1]["log"]).read_text(), "the other monitor and the node's log keep their levels")
    api("PUT", "sys/policy/monitors", {"policy": 'path "sys/monitor" { capabilities = ["read"] }'})
    for process, output in ((brief, brief_output), *verbose):
        code = process.wait(30)
        if process.args[0] == OURS:
            check(code == 2 and "sudo" in output.read_text(), "a monitor ends when its token loses the right, and says why")


def debug() -> None:
    captures = [start(program, f"debug -duration=5s -output=bundle-{number}") for number, program in enumerate((OURS, *THEIRS))]
    while any(process.poll() is None for process, _ in captures):
        equal(api("POST", f"secret/data/{CANARY}", {"data": {CANARY: CANARY}}).status, 200, "a write meanwhile")
        time.sleep(0.2)
    for number, (process, output) in enumerate(captures):
        check(process.returncode == 0 and "Success!" in output.read_text(), output.read_text())
        with tarfile.open(FOLDER / f"bundle-{number}.tar.gz") as archive:
            files = {Path(member.name).name: archive.extractfile(member).read().decode() for member in archive if member.isfile()}
        equal([error for error in json.loads(files["index.json"])["errors"] if not error["target"].startswith("pprof")], [], "errors")
        first = {name.removesuffix(".json"): json.loads(text)[0] for name, text in files.items() if name.endswith(".json") and name != "index.json"}
        equal(first["config"]["config"]["storage"]["raft"]["node_id"], "n2", "the configuration")
        equal((first["server_status"]["seal"]["sealed"], first["replication_status"]["mode"]), (False, "disabled"), "the status")
        check(first["metrics"]["Gauges"] and first["host_info"]["memory"], "metrics and host")
        check("/v1/sys/in-flight-req" in [one["request_path"] for one in first["requests"]["in_flight_requests"].values()], "a request sees itself")
        check(any("answered" in text for name, text in files.items() if name.endswith(".log")), "the log")
        check(not any(secret in text for text in files.values() for secret in (CANARY, TOKEN)), "no secret, name or token is in a bundle")
    eventually(lambda: len(api("GET", "sys/in-flight-req").json) == 1, "requests that have ended are not listed")
    equal(stat.S_IMODE((FOLDER / "bundle-0.tar.gz").stat().st_mode), 0o600, "the archive's mode")
    check("exists already" in run(OURS, "debug -output=bundle-0.tar.gz", code=1), "nothing is overwritten")
    check("at least a second" in run(OURS, "debug -interval=0s", code=1), "a wrong interval")
    check("Incomplete" in run(OURS, "debug -duration=2s -compress=false -output=open", token="s.unknown"), "a bundle without rights says so")
    check((FOLDER / "open/server_status.json").exists(), "and has what needs no token")


def refusals() -> None:
    """Refused requests change nothing, and their hints can be pasted."""
    equal(api("GET", "sys/auth?purge=perhaps").status, 200, "purge is a parameter of deletions")
    equal(api("POST", "sys/auth/staff", {"type": "userpass"}).status, 204, "a login method")
    equal(api("DELETE", "sys/auth/staff?purge=perhaps").status, 400, "where it is checked")
    api("POST", "secret/data/a;b", {"data": {"a": "b"}})
    run(OURS, "protect secret/a;b")
    check(api("DELETE", "secret/metadata/a;b").json["errors"][0].endswith("conclave unprotect 'secret/a;b'"), "the server's hint is quoted")
    names = iter(range(100))

    def only_an_allowed_report_writes() -> bool:
        path = f"secret/data/read-{next(names)}"
        api("POST", path, {"data": {"a": "b"}})
        indexes = [api("GET", path).headers["X-Conclave-Index"]]
        for token in ("s.unknown", TOKEN):
            api("GET", "sys/secrets/report", token=token)
            indexes.append(api("GET", "sys/mounts").headers["X-Conclave-Index"])
        return indexes[0] == indexes[1] != indexes[2]

    # Work in the background may write in between.
    eventually(only_an_allowed_report_writes, "last reads are committed for a report, but not for one that is refused", 10)


def stop_with_a_monitor() -> None:
    process, output = start(OURS, "monitor", node=2)
    eventually(lambda: "a client monitors the log" in output.read_text(), "the monitor has begun")
    os.kill(NODES[2]["pid"], signal.SIGTERM)
    log = Path(NODES[2]["log"])
    eventually(lambda: "conclave_server::command: stopped\n" in log.read_text(), "the node stops")
    check("still under way" not in log.read_text(), "without waiting for the monitor")
    equal(process.wait(30), 2, "which ends, too")


with TEMPORARY:
    for step in (raft, yaml_output, monitor, debug, refusals, stop_with_a_monitor):
        step()
