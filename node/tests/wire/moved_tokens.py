"""Live tokens, wrapped answers and leases, through a move."""

from collections.abc import Iterator
from typing import Any

from basics import check, equal, eventually
from move import Move
from old_server import Api

SELF = "auth/token/lookup-self"
SAME = ("accessor", "bound_cidrs", "creation_ttl", "display_name", "entity_id", "meta", "num_uses", "path", "policies",
        "renewable", "role", "type")


def create(server: Api, by: str = "", **fields: object) -> str:
    return server.write("auth/token/create", {"policies": ["tokens-app"], "ttl": "10h", **fields}, token=by or server.token)["client_token"]


def prepare(old: Api) -> None:
    old.policy("tokens-app", {"auth/token/create": ["update"], "tokens-db/creds/*": ["read"]})


def works(server: Api, *tokens: str) -> list[bool]:
    return [server.status("GET", SELF, token=token) == 200 for token in tokens]


def lookup(server: Api, token: str) -> dict[str, Any]:
    return server.write("auth/token/lookup", {"token": token})


def steps_of_tokens(move: Move) -> Iterator[None]:
    old, here = move.old, move.here
    prepare(old)
    old.mount("auth/tokens-approle", "approle")
    role = {"role_id": "app", "bind_secret_id": False, "token_bound_cidrs": "127.0.0.0/8", "token_policies": "tokens-app", "token_ttl": "2h"}
    old.write("auth/tokens-approle/role/app", {**role, "token_max_ttl": "20h"})
    old.write("auth/token/roles/tokens-far", {"token_bound_cidrs": "192.0.2.0/24", "token_period": "3h", "allowed_policies": "tokens-app"})
    login = old.write("auth/tokens-approle/login", {"role_id": "app"})["client_token"]
    old.write("auth/token/renew-self", {"increment": "7h"}, token=login)
    child = create(old, login, meta={"job": "1"})
    grandchild, far = create(old, child), old.write("auth/token/create/tokens-far")["client_token"]
    custom, counted, gone, ended, parent = create(old, id="tokens-id"), create(old, num_uses=9), create(old), create(old), create(old)
    released, root = create(old, parent), create(old, policies=["root"], ttl="5h")
    of_root = create(old, root, ttl="4h")
    for token in (login, custom):
        old.write("cubbyhole/a/b", {"v": 1}, token=token)
    yield
    for token in (login, child, grandchild, far, custom, counted):
        theirs = lookup(old, token)
        ours = here.write("auth/token/lookup-accessor", {"accessor": theirs["accessor"]})
        equal([ours.get(name) for name in SAME], [theirs.get(name) for name in SAME], "a token's properties")
        check(abs(ours["ttl"] - theirs["ttl"]) < 600, f"it lasts {ours['ttl']} s, and {theirs['ttl']} s there")
        check(theirs["accessor"] in here.keys("auth/token/accessors"), "its accessor is not listed")
    equal(works(here, grandchild, counted, of_root, far, root, old.token), [True] * 3 + [False] * 3, "which tokens work")
    check(here.write("auth/token/renew-self", {"increment": "9h"}, token=of_root)["lease_duration"] <= 5 * 3600, "a child outlives its root token")
    move.left("root token")
    equal([here.read("cubbyhole/a/b", token=token) for token in (login, custom)], [{"v": 1}] * 2, "the cubbyholes")
    renewed = here.write("auth/token/renew-self", token=login)
    equal((renewed["client_token"], renewed["lease_duration"]), (login, 2 * 3600), "a renewal by its role")
    equal(here.write("auth/token/renew", {"token": far, "increment": "9h"})["lease_duration"], 3 * 3600, "a renewal by its period")
    names = old.keys("sys/leases/lookup/auth/tokens-approle/login")
    equal(here.keys("sys/leases/lookup/auth/tokens-approle/login"), names, "the leases of logins")
    here.write("auth/token/revoke-self", token=ended)
    here.write("cubbyhole/here", {"v": 2}, token=login)
    old.write("cubbyhole/there", {"v": 3}, token=login)
    old.delete("cubbyhole/a/b", token=custom)
    old.write("auth/token/renew-self", token=ended)
    old.write("auth/token/revoke-self", token=gone)
    old.write("auth/token/revoke-orphan", {"token": parent})
    works(old, counted, counted)
    late = create(old, child)
    yield
    equal(works(here, late, released, parent, gone, ended), [True] * 2 + [False] * 3, "which tokens work after the second import")
    equal(lookup(here, counted)["num_uses"], 6, "the uses that both servers have left")
    equal([here.keys("cubbyhole", token=token) for token in (login, custom)], [["a/", "here", "there"], []], "the merged cubbyholes")
    here.write(f"sys/revoke/auth/tokens-approle/login/{names[0]}")
    equal(works(here, login, child, grandchild, late), [False] * 4, "a family whose lease was revoked")


def steps_of_wrapped_answers(move: Move) -> Iterator[None]:
    old, here = move.old, move.here
    forms = [{"X-Vault-Wrap-TTL": "2h", "X-Vault-Wrap-Format": form} for form in ("", "jwt")]
    tokens = [old.ask("POST", "sys/wrapping/wrap", {"v": 1}, headers=form)["wrap_info"]["token"] for form in forms]
    yield
    for token in tokens:
        found = here.write("sys/wrapping/lookup", {"token": token})
        equal((found["creation_path"], found["creation_ttl"]), ("sys/wrapping/wrap", 7200), "a wrapping token")
        equal(here.write("sys/wrapping/unwrap", token=token), {"v": 1}, "its answer")
    yield
    equal([here.status("POST", "sys/wrapping/unwrap", token=token) for token in tokens], [400] * 2, "a second unwrap")


def steps_of_leases(move: Move) -> Iterator[None]:
    old, here = move.old, move.here
    prepare(old)
    old.mount("tokens-db", "database")
    old.write("tokens-db/config/main", move.postgres.settings())
    statement = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"""
    old.write("tokens-db/roles/app", {"db_name": "main", "creation_statements": statement, "default_ttl": "2h", "max_ttl": "9h"})
    app = create(old)
    holders = (app, create(old, app, type="batch"), old.token, old.token)
    own, of_batch, of_root, gone = (old.ask("GET", "tokens-db/creds/app", token=token) for token in holders)

    def exists(lease: dict[str, Any]) -> bool:
        return lease["data"]["username"] in move.postgres.users()

    def listed() -> set[str]:
        return {f"tokens-db/creds/app/{name}" for name in here.keys("sys/leases/lookup/tokens-db/creds/app")}

    yield
    equal(listed(), {lease["lease_id"] for lease in (own, of_batch, of_root, gone)}, "the leases")
    renewed = here.ask("PUT", "sys/renew", {"lease_id": own["lease_id"], "increment": "4h"}, token=app)
    equal((renewed["lease_id"], renewed["lease_duration"]), (own["lease_id"], 4 * 3600), "a renewal while the mount is held")
    old.write("sys/leases/renew", {"lease_id": of_root["lease_id"], "increment": "6h"})
    old.write("sys/leases/revoke", {"lease_id": gone["lease_id"]})
    yield
    check(gone["lease_id"] not in listed(), "a lease that was revoked there is still here")
    check(here.write("sys/leases/lookup", {"lease_id": of_root["lease_id"]})["ttl"] > 5 * 3600, "a renewal there did not come")
    yield
    check(all(map(exists, (own, of_batch, of_root))), "a user was dropped early")
    here.write("auth/token/revoke-self", token=app)
    eventually(lambda: not exists(own) and not exists(of_batch), "users outlive their token")
    everything = ["update", "sudo"]
    for rules, status in (({"sys/*": ["update"]}, 403), ({"sys/leases/*": everything}, 403),
                          ({"sys/*": everything, "sys/leases/*": ["deny"]}, 403), ({"sys/*": ["deny"], "sys/revoke-prefix/*": everything}, 204)):
        here.policy("tokens-older-paths", rules)
        token = create(here, policies=["tokens-older-paths"])
        equal((here.status("PUT", "sys/revoke-prefix/tokens-db", token=token), exists(of_root)), (status, status == 403), f"a revocation by {rules}")
