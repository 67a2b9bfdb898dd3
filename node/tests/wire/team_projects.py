"""Projects, members and services, used as the commands print it. With the word `faults`, it restores a backup and kills the leader instead."""

import http.client
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from pathlib import Path
from typing import Any

import yaml
from basics import check, equal, eventually
from signer import public_key, sign
from wire import CA_CERT, NODES, TOKEN, conclave, request

FIRST, LAST = NODES[0]["api_addr"], NODES[-1]["api_addr"]


def api(method: str, path: str, body: object = None, token: str = TOKEN, node: str = FIRST) -> Any:
    answer = request(node, method, f"/v1/{path}", body, token=token)
    check(answer.status in (200, 204), f"{method} {path}: {answer.status} {answer.body!r}")
    return answer.json and (answer.json.get("auth") or answer.json.get("data"))


def project(*words: str, token: str = TOKEN) -> Any:
    return json.loads(conclave("project", *words, "-format=json", BAO_TOKEN=token))


def put(*paths: str) -> None:
    for path in paths:
        api("POST", f"secret/data/{path}", {"data": {"WHERE": path}})


def reads(token: str, path: str) -> bool:
    status = request(LAST, "GET", f"/v1/secret/data/{path}", token=token).status
    check(status in (200, 403), f"{path}: {status}")
    return bool(status == 200)


def jwt(**claims: object) -> str:
    return str(sign({"iat": int(time.time()), "exp": int(time.time()) + 600, **claims}))


def person(name: str, *groups: str) -> str:
    return str(api("POST", "auth/staff/login", {"role": "all", "jwt": jwt(sub=name, aud="staff", groups=groups)})["client_token"])


def log_in(service: Any, node: str = LAST, **proof: str) -> str:
    """Empty if it is refused."""
    answer = request(node, "POST", f"/v1/{service['login_path']}", service | proof)
    check(answer.status in (200, 400, 403), f"a login: {answer.status} {answer.body!r}")
    return str(answer.json["auth"]["client_token"]) if answer.status == 200 else ""


def pasted(lines: str, token_file: str = "") -> str:
    with tempfile.TemporaryDirectory() as home:
        Path(home, "token").write_text(token_file)
        lines = lines.replace("YOUR_COMMAND", "printenv WHERE").replace("/var/run/conclave", home)
        variables = {"HOME": home, "PATH": f"{Path(os.environ['CONCLAVE']).parent}:{os.defpath}", "CONCLAVE_CACERT": CA_CERT}
        return subprocess.run(["sh", "-c", lines], cwd=home, env=variables, stdout=subprocess.PIPE, text=True, timeout=60, check=True).stdout.strip()


def a_folder_is_adopted() -> None:
    put("depot/dev/app", "depot/eu", "depot/Old/app", "yard/prod/app")
    equal(request(FIRST, "POST", "/v1/sys/projects/depot", {}).status, 400, "creating a project over secrets")
    found = project("adopt", "-dry-run", "secret/depot")["environments"]
    equal([(one["name"], one["production"]) for one in found], [("dev", False), ("eu", True)], "the environments")
    for name in ("depot", "yard"):
        project("adopt", name)


def groups_give_roles(maintainer: str) -> None:
    project("group", "add", "depot", "staff", "Team A/B", token=maintainer)
    inside, outside = person("gil", "Team A/B"), person("hal", "other")
    equal([reads(inside, "depot/dev/app"), reads(inside, "depot/eu"), reads(outside, "depot/dev/app")], [True, False, False], "who reads")
    equal([[(one["name"], one["role"]) for one in project("list", token=token)] for token in (inside, outside)], [[("depot", "developer")], []], "lists")
    equal([(one["name"], one["via"], one["sponsors"]) for one in project("member", "list", "depot", token=inside)],
          [("gil", "staff/Team A/B", ["moe"]), ("moe", None, [])], "the members")
    conclave("kv", "patch", "secret/depot/dev/app", "MORE=1", BAO_TOKEN=inside)
    for token, path in ((inside, "depot/members/gil"), (inside, "depot/services/eu/own"), (maintainer, "yard/members/moe"), (maintainer, "depot/confirm/gil")):
        equal(request(LAST, "POST", f"/v1/sys/projects/{path}", {"role": "maintainer"}, token=token).status, 403, path)
    conclave("project", "member", "remove", "depot", "gil", code=2)
    project("group", "remove", "depot", "staff", "Team A/B", token=maintainer)
    check(not reads(inside, "depot/dev/app"), "a group keeps its role")


def a_maintainer_reaches_nothing_outside(maintainer: str) -> None:
    put("depot/vault/key")
    for where in ("stored", "in the trash"):
        equal(request(FIRST, "POST", "/v1/sys/projects/depot", {"environments": "dev,eu,vault"}, token=maintainer).status, 403, where)
        api("DELETE", "secret/metadata/depot/vault/key")
    api("DELETE", "secret/metadata/depot/dev/app", token=maintainer)
    equal([one["path"] for one in api("GET", "sys/trash", token=maintainer)["entries"]], ["secret/depot/dev/app"], "their trash")
    conclave("trash", "restore", "secret/depot/dev/app", BAO_TOKEN=maintainer)
    project("share", "depot/eu", "secret/yard/prod/")
    check(reads(maintainer, "yard/prod/app"), "what is shared cannot be read")
    api("POST", "sys/projects/yard/members/staff/ida", {"role": "maintainer"})
    project("share", "-remove", "-owner=yard", "depot/eu", "secret/yard/prod/", token=person("ida"))
    check(not reads(maintainer, "yard/prod/app"), "it stays shared")


def a_service_outlives_its_maker(maintainer: str) -> None:
    service = project("service", "add", "depot/eu", "api", token=maintainer)
    check("project.depot.eu.api" in conclave("identity", "offboard", "-yes", "moe"), "the offboarding does not name the service")
    equal(pasted("\n".join(block["text"] for block in service["instructions"])), "depot/eu", "the pasted lines")
    token = log_in(service)
    equal([reads(token, "depot/eu"), reads(token, "depot/dev/app")], [True, False], "what it reads")
    renewed = project("service", "new-secret", "-yes", "depot/eu", "api")
    check(not reads(token, "depot/eu") and not log_in(service) and log_in(renewed), "the new secret does not replace the old")
    conclave("project", "delete", "depot", code=2)
    project("service", "remove", "depot/eu", "api")
    check(not log_in(renewed), "a removed service logs in")


def platforms_prove_their_services() -> None:
    job = project("service", "add", "-mount=staff", "-github=acme/yard", "-branch=main", "yard/prod", "deploy")
    step = yaml.safe_load(job["instructions"][0]["text"])["steps"][0]["with"]
    equal([step["path"], step["secrets"]], ["staff", "secret/data/yard/prod/app **"], "the step")
    claims = {"sub": "repo:acme/yard", "aud": step["jwtGithubAudience"], "repository": "acme/yard", "ref": "refs/heads/main"}
    for wrong in ("aud", "repository", "ref"):
        check(not log_in(job, jwt=jwt(**claims | {wrong: "other"})), f"{wrong} is not checked")
    token = log_in(job, role=step["role"], jwt=jwt(**claims))
    check(reads(token, "yard/prod/app"), "the job cannot read")
    project("service", "remove", "yard/prod", "deploy")
    check(not reads(token, "yard/prod/app"), "its token outlives it")

    api("POST", "sys/auth/pods", {"type": "kubernetes"})
    api("POST", "auth/pods/config", {"kubernetes_host": FIRST, "pem_keys": [public_key()], "disable_token_review": True, "issuer": "pods"})
    pod = yaml.safe_load(project("service", "add", "-mount=pods", "-kubernetes=shop", "yard/prod", "007")["instructions"][0]["text"])
    account = {"kubernetes.io": {"namespace": "shop", "serviceaccount": {"name": pod["serviceAccountName"], "uid": "1"}}}
    audience = pod["volumes"][0]["projected"]["sources"][0]["serviceAccountToken"]["audience"]
    proof = jwt(iss="pods", sub="system:serviceaccount:shop:007", aud=audience, **account)
    equal(pasted(pod["containers"][0]["command"][2], proof), "yard/prod/app", "the pod's command")

    for folder, is_warned in (("yard/prod", True), ("yard/dev", False)):
        said = request(FIRST, "POST", f"/v1/secret/data/{folder}/logging", {"data": {"Logging:Level": "x"}}).json["warnings"]
        equal("the sync leaves the key" in str(said), is_warned, f"whether a writer in {folder} is warned of a key that Kubernetes refuses")

    job = project("service", "add", "-mount=staff", "-github=acme/yard", "-branch=main", "yard/prod", "both")
    equal(yaml.safe_load(job["instructions"][0]["text"])["steps"][0]["with"]["secrets"],
          "secret/data/yard/prod/app **; secret/data/yard/prod/logging **", "the step for two secrets")
    project("service", "remove", "yard/prod", "both")
    manifests = {one["tool"]: one["text"] for one in project("service", "add", "-mount=pods", "-kubernetes=shop", "yard/prod", "both")["instructions"]}
    external = list(yaml.safe_load_all(manifests["external-secrets"]))[1]["spec"]["dataFrom"]
    equal([one["extract"]["key"] for one in external], ["yard/prod/app", "yard/prod/logging"], "what External Secrets reads")
    check("yard/prod/logging" in manifests["sync"], "the sync's manifest does not name the second secret")
    project("service", "remove", "yard/prod", "both")


def a_moved_mount_is_reported_and_followed() -> None:
    project("create", "-mount=before", "moved")
    api("POST", "sys/remount", {"from": "before", "to": "after"})
    check("conclave project update moved -mount=MOUNT" in json.dumps(api("GET", "sys/doctor")), "doctor names no remedy")
    equal(project("update", "-mount=after", "moved")["drift"], [], "what is left")


def a_deleted_project_comes_back_with_its_members() -> None:
    api("POST", "sys/projects/moved/members/ida", {"role": "viewer"})
    saved = request(FIRST, "GET", "/v1/sys/storage/raft/snapshot").body
    for query, route, body in (("", "trash/restore", {}), ("?purge=true", "storage/raft/snapshot-part", saved)):
        api("DELETE", f"sys/projects/moved{query}")
        api("POST", f"sys/{route}/sys/projects/moved", body)
        shown = api("GET", "sys/projects/moved")
        equal([[one["name"] for one in shown["members"]], shown["drift"]], [["ida"], []], route)


def a_restore_revives_no_service() -> None:
    project("create", "kept")
    put("kept/dev/app")
    services = [project("service", "add", "kept/dev", name) for name in ("removed", "renewed", "untouched")]
    tokens = [log_in(service) for service in services]
    with tempfile.TemporaryDirectory() as folder:
        conclave("operator", "snapshot", "save", f"{folder}/backup")
        project("service", "remove", "kept/dev", "removed")
        project("service", "new-secret", "-yes", "kept/dev", "renewed")
        conclave("operator", "snapshot", "restore", "-yes", f"{folder}/backup")
    equal([bool(log_in(service)) for service in services], [False, False, True], "the logins")
    equal([reads(token, "kept/dev/app") for token in tokens], [False, False, True], "the tokens")


def a_restore_names_what_stays_withdrawn() -> None:
    project("create", "dock")
    for name in ("removed", "demoted", "promoted", "offboarded"):
        api("POST", f"sys/projects/dock/members/staff/{name}", {"role": "developer"})
    project("group", "add", "dock", "staff", "ops")
    project("service", "add", "-mount=staff", "-github=acme/dock", "dock/dev", "job")
    saved = request(FIRST, "GET", "/v1/sys/storage/raft/snapshot").body
    for line in ("member remove dock removed", "member add -role=viewer dock demoted", "member add -role=maintainer dock promoted",
                 "group remove dock staff ops", "service remove dock/dev job"):
        project(*line.split())
    api("POST", "identity/offboard/offboarded", {})
    report = api("POST", "sys/storage/raft/snapshot?dry_run=true", saved)
    named = ['"demoted" as developer of dock', '"removed" as developer of dock', 'the group "staff/ops" as developer of dock', "the service job of dock/dev"]
    equal(sorted(warning.partition("grant it again: ")[2] for warning in report["warnings"]), named, "the warnings")


def a_failover_leaves_no_half() -> None:
    leader = request(FIRST, "GET", "/v1/sys/leader").json["leader_address"]
    others = [node["api_addr"] for node in NODES if node["api_addr"] != leader]

    def insist(node: str, method: str, path: str) -> Any:
        answers = []

        def is_answered() -> bool:
            try:
                answers.append(request(node, method, f"/v1/sys/projects/{path}", {}, headers={"X-Conclave-Idempotency-Key": f"team-{method}-{path.replace('/', '-')}"}))
            except (OSError, http.client.HTTPException):
                return False
            return answers[-1].status in (200, 204, 400)

        eventually(is_answered, f"{method} {path} gets no answer", 120)
        check(answers[-1].status != 400, f"{method} {path}: {answers[-1].body!r}")
        return answers[-1].json

    def set_up(number: int) -> Any:
        node, name = others[number % 2], f"p{number}"
        insist(node, "POST", name)
        services = [insist(node, "POST", f"{name}/services/prod/{service}")["data"] for service in ("stays", "goes")]
        insist(node, "DELETE", f"{name}/services/prod/goes")
        return services

    with ThreadPoolExecutor(4) as pool:
        work = [pool.submit(set_up, number) for number in range(8)]
        wait(work, return_when=FIRST_COMPLETED)
        os.kill(next(node["pid"] for node in NODES if node["api_addr"] == leader), signal.SIGKILL)
    for number, done in enumerate(work):
        equal([bool(log_in(service, others[0])) for service in done.result()], [True, False], "the logins")
        shown = api("GET", f"sys/projects/p{number}", node=others[1])
        equal([shown["drift"], shown["service_count"]], [[], 1], "the project")


def main() -> None:
    if "faults" in sys.argv:
        a_restore_revives_no_service()
        a_failover_leaves_no_half()
        return
    api("POST", "sys/auth/staff", {"type": "jwt"})
    api("POST", "auth/staff/config", {"jwt_validation_pubkeys": [public_key()]})
    api("POST", "auth/staff/role/all", {"role_type": "jwt", "user_claim": "sub", "groups_claim": "groups", "bound_audiences": "staff"})
    a_folder_is_adopted()
    project("member", "add", "-role=maintainer", "depot", "staff/moe")
    maintainer = person("moe")
    groups_give_roles(maintainer)
    a_maintainer_reaches_nothing_outside(maintainer)
    a_service_outlives_its_maker(maintainer)
    platforms_prove_their_services()
    a_moved_mount_is_reported_and_followed()
    a_deleted_project_comes_back_with_its_members()
    a_restore_names_what_stays_withdrawn()


main()
