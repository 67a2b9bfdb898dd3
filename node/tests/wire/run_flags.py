"""`conclave run` with `-mask`, `-project` and `-secret`, and what it says of the variables that it sets. It kills the node."""

import os
import pty
import select
import signal
import subprocess
import tempfile
import termios
from pathlib import Path

from basics import TIMEOUT_S, check, equal
from team_dev import ADMIN, PROGRAM, Person, api
from wire import NODES, TOKEN

KEY = "sk-7Kq2x9Lm3Zr8"
PEM = "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIDq7Lw9xTz\n3bVn8KpRs2YhGd5Jm6Ue\n-----END PRIVATE KEY-----"
MASKED = ["conclave", "run", "-project=masks", "-mask", "-with-token"]


def start(lead: Person, script: str, *flags: str) -> subprocess.Popen[bytes]:
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    return subprocess.Popen([*MASKED, *flags, "--", "sh", "-c", script], env=lead.environment(), cwd=lead.home, **pipes)


def read_until(descriptor: int, end: bytes) -> bytes:
    seen = b""
    while not seen.endswith(end):
        check(select.select([descriptor], [], [], TIMEOUT_S)[0], f"no {end!r} after {seen!r}")
        byte = os.read(descriptor, 1)
        check(byte, f"no {end!r} after {seen!r}")
        seen += byte
    return seen


def values_are_masked(lead: Person) -> None:
    script = 'echo "$KEY $MODE $PORT"; echo "$PEM" >&2; echo "$PEM" | sed "s/^/app: /"; printf %s "$KEY" | base64; echo "$CONCLAVE_TOKEN"; printf sk-7'
    output, errors = start(lead, script).communicate(timeout=TIMEOUT_S)
    lines = ["*** test 8080", "app: -----BEGIN PRIVATE KEY-----", "app: ***", "app: ***", "app: -----END PRIVATE KEY-----", "***", "***", "sk-7"]
    equal(output.decode().split("\n"), lines, "standard output")
    check(errors.endswith(b"ordinary: MODE, PORT\n" + b"***\n" * 4) and TOKEN.encode() not in errors, f"standard error: {errors!r}")

    # The second half is written only after the first one was read by the mask.
    process = start(lead, f"printf 'first {KEY[:8]}'; read go; echo {KEY[8:]}")
    equal(read_until(process.stdout.fileno(), b"first "), b"first ", "the text before a value")
    equal(process.communicate(b"\n", timeout=TIMEOUT_S)[0], b"***\n", "a value in two writes")

    mixed = lead.sh(f"{' '.join(MASKED)} -- sh -c 'for n in $(seq 200); do echo $n; echo $n >&2; done' 2>&1 | tail -n 400")
    equal(mixed.split(), [str(number) for number in range(1, 201) for _ in "ab"], "the order of two streams with one target")
    lead.sh(f"head -c 1000000 /dev/urandom > bytes; {' '.join(MASKED)} -- cat bytes | cmp - bytes")


def signals_and_exit_codes_stay(lead: Person) -> None:
    for script, code in (("exit 7", 7), ("exit 143", 143), ("kill -TERM $$", -signal.SIGTERM), ("kill -KILL $$", -signal.SIGKILL)):
        equal(start(lead, script).wait(TIMEOUT_S), code, script)
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        process = start(lead, "trap 'echo $KEY; exit 9' TERM INT HUP; echo ready; while :; do sleep 0.1; done")
        read_until(process.stdout.fileno(), b"ready\n")
        process.send_signal(number)
        equal((process.communicate(timeout=TIMEOUT_S)[0], process.returncode), (b"***\n", 9), f"the handler of {number.name}")

    process = start(lead, "exec yes")
    process.stdout.close()
    equal(process.wait(TIMEOUT_S), -signal.SIGPIPE, "the end of a command whose reader has gone")
    lead.sh(f"{' '.join(MASKED)} -- echo a > /dev/full", "cannot pass on", code=1)

    # The process that stays behind ends with its standard input.
    process = start(lead, "exec 3<&0; cat <&3 & echo $KEY")
    equal(process.wait(TIMEOUT_S), 0, "a command that leaves a process behind")
    output, errors = process.communicate(timeout=TIMEOUT_S)
    check(output == b"***\n" and b"left a process running" in errors, f"{output!r}, {errors!r}")


def ctrl_c_arrives_once(lead: Person) -> None:
    for flag in ("-mask", "-watch"):
        type_ctrl_c(lead, flag)


def type_ctrl_c(lead: Person, flag: str) -> None:
    # The command reports its signals when SIGUSR1 arrives, which is forwarded after a SIGINT would be.
    counter = (
        "import signal as s; both = {s.SIGINT, s.SIGUSR1}; s.pthread_sigmask(s.SIG_BLOCK, both); print('ready', flush=True)\n"
        "while s.sigwait(both) == s.SIGINT: print('interrupted', flush=True)\nprint('done')"
    )
    pid, terminal = pty.fork()
    if pid == 0:
        os.chdir(lead.home)
        os.execve(PROGRAM, ["conclave", "run", "-project=masks", flag, "--", "python3", "-c", counter], lead.environment())
    read_until(terminal, b"ready\r\n")

    # A second SIGINT would merge with the first unless that was taken before.
    os.kill(pid, signal.SIGSTOP)
    os.waitpid(pid, os.WUNTRACED)
    if flag == "-mask":
        os.write(terminal, b"\x03")
        read_until(terminal, b"^C")
        os.kill(pid, signal.SIGCONT)
        read_until(terminal, b"interrupted\r\n")
    else:
        # The command writes to the terminal itself, so the echo of Ctrl-C could come before or after its line.
        modes = termios.tcgetattr(terminal)
        modes[3] &= ~termios.ECHO
        termios.tcsetattr(terminal, termios.TCSANOW, modes)
        os.write(terminal, b"\x03")
        read_until(terminal, b"interrupted\r\n")
        os.kill(pid, signal.SIGCONT)
    os.kill(pid, signal.SIGUSR1)
    equal(read_until(terminal, b"done\r\n"), b"done\r\n", f"the output after the first SIGINT with {flag}")
    equal(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), 0, "the exit code")


def a_new_value_is_masked(lead: Person) -> None:
    process = start(lead, 'echo "$KEY ${#KEY}"; exec sleep 1000', "-watch")
    equal(read_until(process.stdout.fileno(), b"\n"), b"*** 15\n", "the first value")
    lead.sh("conclave set -project=masks KEY=9xTz3bVn8K")
    equal(read_until(process.stdout.fileno(), b"\n"), b"*** 10\n", "the second value")
    process.terminate()
    equal(process.wait(TIMEOUT_S), 128 + signal.SIGTERM, "the exit code")


def flags_choose_the_secret(lead: Person) -> None:
    lead.sh("conclave project create other; conclave setup other")
    for path in ("masks/dev/worker", "masks/prod/worker", "other/dev/app"):
        api(f"secret/data/{path}", data={"PORT": path})
    for flags, path in (("", "other/dev/app"), ("-project=masks -secret=worker", "masks/dev/worker"), ("-project=masks -env=prod -secret=worker", "masks/prod/worker")):
        equal(lead.sh(f"conclave run {flags} -- printenv PORT"), f"{path}\n", f"run {flags}")
    lead.sh("conclave run -project=nosuch -- true", "no project nosuch", code=2)
    lead.sh("rm .conclave.toml")

    credential = api("sys/projects/masks/services/prod/web")["data"]
    login = {"CONCLAVE_TOKEN": "", "CONCLAVE_ROLE_ID": credential["role_id"], "CONCLAVE_SECRET_ID": credential["secret_id"]}
    service = Person(lead.home, ADMIN | login)
    equal(service.sh("conclave run -project=masks -secret=worker -- printenv PORT"), "masks/prod/worker\n", "a service's other secret")
    equal(service.sh("conclave env -for=docker -secret=worker"), "PORT=masks/prod/worker\n", "the same by env")
    service.sh("conclave run -project=other -- true", "belongs to masks", code=2)


def surprises_are_named(lead: Person) -> None:
    said = lead.sh("PORT=1 MODE=test conclave run -project=masks -secret=app -- printenv PORT 2>&1")
    check("other values for PORT, which" in said and said.endswith("8080\n"), said)
    (lead.home / "code/example").write_text("PORT=1\nAUTH_SECRET=pa$$word\nOPTIONAL=''\nOWN=a\n")
    lead.sh("OWN=b conclave run -project=masks -secret=app -env-file=example -- true", "No secret has AUTH_SECRET: using", "disagree on the default of AUTH_SECRET")
    for line in ("export", "export -env=dev"):
        lead.sh(f"conclave {line}", "conclave env -for=dotenv", code=1)


def a_named_project_starts_during_an_outage(lead: Person) -> None:
    line = "conclave run -project=masks -secret=worker -- printenv PORT"
    lead.sh(line)
    os.kill(NODES[0]["pid"], signal.SIGKILL)
    equal(lead.sh(line, "Using the values of"), "masks/dev/worker\n", "the last values")


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        Path(name, "conclave").symlink_to(PROGRAM)
        lead = Person(Path(name, "lead"), ADMIN)
        lead.sh("mkdir code; conclave project create masks", folder="")
        api("secret/data/masks/dev/app", data={"KEY": KEY, "PEM": PEM, "MODE": "test", "PORT": 8080})
        for step in (values_are_masked, signals_and_exit_codes_stay, ctrl_c_arrives_once, a_new_value_is_masked, flags_choose_the_secret, surprises_are_named):
            step(lead)
        a_named_project_starts_during_an_outage(lead)


if __name__ == "__main__":
    main()
