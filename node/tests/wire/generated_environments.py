"""Generates projects with references, shares and a preview, changes them by a seed, and knows what each environment's readers must get.

The model here shares nothing with the server: it is a table of secrets, and one function that follows references.
"""

import copy
import random
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from basics import check

Call = Callable[..., tuple[int, Any]]
Secrets = dict[str, dict[str, str]]

REFERENCE = re.compile(r"\$\{([^#}]*)#([^}]*)\}")
PERMANENT = ("dev", "staging", "prod")
PREVIEW = "pr-1"
# Longer chains would meet the server's limit.
DEPTH_MAX = 4


@dataclass
class Step:
    description: str
    changed: set[str]


def environment_of(path: str) -> str:
    return "/".join(path.split("/")[1:3])


class World:
    """`call(method, path, body)` sends a request as an administrator, and returns its status and its JSON."""

    def __init__(self, call: Call, seed: int, prefix: str = "gen") -> None:
        self.call = call
        self.random = random.Random(seed)
        self.shop, self.common = f"{prefix}-shop", f"{prefix}-common"
        self.environments = [f"{project}/{name}" for project in (self.shop, self.common) for name in PERMANENT]
        # The fields of each secret as they are written, by the path that `kv get` takes.
        self.secrets: Secrets = {}
        # The secret that each secret of the preview inherits from.
        self.parents: dict[str, str] = {}
        self.counter = 0

    def build(self) -> None:
        for project in (self.common, self.shop):
            self.send(f"sys/projects/{project}", {})
        for name in PERMANENT:
            base, mail = (f"secret/{self.common}/{name}/{secret}" for secret in ("app", "mail/smtp"))
            app, payments = (f"secret/{self.shop}/{name}/{secret}" for secret in ("app", "payments"))
            self.write(base, {"HOST": self.text(), "PRIVATE": self.text()})
            self.write(mail, {"MAIL_USER": self.text(), "MAIL": f"${{#MAIL_USER}} at ${{{base}#HOST}}"})
            for shared in (mail, f"{base}#HOST"):
                self.share(f"{self.shop}/{name}", shared)
            self.write(payments, {"PAY_KEY": self.text(), "RECEIPTS": f"${{{mail}#MAIL}}"})
            self.write(app, {"MODE": name, "PORT": self.text(), "URL": f"${{{base}#HOST}}/${{#PORT}}", "BILLING": f"${{{payments}#RECEIPTS}}"})

        self.send("sys/previews", {"project": self.shop, "name": PREVIEW, "from": "dev"})
        self.environments.append(f"{self.shop}/{PREVIEW}")
        for parent in self.paths(f"{self.shop}/dev"):
            heir = parent.replace("/dev/", f"/{PREVIEW}/")
            self.secrets[heir] = {}
            self.parents[heir] = parent

    def expected(self, environment: str) -> dict[str, str]:
        return {key: self.value(path, key) for path in self.paths(environment) for key in self.fields(path)}

    def step(self) -> Step:
        """Makes one change in one request, which can be repeated."""
        before = {environment: self.expected(environment) for environment in self.environments}
        saved = copy.deepcopy(self.secrets)
        kinds = [self.new_value] * 4 + [self.new_reference] * 2
        kinds += [self.new_key, self.new_secret, self.removed_key, self.same_value, self.flattened_reference, self.label, self.idle_share]
        try:
            description = None
            while description is None:
                description = self.random.choice(kinds)(self.random.choice(sorted(self.secrets)))
        except BaseException:
            self.secrets = saved
            raise
        return Step(description, {environment for environment, keys in before.items() if self.expected(environment) != keys})

    # The model.

    def paths(self, environment: str) -> list[str]:
        return sorted(path for path in self.secrets if environment_of(path) == environment)

    def fields(self, path: str) -> dict[str, str]:
        """Returns the fields as they are written, with the inherited ones."""
        return (self.secrets[self.parents[path]] if path in self.parents else {}) | self.secrets[path]

    def value(self, path: str, key: str) -> str:
        # An inherited `${#KEY}` means the key of the secret that inherits it.
        return REFERENCE.sub(lambda found: self.value(found[1] or path, found[2]), self.fields(path)[key])

    def needs(self, path: str, key: str) -> list[tuple[str, str]]:
        return [(target or path, name) for target, name in REFERENCE.findall(self.fields(path)[key])]

    def depth(self, path: str, key: str) -> int:
        return max((1 + self.depth(*needed) for needed in self.needs(path, key)), default=0)

    def is_needed(self, key: str) -> bool:
        """Whether a reference anywhere names a key of this name."""
        return any(name == key for path in self.secrets for own in self.fields(path) for _, name in self.needs(path, own))

    def targets_for(self, path: str) -> list[tuple[str, str]]:
        """Returns the keys that the secret may refer to: those of its environment, and the shared host."""
        environment = environment_of(path)
        own = [(target, key) for target in self.paths(environment) for key in self.fields(target) if self.depth(target, key) < DEPTH_MAX]
        project, name = environment.split("/")
        return own + ([(f"secret/{self.common}/{name}/app", "HOST")] if project == self.shop and name != PREVIEW else [])

    def is_shared(self, path: str) -> bool:
        """A shared secret gets no new references, because their targets might not be shared."""
        return path.endswith("/mail/smtp") and self.common in path

    # The changes. Each returns its description, or `None` if it does not fit the secret.

    def new_value(self, path: str) -> str | None:
        return self.set(path, self.random.choice(sorted(self.fields(path))), self.text(), "a new value")

    def new_key(self, path: str) -> str | None:
        return self.set(path, self.name(), self.text(), "a new key")

    def new_secret(self, path: str) -> str | None:
        path = f"secret/{environment_of(path)}/{self.name().lower()}"
        self.write(path, {self.name(): self.text()})
        return f"a new secret {path}"

    def new_reference(self, path: str) -> str | None:
        if self.is_shared(path):
            return None
        target, key = self.random.choice(self.targets_for(path))
        return self.set(path, self.name(), f"<${{{'' if target == path else target}#{key}}}>", "a new reference")

    def removed_key(self, path: str) -> str | None:
        unused = [key for key in sorted(self.secrets[path]) if key.startswith("KEY") and not self.is_needed(key)]
        if not unused or len(self.secrets[path]) == 1 or path in self.parents:
            return None
        key = self.random.choice(unused)
        self.write(path, {name: text for name, text in self.secrets[path].items() if name != key})
        return f"{key} is removed from {path}"

    def same_value(self, path: str) -> str | None:
        self.write(path, self.secrets[path])
        return f"{path} is written again"

    def flattened_reference(self, path: str) -> str | None:
        """Flattens a reference: the text changes, and the value stays."""
        keys = [key for key in sorted(self.secrets[path]) if self.needs(path, key) and key.startswith("KEY")]
        if not keys:
            return None
        key = self.random.choice(keys)
        return self.set(path, key, self.value(path, key), "a reference is replaced by its value")

    def label(self, path: str) -> str | None:
        self.send(path.replace("/", "/metadata/", 1), {"custom_metadata": {"owner": self.text()}})
        return f"a label of {path}"

    def idle_share(self, path: str) -> str | None:
        project, name = environment_of(path).split("/")
        if project != self.common or self.is_shared(path) or path.endswith("/app"):
            return None
        self.share(f"{self.shop}/{name}", path)
        return f"{path} is shared"

    # Requests.

    def set(self, path: str, key: str, text: str, what: str) -> str:
        self.write(path, self.secrets[path] | {key: text})
        return f"{what}: {key} of {path}"

    def write(self, path: str, fields: dict[str, str]) -> None:
        inheritance = {"*": f"${{{self.parents[path]}#*}}"} if path in self.parents else {}
        project, name, secret = path.split("/", 3)[1:]
        removes = path in self.secrets and not self.secrets[path].keys() <= fields.keys()
        if removes:
            # Only a change by key may take a key from services.
            edit = {"secret": secret, "action": "patch", "remove": sorted(self.secrets[path].keys() - fields.keys())}
            self.send(f"sys/projects/{project}/changes", {"environment": name, "changes": [edit]})
        else:
            self.send(path.replace("/", "/data/", 1), {"data": inheritance | fields, "options": {"references": True}})
        self.secrets[path] = dict(fields)

    def share(self, environment: str, path: str) -> None:
        project, name = environment.split("/")
        self.send(f"sys/projects/{project}/shared/{name}", {"path": path})

    def send(self, path: str, body: dict[str, Any]) -> None:
        status, answer = self.call("POST", path, body)
        check(status < 300, f"{path}: {status} {answer}")

    def name(self) -> str:
        self.counter += 1
        return f"KEY{self.counter}"

    def text(self) -> str:
        return f"v{self.random.getrandbits(40):x}"
