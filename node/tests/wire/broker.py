"""A real RabbitMQ for tests, with its management API, as databases.py has servers of databases.

Erlang's runtime is started itself, not by the broker's scripts: so there is one process to stop, and it works from any folder. Its
register of names (epmd) is one of its own as well, at another port than that of a broker which this machine may have.
"""

import base64
import json
import os
import signal
import subprocess
import urllib.error
import urllib.parse
import urllib.request

from basics import TIMEOUT_S, check, free_port
from databases import ROOT, Server, program

# Ends with the script, however that ends.
BOUND = ["setpriv", "--pdeathsig", "KILL"]


# Where a release has its plugins and Erlang's runtime: Debian's, and the newer one of conda-forge if `make setup` found it.
RELEASES = [release for release in (
    (program("usr/lib/rabbitmq/lib/rabbitmq_server-*/plugins"), program("usr/lib/erlang/erts-*/bin/erlexec")),
    (program("rabbitmq/lib/rabbitmq/plugins"), program("rabbitmq/lib/erlang/erts-*/bin/erlexec")),
) if all(release)]


def quoted(*segments):
    return "/".join(urllib.parse.quote(segment, safe="") for segment in segments)


class RabbitMq(Server):
    name = "rabbitmq"
    # It takes five seconds of a processor, which other tests may need as well.
    start_s = 120

    def __init__(self, release=None):
        check(RELEASES, "RabbitMQ is not there: run `make setup`")
        self.plugins, self.program = release or RELEASES[0]
        self.tls_port, self.register_port, self.node_port = free_port(), free_port(), free_port()
        super().__init__()

    def prepare(self):
        settings = {"listeners.tcp.1": f"127.0.0.1:{free_port()}", "management.tcp.ip": "127.0.0.1", "management.tcp.port": self.port,
                    "management.ssl.ip": "127.0.0.1", "management.ssl.port": self.tls_port, "management.ssl.certfile": self.certificate,
                    "management.ssl.keyfile": self.certificate, "default_user": ROOT[0], "default_pass": ROOT[1], "log.console": "true", "log.file": "false"}
        with open(os.path.join(self.folder, "rabbitmq.conf"), "w", encoding="utf-8") as file:
            file.writelines(f"{name} = {value}\n" for name, value in settings.items())
        with open(os.path.join(self.folder, "plugins"), "w", encoding="utf-8") as file:
            file.write("[rabbitmq_management].\n")

    def environment(self):
        programs = os.path.dirname(self.program)
        erlang = {"HOME": self.folder, "ROOTDIR": os.path.abspath(f"{programs}/../.."), "BINDIR": programs, "EMU": "beam", "PROGNAME": "erl",
                  "PATH": f"{programs}:{os.environ['PATH']}", "ERL_LIBS": self.plugins, "ERL_EPMD_ADDRESS": "127.0.0.1", "ERL_EPMD_PORT": str(self.register_port)}
        files = {"BASE": "", "MNESIA_BASE": "data", "LOG_BASE": "", "GENERATED_CONFIG_DIR": "generated", "CONFIG_FILE": "rabbitmq.conf",
                 "ENABLED_PLUGINS_FILE": "plugins", "CONF_ENV_FILE": "none"}
        return {**super().environment(), **erlang, "RABBITMQ_HOME": os.path.dirname(self.plugins), "RABBITMQ_PLUGINS_DIR": self.plugins,
                "RABBITMQ_NODENAME": "rabbit@localhost", "RABBITMQ_DIST_PORT": str(self.node_port), **{f"RABBITMQ_{name}": os.path.join(self.folder, file) for name, file in files.items()}}

    def command(self):
        return [*BOUND, self.program, "-noinput", "-boot", "start_sasl", "-s", "rabbit", "boot", "-kernel", "inet_dist_use_interface", "{127,0,0,1}",
                "-syslog", "logger", "[]", "-syslog", "syslog_error_logger", "false"]

    def start(self):
        epmd = os.path.join(os.path.dirname(self.program), "epmd")
        self.register = subprocess.Popen([*BOUND, epmd], user=self.user, env=self.environment(), cwd=self.folder)
        super().start()

    def kill(self):
        super().kill()
        self.register.kill()
        self.register.wait(TIMEOUT_S)

    def freeze(self):
        self.server.send_signal(signal.SIGSTOP)

    def thaw(self):
        self.server.send_signal(signal.SIGCONT)

    def ask(self, method, path, body=None, user=ROOT):
        """The status and the answer of the management API."""
        call = urllib.request.Request(f"http://127.0.0.1:{self.port}/api/{path}", None if body is None else json.dumps(body).encode(), method=method)
        call.add_header("Authorization", "Basic " + base64.b64encode(":".join(user).encode()).decode())
        call.add_header("Content-Type", "application/json")
        try:
            with urllib.request.urlopen(call, timeout=TIMEOUT_S) as answer:
                status, told = answer.status, answer.read()
        except urllib.error.HTTPError as error:
            status, told = error.code, error.read()
        return status, json.loads(told) if told else None

    def can_log_in(self, username, password):
        try:
            return self.ask("GET", "whoami", user=(username, password))[0] == 200
        # While it starts, the broker may answer with a page that is no JSON.
        except (OSError, json.JSONDecodeError):
            return False

    def users(self):
        """All but the first."""
        return {user["name"] for user in self.ask("GET", "users")[1]} - {ROOT[0]}

    def settings(self):
        return {"connection_uri": f"http://127.0.0.1:{self.port}", "username": ROOT[0], "password": ROOT[1]}

    def tls_settings(self, authority):
        return {**self.settings(), "connection_uri": f"https://127.0.0.1:{self.tls_port}", "tls_ca": authority}
