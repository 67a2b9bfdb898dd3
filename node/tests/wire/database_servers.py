"""More real servers beside those of databases.py: MySQL itself, and a replica set of MongoDB."""

import atexit
import contextlib
import copy
import os
import signal
import subprocess

import pymongo
from basics import TIMEOUT_S, eventually, free_port
from databases import ROOT, MariaDb, MongoDb, program

# These two take long to start on a machine that is busy.
START_S = 180


class MySql(MariaDb):
    name = "mysql"
    program = program("mysql/bin/mysqld")
    start_s = START_S

    def prepare(self) -> None:
        self.client_authority = self.make_client_authority()
        password = ROOT[1].replace("'", "''")
        users = os.path.join(self.folder, "users.sql")
        with open(users, "w", encoding="utf-8") as file:
            file.write("DROP USER 'root'@'localhost';\n")
            file.write(f"CREATE USER '{ROOT[0]}'@'%' IDENTIFIED BY '{password}';\n")
            file.write(f"GRANT ALL ON *.* TO '{ROOT[0]}'@'%' WITH GRANT OPTION;\n")
        os.chmod(users, 0o644)
        command = [*self.command(), "--initialize-insecure", f"--init-file={users}", f"--log-error={self.folder}/first-log"]
        subprocess.run(command, user=self.user, env=self.environment(), cwd=self.folder, timeout=START_S, check=True)

    def command(self) -> list[str]:
        small = ["--innodb-redo-log-capacity=8M", "--innodb-buffer-pool-size=32M", "--innodb-doublewrite=OFF"]
        return [*super().command(), *small, "--loose-mysqlx=OFF", "--skip-log-bin", "--performance-schema=OFF"]


class ReplicaSet(MongoDb):
    """A primary, and a secondary without which there is no majority."""

    name = "replicas"
    start_s = START_S

    def prepare(self) -> None:
        super().prepare()
        self.second_port = free_port()
        self.key = os.path.join(self.folder, "shared-key")
        self.call("sh", "-c", "mkdir second && umask 077 && openssl rand -base64 30 >shared-key")
        with open(os.path.join(self.folder, "second-log"), "ab") as log:
            self.second = subprocess.Popen(
                self.member(self.second_port, "second"), user=self.user, env=self.environment(), stdout=log, stderr=log
            )
        atexit.register(self.kill_second)

    def member(self, port: int, folder: str) -> list[str]:
        where = ["--port", str(port), "--bind_ip", "127.0.0.1", "--dbpath", f"{self.folder}/{folder}", "--nounixsocket"]
        return [self.program, "--replSet", "set", "--keyFile", self.key, "--oplogSize", "50", *where]

    def start(self) -> None:
        with open(os.path.join(self.folder, "log"), "ab") as log:
            self.server = subprocess.Popen(
                self.member(self.port, "data"), user=self.user, env=self.environment(), stdout=log, stderr=log
            )
        atexit.register(self.kill)
        eventually(self.leads, "the replica set has no primary", START_S)
        eventually(lambda: self.can_log_in(*ROOT), "the replica set takes no user", START_S)
        eventually(self.has_second, "the second member does not join", START_S)

    def leads(self) -> bool:
        # It stays the primary while the other hangs.
        config = {"_id": "set", "members": [{"_id": 0, "host": f"127.0.0.1:{self.port}"}], "settings": {"electionTimeoutMillis": 600_000}}
        with contextlib.suppress(pymongo.errors.PyMongoError), self.client() as client:
            if "setName" not in client.admin.command("hello"):
                client.admin.command("replSetInitiate", config)
            return client.admin.command("hello")["isWritablePrimary"]
        return False

    def has_second(self) -> bool:
        with contextlib.suppress(pymongo.errors.PyMongoError), self.client(*ROOT) as client:
            config = client.admin.command("replSetGetConfig")["config"]
            if len(config["members"]) == 1:
                config["members"].append({"_id": 1, "host": f"127.0.0.1:{self.second_port}", "priority": 0})
                client.admin.command("replSetReconfig", {**config, "version": config["version"] + 1})
            return client.admin.command("replSetGetStatus")["writeMajorityCount"] == 2
        return False

    def client(self, username: str | None = None, password: str | None = None, source: str = "admin") -> pymongo.MongoClient:
        login = {"username": username, "password": password, "authSource": source} if username else {}
        return pymongo.MongoClient("127.0.0.1", self.port, directConnection=True, timeoutMS=TIMEOUT_S * 1_000, **login)

    def second_member(self) -> "ReplicaSet":
        """Returns a view of the set whose clients connect to the second member."""
        view = copy.copy(self)
        view.port = self.second_port
        return view

    def pause_second(self) -> None:
        self.second.send_signal(signal.SIGSTOP)

    def resume_second(self) -> None:
        self.second.send_signal(signal.SIGCONT)

    def kill_second(self) -> None:
        self.second.kill()
        self.second.wait(TIMEOUT_S)

    def url(self, rest: str) -> str:
        hosts = f"127.0.0.1:{self.second_port},127.0.0.1:{self.port}"
        return f"mongodb://{{{{username}}}}:{{{{password}}}}@{hosts}/{rest}replicaSet=set"
