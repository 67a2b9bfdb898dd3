"""Measures what a guarded key costs, beside mitmproxy and nginx, which only set the header.

Usage: guarded_keys.py PROGRAM --nginx PROGRAM --mitmdump PROGRAM [--requests 5000] [--megabytes 1000]

`make test-all` installs both peers. curl sends small requests over one connection, to an nginx that plays the provider and refuses
requests without the real key. The systems take turns, and the median turn counts. Conclave's figures are those of `conclave run`
and one node of `conclave dev` together. The peak of memory is taken for a download of one megabyte, and for a large one.
"""

import argparse
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "node/tests/wire"))
import certificates
from basics import check, eventually, free_port

KEY = "sk-real-7Kq2x9Lm3Zr8w1Nv3bVn8KpRs2YhGd5Jm6UeT4c"
TURNS = 5
NGINX = """
daemon off; master_process off; pid {name}.pid; error_log stderr; events {{}}
http {{
    access_log off; keepalive_requests 100000000; ssl_certificate own.pem; ssl_certificate_key own.key;
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    {servers}
}}
"""
PROVIDER = """server {{
    listen 127.0.0.1:{port} ssl; root .;
    if ($http_authorization != "Bearer {key}") {{ return 401; }}
    location = /small {{ return 200 '{{"object":"list","data":[]}}'; }}
}}"""
REVERSE_PROXY = """upstream provider {{ server 127.0.0.1:{provider}; keepalive 4; keepalive_requests 100000000; }}
server {{
    listen 127.0.0.1:{port} ssl;
    location / {{
        proxy_pass https://provider; proxy_http_version 1.1; proxy_buffering off;
        proxy_set_header Connection ""; proxy_set_header Authorization "Bearer {key}";
    }}
}}"""


@dataclass
class System:
    name: str
    pids: list[int]
    url: str
    # The variables of curl. KEY is what it sends as the key.
    variables: dict[str, str]
    turns_us: list[float] = field(default_factory=list)

    def fetch(self, path: str, count: int = 1) -> None:
        command = ["curl", "-sS", "--http1.1", "-H", f"Authorization: Bearer {self.variables['KEY']}", "-w", "%{stderr}%{http_code} ", f"{self.url}/{path}?[1-{count}]"]
        statuses = subprocess.run(command, env={"PATH": os.environ["PATH"], **self.variables}, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, check=True).stderr
        check(statuses == "200 " * count, f"{self.name} has answered {set(statuses.split())}")

    def processor_us(self) -> float:
        threads = (thread for pid in self.pids for thread in Path(f"/proc/{pid}/task").iterdir())
        return sum(int((thread / "schedstat").read_text().split()[0]) for thread in threads) / 1000

    def peak_mib(self, path: str) -> float:
        for pid in self.pids:
            Path(f"/proc/{pid}/clear_refs").write_text("5")
        self.fetch(path)
        return sum(int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) for pid in self.pids) / 1024


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Bench(ExitStack):
    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__()
        self.options = options
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.authority = certificates.authority(self.folder)
        certificates.issued(self.folder, "/CN=provider", "subjectAltName=IP:127.0.0.1")
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder)}
        self.provider = free_port()
        self.url = f"https://127.0.0.1:{self.provider}"
        self.start_nginx("provider", PROVIDER, self.provider)

    def start(self, *command: str, **pipes: int) -> subprocess.Popen[str]:
        process = self.enter_context(subprocess.Popen(command, env=self.environment, cwd=self.folder, text=True, **pipes))
        self.callback(process.terminate)
        return process

    def start_nginx(self, name: str, servers: str, port: int) -> int:
        (self.folder / f"{name}.conf").write_text(NGINX.format(name=name, servers=servers.format(port=port, provider=self.provider, key=KEY)))
        process = self.start(self.options.nginx, "-e", "stderr", "-p", str(self.folder), "-c", f"{name}.conf")
        eventually(lambda: listens(port), f"the {name} does not listen")
        return process.pid

    def nginx(self) -> System:
        port = free_port()
        pid = self.start_nginx("proxy", REVERSE_PROXY, port)
        return System("nginx", [pid], f"https://127.0.0.1:{port}", {"KEY": "none", "CURL_CA_BUNDLE": self.authority})

    def mitmproxy(self) -> System:
        port = free_port()
        settings = [f"confdir={self.folder}", f"ssl_verify_upstream_trusted_ca={self.authority}", "stream_large_bodies=100k"]
        process = self.start(self.options.mitmdump, "--quiet", "--listen-host=127.0.0.1", f"--listen-port={port}",
                             f"--modify-headers=/~q/Authorization/Bearer {KEY}", *(f"--set={setting}" for setting in settings))
        eventually(lambda: listens(port), "mitmproxy does not listen")
        variables = {"KEY": "none", "HTTPS_PROXY": f"http://127.0.0.1:{port}", "CURL_CA_BUNDLE": str(self.folder / "mitmproxy-ca-cert.pem")}
        return System("mitmproxy", [process.pid], self.url, variables)

    def conclave(self) -> System:
        def run(*arguments: str) -> None:
            subprocess.run([self.options.program, *arguments], env=self.environment, cwd=self.folder, stdout=subprocess.DEVNULL, check=True)

        run("dev", "--base-port=0", "--detach", "--json", "--nodes=1", "--dir=cluster")
        self.callback(run, "dev", "--stop", "cluster")
        cluster = json.loads((self.folder / "cluster/cluster.json").read_text())
        node = cluster["nodes"][0]
        self.environment |= {"CONCLAVE_ADDR": node["api_addr"], "CONCLAVE_CACERT": cluster["ca_cert"], "CONCLAVE_TOKEN": cluster["root_token"]}
        run("write", "sys/config/outbound", "allowed_networks=127.0.0.1/32", f"ca_cert=@{self.authority}")
        run("project", "create", "bench")
        run("set", "-project=bench", f"-guard=127.0.0.1:{self.provider}", f"KEY={KEY}")

        script = 'echo "$KEY $HTTPS_PROXY $CURL_CA_BUNDLE"; exec sleep infinity'
        process = self.start(self.options.program, "run", "-project=bench", "--", "sh", "-c", script, stdout=subprocess.PIPE)
        variables = dict(zip(("KEY", "HTTPS_PROXY", "CURL_CA_BUNDLE"), process.stdout.readline().split(), strict=True))
        return System("Conclave", [process.pid, node["pid"]], self.url, variables)


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    for peer in ("--nginx", "--mitmdump"):
        parser.add_argument(peer, type=os.path.abspath, required=True)
    parser.add_argument("--requests", type=int, default=5000)
    parser.add_argument("--megabytes", type=int, default=1000)
    options = parser.parse_args()

    with Bench(options) as bench:
        for name, megabytes in (("short", 1), ("long", options.megabytes)):
            with (bench.folder / name).open("wb") as file:
                file.writelines(os.urandom(1_000_000) for _ in range(megabytes))
        systems = [bench.conclave(), bench.mitmproxy(), bench.nginx()]

        # The first turn only warms up.
        for _ in range(TURNS + 1):
            for system in systems:
                before = system.processor_us()
                system.fetch("small", options.requests)
                system.turns_us.append((system.processor_us() - before) / options.requests)
        costs = [statistics.median(system.turns_us[1:]) for system in systems]

        print(f"| system | processor time of a small request, µs | of mitmproxy's | peak memory with 1 MB, MiB | with {options.megabytes} MB, MiB |")
        print("|---" * 5 + "|")
        for system, cost in zip(systems, costs, strict=True):
            print(f"| {system.name} | {cost:.0f} | {cost / costs[1]:.0%} | {system.peak_mib('short'):.0f} | {system.peak_mib('long'):.0f} |")


if __name__ == "__main__":
    main()
