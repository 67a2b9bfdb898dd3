"""Sends generated spellings of each field to the write endpoints that OpenBao and Conclave both have, and compares the results.

Usage: [SPELLINGS_SEED=NUMBER] same_spellings.py [PATTERN]

A case is a valid request in which one field has another spelling. Both servers must accept or refuse it, and store the same.
Where nothing is stored, their responses are compared. Only the members that were equal before the case count, so that IDs and
other known differences do not. An intended difference is listed in DIFFERENT with its reason.
"""

import http.client
import itertools
import json
import os
import random
import re
import sys
import warnings
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

from basics import check
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from same_answers import OpenBao
from spelling_differences import DIFFERENT
from spelling_requests import (
    ENDPOINTS,
    ENGINES,
    LEFT_OUT,
    METHODS,
    SETUP,
    Body,
    Endpoint,
    spellings,
)
from wire import NODES, TOKEN, Answer, keep_connections, request

SEED = os.environ.get("SPELLINGS_SEED", "1")
# These members follow the clock, so they can be equal by chance.
CLOCK = re.compile(r"(time|expiration|modified|not_after|not_before|keys\.\d+)$")
NEW_NAMES = (f"n{number}" for number in itertools.count())
Members = dict[str, Any]


@dataclass
class Server:
    address: str
    token: str
    # The members after each valid request that needs no repeating, by its path.
    usual: dict[str, Members] = field(default_factory=dict)
    # What the placeholders such as `<token>` stand for at this server.
    values: dict[str, str] = field(default_factory=dict)

    def send(self, method: str, path: str, body: Body | None = None) -> Answer:
        def filled(text: str) -> str:
            return re.sub(r"<(\w+)>", lambda found: json.dumps(self.values[found[1]])[1:-1], text)

        try:
            return request(self.address, method, f"/v1/{filled(path)}", None if body is None else filled(json.dumps(body)), self.token)
        except http.client.RemoteDisconnected:
            # OpenBao closes the connection when a handler panics.
            check(self.token != TOKEN, f"Conclave has closed the connection at {path}: {body}")
            return Answer(500, {}, b"panic")

    def prepare(self) -> None:
        mounts = [(f"sys/mounts/{name}", name) for name in ENGINES] + [(f"sys/auth/{name}", name) for name in METHODS]
        for path, name in mounts:
            check(self.send("POST", path, {"type": name}).status < 300, f"{self.address}: {path}")
        self.values["userpass"] = self.send("GET", "sys/auth").json["data"]["userpass/"]["accessor"]
        for path, body, kept in SETUP:
            answer = self.send("POST", path, body)
            check(answer.status < 300, f"{self.address}: {path}: {answer.body}")
            for name, place in kept.items():
                part, member = place.split(".")
                self.values[name] = answer.json[part][member]

    def members(self, answer: Answer) -> Members:
        """Returns a response's values by their places, with placeholders for this server's IDs."""
        text = answer.body.decode() if answer.status == 200 else "{}"
        for name, value in self.values.items():
            if name != "new":
                text = text.replace(value, f"<{name}>")
        whole = json.loads(text)
        return dict(flattened({part: whole.get(part) for part in ("data", "auth")}))


def flattened(value: Any, place: str = "") -> Iterator[tuple[str, Any]]:
    """Leaves out what is empty, and sorts lists: `same_answers.py` and its kin compare the forms of responses."""
    if isinstance(value, str):
        value = decoded(value)
    if isinstance(value, dict):
        for name, member in value.items():
            yield from flattened(member, f"{place}.{name}".lstrip("."))
    elif isinstance(value, list) and value:
        yield place, sorted({json.dumps(item, sort_keys=True) for item in value})
    elif value and not CLOCK.search(place):
        yield place, value


def decoded(text: str) -> Any:
    """Returns what a certificate or a CSR says, and any other text as it is."""
    if "-cert-v01@openssh.com " in text:
        signed = serialization.load_ssh_public_identity(text.strip().encode())
        assert isinstance(signed, serialization.SSHCertificate)
        return {"principals": str(signed.valid_principals), "options": str(signed.critical_options), "extensions": str(signed.extensions)}
    if text.startswith("-----BEGIN CERTIFICATE"):
        load = x509.load_pem_x509_csr if "REQUEST-----" in text else x509.load_pem_x509_certificate
        try:
            found = load(text.encode())
            extensions = {type(one.value).__name__: str(one.value) for one in found.extensions}
            return extensions | {"subject": [part.rfc4514_string() for part in found.subject]}
        except ValueError:
            return "malformed"
    return text


@dataclass
class Outcome:
    refusal: str | None
    before: Members
    after: Members


def attempt(server: Server, endpoint: Endpoint, path: str, first: Body | None, body: Body, name: str) -> Outcome:
    """Writes `first` and then `body`. Without `first`, `body` creates an object, which is compared with one from the valid request.
    New objects get names that begin with `name`."""

    def write(sent: Body, new_name: str) -> tuple[Answer, Members]:
        server.values["new"] = new_name
        answer = server.send("POST", path, sent)
        shown = server.send("GET", endpoint.read_at.replace("<path>", path) or path) if endpoint.is_stored else answer
        if endpoint.scratch:
            server.send("DELETE", endpoint.scratch)
        return answer, server.members(shown)

    def remove() -> None:
        # Each of these makes all later requests slower.
        if "<new>" in path and re.match(r"sys/(mounts|auth)/|identity/(oidc|mfa)/|database/config", path):
            server.send("DELETE", path)

    is_new = first is None or not endpoint.is_stored or re.match(r"sys/(mounts|auth)/<new>", path) is not None
    if not is_new:
        answer, before = write(first, name)
        # Some fields have no ordinary value that is valid by itself.
        if answer.status >= 300:
            _, before = write(endpoint.body, name)
    elif (before := server.usual.get(path)) is None:
        _, before = write(endpoint.body, f"{name}-usual")
        server.usual[path] = before
        remove()
    answer, after = write(body, name)
    remove()
    return Outcome(answer.body.decode().strip() if answer.status >= 300 else None, before, after)


def difference(theirs: Outcome, ours: Outcome) -> str | None:
    if theirs.refusal is not None and ours.refusal is not None:
        return None
    if ours.refusal is not None:
        return f"refused here: {ours.refusal}"
    if theirs.refusal is not None:
        cleared = sorted(ours.before.keys() - ours.after.keys())
        return f"clears {', '.join(cleared)} here: {theirs.refusal}" if cleared else f"accepted here: {theirs.refusal}"

    places = sorted(place for place in theirs.after | ours.after if theirs.before.get(place) == ours.before.get(place))
    values = {place: (ours.after.get(place), theirs.after.get(place)) for place in places}
    differing = {place: (our, their) for place, (our, their) in values.items() if our != their}
    if differing and all(isinstance(their, list) and (our or []) == [item for item in their if item != '""'] for our, their in differing.values()):
        return "stored without blank items"
    changed = [f"{place} is {our}, not {their}" for place, (our, their) in differing.items()]
    return f"stored otherwise: {'; '.join(changed)}" if changed else None


def posted_fields(document: Body) -> dict[str, Body]:
    """Returns the fields of each write endpoint by its path, which has `{}` for each variable part and the type for the mount."""
    found = {}
    for path, item in document["paths"].items():
        content = item.get("post", {}).get("requestBody", {}).get("content", {})
        if name := content.get("application/json", {}).get("schema", {}).get("$ref"):
            mounted = re.sub(r"\{(\w+)_mount_path\}", lambda mount: mount[1].replace("_", "-"), path[1:])
            found[re.sub(r"\{\w+\}", "{}", mounted)] = document["components"]["schemas"][name.rpartition("/")[2]].get("properties", {})
    return found


def serving(shape: str, shapes: Iterable[str]) -> str | None:
    """Returns Conclave's path for one of OpenBao's. It may have a variable part where OpenBao has a path for each value."""
    matching = [ours for ours in shapes if re.fullmatch(ours.replace("{}", "[^/]+"), shape)]
    return min(matching, key=lambda ours: ours.count("{}"), default=None)


def cases(servers: list[Server], endpoint: Endpoint, shape: str, fields: Body, their_fields: Body) -> Iterator[tuple[str, str | None]]:
    """Yields the name of each case of an endpoint, with its difference."""
    path = shape.format(*endpoint.names, "x", "x")
    if endpoint.scratch:
        path = f"{endpoint.scratch.partition('/')[0]}/{path.partition('/')[2]}"

    def at_both(first: Body | None, body: Body) -> list[Outcome]:
        name = next(NEW_NAMES)
        return [attempt(server, endpoint, path, first, body, name) for server in servers]

    theirs, ours = at_both(None, endpoint.body)
    # Some endpoints have one field, and are not valid without it.
    if endpoint.body and (theirs.refusal, ours.refusal) != (None, None):
        yield shape, f"has no valid request: {theirs.refusal}, {ours.refusal}"
        return

    for name, described in fields.items():
        # OpenBao's description lacks the fields of some roles.
        if name not in their_fields and not shape.startswith("auth/jwt/role"):
            continue
        rng = random.Random(f"{SEED} {shape} {name}")
        ordinary, others = spellings(name, described, rng)
        first = endpoint.body if ordinary is None or name in endpoint.body else endpoint.body | {name: ordinary}
        for label, value in others.items():
            if rng.random() >= endpoint.share:
                continue
            # The meaning of `null` shows best in an update.
            is_update = label == "null" or "<new>" not in path or rng.random() < 0.5
            found = difference(*at_both(first if is_update else None, endpoint.body | {name: value}))
            yield f"{shape} {name} ({label})", found and f"{found} <- {json.dumps(value)[:80]}"


def main(only: str = "") -> None:
    keep_connections()
    warnings.filterwarnings("ignore", "Attribute's length must be")
    findings = []
    reasons = Counter[str]()
    with OpenBao() as bao:
        servers = [Server(bao.address, bao.token), Server(NODES[0]["api_addr"], TOKEN)]
        for server in servers:
            server.prepare()
        theirs = posted_fields(servers[0].send("GET", "sys/internal/specs/openapi").json)
        ours = posted_fields(servers[1].send("GET", "sys/internal/specs/openapi?generic_mount_paths=true").json)
        shared = {shape: ours[own] for shape in theirs if (own := serving(shape, ours))}
        waiting = sorted(shared)

        for endpoint in ENDPOINTS:
            shapes = [shape for shape in waiting if re.fullmatch(endpoint.pattern, shape)]
            if not shapes:
                findings.append(f"no endpoint of both servers matches {endpoint.pattern}")
            waiting = [shape for shape in waiting if shape not in shapes]
            for shape in filter(re.compile(only).search, shapes):
                for name, found in cases(servers, endpoint, shape, shared[shape], theirs[shape]):
                    reason = next((reason for pattern, reason in DIFFERENT if re.search(pattern, f"{name} {found}")), None) if found else "same"
                    reasons[reason or "unexplained"] += 1
                    if not reason:
                        print(name, found, flush=True)

    findings += [f"{shape} is neither compared nor left out" for shape in waiting if not any(re.fullmatch(pattern, shape) for pattern in LEFT_OUT)]
    if reasons["unexplained"]:
        findings.append("the differences above have no reason")
    if not only and "SPELLINGS_SEED" not in os.environ:
        findings += [f"no longer different, so take it off the list: {reason}" for _, reason in DIFFERENT if reason not in reasons]
    print(f"seed {SEED}: {reasons.total()} cases at {len(shared) - len(waiting)} endpoints, {len(waiting)} left out")
    print("\n".join(f"{count:6} {reason}" for reason, count in reasons.most_common()))
    check(not findings, "\n".join(findings))


if __name__ == "__main__":
    main(*sys.argv[1:])
