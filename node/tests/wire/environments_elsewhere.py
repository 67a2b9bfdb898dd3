"""Environments where the newest release has not made them: a service in the data of 0.6.0, and a project file for OpenBao."""

import json
import os
import subprocess
import tarfile
import tempfile
from pathlib import Path

from basics import TIMEOUT_S, check, equal, eventually, free_port
from old_server import OldServer

PROGRAM = str(Path(os.environ["CONCLAVE"]).resolve())
RELEASED = Path(__file__).parent.parent / "released/d8f582c6/data.tar.gz"


def attempt(folder: Path, variables: dict[str, str], line: str) -> subprocess.CompletedProcess[str]:
    environment = {"PATH": os.environ["PATH"], "HOME": str(folder), **variables}
    return subprocess.run([PROGRAM, *line.split()], env=environment, cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                          timeout=TIMEOUT_S, check=False)


def conclave(folder: Path, variables: dict[str, str], line: str) -> subprocess.CompletedProcess[str]:
    done = attempt(folder, variables, line)
    equal(done.returncode, 0, f"conclave {line}: {done.stderr}")
    return done


def an_earlier_service_keeps_its_variables(folder: Path, address: str) -> None:
    # The data has no invited administrator whose second factor is known here.
    root = {"CONCLAVE_ADDR": address, "CONCLAVE_TOKEN": json.loads((folder / "init.json").read_text())["root_token"]}
    eventually(lambda: attempt(folder, root, "project show orders").returncode == 0, "the node does not serve")
    kept = json.loads((folder / "kept.json").read_text())
    service = {"CONCLAVE_ADDR": address, "CONCLAVE_ROLE_ID": kept["service_role"], "CONCLAVE_SECRET_ID": kept["service_secret"]}
    app, db = (json.loads(conclave(folder, root, f"kv get -format=json -field=data secret/orders/prod/{name}").stdout) for name in ("app", "db"))

    before = conclave(folder, service, "env -for=json")
    equal(json.loads(before.stdout), app, "the variables after the upgrade")
    equal(json.loads(conclave(folder, service, "env -for=json -secret=db").stdout), db, "a secret that the service names")
    check("partial-service" in attempt(folder, root, "doctor -format=json").stdout, "doctor does not name the service")

    for said in (before.stderr, conclave(folder, service, "run -- true").stderr):
        check("conclave project service use-all-secrets orders/prod api" in said, f"the service says nothing: {said}")
    refusal = attempt(folder, root, "project service use-all-secrets orders/prod api")
    check(refusal.returncode == 2 and "the same key" in refusal.stderr, f"a change that stops the service: {refusal.stderr}")
    conclave(folder, root, "key rename -project=orders -env=prod -secret=db -emergency -reason=test value renamed")
    db["renamed"] = db.pop("value")
    conclave(folder, root, "project service use-all-secrets orders/prod api")
    after = conclave(folder, service, "env -for=json")
    equal((json.loads(after.stdout), after.stderr), (app | db, ""), "the variables with all secrets")


def a_project_file_works_with_openbao(folder: Path) -> None:
    server = OldServer("openbao")
    server.mount("secret", "kv", options={"version": "2"})
    eventually(lambda: server.status("POST", "secret/data/shop/dev/app", {"data": {"A": "1", "B": "1"}}) == 200, "OpenBao takes no secret")
    server.write("secret/data/shop/dev/db", {"data": {"B": "2"}})
    server.policy("reader", {"secret/*": ["read"]})
    token = server.ask("POST", "auth/token/create", {"policies": ["reader"]})["auth"]["client_token"]
    (folder / ".conclave.toml").write_text("[project]\nname = 'shop'\nsecrets = ['app', 'db']\n")
    for variables in ({"CONCLAVE_ADDR": server.address, "CONCLAVE_TOKEN": one} for one in (token, server.token)):
        found = [conclave(folder, variables, line).stdout for line in ("run -- printenv A B", "get B", "keys", "env -for=docker")]
        equal(found, ["1\n2\n", "2", "A\nB\n", "A=1\nB=2\n"], "the keys of two secrets")


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        with tarfile.open(RELEASED) as archive:
            archive.extractall(folder, filter="data")
        api, peers = (f"127.0.0.1:{free_port()}" for _ in range(2))
        flags = f"--node-name n1 --data-dir data --tls-disable --seal-key-file seal.key --audit-dir audit --api-listen {api} --api-addr http://{api}"
        line = [PROGRAM, "server", *flags.split(), "--cluster-listen", peers, "--cluster-addr", peers]
        with (folder / "log").open("wb") as log, subprocess.Popen(line, cwd=folder, stdout=log, stderr=log) as node:
            try:
                an_earlier_service_keeps_its_variables(folder, f"http://{api}")
            finally:
                node.kill()
        a_project_file_works_with_openbao(folder)


if __name__ == "__main__":
    main()
