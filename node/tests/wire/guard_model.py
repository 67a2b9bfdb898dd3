"""Random changes through all four APIs and the command line, none of them forced. It needs its own cluster.

After an accepted change, every service still logs in and reads every secret that it read before, with all keys that nobody has
removed on purpose, and with no value emptied. A refused change has changed nothing. The script knows no rule of the guard: it only
knows which keys each change names for removal.

Usage: guard_model.py [--seed N] [--steps N]
"""

import argparse
import json
import os
import random
import subprocess
import uuid
from collections import Counter
from dataclasses import dataclass

import plain_clouds
from basics import check, equal
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from team_calls import log_in, read, run, send
from wire import NODES, TOKEN, environment, keep_connections, request

ADDRESS = NODES[0]["api_addr"]
SERVED = ["shop/prod/app", "shop/prod/jobs", "pay/prod/app"]
# The names of Google and Azure have no slashes, so these APIs reach services through references.
SHARED = "smtp"
SECRETS = [*SERVED, SHARED, "shop/dev/app"]
KEYS = ["A", "B", "C", "D", "E"]
FORCE = {"X-Conclave-Force": "true"}


@dataclass
class Outcome:
    is_accepted: bool
    said: str
    is_harm: bool = False


def by_http(method, path, body=None, token=TOKEN, headers=None):
    answer = request(ADDRESS, method, path, body, token=token, headers=headers)
    said = f"{method} {path} {body}: {answer.status} {answer.body!r}"
    # Every SDK would retry 429 and 5xx, and Azure's and Google's also some conflicts.
    check(answer.status in (200, 202, 204, 400, 403, 404), said)
    return Outcome(answer.status < 300, said, b"would do harm" in answer.body)


def by_vault(method, path, body=None):
    return by_http(method, f"/v1/{path}", body, headers={"Content-Type": "application/merge-patch+json"} if method == "PATCH" else None)


def by_aws(action, **members):
    headers = {"X-Amz-Target": f"secretsmanager.{action}", "Content-Type": "application/x-amz-json-1.1", "X-Nonce": uuid.uuid4().hex}
    signed = AWSRequest("POST", f"{ADDRESS}/", headers, json.dumps(members))
    SigV4Auth(Credentials(*plain_clouds.ACCESS_KEY), "secretsmanager", plain_clouds.REGION).add_auth(signed)
    return by_http("POST", "/", json.dumps(members), token=None, headers=dict(signed.headers))


def by_bearer(method, path, body=None):
    return by_http(method, path, body, token=None, headers={"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"})


def by_command(*words):
    done = subprocess.run([os.environ["CONCLAVE"], *words], env=environment(NODES[0]), stdin=subprocess.DEVNULL, capture_output=True, text=True,
                          timeout=60, check=False)
    return Outcome(done.returncode == 0, f"conclave {' '.join(words)}: {done.returncode} {done.stderr}", "so nothing is changed" in done.stderr)


class Changes:
    """Each method makes one change, and returns its outcome with the keys that it removes on purpose, as (secret, key)."""

    def __init__(self, seed):
        self.random = random.Random(seed)

    def fields(self, secret):
        """What a program writes back: mostly what it has read, and sometimes less."""
        present = read(secret)
        fields = dict(present) if isinstance(present, dict) and self.random.random() < 0.7 else {}
        if fields and self.random.random() < 0.4:
            del fields[self.random.choice(sorted(fields))]
        return fields | {self.random.choice(KEYS): self.value()}

    def value(self):
        return self.random.choice(["", "a\0b", *[f"v{self.random.randrange(10**6)}"] * 12])

    def pairs(self, fields):
        return [f"{key}={value.replace(chr(0), '')}" for key, value in fields.items()]

    def place(self):
        secret = self.random.choice([one for one in SECRETS if one != SHARED])
        project, name, leaf = secret.split("/")
        return secret, [f"-project={project}", f"-env={name}", f"-secret={leaf}"]

    def version(self, secret):
        answer = request(ADDRESS, "GET", f"/v1/secret/metadata/{secret}")
        newest = answer.json["data"]["current_version"] if answer.status == 200 else 1
        return max(1, newest - self.random.choice([0, 0, 1, 3]))

    def vault_write(self):
        secret = self.random.choice(SECRETS)
        return by_vault("POST", f"secret/data/{secret}", {"data": self.fields(secret)}), []

    def vault_patch(self):
        secret, key = self.random.choice(SECRETS), self.random.choice(KEYS)
        value = self.random.choice([None, self.value(), self.value()])
        return by_vault("PATCH", f"secret/data/{secret}", {"data": {key: value}}), [(secret, key)] if value is None else []

    def vault_reference(self):
        secret, target = self.random.choice(SERVED), self.random.choice([SHARED, *SERVED])
        body = {"data": {self.random.choice(KEYS): f"${{secret/{target}#{self.random.choice(KEYS)}}}"}, "options": {"references": True}}
        return by_vault("PATCH", f"secret/data/{secret}", body), []

    def vault_delete(self):
        secret = self.random.choice(SECRETS)
        return self.random.choice([
            lambda: by_vault("DELETE", f"secret/data/{secret}"),
            lambda: by_vault("DELETE", f"secret/metadata/{secret}"),
            lambda: by_vault("POST", f"secret/delete/{secret}", {"versions": [self.version(secret)]}),
        ])(), []

    def vault_settings(self):
        path = self.random.choice(["secret/config", *(f"secret/metadata/{secret}" for secret in [*SERVED, SHARED])])
        return by_vault("POST", path, {"delete_version_after": "1s"}), []

    def vault_outside(self):
        role, policy = "auth/approle/role/project.shop.prod.web", "sys/policies/acl/project.shop.prod.read"
        return by_vault(*self.random.choice([
            ("DELETE", role),
            ("POST", role, {"token_policies": "default"}),
            ("POST", role, {"token_ttl": self.random.randrange(3600, 7200)}),
            ("POST", f"{role}/role-id", {"role_id": uuid.uuid4().hex}),
            ("DELETE", policy),
            ("PUT", policy, {"policy": 'path "secret/data/shop/prod/*" { capabilities = ["list"] }'}),
            ("DELETE", "sys/auth/approle"),
            ("DELETE", "sys/mounts/secret"),
            ("POST", "sys/remount", {"from": "auth/approle", "to": "auth/apps"}),
            ("POST", "sys/remount", {"from": "secret", "to": "moved"}),
        ])), []

    def aws(self):
        secret = self.random.choice(SECRETS)
        text = self.random.choice(["plain", *[json.dumps(self.fields(secret))] * 4])
        return self.random.choice([
            *[lambda: by_aws("PutSecretValue", SecretId=secret, SecretString=text, ClientRequestToken=str(uuid.uuid4()))] * 3,
            lambda: by_aws("UpdateSecret", SecretId=secret, SecretString=text, ClientRequestToken=str(uuid.uuid4())),
            lambda: by_aws("DeleteSecret", SecretId=secret),
            lambda: by_aws("DeleteSecret", SecretId=secret, ForceDeleteWithoutRecovery=True),
        ])(), []

    def google(self):
        name = f"/v1/projects/secret/secrets/{SHARED}"
        payload = {"payload": {"data": plain_clouds.encoded(json.dumps(self.fields(SHARED)).encode())}}
        return by_bearer(*self.random.choice([
            *[("POST", f"{name}:addVersion", payload)] * 3,
            ("POST", f"{name}/versions/{self.version(SHARED)}:disable", {}),
            ("PATCH", f"{name}?updateMask=ttl", {"ttl": "3600s"}),
            ("DELETE", name),
        ])), []

    def azure(self):
        path = f"/secrets/{SHARED}?api-version=7.4"
        return by_bearer(*self.random.choice([*[("PUT", path, {"value": json.dumps(self.fields(SHARED))})] * 3, ("DELETE", path)])), []

    def command_keys(self):
        (secret, flags), key = self.place(), self.random.choice(KEYS)
        return self.random.choice([
            *[lambda: (by_command("set", *flags, *self.pairs({key: self.value()})), [])] * 3,
            lambda: (by_command("unset", *flags, key), [(secret, key)]),
            lambda: (by_command("key", "rename", *flags, key, self.random.choice(KEYS)), [(secret, key)]),
        ])()

    def command_kv(self):
        secret, other = self.random.sample(SECRETS, 2)
        return by_command("kv", *self.random.choice([
            ["put", f"secret/{secret}", *self.pairs(self.fields(secret))],
            ["rollback", f"-version={self.version(secret)}", f"secret/{secret}"],
            ["delete", f"secret/{secret}"],
            ["delete", "-recursive", "-yes", f"secret/{secret.rpartition('/')[0] or 'shop'}/"],
            ["mv", f"secret/{secret}", f"secret/shop/prod/moved{self.random.randrange(10**6)}"],
            ["cp", "-overwrite", f"secret/{other}", f"secret/{secret}"],
        ])), []

    def command_project(self):
        return by_command("project", *self.random.choice([
            ["promote", "-yes", "shop/dev", "prod"],
            ["share", "-remove", "shop/prod", f"secret/{SHARED}"],
            ["share", "-remove", "shop/prod", "secret/pay/prod/app"],
        ])), []

    KINDS = (vault_write, vault_write, vault_patch, vault_reference, vault_reference, vault_delete, vault_settings, vault_outside, aws, aws, google,
             azure, command_keys, command_keys, command_kv, command_kv, command_project)


def what_services_get(services):
    """Each served secret as its service reads it after a new login, or the status of the refusal."""
    tokens = {project: log_in(service) for project, service in services.items()}
    return {secret: read(secret, tokens[secret.split("/")[0]]) for secret in SERVED}


def check_no_harm(before, after, removed, said):
    for secret, old in before.items():
        new = after[secret]
        check(isinstance(new, dict), f"the service cannot read {secret} ({new}) after {said}")
        lost = {key for key in old if key not in new and (secret, key) not in removed}
        check(not lost, f"the service has lost {lost} of {secret} after {said}")
        spoilt = {key for key in old if key in new and old[key] != new[key] and (new[key] == "" or "\0" in new[key])}
        check(not spoilt, f"the service gets no value for {spoilt} of {secret} after {said}")


def check_nothing_expires(said):
    equal(send("GET", "secret/config")["data"]["delete_version_after"], "0s", f"the mount after {said}")
    for secret in SERVED:
        equal(send("GET", f"secret/metadata/{secret}")["data"]["delete_version_after"], "0s", f"{secret} after {said}")


def prepare(changes):
    """Gives the secrets their shares and some keys. It changes nothing that is in order."""
    run("project share shop/prod secret/pay/prod/app")
    for project in ("shop", "pay"):
        run(f"project share {project}/prod secret/{SHARED}")
    send("POST", f"secret/metadata/{SHARED}", {"delete_version_after": 0})
    for secret in (SHARED, "shop/dev/app"):
        if not isinstance(read(secret), dict):
            request(ADDRESS, "DELETE", f"/v1/secret/metadata/{secret}", headers=FORCE)
            run(f"kv put secret/{secret} " + " ".join(f"{key}=v{changes.random.randrange(10**6)}" for key in KEYS))


def main(seed, steps):
    keep_connections()
    changes, services, counts = Changes(seed), {}, Counter()
    for project in ("shop", "pay"):
        run(f"project create {project}")
        services[project] = run(f"project service add {project}/prod web")
    for secret in SERVED:
        run(f"kv put secret/{secret} A=1 B=2 C=3")
    prepare(changes)
    run(f"set -project=shop -env=prod -references 'E=${{secret/{SHARED}#E}}'")

    before = what_services_get(services)
    for step in range(steps):
        kind = changes.random.choice(Changes.KINDS)
        outcome, removed = kind(changes)
        said = f"step {step} of seed {seed}: {outcome.said}"
        after = what_services_get(services)
        if outcome.is_accepted:
            check_no_harm(before, after, removed, said)
            check_nothing_expires(said)
        else:
            equal(after, before, f"what services get after the refused {said}")
        counts[kind.__name__, "accepted" if outcome.is_accepted else "harm" if outcome.is_harm else "invalid"] += 1
        before = after
        if step % 25 == 24:
            prepare(changes)

    print(dict(sorted(counts.items())))
    # A guard that refuses everything would pass the checks above.
    for outcome in ("accepted", "harm"):
        check(sum(count for (_, one), count in counts.items() if one == outcome) > steps / 6, f"too few changes are {outcome}: {counts}")


parser = argparse.ArgumentParser()
parser.add_argument("--seed", type=int, default=1)
parser.add_argument("--steps", type=int, default=300)
main(**vars(parser.parse_args()))
