"""Real database servers with a real replica each, behind an address that follows the primary."""

import contextlib
import os
import shutil
from collections.abc import Callable
from typing import Any
from urllib.parse import quote

import pymongo
from basics import TIMEOUT_S, equal, eventually
from database_servers import START_S, MySql, ReplicaSet
from databases import ROOT, MariaDb, PostgreSql, Redis
from forwarder import Forwarder

Login = tuple[str, str]
# The cluster's user, who has the rights that the guide asks for.
ADMIN = ("admin", "managed")
# The user of a static role.
SHOP = ("shop", "first")


class Pair:
    """A primary and its replica. Both have the users `ADMIN` and `SHOP`."""

    kind: Any
    creation: str

    def __init__(self, primary: Any, replica: Any) -> None:
        self.primary = primary
        self.replica = replica
        self.address = Forwarder(primary.port)

    def settings(self) -> dict[str, Any]:
        """Returns the settings with which the engine connects to the address."""
        url = self.primary.settings()["connection_url"].replace(str(self.primary.port), str(self.address.port))
        return {"connection_url": url, "username": ADMIN[0], "password": ADMIN[1]}

    def await_at_replica(self, user: Login) -> None:
        eventually(lambda: self.replica.can_log_in(*user), f"{user[0]} does not reach the replica")

    def move_address(self) -> None:
        """Exchanges the names of the two servers, and lets the address lead to the new primary."""
        self.primary, self.replica = self.replica, self.primary
        self.address.target = self.primary.port

    def switch_over(self) -> None:
        """Promotes the replica, and lets the former primary follow it."""
        raise NotImplementedError

    def switches(self) -> list[Callable[[], None]]:
        """Returns the ways in which the replica can become the primary."""
        return [self.switch_over]

    def rejoin(self) -> None:
        """Lets the former primary follow the new one, if the switch has left that out."""


class LoggingMySql(MySql):
    def command(self) -> list[str]:
        logging = ["--log-bin=binlog", "--sync-binlog=0", "--relay-log=relay", "--gtid-mode=ON", "--enforce-gtid-consistency=ON"]
        return [*super().command(), *logging, f"--server-id={self.port}"]

    def follow(self, primary: "LoggingMySql") -> None:
        source = f"SOURCE_HOST='127.0.0.1', SOURCE_PORT={primary.port}, SOURCE_USER='copier', SOURCE_PASSWORD='copies'"
        self.ask(f"CHANGE REPLICATION SOURCE TO {source}, SOURCE_AUTO_POSITION=1, SOURCE_SSL=1")
        self.ask("START REPLICA")

    def catch_up(self, primary: "LoggingMySql") -> None:
        position = primary.ask("SELECT @@gtid_executed")[0][0]
        equal(self.ask(f"SELECT WAIT_FOR_EXECUTED_GTID_SET('{position}', {TIMEOUT_S})")[0][0], 0, "the wait for the replica")


class LoggingMariaDb(MariaDb):
    def command(self) -> list[str]:
        return [*super().command(), "--log-bin=binlog", "--relay-log=relay", "--log-slave-updates", f"--server-id={self.port}"]

    def follow(self, primary: "LoggingMariaDb") -> None:
        source = f"MASTER_HOST='127.0.0.1', MASTER_PORT={primary.port}, MASTER_USER='copier', MASTER_PASSWORD='copies'"
        self.ask("SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos")
        self.ask(f"CHANGE MASTER TO {source}, MASTER_USE_GTID=slave_pos")
        self.ask("START REPLICA")

    def catch_up(self, primary: "LoggingMariaDb") -> None:
        position = primary.ask("SELECT @@gtid_binlog_pos")[0][0]
        equal(self.ask(f"SELECT MASTER_GTID_WAIT('{position}', {TIMEOUT_S})")[0][0], 0, "the wait for the replica")


class MySqlPair(Pair):
    kind: Any = LoggingMySql
    creation = "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'"
    # These privileges let the cluster's user end sessions, and also write at a read-only server.
    overriding = "CONNECTION_ADMIN"
    clear_log = "RESET BINARY LOGS AND GTIDS"

    def __init__(self) -> None:
        super().__init__(self.kind(), self.kind())
        for server in self.primary, self.replica:
            server.ask("CREATE USER copier IDENTIFIED BY 'copies'")
            server.ask("GRANT REPLICATION SLAVE ON *.* TO copier")
            server.ask(self.clear_log)
        self.replica.ask("SET GLOBAL read_only = ON")
        self.replica.follow(self.primary)

        for name, password in ADMIN, SHOP:
            self.primary.ask(f"CREATE USER {name} IDENTIFIED BY '{password}'")
        self.primary.ask(f"GRANT CREATE USER, PROCESS, {self.overriding} ON *.* TO admin")
        self.primary.ask("GRANT SELECT ON mysql.user TO admin")

    def switch_over(self) -> None:
        self.primary.ask("SET GLOBAL read_only = ON")
        self.replica.catch_up(self.primary)
        for statement in "STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = OFF":
            self.replica.ask(statement)
        self.primary.follow(self.replica)
        self.move_address()


class MariaDbPair(MySqlPair):
    kind = LoggingMariaDb
    overriding = "CONNECTION ADMIN, READ_ONLY ADMIN"
    clear_log = "RESET MASTER"


class PostgreSqlPair(Pair):
    kind = PostgreSql
    creation = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"""

    def __init__(self) -> None:
        super().__init__(PostgreSql(), PostgreSql())
        self.primary.ask(f"CREATE ROLE admin LOGIN CREATEROLE PASSWORD '{ADMIN[1]}'")
        equal(self.primary.psql(*ADMIN, f"CREATE ROLE shop LOGIN PASSWORD '{SHOP[1]}'").stderr, "", "the user of the static role")
        self.rejoin()

    def rejoin(self) -> None:
        standby = self.replica
        if standby.ask("SELECT pg_is_in_recovery()") == ["t"]:
            return

        standby.kill()
        shutil.rmtree(standby.data)
        source = f"postgresql://{ROOT[0]}:{quote(ROOT[1], safe='')}@127.0.0.1:{self.primary.port}"
        program = os.path.join(os.path.dirname(standby.program), "pg_basebackup")
        standby.call(program, "-d", source, "-D", standby.data, "--write-recovery-conf", "--checkpoint=fast", "--no-sync")
        with open(os.path.join(standby.data, "postgresql.auto.conf"), "a", encoding="utf-8") as file:
            file.write(f"port = {standby.port}\n")
        standby.start()

    def promote_beside_writable_primary(self) -> None:
        position = self.primary.ask("SELECT pg_current_wal_flush_lsn()")[0]
        eventually(lambda: self.replica.ask(f"SELECT pg_last_wal_replay_lsn() >= '{position}'") == ["t"], "the standby does not catch up")
        equal(self.replica.ask("SELECT pg_promote()"), ["t"], "the promotion")
        self.move_address()

    def promote_beside_read_only_primary(self) -> None:
        self.primary.ask("ALTER SYSTEM SET default_transaction_read_only = on")
        self.primary.ask("SELECT pg_reload_conf()")
        self.promote_beside_writable_primary()

    def switch_over(self) -> None:
        self.promote_beside_writable_primary()
        self.rejoin()

    def switches(self) -> list[Callable[[], None]]:
        return [self.switch_over, self.promote_beside_read_only_primary, self.promote_beside_writable_primary]


class ValkeyPair(Pair):
    kind = Redis
    creation = '["~*", "+@read"]'

    def __init__(self) -> None:
        super().__init__(Redis(), Redis())
        for server in self.primary, self.replica:
            root = server.client(*ROOT)
            root.acl_setuser(ADMIN[0], enabled=True, passwords=[f"+{ADMIN[1]}"], commands=["+acl"])
            root.acl_setuser(SHOP[0], enabled=True, passwords=[f"+{SHOP[1]}"], commands=["+get"], keys=["*"])
            root.config_set("masteruser", ROOT[0], "masterauth", ROOT[1], "repl-diskless-sync-delay", 0)
        self.replica.client(*ROOT).replicaof("127.0.0.1", self.primary.port)
        self.await_replication()

    def settings(self) -> dict[str, Any]:
        return {"port": self.address.port, "username": ADMIN[0], "password": ADMIN[1]}

    def await_at_replica(self, user: Login) -> None:
        """Copies the user, as a managed service does, because the servers do not replicate their users."""
        rules = next(line for line in self.primary.client(*ROOT).acl_list() if line.split()[1] == user[0])
        self.replica.client(*ROOT).execute_command("ACL", "SETUSER", user[0], "reset", *rules.split()[2:])

    def switch_over(self) -> None:
        self.replica.client(*ROOT).replicaof("NO", "ONE")
        self.primary.client(*ROOT).replicaof("127.0.0.1", self.replica.port)
        self.move_address()
        self.await_replication()

    def await_replication(self) -> None:
        replica = self.replica.client(*ROOT)
        eventually(lambda: replica.info("replication")["master_link_status"] == "up", "the replica does not follow")


class MongoDbPair(Pair):
    """The address leads to one member at a time, so the driver cannot find the primary by itself."""

    kind = ReplicaSet
    creation = ReplicaSet.create[0]

    def __init__(self) -> None:
        self.members = ReplicaSet()
        super().__init__(self.members, self.members.second_member())
        with self.primary.client(*ROOT) as root:
            root.admin.command("createRole", "ending", privileges=[{"resource": {"cluster": True}, "actions": ["killAnySession"]}], roles=[])
            root.admin.command("createUser", ADMIN[0], pwd=ADMIN[1], roles=["userAdminAnyDatabase", "ending"])
            root.admin.command("createUser", SHOP[0], pwd=SHOP[1], roles=[])
        eventually(self.make_both_electable, "the second member cannot become a candidate", START_S)

    def make_both_electable(self) -> bool:
        with contextlib.suppress(pymongo.errors.OperationFailure), self.primary.client(*ROOT) as root:
            config = root.admin.command("replSetGetConfig")["config"]
            config["members"][1]["priority"] = 1
            root.admin.command("replSetReconfig", {**config, "version": config["version"] + 1})
            return True
        return False

    def settings(self) -> dict[str, Any]:
        settings = super().settings()
        return {**settings, "connection_url": settings["connection_url"] + "?directConnection=true"}

    def switch_over(self) -> None:
        with self.replica.client(*ROOT) as successor, self.primary.client(*ROOT) as former:
            # A member that has stepped down is no candidate for a while.
            successor.admin.command("replSetFreeze", 0)
            former.admin.command("replSetStepDown", 60, secondaryCatchUpPeriodSecs=20)
            eventually(lambda: successor.admin.command("hello")["isWritablePrimary"], "the secondary is not elected")
        self.move_address()
