"""Makes the steps of the access model at the real cluster. A step returns what the server or the command has said, or raises `Refused`."""

import json
import os
import subprocess
import tempfile
import time
from contextlib import suppress
from typing import Any

import urllib3
from access_model import (
    AUDITORS,
    GROUP,
    IMPORTED,
    IN_GROUP,
    IN_TEAM,
    KEY,
    POLICY,
    PROJECTS,
    REPLACED,
    ROLES,
    ROOT,
    SECRETS,
    STAFF,
    TEAM,
    WRITER,
    Key,
    State,
    environment_of,
    project_of,
)
from access_model_names import name_of
from access_model_reads import Credential, Reader, flat_name
from basics import TIMEOUT_S, check, equal
from import_reports import has_finished
from old_server import OldServer
from plain_clouds import ACCESS_KEY, ADDRESS, aws
from signer import public_key, sign
from wire import CA_CERT, NODES, TOKEN, environment

PASSWORD = {"password": "long enough to pass"}
JWT_ROLE = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "staff"}
RAFT = "sys/storage/raft"
BRIEF_S = 2
PROJECT_SECRETS = [secret for secret in SECRETS if "/" in secret]


class Refused(Exception):
    pass


def jwt(**claims: object) -> str:
    return sign({"iat": int(time.time()), "exp": int(time.time()) + 86_400, **claims})


def rules(*secrets: str) -> str:
    return "".join(f'path "secret/data/{name}" {{ capabilities = ["read"] }}\n' for name in secrets or ["nothing"])


def role_group(project: str, role: str) -> str:
    return f"identity/group/name/project.{project}.{role}"


def deny_rule(path: str, form: str) -> str:
    if form == "statement":
        statement = {"Effect": "Deny", "Action": "secretsmanager:*", "Resource": f"arn:aws:secretsmanager:*:*:secret:{path}-??????"}
        return json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    patterns = {"secret": f"data/{path}", "folder": f"data/{environment_of(path)}/*", "wildcard": f"+/{environment_of(path)}/*"}
    return f'path "secret/{patterns[form]}" {{ capabilities = ["deny"] }}'


class Cluster:
    def __init__(self) -> None:
        self.pool = urllib3.PoolManager(ca_certs=CA_CERT, timeout=TIMEOUT_S, retries=False)
        self.credentials = {ROOT: Credential(TOKEN, ACCESS_KEY)}
        self.logins: dict[str, tuple[str, dict[str, str]]] = {}
        self.entities: dict[str, str] = {}
        self.accessors: dict[str, str] = {}
        # The holder of each entity that has logged in.
        self.holders: dict[str, str] = {}
        # The project and the ID of each request.
        self.requests: dict[str, tuple[str, str]] = {}
        self.backups: dict[int, tuple[bytes, dict[str, int]]] = {}
        # The model's state, which says what the projects, environments and keys are called.
        self.now = State()
        # What the present step has warned of.
        self.warnings: list[str] = []
        self.old = OldServer("openbao")
        self._move_in()
        self._add_logins()
        for secret in SECRETS:
            if secret not in IMPORTED:
                self.write(ROOT, "direct", secret, f"old-{secret}", "")
        self.attach_flat_names()
        for project in PROJECTS:
            self.post(f"sys/projects/{project}", mode="adopt")
        self.post(f"sys/teams/{TEAM}")
        self.post(AUDITORS, policies=["payers"])
        text = self.get("sys/policies/acl/default")["policy"] + rules(*map(flat_name, PROJECT_SECRETS))
        text += 'path "sys/access-keys" { capabilities = ["update", "sudo"] }\npath "sys/events/subscribe/*" { capabilities = ["read"] }'
        self.post("sys/policies/acl/default", policy=text)
        self.post("sys/audit/file", type="file", options={"file_path": "audit.jsonl", "sync": "false", "rotate_bytes": "500000", "rotate_max_files": "20"})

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
            self.entities[name] = self.post("identity/entity", name=name, policies=[f"bar-{name}"])["data"]["id"]
            accessor = mounts["userpass/" if name in STAFF else "jwt/"]["accessor"]
            self.post("identity/entity-alias", name=name, canonical_id=self.entities[name], mount_accessor=accessor)
        for name in STAFF:
            self.post(f"auth/userpass/users/{name}", **PASSWORD)
            self.logins[name] = f"auth/userpass/login/{name}", PASSWORD

    def send(self, method: str, path: str, actor: str = ROOT, body: bytes | None = None) -> Any:
        headers = {"X-Vault-Token": self.credentials[actor].token} if actor else {}
        # Commands ask for all warnings. A plain write of a secret must warn by itself.
        if not path.startswith("secret/data/"):
            headers["X-Conclave-Warnings"] = "all"
        response = self.pool.request(method, f"{ADDRESS}/v1/{path}", body=body, headers=headers)
        # The model's people mean the harm that they do. The refusal counts as the warning that it needs.
        if response.headers.get("X-Conclave-Error") in ("locks_out_services", "force_required"):
            self.warnings += json.loads(response.data)["errors"]
            response = self.pool.request(method, f"{ADDRESS}/v1/{path}", body=body, headers=headers | {"X-Conclave-Force": "true"})
        if response.status >= 300:
            said = f"{method} {path}: {response.status} {response.data.decode()}"
            check(response.status in (400, 403, 404, 409), said)
            raise Refused(said)
        if not response.data.startswith(b"{"):
            return response.data
        found = json.loads(response.data)
        self.warnings += [*(found.get("warnings") or []), *(found.get("data") or {}).get("warnings", [])]
        return found

    def get(self, path: str) -> Any:
        return self.send("GET", path)["data"]

    def post(self, path: str, actor: str = ROOT, /, **fields: object) -> Any:
        return self.send("POST", path, actor, json.dumps(fields).encode())

    def command(self, *words: str, stdin: str = "") -> str:
        done = subprocess.run([os.environ["CONCLAVE"], *words], env=environment(NODES[0]) | {"CONCLAVE_FROM_TOKEN": self.old.token},
                              input=stdin, capture_output=True, text=True, timeout=120, check=False)
        if not has_finished(done):
            raise Refused(done.stdout + done.stderr)
        self.warnings += done.stderr.splitlines()
        return done.stdout + done.stderr

    def start(self, service: str) -> list[str]:
        """Starts a service with nothing but its credential, and returns its environment variables."""
        _, proof = self.logins[service]
        with tempfile.NamedTemporaryFile("w") as file:
            if "jwt" in proof:
                print(proof["jwt"], file=file, flush=True)
                login = {"CONCLAVE_ROLE": proof["role"], "CONCLAVE_JWT_FILE": file.name}
            else:
                login = {"CONCLAVE_ROLE_ID": proof["role_id"], "CONCLAVE_SECRET_ID": proof["secret_id"]}
            done = subprocess.run([os.environ["CONCLAVE"], "run", "--", "env", "-0"], env=environment(NODES[0], token="") | login,
                                  stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120, check=False)
        if done.returncode:
            raise Refused(done.stderr)
        return done.stdout.split("\0")

    def log_in(self, holder: str) -> str | None:
        """The name of a new token, which has an access key."""
        path, proof = self.logins[holder]
        try:
            auth = self.post(path, "", **proof)["auth"]
        except Refused:
            return None
        name = f"{holder}#{1 + sum(one.startswith(f'{holder}#') for one in self.credentials)}"
        token = auth["client_token"]
        self.accessors[name] = auth["accessor"]
        self.holders[auth["entity_id"]] = holder
        self.credentials[name] = Credential(token, ("", ""))
        key = self.post("sys/access-keys", name, use_own_token=True)["data"]
        self.credentials[name] = Credential(token, (key["access_key_id"], key["secret_access_key"]))
        return name

    def present(self, path: str) -> str:
        return self.now.names.present(path)

    def usual(self, path: str) -> str:
        """Most steps use the first names, which must keep working until they are released."""
        return self.now.names.usual(path)

    def project_path(self, place: str) -> str:
        return f"sys/projects/{self.usual(project_of(place))}"

    def short_name(self, place: str) -> str:
        return name_of(place, self.usual(place))

    def below(self, place: str, route: str) -> str:
        return f"{self.project_path(place)}/{route}/{self.short_name(place)}"

    def request_path(self, name: str) -> str:
        project, identifier = self.requests[name]
        return f"{self.project_path(project)}/requests/{identifier}"

    def raw_text(self, secret: str, actor: str = ROOT) -> str | None:
        try:
            [text] = self.send("GET", f"secret/data/{self.usual(secret)}?raw=true", actor)["data"]["data"].values()
        except Refused:
            return None
        return text

    def _reference(self, target: str) -> str:
        return f"${{secret/{self.usual(target)}#{self.now.key_of(target)}}}"

    def _detach_flat_names(self) -> None:
        """The flat names are not in the model, so their references must not stand in the way of a step."""
        for secret in PROJECT_SECRETS:
            self.write(ROOT, "direct", flat_name(secret), "detached", "")
            self.send("DELETE", f"secret/data/{flat_name(secret)}")
        self.warnings.clear()

    def attach_flat_names(self) -> None:
        """A reference is refused while nobody can read its target. The flat name is then unreadable too, as it should be."""
        for secret in PROJECT_SECRETS:
            if self.raw_text(flat_name(secret)) != self._reference(secret):
                with suppress(Refused):
                    self.write(ROOT, "direct", flat_name(secret), "", secret)

    # Grants and settings

    def set_role(self, actor: str, project: str, name: str, role: str) -> object:
        if name == GROUP:
            return self.post(f"{self.project_path(project)}/groups", actor, mount="jwt", name=name, role=role)
        path = f"{self.project_path(project)}/{'teams' if name == TEAM else 'members'}/{name}"
        return self.send("DELETE", path, actor) if role == "none" else self.post(path, actor, role=role)

    def add_service(self, actor: str, place: str, name: str) -> None:
        path = f"{self.below(place, 'services')}/{name}"
        if name.startswith("pod"):
            made = self.post(path, actor, method="kubernetes", namespace="shop")["data"]
            account = {"kubernetes.io": {"namespace": "shop", "serviceaccount": {"name": name, "uid": name}}}
            proof = {"role": made["role"], "jwt": jwt(iss="pods", sub=f"system:serviceaccount:shop:{name}", aud=made["role"], **account)}
        else:
            made = self.post(path, actor, write=name.startswith(WRITER))["data"]
            proof = {"role_id": made["role_id"], "secret_id": made["secret_id"]}
        self.logins[name] = made["login_path"], proof

    def remove_service(self, actor: str, place: str, name: str) -> object:
        return self.send("DELETE", f"{self.below(place, 'services')}/{name}", actor)

    def rotate(self, actor: str, place: str, name: str, _number: int) -> None:
        """Root adds the secret, so that it does not end with a leaver."""
        path = f"{self.below(place, 'services')}/{name}"
        earlier = self.send("GET", f"{path}/credentials", actor)["data"]["credentials"]
        made = self.post(f"{path}/secret", keep_old=True)["data"]
        for one in earlier:
            self.post(f"{path}/credentials/{one['id']}/retire", actor, force=True)
        equal(self.log_in(name), None, "a login with the retired secret")
        self.logins[name][1]["secret_id"] = made["secret_id"]

    def set_team(self, actor: str, is_in: bool) -> object:
        return self.post(f"sys/teams/{TEAM}", actor, **{"add" if is_in else "remove": [IN_TEAM]})

    def rename(self, actor: str, place: str) -> object:
        environment_name = {"environment": self.short_name(place)} if "/" in place else {}
        return self.post(f"{self.project_path(place)}/rename", actor, to=self.now.names.other(place), **environment_name)

    def release(self, actor: str, place: str) -> object:
        self._detach_flat_names()
        return self.post(f"{self.project_path(place)}/release-name", actor, name=self.now.names.other(place), environment="/" in place)

    def bar(self, person: str, path: str, form: str) -> object:
        return self.post(f"sys/policies/acl/bar-{person}", policy=deny_rule(path, form))

    def unbar(self, person: str) -> object:
        return self.post(f"sys/policies/acl/bar-{person}", policy=rules())

    def add_preview(self, actor: str, parent: str) -> object:
        return self.post("sys/previews", actor, project=self.usual(project_of(parent)), name="pr", **{"from": self.short_name(parent)})

    def remove_preview(self, actor: str, project: str) -> object:
        return self.post("sys/previews/remove", actor, project=self.usual(project), name="pr")

    def extend_preview(self, actor: str, project: str, ttl_s: int) -> object:
        return self.post("sys/previews", actor, project=self.usual(project), name="pr", ttl=ttl_s, extend_only=True, shorten=True)

    def expire_preview(self, actor: str, project: str) -> None:
        self.extend_preview(actor, project, 1)
        time.sleep(1.5)

    def _change_share(self, actor: str, how: str, name: str, place: str, route: str, **fields: object) -> None:
        made = self.post(route, actor, **fields, **({} if how == "direct" else {"reason": "a test", "emergency": how == "emergency"}))
        if how == "propose":
            check("id" in made["data"], "the share has changed without a request")
            self.requests[name] = project_of(place), made["data"]["id"]

    def share(self, actor: str, how: str, name: str, place: str, shared: str) -> None:
        secret = shared.removesuffix(KEY)
        path = f"secret/{self.usual(secret)}" + f"#{self.now.key_of(secret)}" * shared.endswith(KEY)
        self._change_share(actor, how, name, place, self.below(place, "shared"), path=path)

    def unshare(self, actor: str, how: str, name: str, place: str, shared: str, project: str) -> None:
        key_name = self.now.shared_as[Key("share", place, shared)]
        path = f"secret/{self.present(shared.removesuffix(KEY))}" + f"#{key_name}" * shared.endswith(KEY)
        if project == project_of(place):
            self._change_share(actor, how, name, place, self.below(place, "shared"), path=path, remove=True)
        else:
            self._change_share(actor, how, name, place, f"{self.project_path(project)}/unshare", path=path, environment=self.present(place))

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

    def _change(self, actor: str, how: str, secret: str, source: str = "", **change: object) -> Any:
        fields: dict[str, object] = {} if how == "direct" else {how: True, "reason": "a test"}
        if source:
            fields |= {"from": source, "missing_only": False}
        return self.post(f"{self.project_path(secret)}/changes", actor, environment=self.short_name(environment_of(secret)),
                           changes=[{"secret": "app", **change}], **fields)

    def write(self, actor: str, how: str, secret: str, text: str, target: str) -> None:
        data = {self.now.key_of(secret): text + self._reference(target) if target else text}
        if how == "direct":
            self.post(f"secret/data/{self.usual(secret)}", actor, data=data, options={"references": bool(target)})
        else:
            made = self._change(actor, how, secret, action="put", set=data, references=bool(target))
            self.requests[text] = project_of(secret), made["data"]["request"]["id"]

    def promote(self, actor: str, _preview: str, secret: str, _number: int) -> object:
        return self._change(actor, "direct", secret, source="pr", action="promote")

    def rename_key(self, actor: str, secret: str, to: str, _number: int) -> object:
        self._detach_flat_names()
        return self._change(actor, "direct", secret, action="rename", key=self.now.key_of(secret), to=to)

    def destroy(self, actor: str, how: str, secret: str) -> object:
        version = self.get(f"secret/metadata/{self.usual(secret)}")["current_version"]
        if how == "direct":
            return self.post(f"secret/destroy/{self.present(secret)}", actor, versions=[version])
        return self._change(actor, how, secret, action="destroy", version=version)

    def ask(self, actor: str, place: str, name: str, emergency: bool, ttl_s: int = 86_400) -> None:
        made = self.post(f"{self.project_path(place)}/requests", actor, environment=self.short_name(place), reason="a test", emergency=emergency, ttl=ttl_s)
        self.requests[name] = project_of(place), made["data"]["id"]

    def approve(self, actor: str, name: str) -> object:
        return self.post(f"{self.request_path(name)}/approve", actor)

    def cancel(self, name: str) -> object:
        return self.post(f"{self.request_path(name)}/cancel")

    def outlast(self, actor: str, place: str, approver: str) -> None:
        credential = self.credentials[actor]
        path = self.usual(f"{place}/app")
        reader = Reader(credential.token, from_memory=True)
        self.ask(actor, place, "brief", False, BRIEF_S)
        try:
            self.approve(approver, "brief")
            # These only fill the cache: on a busy machine they may come too late.
            for way in reader.listeners:
                reader.read(way, credential, path)
            time.sleep(BRIEF_S + 0.5)
            for way in reader.listeners:
                equal(reader.read(way, credential, path), None, f"the agent's {way} after the end of the access")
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

    def _object(self, path: str) -> str:
        """Returns an object's path with a name that works."""
        return self.project_path(path.rpartition("/")[2]) if path.startswith("sys/projects/") else path

    def _versions(self, path: str) -> list[int]:
        return [one["version"] for one in self.get(f"sys/history/versions/{self._object(path)}")["versions"]]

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
            return self.post(f"sys/history/rollback/{self._object(path)}", version=versions[path])
        return self.send("POST", f"{RAFT}/snapshot-part/{self._object(path)}", body=backup)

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
