"""`conclave run`: a command gets a secret's fields as variables, is restarted when they change, and goes on without the cluster.

In the end it kills all nodes, so it needs a cluster of its own.
"""

import json
import os
import re
import shlex
import signal
import subprocess
import tempfile

import yaml

from wire import CA_CERT, NODES, TOKEN, check, conclave, environment, equal, eventually, request

FOLDER = tempfile.mkdtemp(prefix="conclave-run-")
EXAMPLE = os.path.join(FOLDER, ".env.example")
VARIABLES = {"XDG_CACHE_HOME": os.path.join(FOLDER, "cache"), "BAO_ADDR": ",".join(node["api_addr"] for node in NODES)}


def write(**fields):
    eventually(lambda: request(NODES[0]["api_addr"], "POST", "/v1/secret/data/shop", {"data": fields}).status == 200, "write")


def run(script, *flags, code=0, **variables):
    return conclave("run", "-path=secret/shop", *flags, "--", "sh", "-c", script, code=code, **{**VARIABLES, **variables})


def with_a_file():
    write(db_password="it's $x\nand more", port=5432, other="o")
    with open(EXAMPLE, "w", encoding="utf-8") as file:
        file.write("# what the shop needs\nDB_PASSWORD=\nPORT=1\nLEVEL=info\n")
    shown = run('printf "%s|%s|%s|%s" "$DB_PASSWORD" "$PORT" "$LEVEL" "$other"', f"-env-file={EXAMPLE}")
    equal(shown, "it's $x\nand more|5432|info|", "the variables that the file names")
    equal(run('printf "%s" "$other"'), "o", "without a file, all fields are variables")
    with open(EXAMPLE, "a", encoding="utf-8") as file:
        file.write("API_KEY=\n")
    check("API_KEY" in run("true", f"-env-file={EXAMPLE}", code=2), "a missing value is named")


def the_token_stays_behind():
    equal(run('printf "%s" "$VAULT_TOKEN"', "-with-token", VAULT_TOKEN=TOKEN), TOKEN, "the token that is asked for")
    for flags in ([], ["-watch"], ["-with-token", "-without-token"]):
        equal(run('printf "%s" "$BAO_TOKEN$VAULT_TOKEN"; exit 3', *flags, code=3, VAULT_TOKEN=TOKEN), "", f"the token, {flags}")


def as_if_it_were_the_command():
    run("exit 7", code=7)
    for flags in ([], ["-watch"]):
        process = subprocess.Popen([os.environ["CONCLAVE"], "run", "-path=secret/shop", *flags, "--", "sh", "-c",
                                    "trap 'exit 9' TERM; echo ready; while :; do sleep 0.1; done"],
                                   env={**environment(NODES[0]), **VARIABLES}, stdout=subprocess.PIPE, text=True)
        equal(process.stdout.readline(), "ready\n", "the command runs")
        process.send_signal(signal.SIGTERM)
        equal(process.wait(timeout=30), 9, f"the command's exit code after a signal, {flags}")


def restarted_on_change():
    write(other="first")
    process = subprocess.Popen([os.environ["CONCLAVE"], "run", "-path=secret/shop", "-watch", "--", "sh", "-c",
                                'echo "$other"; exec sleep 1000'],
                               env={**environment(NODES[0]), **VARIABLES}, stdout=subprocess.PIPE, text=True)
    equal(process.stdout.readline(), "first\n", "the command has the value")
    write(other="second")
    equal(process.stdout.readline(), "second\n", "the command is restarted with the new value")
    process.terminate()
    process.wait(timeout=30)


def refused_is_refused():
    """What was allowed once is not served from the last values."""
    token = request(NODES[0]["api_addr"], "POST", "/v1/auth/token/create", {}).json["auth"]["client_token"]
    equal(run('printf "%s" "$other"', BAO_TOKEN=token), "second", "a token that may read")
    equal(request(NODES[0]["api_addr"], "POST", "/v1/auth/token/revoke", {"token": token}).status, 204, "revoke")
    run("true", BAO_TOKEN=token, code=2)
    return token


def without_any_node(revoked):
    equal(run('printf "%s" "$other"'), "second", "the last values are kept")
    for node in NODES:
        os.kill(node["pid"], signal.SIGKILL)
    equal(run('printf "%s" "$other"'), "second", "the last values, while no node responds")
    run("true", "-offline-max=0", code=2)
    run("true", BAO_TOKEN=revoked, code=2)
    run("true", BAO_TOKEN="s.another", code=2)
    kept = [os.path.join(folder, name) for folder, _, names in os.walk(VARIABLES["XDG_CACHE_HOME"]) for name in names]
    check(kept, "no values are kept")
    for path in kept:
        equal(os.stat(path).st_mode & 0o777, 0o600, "who may read the file")
        with open(path, "rb") as file:
            content = file.read()
            check(b"second" not in content and TOKEN.encode() not in content, "a value is on disk in clear")


def as_documented():
    """The examples for systemd and Docker Compose, run as these do it."""
    with open(os.path.join(os.path.dirname(__file__), "../../docs/guides/services.md"), encoding="utf-8") as page:
        text = page.read()
    unit = dict(re.findall(r"^(\w+)=(.*)$", text.split("```ini\n")[1].split("```")[0], re.MULTILINE))
    service = yaml.safe_load(text.split("```yaml\n")[1].split("```")[0])["services"]["orders"]
    by_systemd = (shlex.split(unit["ExecStart"]), dict(pair.split("=", 1) for pair in shlex.split(unit["Environment"])))
    conclave("project", "create", "orders")
    conclave("set", "-project=orders", "-env=prod", "other=documented")
    added = json.loads(conclave("project", "service", "add", "-format=json", "orders/prod", "web"))
    login = {"CONCLAVE_ROLE_ID": added["role_id"], "CONCLAVE_SECRET_ID": added["secret_id"]}
    for command, variables in (by_systemd, (service["command"], service["environment"])):
        equal(command[-1], "/usr/bin/orders", "the program of the example")
        command = [os.environ["CONCLAVE"], *command[1:-1], "sh", "-c", 'echo "$other"; exec sleep 1000']
        variables = {**variables, **login, "CONCLAVE_ADDR": VARIABLES["BAO_ADDR"], "XDG_CACHE_HOME": os.path.join(FOLDER, "service")}
        process = subprocess.Popen(command, env={"PATH": os.environ["PATH"], "CONCLAVE_CACERT": CA_CERT or "", "AWS_EC2_METADATA_DISABLED": "true", **variables},
                                   stdout=subprocess.PIPE, text=True)
        equal(process.stdout.readline(), "documented\n", "the program has its secret")
        process.terminate()
        process.wait(timeout=30)


with_a_file()
the_token_stays_behind()
as_documented()
as_if_it_were_the_command()
restarted_on_change()
without_any_node(refused_is_refused())
