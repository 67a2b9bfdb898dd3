"""Compares what the cluster says about access with the reads that have just been made."""

import re
from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from access_model import KEY, Model, Reading, allows, holder_of
from access_model_cluster import Cluster
from access_model_names import canonical

# A question whose answer stays the same is repeated after this many steps.
TURNS = 7


class Read(NamedTuple):
    """A read by a credential that has returned a value."""

    credential: str
    path: str
    way: str
    reading: Reading
    has_end_of_access: bool


class Changes:
    """Remembers expected answers, so that a question is asked thoroughly when its answer should have changed."""

    def __init__(self) -> None:
        self.last: dict[object, object] = {}

    def is_new(self, question: object, answer: object) -> bool:
        is_new = self.last.get(question) != answer
        self.last[question] = answer
        return is_new


def secret_at(path: str) -> str:
    """Returns the model's name of the secret at a path of a report."""
    return re.sub("^secret/(data/)?|#.*", "", canonical(path))


class Reports:
    """Each method yields the name and the text of each disagreement.

    A question is asked whenever its answer should have changed, and otherwise when it is its `turn`.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        # The secrets whose values the maker of each request has got while it gave access.
        self.read_on_request: dict[str, set[str]] = defaultdict(set)
        self.changes = Changes()

    def compare(self, model: Model, reads: list[Read], since: str, turn: int) -> Iterator[tuple[str, str]]:
        for number, credential in enumerate(model.valid(), turn):
            yield from self.capabilities(model, credential, number)
            yield from self.explain(model, credential, number)
        for number, secret in enumerate(model.now.versions, turn):
            yield from self.access_who(model, secret, number)
        yield from self.lists_of_reads(model, reads)
        yield from self.audit_query(model, reads, since, turn)

    def capabilities(self, model: Model, credential: str, turn: int) -> Iterator[tuple[str, str]]:
        """Capabilities are about one path, so they do not depend on references, or on the parent of a preview."""
        paths = [f"secret/data/{path}" for secret in model.now.versions for path in model.now.names.working(secret)]
        rights = model.rights(holder_of(credential))
        if not self.changes.is_new(("capabilities", credential), (paths, rights, model.now.bars.get(holder_of(credential)))) and turn % TURNS:
            return

        found = self.cluster.post("sys/capabilities", token=self.cluster.credentials[credential].token, paths=paths)["data"]
        for path in paths:
            if ("read" in found[path]) != (secret_at(path) in rights):
                yield "capabilities", f"{credential} has {found[path]} at {path}"

    def explain(self, model: Model, credential: str, turn: int) -> Iterator[tuple[str, str]]:
        for number, secret in enumerate(model.now.versions, turn):
            reading, paths = model.read(credential, secret), model.now.names.working(secret)
            outcome = reading.is_denied, reading.value is None, paths, model.now.bars.get(holder_of(credential))
            if not self.changes.is_new(("explain", credential, secret), outcome):
                paths = [] if number % TURNS else [paths[number % len(paths)]]

            # The manual does not say what is explained if the secret or one of its targets is missing.
            if reading.value is None and not reading.is_denied:
                continue
            for path in paths:
                found = self.cluster.post("sys/policies/explain", credential, path=f"secret/data/{path}")["data"]
                if found["allowed"] == reading.is_denied:
                    yield "explain", f"{credential} at {path}: allowed is {found['allowed']}, as {found['reason']}"

    def access_who(self, model: Model, secret: str, turn: int) -> Iterator[tuple[str, str]]:
        paths = model.now.names.working(secret)
        outcomes = {one: (model.read(one, secret), model.rights(holder_of(one)) & {secret, secret + KEY}) for one in model.valid()}
        if not self.changes.is_new(("access who", secret), (paths, outcomes)) and turn % TURNS:
            return

        path = paths[turn % len(paths)]
        rows = self.cluster.get(f"sys/access/who/secret/{path}")["principals"]
        verbs = {row["name"]: set(row["may"]) for row in rows if row["kind"] == "token"}
        for credential, (reading, rights) in outcomes.items():
            found = verbs.get(self.cluster.accessors[credential], set()) & {"read", "read-raw", "read-key"}
            if reading.value is not None:
                agrees = "read" in found
            elif secret in rights:
                agrees = "read-raw" in found or ("read" in found and not reading.is_denied)
            else:
                agrees = found <= {"read-key"} and (secret + KEY not in rights or bool(found))
            if not agrees:
                yield "access who", f"{credential} may {sorted(found)} at {path}, and gets {reading}"

    def lists_of_reads(self, model: Model, reads: list[Read]) -> Iterator[tuple[str, str]]:
        listed: dict[str, set[str]] = defaultdict(set)
        for name, request in model.timed_access().items():
            holder = holder_of(request.maker)
            self.read_on_request[name] |= {secret_at(source) for read in reads if holder_of(read.credential) == holder for source in read.reading.sources}
            secrets = {secret_at(row["path"]) for row in self.cluster.get(self.cluster.request_path(name))["reads"]}
            listed[holder] |= secrets
            if unread := secrets - self.read_on_request[name]:
                yield "list of reads", f"{name} has {sorted(unread)}, which {holder} has not read"

        for read in reads:
            holder = holder_of(read.credential)
            if holder not in listed:
                continue
            lasting = model.rights(holder, with_timed=False)
            needed = {secret_at(source) for source in read.reading.sources if not allows(lasting, source)}
            if missing := needed - listed[holder]:
                yield "list of reads", f"no request of {holder} has {sorted(missing)}, after a read of {read.path} by {read.way}"
            if needed and not read.has_end_of_access:
                yield "end of access", f"it is not sent to {holder} with {read.path} by {read.way}"

    def audit_query(self, model: Model, reads: list[Read], since: str, turn: int) -> Iterator[tuple[str, str]]:
        spellings = [model.now.names.working(secret) for secret in model.now.versions]
        paths = [f"secret/{paths[turn % len(paths)]}" for paths in spellings]
        rows = self.cluster.post("sys/audit-query", paths=paths, since=since, reads=True, summary=True)["data"]["summary"]
        found = {(self.cluster.holders[row["entity_id"]], secret_at(row["path"])) for row in rows if row["entity_id"]}
        expected = {(holder_of(read.credential), secret_at(source)) for read in reads for source in read.reading.sources}
        if found != expected:
            yield "audit query", f"for {paths} it lacks {sorted(expected - found)}, and has {sorted(found - expected)} too"
