"""Chooses the steps of the access model. A step is the name of a method of both `Model` and `Cluster`, with its arguments."""

from collections.abc import Iterator
from itertools import product
from random import Random
from typing import Any

from access_model import (
    AUDITORS,
    EMERGENCY,
    ENVIRONMENTS,
    GROUP,
    IMPORTED,
    IN_TEAM,
    KEY,
    KEY_NAMES,
    MAINTAINER,
    NONE,
    PEOPLE,
    POLICY,
    PREVIEWS,
    PROJECTS,
    REPLACED,
    ROLES,
    ROOT,
    SECRETS,
    STAFF,
    TEAM,
    WRITER,
    Grant,
    Key,
    Model,
    Verdict,
    environment_of,
    holder_of,
    project_of,
)

Step = tuple[Any, ...]

WEIGHTS = {
    "set_role": 14, "add_service": 4, "remove_service": 3, "share": 6, "unshare": 4, "set_safeguard": 4, "set_emergency": 3, "set_list": 3, "deny": 2,
    "write": 12, "destroy": 2, "ask": 4, "approve": 9, "cancel": 1, "outlast": 1, "offboard": 2, "leak": 3, "back_up": 5, "restore": 5,
    "revert_list": 2, "revert_project": 3, "revert_role": 2, "revert_service": 2, "revert_mount": 2, "delete": 2, "undelete": 8,
    "write_at_source": 2, "import_again": 4, "rename": 6, "add_preview": 4, "remove_preview": 2, "set_team": 3, "rotate": 4,
    "release": 5, "rename_key": 7, "expire_preview": 2, "promote": 5, "bar": 5, "unbar": 2,
}
OPENING = [("set_role", ROOT, project, name, role) for project in PROJECTS
           for name, role in (("ann", "maintainer"), ("bob", "maintainer"), ("cyd", "developer"))]
# So that a short run has each of these too.
OPENING += [
    ("set_team", ROOT, True),
    ("set_role", "ann#1", "side", TEAM, "developer"),
    ("share", "ann#1", "direct", "", "orders/prod", "side/prod/app" + KEY),
    ("add_service", "bob#1", "side/dev", WRITER),
    ("add_preview", f"{WRITER}#1", "side/dev"),
    ("rotate", "bob#1", "side/dev", WRITER, 0),
    ("rename", ROOT, "side"),
]
# Sequences that chance seldom draws. They follow the opening.
TOUR = [
    # Timed access reads a shared key, whose rename a restore takes back.
    ("write", "ann#1", "direct", "orders/prod/app", "v14.", "side/prod/app"),
    ("add_service", "ann#1", "orders/prod", "app15"),
    ("ask", "cyd#1", "orders/prod", "r16", False),
    ("approve", "ann#1", "r16"),
    ("back_up", 18),
    ("rename_key", "bob#1", "side/prod/app", "other", 19),
    ("restore", 18, False),
    # A deny for a former name holds against a role, and one with a wildcard against a share. A maintainer cannot release the name.
    ("bar", "cyd", "side/dev/app", "folder"),
    ("set_role", ROOT, "orders", "dan", "viewer"),
    ("bar", "dan", "side-renamed/dev/app", "wildcard"),
    ("share", "ann#1", "direct", "", "orders/dev", "side/dev/app"),
    ("rename", "ann#1", "side/dev"),
    ("release", "ann#1", "side/dev"),
    ("unbar", "cyd"),
    ("unbar", "dan"),
    # A preview has a service of its own, and another service needs it.
    ("add_service", "ann#1", "side/pr", "app29"),
    ("write", "tia#1", "direct", "side/pr/app", "v30.", ""),
    ("write", "bob#1", "direct", "side/dev/app", "v31.", "side/pr/app"),
    ("expire_preview", "cyd#1", "side"),
    # A value outlasts its preview and its author.
    ("promote", "bob#1", "side/pr/app", "side/prod/app", 33),
    ("remove_preview", "bob#1", "side"),
    ("offboard", "tia", False),
    # A rollback does not bring a released name back.
    ("release", ROOT, "side"),
    ("revert_project", "rollback", 18, "orders"),
    ("rename_key", ROOT, "orders/dev/app", "a=b", 38),
    # A new service lacks its key. The undo of a restore brings that service back, and timed access too.
    ("add_service", "bob#1", "orders/dev", "app39"),
    ("ask", "cyd#1", "side/prod", "r40", False),
    ("approve", "ann#1", "r40"),
    ("restore", 18, False),
    ("restore", REPLACED, False),
    # A restore brings that service back in the place of another, which lacks the key too.
    ("back_up", 44),
    ("remove_service", ROOT, "orders/dev", "app39"),
    ("add_service", ROOT, "orders/dev", "app46"),
    ("restore", 44, True),
]
SHAREABLE = (*SECRETS, *(secret + KEY for secret in SECRETS))
SERVICES_MAX = 3
BARS_MAX = 2
FORBIDDEN_SHARE = 0.2
BOTH = (False, True)


def actors(model: Model, people: tuple[str, ...] = PEOPLE) -> list[str]:
    return [one for one in model.valid() if holder_of(one) in people]


def ways_to_share(model: Model, actor: str, place: str) -> tuple[str, ...]:
    can_propose = place in model.now.guarded and holder_of(actor) in STAFF and model.role(actor, place)
    return ("direct", "propose", "emergency") if can_propose else ("direct",)


def is_other_grant(model: Model, share: Key) -> bool:
    """Sharing again under a new name does not lift the withdrawal under the old one. The model has one name for both."""
    return share in model.now.decided and project_of(share.name) in model.ever_renamed


def upkeep(model: Model, number: int) -> Iterator[Step]:
    now = model.now
    # The design leaves open whether an expiry waits for a reference that no service can use.
    expiring = [project for project in sorted(now.previews) if not model.referrers(f"{project}/pr/app") or model.is_preview_needed(project)]
    for actor in ROOT, *model.valid():
        yield from product(["rename"], [actor], filter(model.exists, (*PROJECTS, *ENVIRONMENTS)))
        yield from product(["release"], [actor], sorted(now.names.with_former))
        # A new preview would inherit from a secret that refers to it.
        yield from (("add_preview", actor, place) for place in filter(model.exists, ENVIRONMENTS)
                    if project_of(place) not in now.previews and now.versions[f"{place}/app"].id not in now.destroyed
                    and not model.referrers(f"{project_of(place)}/pr/app"))
        yield from product(["remove_preview"], [actor], sorted(now.previews))
        yield from product(["expire_preview"], [actor], expiring)
        yield from (("rotate", actor, key.place, key.name, number) for key in model.granted("service")
                    if not key.name.startswith("pod") and model.has_proof(key.name))
        if model.logs_in(IN_TEAM):
            yield "set_team", actor, not model.granted("team")


def bars(model: Model) -> Iterator[Step]:
    now = model.now
    yield from product(["unbar"], sorted(now.bars))
    for person in filter(model.logs_in, STAFF):
        if person in now.bars or len(now.bars) < BARS_MAX:
            for secret in now.versions:
                if "/" in secret:
                    yield from product(["bar"], [person], now.names.working(secret), ("secret", "folder", "wildcard", "statement"))


def grants(model: Model, number: int) -> Iterator[Step]:
    now, everybody = model.now, [ROOT, *actors(model)]
    staff = tuple(filter(model.logs_in, STAFF))
    for actor, project in product(everybody, filter(model.exists, PROJECTS)):
        for name, role in product((*staff, GROUP, TEAM), ROLES):
            if role != ROLES[model.role(name, project)]:
                yield "set_role", actor, project, name, role
        yield from (("set_emergency", actor, project, who) for who in EMERGENCY if who != now.emergency[project])
    services, shares = model.granted("service"), model.granted("share")
    for actor, place in product(everybody, filter(model.exists, ENVIRONMENTS)):
        if len(services) < SERVICES_MAX:
            yield from (("add_service", actor, place, f"{kind}{number}") for kind in ("app", "pod", WRITER))
        yield from (("share", actor, how, f"r{number}", place, one) for one, how in product(SHAREABLE, ways_to_share(model, actor, place))
                    if environment_of(one) != place and ("share", place, one) not in shares and not is_other_grant(model, Key("share", place, one)))
        if place.endswith("dev"):
            yield "set_safeguard", actor, place, "production", place not in now.production
        else:
            yield "set_safeguard", actor, place, "approve_changes", place not in now.guarded
    for actor in everybody:
        if len(services) < SERVICES_MAX:
            yield from (("add_service", actor, f"{project}/pr", f"app{number}") for project in sorted(now.previews))
        yield from (("remove_service", actor, key.place, key.name) for key in services)
        for key, project in product(shares, filter(model.exists, PROJECTS)):
            if project in (project_of(key.place), project_of(key.name)):
                yield from (("unshare", actor, how, f"r{number}", key.place, key.name, project) for how in ways_to_share(model, actor, key.place))
    for path, options in (POLICY, [(), ("pay",)]), (AUDITORS, [(), staff[:2], staff[1:], staff[-1:]]):
        yield from (("set_list", path, names) for names in options if path not in now.trashed and names != now.lists[path])
    yield from (("deny", person) for person in PEOPLE if "pay" in model.rights(person))
    yield from (("offboard", person, revoke) for person, revoke in product(PEOPLE, BOTH)
                if model.logs_in(person) and (person not in STAFF or len(staff) > 2))
    yield from (("leak", one) for one in actors(model) if holder_of(one) in STAFF or model.made_by(one))


def key_changes(model: Model, number: int) -> Iterator[Step]:
    now = model.now
    for actor in ROOT, *model.valid():
        # An import would bring the first name of a key back, and the model does not follow a share into the trash.
        for secret in SECRETS:
            if secret not in IMPORTED and not now.trashed and now.versions[secret].id not in now.destroyed:
                yield from (("rename_key", actor, secret, name, number) for name in (*KEY_NAMES[:2], *KEY_NAMES) if name != now.key_of(secret))
            if model.writes(actor, environment_of(secret)):
                yield "write", actor, "direct", secret, f"v{number}\0.", ""

        # A write replaces all that a preview inherits. Then the parent can refer to it without a circle.
        for preview, parent in PREVIEWS.items():
            if preview not in now.versions:
                continue
            yield from [("write", actor, "direct", preview, f"v{number}.", "")] * 4
            if not now.versions[preview].target:
                yield from [("write", actor, "direct", parent, f"v{number}.", preview)] * 6
                yield from (("promote", actor, preview, secret, number) for secret in (parent, f"{project_of(parent)}/prod/app")
                            if now.key_of(preview) == now.key_of(secret) and now.versions[preview].text != now.versions[secret].text)


def changes(model: Model, number: int, requests: list[str]) -> Iterator[Step]:
    staff = actors(model, STAFF)
    for actor, secret in product([ROOT, *model.valid()], SECRETS):
        can_propose = actor in staff and "/prod/" in secret and model.exists(secret)
        for how in ("direct", "propose", "propose", "emergency") if can_propose else ("direct",):
            yield from (("write", actor, how, secret, f"v{number}.", target) for target in ("", "", *SECRETS[SECRETS.index(secret) + 1:]))
            if how != "propose" and model.role(actor, secret) and model.now.versions[secret].id not in model.now.destroyed:
                yield "destroy", actor, how, secret
    waiting = [(holder_of(one.maker), one.secret) for one in model.requests.values() if not (one.approver or one.change or one.share)]
    for actor, place in product(staff, (f"{project}/prod" for project in PROJECTS if model.exists(project))):
        if (holder_of(actor), f"{place}/app") in waiting:
            continue
        if model.role(actor, place) < MAINTAINER:
            yield from (("ask", actor, place, f"r{number}", emergency) for emergency in BOTH)
        if model.role(actor, place) and f"{place}/app" not in model.rights(holder_of(actor)):
            yield from (("outlast", actor, place, approver) for approver in staff)
    yield from product(["approve"], actors(model, PEOPLE[:5]), sorted({*model.requests, *requests[-2:]}))
    yield from product(["cancel"], model.requests)


def gives_two_roles(model: Model, backup: int, project: str, level: int) -> bool:
    """The model has one role for a member."""
    saved = model.backups[backup].grants
    return any(saved.get(Key("role", project, name), Grant()).level == level and model.role(name, project) not in (NONE, level) for name in (*STAFF, GROUP, TEAM))


def ways_back(model: Model, number: int) -> Iterator[Step]:
    trashed = model.now.trashed
    if not trashed:
        yield "back_up", number
        # A deletion ends former names, which references have, and leaves the secrets of previews behind.
        plain = [project for project in PROJECTS if not model.is_renamed(project) and project not in model.now.previews]
        yield from product(["delete"], (POLICY, AUDITORS, *(f"sys/projects/{project}" for project in plain)))
    yield from product(["undelete"], sorted(trashed))
    if REPLACED in model.backups and not model.backups[REPLACED].trashed:
        yield "restore", REPLACED, False
    for backup in sorted(model.backups.keys() - {REPLACED})[-3:]:
        yield from product(["restore"], [backup], (False, False, False, True))
        yield from product(["revert_mount"], [backup], ("auth/kubernetes", "auth/approle", "auth/userpass"))
        for key, grant in model.backups[backup].grants.items():
            if key.name.startswith("pod") and grant.level and model.exists(key.place) and not model.logs_in(key.name):
                yield "revert_service", backup, key.place, key.name
        for how in "only", "rollback":
            yield from (("revert_list", how, backup, path) for path in (POLICY, AUDITORS) if path not in trashed)
            for project in filter(model.exists, PROJECTS):
                yield "revert_project", how, backup, project
                yield from (("revert_role", how, backup, project, role) for level, role in enumerate(ROLES)
                            if level and not gives_two_roles(model, backup, project, level))
    yield from product(["write_at_source"], IMPORTED, [f"old-{number}"])
    if POLICY not in trashed and not model.is_renamed("orders"):
        yield from product(["import_again"], ("server", "snapshot"), BOTH, ("", "", "auth/old-users"))


def choose(random: Random, model: Model, number: int, requests: list[str], without: list[str]) -> Step:
    """Most possible steps are forbidden, so it prefers the others."""
    possible = [*grants(model, number), *upkeep(model, number), *changes(model, number, requests), *ways_back(model, number)]
    possible += [*bars(model), *key_changes(model, number)]
    possible = list(filter(set(without).isdisjoint, possible))
    kinds = sorted({step[0] for step in possible})
    while True:
        kind = random.choices(kinds, [WEIGHTS[kind] for kind in kinds])[0]
        steps = [step for step in possible if step[0] == kind]
        if random.random() < FORBIDDEN_SHARE:
            return random.choice(steps)
        for step in random.sample(steps, min(len(steps), 20)):
            if getattr(model.copy(), kind)(*step[1:]) != Verdict.REFUSE:
                return step
