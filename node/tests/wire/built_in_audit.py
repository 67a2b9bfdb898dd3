"""A node records requests unasked, and callers without a token can neither push its records out nor stop it.

It starts its own nodes, and acts as an invited administrator. Arguments: the names of the parts to run.
"""

import json
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from basics import check, equal
from hosts import new_folder
from machines import Cluster, Machine, audit_records, run_parts

BUILT_IN = "built-in.jsonl"
PASSWORD = {"password": "a long password"}
READ_BYTES_MAX = 3_800
# Recorded in full, the long paths alone would fill the flooded device's 512 KiB twenty times.
FLOOD_ROUNDS = 200


def records(host: Machine, pattern: str) -> list[Any]:
    return audit_records(host.data / "audit", pattern)


def reads(cluster: Cluster, secret: str, more: str = "") -> list[Any]:
    """The search must be complete."""
    done = cluster.attempt(f"audit query -format=json -operation=read {more} {secret}")
    equal((done.returncode, done.stderr), (0, ""), f"the search for {secret}")
    return list(json.loads(done.stdout).get("requests", []))


def read(cluster: Cluster, name: str) -> str:
    """Returns the ID of the request."""
    return str(cluster.send("GET", f"secret/data/{name}")["request_id"])


def findings(cluster: Cluster, at: Machine | None = None) -> dict[str, Any]:
    done = cluster.attempt("doctor -format=json", at)
    check(done.stdout, f"doctor does not answer: {done.stderr}")
    return {finding["code"]: finding for finding in json.loads(done.stdout)["findings"]}


def add_ann(cluster: Cluster) -> None:
    cluster.run("auth enable userpass")
    cluster.send("POST", "auth/userpass/users/ann", PASSWORD)


def without_a_device(cluster: Cluster) -> None:
    host = cluster.first
    cluster.put("db", "never in a log")
    request = read(cluster, "db")
    [row] = reads(cluster, "secret/db")
    equal((row["request_id"], row["result"]), (request, "done"), "the read")
    check("alma" in row["who"], f"who has read: {row}")
    equal(cluster.send("GET", "sys/audit")["data"], {}, "the devices")
    check("audit" not in findings(cluster), "doctor misses an audit device")

    file = host.data / "audit" / BUILT_IN
    equal(file.stat().st_mode & 0o077, 0, "the rights of others to the file")
    check("never in a log" not in file.read_text() and cluster.token not in file.read_text(), "the file has a secret or a token")
    cluster.run(f"audit verify {file}")
    cluster.restart(host)
    equal([row["request_id"] for row in reads(cluster, "secret/db")], [request], "the reads after the node was killed")
    cluster.run(f"audit verify {file}")


def a_device_comes_and_goes(cluster: Cluster) -> None:
    host = cluster.first
    cluster.put("thrice")
    requests = [read(cluster, "thrice")]
    cluster.run("audit enable file file_path=own.jsonl")
    requests.append(read(cluster, "thrice"))
    told = cluster.run("audit disable file")
    requests.append(read(cluster, "thrice"))

    for file, expected in (BUILT_IN, {requests[0], requests[2]}), ("own.jsonl", {requests[1]}):
        equal({record["request"]["id"] for record in records(host, file)} & set(requests), expected, f"the reads in {file}")
        cluster.run(f"audit verify {host.data}/audit/{file}")
    counts = Counter((record["request"]["id"], record["type"], record["request"]["path"]) for record in records(host, "*.jsonl"))
    equal([key for key, count in counts.items() if count > 1], [], "the records that were written twice")
    equal([row["request_id"] for row in reads(cluster, "secret/thrice")], requests, "the reads before, with and after the device")
    check("not recorded" not in told, f"the built-in file goes on, but: {told}")


def many_projects(cluster: Cluster) -> None:
    host = cluster.first
    add_ann(cluster)
    for number in range(30):
        cluster.run(f"project create project-number-{number}")
        cluster.run(f"project member add -role=developer project-number-{number} ann")
    cluster.put("project-number-7/dev/app")
    token = host.insist("POST", "auth/userpass/login/ann", PASSWORD)["auth"]["client_token"]
    request = host.insist("GET", "secret/data/project-number-7/dev/app", token=token)["request_id"]
    lines = [line for line in (host.data / "audit" / BUILT_IN).read_bytes().splitlines() if request.encode() in line]
    equal(len(lines), 2, "the records of her read")
    check(sum(map(len, lines)) < READ_BYTES_MAX, f"her read has written {sum(map(len, lines))} bytes: {lines}")
    check(all(b"project-number-7" in json.dumps(json.loads(line)["auth"]).encode() for line in lines), "the policy that allowed it is named")


def everyday() -> None:
    cluster = Cluster(1)
    without_a_device(cluster)
    many_projects(cluster)
    a_device_comes_and_goes(cluster)


def flood() -> None:
    cluster = Cluster(1)
    host = cluster.first
    add_ann(cluster)
    cluster.run("audit enable file file_path=small.jsonl rotate_bytes=131072 rotate_max_files=3")
    cluster.put("db")
    earlier = read(cluster, "db")

    def one_round(number: int) -> list[int]:
        statuses = [
            host.ask("GET", "secret/data/db")[0],
            host.ask("GET", "secret/data/db", token="s." + "x" * 24)[0],
            host.ask("GET", f"secret/data/{'x' * 30_000}")[0],
            host.ask("POST", "secret/data/db", {"data": {f"key-{key}": "" for key in range(200)}})[0],
        ]
        # Each costs the hash of a password.
        if number % 10 == 0:
            statuses.append(host.ask("POST", f"auth/userpass/login/nobody-{number}", PASSWORD)[0])
        return statuses

    with ThreadPoolExecutor(2) as pool:
        rounds = [pool.submit(one_round, number) for number in range(FLOOD_ROUNDS)]
        rounds[FLOOD_ROUNDS // 4].result()
        status, login = host.ask("POST", "auth/userpass/login/ann", PASSWORD)
        equal(status, 200, f"a login during the flood: {login}")
        later = read(cluster, "db")
        statuses = Counter(status for one in rounds for status in one.result())
    check(all(400 <= status < 500 for status in statuses), f"the answers to the flood: {statuses}")

    def accounted() -> tuple[int, int]:
        """The numbers of the flood's requests that are recorded, and that are only counted."""
        answers = [record for record in records(host, "small.jsonl*") if record["type"] == "response"]
        counted = sum(record["response"]["data"]["requests"] for record in answers if record["request"]["path"] == "sys/audit-omitted")
        return sum(bool(record.get("error")) for record in answers), counted

    host.until(lambda: sum(accounted()) >= statuses.total(), "a part of the flood is neither recorded nor counted")
    recorded, counted = accounted()
    equal(recorded + counted, statuses.total(), "the requests that are recorded or counted")
    check(0 < recorded < counted, f"{recorded} requests are recorded, and {counted} counted")
    equal([row["request_id"] for row in reads(cluster, "secret/db") if row["result"] == "done"], [earlier, later], "the reads around the flood")
    of_login = [record["type"] for record in records(host, "small.jsonl*") if record["request"]["id"] == login["request_id"]]
    equal(of_login, ["request", "response"], "the records of the login")
    cluster.run(f"audit verify {host.data}/audit/small.jsonl")
    cluster.run("audit disable file")


def unwritable_folder() -> None:
    # Permissions would not stop root, but a file in place of a folder does.
    obstacle: Path = new_folder() / "logs"
    obstacle.touch()
    cluster = Cluster(1, f"--audit-dir={obstacle}/audit")
    cluster.put("db")
    read(cluster, "db")
    check("cannot be opened" in str(findings(cluster).get("audit")), "doctor does not report the missing records")
    check(cluster.attempt("audit query secret/db").returncode == 2, "a search without records passes for complete")

    obstacle.unlink()
    cluster.first.until(lambda: "audit" not in findings(cluster), "it does not open the file once that is possible")
    request = read(cluster, "db")
    equal([row["request_id"] for row in reads(cluster, "secret/db")], [request], "the reads after the repair")


def cut_off() -> None:
    cluster = Cluster(3)
    *others, n3 = cluster.nodes
    cluster.put("db", "only with a majority")
    n3.until(lambda: "only with a majority" in cluster.attempt("kv get -stale=any secret/db", n3).stdout, "it does not serve while connected")
    for host in others:
        host.stop()
    n3.until(lambda: n3.health() != 200, "it does not notice that it is alone")

    done = cluster.attempt("kv get -stale=any secret/db", n3)
    check(done.returncode != 0 and "only with a majority" not in done.stdout, f"a stale read at a node that is cut off: {done.stdout}")
    check("stale_max_s" in done.stderr, f"the refusal does not name the setting: {done.stderr}")
    told = cluster.run("members", n3)
    check(all(host.name in told for host in cluster.nodes), f"the members: {told}")
    check(findings(cluster, n3), "doctor finds nothing at a node that is cut off")


run_parts(everyday, flood, unwritable_folder, cut_off)
