"""A temporary cluster, for scripts that measure one. It needs Linux."""

import json
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path


@dataclass
class Cluster:
    folder: Path
    pids: list[int]
    # With these, a command reaches the first node as root.
    variables: dict[str, str]

    def peak_mib(self) -> int:
        """The memory of the largest node."""
        return max(int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) for pid in self.pids) >> 10


@contextmanager
def temporary_cluster(program: str, nodes: int) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="conclave-large-") as folder:
        flags = ["-detach", "-base-port=0", f"-nodes={nodes}", f"-dir={folder}/cluster"]
        subprocess.run([program, "dev", *flags], stdout=subprocess.DEVNULL, timeout=120, check=True)
        try:
            started = json.loads(Path(folder, "cluster/cluster.json").read_text())
            variables = {"VAULT_ADDR": started["nodes"][0]["api_addr"], "VAULT_TOKEN": started["root_token"],
                         "VAULT_CACERT": started["ca_cert"], "HOME": folder, "TMPDIR": folder}
            yield Cluster(Path(folder), [node["pid"] for node in started["nodes"]], variables)
        finally:
            subprocess.run([program, "dev", f"-stop={folder}/cluster"], stdout=subprocess.DEVNULL, timeout=120, check=False)
