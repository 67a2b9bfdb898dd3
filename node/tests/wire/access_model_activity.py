"""Compares the activity of projects, and the messages about it, with the model."""

import json
import re
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from access_model import (
    PREVIEWS,
    PROJECTS,
    ROOT,
    Model,
    Version,
    environment_of,
    holder_of,
    project_of,
)
from access_model_cluster import Cluster, Refused
from access_model_names import canonical
from access_model_reports import TURNS, Changes, secret_at

# The leader compares a busy project every ten seconds.
PATIENCE_S = 30


class Activity:
    """Each method yields the name and the text of each disagreement."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.changes = Changes()
        self.values: set[str] = set()
        self.messages: list[Any] = []
        messages = self.messages

        class Hook(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                messages.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
                self.send_response(200)
                self.end_headers()

            def log_message(self, *_: Any) -> None:
                pass

        server = ThreadingHTTPServer(("127.0.0.1", 0), Hook)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        # The first project is selected as a whole, and of the second only production.
        self.selected = PROJECTS[0], f"{PROJECTS[1]}/prod"
        cluster.post("sys/alerts/receivers/model", url=f"http://127.0.0.1:{server.server_port}/", topics=["changes"], projects=self.selected)

    def values_in(self, found: object) -> list[str]:
        words = set(re.findall(r"[\w/-]+", json.dumps(found)))
        return sorted(self.values & words)

    def compare(self, model: Model, turn: int) -> Iterator[tuple[str, str]]:
        self.values |= {version.text for version in model.now.versions.values() if version.text}
        for project in filter(model.exists, PROJECTS):
            for number, credential in enumerate([ROOT, *model.valid()], turn):
                outcome = model.role(credential, project), model.now.bars.get(holder_of(credential)), model.now.names.working(project)
                if self.changes.is_new((credential, project), outcome) or credential == ROOT or not number % TURNS:
                    yield from self.compare_view(model, credential, project)

    def compare_view(self, model: Model, credential: str, project: str) -> Iterator[tuple[str, str]]:
        try:
            entries = self.cluster.send("GET", f"{self.cluster.project_path(project)}/activity?limit=500", credential)["data"]["entries"]
        except Refused:
            entries = None
        if (entries is not None) != bool(model.role(credential, project)):
            yield "activity", f"{credential} has the role {model.role(credential, project)} in {project}, and gets {entries}"
        if entries is None:
            return
        if values := self.values_in(entries):
            yield "activity", f"{credential} sees the values {values}"

        # The model has no right to list, so the cluster says whether the caller has it.
        of_secrets = [entry for entry in entries if entry["kind"] == "secret"]
        for path in {entry["path"].removeprefix("secret/") for entry in of_secrets}:
            if path != self.cluster.present(canonical(path)):
                yield "activity", f"{credential} sees the former name {path}"
            if holder_of(credential) in model.now.bars and not self.may_list(credential, path):
                yield "activity", f"{credential} sees {path}, and may not list it"

        for secret, version in model.now.versions.items():
            if project_of(secret) == project and holder_of(credential) not in model.now.bars:
                authors = [entry["by"] for entry in of_secrets if secret_at(entry["path"]) == secret]
                if not authors or not self.has_author(authors, secret, version):
                    yield "activity", f"{credential} sees the authors {authors} of {secret}, and not {version.author}"

    def has_author(self, authors: list[str], secret: str, version: Version) -> bool:
        """Only what people have written is compared. A copied value keeps its author in the model, and a service has its role's name."""
        person = holder_of(version.author)
        return person not in self.cluster.entities or secret in PREVIEWS or version.id != version.text or person in authors

    def may_list(self, credential: str, path: str) -> bool:
        try:
            return "app" in self.cluster.send("LIST", f"secret/metadata/{environment_of(path)}/", credential)["data"]["keys"]
        except Refused:
            return False

    def compare_messages(self, model: Model) -> Iterator[tuple[str, str]]:
        """At the end of a run, the receiver gets one more change of each project, and has only what it has selected."""
        places = [f"{project}/prod" for project in PROJECTS if model.exists(project)]
        last = {f"secret/{self.cluster.present(place)}/last" for place in places if place not in model.now.guarded}
        for path in last:
            self.cluster.post(path.replace("secret/", "secret/data/"), data={"key": "value"})

        deadline = time.monotonic() + PATIENCE_S
        while (missing := last - {entry.get("path") for _, entry in self.told()}) and time.monotonic() < deadline:
            time.sleep(0.1)
        if missing:
            yield "messages", f"none has {sorted(missing)}"
        if values := self.values_in(self.messages):
            yield "messages", f"they have the values {values}"

        seen = set()
        for project, entry in self.told():
            if project not in self.selected and f"{project}/{canonical(entry['environment'] or '')}" not in self.selected:
                yield "messages", f"{entry} of {project} is not selected"
            if entry["kind"] == "secret" and entry["action"] in ("added", "changed"):
                write = secret_at(entry["path"]), entry["version"], entry["time"]
                if write in seen:
                    yield "messages", f"{entry} is sent twice"
                seen.add(write)

    def told(self) -> list[tuple[str, Any]]:
        return [(canonical(message["data"]["project"]), entry) for message in list(self.messages) for entry in message["data"]["entries"]]
