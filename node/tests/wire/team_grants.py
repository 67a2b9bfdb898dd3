"""What a leaver or a thief has granted ends with them, and no restore, rollback or trash brings back what was withdrawn."""

import json
import time
from typing import Any

import administrator
from basics import check, equal
from plain_clouds import aws
from signer import public_key, sign
from wire import NODES, TOKEN, conclave, request

NODE = NODES[-1]["api_addr"]
GRANTS = {"project-member": 1, "project-group": 1, "project-service": 1, "project-share": 1}


def send(method: str, path: str, body: object = None, token: str = TOKEN) -> Any:
    answer = request(NODE, method, f"/v1/{path}", body, token=token)
    check(answer.status in (200, 204), f"{method} {path}: {answer.status} {answer.body!r}")
    return answer.json or {}


def run(line: str, token: str = TOKEN) -> Any:
    return json.loads(conclave(*line.split(), "-format=json", BAO_TOKEN=token) or "null")


def log_in(role: str, **claims: object) -> str:
    """Empty if it is refused."""
    jwt = sign({"iat": int(time.time()), "exp": int(time.time()) + 600, "aud": role, **claims})
    answer = request(NODE, "POST", "/v1/auth/people/login", {"role": role, "jwt": jwt})
    return str(answer.json["auth"]["client_token"]) if answer.status == 200 else ""


def person(name: str, *groups: str) -> str:
    return log_in("all", sub=name, groups=groups)


def user(name: str) -> str:
    """Only such a login may propose and approve."""
    send("POST", f"auth/staff/users/{name}", {"password": "a long password"})
    return str(send("POST", f"auth/staff/login/{name}", {"password": "a long password"})["auth"]["client_token"])


def job(project: str) -> str:
    claims = {"repository": "own/tools", "repository_id": "1", "repository_owner_id": "2", "ref": "refs/heads/main", "event_name": "push"}
    return log_in(f"project.{project}.prod.job", sub=f"{project}-job", **claims)


def reads(token: str, project: str) -> bool:
    return bool(token and request(NODE, "GET", f"/v1/secret/data/{project}/prod/app", token=token).status == 200)


def propose(secret: str, token: str) -> str:
    return str(run(f"project propose {secret} KEY=new -reason=needed", token)["data"]["request"]["id"])


def backup() -> bytes:
    return bytes(request(NODE, "GET", "/v1/sys/storage/raft/snapshot").body)


def warnings(answer: Any) -> str:
    return "\n".join((answer.get("warnings") or []) + (answer["data"].get("warnings") or []))


def restore_only(path: str, saved: bytes) -> str:
    return warnings(send("POST", f"sys/storage/raft/snapshot-part/{path}", saved))


def open_four_doors(project: str) -> tuple[str, list[str]]:
    """Returns a maintainer's token, and one for each of their grants."""
    boss = user(f"{project}-boss")
    for name in (project, f"{project}-side"):
        run(f"project create {name}")
        run(f"project member add -role=maintainer {name} {project}-boss")
    send("POST", f"secret/data/{project}/prod/app", {"data": {"KEY": project}})
    run(f"project service add -mount=people -github=shop/app {project}/dev first")
    run(f"project member add -role=viewer {project} people/{project}-friend")
    run(f"project member add -role=maintainer {project}-side people/{project}-neighbour")
    run(f"project member add -role=maintainer {project} {project}-friend", boss)
    run(f"project group add -role=maintainer {project} people {project}-crowd", boss)
    run(f"project service add -mount=people -github=own/tools -branch=main {project}/prod job", boss)
    run(f"project share {project}-side/prod secret/{project}/prod/", boss)
    tokens = [person(f"{project}-friend"), person(f"{project}-one", f"{project}-crowd"), job(project), person(f"{project}-neighbour")]
    equal([reads(token, project) for token in tokens], [True] * 4, "the grants")
    return boss, tokens


def check_closed(project: str, tokens: list[str], when: str) -> None:
    equal([reads(token, project) for token in [*tokens, job(project)]], [False] * 5, when)
    shown = run(f"project show {project}")
    equal([one["role"] for one in shown["members"] if one["name"].endswith("friend")], ["viewer"], f"the earlier role {when}")
    equal(([one["name"] for one in shown["services"]], shown["drift"]), (["first"], []), f"the services {when}")


def a_leavers_grants_end_and_stay_withdrawn() -> None:
    _, tokens = open_four_doors("mill")
    saved = backup()
    left = run("identity offboard -yes mill-boss")
    equal(left["created"]["counts"], GRANTS, "what is listed")
    check(all(reads(token, "mill") for token in tokens), "they end only on request")
    run(f"identity offboard -yes -revoke-created {left['entity_id']}")
    check_closed("mill", tokens, "after the offboarding")
    for path in ("auth/people", "sys/projects/mill-side"):
        check("was withdrawn" in restore_only(path, saved), f"the report of {path}")
    send("POST", "sys/history/rollback/sys/projects/mill-side", {"version": 2})
    check_closed("mill", tokens, "after restores of parts")
    run("project update mill -emergency=nobody -production=prod,staging")
    report = warnings(send("POST", "sys/storage/raft/snapshot?report=true", saved))
    equal((report.count("was withdrawn"), report.count("is gained")), (4, 0), report)
    check_closed("mill", tokens, "after a restore")
    shown = run("project show mill")
    equal((shown["emergency"], [one["production"] for one in shown["environments"]]), ("nobody", [False, True, True]), "the safeguards")
    send("POST", "sys/storage/raft/snapshot-undo", {})
    check_closed("mill", tokens, "after its undo")

    role = "auth/people/role/project.mill.prod.job"
    check("read on secret/data/mill/prod/*" in restore_only(role, saved) and reads(job("mill"), "mill"), "a role by its name")
    run("project service remove mill/prod job")
    send("POST", role, {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "any"})
    check(f"conclave delete {role}" in conclave("doctor", code=2), "doctor names a role without a service")
    report = warnings(send("POST", "sys/storage/raft/snapshot?report=true&exact=true", saved))
    check('gained by the entity "mill-friend"' in report and reads(tokens[0], "mill"), report)


def a_thiefs_grants_and_requests_end() -> None:
    stolen, tokens = open_four_doors("yard")
    proposed = propose("yard/prod", stolen)
    run("protect auth/people/role")
    policy = "sys/policies/acl/project.yard-side.maintainer"
    restriction = 'path "secret/destroy/yard-side/prod/*" { capabilities = ["deny"] }'
    send("PUT", policy, {"policy": send("GET", policy)["data"]["policy"] + restriction})
    answer = send("POST", "sys/leaked", {"credential": stolen, "revoke": True})["data"]
    equal((answer["created"]["counts"], answer["remaining"]), (GRANTS | {"project-request": 1}, 0), "what has ended")
    check_closed("yard", tokens, "after the leak")
    equal(send("GET", f"sys/projects/yard/requests/{proposed}")["data"]["state"], "cancelled", "the request")
    check(restriction in send("GET", policy)["data"]["policy"], "an administrator's edit stays")


def a_grant_that_only_a_backup_had_ends_too() -> None:
    run("project create shed")
    run("project member add -role=maintainer shed people/shed-boss")
    stolen = person("shed-boss")
    earlier = backup()
    run("project member add shed people/shed-friend", stolen)
    send("POST", "sys/storage/raft/snapshot", earlier)
    send("POST", "sys/leaked", {"credential": stolen, "revoke": True})
    send("POST", "sys/storage/raft/snapshot-undo", {})
    equal([one["name"] for one in run("project show shed")["members"]], ["shed-boss"], "the members")


def a_leaver_knows_what_they_wrote_proposed_and_read() -> None:
    developer = user("farm-dev")
    boss = user("farm-boss")
    second = user("farm-second")
    run("project create farm")
    run("project member add farm farm-dev")
    run("project member add -role=maintainer farm farm-boss")
    for name in ("read", "unknown"):
        send("POST", f"secret/data/farm/prod/{name}", {"data": {"KEY": name}})
    send("POST", "secret/data/farm/staging/promoted", {"data": {"KEY": "theirs"}}, developer)
    run("project promote -yes farm/staging prod", boss)
    change = propose("farm/prod/proposed", developer)
    access = send("POST", "sys/projects/farm/requests", {"environment": "prod", "reason": "needed"}, developer)["data"]["id"]
    for asked in (change, access):
        send("POST", f"sys/projects/farm/requests/{asked}/approve", {}, boss)
    send("GET", "secret/data/farm/prod/read", token=developer)
    send("POST", f"sys/projects/farm/requests/{access}/cancel", {}, developer)
    run("project member add -role=maintainer farm farm-second")
    run("project update farm -approve-changes=prod")
    share = send("POST", "sys/projects/farm/shared/prod", {"path": "secret/farm/staging/", "reason": "needed"}, second)["data"]["id"]
    send("POST", f"sys/projects/farm/requests/{share}/approve", {}, boss)
    equal(run("identity offboard -dry-run farm-second")["created"]["counts"], {"project-share": 1}, "a share that another has approved")
    shown = conclave("identity", "offboard", "-yes", "farm-dev")
    equal([f"secret/farm/prod/{name}" in shown for name in ("promoted", "proposed", "read", "unknown")], [True, True, True, False], shown)


def every_way_back_says_who_gains_what() -> None:
    send("PUT", "sys/policies/acl/till", {"policy": 'path "secret/data/till/*" { capabilities = ["read"] }'})
    send("POST", "sys/auth/tills", {"type": "userpass"})
    send("POST", "auth/tills/users/kim", {"password": "a long password", "token_policies": "till"})
    saved = backup()
    gain = 'gained by the user "kim" at auth/tills/: read on secret/data/till/*'
    send("POST", "auth/tills/users/kim", {"token_policies": "default"})
    check(gain in warnings(send("POST", "sys/storage/raft/snapshot?dry_run=true", saved)), "a restore")
    for is_dry_run in (True, False):
        check(gain in warnings(send("POST", "sys/history/rollback/auth/tills/users/kim", {"version": 1, "dry_run": is_dry_run})), "a rollback")
    for deleted, path in (("sys/policies/acl/till", "sys/policies/acl/till"), ("sys/auth/tills", "auth/tills")):
        send("DELETE", deleted)
        check(gain in warnings(send("POST", f"sys/trash/restore/{path}", {})), f"{path} from the trash")
    send("POST", "auth/people/config", {"jwt_validation_pubkeys": [public_key()], "bound_issuer": "another"})
    check("auth/people/config changes in bound_issuer" in restore_only("auth/people/config", saved), "the trust of a login method")


def a_lifted_denial_is_reported_for_rights_from_a_role_and_for_moved_secrets() -> None:
    for name, capability in ("wages", "read"), ("no-wages", "deny"):
        send("PUT", f"sys/policies/acl/{name}", {"policy": f'path "secret/data/wages/*" {{ capabilities = ["{capability}"] }}'})
    send("POST", "auth/people/role/clerks", {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "clerks", "token_policies": "wages"})
    for name in "by-statement", "by-rule", "bystander":
        entity = send("GET", "auth/token/lookup-self", token=log_in("clerks", sub=name))["data"]["entity_id"]
        send("POST", f"identity/entity/id/{entity}", {"name": name})
    run("project create loft")
    for path in "wages/kept", "wages/moved", "loft/dev/app":
        send("POST", f"secret/data/{path}", {"data": {"KEY": "value"}})
    saved = backup()
    run("kv mv secret/wages/moved secret/wages/away")
    run("project rename loft attic")
    denial = {"Effect": "Deny", "Principal": {"AWS": "arn:aws:iam::123456789012:user/by-statement"}, "Action": "secretsmanager:*", "Resource": "*"}
    for path in "wages/kept", "wages/away", "attic/dev/app":
        aws("PutResourcePolicy", SecretId=path, ResourcePolicy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
    send("POST", "identity/entity/name/by-rule", {"policies": "no-wages"})
    expected = ('"by-statement": read on secret/wages/kept', '"by-rule": rights of its logins that were denied before',
                "secret/wages/moved: its resource policy is removed", "secret/loft/dev/app: its resource policy is removed")
    for exact in "false", "true":
        report = warnings(send("POST", f"sys/storage/raft/snapshot?dry_run=true&exact={exact}", saved))
        equal([words for words in expected if words not in report], [], f"missing with exact={exact} in {report}")
        check("bystander" not in report, report)


def only_the_terms_of_tokens_go_back_in_silence() -> None:
    role = "auth/approle/role/till"
    send("POST", role, {"token_ttl": "2h"})
    for field in ("token_ttl", "secret_id_ttl", "secret_id_num_uses"):
        send("POST", role, {field: 60})
        report = warnings(send("POST", f"sys/history/rollback/{role}", {"version": 1}))
        equal(report.split("changes in ")[-1], "" if field == "token_ttl" else field, report)


def a_project_comes_back_with_its_approvals() -> None:
    def approvals() -> list[bool]:
        return [one["approve_changes"] for one in run("project show dock")["environments"]]

    send("POST", "sys/projects/dock", {"approve_changes": ["prod"]})
    saved = backup()
    send("POST", "sys/projects/dock", {"approve_changes": ["staging"]})
    restore_only("sys/projects", saved)
    check("dock/prod need approval again" in restore_only("sys/projects/dock?dry_run=true", saved), "the report")
    equal(approvals(), [False, True, False], "before the project is restored")
    for count in (1, 0):
        equal(send("POST", "sys/storage/raft/snapshot-part/sys/projects/dock", saved)["data"]["objects"], count, "restored objects")
    equal(approvals(), [False, True, True], "those of both states")
    send("POST", "sys/projects/dock", {"approve_changes": []})
    send("DELETE", "sys/projects/dock")
    restore_only("sys/projects", saved)
    equal(approvals(), [False, False, True], "those of a deleted project")


def a_generated_policy_brings_back_nothing_that_was_withdrawn() -> None:
    for name in ("barn", "silo"):
        send("POST", f"sys/projects/{name}", {"production": []})
        send("POST", f"secret/data/{name}/prod/app", {"data": {"KEY": name}})
    run("project member add -role=viewer barn people/barn-hand")
    run("project share barn/dev secret/silo/prod/")
    hand = person("barn-hand")
    saved = backup()
    run("project share -remove barn/dev secret/silo/prod/")
    run("project update barn -production=prod")
    policy = "sys/policies/acl/project.barn.viewer"
    for path in ("sys/policies/acl", policy):
        send("DELETE", policy)
        check("no longer shared" in restore_only(path, saved), f"the report of {path}")
        equal((reads(hand, "silo"), reads(hand, "barn"), run("project show barn")["drift"]), (False, False, []), f"after restoring {path}")
    restore_only(f"{policy}?exact=true", saved)
    check(reads(hand, "silo") and reads(hand, "barn"), "an exact restore")


def members_are_shown_with_the_maker_of_their_present_role() -> None:
    def friend() -> list[str]:
        return next(line.split()[-2:] for line in conclave("project", "member", "list", "pier").splitlines() if "pier-friend" in line)

    open_four_doors("pier")
    equal(friend(), ["pier-boss", "pier-boss"], "who has let them in, and their sponsor")
    run("identity offboard -yes -revoke-created pier-boss")
    equal(friend(), [administrator.NAME, "pier-boss"], "after the raise was revoked")


def main() -> None:
    send("POST", "sys/auth/staff", {"type": "userpass"})
    send("POST", "sys/auth/people", {"type": "jwt"})
    send("POST", "auth/people/config", {"jwt_validation_pubkeys": [public_key()]})
    send("POST", "auth/people/role/all", {"role_type": "jwt", "user_claim": "sub", "groups_claim": "groups", "bound_audiences": "all"})
    a_leavers_grants_end_and_stay_withdrawn()
    a_thiefs_grants_and_requests_end()
    a_grant_that_only_a_backup_had_ends_too()
    a_leaver_knows_what_they_wrote_proposed_and_read()
    every_way_back_says_who_gains_what()
    only_the_terms_of_tokens_go_back_in_silence()
    a_project_comes_back_with_its_approvals()
    a_generated_policy_brings_back_nothing_that_was_withdrawn()
    members_are_shown_with_the_maker_of_their_present_role()
    a_lifted_denial_is_reported_for_rights_from_a_role_and_for_moved_secrets()


main()
