"""Follows the command in a message, and compares what all people and services can do before and after."""

import http.client
import json
import os
import re
import shlex
import ssl
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from advice_texts import commands_in
from wire import CA_CERT, NODES, TOKEN, check, environment, equal

ADDRESS = NODES[0]["api_addr"]
FOLDER = tempfile.TemporaryDirectory(prefix="conclave-wire-")
# By the names of people and services.
TOKENS = {"admin": TOKEN}
# The secrets at which rights are compared, below `secret/`.
SECRETS: list[str] = []
ADMINISTRATION = ["sys/policies/acl/any", "identity/entity/name/any", "auth/token/create", "sys/teams/any", "secret/data/any"]


def run(line: str, who: str = "admin", code: int = 0) -> str:
    """Returns all that the command has printed."""
    done = subprocess.run([os.environ["CONCLAVE"], *shlex.split(line)], env=environment(NODES[0], TOKENS[who]), cwd=FOLDER.name,
                          stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False)
    output = f"{done.stdout}\n{done.stderr}"
    equal(done.returncode, code, f"{who} runs conclave {line}: {output}")
    return output


def suggested(message: str, start: str) -> str:
    """The first command in a message that has these first words."""
    lines = [command.removeprefix("conclave ") for command, _ in commands_in(message) if command.startswith(f"conclave {start}")]
    check(lines, f"no 'conclave {start}' in: {message}")
    return lines[0]


def follow(message: str, start: str, who: str = "admin", code: int = 0, **placeholders: str) -> str:
    """Runs a suggested command, with nothing changed but its placeholders. `-yes` stands for a person's answer to its question."""
    line = re.sub(r"\b[A-Z_]+\b", lambda word: placeholders.get(word[0], word[0]), suggested(message, start))
    asks = line.startswith(("access approve", "operator snapshot undo"))
    return run(f"{line} -yes" if asks else line, who, code)


def access(address: str = ADDRESS) -> set[str]:
    """Each capability, and each marked value that a read returns: a shared key is read without a capability on its secret."""
    scheme, host = address.split("://")
    tls = ssl.create_default_context(cafile=CA_CERT)
    # One connection for all: a handshake for each of these requests would take most of the test's time.
    connection = http.client.HTTPSConnection(host, context=tls) if scheme == "https" else http.client.HTTPConnection(host)

    def ask(path: str, token: str, body: object = None) -> Any:
        connection.request("POST" if body else "GET", f"/v1/{path}", json.dumps(body) if body else None, {"X-Vault-Token": token})
        answer = connection.getresponse()
        check(answer.status in (200, 400, 403, 404), f"{path}: {answer.status}")
        return json.load(answer).get("data") or {}

    projects = {secret.partition("/")[0] for secret in SECRETS}
    paths = ADMINISTRATION + [f"sys/projects/{project}{below}" for project in projects for below in ("", "/members/any")]
    paths += [f"secret/{endpoint}/{secret}" for secret in SECRETS for endpoint in ("data", "metadata", "destroy")]
    found = set()
    for who in TOKENS.keys() - {"admin"}:
        for path, capabilities in ask("sys/capabilities", TOKEN, {"token": TOKENS[who], "paths": paths}).items():
            found |= {f"{who} {capability} {path}" for capability in capabilities if capability != "deny"}
            if "read" in capabilities and path.startswith("secret/data/"):
                found |= {f"{who} sees {value}" for value in re.findall(r"<(.*?)>", str(ask(path, TOKENS[who])))}
    connection.close()
    return found


@contextmanager
def access_changes(*gains: str, losers: tuple[str, ...] = (), address: str = ADDRESS) -> Iterator[None]:
    """Over a problem and its remedy, exactly this is gained, and only the `losers` lose anything."""
    before = access(address)
    yield
    after = access(address)
    equal(sorted(after - before), sorted(gains), "the access that was gained")
    equal({right.split()[0] for right in before - after}, set(losers), f"who lost access ({sorted(before - after)})")
