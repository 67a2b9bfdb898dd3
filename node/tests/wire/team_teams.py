"""Teams give roles, open no way round the rules for members, and keep their removals across restores."""

import json
import tempfile
from typing import Any

from team_people import PASSWORD, call, invite, join, warnings_of
from wire import NODES, TOKEN, check, conclave, equal, request


def run(line: str, token: str = TOKEN, code: int = 0) -> str:
    return str(conclave(*line.split(), BAO_TOKEN=token, code=code))


def user(name: str, *policies: str) -> str:
    call("POST", f"auth/userpass/users/{name}", password=PASSWORD, token_policies=policies)
    return str(call("POST", f"auth/userpass/login/{name}", "", password=PASSWORD)["client_token"])


def reads(token: str, folder: str) -> bool:
    return bool(request(NODES[0]["api_addr"], "GET", f"/v1/secret/data/{folder}/app", token=token).status == 200)


def members(project: str) -> dict[str, Any]:
    return {one["name"]: one for one in call("GET", f"sys/projects/{project}")["members"]}


def a_team_gives_its_roles() -> None:
    run("team create backend ann")
    run("team create others")
    run("team grant backend cart till")
    run("team add backend bo")
    equal([reads(BO, folder) for folder in ("cart/dev", "till/dev", "cart/prod")], [True, True, False], "what a developer reads")
    for line, words in (("create backend", "exists"), ("add typo ann", "no team"), ("add backend typo", "nobody is named"),
                        ("remove backend mia", "not in the team"), ("revoke others cart", "has no role"), ("delete typo", "no team")):
        check(words in run(f"team {line}", code=2), f"the refusal of team {line}")
    for line in ("team add backend mia", "team delete backend", "team grant others till", "project member show ann"):
        run(line, MIA, 2)
    equal(call("GET", "sys/teams", ANN)["keys"], ["backend"], "a developer's teams")
    equal(call("GET", "sys/teams", MIA)["key_info"]["backend"]["projects"], [{"project": "cart", "role": "developer"}], "a maintainer's view")

    run("project member add -role=viewer cart ann")
    ways = [(one["project"], one["role"], one["team"]) for one in json.loads(run("project member show -format=json ann"))["projects"]]
    equal(ways, [("cart", "viewer", None), ("cart", "developer", "backend"), ("till", "developer", "backend")], "a person's projects")
    check("through the team backend" in warnings_of("project member remove cart ann"), "a removal that leaves a role")
    check("conclave team remove backend ann" in run("project member remove cart ann", code=2), "a removal that changes nothing")
    run("team delete backend")
    check(not reads(ANN, "cart/dev"), "a deleted team gives a role")
    run("trash restore identity/group/name/project-team.backend")
    check(reads(ANN, "cart/dev"), "the team is not back")


def temporary_access_does_not_resume() -> None:
    for leave, come_back in (("remove backend bo", "add backend bo"), ("revoke backend cart", "grant backend cart")):
        asked = call("POST", "sys/projects/cart/requests", BO, environment="prod", reason="a bug")
        run(f"access approve -yes {asked['id']}", MIA)
        check(reads(BO, "cart/prod"), "the approved access")
        run(f"team {leave}")
        run(f"team {come_back}")
        check(not reads(BO, "cart/prod"), f"access after team {leave}")


def the_rules_for_members_hold() -> None:
    user("kim")
    run("project member add -role=maintainer cart kim")
    twin = user("twin")
    run("team create leads twin kim")
    run("team grant -role=viewer leads cart", MIA)
    equal([members("cart")[name]["sponsors"] for name in ("twin", "kim")], [["mia"], []], "the sponsors")
    run("project member confirm cart twin")
    run("team grant -role=maintainer leads cart", MIA)
    late = user("late")
    run("team add leads late")
    run("project update -approve-changes=prod cart")
    proposed = json.loads(run("project propose -format=json cart/prod KEY=new -reason=needed", MIA))["data"]["request"]["id"]
    for token in (twin, late):
        call("POST", f"sys/projects/cart/requests/{proposed}/approve", token, "could be one person")
    for token, is_warned in ((MIA, True), (TOKEN, False)):
        answer = request(NODES[0]["api_addr"], "POST", "/v1/sys/invitations", {"names": "new", "projects": "cart"}, token)
        equal("cannot approve" in str(answer.json["warnings"]), is_warned, "the inviter's warning")

    call("PUT", "sys/policies/acl/barred", policy='path "secret/*" { capabilities = ["deny"] }')
    barred = user("barred", "barred")
    run("team add others barred")
    run("team grant others cart", MIA)
    run("team add backend barred")
    check(not reads(barred, "cart/dev"), "a team's role lifts a denial")


def removals_outlast_a_restore(backup: str) -> None:
    friend = user("friend")
    run("team add backend friend ada", join(invite("ada", administrator=True)))
    run(f"operator snapshot save {backup}")
    run("team remove backend bo")
    run("identity group remove project-team.backend barred")
    run("team revoke backend till")
    run("identity offboard -yes -revoke-created ada")
    check(not reads(friend, "cart/dev"), "somebody whom a leaver has added")
    report = run(f"operator snapshot restore -yes -format=json {backup}")
    check("in the team backend" in report, f"the report: {report}")
    equal([one["name"] for one in call("GET", "sys/teams")["key_info"]["backend"]["members"]], ["ann"], "the team after a restore")
    equal([reads(ANN, "cart/dev"), reads(ANN, "till/dev"), reads(BO, "cart/dev")], [True, False, False], "access after a restore")
    run("team delete backend")
    run(f"operator snapshot restore -yes {backup}")
    equal([reads(ANN, "cart/dev"), reads(BO, "cart/dev")], [True, False], "access when a deleted team is back")


def teams_and_invitations_follow_a_rename() -> None:
    run("project member add -role=maintainer till mia")
    run("team grant backend till", MIA)
    code = invite("guest", MIA, projects="till")
    run("project rename till desk")
    check("desk" in run("project member show ann") and "guest" in run("invitation list desk", MIA), "the new name")
    check(reads(ANN, "desk/dev") and reads(join(code), "desk/dev"), "access by the new name")


def an_invitation_names_teams() -> None:
    check("a member of the team backend" in run("team invite backend neo"), "what the link gives")
    check("neo is invited" in run("team add backend neo", code=2), "the advice for an invited person")
    check("team backend" in run("invitation list"), "the list")
    run("project invite -team=backend cart eve", MIA, 2)
    neo = join(run("team invite -field=code backend neo").split()[0])
    equal([reads(neo, "desk/dev"), reads(neo, "desk/prod")], [True, False], "a team's role, and no administrator's")


run("auth enable userpass")
for project_name in ("cart", "till"):
    run(f"project create {project_name}")
    for environment in ("dev", "prod"):
        call("POST", f"secret/data/{project_name}/{environment}/app", data={"KEY": "value"})
ANN, BO, MIA = (user(name) for name in ("ann", "bo", "mia"))
run("project member add -role=maintainer cart mia")
a_team_gives_its_roles()
temporary_access_does_not_resume()
the_rules_for_members_hold()
with tempfile.TemporaryDirectory() as directory:
    removals_outlast_a_restore(f"{directory}/backup")
teams_and_invitations_follow_a_rename()
an_invitation_names_teams()
