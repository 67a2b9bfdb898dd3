"""Random people do random things. After each step, every credential tries every secret, and `access_model.py` says who may. It needs a new cluster."""

import argparse
import ast
import re
import sys
from pathlib import Path
from random import Random

from access_model import (
    IMPORTED,
    PREVIEWS,
    PROJECTS,
    RENAMED,
    SECRETS,
    Model,
    Verdict,
    holder_of,
    project_of,
)
from access_model_cluster import Cluster, Refused
from access_model_reads import WAYS, Reader
from access_model_steps import OPENING, Step, choose
from basics import check, equal, eventually
from wire import TOKEN

WAYS_BACK = ("restore", "revert_", "undelete", "import_")
# These reach a project's secret through a reference.
FLAT_WAYS = ("google", "azure")


class Trial:
    def __init__(self, one_way: bool) -> None:
        self.model, self.cluster = Model(), Cluster()
        self.reader = Reader(TOKEN, from_memory=False)
        self.one_way = one_way
        self.steps: list[str] = []
        # After these, the model and the cluster still agree, so the run goes on.
        self.omissions: list[str] = []
        self.reads = {True: 0, False: 0}
        self.check_logins([])

    def take(self, step: Step) -> None:
        kind, *arguments = step
        self.steps.append(f"{step}  # {len(self.steps) + 1}")
        before, after = self.model, self.model.copy()
        expected = getattr(after, kind)(*arguments)
        after.drop_previews_of_production()
        if kind in ("offboard", "leak"):
            self.check_created(arguments[0])
        try:
            said = getattr(self.cluster, kind)(*arguments)
        except Refused as refusal:
            self.steps[-1] += ", refused"
            check(expected != Verdict.ACCEPT, f"the model allows this step: {refusal}")
        else:
            check(expected != Verdict.REFUSE, "the model forbids this step")
            self.model = after
            self.cluster.renamed = after.now.renamed
            self.check_report(step, before, said)
        if kind == "import_again":
            self.follow_import(*arguments[1:])
        # Ended credentials pile up. They are tried as they end, and after each step that could revive them.
        earlier = [one for one in self.cluster.credentials if "#" in one] if kind.startswith(WAYS_BACK) else before.valid()
        eventually(lambda: self.previews() == self.model.now.previews, "the previews differ")
        self.check_logins(earlier)
        self.check_reads(earlier)
        self.check_safeguards()
        for secret in set(self.model.exposed()) - set(before.exposed()):
            findings = [str(one) for one in self.cluster.get("sys/doctor")["findings"] if "unguarded-reference" in str(one)]
            self.must_name("doctor", findings, secret)

    def previews(self) -> set[str]:
        projects = self.cluster.get("sys/projects")["key_info"].values()
        return {project["name"].removesuffix(RENAMED) for project in projects if any(one["preview"] for one in project["environments"])}

    def must_name(self, what: str, said: list[str], *names: str) -> None:
        if not any(all(re.search(rf"\b{name}\b", line.replace(RENAMED, "")) for name in names) for line in said):
            self.omissions.append(f"step {len(self.steps)}: {what} omits {' '.join(names)}: {said}")

    def check_created(self, maker: str) -> None:
        listed = [str(one) for one in self.cluster.created(maker)]
        for key in self.model.made_by(maker):
            if self.model.exists(key.place) and key.name != maker:
                self.must_name("`created`", listed, project_of(key.place), key.name)

    def check_report(self, step: Step, before: Model, said: object) -> None:
        if step[0] == "offboard":
            for secret in before.written_by(step[1]):
                self.must_name("what to rotate", [str(said).partition("to rotate")[2]], f"secret/{secret}")
        if step[0].startswith(WAYS_BACK):
            lines = [*(said.get("warnings") or []), *said["data"].get("warnings", [])] if isinstance(said, dict) else str(said).splitlines()
            for holder in self.cluster.logins:
                if gained := self.model.rights(holder) - before.rights(holder):
                    self.must_name(f"the report of who gains {sorted(gained)}", [line for line in lines if "Access is gained by" in line], holder)

    def follow_import(self, overwrite: bool, only: str) -> None:
        now = self.model.now
        for secret in IMPORTED:
            allowed = {None if one.id in now.destroyed else one.text: one for one in self.model.after_import(secret, overwrite, only)}
            found = self.cluster.own_text(secret)
            check(found in allowed, f"after the import, {secret} is {found!r}, and none of {list(allowed)}")
            now.versions[secret] = allowed[found]

    def check_logins(self, earlier: list[str]) -> None:
        """Whoever has no valid token tries to get one."""
        for holder in sorted(self.cluster.logins.keys() - map(holder_of, self.model.valid())):
            if self.model.logs_in(holder) or holder in map(holder_of, earlier):
                credential = self.cluster.log_in(holder)
                equal(bool(credential), self.model.logs_in(holder) and self.model.has_proof(holder), f"whether {holder} logs in")
                if credential:
                    self.model.now.credentials.add(credential)

    def check_reads(self, earlier: list[str]) -> None:
        valid, wrong = self.model.valid(), []
        for name in sorted({*valid, *earlier}):
            previews = [secret for secret in PREVIEWS if project_of(secret) in self.model.now.previews]
            for turn, secret in enumerate([*SECRETS, *previews], len(self.steps)):
                ways = [way for way in WAYS if secret in SECRETS or way not in FLAT_WAYS]
                for way in [ways[turn % len(ways)]] if self.one_way else ways:
                    by_reference = way in FLAT_WAYS and "/" in secret
                    path = self.cluster.present(secret) if turn % 2 and not by_reference else secret
                    expected = self.model.reads(name, secret, by_reference) if name in valid else None
                    found = self.reader.read(way, self.cluster.credentials[name], path)
                    self.reads[expected is not None] += 1
                    if found != expected:
                        wrong.append(f"{name} reads {path} by {way}: expected {expected!r}, found {found!r}")
        check(not wrong, "\n".join(wrong))

    def check_safeguards(self) -> None:
        now = self.model.now
        for project in filter(self.model.exists, PROJECTS):
            shown = self.cluster.get(f"sys/projects/{project}")
            equal(shown["emergency"], now.emergency[project], f"emergencies in {project}")
            equal(shown["name"], self.cluster.present(project), "the project's name")
            for one in shown["environments"]:
                place = f"{project}/{one['name'].removesuffix(RENAMED)}"
                equal((one["production"], one["approve_changes"]), (place in now.production, place in now.guarded), f"production and approval of {place}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=42)
    parser.add_argument("--steps", type=int, default=77)
    parser.add_argument("--without", nargs="+", default=[], help="leave out the steps that have one of these words")
    parser.add_argument("--one-way", action="store_true", help="make each read at one API, in turn, which is quicker")
    parser.add_argument("--replay", type=Path, help="a file with steps, as a failure prints them")
    options = parser.parse_args()
    random, trial = Random(options.seed), Trial(options.one_way)
    try:
        for step in map(ast.literal_eval, options.replay.read_text().splitlines()) if options.replay else OPENING:
            trial.take(step)
        while not options.replay and len(trial.steps) < options.steps:
            trial.take(choose(random, trial.model, len(trial.steps) + 1, list(trial.cluster.requests), options.without))
        check(not trial.omissions, "reports are incomplete")
    except BaseException:
        print(f"The steps of --seed={options.seed}:", *trial.steps, *trial.omissions, sep="\n", file=sys.stderr)
        raise
    print(f"{len(trial.steps)} steps, {trial.reads[True]} values and {trial.reads[False]} refused reads agree with the model")


if __name__ == "__main__":
    main()
