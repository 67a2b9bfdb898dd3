"""Tokens of Vault's LDAP and GitHub logins renew after a move, for as long as the directory agrees. OpenBao has neither method."""

from collections.abc import Iterator

from basics import equal
from directories import GROUPS, PASSWORD, READER, GitHub, Slapd
from move import Move


def steps(move: Move) -> Iterator[None]:
    old, here = move.old, move.here
    if not old.is_vault:
        return
    slapd, github, logins = Slapd(), GitHub(), []
    github.other_teams = 1
    old.policy("ldap-developer", {"ldap-secret/*": ["read"]})
    by_password = ("groups/developers", "policies", "login/ann", {"password": PASSWORD})
    for mount, kind, settings, group, field, path, proof in [
        ("auth/ldap-search", "ldap", slapd.settings | {"starttls": True, "certificate": slapd.authority}, *by_password),
        ("auth/ldap-direct", "ldap", slapd.settings | {"binddn": "", "bindpass": ""}, *by_password),
        ("auth/ldap-github", "github", github.settings, "map/teams/web-team", "value", "login", {"token": "ghp_Ann"}),
    ]:
        old.mount(mount, kind)
        old.write(f"{mount}/config", settings)
        old.write(f"{mount}/{group}", {field: "ldap-developer"})
        logins.append((f"{mount}/{path}", proof, old.write(f"{mount}/{path}", proof, token="")))
    yield
    for path, proof, made in logins:
        for auth in (here.write("auth/token/renew-self", token=made["client_token"]), here.write(path, proof, token="")):
            equal((auth["entity_id"], auth["policies"]), (made["entity_id"], ["default", "ldap-developer"]), path)
    slapd.replace(f"cn=developers,{GROUPS}", "member", READER)
    github.members.clear()
    for path, _, made in logins:
        equal(here.status("POST", "auth/token/renew-self", token=made["client_token"]), 400, f"a renewal after leaving, at {path}")
