"""`conclave cluster create` ends in one good state: at a terminal, from a script, and after any interruption. Empty nodes found nothing.

Arguments: the names of the parts to run [default: all].
"""

import contextlib
import http.client
import os
import secrets
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from administrator import PASSWORD, SEED, acceptance, passcode
from basics import check, equal, free_port
from hosts import CONCLAVE, PATIENCE_S, new_folder
from machines import SCHEDULES, Machine, run_parts
from surroundings import (
    BUCKET,
    OF_THIS_MACHINE,
    Handler,
    Outside,
    Server,
    Terminal,
    attempt,
    client_variables,
    has,
    printed,
    run,
    shipped_config,
)

NOTHING_ELSE = ["-admin=lea", "-backups=none", "-notify=none"]
IS_SET_UP = "set up already"


class NewSite:
    """A new node, its operator, and the outside world."""

    def __init__(self, scheme: str = "http", *flags: str) -> None:
        self.folder, self.outside = new_folder(), Outside()
        self.node = Machine(self.folder, "n1", scheme, f"--audit-dir={self.folder / 'audit'}", *flags)
        self.node.config.write_text("")
        self.shares_file = self.folder / "shares"
        self.command = ["cluster", "create", f"-shares-file={self.shares_file}"]
        self.variables = client_variables(self.folder, self.node.url)
        self.restart()

    def restart(self) -> None:
        self.node.stop()
        self.node.start()
        self.node.responds()

    def create(self, *flags: str, code: int = 0) -> str:
        return run([*self.command, *flags], self.variables, code)

    def at_terminal(self, *flags: str) -> Terminal:
        return Terminal([CONCLAVE, "cluster", "create", *flags], self.variables)

    def is_new(self) -> bool:
        return not self.node.status()["initialized"]

    def listed(self, path: str, token: str) -> list[str]:
        status, answer = self.node.ask("LIST", path, token=token)
        check(status in (200, 404), f"{path}: {status} {answer}")
        return list(answer["data"]["keys"]) if status == 200 else []

    def is_good(self, output: str, shares: Sequence[str] = (), uses_outside: bool = True) -> str:
        """Checks all that a creation promises, and returns the administrator's token."""
        node = self.node
        node.insist("POST", "sys/invitation/accept", acceptance(printed("invitation accept", output).partition("#")[2]))
        login = node.insist("POST", "auth/userpass/login/lea", {"password": PASSWORD})["auth"]["mfa_requirement"]
        [[method]] = [constraint["any"] for constraint in login["mfa_constraints"].values()]
        proof = {"mfa_request_id": login["mfa_request_id"], "mfa_payload": {method["id"]: [passcode(SEED, 1)]}}
        auth = node.insist("POST", "sys/mfa/validate", proof)["auth"]
        token = str(auth["client_token"])

        def read(path: str) -> Any:
            return node.insist("GET", path, token=token)["data"]

        equal(self.listed("auth/token/accessors", token), [auth["accessor"]], "the tokens that exist")
        equal([(one["name"], one["state"]) for one in read("sys/invitations")["invitations"]], [("lea", "accepted")], "the invitations")
        equal(read("sys/mounts/secret")["options"]["version"], "2", "the version of secret/")
        equal(read("sys/quotas/rate-limit/logins")["path"], "auth/userpass/login/*", "the limit of logins")
        equal(self.listed("sys/alerts/receivers", token), ["ops"] * uses_outside, "the receivers")
        equal(self.listed(f"{SCHEDULES}/config", token), ["offsite"] * uses_outside, "the schedules")
        if uses_outside:
            check(self.outside.messages, "the webhook has got nothing")
            self.outside.has_good_backup(self.folder)
        # The other nodes have not joined.
        expected = OF_THIS_MACHINE | {"voters"} | (set() if uses_outside else {"backup"})
        equal([finding for finding in read("sys/doctor")["findings"] if finding["code"] not in expected], [], "the findings")

        shares = shares or self.shares_file.read_text().split()
        equal(len(set(shares)), 5, "the number of shares")
        for share in shares:
            node.insist("POST", "sys/check-share", {"key": share})
            check(share not in node.log.read_text(), "the node's log has a share")
        return token


def at_a_terminal() -> None:
    site = NewSite()
    # A person who walks away has created nothing.
    first = site.at_terminal(*NOTHING_ELSE)
    void = first.shares()
    first.process.kill()
    first.ends(-9)
    check(site.is_new(), "a cluster exists whose shares were never entered")

    terminal = site.at_terminal(*site.outside.settings)
    terminal.answer("first administrator", "lea")
    terminal.answer("backups go", f"s3://{BUCKET}/prod")
    terminal.answer("webhook", site.outside.webhook)
    shares = terminal.shares()
    mistyped = shares[2][:9] + ("B" if shares[2][9] == "A" else "A") + shares[2][10:]
    for wrong in ([*shares[:2], mistyped], void[:3]):
        terminal.enter(wrong)
    terminal.answer_hidden("Share 1 of 3", shares[4])
    check(site.is_new(), "wrong shares have created a cluster")
    terminal.answer_hidden("Share 2 of 3", shares[3])
    terminal.answer_hidden("Share 3 of 3", shares[0])
    shown = terminal.ends()
    equal([shown.count(share) for share in shares], [1] * 5, "how often each share is shown")
    site.is_good(shown, shares)


def resumed_at_a_terminal() -> None:
    site = NewSite()
    terminal = site.at_terminal(*site.outside.flags, "-backups=s3://wrong/prod")
    shares = terminal.shares()
    terminal.enter(shares[:3])
    has(terminal.ends(2), "NoSuchBucket", "repeat the command")
    site.restart()
    terminal = site.at_terminal(*site.outside.flags)
    terminal.enter(shares[1:4])
    site.is_good(terminal.ends(), shares)


def with_an_automatic_seal() -> None:
    key = new_folder() / "seal.key"
    key.touch(0o600)
    key.write_bytes(secrets.token_bytes(32))
    site = NewSite("http", f"--seal-key-file={key}")
    output = site.create(*site.outside.flags, "-nodes=1")
    check("conclave join" not in output, f"a single node has a line for others: {output}")
    site.restart()
    site.node.serves()
    site.is_good(output)


def from_a_script() -> None:
    """Also: existing files are kept, and a repeat changes nothing."""
    site = NewSite()
    site.shares_file.write_text("of another cluster\n")
    site.shares_file.with_name("shares.old-1").write_text("of a third cluster\n")
    output = site.create(*site.outside.flags)
    kept = sorted(path.read_text() for path in site.folder.glob("shares.*"))
    equal(kept, ["of a third cluster\n", "of another cluster\n"], "the earlier files")
    equal(site.shares_file.stat().st_mode & 0o777, 0o600, "the mode of the shares")
    shares = site.shares_file.read_text()
    check(not any(share in output for share in shares.split()), "a script's output has a share")

    other = site.folder / "other"
    for repeat, code, text in ((site.outside.flags, 2, IS_SET_UP), (["-admin=mal", *NOTHING_ELSE[1:]], 2, IS_SET_UP),
                               ([*NOTHING_ELSE, f"-shares-file={other}"], 1, "has a cluster already")):
        has(site.create(*repeat, code=code), text)
    equal((site.shares_file.read_text(), other.exists(), len(site.outside.objects)), (shares, False, 1), "files and backups after repeats")
    site.is_good(output)


def with_bad_input() -> None:
    """What can be known beforehand is refused before a cluster exists."""
    site, faults = NewSite(), []
    has(run(["cluster", "create", *NOTHING_ELSE], site.variables, 1), "-shares-file")
    for missing in NOTHING_ELSE:
        has(site.create(*(flag for flag in NOTHING_ELSE if flag != missing), code=1), missing.partition("=")[0])
    (site.folder / "two-urls").write_text(f"{site.outside.webhook}\n{site.outside.webhook}\n")
    (site.folder / "folder").mkdir()
    site.shares_file.write_text("of another cluster\n")
    for flags in (["-backups=relative/folder"], ["-backup-setting=retain=2"], ["-notify=@missing"], ["-notify=@two-urls"], ["-nodes=0"],
                  ["-key-threshold=6"], ["-key-threshold=1"], ["-shares-file=missing/shares"], ["-shares-file=folder"], ["-admin="],
                  ["-admin=lea/../x y"], ["-notify=no"], ["-backups=s3://", *site.outside.settings]):
        before = sorted(site.folder.iterdir()), site.shares_file.read_text()
        done = attempt([CONCLAVE, *site.command, *NOTHING_ELSE, *flags], site.variables, folder=site.folder)
        if done.returncode == 0 or not site.is_new() or (sorted(site.folder.iterdir()), site.shares_file.read_text()) != before:
            faults.append(f"{flags[0]}: exit code {done.returncode}, a cluster exists: {not site.is_new()}\n{done.stderr}")
            site.node.empty()
            site.restart()
    check(not faults, "bad input has changed something:\n" + "\n".join(faults))
    site.is_good(site.create(*NOTHING_ELSE), uses_outside=False)


def with_corrections() -> None:
    site = NewSite()
    has(site.create(*site.outside.flags, f"-notify=http://127.0.0.1:{free_port()}/dead", code=2), "repeat the command")
    has(site.create(*site.outside.flags, "-backups=s3://wrong/prod", code=2), "NoSuchBucket", "repeat the command")
    site.is_good(site.create(*site.outside.flags))


def with_corrections_to_none() -> None:
    site = NewSite()
    site.create(*site.outside.flags, "-backups=s3://wrong/prod", code=2)
    site.create(*site.outside.flags, f"-notify=http://127.0.0.1:{free_port()}/dead", code=2)
    site.is_good(site.create(*NOTHING_ELSE), uses_outside=False)


def with_another_administrator() -> None:
    site = NewSite()
    site.create(*site.outside.flags, "-admin=lae", "-backups=s3://wrong/prod", code=2)
    site.is_good(site.create(*site.outside.flags))


def with_lost_output(output: int) -> None:
    site = NewSite()
    done = attempt([CONCLAVE, *site.command, *site.outside.flags], site.variables, output=output)
    os.close(output)
    site.is_good(site.create(*site.outside.flags))
    check(done.returncode != 0, f"lost output counts as success: {done.stderr}")


def with_a_full_disk() -> None:
    with_lost_output(os.open("/dev/full", os.O_WRONLY))


def with_a_closed_pipe() -> None:
    reader, writer = os.pipe()
    os.close(reader)
    with_lost_output(writer)


class RelayHandler(Handler):
    server: "Relay"

    def do_GET(self) -> None:
        relay = self.server
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", relay.port, timeout=PATIENCE_S)) as node:
            node.request(self.command, self.path, self.body(), dict(self.headers))
            answer = node.getresponse()
            content = answer.read()
        if self.command != "GET" and self.path not in relay.changes:
            relay.changes.append(self.path)
            relay.interrupt()
        else:
            self.answer(answer.status, content, **{name: value for name, value in answer.getheaders() if name.lower() != "content-length"})

    do_POST = do_PUT = do_DELETE = do_GET


class Relay(Server):
    """Passes requests on to a node. When the node has made a change for the first time, it calls `interrupt`, and drops the answer."""

    def __init__(self, port: int, interrupt: Callable[[], None]) -> None:
        self.port, self.interrupt = port, interrupt
        self.changes: list[str] = []
        super().__init__("127.0.0.1", RelayHandler)


def interrupted_at_each_step(kills_server: bool) -> None:
    site, commands = NewSite(), []

    def interrupt() -> None:
        if kills_server:
            site.node.stop()
        commands[-1].kill()

    relay = Relay(site.node.port, interrupt)
    while not relay.changes or not relay.changes[-1].endswith("revoke-self"):
        commands.append(subprocess.Popen([CONCLAVE, *site.command, *site.outside.flags], env=client_variables(site.folder, relay.url),
                                         stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True))
        output = commands[-1].communicate(timeout=2 * PATIENCE_S)[0]
        equal(commands[-1].returncode, -9, f"the repeat after {relay.changes[-1:]} does not get further:\n{output}")
        if kills_server:
            site.restart()
    check(len(relay.changes) >= 11, f"the steps were only {relay.changes}")
    has(site.create(*site.outside.flags, code=2), IS_SET_UP)
    site.is_good(output)


def with_a_killed_command() -> None:
    interrupted_at_each_step(kills_server=False)


def with_a_killed_server() -> None:
    interrupted_at_each_step(kills_server=True)


def with_a_wrong_fingerprint() -> None:
    site, home = NewSite("https"), new_folder()
    link = printed("invitation accept", site.create(*NOTHING_ELSE))
    fingerprint = link.partition("?cluster=")[2].partition("#")[0]
    equal(len(fingerprint), 64, f"the length of the fingerprint in {link}")

    def accept(link: str, *flags: str, code: int = 0) -> str:
        fields = [f"password={PASSWORD}", f"totp_secret={SEED}", f"passcode={passcode(SEED)}"]
        return run(["invitation", "accept", *flags, link, *fields], client_variables(home), code)

    for wrong, text in (("0" * 64, "is not the cluster"), (fingerprint[:8], "is not the cluster"), ("public", "certificate")):
        has(accept(link.replace(fingerprint, wrong), "-trust", code=2), text)
    has(accept(link, code=1), "-trust", fingerprint)
    equal([path for path in home.rglob("*") if path.is_file()], [], "the files after refusals")
    has(accept(link, "-trust"), "You are lea")


def with_emptied_nodes() -> None:
    """Compose's configuration, with its folders: the keys are read-only there, and each node has a volume for its audit log."""
    folder, keys = new_folder(), new_folder()
    hosts = n1, n2, n3 = [Machine(folder, name, "https", f"--audit-dir={folder}/{name}-audit") for name in ("n1", "n2", "n3")]
    (keys / "seal.key").write_bytes(secrets.token_bytes(32))
    for name in ("admin-password", "api-key", "role-id", "secret-id"):
        (keys / name).write_text("a password")
    addresses = {f"https://{host.name}:8200": host.url for host in hosts}
    n1.config.write_text(shipped_config("compose/server/server.hcl", {"/keys/": f"{keys}/", **addresses}))

    def start() -> None:
        for host in hosts:
            host.start()

    def founded() -> tuple[str, str]:
        n1.serves()
        token = n1.log_in()
        n1.has_voters(3, token)
        return token, n1.status()["cluster_id"]

    def marks(host: Machine) -> list[Path]:
        return [*folder.glob(f"*-audit/.conclave-*-{host.name}"), *keys.glob(f".conclave-*-{host.name}")]

    start()
    token, first = founded()
    n1.insist("POST", "secret/data/shop", {"data": {"api_key": "changed"}}, token)
    for host in hosts:
        host.until(lambda host=host: len(marks(host)) == 2, "it leaves no marks")
    for host in hosts:
        host.empty()
    start()
    n1.says("was a member of cluster", "Bring its volume back", "restore a backup", *map(str, marks(n1)))
    has(n1.run(CONCLAVE, "status", code=2), "Bring its volume back")
    n1.until(lambda: "Bring its volume back" in n1.log.read_text(), "its log does not say why it waits")
    equal([host.status()["initialized"] for host in hosts], [False] * 3, "which nodes have a cluster")

    for host in (n3, n2, n1):
        for mark in marks(host):
            mark.unlink()
    token, second = founded()
    check(second != first, "the new cluster has the ID of the first")
    equal(n3.insist("GET", "secret/data/shop", token=token)["data"]["data"], {"api_key": "a password"}, "the new cluster's secret")


run_parts(at_a_terminal, resumed_at_a_terminal, with_an_automatic_seal, from_a_script, with_bad_input, with_corrections,
          with_corrections_to_none, with_another_administrator, with_a_full_disk, with_a_closed_pipe, with_a_killed_command,
          with_a_killed_server, with_a_wrong_fingerprint, with_emptied_nodes)
