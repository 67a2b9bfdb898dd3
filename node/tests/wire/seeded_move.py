"""After a random history and a move, the same requests with the same credentials get the same verdicts at both servers, or the rehearsal
has named whom it keeps out. Usage: seeded_move.py openbao|vault SEED. Only even seeds write what cannot be imported."""

import json
import sys
from typing import Any

import requests
from basics import check, equal
from move import Move
from old_server import PROGRAMS, Api, OldServer
from untidy_history import IMPOSSIBLE, History
from wire import conclave


def rights(server: Api, history: History, token: str) -> dict[str, object]:
    """The values that a token can read, and whether it is accepted at all."""
    if server.status("GET", "auth/token/lookup-self", token=token) != 200:
        return {}
    answers = {path: server.send("GET", path, token=token) for path in history.readable}
    data = {path: answer.json()["data"] for path, answer in answers.items() if answer.ok}
    return {"accepted": True} | {path: value.get("data", value) for path, value in data.items()}


def records_of(history: History, holder: str, token: str) -> list[str]:
    """The words by which a report can name why a token's holder is kept out."""
    old = history.old
    records = [holder if "/" in holder else f"/users/{holder}", *(f"/groups/{team.lower()}" for team in history.teams.get(holder, []))]
    found = old.write("auth/token/lookup", {"token": token})
    if found["entity_id"]:
        entities = (old.read(f"identity/entity/id/{one}") for one in old.keys("identity/entity/id"))
        entity = next(one for one in entities if found["entity_id"] in [one["id"], *(one["merged_entity_ids"] or [])])
        groups = [old.read(f"identity/group/id/{one}")["name"] for one in entity["group_ids"]]
        records += [f"/name/{name}" for name in (entity["name"], *groups)]
    return [*records, f"{found['path']} ({json.dumps(found['display_name'])}"]


def follows_its_account(move: Move, holder: str, token: str) -> bool:
    """Whether the token's user or role was deleted or changed after the login. Only Conclave lets the token follow."""
    found = move.old.send("POST", "auth/token/lookup", {"token": token}).json().get("data", {})
    if not found.get("path", "").startswith(("auth/userpass/", "auth/approle/")):
        return False
    account = move.old.send("GET", holder if "/" in holder else f"auth/userpass/users/{holder}")
    if not account.ok:
        equal(move.here.status("GET", "auth/token/lookup-self", token=token), 403, f"the token of the deleted {holder}")
        return True
    return {"default", *map(str.lower, account.json()["data"]["token_policies"])} != {"default", *found["policies"]}


def compare_credentials(move: Move, history: History, blockers: list[str]) -> int:
    """Returns how many are kept out."""
    def compare(holder: str, what: str, there: str, here: str) -> bool:
        theirs, ours = rights(move.old, history, there), rights(move.here, history, here)
        if ours and ours != theirs and all(theirs.get(path) == value for path, value in ours.items()):
            # Here a deny needs no `data/`, and holds against a rule that crosses it. The import must have said so.
            for path in theirs.keys() - ours.keys():
                found = move.here.write("sys/capabilities", {"path": path, "token": here})["capabilities"]
                equal(found, ["deny"], f"the rights of {holder} at {path}")
                check(move.here.read("sys/access/differences")["lost_access"], f"no report says that {holder} loses {path}")
            return False
        if theirs != ours:
            check(not ours and holder != "ann", f"{what} of {holder}: {theirs} there, {ours} here; {blockers}")
            records = records_of(history, holder, there)
            check(any(record in item for record in records for item in blockers), f"{what} is kept out, and {blockers} have none of {records}")
        return theirs != ours

    kept_out = sum(compare(holder, "a token", token, token) for token, holder in history.tokens.items() if not follows_its_account(move, holder, token))
    for login in history.logins:
        answers = [server.send("POST", login.path, login.body, token="") for server in (move.old, move.here)]
        kept_out += compare(login.holder, login.path, *(answer.json()["auth"]["client_token"] if answer.ok else "none" for answer in answers))
    return kept_out


def compare_renewals(move: Move, history: History) -> None:
    """Last, since the renewal of a JWT login there sets the entity's external groups back to those of that login."""
    for token, holder in history.tokens.items():
        if follows_its_account(move, holder, token):
            continue
        theirs, ours = (server.send("POST", "auth/token/renew-self", {}, token=token) for server in (move.old, move.here))
        # They take capitals in a user's policies for a change.
        if "policies have changed" in theirs.text:
            policies = move.old.send("GET", f"auth/userpass/users/{holder}").json().get("data", {}).get("token_policies", [])
            if any(name != name.lower() for name in policies):
                continue
        if (theirs.status_code == 200) != (ours.status_code == 200):
            check(False, f"a renewal of {holder}: {[(one.status_code, one.ok or one.text) for one in (theirs, ours)]}")


def compare_engines(move: Move, history: History) -> None:
    def answers(server: Api) -> list[Any]:
        return [
            [server.status("POST", "transit/decrypt/k", {"ciphertext": one}) for one in history.ciphertexts],
            server.write("pki/issue/web", {"common_name": "a"})["ca_chain"],
            server.read("sys/storage/raft/autopilot/configuration")["cleanup_dead_servers"],
        ]

    equal(answers(move.here), answers(move.old), "the engines and settings")


def remove_blockers(move: Move, history: History) -> None:
    """Also the entities that logins have made here, as the manual says."""
    for name in IMPOSSIBLE:
        move.old.delete(f"sys/policies/acl/{name}")
    there = move.old.ask("LIST", "identity/entity/id")["data"]["key_info"]
    for one in set(history.entities) & set(there):
        if there[one]["name"].startswith(" "):
            move.old.write(f"identity/entity/id/{one}", {"name": "trimmed"})
    for one in set(move.here.keys("identity/entity/id")) - set(there):
        move.here.delete(f"identity/entity/id/{one}")


def offboard_second_aliases(move: Move, history: History) -> None:
    for one, entity in move.here.ask("LIST", "identity/entity/id")["data"]["key_info"].items():
        users = {alias["name"] for alias in entity.get("aliases", []) if alias["mount_accessor"] == history.accessors["userpass"]}
        if len(users) > 1:
            conclave("identity", "offboard", "-yes", one)
            equal(users & set(move.here.keys("auth/userpass/users")), set(), "the users of an offboarded person")
            print("Offboarded:", users)


def main(name: str, seed: int) -> None:
    move = Move(OldServer(name, settings="raw_storage_endpoint = true"))
    history = History(move.old, seed, has_blockers=seed % 2 == 0)
    move.here.request = requests.Session().request
    source = f"-snapshot={move.old.snapshot()}"
    rehearsal = move.run("-rehearse", source, f"-from={move.old.address}", code=None)
    causes = json.loads(rehearsal.stdout)["blockers"]
    equal(rehearsal.returncode, 2 if causes else 0, "the exit code")
    check(history.has_blockers or not causes, f"nothing is in the way, but: {causes}")
    dry, real = (json.loads(move.run(source, *flags).stdout) for flags in (["-dry-run"], []))
    equal(set(dry["left"]) ^ set(real["left"]), set(), "what only one of dry run and import leaves behind")
    if not causes:
        verified = move.verify()
        equal(verified["different"] + verified["unknown"], [], "what -verify finds")
    compare_engines(move, history)
    kept_out = compare_credentials(move, history, [item for cause in causes for item in cause["items"]])
    if causes:
        remove_blockers(move, history)
        print("Still left:", move.bring()["left"])
        compare_credentials(move, history, [])
    compare_renewals(move, history)
    offboard_second_aliases(move, history)
    print(f"{len(history.tokens) + len(history.logins)} credentials, of which {kept_out} were kept out at first")


if PROGRAMS[sys.argv[1]]:
    main(sys.argv[1], int(sys.argv[2]))
else:
    print("SKIPPED: `make test-all` installs Vault from conda-forge, and has not done so here")
