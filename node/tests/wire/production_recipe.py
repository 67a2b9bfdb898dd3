"""The four commands of the manual on three machines and a laptop, and what strangers get at a new node. It needs root.

Each machine is a network namespace with the package's configuration. The script's own is the laptop, which also has the S3 store and the webhook.
None of them has a way out. Arguments: the names of the parts to run [default: all].
"""

import json
import os
import re
import shutil
import ssl
import subprocess
import sys
from typing import Any

import certificates
from administrator import PASSWORD, passcode
from basics import check, equal, eventually
from hosts import CONCLAVE, PATIENCE_S, new_folder
from machines import Machine, audit_records, run_parts
from surroundings import (
    BUCKET,
    OF_THIS_MACHINE,
    Outside,
    Terminal,
    client_variables,
    has,
    printed,
    run,
    shipped_config,
)

BAO = os.environ["BAO"]
LAPTOP = "10.115.0.100"
# The default address, which on each machine is its own node.
LOCAL = "https://127.0.0.1:8200"


def ip(line: str, *prefix: str) -> None:
    subprocess.run([*prefix, "ip", *line.split()], check=True)


class PackagedMachine(Machine):
    """A running node in namespaces of its own, started as the Debian package starts it."""

    def __init__(self, number: int, **variables: str) -> None:
        self.folder, address = new_folder(), f"10.115.0.{number}"
        super().__init__(self.folder, f"n{number}", "https")
        self.url, self.config, self.audit = f"https://{address}:8200", self.folder / "conclave.toml", self.folder / "audit"
        replacements = {"/var/lib/conclave": str(self.data), "/var/log/conclave": str(self.audit), "#api_addr": "api_addr",
                        "#cluster_addr": "cluster_addr", "n1.example": address}
        self.config.write_text(shipped_config("debian/conclave.toml", replacements))

        # This process keeps the namespaces while no server runs. It says when it is in them.
        keep = f"import signal, socket; socket.sethostname('{self.name}'); print(flush=True); signal.pause()"
        keeper = subprocess.Popen(["unshare", "--net", "--uts", sys.executable, "-c", keep], stdout=subprocess.PIPE)
        check(keeper.stdout and keeper.stdout.readline(), f"{self.name} has no namespace")
        self.there = [str(shutil.which("nsenter")), f"--target={keeper.pid}", "--net", "--uts"]
        ip(f"link add name {self.name} up master switch type veth peer name eth0 netns {keeper.pid}")
        for line in ("link set lo up", f"address add {address}/24 dev eth0", "link set eth0 up"):
            ip(line, *self.there)

        # As the service does.
        self.data.mkdir(0o700)
        self.audit.mkdir(0o750)
        with self.log.open("ab") as log:
            self.process = subprocess.Popen([*self.there, CONCLAVE, "server", "--config", self.config], env=client_variables(self.folder) | variables,
                                            stdout=log, stderr=log, umask=0o077)
        self.responds()

    def here(self, *arguments: str, program: str = CONCLAVE, code: int = 0, **variables: str) -> str:
        """Runs a command on this machine."""
        return run(arguments, client_variables(self.folder, LOCAL) | variables, code, [*self.there, program])

    def from_laptop(self, program: str, *arguments: str, code: int = 0, token: str = "") -> str:
        variables = client_variables(new_folder(), self.url) | {"VAULT_CACERT": str(self.data / "tls/ca.pem"), "VAULT_TOKEN": token}
        return run(arguments, variables, code, [program])

    def init_token(self) -> str:
        path = self.data / "init-token"
        equal(path.stat().st_mode & 0o077, 0, "what others may do with the init token")
        return path.read_text().strip()


def recipe() -> None:
    # The machines trust the store and the webhook as they would trust public ones.
    folder, tls = str(new_folder()), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    public_ca = certificates.authority(folder)
    tls.load_cert_chain(*certificates.issued(folder, "/CN=outside", f"subjectAltName=IP:{LAPTOP}"))
    machines = n1, n2, n3 = [PackagedMachine(number, SSL_CERT_FILE=public_ca) for number in (1, 2, 3)]
    outside, laptop = Outside(LAPTOP, tls), client_variables(new_folder())
    (n1.folder / "webhook-url").write_text(f"{outside.webhook}\n")

    def lea(line: str, code: int = 0) -> str:
        return run(line.split(), laptop, code)

    def data(line: str) -> Any:
        return json.loads(lea(f"{line} -format=json"))

    # The settings only lead to our store instead of Amazon's.
    created = n1.here("cluster", "create", "-admin=lea", f"-backups=s3://{BUCKET}/prod", "-notify=@webhook-url", "-shares-file=shares", *outside.settings)
    for machine in (n2, n3):
        machine.here("join", printed("join", created))
    terminal = Terminal([CONCLAVE, "invitation", "accept", printed("invitation accept", created)], laptop)
    terminal.answer("Is it yours?", "y")
    terminal.wait_for("there.")
    [seed] = re.findall(r"enter the key (\w+)", terminal.shown)
    terminal.answer_hidden("New password", PASSWORD)
    terminal.answer_hidden("New password again", PASSWORD)
    terminal.answer_hidden("Passcode", passcode(seed))
    has(terminal.ends(), "You are lea", "logged in")

    n1.has_voters(3, lea("print token").strip())
    lea(f"doctor -ignore={','.join(OF_THIS_MACHINE)}")
    equal(data("list auth/token/accessors"), [data("token lookup")["data"]["accessor"]], "the tokens that exist")
    equal([path for machine in machines for path in (machine.folder / ".vault-token", machine.data / "init-token") if path.exists()], [], "tokens on disks")

    lea("kv put secret/app key=first")
    equal(lea("kv get -field=key secret/app").strip(), "first", "the secret")

    def reads() -> list[Any]:
        records = [record for machine in machines for record in audit_records(machine.audit, "built-in.jsonl")]
        return [record for record in records if record["type"] == "response"
                and (record["request"].get("operation"), record["request"].get("path")) == ("read", "secret/data/app")]

    check(all((machine.audit / "built-in.jsonl").exists() for machine in machines), "a machine has no audit file")
    equal([record["auth"]["display_name"] for record in reads()], ["userpass-lea"], "who has read the secret")
    check('"first"' not in json.dumps(reads()), "the audit file has the value")
    for machine in machines:
        machine.until(machine.backups, "it has no local backup")
        machine.here("operator", "snapshot", "verify", str(machine.backups()[-1]))
    outside.has_good_backup(n1.folder)
    check(outside.messages, "the webhook has got nothing")

    lea("logout")
    has(lea("kv get secret/app", code=2), "login")
    n1.stop()
    for machine in (n2, n3):
        machine.until(lambda machine=machine: machine.ask("GET", "sys/leader")[1].get("leader_address") in (n2.url, n3.url), "it has no new leader")
    # Each passcode works once.
    terminal = Terminal([CONCLAVE, "login", "-method=userpass", "username=lea"], laptop)
    terminal.answer_hidden("Password", PASSWORD)
    terminal.answer_hidden("Passcode", passcode(seed, 1))
    terminal.ends()
    lea("kv put secret/app key=second")
    equal(lea("kv get -field=key secret/app").strip(), "second", "the secret after a new login, without n1")
    has(lea("doctor", code=2), "n1")


def strangers() -> None:
    first, second, third, fourth, fifth = [PackagedMachine(number) for number in range(11, 16)]
    shares = {"secret_shares": 1, "secret_threshold": 1}
    one_share = ("operator", "init", "-key-shares=1", "-key-threshold=1", "-format=json")

    # On the node's own machine, nothing is needed. A proxy there does not count.
    for header in ("X-Forwarded-For", "X-Real-IP", "Forwarded"):
        has(first.here(*one_share[:2], f"-header={header}={LAPTOP}", program=BAO, code=2, VAULT_SKIP_VERIFY="true"), "init-token")
    founded = json.loads(first.here(*one_share, program=BAO, VAULT_SKIP_VERIFY="true"))
    first.insist("POST", "sys/unseal", {"key": founded["unseal_keys_b64"][0]})
    join_token = first.insist("POST", "sys/cluster/join-token", {}, founded["root_token"])["data"]["token"]
    join = {"leader_api_addr": first.url, "token": join_token}

    for token in ("", founded["root_token"], third.init_token()):
        for path, body in (("sys/init", shares), ("sys/cluster/create", shares), ("sys/cluster/create/confirm", {"keys": "a"}), ("sys/storage/raft/join", join)):
            status, answer = second.ask("POST", path, body, token)
            check(status == 403 and "init-token" in str(answer), f"{path} from another machine: {status} {answer}")
    for program in (CONCLAVE, BAO):
        has(second.from_laptop(program, *one_share, code=2), "init-token", "VAULT_TOKEN")
    check(not second.status()["initialized"], "a stranger has set the node up")
    has(second.log.read_text(), LAPTOP)

    has(second.from_laptop(CONCLAVE, *one_share, token=second.init_token()), "root_token")
    has(third.from_laptop(BAO, *one_share, token=third.init_token()), "root_token")
    fourth.from_laptop(CONCLAVE, "join", f"{first.url},{join_token}", token=fourth.init_token())
    fourth.serves()
    equal(fourth.status()["cluster_id"], first.status()["cluster_id"], "the cluster of the node that has joined")
    fifth.from_laptop(CONCLAVE, "cluster", "create", "-admin=lea", "-backups=none", "-notify=none", "-shares-file=shares", token=fifth.init_token())
    for machine in (first, second, third, fourth, fifth):
        check(machine.status()["initialized"], f"{machine.name} has no cluster")
        eventually(lambda machine=machine: not (machine.data / "init-token").exists(), f"{machine.name} keeps its init token", PATIENCE_S)


if "RECIPE_NAMESPACES" not in os.environ:
    # As the first process of new namespaces, the script takes all that it has started with it.
    unshare = "setpriv --pdeathsig KILL unshare --net --mount --pid --fork --kill-child --mount-proc"
    if subprocess.run([*unshare.split(), "true"], check=False).returncode != 0:
        print("SKIPPED: the recipe's machines need root and network namespaces, which this machine does not allow")
        sys.exit()
    variables = {"RECIPE_NAMESPACES": "1", "PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin", "NO_PROXY": "*", "no_proxy": "*"}
    sys.exit(subprocess.run([*unshare.split(), sys.executable, "-u", *sys.argv], env=os.environ | variables, check=False).returncode)

equal(os.getpid(), 1, "the first process of a namespace")
for setup in ("link set lo up", "link add name switch up type bridge", f"address add {LAPTOP}/24 dev switch"):
    ip(setup)
run_parts(recipe, strangers)
