"""The agent's files, commands and processes, as Vault Agent has them: retries, signals, owners, and whole process groups."""

import json
import os
import pty
import signal
import socket
import subprocess
import sys
from pathlib import Path

from agent_runs import ADDRESS, CONCLAVE, CONNECTION, Run, field, put
from wire import CA_CERT, TOKEN, check, equal, eventually, free_port, request

# Holds a port, and says so. With `slow`, it ends only once the file `may-end` is there.
SERVER = """
import os, signal, socket, sys, time
def say(what):
    with open("served", "a") as file:
        file.write(what + " ")
def end(*_):
    say("told")
    while not os.path.exists("may-end"):
        time.sleep(0.05)
    sys.exit()
if os.environ["V"] == "slow":
    signal.signal(signal.SIGTERM, end)
listener = socket.create_server(("127.0.0.1", int(sys.argv[1])))
say(os.environ["V"])
time.sleep(120)
"""


def failed_writes_are_repeated() -> None:
    """A file stands where the folder of the key and the sink should be. The certificate's command waits for the key."""
    put("tls", crt="c1", key="k1")
    run, port = Run(), free_port()
    (run.folder / "private").touch()
    command = 'command = "cat crt private/key >> seen"'
    run.agent(f"""
template {{ destination = "crt" contents = {field("tls", "crt")} {command} }}
template {{ destination = "private/key" contents = {field("tls", "key")} {command} }}
listener "tcp" {{ address = "127.0.0.1:{port}" tls_disable = true }}
""", sinks='sink "file" { config = { path = "private/sink" } }')
    run.gets("crt", "c1")

    def health() -> tuple[int, list[str]]:
        answer = request(f"http://127.0.0.1:{port}", "GET", "/agent/v1/health")
        return answer.status, answer.json.get("undelivered", [])

    eventually(lambda: health() == (503, ["private/key", "private/sink"]), "health names what is not written")
    (run.folder / "private").unlink()
    run.gets("private/sink", TOKEN)
    run.gets("seen", "c1k1")
    eventually(lambda: health() == (200, []), "health is good again")
    put("tls", crt="c2", key="k2")
    run.gets("seen", "c1k1c2k2")
    run.stop()


def it_is_a_service() -> None:
    put("service", v="1")
    run = Run()
    (run.folder / "part").write_text("a")
    manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    manager.bind(str(run.folder / "notify"))
    manager.settimeout(30)
    run.agent(f"""
vault {{ address = "https://127.0.0.1:{free_port()}" }}
log_file = "agent.log"
template {{ destination = "v" contents = {field("service", "v")} }}
template {{ destination = "whole" contents = "<{{{{ file `part` }}}}>" }}
template {{ destination = "/dev/null" contents = {field("service", "v")} command = "printf x >> runs" }}
""", f"-address={ADDRESS}", f"-ca-cert={CA_CERT}", "-log-format=json", variables={"NOTIFY_SOCKET": str(run.folder / "notify")})
    equal(manager.recv(100), b"READY=1", "the first message to systemd")
    run.gets("whole", "<a>")
    (run.folder / "part").write_text("b")
    run.gets("whole", "<b>")
    run.process.send_signal(signal.SIGHUP)
    equal([manager.recv(100).split()[0] for _ in range(2)], [b"RELOADING=1", b"READY=1"], "the messages after SIGHUP")
    # Only root can give a file away.
    owner = (65534, 65534) if os.geteuid() == 0 else (os.geteuid(), max(os.getgroups(), default=os.getegid()))
    os.chown(run.folder / "v", *owner)
    (run.folder / "v").chmod(0o600)
    put("service", v="2")
    run.gets("v", "2")
    found = (run.folder / "v").stat()
    equal((found.st_uid, found.st_gid, found.st_mode & 0o777), (*owner, 0o600), "owner and mode of a replaced file")
    run.gets("runs", "xx")
    run.stop()
    for name in ("log", "agent.log"):
        check("Wrote v" in [json.loads(line)["@message"] for line in run.text(name).splitlines()], f"{name}: {run.text(name)}")


def it_ends_after_its_retries() -> None:
    once = "exit_after_auth = true\ntemplate_config { exit_on_retry_failure = true }\n"
    late, never, no_folder = Run(), Run(), Run()
    late.agent(f'{once}template {{ destination = "v" contents = {field("late", "v")} command = "false" }}')
    never.agent(f'{once}vault {{ retry {{ num_retries = 2 }} }}\ntemplate {{ destination = "v" contents = {field("never", "v")} }}')
    no_folder.agent("exit_after_auth = true", sinks='sink "file" { config = { path = "none/sink" } }')
    eventually(lambda: "secret/data/late" in late.text("log"), "the first attempt fails")
    put("late", v="1")
    late.ends(0, "a secret that comes late, and a command that fails")
    equal(late.text("v"), "1", "its file")
    no_folder.ends(1, "a sink in a missing folder")
    never.ends(2, "a secret that never comes")
    equal(never.text("log").count("Next attempt"), 2, "its retries")


def is_running(number: str) -> bool:
    try:
        return Path(f"/proc/{number.strip()}/stat").read_text().rsplit(")")[1].split()[0] != "Z"
    except OSError:
        return False


def commands_have_their_time() -> None:
    run = Run()
    run.agent("""
template { destination = "a" contents = "a" command_timeout = "0s" command = "until [ -e go ]; do sleep 0.1; done; printf done > done" }
template { destination = "b" contents = "b" command_timeout = "2s" command = "sleep 100 & echo $! > inner; wait" }
""")
    eventually(lambda: run.text("inner") and not is_running(run.text("inner")), "a command that takes too long ends with what it started")
    (run.folder / "go").touch()
    run.gets("done", "done")
    run.stop()


def wrapped_servers_are_restarted(is_agent: bool) -> None:
    """The shell stays between, as `npm start` does, and passes on no signal."""
    put("server", V="first")
    run, port = Run(), free_port()
    (run.folder / "server.py").write_text(SERVER)
    line = f"{sys.executable} server.py {port}; true"
    if is_agent:
        run.agent(f'env_template "V" {{ contents = {field("server", "V")} }}\nexec {{ command = ["{line}"] }}')
    else:
        run.start([CONCLAVE, "run", "-path=secret/server", "-watch", "--", "sh", "-c", line], {**CONNECTION, "VAULT_TOKEN": TOKEN})
    run.gets("served", "first ")
    if is_agent:
        run.process.send_signal(signal.SIGHUP)
    put("server", V="slow")
    run.gets("served", "first slow ")
    put("server", V="never")
    run.gets("served", "first slow told ")
    run.process.terminate()
    run.gets("served", "first slow told told ")
    (run.folder / "may-end").touch()
    run.ends(128 + signal.SIGTERM, "SIGTERM during a restart")
    equal(run.text("served"), "first slow told told ", "nothing is started again")
    socket.create_server(("127.0.0.1", port)).close()


def a_command_reads_the_terminal() -> None:
    put("typing", V="1")
    run = Run()
    keyboard, terminal = pty.openpty()
    # It waits by `read`: dash misses a Ctrl-C that comes while it starts a program such as `sleep`.
    line = 'sh -c \'echo $$ > inner$V; printf $V > asks; read word; printf $V$word >> typed; read rest\'; true'
    # A session's leader gets the first terminal that it opens.
    words = ["sh", "-c", f'exec "$@" <> {os.ttyname(terminal)}', "sh", CONCLAVE, "run", "-path=secret/typing", "-watch", "--", "sh", "-c", line]
    run.start(words, {**CONNECTION, "VAULT_TOKEN": TOKEN})
    run.gets("asks", "1")
    os.write(keyboard, b"a\n")
    run.gets("typed", "1a")
    put("typing", V="2")
    run.gets("asks", "2")
    check(not is_running(run.text("inner1")), "what the first command has started has ended")
    os.write(keyboard, b"b\n")
    run.gets("typed", "1a2b")
    os.write(keyboard, b"\x03")
    run.ends(128 + signal.SIGINT, "Ctrl-C")
    check(not is_running(run.text("inner2")), "nothing is left")


def optional_variables() -> None:
    put("optional", A="1")
    run = Run()
    (run.folder / "example").write_text('A=\r\nOPT=""\r\nB="${A}"\r\n', encoding="utf-16")
    words = [CONCLAVE, "run", "-path=secret/optional", "-env-file=example", "--", "sh", "-c", 'printf "%s" "$A|${OPT-unset}|$B"']
    done = subprocess.run(words, cwd=run.folder, env={**CONNECTION, "VAULT_TOKEN": TOKEN, "HOME": str(run.folder)}, capture_output=True,
                          text=True, check=False)
    equal((done.stdout, "B is not expanded" in done.stderr), ("1||${A}", True), f"variables of a file in UTF-16: {done.stderr}")


if __name__ == "__main__":
    it_is_a_service()
    it_ends_after_its_retries()
    commands_have_their_time()
    wrapped_servers_are_restarted(is_agent=True)
    wrapped_servers_are_restarted(is_agent=False)
    a_command_reads_the_terminal()
    optional_variables()
    failed_writes_are_repeated()
