"""The rows of `delivery_table.py` for templates, the proxy and `run`. It kills nodes, so it needs a cluster of its own."""

import contextlib
import json
import os
import signal
import time
from collections.abc import Callable, Iterator
from typing import Any

from agent_runs import CONCLAVE, CONNECTION, Run
from databases import PostgreSql
from delivery_table import SECRET, SHELL, TEMPLATE, Held, Table, Way, read_held
from wire import NODES, check, equal, eventually, free_port, request

TTL_S = 30
ROLE = "auth/approle/role/project.shop.prod.web"
VARIABLES = CONNECTION | {"VAULT_ADDR": ",".join(node["api_addr"] for node in NODES)}
UNTIL_ORPHANED = "while kill -0 $PPID; do sleep 1; done"


def ask(method: str, path: str, body: object = None) -> Any:
    eventually(lambda: request(NODES[0]["api_addr"], "GET", "/v1/sys/health?standbyok=true").status == 200, "the cluster serves")
    answer = request(NODES[0]["api_addr"], method, f"/v1/{path}", body)
    check(answer.status < 300, f"{method} {path}: {answer.body!r}")
    return answer.json


class Deliverer(Run):
    def __init__(self, words: list[str], files: dict[str, str] | None = None, **variables: str) -> None:
        super().__init__()
        self.words, self.variables = [CONCLAVE, *words], VARIABLES | variables
        for name, text in (files or {}).items():
            (self.folder / name).write_text(text)
        self.start(self.words, self.variables)

    def restart(self) -> None:
        self.process.kill()
        self.process.wait()
        self.start(self.words, self.variables)

    def as_way(self, name: str) -> Way:
        def restart() -> None:
            # A file that differs is written again.
            with (self.folder / "held").open("a") as file:
                file.write(" ")
            self.restart()
            eventually(lambda: not self.text("held").endswith(" "), f"{name} delivers nothing after its restart")

        return Way(name, lambda: read_held(self.folder), restart)


def agent(service: dict[str, str], **blocks: object) -> Deliverer:
    method = {"type": "approle", "config": {"role_id_file_path": "role_id", "secret_id_file_path": "secret_id"}}
    config = {"auto_auth": {"method": [method]}, "cache": {"persist": {"type": "file", "path": "cache"}}, **blocks}
    return Deliverer(["agent", "-config=agent.json"], service | {"agent.json": json.dumps(config)})


class ProxyClient:
    """Asks again and again, and keeps what it has if that fails. The proxy keeps no certificates, so it replaces its own."""

    def __init__(self, service: dict[str, str]) -> None:
        self.address = f"127.0.0.1:{free_port()}"
        self.proxy = agent(service, listener=[{"type": "tcp", "address": self.address, "tls_disable": True}], api_proxy={"use_auto_auth_token": True})
        self.last: Held | None = None
        self.issued: dict[str, Any] = {}

    def send(self, path: str, body: object = None, token: str | None = None) -> Any:
        return request(f"http://{self.address}", "POST" if body else "GET", f"/v1/{path}", body, token).json

    def held(self) -> Held | None:
        with contextlib.suppress(OSError, KeyError):
            account, user = self.send(SECRET)["data"]["data"]["account"], self.send("database/creds/app")["data"]
            if not self.last or self.last.username != user["username"] or self.issued["expiration"] < time.time() + TTL_S / 2:
                self.issued = self.send("pki/issue/app", {"common_name": "app"})["data"]
            self.last = Held(account, user["username"], user["password"], self.issued["certificate"], self.issued["private_key"])
        return self.last


def once(*words: str, code: int = 0, **variables: str) -> str:
    run = Deliverer(["run", *words], **variables)
    run.ends(code, " ".join(words))
    return run.text("log")


def what_run_says(login: dict[str, str]) -> None:
    shown = once("--", "env", **login)
    check("account=first" in shown and "CONCLAVE_" not in shown, f"its own environment, and no credential: {shown}")
    check("is not renewed: -watch" in once("-path=database/creds/tls", "--", "true", **login), "a lease without -watch")
    check("invalid role or secret" in once("--", "true", code=2, **login | {"CONCLAVE_SECRET_ID": "wrong"}), "a wrong secret ID")
    check("reads shop/prod, not dev" in once("-env=dev", "--", "true", code=2, **login), "another environment")
    ending = watching_with_token(ttl="1h", renewable=False)
    eventually(lambda: "cannot be renewed" in ending.text("log"), "a token that will end is not warned of")
    ending.process.terminate()


def a_new_secret_id_takes_the_cache() -> Callable[[], None]:
    """Returns the check for an outage."""
    path, folder = "sys/projects/shop/services/prod/batch", Run().folder
    old, file = ask("POST", path, {})["data"], folder / "secret_id"
    file.write_text(old["secret_id"])
    login = {"CONCLAVE_ROLE_ID": old["role_id"], "CONCLAVE_LOGIN_PATH": old["login_path"], "XDG_CACHE_HOME": str(folder)}
    run = Deliverer(["run", "-watch", "--", "sh", "-c", f"echo started; {UNTIL_ORPHANED}"], **login, CONCLAVE_SECRET_ID_FILE=str(file))
    eventually(lambda: "started" in run.text("log"), "the command does not start")
    before = list((folder / "conclave/run").iterdir())
    file.write_text("mistyped")
    eventually(lambda: "not in use yet" in run.text("log"), "a wrong secret ID is not reported")
    file.write_text(ask("POST", f"{path}/secret", {})["data"]["secret_id"])
    eventually(lambda: not any(part.exists() for part in before), "the cache of the old secret ID stays")
    equal(run.text("log").count("started"), 1, "starts of a command whose values are the same")
    run.process.terminate()

    def during_outage() -> None:
        once("--", "printenv", "account", **login, CONCLAVE_SECRET_ID_FILE=str(file))
        once("--", "printenv", "account", code=2, **login, CONCLAVE_SECRET_ID=old["secret_id"])

    return during_outage


def watching_with_token(**fields: object) -> Deliverer:
    token = ask("POST", "auth/token/create", {"policies": ["app"], **fields})["auth"]["client_token"]
    return Deliverer(["run", "-path=secret/shop/prod/app", "-watch", "--", "sh", "-c", UNTIL_ORPHANED], VAULT_TOKEN=token)


def kill_leader() -> None:
    address = ask("GET", "sys/leader")["leader_address"]
    leader = next(node for node in NODES if node["api_addr"] == address)
    NODES.remove(leader)
    os.kill(leader["pid"], signal.SIGKILL)
    eventually(lambda: request(NODES[0]["api_addr"], "GET", f"/v1/{SECRET}").status == 200, "no new leader")


def main() -> None:
    ask("POST", "sys/projects/shop", {})
    added = ask("POST", "sys/projects/shop/services/prod/web", {})["data"]
    service = {name: added[name] for name in ("role_id", "secret_id")}
    login = {f"CONCLAVE_{name.upper()}": value for name, value in service.items()}
    table, plain = Table(ask, PostgreSql(), [ROLE], TTL_S), login | {"XDG_CACHE_HOME": str(Run().folder)}
    what_run_says(plain)
    only_the_new_secret_id_starts = a_new_secret_id_takes_the_cache()

    client, periodic = ProxyClient(service), watching_with_token(period=TTL_S)
    paths = [f"-path={path}" for path in ("secret/shop/prod/app", "database/creds/tls", "database/creds/app")]
    table.ways = [
        agent(service, template=[{"contents": TEMPLATE, "destination": "held"}], template_config={"lease_renewal_threshold": 0.6}).as_way("template"),
        Deliverer(["run", *paths, "-watch", "--", "sh", "-c", f"{SHELL}; {UNTIL_ORPHANED}"], **login).as_way("run"),
        Way("proxy", client.held, client.proxy.restart),
    ]
    eventually(client.held, "the proxy does not answer")
    # This client logs in by itself, and never asks again.
    silent = client.send("database/creds/other", token=client.send("auth/approle/login", service)["auth"]["client_token"])

    def given_tokens_live() -> None:
        check(ask("PUT", "sys/leases/lookup", {"lease_id": silent["lease_id"]})["data"]["ttl"] > 0, "the lease of a login through the proxy")
        ask("POST", "auth/token/lookup", {"token": periodic.variables["VAULT_TOKEN"]})

    @contextlib.contextmanager
    def outage() -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for node in NODES:
                os.kill(node["pid"], signal.SIGSTOP)
                stack.callback(os.kill, node["pid"], signal.SIGCONT)
            equal(once("--", "printenv", "account", **plain).split()[-1], "first", "a service that starts during an outage")
            yield

    table.run(kill_leader, outage, given_tokens_live)
    for node in NODES:
        os.kill(node["pid"], signal.SIGKILL)
    only_the_new_secret_id_starts()


main()
