"""Random people do random things. After each step, every credential tries every secret, and `access_model.py` says who may. It needs a new cluster.

People grant, share, rename, restore and leave. These must agree with the model:

- reads by every credential, at the four APIs and the agent's proxy. Where nothing should have changed, one of them is enough;
- `policy explain`, capabilities and `access who`. An answer that should be unchanged is checked at every seventh step;
- `audit query` and a request's list of reads, which must have exactly the secrets that were read;
- `conclave run`, which must start each service unless the step has warned of that;
- reports, which may omit nothing of a leaver, and nobody who gains access.

The model has no rotations of secrets, copies, quotas, audit filters or node failures.
A failure prints its steps: pass them to `--replay FILE`, and delete lines to find those that matter.
"""

import argparse
import ast
import re
import sys
from collections import defaultdict
from datetime import UTC, datetime
from pathlib import Path
from random import Random

from access_model import (
    IMPORTED,
    KEY,
    PROJECTS,
    ROOT,
    SECRETS,
    Model,
    Reading,
    Verdict,
    allows,
    holder_of,
    project_of,
)
from access_model_activity import Activity
from access_model_cluster import Cluster, Refused
from access_model_names import canonical
from access_model_reads import WAYS, Reader
from access_model_reports import Changes, Read, Reports
from access_model_steps import OPENING, TOUR, Step, choose
from basics import check, equal, eventually
from wire import TOKEN

WAYS_BACK = ("restore", "revert_", "undelete", "import_")
# These reach a project's secret through a reference.
FLAT_WAYS = ("google", "azure")
GAINS = "Access is gained by"


def actor_of(step: Step) -> str:
    return step[1] if "#" in str(step[1]) and step[0] != "leak" else ROOT


class Trial:
    def __init__(self, one_way: bool) -> None:
        self.model, self.cluster = Model(), Cluster()
        self.reader = Reader(TOKEN, from_memory=False)
        self.reports = Reports(self.cluster)
        self.activity = Activity(self.cluster)
        self.one_way = one_way
        self.steps: list[str] = []
        # After these, the model and the cluster still agree, so the run goes on.
        self.wrong_reports: dict[str, list[str]] = defaultdict(list)
        self.changes = Changes()
        self.reads = {True: 0, False: 0}
        self.check_logins([])

    def take(self, step: Step) -> None:
        kind, *arguments = step
        self.steps.append(f"{step}  # {len(self.steps) + 1}")
        before, after = self.model, self.model.copy()
        expected = getattr(after, kind)(*arguments)
        after.drop_previews_of_production()
        actor = actor_of(step)
        meets_deny = holder_of(actor) in before.now.bars
        if kind in ("offboard", "leak"):
            self.check_created(arguments[0])

        self.cluster.warnings.clear()
        try:
            said = getattr(self.cluster, kind)(*arguments)
        except Refused as refusal:
            self.steps[-1] += ", refused"
            check(expected != Verdict.ACCEPT or meets_deny, f"the model allows this step: {refusal}")
        else:
            check(expected != Verdict.REFUSE, "the model forbids this step")
            self.model = after
            self.cluster.now = after.now
        warnings = list(self.cluster.warnings)
        if kind == "import_again":
            self.follow_import(*arguments[1:])
        self.cluster.attach_flat_names()

        # Ended credentials pile up. They are tried as they end, and after each step that could revive them.
        earlier = [one for one in self.cluster.credentials if "#" in one] if kind.startswith(WAYS_BACK) else before.valid()
        eventually(lambda: self.previews() == self.model.now.previews, "the previews differ")
        self.check_logins(earlier)
        since = datetime.now(UTC).isoformat()
        reads = self.check_reads(earlier, kind.startswith(WAYS_BACK))
        self.check_released_names(before)
        self.check_safeguards()

        for report, text in self.reports.compare(self.model, reads, since, len(self.steps)):
            self.note(report, text)
        for report, text in self.activity.compare(self.model, len(self.steps)):
            self.note(report, text)
        if self.model is after:
            self.check_report(step, before, said)
        self.check_services(actor, before, warnings)
        # A preview whose expiry waits would go at a moment that the model does not know.
        if kind == "expire_preview" and self.model is after and arguments[1] in after.now.previews:
            self.cluster.extend_preview(ROOT, arguments[1], 86_400)
        for secret in set(self.model.exposed()) - set(before.exposed()):
            findings = [str(one) for one in self.cluster.get("sys/doctor")["findings"] if "unguarded-reference" in str(one)]
            self.must_name("doctor", findings, secret)

    def previews(self) -> set[str]:
        projects = self.cluster.get("sys/projects")["key_info"].values()
        return {canonical(project["name"]) for project in projects if any(one["preview"] for one in project["environments"])}

    def note(self, report: str, text: str) -> None:
        self.wrong_reports[report].append(f"step {len(self.steps)}, {report}: {text}")

    def must_name(self, what: str, said: list[str], *names: str) -> None:
        if not any(all(re.search(rf"\b{name}\b", canonical(line)) for name in names) for line in said):
            self.note(what, f"it omits {' '.join(names)}: {said}")

    def check_created(self, maker: str) -> None:
        listed = [str(one) for one in self.cluster.created(maker)]
        for key in self.model.made_by(maker):
            if self.model.exists(key.place) and key.name != maker:
                self.must_name("`created`", listed, project_of(key.place), key.name.removesuffix(KEY))

    def check_report(self, step: Step, before: Model, said: object) -> None:
        if step[0] == "offboard":
            for secret in before.written_by(step[1]):
                self.must_name("what to rotate", [str(said).partition("to rotate")[2]], f"secret/{secret}")
        if step[0].startswith(WAYS_BACK):
            lines = [*(said.get("warnings") or []), *said["data"].get("warnings", [])] if isinstance(said, dict) else str(said).splitlines()
            for holder in self.cluster.logins:
                earlier = before.rights(holder)
                if any(not allows(earlier, source) for source in self.model.rights(holder)):
                    self.must_name("who gains", [line for line in lines if GAINS in line], holder)

    def check_services(self, actor: str, before: Model, warnings: list[str]) -> None:
        """Every service starts, unless a warning has said otherwise."""
        model = self.model
        warnings = [canonical(line) for line in warnings if GAINS not in line]
        for service in sorted((model.locked_out() - before.locked_out()) | (model.without_variable() - before.without_variable())):
            # An environment may get a service before it has a secret.
            if service not in before.granted("service") and model.now.versions[f"{service.place}/app"].id in model.now.destroyed:
                continue
            is_named = any(re.search(rf"\b({service.name}|{service.place})\b", line) for line in warnings)
            # A warning only counts what the actor may not see.
            is_counted = bool(warnings) and actor != ROOT and not before.role(actor, service.place)
            if not is_named and not is_counted:
                self.note("lockout", f"{service.name} of {service.place} no longer starts with its key, after the warnings {warnings}")

        for service in model.granted("service"):
            value, variable = model.read(service.name, f"{service.place}/app").value, model.variable_of(service)
            is_new = self.changes.is_new(service, (value, variable, model.now.names.working(service.place)))
            if is_new and value is not None and model.has_proof(service.name):
                try:
                    variables = self.cluster.start(service.name)
                    if variable and variable not in variables:
                        self.note("start", f"{service.name} does not get {variable}")
                except Refused as refusal:
                    self.note("start", f"{service.name} does not start: {refusal}")

    def follow_import(self, overwrite: bool, only: str) -> None:
        now = self.model.now
        for secret in IMPORTED:
            allowed = {None if one.id in now.destroyed else one.text: one for one in self.model.after_import(secret, overwrite, only)}
            text = self.cluster.raw_text(secret)
            found = text and text.partition("$")[0]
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

    def check_reads(self, earlier: list[str], is_way_back: bool) -> list[Read]:
        """Returns the reads that have got a value. A read that the step should not affect is made at one API, in turn."""
        valid, wrong, reads = self.model.valid(), [], []
        for number, name in enumerate(sorted({*valid, *earlier}), len(self.steps)):
            # The design leaves open whether a reference gives a preview's service the keys that the preview inherits.
            may_refer = not self.model.preview_of(holder_of(name))
            for turn, secret in enumerate(self.model.now.versions, number):
                ways = [way for way in WAYS if way not in FLAT_WAYS or (secret in SECRETS and may_refer)]
                paths = self.model.now.names.working(secret)
                direct, by_reference = (self.model.read(name, source) if name in valid else Reading() for source in (secret, secret + KEY))
                is_affected = self.changes.is_new((name, secret), (direct, by_reference, paths)) or is_way_back
                for way in ways if is_affected and not self.one_way else [ways[turn % len(ways)]]:
                    is_flat = way in FLAT_WAYS and "/" in secret
                    path = secret if is_flat else paths[turn % len(paths)]
                    expected = by_reference if is_flat else direct
                    found = self.reader.read(way, self.cluster.credentials[name], path)
                    self.reads[expected.value is not None] += 1
                    if found != expected.value:
                        wrong.append(f"{name} reads {path} by {way}: expected {expected.value!r}, found {found!r}")
                    elif found is not None:
                        reads.append(Read(name, path, way, expected, self.reader.has_end_of_access))
        check(not wrong, "\n".join(wrong))
        return reads

    def check_released_names(self, before: Model) -> None:
        for secret in SECRETS:
            for path in set(before.now.names.working(secret)) - set(self.model.now.names.working(secret)):
                equal(self.reader.read("vault", self.cluster.credentials[ROOT], path), None, f"the secret at the ended name {path}")

    def check_safeguards(self) -> None:
        now = self.model.now
        for project in filter(self.model.exists, PROJECTS):
            shown = self.cluster.get(self.cluster.project_path(project))
            equal(shown["emergency"], now.emergency[project], f"emergencies in {project}")
            equal(shown["name"], self.cluster.present(project), "the project's name")
            for one in shown["environments"]:
                place = f"{project}/{canonical(one['name'])}"
                equal((one["production"], one["approve_changes"]), (place in now.production, place in now.guarded), f"production and approval of {place}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=42)
    parser.add_argument("--steps", type=int, default=77)
    parser.add_argument("--without", nargs="+", default=[], help="leave out the steps that have one of these words")
    parser.add_argument("--one-way", action="store_true", help="make each read at one API, in turn, which is quicker")
    parser.add_argument("--tour", action="store_true", help="begin with sequences that chance seldom draws")
    parser.add_argument("--replay", type=Path, help="a file with steps, as a failure prints them")
    options = parser.parse_args()
    random, trial = Random(options.seed), Trial(options.one_way)
    try:
        for step in map(ast.literal_eval, options.replay.read_text().splitlines()) if options.replay else OPENING + TOUR * options.tour:
            trial.take(step)
        while not options.replay and len(trial.steps) < options.steps:
            trial.take(choose(random, trial.model, len(trial.steps) + 1, list(trial.cluster.requests), options.without))
        for report, text in trial.activity.compare_messages(trial.model):
            trial.note(report, text)
        check(not trial.wrong_reports, f"these reports are wrong: {', '.join(trial.wrong_reports)}")
    except BaseException:
        examples = [line for lines in trial.wrong_reports.values() for line in lines[:4]]
        print(f"The steps of --seed={options.seed}:", *trial.steps, *examples, sep="\n", file=sys.stderr)
        raise
    print(f"{len(trial.steps)} steps, {trial.reads[True]} values and {trial.reads[False]} refused reads agree with the model")


if __name__ == "__main__":
    main()
