"""One change of keys in several environments, the history of a renamed key, and the routes that read and write files of keys."""

import base64
import json
from typing import Any

from basics import check, equal
from team_calls import NODE, log_in, member, read, run, send, write
from wire import TOKEN, request

CHANGES = "sys/projects/fair/changes"


def refusal(path: str, body: object, token: str = TOKEN) -> str:
    answer = request(NODE, "POST", f"/v1/{path}", body, token=token)
    check(answer.status in (400, 413), f"{path}: {answer.status}")
    return str(answer.json["errors"][0])


def part(environment: str, **edit: object) -> dict[str, Any]:
    return {"environment": environment, "changes": [edit]}


def files(*names_and_texts: str) -> list[dict[str, str]]:
    pairs = zip(names_and_texts[::2], names_and_texts[1::2], strict=True)
    return [{"name": name, "content": base64.b64encode(text.encode()).decode()} for name, text in pairs]


def environments_change_together() -> None:
    write("fair/dev/app", A="1", PORT="80")
    write("fair/staging/app", A="${secret/fair/dev/app#A}", PORT="80")
    check("staging" in refusal(CHANGES, part("dev", remove=["A"])), "a removal that breaks a reference")

    rename = [part(name, action="rename", key="A", to="B") for name in ("dev", "staging")]
    equal(send("POST", CHANGES, {"environments": rename, "dry_run": True})["data"].get("harms"), None, "the harms of the whole")
    send("POST", CHANGES, {"environments": rename})
    equal(read("fair/staging/app"), {"B": "1", "PORT": "80"}, "a key that follows another and is renamed with it")

    late = [part("dev", set={"PORT": "81"}, seen_version=1), part("staging", set={"B": "2"}, seen_version=0)]
    check("has changed B in secret/fair/staging/app" in refusal(CHANGES, {"environments": late}), "a conflict")
    equal(read("fair/dev/app")["PORT"], "80", "the other environment after a conflict")
    send("POST", CHANGES, {"environments": [part(name, remove=["B"]) for name in ("dev", "staging")]})


def a_rename_is_part_of_the_history() -> None:
    scope = "-project=fair -env=dev"
    run(f"set {scope} PORT=81")
    run(f"key rename {scope} PORT HTTP")
    history = run(f"key history {scope} -show-values HTTP")
    equal([(row["change"], row["value"]) for row in history], [("renamed", "81"), ("changed", "81"), ("added", "80")], "the history")
    run(f"key rollback {scope} HTTP")
    equal(read("fair/dev/app"), {"PORT": "81"}, "after undoing the rename")


def a_proposal_keeps_a_number(developer: str) -> None:
    send("POST", CHANGES, part("prod", set={"PORT": 5432, "CODE": 7, "TEXT": "1"}))
    body = {**part("prod", set={"PORT": "5433", "CODE": "007", "TEXT": "2"}), "propose": True, "reason": "a move"}
    path = "sys/projects/fair/requests/" + send("POST", CHANGES, body, developer)["data"]["request"]["id"]
    equal(send("GET", f"{path}/values", token=developer)["data"]["values"]["app"]["PORT"], "5433", "the author learns no type")
    expected = {"PORT": 5433, "CODE": "007", "TEXT": "2"}
    equal(send("GET", f"{path}/values")["data"]["values"]["app"], expected, "what the approver sees")
    send("POST", f"{path}/approve", {})
    equal(read("fair/prod/app"), expected, "what is written")


def a_previews_own_key_wins() -> None:
    write("fair/staging/mail", SMTP="parent")
    run("project preview create -from=staging fair/pr-1")
    run("set -project=fair -env=pr-1 NEW=own")
    service = log_in(run("project service add fair/pr-1 web"))
    before = send("GET", "sys/environment?resolve=values", token=service)["data"]["digest"]
    write("fair/staging/mail", SMTP="parent", NEW="parent")
    equal(send("GET", "sys/environment?resolve=values", token=service)["data"]["digest"], before, "the preview's values")
    run("set -project=fair -env=pr-1 NEW=again")
    equal(run("get -project=fair -env=pr-1 NEW"), {"NEW": "again"}, "the preview's own key")


def files_are_read_as_on_import(developer: str) -> None:
    route = "sys/key-files/read"
    body = {"files": files(".env", "A=1\nB=${A}", "ca.pem", "-----BEGIN X-----\n"), "references": True}
    expected = {"values": {"A": "1", "B": "${#A}", "ca.pem": "-----BEGIN X-----\n"}, "references": True}
    equal(send("POST", route, body, developer)["data"], expected, "two files")
    for name, text, reason in (
        (".env.production", "A=canary", "it is for production"),
        (".env", 'DOTENV_PUBLIC_KEY=1\nA="encrypted:canary"', "dotenvx"),
        ("a.json", '{"A": "canary", "A": 2}', "two different values"),
        ("a.yml", "A: " + "[" * 5000, "too many brackets"),
        (".env", "A=" + "canary" * 200_000, "1 MiB"),
    ):
        said = refusal(route, {"files": files(name, text), "path": "secret/fair/dev/app"}, developer)
        check(reason in said and "canary" not in said, f"{name}: {said}")

    placed = send("POST", "sys/key-files/place", {"files": files(".env.prod", "A=1"), "project": "fair"}, developer)["data"]["files"]
    equal(placed, [{"environment": "prod", "fitting": ["prod"], "problem": None}], "where a file belongs")
    values = {"A": "it's\n$1", "B": "[SENSITIVE]", "C": "op://a/b"}
    text = send("POST", "sys/key-files/write", {"json": json.dumps(values)}, developer)["data"]["text"]
    equal(send("POST", route, {"files": files(".env", text), "plain": True}, developer)["data"]["values"], values, "text for an editor")


def main() -> None:
    run("project create fair")
    developer = member("fair", "developer")
    environments_change_together()
    a_rename_is_part_of_the_history()
    a_proposal_keeps_a_number(developer)
    a_previews_own_key_wins()
    files_are_read_as_on_import(developer)


main()
