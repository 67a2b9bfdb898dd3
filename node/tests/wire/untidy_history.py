"""Fills a real Vault or OpenBao with a random history: odd names, dangling references, old mount types, merges and rotations."""

import base64
import random
import re
import time
from collections.abc import Callable
from dataclasses import dataclass

from basics import eventually
from directories import PASSWORD, Slapd, group, person
from old_server import CLOSED, OldServer
from signer import Signer, public_key, sign

# Ann has no odd record, so nothing may keep her out.
PEOPLE = ["ann", "bert", "cleo", "dana", "egon", "fritz"]
TEAMS = ["builders", "Night Shift", "testers"]
POLICIES = ["reader", "ReadOnly", "DB Admins", "team/ops", "a:b@c"]
DANGLING = ["gone", "prod jenkins", '"quoted"', "[listed]", "a//b"]
# No policy can have these names here.
IMPOSSIBLE = ["équipe", "bob's"]
SECRETS = ["a", "deep/er/b", "with space", "ünï", *(f"home/{name}" for name in PEOPLE[:3])]


@dataclass
class Login:
    # A person or a role.
    holder: str
    path: str
    body: dict[str, str]


class History:
    """`has_blockers`: it may also write what cannot be imported. The server may refuse any event."""

    def __init__(self, old: OldServer, seed: int, has_blockers: bool) -> None:
        self.old, self.dice, self.has_blockers = old, random.Random(seed), has_blockers
        self.names = POLICIES + (IMPOSSIBLE if has_blockers else [])
        self.logins: list[Login] = []
        self.tokens: dict[str, str] = {}
        self.ciphertexts: list[str] = []
        self.readable: list[str] = []
        self.later_logins: list[Login] = []
        self.set_up_engines()
        self.set_up_logins()
        for name in self.names:
            self.write_policy(name)
        events: list[Callable[[], None]] = [
            *[self.log_in] * 6, *[self.change_entity, self.write_group, self.write_user, self.write_mapping] * 2, self.merge, self.second_alias,
            self.write_role, self.create_token, self.delete, self.rotate_key, self.cross_sign, self.change_secret, self.change_settings,
        ]
        for _ in range(70):
            self.dice.choice(events)()
        self.age_entities()

    def post(self, path: str, body: object = None, **options: object) -> dict:
        answer = self.old.send("POST", path, body or {}, **options)
        return (answer.json().get("auth") or answer.json().get("data") or {}) if answer.status_code == 200 else {}

    def some_policies(self) -> list[str]:
        return self.dice.sample(self.names * 2 + DANGLING, self.dice.randrange(3))

    def some_entity(self) -> str:
        return self.dice.choice(self.entities)

    def set_up_engines(self) -> None:
        old = self.old
        for mount in ("secret", "legacy"):
            old.mount("first", self.dice.choice(["kv", "generic"]))
            for name in SECRETS:
                old.write(f"first/{name}", {"value": name, "number": self.dice.choice([1, 1.5, 2**40])})
            old.write("sys/remount", {"from": "first", "to": mount})
            eventually(lambda mount=mount: old.status("GET", f"{mount}/a") == 200, "the mount does not move")
        old.write("sys/mounts/secret/tune", {"options": {"version": "2"}})
        eventually(lambda: old.status("GET", "secret/data/a") == 200, "the mount gets no versions")
        self.readable = [f"{folder}/{name}" for folder in ("secret/data", "legacy") for name in SECRETS]
        old.mount("transit", "transit")
        old.write("transit/keys/k", {"type": self.dice.choice(["aes256-gcm96", "chacha20-poly1305"])})
        old.mount("pki", "pki")
        old.write("pki/root/generate/internal", {"common_name": "Root", "key_type": "ec"})
        old.write("pki/roles/web", {"allow_any_name": True, "key_type": "ec", "ttl": "1h"})
        old.mount("database", "database")
        url = self.dice.choice(["host=127.0.0.1 port=1 user=u password=p", "host=127.0.0.1 port=1 user={{username}}", f"postgresql://u:p@{CLOSED}/d"])
        old.write("database/config/main", {"plugin_name": "postgresql-database-plugin", "connection_url": url, "verify_connection": False})

    def set_up_logins(self) -> None:
        old = self.old
        kinds = ["userpass", "jwt", *(["ldap"] if old.is_vault else [])]
        self.accessors = {kind: old.mount(f"auth/{kind}", kind) for kind in kinds}
        self.spare = old.mount("auth/spare", "userpass")
        old.mount("auth/approle", "approle")
        old.policy("base", {"secret/*": ["read"]})
        members = {team: self.dice.sample(PEOPLE[1:], 2) for team in TEAMS}
        issuer = Signer().__enter__().url
        keys = [{"jwt_validation_pubkeys": public_key()}, {"oidc_discovery_url": issuer}, {"jwks_url": f"{issuer}/keys"}]
        if old.is_vault:
            directory = Slapd()
            directory.change(*map(person, PEOPLE[1:]), *(group(team, *members[team]) for team in TEAMS))
            old.write("auth/ldap/config", directory.settings | {"token_policies": "base"})
            keys.append({"jwks_pairs": keys[-1:]})
        old.write("auth/jwt/config", self.dice.choice(keys))
        old.write("auth/jwt/role/staff", {"role_type": "jwt", "user_claim": "sub", "groups_claim": "groups", "bound_audiences": "us", "policies": "base"})
        self.teams = {name: [team for team in TEAMS if name in members[team]] for name in PEOPLE}
        self.entities: list[str] = []
        self.groups: list[str] = []
        for name in PEOPLE:
            old.write(f"auth/userpass/users/{name}", {"password": PASSWORD, "policies": "base"})
            jwt = sign({"sub": name, "aud": "us", "groups": self.teams[name], "iat": int(time.time()), "exp": int(time.time()) + 3600})
            for kind, accessor in self.accessors.items():
                path, body = ("login", {"role": "staff", "jwt": jwt}) if kind == "jwt" else (f"login/{name}", {"password": PASSWORD})
                self.logins.append(Login(name, f"auth/{kind}/{path}", body))
                if name != "ann":
                    self.entities.append(old.write("identity/entity", {"name": f"{name} at {kind}"})["id"])
                    old.write("identity/entity-alias", {"name": name, "mount_accessor": accessor, "canonical_id": self.entities[-1]})

    def write_policy(self, name: str) -> None:
        home = f"legacy/home/{{{{identity.entity.aliases.{self.accessors['userpass']}.name}}}}"
        rules = []
        for path in self.dice.sample([*self.readable, "legacy/*", "legacy/*", "+/deep/*", home, home], 4):
            lists = self.dice.choices(["read", "read", "list", "deny"], k=1 if self.old.is_vault else self.dice.randint(1, 2))
            rules += [f'path "{path}" {{', *(f'  capabilities = ["{one}"]' for one in lists), "}"]
        self.old.write(f"sys/policies/acl/{name}", {"policy": "\n".join(rules)})

    def log_in(self) -> None:
        login = self.dice.choice(self.logins)
        if made := self.post(login.path, login.body, token=""):
            self.tokens[made["client_token"]] = login.holder

    def create_token(self) -> None:
        limit = self.dice.choice([{"ttl": "2h"}, {"period": "1h"}, {"explicit_max_ttl": "3h"}])
        role = f"role-{len(self.tokens)}"
        self.old.write(f"auth/token/roles/{role}", {"bound_cidrs": "127.0.0.0/8"})
        path = self.dice.choice(["auth/token/create", f"auth/token/create/{role}"])
        if made := self.post(path, {"policies": ["base", *self.some_policies()]} | limit):
            self.tokens[made["client_token"]] = path
        if self.dice.randrange(2):
            self.old.delete(f"auth/token/roles/{role}")

    def change_entity(self) -> None:
        changes = [{"policies": self.some_policies()}] * 4 + [{"disabled": True}, {"metadata": {"desk": "7"}}]
        self.post(f"identity/entity/id/{self.some_entity()}", self.dice.choice(changes + [{"name": "two\nlines"}] * self.has_blockers))

    def write_group(self) -> None:
        body = {"name": f"Group {len(self.groups)}", "policies": self.some_policies()}
        internal = {"member_entity_ids": [self.some_entity()], "member_group_ids": self.groups[-1:] * self.dice.randrange(2)}
        if made := self.post("identity/group", body | self.dice.choice([internal, {"type": "external"}])):
            self.groups.append(made["id"])
            accessor = self.dice.choice(list(self.accessors.values())[1:])
            self.post("identity/group-alias", {"name": self.dice.choice(TEAMS), "mount_accessor": accessor, "canonical_id": made["id"]})

    def write_user(self) -> None:
        changes = [{"token_policies": ["base", *self.some_policies()]}, {"policies": self.some_policies()}, {"ttl": "3h", "max_ttl": "2h"}]
        self.post(f"auth/userpass/users/{self.dice.choice(PEOPLE[1:])}", self.dice.choice(changes))

    def write_mapping(self) -> None:
        path = self.dice.choice([f"groups/{self.dice.choice(TEAMS)}", f"users/{self.dice.choice([*PEOPLE[1:], 'former'])}"])
        self.post(f"auth/ldap/{path}", {"policies": self.some_policies()})

    def write_role(self) -> None:
        path = f"auth/approle/role/app-{self.dice.randrange(3)}"
        self.old.write(path, {"token_policies": self.some_policies(), "period": self.dice.choice([0, 3600])})
        body = self.old.read(f"{path}/role-id") | {"secret_id": self.old.write(f"{path}/secret-id")["secret_id"]}
        self.logins.append(Login(path, "auth/approle/login", body))

    def merge(self) -> None:
        self.post("identity/entity/merge", {"from_entity_ids": [self.some_entity()], "to_entity_id": self.some_entity()})

    def second_alias(self) -> None:
        name = f"other-{len(self.later_logins)}"
        self.old.write(f"auth/userpass/users/{name}", {"password": PASSWORD, "policies": "base"})
        self.post("identity/entity-alias", {"name": name, "mount_accessor": self.spare, "canonical_id": self.some_entity()})
        self.later_logins.append(Login(name, f"auth/userpass/login/{name}", {"password": PASSWORD}))

    def delete(self) -> None:
        paths = [f"identity/entity/id/{self.some_entity()}", f"sys/policies/acl/{self.dice.choice(self.names)}", "auth/approle/role/app-0"]
        self.old.send("DELETE", self.dice.choice([*paths, "auth/userpass/users/fritz", *(f"identity/group/id/{one}" for one in self.groups[:1])]))

    def rotate_key(self) -> None:
        self.ciphertexts.append(self.old.write("transit/encrypt/k", {"plaintext": "YQ=="})["ciphertext"])
        self.post("transit/keys/k/rotate")
        self.post("transit/keys/k/config", {"min_decryption_version": self.dice.randint(1, 2)})

    def cross_sign(self) -> None:
        name = {"common_name": f"Root {self.dice.randrange(10**6)}"}
        root = self.old.write("pki/root/rotate/internal", name | {"key_type": "ec"})
        csr = self.old.write("pki/intermediate/cross-sign", name | {"key_ref": root["key_id"]})["csr"]
        crossed = self.old.write("pki/root/sign-intermediate", name | {"csr": csr, "ttl": "48h"})
        self.old.write("pki/intermediate/set-signed", {"certificate": crossed["certificate"]})
        self.old.write("pki/root/replace", {"default": root["issuer_id"]})

    def change_secret(self) -> None:
        verb = self.dice.choice(["data", "data", "delete", "destroy"])
        self.post(f"secret/{verb}/{self.dice.choice(SECRETS)}", {"data": {"value": self.dice.random()}, "versions": [1]})

    def change_settings(self) -> None:
        default = self.old.read("sys/policies/acl/default")["policy"]
        self.post(*self.dice.choice([
            ("sys/rotate", {}),
            ("sys/storage/raft/autopilot/configuration", {"cleanup_dead_servers": True, "min_quorum": 3, "dead_server_last_contact_threshold": "2h"}),
            ("sys/policies/acl/default", {"policy": re.sub(r'path "identity/oidc/[^}]*}', "", default)}),
        ]))

    def age_entities(self) -> None:
        """Moves the aliases of the spare mount to the first, in storage: only old releases allow an entity two at one mount."""
        old = self.old
        folder = f"sys/raw/logical/{old.read('sys/mounts')['identity/']['uuid']}/packer/buckets"
        for key in old.keys(f"{folder}/"):
            stored = base64.b64decode(old.read(f"{folder}/{key}?encoding=base64")["value"])
            aged = stored.replace(self.spare.encode(), self.accessors["userpass"].encode())
            if aged != stored:
                old.write(f"{folder}/{key}", {"value": base64.b64encode(aged).decode(), "encoding": "base64"})
        old.stop()
        old.start()
        self.logins += self.later_logins
