"""Makes the steps of `access_model_holders_rules.py` at the real cluster. A step that the server refuses raises `Refused`."""

import json
from contextlib import suppress
from typing import Any

import requests
from access_model import ROOT, holder_of
from access_model_cluster import RAFT, Refused, deny_rule, rules
from access_model_holders_rules import (
    BATCH_ROLE,
    DEPLOY_POLICIES,
    FIRST_POLICIES,
    MEMBERS,
    MOVED,
    SECRETS,
    SERVICE,
    USERS,
    Model,
)
from access_model_names import name_of
from access_model_reads import Credential
from basics import TIMEOUT_S, check
from import_reports import import_report
from old_server import Api, OldServer
from plain_clouds import ACCESS_KEY, ADDRESS, aws
from team_people import PASSWORD, invite, join
from wire import CA_CERT, TOKEN

POLICIES = {
    "reads-pay": rules("pay"),
    "reads-wiki": rules("wiki"),
    "reads-shop": rules("shop/*", "shop-renamed/*"),
    "reads-all": rules("*"),
    "no-pay": deny_rule("pay", "secret"),
    "no-wiki": deny_rule("wiki", "statement"),
    "no-dev": 'path "secret/shop/dev/*" { capabilities = ["deny"] }',
    "no-prod": 'path "secret/data/+/prod/*" { capabilities = ["deny"] }',
}
EVERYBODY_MAY = 'path "auth/token/create*" { capabilities = ["update"] }\npath "sys/access-keys" { capabilities = ["update", "sudo"] }\n'
CREATE_ROUTES = {"child": "create", "batch": "create", "orphan": "create-orphan", "deploy": "create/deploy", "plain": "create/plain"}
NO_LOCKOUT = {"user_lockout_config": {"lockout_disable": True}}
WRAPPED, FORCED = {"X-Vault-Wrap-TTL": "1h"}, {"X-Conclave-Force": "true"}
NO_KEY = "", ""
GROUP = "identity/group/name/contractors"


def mount_of(name: str) -> str:
    if name in MOVED:
        return "auth/old-users" if name in USERS else "auth/old-roles"
    return "auth/userpass" if name in USERS else "auth/approle"


def path_of(name: str) -> str:
    return f"{mount_of(name)}/{'users' if name in USERS else 'role'}/{name}"


def login_path(name: str) -> str:
    return f"{mount_of(name)}/login/{name}" if name in USERS else f"{mount_of(name)}/login"


class Cluster:
    def __init__(self, model: Model) -> None:
        # The model before the present step, which says what the project and its environments are called.
        self.model = model
        self.api = Api("Conclave", ADDRESS, TOKEN, CA_CERT)
        self.session = requests.Session()
        self.session.trust_env = False
        self.api.request = self.session.request
        self.old = OldServer("openbao")
        self.credentials = {ROOT: Credential(TOKEN, ACCESS_KEY)}
        self.wrappers: dict[str, str] = {}
        # What each account logs in with, and the ID of its entity.
        self.proofs: dict[str, dict[str, str]] = {}
        self.entities: dict[str, str] = {}
        # Each backup, with the tokens that were still wrapped.
        self.backups: dict[int, tuple[bytes, set[str]]] = {}
        self._move_in()
        self._add_project()
        self._add_holders()

    def _move_in(self) -> None:
        for name, policies in MOVED.items():
            self.old.mount(mount_of(name), "userpass" if name in USERS else "approle")
            self.old.write(f"sys/{mount_of(name)}/tune", NO_LOCKOUT)
            for policy in policies:
                self.old.write(f"sys/policies/acl/{policy}", {"policy": POLICIES[policy]})
            self._write_account(self.old, f"{name}#0", token_policies=policies)
            self.entities[f"{name}#0"] = self.old.write(login_path(name), self.proofs[f"{name}#0"], token="")["entity_id"]
        self._import("snapshot")

    def _add_project(self) -> None:
        for secret in SECRETS:
            self.api.write(f"secret/data/{secret}", {"data": {"value": secret}})
        self.api.write("sys/projects/shop", {"mode": "adopt"})
        for name, text in (POLICIES | {"default": self.api.read("sys/policies/acl/default")["policy"] + EVERYBODY_MAY}).items():
            self.api.write(f"sys/policies/acl/{name}", {"policy": text})
        self.api.write("auth/token/roles/deploy", {"allowed_policies": DEPLOY_POLICIES})
        self.api.write("auth/token/roles/plain")

    def _add_holders(self) -> None:
        self.entities["ada#0"] = self.api.read("auth/token/lookup-self", token=join(invite("ada", administrator=True)))["entity_id"]
        self.proofs["ada#0"] = {"password": PASSWORD}
        # A code works once in 30 seconds, and Ada logs in more often.
        for name in self.api.keys("identity/mfa/login-enforcement"):
            self.api.delete(f"identity/mfa/login-enforcement/{name}")
        for name in *MEMBERS, BATCH_ROLE, SERVICE:
            self.add_namesake(f"{name}#0", FIRST_POLICIES[name])
        for kind in "userpass", "approle":
            self.api.write(f"sys/auth/{kind}/tune", NO_LOCKOUT)
        for name, role in MEMBERS.items():
            self.api.write(f"identity/entity/id/{self.entities[f'{name}#0']}", {"name": name})
            self.api.write(f"sys/projects/shop/members/{name}", {"role": role})

    def post(self, path: str, token: str, /, headers: dict[str, str] | None = None, **fields: object) -> Any:
        response = self.api.send("POST", path, fields, token=token, headers=headers or {})
        if not response.ok:
            said = f"POST {path}: {response.status_code} {response.text}"
            check(response.status_code in (400, 403, 404, 409), said)
            raise Refused(said)
        return response.json() if response.content else {}

    def _keep(self, name: str, response: Any) -> None:
        if response.get("wrap_info"):
            self.wrappers[name] = response["wrap_info"]["token"]
        else:
            self.credentials[name] = Credential(response["auth"]["client_token"], NO_KEY)

    def add_access_key(self, name: str) -> None:
        token = self.credentials[name].token
        key = self.post("sys/access-keys", token, use_own_token=True)["data"]
        self.credentials[name] = Credential(token, (key["access_key_id"], key["secret_access_key"]))

    def knows(self, name: str) -> bool:
        return self.api.status("GET", "auth/token/lookup-self", token=self.credentials[name].token) == 200

    def logs_in(self, account: str) -> bool:
        with suppress(Refused):
            return bool(self.post(login_path(holder_of(account)), "", **self.proofs[account]))
        return False

    # What holders do

    def log_in(self, name: str, account: str, is_wrapped: bool) -> None:
        self._keep(name, self.post(login_path(holder_of(account)), "", WRAPPED if is_wrapped else {}, **self.proofs[account]))

    def create(self, name: str, maker: str, kind: str, named: tuple[str, ...], is_wrapped: bool) -> None:
        fields = {"type": "batch" if kind == "batch" else "service", "policies": named, "ttl": "1h"}
        self._keep(name, self.post(f"auth/token/{CREATE_ROUTES[kind]}", self.credentials[maker].token, WRAPPED if is_wrapped else {}, **fields))

    def unwrap(self, name: str) -> None:
        self._keep(name, self.post("sys/wrapping/unwrap", self.wrappers[name]))

    def renew(self, name: str) -> None:
        self.post("auth/token/renew-self", self.credentials[name].token)

    def rename(self, actor: str, place: str) -> None:
        names = self.model.now.names
        environment = {"environment": name_of(place, names.present(place))} if "/" in place else {}
        self.post(f"sys/projects/{names.present('shop')}/rename", self.credentials[actor].token, to=names.other(place), **environment)

    def release(self, actor: str, place: str) -> None:
        names = self.model.now.names
        path = f"sys/projects/{names.present('shop')}/release-name"
        self.post(path, self.credentials[actor].token, FORCED, name=names.other(place), environment=True)

    # What root does

    def _service_path(self) -> str:
        project, environment = self.model.now.names.present("shop/prod").split("/")
        return f"sys/projects/{project}/services/{environment}/{SERVICE}"

    def _write_account(self, server: Api, account: str, **settings: object) -> None:
        """Also gives the account a password or secret ID that no namesake has had."""
        name, path = holder_of(account), path_of(holder_of(account))
        if name in USERS:
            self.proofs[account] = {"password": f"{PASSWORD} {account}"}
            server.write(path, settings | self.proofs[account])
        else:
            server.write(path, settings | {"token_type": "batch" if name == BATCH_ROLE else "service"})
            self.proofs[account] = {"role_id": server.read(f"{path}/role-id")["role_id"], "secret_id": server.write(f"{path}/secret-id")["secret_id"]}

    def rename_entity(self, entity: str, number: int) -> None:
        self.post(f"identity/entity/id/{self.entities[entity]}", TOKEN, name=f"{holder_of(entity)}-{number}")

    def set_policies(self, account: str, policies: tuple[str, ...]) -> None:
        self.post(path_of(holder_of(account)), TOKEN, token_policies=policies)

    def set_entity(self, entity: str, policies: tuple[str, ...]) -> None:
        self.post(f"identity/entity/id/{self.entities[entity]}", TOKEN, policies=policies)

    def set_group(self, entities: tuple[str, ...], policies: tuple[str, ...]) -> None:
        self.post(GROUP, TOKEN, member_entity_ids=[self.entities[one] for one in entities], policies=policies)

    def set_statement(self, secret: str, effect: str, entity: str) -> None:
        name = self.api.read(f"identity/entity/id/{self.entities[entity]}")["name"]
        statement = {"Effect": effect, "Principal": {"AWS": f"arn:aws:iam::123456789012:user/{name}"}, "Action": "secretsmanager:GetSecretValue", "Resource": "*"}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        aws("PutResourcePolicy", is_forced=True, SecretId=self.model.now.names.present(secret), ResourcePolicy=policy)

    def delete(self, account: str) -> None:
        self.api.delete(self._service_path() if holder_of(account) == SERVICE else path_of(holder_of(account)))

    def add_namesake(self, account: str, policies: tuple[str, ...]) -> None:
        name = holder_of(account)
        if name == SERVICE:
            made = self.api.write(self._service_path())
            self.proofs[account] = {"role_id": made["role_id"], "secret_id": made["secret_id"]}
        else:
            self._write_account(self.api, account, token_policies=policies)
        self._meet_entity(account, account)

    def _meet_entity(self, account: str, entity: str) -> None:
        found = self.post(login_path(holder_of(account)), "", **self.proofs[account])["auth"]["entity_id"]
        check(found not in self.entities.values(), f"{account} has got the entity of an earlier account")
        self.entities[entity] = found

    def undelete(self, account: str) -> None:
        self.post(f"sys/trash/restore/{path_of(holder_of(account))}", TOKEN)
        earlier = self.model.trash[holder_of(account)]
        check(not self.logs_in(earlier), f"{earlier} logs in with the old password or secret ID")
        self._write_account(self.api, account)

    def back_up(self, number: int) -> None:
        self.backups[number] = self.api.send("GET", f"{RAFT}/snapshot").content, set(self.model.wrapped)

    def restore(self, number: int) -> None:
        """It is forced, because it may lift a deny that is newer than the backup."""
        backup, wrapped = self.backups[number]
        headers = FORCED | {"X-Vault-Token": TOKEN}
        response = self.session.post(f"{ADDRESS}/v1/{RAFT}/snapshot", backup, headers=headers, verify=CA_CERT, timeout=TIMEOUT_S)
        check(response.ok, f"the restore: {response.status_code} {response.text}")
        # These tokens are in the backup, but their access keys are not.
        for name in wrapped & self.credentials.keys():
            self.credentials[name] = Credential(self.credentials[name].token, NO_KEY)

    def _import(self, source: str, *flags: str) -> None:
        origin = f"-from={self.old.address}" if source == "server" else f"-snapshot={self.old.snapshot()}"
        import_report("vault", origin, *flags, stdin="\n".join(self.old.shares[:2]) + "\n", CONCLAVE_FROM_TOKEN=self.old.token)

    def import_again(self, number: int, source: str, overwrites: bool) -> None:
        for name in MOVED:
            self._keep(f"{name}-old{number}", self.old.ask("POST", login_path(name), self.proofs[f"{name}#0"], token=""))
        for name in MOVED:
            if overwrites and name in self.model.vacant():
                self._import(source, "-overwrite", f"-only={path_of(name)}")
                # A user who is asked for by name may come back with their password, but with none of their tokens.
                if name in USERS:
                    self.api.write(path_of(name), {"password": f"{PASSWORD} {number}"})
        self._import(source)

    def replace_lost_entities(self) -> None:
        """A namesake who outlasts a restore loses their entity, and gets a new one at the next login."""
        for account in self.model.accounts():
            entity = self.model.now.entities[account]
            if self.api.status("GET", f"identity/entity/id/{self.entities[entity]}") == 404:
                self._meet_entity(account, entity)

    def drop_leftovers(self) -> None:
        """A restore brings a deleted role back without its credentials, and so does an import that names it. Deletes those again."""
        for name in self.model.vacant():
            if name != SERVICE and self.api.status("GET", path_of(name)) == 200:
                self.api.delete(path_of(name))
