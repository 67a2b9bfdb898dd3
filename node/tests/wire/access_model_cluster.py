"""Makes the steps of the access model at the real cluster. A step returns what the server or the command has said, or raises `Refused`."""

import json
import os
import subprocess
import time
from typing import Any

import urllib3
from access_model import (
    AUDITORS,
    GROUP,
    IMPORTED,
    IN_GROUP,
    IN_TEAM,
    POLICY,
    PROJECTS,
    RENAMED,
    REPLACED,
    ROLES,
    ROOT,
    SECRETS,
    STAFF,
    TEAM,
    WRITER,
    project_of,
)
from access_model_reads import Credential, Reader, flat_name
from basics import TIMEOUT_S, check, equal
from old_server import OldServer
from plain_clouds import ADDRESS, ROOT_KEY, aws
from signer import public_key, sign
from wire import CA_CERT, NODES, TOKEN, environment

PASSWORD = {"password": "long enough to pass"}
JWT_ROLE = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "staff"}
RAFT = "sys/storage/raft"
BRIEF_S = 2


class Refused(Exception):
    pass


def jwt(**claims: object) -> str:
    return sign({"iat": int(time.time()), "exp": int(time.time()) + 86_400, **claims})


def rules(*secrets: str) -> str:
    return "".join(f'path "secret/data/{name}" {{ capabilities = ["read"] }}\n' for name in secrets or ["nothing"])


def role_group(project: str, role: str) -> str:
    return f"identity/group/name/project.{project}.{role}"


def below(place: str, route: str) -> str:
    return "sys/projects/" + place.replace("/", f"/{route}/")


class Cluster:
    def __init__(self) -> None:
        self.pool = urllib3.PoolManager(ca_certs=CA_CERT, timeout=TIMEOUT_S, retries=False)
        self.credentials = {ROOT: Credential(TOKEN, ROOT_KEY)}
        self.logins: dict[str, tuple[str, dict[str, str]]] = {}
        self.entities: dict[str, str] = {}
        self.requests: dict[str, str] = {}
        self.backups: dict[int, tuple[bytes, dict[str, int]]] = {}
        self.renamed: set[str] = set()
        self.old = OldServer("openbao")
        self._move_in()
        self._add_logins()
        for secret in SECRETS:
            if secret not in IMPORTED:
                self.write(ROOT, "direct", secret, f"old-{secret}", "")
            if "/" in secret:
                self.write(ROOT, "direct", flat_name(secret), "", secret)
        for project in PROJECTS:
            self.post(f"sys/projects/{project}", mode="adopt")
        self.post(f"sys/teams/{TEAM}")
        self.post(AUDITORS, policies=["payers"])
        text = self.get("sys/policies/acl/default")["policy"] + rules(*(flat_name(one) for one in SECRETS if "/" in one))
        text += 'path "sys/access-keys" { capabilities = ["update", "sudo"] }\npath "sys/events/subscribe/*" { capabilities = ["read"] }'
        self.post("sys/policies/acl/default", policy=text)

    def _move_in(self) -> None:
        old = self.old
        old.mount("secret", "kv-v2")
        for secret in IMPORTED:
            self.write_at_source(secret, f"old-{secret}")
        old.write(POLICY, {"policy": rules("pay")})
        for name, accessor in ("joe", old.mount("auth/old-jwt", "jwt")), ("uma", old.mount("auth/old-users", "userpass")):
            entity = old.write("identity/entity", {"name": name})["id"]
            old.write("identity/entity-alias", {"name": name, "canonical_id": entity, "mount_accessor": accessor})
        old.write("auth/old-jwt/config", {"jwt_validation_pubkeys": [public_key()]})
        old.write("auth/old-jwt/role/joe", JWT_ROLE | {"token_policies": "payers"})
        old.write("auth/old-users/users/uma", PASSWORD | {"token_policies": "payers"})
        old.write("sys/auth/old-users/tune", {"user_lockout_config": {"lockout_disable": True}})
        self.logins["joe"] = "auth/old-jwt/login", {"role": "joe", "jwt": jwt(sub="joe", aud="staff")}
        self.logins["uma"] = "auth/old-users/login/uma", PASSWORD
        self.import_again("snapshot", False, "")

    def _add_logins(self) -> None:
        for kind in "userpass", "approle", "jwt", "kubernetes":
            self.post(f"sys/auth/{kind}", type=kind)
        for kind in "userpass", "approle":
            self.post(f"sys/auth/{kind}/tune", user_lockout_config={"lockout_disable": True})
        self.post("auth/kubernetes/config", kubernetes_host=ADDRESS, pem_keys=[public_key()], disable_token_review=True, issuer="pods")
        self.post("auth/jwt/config", jwt_validation_pubkeys=[public_key()])
        self.post("auth/jwt/role/all", groups_claim="groups", **JWT_ROLE)
        self.logins[IN_GROUP] = "auth/jwt/login", {"role": "all", "jwt": jwt(sub=IN_GROUP, aud="staff", groups=[GROUP])}
        self.logins[IN_TEAM] = "auth/jwt/login", {"role": "all", "jwt": jwt(sub=IN_TEAM, aud="staff", groups=[])}
        mounts = self.get("sys/auth")
        group = self.post("identity/group", name=GROUP, type="external")["data"]["id"]
        self.post("identity/group-alias", name=GROUP, canonical_id=group, mount_accessor=mounts["jwt/"]["accessor"])
        for name in *STAFF, IN_GROUP, IN_TEAM:
            self.entities[name] = self.post("identity/entity", name=name)["data"]["id"]
            accessor = mounts["userpass/" if name in STAFF else "jwt/"]["accessor"]
            self.post("identity/entity-alias", name=name, canonical_id=self.entities[name], mount_accessor=accessor)
        for name in STAFF:
            self.post(f"auth/userpass/users/{name}", **PASSWORD)
            self.logins[name] = f"auth/userpass/login/{name}", PASSWORD

    def send(self, method: str, path: str, actor: str = ROOT, body: bytes | None = None) -> Any:
        headers = {"X-Vault-Token": self.credentials[actor].token} if actor else {}
        response = self.pool.request(method, f"{ADDRESS}/v1/{path}", body=body, headers=headers)
        if response.status >= 300:
            said = f"{method} {path}: {response.status} {response.data.decode()}"
            check(response.status in (400, 403, 404, 409), said)
            raise Refused(said)
        return json.loads(response.data) if response.data.startswith(b"{") else response.data

    def get(self, path: str) -> Any:
        return self.send("GET", path)["data"]

    def post(self, path: str, actor: str = ROOT, /, **fields: object) -> Any:
        return self.send("POST", path, actor, json.dumps(fields).encode())

    def command(self, *words: str, stdin: str = "") -> str:
        done = subprocess.run([os.environ["CONCLAVE"], *words], env=environment(NODES[0]) | {"CONCLAVE_FROM_TOKEN": self.old.token},
                              input=stdin, capture_output=True, text=True, timeout=120, check=False)
        if done.returncode:
            raise Refused(done.stdout + done.stderr)
        return done.stdout + done.stderr

    def log_in(self, holder: str) -> str | None:
        """The name of a new token, which has an access key."""
        path, proof = self.logins[holder]
        try:
            token = self.post(path, "", **proof)["auth"]["client_token"]
        except Refused:
            return None
        name = f"{holder}#{1 + sum(one.startswith(f'{holder}#') for one in self.credentials)}"
        self.credentials[name] = Credential(token, ("", ""))
        key = self.post("sys/access-keys", name, use_own_token=True)["data"]
        self.credentials[name] = Credential(token, (key["access_key_id"], key["secret_access_key"]))
        return name

    def present(self, path: str) -> str:
        """With the present names. Most steps use the first ones, which must keep working."""
        parts = path.split("/")
        return "/".join(part + RENAMED * ("/".join(parts[:count]) in self.renamed) for count, part in enumerate(parts, 1))

    def own_text(self, secret: str) -> str | None:
        try:
            return self.get(f"secret/data/{secret}?raw=true")["data"]["value"].partition("$")[0]
        except Refused:
            return None

    # Grants and settings

    def set_role(self, actor: str, project: str, name: str, role: str) -> object:
        if name == GROUP:
            return self.post(f"sys/projects/{project}/groups", actor, mount="jwt", name=name, role=role)
        path = f"sys/projects/{project}/{'teams' if name == TEAM else 'members'}/{name}"
        return self.send("DELETE", path, actor) if role == "none" else self.post(path, actor, role=role)

    def add_service(self, actor: str, place: str, name: str) -> None:
        path = f"{below(place, 'services')}/{name}"
        if name.startswith("pod"):
            made = self.post(path, actor, method="kubernetes", namespace="shop")["data"]
            account = {"kubernetes.io": {"namespace": "shop", "serviceaccount": {"name": name, "uid": name}}}
            proof = {"role": made["role"], "jwt": jwt(iss="pods", sub=f"system:serviceaccount:shop:{name}", aud=made["role"], **account)}
        else:
            made = self.post(path, actor, write=name.startswith(WRITER))["data"]
            proof = {"role_id": made["role_id"], "secret_id": made["secret_id"]}
        self.logins[name] = made["login_path"], proof

    def remove_service(self, actor: str, place: str, name: str) -> object:
        return self.send("DELETE", f"{below(place, 'services')}/{name}", actor)

    def rotate(self, actor: str, place: str, name: str, _number: int) -> None:
        """Root adds the secret, so that it does not end with a leaver."""
        path = f"{below(place, 'services')}/{name}"
        earlier = self.send("GET", f"{path}/credentials", actor)["data"]["credentials"]
        made = self.post(f"{path}/secret", keep_old=True)["data"]
        for one in earlier:
            self.post(f"{path}/credentials/{one['id']}/retire", actor, force=True)
        equal(self.log_in(name), None, "a login with the retired secret")
        self.logins[name][1]["secret_id"] = made["secret_id"]

    def set_team(self, actor: str, is_in: bool) -> object:
        return self.post(f"sys/teams/{TEAM}", actor, **{"add" if is_in else "remove": [IN_TEAM]})

    def rename(self, actor: str, place: str) -> object:
        project, _, name = place.partition("/")
        to = (name or project) + RENAMED * (place not in self.renamed)
        return self.post(f"sys/projects/{project}/rename", actor, to=to, **({"environment": name} if name else {}))

    def add_preview(self, actor: str, parent: str) -> object:
        project, name = parent.split("/")
        return self.post("sys/previews", actor, project=project, name="pr", **{"from": name})

    def remove_preview(self, actor: str, project: str, by_expiry: bool) -> object:
        if by_expiry:
            return self.post("sys/previews", actor, project=project, name="pr", ttl=1)
        return self.post("sys/previews/remove", actor, project=project, name="pr")

    def _change_share(self, actor: str, how: str, name: str, place: str, route: str, **fields: object) -> None:
        made = self.post(route, actor, **fields, **({} if how == "direct" else {"reason": "a test", "emergency": how == "emergency"}))
        if how == "propose":
            check("id" in made["data"], "the share has changed without a request")
            self.requests[name] = f"sys/projects/{project_of(place)}/requests/{made['data']['id']}"

    def share(self, actor: str, how: str, name: str, place: str, secret: str) -> None:
        self._change_share(actor, how, name, place, below(place, "shared"), path=f"secret/{secret}")

    def unshare(self, actor: str, how: str, name: str, place: str, secret: str, project: str) -> None:
        path = f"secret/{self.present(secret)}"
        if project == project_of(place):
            self._change_share(actor, how, name, place, below(place, "shared"), path=path, remove=True, force=True)
        else:
            self._change_share(actor, how, name, place, f"sys/projects/{project}/unshare", path=path, environment=self.present(place), force=True)

    def set_safeguard(self, actor: str, place: str, setting: str, on: bool) -> object:
        project, name = self.present(place).split("/")
        names = [one["name"] for one in self.get(f"sys/projects/{project}")["environments"] if (on if one["name"] == name else one[setting])]
        return self.post(f"sys/projects/{project}", actor, **{setting: names})

    def set_emergency(self, actor: str, project: str, who: str) -> object:
        return self.post(f"sys/projects/{self.present(project)}", actor, emergency=who)

    def set_list(self, path: str, names: tuple[str, ...]) -> object:
        if path == POLICY:
            return self.post(path, policy=rules(*names))
        return self.post(path, member_entity_ids=[self.entities[name] for name in names])

    def deny(self, person: str) -> object:
        statement = {"Effect": "Deny", "Principal": {"AWS": f"arn:aws:iam::123456789012:user/{person}"}, "Action": "secretsmanager:*", "Resource": "*"}
        return aws("PutResourcePolicy", SecretId="pay", ResourcePolicy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))

    # Values and requests

    def _change(self, actor: str, how: str, secret: str, **change: object) -> str:
        project, place, name = secret.split("/")
        made = self.post(f"sys/projects/{project}/changes", actor, environment=place, changes=[{"secret": name, **change}], reason="a test", force=True, **{how: True})
        return f"sys/projects/{project}/requests/{made['data']['request']['id']}"

    def write(self, actor: str, how: str, secret: str, text: str, target: str) -> None:
        data = {"value": f"{text}${{secret/{target}#value}}" if target else text}
        if how == "direct":
            self.post(f"secret/data/{secret}", actor, data=data, options={"references": bool(target)})
        else:
            self.requests[text] = self._change(actor, how, secret, action="put", set=data, references=bool(target))

    def destroy(self, actor: str, how: str, secret: str) -> object:
        version = self.get(f"secret/metadata/{secret}")["current_version"]
        if how == "direct":
            return self.post(f"secret/destroy/{self.present(secret)}", actor, versions=[version])
        return self._change(actor, how, secret, action="destroy", version=version)

    def ask(self, actor: str, place: str, name: str, emergency: bool, ttl_s: int = 86_400) -> None:
        path = f"sys/projects/{project_of(place)}/requests"
        made = self.post(path, actor, environment=place.split("/")[1], reason="a test", emergency=emergency, ttl=ttl_s)
        self.requests[name] = f"{path}/{made['data']['id']}"

    def approve(self, actor: str, name: str) -> object:
        return self.post(f"{self.requests[name]}/approve", actor, force=True)

    def cancel(self, name: str) -> object:
        return self.post(f"{self.requests[name]}/cancel")

    def outlast(self, actor: str, place: str, approver: str) -> None:
        credential = self.credentials[actor]
        reader = Reader(credential.token, from_memory=True)
        self.ask(actor, place, "brief", False, BRIEF_S)
        try:
            self.approve(approver, "brief")
            # These only fill the cache: on a busy machine they may come too late.
            for way in reader.listeners:
                reader.read(way, credential, f"{place}/app")
            time.sleep(BRIEF_S + 0.5)
            for way in reader.listeners:
                equal(reader.read(way, credential, f"{place}/app"), None, f"the agent's {way} after the end of the access")
        except Refused:
            self.cancel("brief")
            raise
        finally:
            reader.agent.stop()

    # Leavers and leaks

    def offboard(self, person: str, revoke_created: bool) -> str:
        return self.command("identity", "offboard", "-yes", *["-revoke-created"] * revoke_created, person)

    def leak(self, credential: str) -> str:
        return self.command("leaked", "-revoke", stdin=self.credentials[credential].token)

    def created(self, maker: str) -> list[object]:
        if maker in self.credentials:
            return self.post("sys/leaked", credential=self.credentials[maker].token)["data"]["created"]["credentials"]
        return self.post(f"identity/offboard/{maker}", dry_run=True)["data"]["created"]["credentials"]

    # Old and foreign state

    def _versions(self, path: str) -> list[int]:
        return [one["version"] for one in self.get(f"sys/history/versions/{path}")["versions"]]

    def back_up(self, number: int) -> None:
        paths = [POLICY, AUDITORS, *(f"sys/projects/{name}" for name in PROJECTS), *(role_group(name, role) for name in PROJECTS for role in ROLES[1:])]
        self.backups[number] = self.send("GET", f"{RAFT}/snapshot"), {path: max(self._versions(path)) for path in paths}

    def restore(self, number: int, exact: bool) -> object:
        if number == REPLACED:
            return self.post(f"{RAFT}/snapshot-undo")
        return self.send("POST", f"{RAFT}/snapshot?report=true&exact={json.dumps(exact)}", body=self.backups[number][0])

    def _revert(self, how: str, number: int, path: str) -> object:
        """A rollback goes to the version of the backup's time, while the history has it."""
        backup, versions = self.backups[number]
        if how == "rollback" and versions[path] in self._versions(path):
            return self.post(f"sys/history/rollback/{path}", version=versions[path])
        return self.send("POST", f"{RAFT}/snapshot-part/{path}", body=backup)

    revert_list = _revert

    def revert_project(self, how: str, number: int, project: str) -> object:
        return self._revert(how, number, f"sys/projects/{project}")

    def revert_role(self, how: str, number: int, project: str, role: str) -> object:
        return self._revert(how, number, role_group(project, role))

    def revert_service(self, number: int, place: str, name: str) -> object:
        return self._revert("only", number, f"auth/kubernetes/role/project.{place.replace('/', '.')}.{name}")

    def revert_mount(self, number: int, path: str) -> object:
        return self._revert("only", number, path)

    def delete(self, path: str) -> object:
        return self.send("DELETE", path)

    def undelete(self, path: str) -> object:
        return self.post(f"sys/trash/restore/{path}")

    def write_at_source(self, secret: str, text: str) -> object:
        return self.old.write(f"secret/data/{secret}", {"data": {"value": text}})

    def import_again(self, source: str, overwrite: bool, only: str) -> str:
        origin = f"-from={self.old.address}" if source == "server" else f"-snapshot={self.old.snapshot()}"
        flags = ["-overwrite"] * overwrite + [f"-only={only}"] * bool(only)
        return self.command("import", "vault", origin, *flags, stdin="\n".join(self.old.shares[:2]) + "\n")
