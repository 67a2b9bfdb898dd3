"""Holders make tokens at random, while root changes, deletes and restores their accounts. It needs a new cluster.

After each step, every token tries every secret, and `access_model_holders_rules.py` says which it may read:

- no sequence of a holder's actions sheds a deny;
- a token never exceeds the policies that it was made with;
- nothing of a deleted account works, also for a namesake, or after a restore or an import.

The clouds' APIs, the agent's proxy, capabilities and `policy explain` must agree with Vault's API.
A failure prints its steps: pass them to `--replay FILE`, and delete lines to find those that matter.
"""

import argparse
import ast
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from copy import deepcopy
from itertools import product
from pathlib import Path
from random import Random

from access_model import ROOT, Verdict, holder_of
from access_model_cluster import Refused
from access_model_holders_cluster import Cluster
from access_model_holders_rules import (
    ADMINISTRATOR,
    DENIES,
    DEPLOY_POLICIES,
    DEV,
    FIRST_POLICIES,
    KINDS,
    PROD,
    READS,
    SECRETS,
    SERVICE,
    Model,
)
from access_model_reads import WAYS, Reader
from access_model_reports import TURNS, Changes
from access_model_steps import BOTH, Step
from basics import check, equal
from wire import TOKEN

WEIGHTS = {
    "create": 36, "log_in": 6, "unwrap": 8, "renew": 4, "rename": 4, "release": 2, "rename_entity": 2, "set_policies": 7, "set_entity": 4, "set_group": 3,
    "set_statement": 4, "delete": 5, "add_namesake": 5, "undelete": 5, "back_up": 2, "restore": 2, "import_again": 2,
}
OPENING = [
    *(("log_in", name, f"{name}#0", False) for name in FIRST_POLICIES),
    ("set_entity", "max#0", ("no-prod", "reads-pay")),
    ("set_group", ("ada#0", "web#0", "job#0"), ("no-pay", "reads-wiki")),
    ("set_statement", DEV, "Deny", "ci#0"),
    ("set_statement", PROD, "Allow", "dee#0"),
    # Each holder of a deny makes a token without the policy or the entity that has it.
    ("create", "t12", "uma", "child", ("reads-all",), False),
    ("create", "t13", "ci", "orphan", (), False),
    ("create", "t14", "max", "deploy", (), False),
    ("create", "t15", "ada", "child", ("reads-pay",), False),
    ("create", "t16", "dee", "batch", ("reads-pay",), False),
    # Deleted accounts meet each way back.
    ("import_again", 17, "snapshot", False),
    ("back_up", 18),
    ("delete", "job#0"),
    ("add_namesake", "job#20", ("reads-all",)),
    ("delete", "uma#0"),
    ("undelete", "uma#22"),
    ("delete", "dee#0"),
    ("add_namesake", "dee#24", ()),
    ("delete", "ci#0"),
    ("restore", 18),
    ("import_again", 27, "snapshot", True),
    ("add_namesake", "ci#28", ("reads-all", "reads-wiki", "no-dev")),
    ("import_again", 29, "server", False),
    # A maintainer tries to get a secret out of their own deny.
    ("rename", ROOT, "shop/prod"),
    ("release", "max", "shop/prod"),
    # A resource policy has the former name of an orphan's maker.
    ("set_statement", "wiki", "Deny", "max#0"),
    ("rename_entity", "max#0", 33),
    ("create", "t34", "max", "orphan", (), False),
    # One restore removes a namesake, and the next has the first user of that name.
    ("back_up", 35),
    ("delete", "uma#22"),
    ("back_up", 37),
    ("add_namesake", "uma#38", ("reads-all",)),
    ("restore", 37),
    ("restore", 35),
]
WAYS_BACK = ("add_namesake", "undelete", "restore", "import_again")
# Google and Azure have no folders.
FLAT_WAYS = ("google", "azure")
FORBIDDEN_SHARE = 0.15
WRAPPED_SHARE = 0.15


def some(random: Random, names: Iterable[str], most: int) -> tuple[str, ...]:
    choices = sorted(names)
    return tuple(random.sample(choices, random.randint(0, min(most, len(choices)))))


def holders_steps(random: Random, model: Model, number: int) -> Iterator[Step]:
    new, is_wrapped = f"t{number}", random.random() < WRAPPED_SHARE
    yield from (("log_in", new, account, is_wrapped) for account in sorted({*model.accounts(), *model.deleted}))
    yield from product(["unwrap"], sorted(model.wrapped))
    yield from product(["rename"], [ROOT], ("shop", "shop/dev", "shop/prod"))
    for name in sorted(model.tokens.keys() - model.wrapped):
        yield "renew", name
        if not model.tokens[name].maker and holder_of(model.tokens[name].account) in ("ada", "max"):
            yield "rename", name, random.choice(("shop/dev", "shop/prod"))
            for place, policy in ("shop/dev", "no-dev"), ("shop/prod", "no-prod"):
                if place in model.now.names.renamed and policy in model.all_policies(name) and ADMINISTRATOR not in model.all_policies(name):
                    yield "release", name, place
        for kind, policies in product(KINDS, ((), model.all_policies(name), model.own_policies(name), [*READS, *DEPLOY_POLICIES])):
            named = some(random, policies, 1) + some(random, set(policies) - DENIES.keys(), 2)
            yield "create", new, name, kind, tuple(sorted(set(named))), is_wrapped


def roots_steps(random: Random, model: Model, number: int) -> Iterator[Step]:
    policies = some(random, READS, 3) + some(random, DENIES, 2)
    entities = sorted({model.now.entities[account] for account in model.accounts()})
    for account in model.accounts():
        yield "delete", account
        if holder_of(account) != SERVICE:
            yield "set_policies", account, policies
    yield from product(["rename_entity"], entities, [number])
    for entity in entities:
        yield "set_entity", entity, (ADMINISTRATOR, *policies) if entity == "ada#0" else policies
    yield "set_group", some(random, entities, 4), policies
    yield from product(["set_statement"], SECRETS, ("Allow", "Deny"), entities)
    for name in model.vacant():
        yield "add_namesake", f"{name}#{number}", FIRST_POLICIES[name] if name == SERVICE else policies
        if name in model.trash:
            yield "undelete", f"{name}#{number}"
    yield "back_up", number
    yield from product(["restore"], sorted(model.backups)[-2:])
    yield from product(["import_again"], [number], ("server", "snapshot"), BOTH)


def choose(random: Random, model: Model, number: int) -> Step:
    """Many possible steps are forbidden, so it prefers the others."""
    possible = [*holders_steps(random, model, number), *roots_steps(random, model, number)]
    kinds = sorted({step[0] for step in possible})
    while True:
        [kind] = random.choices(kinds, [WEIGHTS[kind] for kind in kinds])
        steps = [step for step in possible if step[0] == kind]
        if random.random() < FORBIDDEN_SHARE:
            return random.choice(steps)
        for step in random.sample(steps, min(len(steps), 20)):
            if getattr(deepcopy(model), kind)(*step[1:]) != Verdict.REFUSE:
                return step


class Trial:
    def __init__(self) -> None:
        self.model = Model()
        self.cluster = Cluster(self.model)
        self.reader = Reader(TOKEN, from_memory=False)
        self.changes = Changes()
        self.steps: list[str] = []
        # How often each reason has forbidden a read. The empty reason counts the others.
        self.reasons: Counter[str] = Counter()

    def take(self, step: Step) -> None:
        kind, *arguments = step
        self.steps.append(f"{step}  # {len(self.steps) + 1}")
        after = deepcopy(self.model)
        expected = getattr(after, kind)(*arguments)
        try:
            getattr(self.cluster, kind)(*arguments)
        except Refused as refusal:
            self.steps[-1] += ", refused"
            check(expected != Verdict.ACCEPT, f"the model allows this step: {refusal}")
        else:
            check(expected != Verdict.REFUSE, "the model forbids this step")
            if kind == "import_again":
                arrivals = after.now.tokens - self.model.now.tokens
                after.now.tokens -= {name for name in arrivals if after.may_stay_behind(name) and not self.cluster.knows(name)}
            self.model = self.cluster.model = after

        names = sorted(self.model.tokens.keys() - self.model.wrapped)
        wrong = [text for turn, name in enumerate(names, len(self.steps)) for text in self.try_token(name, turn, kind in WAYS_BACK)]
        check(not wrong, "\n".join(wrong))
        if kind == "delete" or kind in WAYS_BACK:
            for account in sorted(self.model.deleted):
                check(not self.cluster.logs_in(account), f"the deleted account {account} logs in")
            self.cluster.drop_leftovers()
        if kind == "restore":
            self.cluster.replace_lost_entities()

    def try_token(self, name: str, turn: int, is_way_back: bool) -> Iterator[str]:
        """Reads each secret at Vault's API. The other APIs are all asked when the outcome changes, and otherwise in turn."""
        model, cluster = self.model, self.cluster
        works = model.works(name)
        if works and not cluster.credentials[name].key[0] and not model.is_batch(name):
            cluster.add_access_key(name)
        is_new = self.changes.is_new(name, works)
        if is_new or is_way_back:
            equal(cluster.knows(name), works, f"whether {name} works")

        for number, secret in enumerate(SECRETS, turn):
            # A token that has ended tries one secret, unless the step could have revived it.
            if not works and not is_new and not is_way_back and number % len(SECRETS):
                continue
            paths = model.now.names.working(secret)
            path = paths[turn % len(paths)]
            reads = self.reader.read("vault", cluster.credentials[name], path) == secret
            reason = model.forbids(name, secret)
            self.reasons[reason] += 1
            if reads and reason:
                yield f"{name} reads {path}, though {reason}: {model.tokens[name]}"
            if not reads and model.must_read(name, secret):
                yield f"{name} cannot read {path}: {model.tokens[name]}"

            ways = [way for way in WAYS[1:] if (way not in FLAT_WAYS or "/" not in secret) and (way != "aws" or cluster.credentials[name].key[0])]
            ways += ["capabilities", "explain"] * works
            if not self.changes.is_new((name, secret), reads):
                ways = [] if number % TURNS else [ways[number // TURNS % len(ways)]]
            yield from (f"{name} at {path}: {way} disagrees with the read, which is {reads}" for way in ways if self.allows(way, name, path, secret) != reads)

    def allows(self, way: str, name: str, path: str, value: str) -> bool:
        credential, route = self.cluster.credentials[name], f"secret/data/{path}"
        if way == "capabilities":
            return "read" in self.cluster.post("sys/capabilities-self", credential.token, paths=[route])["data"][route]
        if way == "explain":
            return self.cluster.post("sys/policies/explain", credential.token, path=route)["data"]["allowed"]
        return self.reader.read(way, credential, path) == value


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--steps", type=int, default=70)
    parser.add_argument("--replay", type=Path, help="a file with steps, as a failure prints them")
    options = parser.parse_args()
    random, trial = Random(options.seed), Trial()
    try:
        for step in map(ast.literal_eval, options.replay.read_text().splitlines()) if options.replay else OPENING:
            trial.take(step)
        while not options.replay and len(trial.steps) < options.steps:
            trial.take(choose(random, trial.model, len(trial.steps) + 1))
    except BaseException:
        print(f"The steps of --seed={options.seed}:", *trial.steps, sep="\n", file=sys.stderr)
        raise
    print(f"{len(trial.steps)} steps with {len(trial.model.tokens)} tokens agree with the model. Reads, by what forbids them: {dict(trial.reasons)}")


if __name__ == "__main__":
    main()
