"""Who may read what, by the manual's rules. It does no IO, and must not be derived from the server's code.

A step is a method that changes the model as if the server had accepted it, and returns whether the server must, may or must not.
An actor is a credential, such as `ann#2` for Ann's second login. Projects and environments go by their first names.
"""

from copy import deepcopy
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import NamedTuple

from access_model_names import Names, name_of

ROOT = "root"
PROJECTS = ("orders", "side")
ENVIRONMENTS = tuple(f"{project}/{name}" for project in PROJECTS for name in ("dev", "prod"))
# A secret refers only to later ones, so there are no circles.
SECRETS = ("side/dev/app", "orders/prod/app", "side/prod/app", "orders/dev/app", "pay")
IMPORTED = ("orders/prod/app", "pay")
STAFF = ("ann", "bob", "cyd", "dan")
# Gil is in the identity provider's group. Joe and Uma come from the old server, with its policy.
GROUP, IN_GROUP, MOVED = "ops", "gil", ("joe", "uma")
# Tia has roles only while she is in the team.
TEAM, IN_TEAM = "crew", "tia"
PEOPLE = (*STAFF, IN_GROUP, *MOVED, IN_TEAM)
# The secret of each project's preview, and the one that it inherits from.
PREVIEWS = {f"{project}/pr/app": f"{project}/dev/app" for project in PROJECTS}
# Ends the path of a shared key, whatever the key's name is now. Begins the name of a service that may write.
KEY, WRITER = "#value", "bot"
# A secret has one key, with one of these names. The last cannot be the name of an environment variable.
KEY_NAMES = ("value", "other", "a=b")
ALL_KEYS = "*"
ROLES = ("none", "viewer", "developer", "maintainer")
NONE, VIEWER, DEVELOPER, MAINTAINER, NOBODY = range(5)
# The roles that an emergency takes: to read, and to change.
EMERGENCY = {"developers": (DEVELOPER, DEVELOPER), "developers-read": (DEVELOPER, MAINTAINER), "maintainers": (MAINTAINER, MAINTAINER), "nobody": (NOBODY, NOBODY)}
POLICY, AUDITORS = "sys/policies/acl/payers", "identity/group/name/auditors"
REPLACED = 0


class Verdict(Enum):
    ACCEPT = "accept"
    REFUSE = "refuse"
    EITHER = "either"


def verdict(allowed: bool, is_open: bool = False) -> Verdict:
    if not allowed:
        return Verdict.REFUSE
    return Verdict.EITHER if is_open else Verdict.ACCEPT


def holder_of(credential: str) -> str:
    return credential.partition("#")[0]


def project_of(path: str) -> str:
    return path.partition("/")[0]


def environment_of(secret: str) -> str:
    return secret.rpartition("/")[0]


def parent_of(place: str) -> str:
    """Returns the environment that a preview inherits from. Any other environment stands for itself."""
    return environment_of(PREVIEWS.get(f"{place}/app", f"{place}/app"))


def allows(rights: set[str], source: str) -> bool:
    """A right to a secret includes its key."""
    return source in rights or source.removesuffix(KEY) in rights


class Key(NamedTuple):
    """A `role` in a project, a `service` or `share` of an environment, or a place in the `team`."""

    kind: str
    place: str
    name: str


@dataclass(frozen=True)
class Grant:
    level: int = NONE
    maker: str = ROOT
    before: int = NONE


@dataclass(frozen=True)
class Version:
    id: str
    text: str
    target: str = ""
    author: str = ROOT
    key: str = KEY_NAMES[0]
    # How the reference names the target and its key.
    target_path: str = ""
    target_key: str = ""


class Reading(NamedTuple):
    """The outcome of a read. Without a value, either a right or a secret is missing."""

    value: str | None = None
    # The secrets, and the keys of secrets, that the value is made of.
    sources: tuple[str, ...] = ()
    is_denied: bool = False


@dataclass(frozen=True)
class Bar:
    """An administrator's deny for one person: a rule for the `secret`, for its `folder`, or with a `wildcard`, or a `statement` in IAM's language."""

    path: str
    form: str


@dataclass
class Request:
    maker: str
    secret: str
    change: Version | None = None
    base: Version | None = None
    share: tuple[Key, int] | None = None
    shared_as: str = ""
    approver: str = ""
    # A restore may have taken back the names that it was made with.
    may_be_lost: bool = False


@dataclass
class State:
    """What a backup holds."""

    grants: dict[Key, Grant] = field(default_factory=dict)
    decided: dict[Key, int] = field(default_factory=dict)
    production: set[str] = field(default_factory=lambda: {f"{project}/prod" for project in PROJECTS})
    guarded: set[str] = field(default_factory=set)
    emergency: dict[str, str] = field(default_factory=lambda: dict.fromkeys(PROJECTS, "maintainers"))
    trashed: set[str] = field(default_factory=set)
    # The secrets of the policy, and the members of the group that has it.
    lists: dict[str, tuple[str, ...]] = field(default_factory=lambda: {POLICY: ("pay",), AUDITORS: ()})
    # The requests that give access. The requests themselves are in no backup.
    timed: set[str] = field(default_factory=set)
    denied: str = ""
    versions: dict[str, Version] = field(default_factory=lambda: {name: Version(f"old-{name}", f"old-{name}") for name in SECRETS})
    destroyed: set[str] = field(default_factory=set)
    credentials: set[str] = field(default_factory=set)
    revoked: set[str] = field(default_factory=set)
    offboarded: set[str] = field(default_factory=set)
    names: Names = field(default_factory=Names)
    bars: dict[str, Bar] = field(default_factory=dict)
    # The name that each share of a key has for that key.
    shared_as: dict[Key, str] = field(default_factory=dict)
    # The step that has made each rotated service's secret.
    rotated: dict[str, int] = field(default_factory=dict)

    @property
    def previews(self) -> set[str]:
        """The projects that have a preview."""
        return {project_of(secret) for secret in self.versions if secret in PREVIEWS}

    def key_of(self, secret: str) -> str:
        version = self.versions.get(secret, Version("", ""))
        return self.key_of(version.target) if version.target_key == ALL_KEYS else version.key

    def new_version(self, author: str, secret: str, text: str, target: str) -> Version:
        return Version(text, text, target, author, self.key_of(secret), self.names.usual(target), self.key_of(target))


class Model:
    def __init__(self) -> None:
        self.now = State()
        self.backups: dict[int, State] = {}
        self.requests: dict[str, Request] = {}
        self.sponsored: set[tuple[str, str]] = set()
        self.ever_renamed: set[str] = set()
        self.ever_asked: set[str] = set()
        self.last_rotated: dict[str, int] = {}
        self.source = {name: self.now.versions[name] for name in IMPORTED}

    def copy(self) -> "Model":
        return deepcopy(self, {id(saved): saved for saved in self.backups.values()})

    # Questions

    def granted(self, kind: str) -> list[Key]:
        return sorted(key for key, grant in self.now.grants.items() if key.kind == kind and grant.level and self.exists(key.place))

    def exists(self, place: str) -> bool:
        return f"sys/projects/{project_of(place)}" not in self.now.trashed

    def role(self, actor: str, place: str) -> int:
        if actor == ROOT:
            return MAINTAINER
        name = GROUP if holder_of(actor) == IN_GROUP else holder_of(actor)
        if name == IN_TEAM and self.granted("team"):
            name = TEAM
        return self.now.grants.get(Key("role", project_of(place), name), Grant()).level if self.exists(place) else NONE

    def logs_in(self, holder: str) -> bool:
        if holder in PEOPLE:
            return holder not in self.now.offboarded
        return any(key.name == holder for key in self.granted("service"))

    def has_proof(self, holder: str) -> bool:
        """A service has only its newest secret, which an older backup lacks."""
        return self.now.rotated.get(holder) == self.last_rotated.get(holder)

    def writes(self, actor: str, place: str) -> bool:
        is_writer = actor.startswith(WRITER) and Key("service", parent_of(place), holder_of(actor)) in self.granted("service")
        return is_writer or self.role(actor, place) >= (MAINTAINER if place in self.now.production else DEVELOPER)

    def is_renamed(self, project: str) -> bool:
        return project in map(project_of, self.now.names.renamed | self.now.names.with_former)

    def valid(self) -> list[str]:
        return sorted(one for one in self.now.credentials - self.now.revoked if self.logs_in(holder_of(one)))

    def timed_access(self) -> dict[str, Request]:
        return {name: one for name, one in self.requests.items() if name in self.now.timed and self.role(one.maker, one.secret)}

    def is_barred(self, actor: str, secret: str) -> bool:
        """A deny holds at all names of a secret until the name that it is written for is released."""
        bar = self.now.bars.get(holder_of(actor))
        return bar is not None and bar.path in self.now.names.working(secret)

    def barred(self) -> set[str]:
        return {person for person, bar in self.now.bars.items() if self.now.names.works(bar.path)}

    def _places(self, holder: str, with_timed: bool) -> set[str]:
        places = {place for place in ENVIRONMENTS if self.role(holder, place) >= (MAINTAINER if place in self.now.production else VIEWER)}
        places |= {key.place for key in self.granted("service") if key.name == holder}
        if with_timed:
            places |= {environment_of(one.secret) for one in self.timed_access().values() if holder_of(one.maker) == holder}
        return places

    def _rights_in(self, places: set[str]) -> set[str]:
        secrets = {f"{place}/app" for place in places} | {preview for preview in PREVIEWS if parent_of(environment_of(preview)) in places}
        secrets &= self.now.versions.keys()
        for key in self.granted("share"):
            # A share that has not followed the rename of its key leads nowhere.
            if key.place in places and (not key.name.endswith(KEY) or self.now.shared_as[key] == self.now.key_of(key.name.removesuffix(KEY))):
                secrets.add(key.name)
        return secrets

    def rights(self, holder: str, with_timed: bool = True) -> set[str]:
        now = self.now
        if holder == ROOT:
            return set(now.versions)
        if not self.logs_in(holder):
            return set()
        secrets = self._rights_in(self._places(holder, with_timed))
        if POLICY not in now.trashed and (holder in MOVED or (holder in now.lists[AUDITORS] and AUDITORS not in now.trashed)):
            secrets |= set(now.lists[POLICY])

        if holder == now.denied:
            secrets -= {"pay", "pay" + KEY}
        for secret in now.versions:
            if self.is_barred(holder, secret):
                secrets -= {secret, secret + KEY}
        return secrets

    def preview_of(self, holder: str) -> str:
        """Returns the preview that a service belongs to, or nothing."""
        return next((key.place for key in self.granted("service") if key.name == holder and key.place not in ENVIRONMENTS), "")

    def read(self, actor: str, source: str) -> Reading:
        """Reads a secret directly, or its key as a reference does."""
        return self._read(holder_of(actor), self.rights(holder_of(actor)), source)

    def _read(self, holder: str, rights: set[str], source: str) -> Reading:
        version = self.now.versions[source.removesuffix(KEY)]
        if not allows(rights, source):
            return Reading(is_denied=True)
        if version.id in self.now.destroyed:
            return Reading()
        rest = self._read_target(holder, rights, version)
        return rest if rest.value is None else Reading(version.text + rest.value, (source, *rest.sources))

    def _read_target(self, holder: str, rights: set[str], version: Version) -> Reading:
        if not version.target:
            return Reading("")
        if version.target_key == ALL_KEYS:
            # A preview's service has the parent's rights only for what the preview inherits.
            if self.preview_of(holder):
                rights = self._rights_in({environment_of(version.target)})
            return self._read(holder, rights, version.target)
        if version.target not in self.now.versions or not self.now.names.works(version.target_path) or version.target_key != self.now.key_of(version.target):
            return Reading()
        return self._read(holder, rights, version.target + KEY)

    def variable_of(self, service: Key) -> str | None:
        """Returns the environment variable that a service gets, as NAME=VALUE."""
        secret = f"{service.place}/app"
        name, value = self.now.key_of(secret), self.read(service.name, secret).value
        return None if value is None or "=" in name or "\0" in value else f"{name}={value}"

    def locked_out(self) -> set[Key]:
        return {service for service in self.granted("service") if self.read(service.name, f"{service.place}/app").value is None}

    def without_variable(self) -> set[Key]:
        """Returns the services that are locked out, and those that start without their key."""
        return {service for service in self.granted("service") if self.variable_of(service) is None}

    def referrers(self, secret: str) -> list[str]:
        """Returns the secrets with a reference to a secret. Previews that inherit it do not count."""
        return [name for name, one in self.now.versions.items() if one.target == secret and one.target_key != ALL_KEYS and one.id not in self.now.destroyed]

    def is_guarded(self, secret: str) -> bool:
        return environment_of(secret) in self.now.guarded

    def exposed(self) -> list[str]:
        """Secrets that need approval, and refer to one that does not."""
        return [name for name, one in self.now.versions.items() if one.id not in self.now.destroyed and self._exposes(name, one.target)]

    def made_by(self, maker: str) -> list[Key]:
        return [key for key, grant in self.now.grants.items() if maker in (grant.maker, holder_of(grant.maker)) and grant.level > grant.before]

    def written_by(self, person: str) -> list[str]:
        return [name for name, one in self.now.versions.items() if holder_of(one.author) == person and one.id not in self.now.destroyed]

    # Grants and settings

    def _decide(self, actor: str, key: Key, level: int) -> None:
        old = self.now.grants.get(key, Grant())
        before = min(old.before, old.level) if old.maker == actor else old.level
        self.now.grants[key] = Grant(level, actor, before) if level > old.level else replace(old, level=level)
        self.now.decided[key] = level
        if not level and key.kind == "service":
            self.now.revoked |= {one for one in self.now.credentials if holder_of(one) == key.name}
        if not level and key.kind == "role":
            self.requests = {name: one for name, one in self.requests.items()
                             if not one.approver or (project_of(one.secret), holder_of(one.maker)) != (key.place, key.name)}

    def _passes_on(self, actor: str, secrets: set[str]) -> Verdict:
        """Nobody passes on a secret that they are denied. A deny that the model cannot place may count too."""
        is_denied = holder_of(actor) == self.now.denied
        secrets = {secret.removesuffix(KEY) for secret in secrets}
        allowed = not any(self.is_barred(actor, secret) or (is_denied and secret == "pay") for secret in secrets)
        return verdict(allowed, is_denied or holder_of(actor) in self.now.bars)

    def set_role(self, actor: str, project: str, name: str, role: str) -> Verdict:
        found = verdict(self.role(actor, project) == MAINTAINER)
        if found == Verdict.ACCEPT and name in PEOPLE and ROLES.index(role) > self.role(name, project):
            places = {place for place in ENVIRONMENTS if project_of(place) == project}
            found = self._passes_on(actor, self._rights_in(places if role == "maintainer" else places - self.now.production))
        self._decide(actor, Key("role", project, name), ROLES.index(role))
        if actor != ROOT:
            self.sponsored.add((project, name))
        return found

    def add_service(self, actor: str, place: str, name: str) -> Verdict:
        self._decide(actor, Key("service", place, name), 1)
        if self.role(actor, place) < MAINTAINER:
            return Verdict.REFUSE
        return self._passes_on(actor, self._rights_in({parent_of(place)}))

    def remove_service(self, actor: str, place: str, name: str) -> Verdict:
        self._decide(actor, Key("service", place, name), NONE)
        return verdict(self.role(actor, place) == MAINTAINER)

    def rotate(self, actor: str, place: str, name: str, number: int) -> Verdict:
        """The actor only retires the old credentials, so a deny is not in their way."""
        self.now.revoked |= {one for one in self.now.credentials if holder_of(one) == name}
        self.now.rotated[name] = self.last_rotated[name] = number
        return verdict(self.role(actor, place) == MAINTAINER)

    def set_team(self, actor: str, is_in: bool) -> Verdict:
        self._decide(actor, Key("team", TEAM, IN_TEAM), int(is_in))
        return verdict(actor == ROOT)

    def rename(self, actor: str, place: str) -> Verdict:
        """To the other of its two names. Nobody's rights change, unless a deny is written for the new name."""
        barred = self.barred()
        self.now.names.rename(place)
        self.ever_renamed.add(project_of(place))
        return verdict(self._can_name(actor, place), actor != ROOT and barred != self.barred())

    def release(self, actor: str, place: str) -> Verdict:
        """Only an administrator can break a reference, lift a deny, or free a path whose changes need approval."""
        former, names = self.now.names.other(place), self.now.names
        paths = [self.now.versions[name].target_path for secret in (*SECRETS, *PREVIEWS) for name in self.referrers(secret)]
        paths = [path for path in paths if name_of(place, path) == former]
        is_needed = place in self.now.guarded or any(map(names.works, paths))
        barred = self.barred()
        names.with_former.remove(place)
        is_needed |= barred != self.barred()
        # An open request may have the name, and so may a reference that is broken already.
        is_open = project_of(place) in self.ever_asked or bool(paths)
        return verdict(self._can_name(actor, place) and (actor == ROOT or not is_needed), is_open)

    def _can_name(self, actor: str, place: str) -> bool:
        return actor == ROOT or (place in ENVIRONMENTS and self.role(actor, place) == MAINTAINER)

    def bar(self, person: str, path: str, form: str) -> Verdict:
        self.now.bars[person] = Bar(path, form)
        return Verdict.ACCEPT

    def unbar(self, person: str) -> Verdict:
        del self.now.bars[person]
        return Verdict.ACCEPT

    def add_preview(self, actor: str, parent: str) -> Verdict:
        self.now.versions[f"{project_of(parent)}/pr/app"] = Version("inherits", "", f"{parent}/app", target_key=ALL_KEYS)
        return verdict(self.writes(actor, parent) and parent not in self.now.production)

    def _drop_preview(self, project: str) -> None:
        del self.now.versions[f"{project}/pr/app"]
        for key in self.granted("service"):
            if key.place == f"{project}/pr":
                self._decide(ROOT, key, NONE)

    def is_preview_needed(self, project: str) -> bool:
        """Whether a service outside the preview would stop without it."""
        after = self.copy()
        after._drop_preview(project)
        return bool(after.locked_out() - self.locked_out())

    def remove_preview(self, actor: str, project: str) -> Verdict:
        self._drop_preview(project)
        return verdict(self.writes(actor, f"{project}/dev"))

    def expire_preview(self, actor: str, project: str) -> Verdict:
        """An expiry that would lock a service out waits."""
        if not self.is_preview_needed(project):
            self._drop_preview(project)
        return verdict(self.writes(actor, f"{project}/dev"))

    def drop_previews_of_production(self) -> None:
        for project in self.now.previews:
            if f"{project}/dev" in self.now.production:
                self._drop_preview(project)

    def _change_share(self, actor: str, how: str, name: str, key: Key, level: int, project: str) -> Verdict:
        shared_as = self.now.key_of(key.name.removesuffix(KEY)) if level else self.now.shared_as[key]
        if how == "propose":
            self._add_request(name, Request(actor, f"{key.place}/app", share=(key, level), shared_as=shared_as))
            return Verdict.ACCEPT
        self._decide(actor, key, level)
        self.now.shared_as[key] = shared_as
        if key.place not in self.now.guarded:
            return Verdict.ACCEPT
        has_emergencies = self.now.emergency[project] != "nobody"
        return verdict(actor == ROOT or (how == "emergency" and has_emergencies), not has_emergencies)

    def _can_share(self, actor: str, place: str, secret: str) -> bool:
        widens = environment_of(secret) in self.now.production and place not in self.now.production
        return actor == ROOT or (self.role(actor, place) == self.role(actor, secret) == MAINTAINER and not widens)

    def share(self, actor: str, how: str, name: str, place: str, secret: str) -> Verdict:
        passing = self._passes_on(actor, {secret})
        if not self._can_share(actor, place, secret) or passing == Verdict.REFUSE:
            return Verdict.REFUSE
        found = self._change_share(actor, how, name, Key("share", place, secret), 1, project_of(place))
        return passing if found == Verdict.ACCEPT else found

    def unshare(self, actor: str, how: str, name: str, place: str, secret: str, project: str) -> Verdict:
        if self.role(actor, project) < MAINTAINER:
            return Verdict.REFUSE
        return self._change_share(actor, how, name, Key("share", place, secret), NONE, project)

    def set_safeguard(self, actor: str, place: str, setting: str, on: bool) -> Verdict:
        places = self.now.production if setting == "production" else self.now.guarded
        (places.add if on else places.discard)(place)
        return verdict(self.role(actor, place) == MAINTAINER and (on or actor == ROOT))

    def set_emergency(self, actor: str, project: str, who: str) -> Verdict:
        tightens = EMERGENCY[who] >= EMERGENCY[self.now.emergency[project]]
        self.now.emergency[project] = who
        return verdict(self.role(actor, project) == MAINTAINER and (tightens or actor == ROOT))

    def set_list(self, path: str, names: tuple[str, ...]) -> Verdict:
        self.now.lists[path] = names
        return Verdict.ACCEPT

    def deny(self, person: str) -> Verdict:
        self.now.denied = person
        return Verdict.ACCEPT

    # Values and requests

    def _add_request(self, name: str, request: Request) -> None:
        self.requests[name] = request
        self.ever_asked.add(project_of(request.secret))

    def _can_refer(self, actor: str, version: Version) -> bool:
        return self._read_target(holder_of(actor), self.rights(holder_of(actor)), version).value is not None

    def _can_write(self, actor: str, secret: str) -> bool:
        return self.writes(actor, environment_of(secret)) and not self.is_guarded(secret) and not self.is_barred(actor, secret)

    def _exposes(self, secret: str, target: str) -> bool:
        return bool(target) and self.is_guarded(secret) and not self.is_guarded(target)

    def _change(self, actor: str, how: str, secret: str, version: Version) -> Verdict:
        exposes = self._exposes(secret, version.target)
        allowed = self._can_refer(actor, version) and (not exposes or version.target == self.now.versions[secret].target)
        if how == "propose":
            self._add_request(version.id, Request(actor, secret, version, self.now.versions[secret]))
            return verdict(allowed and actor != ROOT and self.role(actor, secret) > NONE, exposes)
        old, self.now.versions[secret] = self.now.versions[secret], version
        if how == "emergency":
            allowed &= actor != ROOT and not self.is_barred(actor, secret) and self.role(actor, secret) >= EMERGENCY[self.now.emergency[project_of(secret)]][1]
            return verdict(allowed, exposes or not self._can_refer(actor, old))
        return verdict(allowed and self._can_write(actor, secret))

    def write(self, actor: str, how: str, secret: str, text: str, target: str) -> Verdict:
        return self._change(actor, how, secret, self.now.new_version(actor, secret, text, target))

    def promote(self, actor: str, preview: str, secret: str, number: int) -> Verdict:
        """The value keeps its author."""
        allowed = self._can_write(actor, secret) and self.read(actor, preview).value is not None
        self.now.versions[secret] = replace(self.now.versions[preview], id=f"promoted{number}")
        return verdict(allowed)

    def rename_key(self, actor: str, secret: str, to: str, number: int) -> Verdict:
        """References follow where the actor may write them, and shares where the actor could add them without approval."""
        now, old = self.now, self.now.versions[secret]
        result = verdict(self._can_write(actor, secret), self.read(actor, secret).value is None)
        for name in self.referrers(secret):
            referrer = now.versions[name]
            if referrer.target_key == old.key and now.names.works(referrer.target_path) and self._can_write(actor, name):
                now.versions[name] = replace(referrer, id=f"follows{number}-{name}", target_key=to)
        for key in self.granted("share"):
            can_follow = self._can_share(actor, key.place, secret) and key.place not in now.guarded
            if key.name == secret + KEY and now.shared_as[key] == old.key and can_follow:
                now.shared_as[key] = to
        now.versions[secret] = replace(old, id=f"renamed{number}", key=to)
        return result

    def destroy(self, actor: str, how: str, secret: str) -> Verdict:
        self.now.destroyed.add(self.now.versions[secret].id)
        return verdict(how != "emergency" and self.role(actor, secret) == MAINTAINER and not self.is_guarded(secret))

    def ask(self, actor: str, place: str, name: str, emergency: bool) -> Verdict:
        self._add_request(name, Request(actor, f"{place}/app", approver=actor if emergency else ""))
        if emergency:
            self.now.timed.add(name)
        needed = EMERGENCY[self.now.emergency[project_of(place)]][0] if emergency else VIEWER
        return verdict(self.role(actor, place) >= needed, self.role(actor, place) == MAINTAINER)

    def approve(self, actor: str, name: str) -> Verdict:
        request = self.requests.get(name)
        if not request or request.approver:
            return Verdict.REFUSE
        secret, people = request.secret, {holder_of(actor), holder_of(request.maker)}
        allowed = holder_of(actor) in STAFF and len(people) == 2 and self.role(actor, secret) == MAINTAINER and self.role(request.maker, secret) > NONE
        is_open = request.may_be_lost or any((project_of(secret), person) in self.sponsored for person in people)
        request.approver = actor
        self.now.timed.add(name)
        if request.change:
            allowed &= self.now.versions[secret] == request.base
            is_open |= self.now.versions[secret].id in self.now.destroyed or not self._can_refer(actor, request.change)
            if self._exposes(secret, request.change.target):
                allowed &= request.change.target == self.now.versions[secret].target
                is_open = True
            self.now.versions[secret] = request.change
            del self.requests[name]
        if request.share:
            key, level = request.share
            allowed &= not level or self._can_share(request.maker, key.place, key.name)
            is_open |= self.now.grants.get(key, Grant()).level == level or self.role(request.maker, secret) < MAINTAINER
            self._decide(request.maker, key, level)
            self.now.shared_as[key] = request.shared_as
            del self.requests[name]
        return verdict(allowed, is_open)

    def cancel(self, name: str) -> Verdict:
        request = self.requests.pop(name)
        return verdict(True, not self.role(request.maker, request.secret) or (bool(request.approver) and name not in self.now.timed))

    def outlast(self, actor: str, place: str, approver: str) -> Verdict:
        """Access that is approved and runs out leaves nothing."""
        self.ask(actor, place, "brief", False)
        result = self.approve(approver, "brief")
        del self.requests["brief"]
        return result

    # Leavers and leaks

    def _revoke_grants(self, maker: str) -> None:
        for key in self.made_by(maker):
            self._decide(ROOT, key, self.now.grants[key].before)
        self.requests = {name: one for name, one in self.requests.items()
                         if maker not in (one.maker, holder_of(one.maker), one.approver, holder_of(one.approver))}

    def offboard(self, person: str, revoke_created: bool) -> Verdict:
        if revoke_created:
            self._revoke_grants(person)
        for project in PROJECTS:
            self._decide(ROOT, Key("role", project, person), NONE)
        self.requests = {name: one for name, one in self.requests.items() if holder_of(one.maker) != person}
        self.now.offboarded.add(person)
        self.backups.pop(REPLACED, None)
        return Verdict.ACCEPT

    def leak(self, credential: str) -> Verdict:
        self._revoke_grants(credential)
        self.now.revoked.add(credential)
        self.backups.pop(REPLACED, None)
        return Verdict.ACCEPT

    # Old and foreign state

    def back_up(self, number: int) -> Verdict:
        self.backups[number] = deepcopy(self.now)
        return Verdict.ACCEPT

    def _unless_withdrawn(self, saved: State) -> dict[Key, Grant]:
        return {key: replace(grant, level=min(grant.level, self.now.decided.get(key, grant.level))) for key, grant in saved.grants.items()}

    def restore(self, number: int, exact: bool) -> Verdict:
        """The backup `REPLACED` is the state before the last restore."""
        old, new = self.now, deepcopy(self.backups[number])
        # The manual promises less for a backup that is newer than the state.
        self.backups = {other: saved for other, saved in self.backups.items() if REPLACED < other <= number}
        if not exact:
            new.grants = self._unless_withdrawn(new)
            new.decided, new.revoked, new.offboarded, new.destroyed = deepcopy((old.decided, old.revoked, old.offboarded, old.destroyed))
            new.production |= old.production
            new.guarded |= old.guarded
            new.emergency = {name: max(who, old.emergency[name], key=EMERGENCY.__getitem__) for name, who in new.emergency.items()}
            self.backups[REPLACED] = old
        for request in self.requests.values():
            request.may_be_lost |= project_of(request.secret) in self.ever_renamed
        self.now = new
        return Verdict.ACCEPT

    def revert_list(self, _how: str, number: int, path: str) -> Verdict:
        return self.set_list(path, self.backups[number].lists[path])

    def revert_project(self, _how: str, number: int, project: str) -> Verdict:
        now, saved = self.now, self.backups[number]
        own = {place for place in ENVIRONMENTS if project_of(place) == project}
        now.production = now.production - own | saved.production & own
        now.guarded |= saved.guarded & own
        now.emergency[project] = saved.emergency[project]
        kept = self._unless_withdrawn(saved)
        for key in [*now.grants, *kept]:
            if key.kind == "share" and key.place in own:
                if key in self.granted("share") and not kept.get(key, Grant()).level:
                    now.decided[key] = NONE
                if key not in self.granted("share") and key in saved.shared_as:
                    now.shared_as[key] = saved.shared_as[key]
                now.grants[key] = kept.get(key, Grant())
        return Verdict.ACCEPT

    def revert_role(self, _how: str, number: int, project: str, role: str) -> Verdict:
        level = ROLES.index(role)
        for name in sorted({*STAFF, GROUP, TEAM} - self.now.offboarded):
            key = Key("role", project, name)
            if self.backups[number].grants.get(key, Grant()).level == level:
                self._decide(ROOT, key, level)
            elif self.role(name, project) == level:
                self.now.grants[key] = Grant()
                self.now.decided[key] = NONE
        return Verdict.ACCEPT

    def revert_service(self, _number: int, place: str, name: str) -> Verdict:
        return self.add_service(ROOT, place, name)

    def revert_mount(self, _number: int, _path: str) -> Verdict:
        """All that a login method lacks was withdrawn, so there may be nothing to restore."""
        return Verdict.EITHER

    def delete(self, path: str) -> Verdict:
        in_use = self.now.guarded | {key.place for key in self.granted("service")}
        self.now.trashed.add(path)
        return verdict(all(map(self.exists, in_use)))

    def undelete(self, path: str) -> Verdict:
        self.now.trashed.remove(path)
        return Verdict.ACCEPT

    def write_at_source(self, secret: str, text: str) -> Verdict:
        self.source[secret] = Version(text, text)
        return Verdict.ACCEPT

    def import_again(self, _source: str, overwrite: bool, only: str) -> Verdict:
        if overwrite and not only:
            self.now.lists[POLICY] = ("pay",)
        return Verdict.ACCEPT

    def after_import(self, secret: str, overwrite: bool, only: str) -> list[Version]:
        """The versions that may be current. Which it is depends on the two histories, of which the model has none."""
        here = self.now.versions[secret]
        stays = only or self.is_guarded(secret) or not (overwrite or here.id.startswith("old-") or here.id in self.now.destroyed)
        return [here] if stays else [here, self.source[secret]]
