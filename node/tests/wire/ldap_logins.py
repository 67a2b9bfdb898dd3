"""Logins by LDAP at a real slapd, and by GitHub. With the argument `vault`, a real Vault must pass the first parts too."""

import contextlib
import itertools
import json
import socket
import sys
import threading
import time
from typing import Any
from urllib.parse import quote, urlsplit

from basics import eventually
from directories import (
    BASE,
    GROUPS,
    PASSWORD,
    PEOPLE,
    READER,
    READER_PASSWORD,
    GitHub,
    Slapd,
    dn_of,
    group,
    person,
)
from old_server import CLOSED, Api, OldServer
from signer import CERTIFICATE
from wire import CA_CERT, NODES, TOKEN, check, conclave, equal

HERE = Api("Conclave", NODES[0]["api_addr"], TOKEN, CA_CERT)
NUMBERS = itertools.count()
ODD = "o'b(r*i)én, +jr"
DIRECT = {"binddn": "", "bindpass": ""}
DEVELOPER = ["default", "developer"]
REFUSED = "400 invalid credentials"
RENEW = "auth/token/renew-self"


def refusal(api: Api, path: str, body: object = None, token: str = "") -> str:
    response = api.send("POST", path, body, token=token)
    check(not response.ok, f"{path} at {api.name} is not refused")
    return f"{response.status_code} {response.json()['errors'][0]}"


def has(text: str, part: str) -> None:
    check(part in text, f"{part!r} is not in {text!r}")


class Mount:
    def __init__(self, api: Api, slapd: Slapd, **settings: object) -> None:
        self.api, self.name = api, f"ldap-{next(NUMBERS)}"
        self.path = f"auth/{self.name}"
        self.accessor = api.mount(self.path, "ldap")
        self.write("config", **slapd.settings | settings)
        self.write("groups/Developers", policies="developer")

    def write(self, path: str, **fields: object) -> None:
        self.api.write(f"{self.path}/{path}", fields)

    def login(self, name: str = "ann") -> dict[str, Any]:
        return self.api.write(f"{self.path}/login/{quote(name)}", {"password": PASSWORD}, token="")

    def refusal(self, name: str = "ann", password: str = PASSWORD) -> str:
        return refusal(self.api, f"{self.path}/login/{quote(name)}", {"password": password})


def settings_in_use(api: Api, slapd: Slapd) -> None:
    by_member_of = {"groupdn": PEOPLE, "groupfilter": "(uid={{.Username}})", "groupattr": "memberOf"}
    for settings, name, alias in [
        ({"groupfilter": ""}, "ANN", "ann"),
        ({}, ODD, ODD),
        (DIRECT, ODD, ODD),
        (DIRECT | {"discoverdn": True, "anonymous_group_search": True}, "ann", "ann"),
        ({"starttls": True, "certificate": slapd.authority}, "ann", "ann"),
        ({"url": f"ldap://{CLOSED},{slapd.tls_url}", "starttls": True, "certificate": slapd.authority}, "ann", "ann"),
        ({"url": slapd.tls_url, "insecure_tls": True} | by_member_of, "ann", "ann"),
        ({"userdn": BASE, "groupdn": BASE, "userattr": "sAMAccountName"}, "old-ann", "old-ann"),
        ({"upndomain": "corp.example", "userattr": "cn"}, "ann", "Dr ann"),
        ({"upndomain": "corp.example", "userattr": "cn", "username_as_alias": True}, "Ann", "ann"),
        ({"userfilter": "(&(uid={{.Username}})(sn=S*i*h)(!(title=*)))", "groupfilter": "(member:2.5.13.1:={{.UserDN}})"}, "ann", "ann"),
        ({"userfilter": "(sAMAccountName={{.Username}})", "username_as_alias": True}, "old-ann", "ann"),
        ({"url": f"{slapd.url}/{BASE}"}, "ann", "ann"),
        ({"max_page_size": 2}, "busy", "busy"),
    ]:
        mount, what = Mount(api, slapd, **settings), f"{name} at {api.name} with {list(settings)}"
        made = mount.login(name)
        equal((made["policies"], made["metadata"]), (DEVELOPER, {"username": name}), what)
        [found] = api.read(f"identity/entity/id/{made['entity_id']}")["aliases"]
        equal((found["name"], found["metadata"]), (alias, {"name": name, "rawUsername": name, "effectiveUsername": alias}), what)
        api.write(RENEW, token=made["client_token"])
        equal(mount.refusal(name, "wrong"), REFUSED, what)


def groups_and_renewals(api: Api, slapd: Slapd) -> None:
    for settings in ({}, DIRECT):
        mount = Mount(api, slapd, token_policies="all", **settings)
        name = mount.name
        slapd.change(person(name), group(f"{name}-outer", name), group(f"{name} R/D", name))
        mount.write(f"groups/{name} R/D", policies="research")
        mount.write(f"users/{name}", policies="own", groups="Developers")
        equal(api.keys(f"{mount.path}/groups"), ["developers", f"{name} r/d"], "the groups")
        equal(api.read(f"{mount.path}/users/{name}"), {"groups": "developers", "policies": ["own"]}, "the user")
        outer = api.write("identity/group", {"type": "external", "policies": "outer"})["id"]
        api.write("identity/group-alias", {"name": f"{name}-outer", "mount_accessor": mount.accessor, "canonical_id": outer})
        made = mount.login(name)
        equal(made["policies"], ["all", *DEVELOPER, "outer", "own", "research"], "the policies of all sources")
        token = made["client_token"]
        slapd.replace(f"cn={name}-outer,{GROUPS}", "member", READER)
        api.write(RENEW, token=token)
        shown = api.read("auth/token/lookup-self", token=token)
        check(not shown.get("identity_policies") and PASSWORD not in str(shown), f"after leaving an external group: {shown}")
        slapd.replace(f"cn={name} R/D,{GROUPS}", "member", READER)
        has(refusal(api, RENEW, token=token), "policies have changed")
        token = mount.login(name)["client_token"]
        slapd.change(f"dn: {dn_of(name)}\nchangetype: delete")
        refusal(api, RENEW, token=token)


def github(api: Api) -> None:
    server = GitHub()
    if api is not HERE:
        # Vault finds further pages only by a header that the stand-in does not send.
        server.other_teams = 1
    server.members["Ann"] += [f"Team {number}" for number in range(500)]
    api.mount("auth/github", "github")
    api.write("auth/github/config", server.settings)
    equal(api.read("auth/github/config")["organization_id"], 7, "the ID")
    for path, value in {"teams/web-team": "developer", "teams/admins": "admin", "teams/default": "all", "users/ann": "own, two"}.items():
        api.write(f"auth/github/map/{path}", {"value": value})
    equal(api.read("auth/github/map/users/ann"), {"key": "ann", "value": "own, two"}, "the user")
    made = api.write("auth/github/login", {"token": "ghp_Ann"}, token="")
    equal((made["policies"], made["metadata"]), (["all", *DEVELOPER, "own", "two"], {"username": "Ann", "org": "shop"}), "the login")
    api.write(RENEW, token=made["client_token"])
    for token in ("", "wrong", "ghp_stranger", "ghp_Ann\r\nX: y"):
        refusal(api, "auth/github/login", {"token": token})
    server.members["Ann"] = []
    has(refusal(api, RENEW, token=made["client_token"]), "policies")
    server.members = {"leaver": ["Web Team"]}
    has(refusal(api, RENEW, token=made["client_token"]), "not part of required org")


def bad_names_and_lockout(slapd: Slapd) -> None:
    for settings in ({"userfilter": "(|(uid={{.Username}})(cn={{.Username}})(sn={{.Username}}))", "deny_null_bind": False}, DIRECT):
        mount = Mount(HERE, slapd, username_as_alias=True, **settings)
        # slapd takes the last for "ann".
        for name in ("nobody", "*", "an*", "ann)(uid=*", "ann,ou=people", "smith", "x" * 600, "\uff41nn"):
            equal(mount.refusal(name), REFUSED, name)
        equal(mount.refusal(password=""), "400 missing password", "an empty password")
        equal(mount.login(" Ann ")["entity_id"], mount.login()["entity_id"], "the entity of another spelling")
        for name in ("ann", "ANN", " ann", "ann  ", "Ann" if settings is DIRECT else "Dr  ann"):
            equal(mount.refusal(name, "wrong"), REFUSED, name)
        has(mount.refusal(), "403")
        has(str(HERE.read(f"sys/locked-users?mount_accessor={mount.accessor}")), "['ann']")
        HERE.write(f"sys/locked-users/{mount.accessor}/unlock/ann")
        mount.login()
    mount = Mount(HERE, slapd)
    for name, value in {"url": "http://x", "userfilter": "(a={{.Other}})", "groupfilter": "(a=b", "certificate": "x", "client_tls_key": "x"}.items():
        has(refusal(HERE, f"{mount.path}/config", {name: value}, TOKEN), name)


def second_factor(slapd: Slapd) -> None:
    mount = Mount(HERE, slapd, case_sensitive_names=True)
    guarded = HERE.write("identity/group", {"type": "external"})["id"]
    HERE.write("identity/group-alias", {"name": "wheel", "mount_accessor": mount.accessor, "canonical_id": guarded})
    method = HERE.write("identity/mfa/method/totp", {"issuer": "Shop"})["method_id"]
    HERE.write("identity/mfa/login-enforcement/wheel", {"mfa_method_ids": [method], "identity_group_ids": [guarded]})
    for name in ("ANN", "ann ", "ann"):
        made = mount.login(name)
        check(made["mfa_requirement"] and not made["client_token"], f"{name!r} needs no second factor")


def alias_of_an_earlier_vault(slapd: Slapd) -> None:
    mount, entity = Mount(HERE, slapd, **DIRECT), HERE.write("identity/entity")["id"]
    HERE.write("identity/entity-alias", {"name": f"uid=ann,{PEOPLE}", "mount_accessor": mount.accessor, "canonical_id": entity})
    equal(HERE.write(RENEW, token=mount.login()["client_token"])["entity_id"], entity, "the entity")


def saying(answer: bytes) -> str:
    """The URL of a server that sends this, and then nothing."""
    listener = socket.create_server(("127.0.0.1", 0))

    def serve() -> None:
        while True:
            with listener.accept()[0] as connection, contextlib.suppress(OSError):
                connection.sendall(answer)
                connection.makefile("rb").read()

    threading.Thread(target=serve, daemon=True).start()
    return f"ldap://127.0.0.1:{listener.getsockname()[1]}"


def broken_directories(slapd: Slapd) -> None:
    mount, strict = Mount(HERE, slapd), Slapd("TLSVerifyClient demand")
    usual = slapd.settings | {"starttls": False, "certificate": "", "request_timeout": 90}
    for settings, cause in [
        ({"url": saying(b""), "request_timeout": 1}, "did not answer in time"),
        ({"url": saying(b"HTTP/1.1 400")}, "not valid LDAP"),
        ({"url": saying(bytes.fromhex("3084ffffffff"))}, "more than"),
        ({"url": saying(bytes.fromhex("300c02010178070a010204000400")), "starttls": True}, "refused StartTLS"),
        ({"starttls": True, "certificate": CERTIFICATE}, "TLS with the server failed"),
        ({"url": slapd.tls_url.replace("127.0.0.1", "localhost"), "certificate": slapd.authority}, "no server could be used"),
        ({"bindpass": "wrong"}, "refused binddn"),
        ({"url": strict.tls_url, "certificate": strict.authority}, "no server could be used"),
    ]:
        mount.write("config", **usual | settings)
        told = mount.refusal()
        check(told.startswith("502") and cause in told, f"{list(settings)}: {told}")
    mount.write("config", client_tls_cert=(strict.folder / "own.pem").read_text(), client_tls_key=(strict.folder / "own.key").read_text())
    # None of these failures has counted as a wrong password.
    mount.login()
    shown = str(HERE.read(f"{mount.path}/config")) + conclave("history", "list", "-format=json", f"{mount.path}/config")
    check(READER_PASSWORD not in shown and "PRIVATE KEY" not in shown, "a read shows a secret")
    has(Mount(HERE, slapd).refusal("busy"), "max_page_size")
    behind = Mount(HERE, slapd, url=f"{saying(b'')}, {slapd.url}", request_timeout=1)
    # On a busy machine, the second server may miss that second too.
    eventually(lambda: HERE.status("POST", f"{behind.path}/login/ann", {"password": PASSWORD}) == 200, "a silent server hides the next")


def slow_to_bind(slapd: Slapd, delay_s: float, binds: list[bytes]) -> str:
    """The URL of a relay that holds up each bind with a user's password, and adds it to `binds`."""
    listener = socket.create_server(("127.0.0.1", 0))

    def copy(source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                if data.endswith(PASSWORD.encode()):
                    binds.append(data)
                    time.sleep(delay_s)
                target.sendall(data)

    def serve() -> None:
        while True:
            ends = listener.accept()[0], socket.create_connection(("127.0.0.1", urlsplit(slapd.url).port))
            for pair in (ends, ends[::-1]):
                threading.Thread(target=copy, args=pair, daemon=True).start()

    threading.Thread(target=serve, daemon=True).start()
    return f"ldap://127.0.0.1:{listener.getsockname()[1]}"


def slow_directories(slapd: Slapd) -> None:
    """Slower than a client with several addresses waits for a node."""
    binds: list[bytes] = []
    mount = Mount(HERE, slapd, url=",".join(slow_to_bind(slapd, 11, binds) for _ in range(2)))
    login = ("login", "-token-only", "-method=ldap", f"-path={mount.name}", "username=ann", "password=-")
    addresses = f"{HERE.address},{HERE.address.replace('127.0.0.1', 'localhost')}"
    conclave(*login, stdin=PASSWORD, BAO_ADDR=addresses)
    equal(len(binds), 1, "the binds of a slow login")
    mount.write("config", request_timeout=3)
    has(conclave(*login, stdin=PASSWORD, BAO_ADDR=addresses, code=2), "it was not repeated")
    equal(len(binds), 2, "the binds after one that timed out")


def commands(slapd: Slapd) -> None:
    mount = Mount(HERE, slapd, userattr="cn", userfilter="(uid={{.Username}})", max_page_size=5)
    mount.write("users/leaver", policies="misspelled")
    mount.write("users/busy", policies="developer")
    has(conclave("doctor", code=2), f"{mount.path}/users/leaver")
    tokens = {
        mount.name: conclave("login", "-token-only", "-method=ldap", f"-path={mount.name}", "password=-", stdin=PASSWORD, LOGNAME="leaver"),
        "github": conclave("login", "-token-only", "-method=github", VAULT_AUTH_GITHUB_TOKEN="ghp_leaver"),
    }
    who = conclave("access", "who", "secret/developer")
    for line in (f"group developers at {mount.path}/", "group web-team at auth/github/"):
        has(who, line)
    has(conclave("access", "of", "Dr leaver"), "secret/data/developer")
    for name, token in tokens.items():
        conclave("identity", "offboard", f"-mount={name}", "leaver")
        has(refusal(HERE, RENEW, token=token.strip()), "403")
    has(mount.refusal("leaver"), "403")
    has(refusal(HERE, "auth/github/login", {"token": "ghp_leaver"}), "403")
    equal(HERE.keys(f"{mount.path}/users"), ["busy"], "the users after an offboarding")
    conclave("identity", "offboard", f"-mount={mount.name}", "busy")
    has(mount.refusal("busy"), "403")

    secret, sink, config = (slapd.folder / name for name in ("password", "token", "agent.json"))
    secret.write_text(PASSWORD)
    method = {"type": "ldap", "mount_path": mount.path, "config": {"username": "ann", "password_file_path": str(secret)}}
    config.write_text(json.dumps({"exit_after_auth": True, "auto_auth": {"method": [method], "sink": [{"type": "file", "config": {"path": str(sink)}}]}}))
    conclave("agent", f"-config={config}")
    check(not secret.exists(), "the agent has left the password")
    HERE.write(RENEW, token=sink.read_text())
    slapd.replace(dn_of("ann"), "pwdAccountLockedTime", "000001010000Z")
    has(refusal(HERE, RENEW, token=sink.read_text()), "disabled")


def main() -> None:
    slapd = Slapd()
    slapd.change(
        *map(person, (ODD, "busy", "leaver")), *(group(f"many-{number}", "busy") for number in range(6)),
        f"dn: cn=developers,{GROUPS}\nchangetype: delete", group("developers", "ann", ODD, "busy", "leaver"),
        f"dn: cn=wheel,{GROUPS}\nobjectClass: posixGroup\ngidNumber: 1\nmemberUid: ann",
        # Searches from the top get a reference beside their entries, as in Active Directory.
        f"dn: ou=far,{BASE}\nobjectClass: referral\nobjectClass: extensibleObject\nref: ldap://{CLOSED}/ou=far,{BASE}",
    )
    api = OldServer("vault", "file") if sys.argv[1:] == ["vault"] else HERE
    settings_in_use(api, slapd)
    groups_and_renewals(api, slapd)
    github(api)
    if api is HERE:
        for name in ("admin", "all", "developer", "outer", "own", "research", "two"):
            HERE.policy(name, {f"secret/data/{name}": ["read"]})
        for part in (bad_names_and_lockout, second_factor, alias_of_an_earlier_vault, broken_directories, slow_directories, commands):
            part(slapd)


if __name__ == "__main__":
    main()
