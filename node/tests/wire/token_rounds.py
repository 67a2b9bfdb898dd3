"""Uses tokens through `bao` and hvac, at every node in turn: each change is checked at another node."""

import hvac

from wire import CA_CERT, NODES, TOKEN, bao, bao_json, check, equal, eventually

HALF_HOUR = 1_800


def main():
    for number, node in enumerate(NODES):
        other, name = NODES[(number + 1) % len(NODES)], f"round{number}"
        for one_round in (told, renewed, revoked, orphans, limited, batch, by_role):
            one_round(node, other, name)
        for one_round in (hvac_told, hvac_renewed, hvac_revoked, hvac_orphans, hvac_limited, hvac_batch, hvac_by_role):
            one_round(client(node), client(other), f"h{name}")
    tidied()


def client(node, token=TOKEN):
    return hvac.Client(url=node["api_addr"], token=token, verify=CA_CERT or True)


def create(node, *options, token=TOKEN):
    return bao_json(node, "token", "create", *options, token=token)["auth"]


def look(node, token):
    return bao_json(node, "token", "lookup", token)["data"]


def told(node, other, name):
    made = create(node, "-ttl=1h", "-display-name", name, "-metadata", "team=a")
    found = look(other, made["client_token"])
    equal((found["display_name"], found["meta"], found["num_uses"]), (f"token-{name}", {"team": "a"}, 0), "a token")
    by_accessor = bao_json(other, "token", "lookup", "-accessor", made["accessor"])["data"]
    equal((by_accessor["id"], by_accessor["display_name"]), ("", f"token-{name}"), "the same by its accessor, which does not tell it")
    check(made["accessor"] in bao_json(other, "list", "auth/token/accessors"), "an accessor among all")
    equal(bao_json(other, "login", "-no-store", made["client_token"])["auth"]["accessor"], made["accessor"], "a login by the token itself")
    bao(node, "token", "revoke", made["client_token"])
    bao(other, "login", "-no-store", made["client_token"], code=2)


def renewed(node, other, _name):
    made = create(node, "-ttl=10m")
    equal(bao_json(other, "token", "renew", "-increment=30m", made["client_token"])["auth"]["lease_duration"], HALF_HOUR, "it is renewed")
    by_accessor = bao_json(node, "token", "renew", "-accessor", "-increment=2h", made["accessor"])["auth"]
    equal((by_accessor["client_token"], by_accessor["lease_duration"]), ("", 7_200), "by its accessor, which does not tell it")
    check(look(other, made["client_token"])["ttl"] > HALF_HOUR, "it lasts for longer")
    bao(other, "token", "revoke", "-accessor", made["accessor"])
    bao(node, "token", "renew", "-accessor", made["accessor"], code=2)


def revoked(node, other, _name):
    made = create(node, "-policy=administrator", "-ttl=1h")
    child = create(other, "-ttl=1h", token=made["client_token"])
    bao(node, "token", "revoke", "-self", token=made["client_token"])
    for gone in (made, child):
        bao(other, "token", "lookup", token=gone["client_token"], code=2)
        check(gone["accessor"] not in bao_json(other, "list", "auth/token/accessors"), "its accessor is gone")


def orphans(node, other, _name):
    parent = create(node, "-policy=administrator", "-ttl=1h")["client_token"]
    child, orphan = (create(node, *options, "-ttl=1h", token=parent)["client_token"] for options in ([], ["-orphan"]))
    equal([look(other, token)["orphan"] for token in (child, orphan)], [False, True], "who has a parent")
    bao(other, "token", "revoke", parent)
    bao(node, "token", "lookup", child, code=2)
    look(node, orphan)
    left = create(node, "-ttl=1h", token=orphan)["client_token"]
    bao(other, "token", "revoke", "-mode=orphan", orphan)
    bao(node, "token", "lookup", orphan, code=2)
    equal(look(node, left)["orphan"], True, "a child whose parent alone was revoked")
    bao(node, "token", "revoke", left)


def limited(node, other, _name):
    periodic = create(node, "-period=30m")["client_token"]
    equal(look(other, periodic)["period"], HALF_HOUR, "a period")
    equal(bao_json(other, "token", "renew", "-increment=5h", periodic)["auth"]["lease_duration"], HALF_HOUR, "it is renewed by its period")
    ending = create(node, "-explicit-max-ttl=30m", "-ttl=10m")["client_token"]
    equal(look(other, ending)["explicit_max_ttl"], HALF_HOUR, "the longest that it lasts")
    check(600 < bao_json(other, "token", "renew", "-increment=5h", ending)["auth"]["lease_duration"] <= HALF_HOUR, "it is not renewed beyond that")
    counted = create(node, "-use-limit=3")["client_token"]
    equal(look(other, counted)["num_uses"], 3, "uses")
    equal([bao_json(at, "token", "lookup", token=counted)["data"]["num_uses"] for at in (node, other)], [2, 1], "uses that are left")
    bao(node, "token", "lookup", token=counted)
    bao(other, "token", "lookup", token=counted, code=2)
    bao(other, "token", "lookup", counted, code=2)
    for token in (periodic, ending):
        bao(node, "token", "revoke", token)


def batch(node, other, _name):
    made = create(node, "-type=batch", "-policy=default", "-ttl=1h")
    token = made["client_token"]
    check(token.startswith("b.") and not made["accessor"] and not made["renewable"], f"a batch token: {made}")
    equal(bao_json(other, "token", "lookup", token=token)["data"]["type"], "batch", "its type")
    for command in ("renew", "revoke"):
        check("batch tokens cannot be" in bao(other, "token", command, token, code=2), f"it is no token to {command}")


def by_role(node, other, name):
    bao(node, "write", f"auth/token/roles/{name}", "allowed_policies=default", "token_period=30m", "orphan=true", "path_suffix=builds")
    made = create(other, f"-role={name}")
    found = look(node, made["client_token"])
    equal((made["lease_duration"], found["role"], found["path"], found["orphan"]), (HALF_HOUR, name, f"auth/token/create/{name}/builds", True), "of a role")
    bao(other, "token", "create", f"-role={name}", "-policy=more", code=2)
    bao(node, "delete", f"auth/token/roles/{name}")
    bao(other, "token", "create", f"-role={name}", code=2)
    bao(node, "token", "revoke", made["client_token"])


def refused(ask, what):
    try:
        ask()
    except (hvac.exceptions.Forbidden, hvac.exceptions.InvalidRequest):
        return
    check(False, what)


def hvac_told(at, other, name):
    made = at.auth.token.create(policies=["default"], ttl="1h", display_name=name, meta={"team": "a"})["auth"]
    found = other.auth.token.lookup(made["client_token"])["data"]
    equal((found["display_name"], found["meta"]), (f"token-{name}", {"team": "a"}), "a token")
    by_accessor = other.auth.token.lookup_accessor(made["accessor"])["data"]
    equal((by_accessor["id"], by_accessor["display_name"]), ("", f"token-{name}"), "the same by its accessor")
    check(made["accessor"] in other.auth.token.list_accessors()["data"]["keys"], "an accessor among all")
    equal(other.sys.get_capabilities(["secret/x"], token=made["client_token"])["data"]["secret/x"], ["deny"], "its rights")
    at.auth.token.revoke(made["client_token"])


def hvac_renewed(at, other, _name):
    made = at.auth.token.create(ttl="10m")["auth"]
    equal(other.auth.token.renew(made["client_token"], increment="30m")["auth"]["lease_duration"], HALF_HOUR, "it is renewed")
    equal(at.auth.token.renew_accessor(made["accessor"], increment="2h")["auth"]["lease_duration"], 7_200, "by its accessor")
    check(other.auth.token.lookup(made["client_token"])["data"]["ttl"] > HALF_HOUR, "it lasts for longer")
    other.auth.token.revoke_accessor(made["accessor"])
    refused(lambda: at.auth.token.lookup(made["client_token"]), "a revoked token is looked up")


def hvac_revoked(at, other, _name):
    own = hvac.Client(url=at.url, token=at.auth.token.create(policies=["administrator"], ttl="1h")["auth"]["client_token"], verify=CA_CERT or True)
    child = own.auth.token.create(ttl="1h")["auth"]["client_token"]
    token = own.token
    own.auth.token.revoke_self()
    for gone in (token, child):
        refused(lambda: other.auth.token.lookup(gone), "a token that revoked itself, or its child, is looked up")


def hvac_orphans(at, other, _name):
    parent = hvac.Client(url=at.url, token=at.auth.token.create(policies=["administrator"], ttl="1h")["auth"]["client_token"], verify=CA_CERT or True)
    child, orphan, also = (make["auth"]["client_token"] for make in (
        parent.auth.token.create(ttl="1h"), parent.auth.token.create_orphan(ttl="1h"), parent.auth.token.create(ttl="1h", no_parent=True)))
    equal([other.auth.token.lookup(token)["data"]["orphan"] for token in (child, orphan, also)], [False, True, True], "who has a parent")
    other.auth.token.revoke_and_orphan_children(parent.token)
    refused(lambda: at.auth.token.lookup(parent.token), "a revoked token is looked up")
    equal(at.auth.token.lookup(child)["data"]["orphan"], True, "a child that is left")
    for token in (child, orphan, also):
        at.auth.token.revoke(token)


def hvac_limited(at, other, _name):
    token = at.auth.token
    periodic = token.create(period="30m")["auth"]["client_token"]
    equal(other.auth.token.renew(periodic, increment="5h")["auth"]["lease_duration"], HALF_HOUR, "it is renewed by its period")
    ending = token.create(explicit_max_ttl="30m", ttl="10m")["auth"]["client_token"]
    check(600 < other.auth.token.renew(ending, increment="5h")["auth"]["lease_duration"] <= HALF_HOUR, "it is not renewed beyond its end")
    counted = token.create(num_uses=2)["auth"]["client_token"]
    mine = [hvac.Client(url=one.url, token=counted, verify=CA_CERT or True) for one in (at, other)]
    for one in mine:
        one.auth.token.lookup_self()
    check(not any(one.is_authenticated() for one in mine), "a token beyond its last use")
    for one in (periodic, ending):
        token.revoke(one)


def hvac_batch(at, other, _name):
    made = at.auth.token.create(type="batch", policies=["default"], ttl="1h")["auth"]
    equal(other.auth.token.lookup(made["client_token"])["data"]["type"], "batch", "its type")
    refused(lambda: other.auth.token.revoke(made["client_token"]), "a batch token is revoked")


def hvac_by_role(at, other, name):
    token = at.auth.token
    token.create_or_update_role(name, allowed_policies=["default"], token_period="30m")
    check(name in other.auth.token.list_roles()["data"]["keys"], "a role among all")
    equal(other.auth.token.read_role(name)["data"]["token_period"], HALF_HOUR, "a role")
    made = other.auth.token.create(role_name=name)["auth"]
    equal(made["lease_duration"], HALF_HOUR, "the role's period")
    refused(lambda: other.auth.token.create(role_name=name, policies=["more"]), "a role gives what it does not allow")
    token.delete_role(name)
    token.revoke(made["client_token"])


def tidied():
    """`auth/token/tidy` removes tokens whose parent has expired, and no others."""
    for number, node in enumerate(NODES):
        other = NODES[(number + 1) % len(NODES)]
        kept = create(node, "-ttl=1h")["accessor"]
        parent = create(node, "-policy=administrator", "-ttl=3s", "-explicit-max-ttl=3s")["client_token"]
        left = create(node, "-policy=default", "-ttl=1h", token=parent)["accessor"]
        listed = lambda: bao_json(other, "list", "auth/token/accessors")
        check({kept, left} <= set(listed()), "tokens before they are tidied")
        eventually(lambda: not client(node, parent).is_authenticated(), "a token ends at its time")
        if number % 2:
            client(node).auth.token.tidy()
        else:
            bao(node, "write", "-force", "auth/token/tidy")
        eventually(lambda: left not in listed(), "a token whose parent has ended is tidied away")
        check(kept in listed(), "a valid token is kept")


main()
