"""Measures `conclave scan` with 1,000 secrets of three fields, on a new cluster. No test runs it.

Usage: CONCLAVE=PROGRAM CLUSTER_JSON=FILE BAO= large_scan.py [MEGABYTES]
"""

import base64
import json
import os
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from basics import equal
from wire import NODES, environment, request

PROGRAM = Path(os.environ["CONCLAVE"]).resolve()
SOURCES = Path(__file__).resolve().parents[2] / "server/src"
SECRETS, MEGABYTE = 1_000, 1_000_000
RANDOM = random.Random(1)


def fill() -> str:
    """Returns one of the values."""
    for number in range(SECRETS):
        key = f"sk_live_{RANDOM.randbytes(12).hex()}"
        data = {"API_KEY": key, "DB_URL": f"postgres://app:{RANDOM.randbytes(10).hex()}@db.example/app", "LOG_LEVEL": "info"}
        equal(request(NODES[0]["api_addr"], "POST", f"/v1/secret/data/scan/{number}", {"data": data}).status, 200, "a write")
    return key


def measure(name: str, folder: Path, *flags: str) -> None:
    began, before = time.monotonic(), sum(os.times()[2:4])
    done = subprocess.run([PROGRAM, "scan", "-format=json", *flags], cwd=folder, env=environment(NODES[0]), capture_output=True, check=False)
    seconds, processor, result = time.monotonic() - began, sum(os.times()[2:4]) - before, json.loads(done.stdout)
    equal(([find["file"] for find in result["finds"]], result["secrets"]), (["planted"], SECRETS), "finds and secrets")
    print(f"{name}: {result['bytes'] / MEGABYTE:.0f} MB in {seconds:.2f} s, with {processor:.2f} s of the client's processor time", flush=True)


def main() -> None:
    megabytes = int(sys.argv[1]) if sys.argv[1:] else 1_000
    contents = {
        "source code": b"".join(path.read_bytes() for path in sorted(SOURCES.rglob("*.rs"))),
        "random bytes": RANDOM.randbytes(MEGABYTE),
        "Base64": base64.encodebytes(RANDOM.randbytes(MEGABYTE)),
        "logs with two kinds of escapes": b"".join(b'{"n": %d, "text": "GET \\"/find?q=a%%20b\\" was answered in time"}\n' % n for n in range(20_000)),
    }
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "planted").write_text(fill())
        subprocess.run("git init -q && git add planted", shell=True, cwd=folder, check=True)
        for _ in range(3):
            measure("-staged", folder, "-staged")
        for kind, content in contents.items():
            for number in range(megabytes):
                (folder / str(number)).write_bytes(content[:MEGABYTE])
            measure(kind, folder)


if __name__ == "__main__":
    main()
