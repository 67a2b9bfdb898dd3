"""One node of `CONCLAVE` without TLS, for the tools that read its OpenAPI description."""

import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import requests

# Nothing listens there.
NOWHERE = "127.0.0.1:1"


@dataclass
class Node:
    url: str
    token: str
    folder: Path

    def ask(self, path: str, body: dict[str, Any] | None = None) -> Any:
        """Reads, or writes the body. It must succeed."""
        method = "GET" if body is None else "POST"
        answer = requests.request(method, f"{self.url}/{path}", json=body, headers={"X-Vault-Token": self.token}, timeout=120)
        assert answer.ok, f"{method} {path}: {answer.status_code} {answer.text}"
        return answer.json() if answer.content else None

    def description(self, by_type: bool) -> dict[str, Any]:
        return self.ask(f"sys/internal/specs/openapi?generic_mount_paths={by_type}")


@contextmanager
def running() -> Iterator[Node]:
    dev = [Path(os.environ["CONCLAVE"]).resolve(), "dev"]
    with tempfile.TemporaryDirectory() as folder:
        # Neither the developer's credentials nor a cloud's metadata service.
        env = {"HOME": folder, "AWS_EC2_METADATA_DISABLED": "true", "GCE_METADATA_HOST": NOWHERE}
        env |= dict.fromkeys(["AWS_ENDPOINT_URL", "AZURE_POD_IDENTITY_AUTHORITY_HOST", "AZURE_AUTHORITY_HOST"], f"http://{NOWHERE}")
        start = [*dev, "--nodes", "1", "--no-tls", "--base-port", "0", "--detach", "--json", "--dir", f"{folder}/node"]
        cluster = json.loads(subprocess.check_output(start, env=env, cwd=folder))
        try:
            yield Node(f"{cluster['nodes'][0]['api_addr']}/v1", cluster["root_token"], Path(folder))
        finally:
            subprocess.run([*dev, "--stop", f"{folder}/node"], env=env, check=True, capture_output=True)
