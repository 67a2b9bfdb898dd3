"""Who may read what, by the manual's rules. It does no IO, and must not be derived from the server's code.

A step is a method that changes the model as if the server had accepted it, and returns whether the server must, may or must not.
An actor is a credential, such as `ann#2` for Ann's second login. Projects and environments go by their first names.
"""

from copy import deepcopy
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import NamedTuple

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
# Ends the path of a shared key. Ends a new name. Begins the name of a service that may write.
KEY, RENAMED, WRITER = "#value", "-renamed", "bot"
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


@dataclass
class Request:
    maker: str
    secret: str
    change: Version | None = None
    base: Version | None = None
    share: tuple[Key, int] | None = None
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
    renamed: set[str] = field(default_factory=set)
    # The projects that have a preview.
    previews: set[str] = field(default_factory=set)
    # The step that has made each rotated service's secret.
    rotated: dict[str, int] = field(default_factory=dict)


class Model:
    def __init__(self) -> None:
        self.now = State()
        self.backups: dict[int, State] = {}
        self.requests: dict[str, Request] = {}
        self.sponsored: set[tuple[str, str]] = set()
        self.ever_renamed: set[str] = set()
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
        is_writer = actor.startswith(WRITER) and Key("service", place, holder_of(actor)) in self.granted("service")
        return is_writer or self.role(actor, place) >= (MAINTAINER if place in self.now.production else DEVELOPER)

    def is_renamed(self, project: str) -> bool:
        return project in map(project_of, self.now.renamed)

    def valid(self) -> list[str]:
        return sorted(one for one in self.now.credentials - self.now.revoked if self.logs_in(holder_of(one)))

    def rights(self, holder: str) -> set[str]:
        if holder == ROOT:
            return set(SECRETS)
        if not self.logs_in(holder):
            return set()
        now = self.now
        places = {place for place in ENVIRONMENTS if self.role(holder, place) >= (MAINTAINER if place in now.production else VIEWER)}
        places |= {key.place for key in self.granted("service") if key.name == holder}
        places |= {environment_of(one.secret) for name, one in self.requests.items()
                   if name in now.timed and holder_of(one.maker) == holder and self.role(holder, one.secret)}
        secrets = {f"{place}/app" for place in places} | {key.name for key in self.granted("share") if key.place in places}
        secrets |= {f"{project}/pr/app" for project in now.previews if f"{project}/dev" in places}
        if POLICY not in now.trashed and (holder in MOVED or (holder in now.lists[AUDITORS] and AUDITORS not in now.trashed)):
            secrets |= set(now.lists[POLICY])
        return secrets - {"pay", "pay" + KEY} if holder == now.denied else secrets

    def reads(self, actor: str, secret: str, by_reference: bool = False) -> str | None:
        rights = self.rights(holder_of(actor))
        if secret in PREVIEWS:
            return self.reads(actor, PREVIEWS[secret]) if secret in rights else None
        version = self.now.versions[secret]
        if not (secret in rights or (by_reference and secret + KEY in rights)) or version.id in self.now.destroyed:
            return None
        rest = self.reads(actor, version.target, by_reference=True) if version.target else ""
        return None if rest is None else version.text + rest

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

    def set_role(self, actor: str, project: str, name: str, role: str) -> Verdict:
        allowed = self.role(actor, project) == MAINTAINER
        self._decide(actor, Key("role", project, name), ROLES.index(role))
        if actor != ROOT:
            self.sponsored.add((project, name))
        return verdict(allowed)

    def add_service(self, actor: str, place: str, name: str) -> Verdict:
        self._decide(actor, Key("service", place, name), 1)
        return verdict(self.role(actor, place) == MAINTAINER)

    def remove_service(self, actor: str, place: str, name: str) -> Verdict:
        self._decide(actor, Key("service", place, name), NONE)
        return verdict(self.role(actor, place) == MAINTAINER)

    def rotate(self, actor: str, place: str, name: str, number: int) -> Verdict:
        self.now.revoked |= {one for one in self.now.credentials if holder_of(one) == name}
        self.now.rotated[name] = self.last_rotated[name] = number
        return verdict(self.role(actor, place) == MAINTAINER)

    def set_team(self, actor: str, is_in: bool) -> Verdict:
        self._decide(actor, Key("team", TEAM, IN_TEAM), int(is_in))
        return verdict(actor == ROOT)

    def rename(self, actor: str, place: str) -> Verdict:
        """To the other of its two names. Nobody's rights change."""
        self.now.renamed ^= {place}
        self.ever_renamed.add(project_of(place))
        return verdict(actor == ROOT or (place in ENVIRONMENTS and self.role(actor, place) == MAINTAINER))

    def add_preview(self, actor: str, parent: str) -> Verdict:
        self.now.previews.add(project_of(parent))
        return verdict(self.writes(actor, parent) and parent not in self.now.production)

    def remove_preview(self, actor: str, project: str, _by_expiry: bool) -> Verdict:
        self.now.previews.remove(project)
        return verdict(self.writes(actor, f"{project}/dev"))

    def drop_previews_of_production(self) -> None:
        self.now.previews = {project for project in self.now.previews if f"{project}/dev" not in self.now.production}

    def _change_share(self, actor: str, how: str, name: str, key: Key, level: int, project: str) -> Verdict:
        if how == "propose":
            self.requests[name] = Request(actor, f"{key.place}/app", share=(key, level))
            return Verdict.ACCEPT
        self._decide(actor, key, level)
        if key.place not in self.now.guarded:
            return Verdict.ACCEPT
        has_emergencies = self.now.emergency[project] != "nobody"
        return verdict(actor == ROOT or (how == "emergency" and has_emergencies), not has_emergencies)

    def _can_share(self, actor: str, place: str, secret: str) -> bool:
        widens = environment_of(secret) in self.now.production and place not in self.now.production
        return actor == ROOT or (self.role(actor, place) == self.role(actor, secret) == MAINTAINER and not widens)

    def share(self, actor: str, how: str, name: str, place: str, secret: str) -> Verdict:
        if not self._can_share(actor, place, secret):
            return Verdict.REFUSE
        return self._change_share(actor, how, name, Key("share", place, secret), 1, project_of(place))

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

    def _can_refer(self, actor: str, target: str) -> bool:
        return not target or self.reads(actor, target, by_reference=True) is not None

    def _exposes(self, secret: str, target: str) -> bool:
        return bool(target) and self.is_guarded(secret) and not self.is_guarded(target)

    def _change(self, actor: str, how: str, secret: str, version: Version) -> Verdict:
        exposes = self._exposes(secret, version.target)
        allowed = self._can_refer(actor, version.target) and (not exposes or version.target == self.now.versions[secret].target)
        if how == "propose":
            self.requests[version.id] = Request(actor, secret, version, self.now.versions[secret])
            return verdict(allowed and actor != ROOT and self.role(actor, secret) > NONE, exposes)
        old, self.now.versions[secret] = self.now.versions[secret], version
        if how == "emergency":
            allowed &= actor != ROOT and self.role(actor, secret) >= EMERGENCY[self.now.emergency[project_of(secret)]][1]
            return verdict(allowed, exposes or not self._can_refer(actor, old.target))
        return verdict(allowed and self.writes(actor, environment_of(secret)) and not self.is_guarded(secret))

    def write(self, actor: str, how: str, secret: str, text: str, target: str) -> Verdict:
        return self._change(actor, how, secret, Version(text, text, target, actor))

    def destroy(self, actor: str, how: str, secret: str) -> Verdict:
        self.now.destroyed.add(self.now.versions[secret].id)
        return verdict(how != "emergency" and self.role(actor, secret) == MAINTAINER and not self.is_guarded(secret))

    def ask(self, actor: str, place: str, name: str, emergency: bool) -> Verdict:
        self.requests[name] = Request(actor, f"{place}/app", approver=actor if emergency else "")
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
            is_open |= self.now.versions[secret].id in self.now.destroyed or not self._can_refer(actor, request.change.target)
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
