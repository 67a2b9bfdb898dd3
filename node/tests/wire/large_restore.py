"""Measures restores at one node that has many tokens. It needs Linux and wrk.

    python large_restore.py PROGRAM [--count 1000000]
"""

import argparse
import json
import os
import re
import subprocess
import tempfile
import time
from pathlib import Path

from basics import equal

COUNT_MAX = 2_000_000
STEP_S_MAX = 1800
IDLE_S = 10


def measure(program: str, folder: Path, count: int) -> None:
    cluster = json.loads((folder / "cluster/cluster.json").read_text())
    node, root = cluster["nodes"][0], cluster["root_token"]
    variables = {"VAULT_ADDR": node["api_addr"], "VAULT_TOKEN": root, "VAULT_CACERT": cluster["ca_cert"], "HOME": str(folder),
                 "PATH": os.environ["PATH"]}

    def run(*command: str, check: bool = True) -> str:
        return subprocess.run(command, env=variables, cwd=folder, capture_output=True, text=True, timeout=STEP_S_MAX, check=check).stdout

    def processor_s() -> float:
        return sum(map(int, Path(f"/proc/{node['pid']}/stat").read_text().split()[13:15])) / os.sysconf("SC_CLK_TCK")

    run(program, "operator", "snapshot", "save", "empty.snap")
    token = run(program, "token", "create", "-policy=default", "-field=token").strip()
    (folder / "create.lua").write_text("""wrk.method, wrk.body = "POST", '{"policies":["default"],"no_parent":true}'""")
    made = 0
    while made < count:
        report = run("wrk", "-t1", "-c64", "-d2s", "-screate.lua", f"-HX-Vault-Token: {root}", f"{node['api_addr']}/v1/auth/token/create")
        (answered,) = re.findall(r"(\d+) requests in", report)
        equal("Non-2xx" in report or answered == "0", False, f"failed requests: {report}")
        made += int(answered)
    print(f"{made} tokens", flush=True)
    for step in ("save full.snap", "restore -dry-run full.snap", "restore full.snap", "undo", "restore empty.snap"):
        began = time.monotonic()
        run(program, "operator", "snapshot", *step.split())
        seconds = time.monotonic() - began
        equal(bool(run(program, "token", "lookup", token, check=False)), "empty" not in step, f"the token after {step}")
        peak_kib = int(Path(f"/proc/{node['pid']}/status").read_text().split("VmHWM:")[1].split()[0])
        print(f"{step}: {seconds:.1f} s; peak so far {peak_kib >> 10} MiB", flush=True)
    before = processor_s()
    time.sleep(IDLE_S)
    print(f"idle afterwards: {(processor_s() - before) / IDLE_S:.0%} of a core; backup {(folder / 'full.snap').stat().st_size >> 20} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures restores at one node that has many tokens.")
    parser.add_argument("program")
    parser.add_argument("--count", type=int, default=1_000_000, help="of tokens, at least")
    arguments = parser.parse_args()
    if arguments.count > COUNT_MAX:
        parser.error(f"--count must be at most {COUNT_MAX}")
    program = str(Path(arguments.program).resolve())
    with tempfile.TemporaryDirectory(prefix="conclave-large-") as folder:
        flags = ["-detach", "-base-port=0", "-nodes=1", f"-dir={folder}/cluster"]
        subprocess.run([program, "dev", *flags], stdout=subprocess.DEVNULL, timeout=120, check=True)
        try:
            measure(program, Path(folder), arguments.count)
        finally:
            subprocess.run([program, "dev", f"-stop={folder}/cluster"], stdout=subprocess.DEVNULL, timeout=120, check=False)


if __name__ == "__main__":
    main()
