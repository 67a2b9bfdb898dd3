"""Real database servers for tests: each in a folder of its own, on a free port, for as long as the script runs.

Run by itself, `databases.py KIND [HOST [DISK_MB]]` starts one, at that address and on a disk of its own, and prints the settings that
the engine is configured with. Then each line of its input names what is done to the server, such as `kill` or `fill`, and it ends with
its input.
"""

import atexit
import contextlib
import glob
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading

import pymongo
import pymysql
import redis

from basics import TIMEOUT_S, check, eventually, free_port

# Where `make setup` unpacks those that are not installed, and has those from conda-forge.
_UNPACKED = os.path.join(sys.prefix, "..", "databases")
ROOT = ("root", "p/w'1")
# Of a user: in a statement, each of its signs would end something.
ODD_NAME = """o'b"x`$$;"""


def program(*patterns):
    """The newest of those that are there, installed or unpacked; None: there is none."""
    found = [path for pattern in patterns for place in ("", _UNPACKED) for path in sorted(glob.glob(f"{place}/{pattern}"), reverse=True)]
    return os.path.abspath(found[0]) if found else None


class Server:
    """One that is started, stopped, and asked as `ROOT`. Users that were made on demand have names with `v-` or `V_`."""

    name = ""
    host = "127.0.0.1"
    # Of a disk of its own, for which the caller must be root; 0: it has none.
    disk_mb = 0
    # Who starts it and breaks it. Whoever replaces the password of `ROOT` needs another.
    keeper = ROOT
    # How long it may take to start.
    start_s = TIMEOUT_S

    def __init__(self):
        self.folder = tempfile.mkdtemp(prefix=f"conclave-{self.name}-")
        atexit.register(shutil.rmtree, self.folder, ignore_errors=True)
        if self.disk_mb:
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={self.disk_mb}m", "tmpfs", self.folder], check=True)
            atexit.register(subprocess.run, ["umount", self.folder], check=False)
        self.port = free_port()
        # Some refuse to run as root.
        self.user = "nobody" if os.geteuid() == 0 else None
        if self.user:
            shutil.chown(self.folder, self.user)
        self.server = None
        self.authority = self.make_certificate()
        self.prepare()
        self.start()
        atexit.register(self.kill)

    def prepare(self):
        """Makes what it is started with."""

    def command(self):
        raise NotImplementedError

    def can_log_in(self, username, password):
        raise NotImplementedError

    def users(self):
        """Those that were made on demand."""
        raise NotImplementedError

    def add_user(self, username):
        """One that the cluster knows nothing of."""
        raise NotImplementedError

    def drop_user(self, username):
        raise NotImplementedError

    def add_odd_user(self):
        """`ODD_NAME`, who may log in as soon as they have a password."""
        raise NotImplementedError

    def settings(self):
        """As the engine is configured with them."""
        raise NotImplementedError

    def make_certificate(self):
        """Its own authority. The key stands in the same file."""
        self.certificate, key = os.path.join(self.folder, "certificate.pem"), os.path.join(self.folder, "key.pem")
        self.call("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2", "-subj", "/CN=database",
                  "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE", "-out", self.certificate, "-keyout", key)
        with open(key, encoding="utf-8") as from_file, open(self.certificate, "r+", encoding="utf-8") as to_file:
            authority = to_file.read()
            to_file.write(from_file.read())
        return authority

    def make_client_authority(self):
        """An authority for clients that log in with certificates. Returns the path of its certificate, and of its key."""
        paths = [os.path.join(self.folder, name) for name in ("clients.pem", "clients-key.pem")]
        self.call("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=clients", "-out", paths[0], "-keyout", paths[1])
        return paths

    def certificate_role(self, creation):
        """A role whose users have certificates."""
        certificate_path, key_path = self.client_authority
        with open(certificate_path, encoding="utf-8") as certificate, open(key_path, encoding="utf-8") as key:
            issuer = {"common_name_template": "v-{{ .RoleName }}-{{ random 20 }}", "ca_cert": certificate.read(), "ca_private_key": key.read(), "key_type": "ec"}
        return {"creation_statements": creation, "credential_type": "client_certificate", "credential_config": issuer, "default_ttl": "1h"}

    def certificate_files(self, made):
        """The paths of a user's certificate and key, written as drivers want them."""
        paths = []
        for field in ("client_certificate", "private_key"):
            paths.append(os.path.join(self.folder, field))
            with open(os.open(paths[-1], os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w", encoding="utf-8") as file:
                file.write(made["data"][field])
        return paths

    def tls_settings(self, authority):
        """As `settings`, for an encrypted connection."""
        return {**self.settings(), "tls_ca": authority}

    def environment(self):
        libraries = ":".join(glob.glob(f"{_UNPACKED}/usr/lib/*-linux-gnu"))
        return {"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", **({"LD_LIBRARY_PATH": libraries} if libraries else {})}

    def call(self, *command, text=None):
        done = subprocess.run(command, user=self.user, env=self.environment(), cwd=self.folder, input=text,
                              capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        check(done.returncode == 0, f"{command[0]}: {done.stdout}{done.stderr}")

    def start(self):
        with open(os.path.join(self.folder, "log"), "ab") as log:
            self.server = subprocess.Popen(self.command(), user=self.user, env=self.environment(), cwd=self.folder, stdout=log, stderr=log)
        eventually(self.has_started, f"{self.name} does not start", self.start_s)

    def has_started(self):
        if self.server.poll() is not None:
            with open(os.path.join(self.folder, "log"), encoding="utf-8", errors="replace") as log:
                check(False, f"{self.name} has ended at its start: {log.read()[-2000:]}")
        return self.can_log_in(*self.keeper)

    def kill(self):
        """Ends it at once, with all of its connections."""
        self.server.kill()
        self.server.wait(TIMEOUT_S)

    def signal_all(self, number):
        """To it and the processes that serve its connections."""
        pid = self.server.pid
        os.kill(pid, number)
        with open(f"/proc/{pid}/task/{pid}/children", encoding="ascii") as file:
            for child in file.read().split():
                # It may have ended.
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(child), number)

    def pause(self):
        """It hangs, and keeps its connections."""
        self.signal_all(signal.SIGSTOP)

    def resume(self):
        self.signal_all(signal.SIGCONT)

    def fill(self):
        """Leaves no space on its disk, and takes what becomes free."""
        self.space_returns = threading.Event()
        self.filler = threading.Thread(target=self.keep_full, daemon=True)
        self.filler.start()

    def keep_full(self):
        while not self.space_returns.wait(0.05):
            with open(os.path.join(self.folder, "filler"), "ab", buffering=0) as file, contextlib.suppress(OSError):
                while file.write(bytes(1 << 16)):
                    pass

    def free(self):
        """Takes that back. It may have ended of it."""
        self.space_returns.set()
        self.filler.join()
        os.unlink(os.path.join(self.folder, "filler"))
        if self.server.poll() is not None:
            self.start()


class PostgreSql(Server):
    name = "postgresql"
    program = program("postgresql/bin/postgres", "usr/lib/postgresql/*/bin/postgres")
    create = ["""CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'; GRANT SELECT ON ALL TABLES IN SCHEMA public TO "{{name}}";"""]
    # It fails after the user was made.
    create_half = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'; GRANT nobody TO "{{name}}" """

    def prepare(self):
        password = os.path.join(self.folder, "password")
        with open(password, "w", encoding="utf-8") as file:
            file.write(ROOT[1])
        os.chmod(password, 0o644)
        self.data = os.path.join(self.folder, "data")
        self.call(os.path.join(os.path.dirname(self.program), "initdb"), "-D", self.data, "-U", ROOT[0], f"--pwfile={password}", "--auth=scram-sha-256", "--no-sync", "--wal-segsize=1")
        settings = {"listen_addresses": self.host, "port": self.port, "unix_socket_directories": "", "fsync": "off", "max_connections": 200, "min_wal_size": "2MB", "max_wal_size": "16MB"}
        self.client_authority = self.make_client_authority()
        settings |= {"ssl": "on", "ssl_cert_file": self.certificate, "ssl_key_file": os.path.join(self.folder, "key.pem"), "ssl_ca_file": self.client_authority[0]}
        with open(os.path.join(self.data, "postgresql.auto.conf"), "a", encoding="utf-8") as file:
            file.writelines(f"{name} = '{value}'\n" for name, value in settings.items())
        access = os.path.join(self.data, "pg_hba.conf")
        with open(access, encoding="utf-8") as file:
            rules = file.read()
        with open(access, "w", encoding="utf-8") as file:
            file.write(f"hostssl all +certified 127.0.0.1/32 cert\n{rules}\nhost all all {self.host}/16 scram-sha-256\n")

    def command(self):
        return [self.program, "-D", self.data]

    def kill(self):
        # Its other processes end with it only so.
        self.server.send_signal(signal.SIGQUIT)
        self.server.wait(TIMEOUT_S)

    def fill(self):
        super().fill()
        # Its log has some space of its own.
        while self.psql(*self.keeper, "CREATE ROLE filler; DROP ROLE filler").returncode == 0:
            self.psql(*self.keeper, "SELECT pg_logical_emit_message(false, 'filler', repeat('x', 4000000))")

    def psql(self, username, password, statement, **variables):
        where = ["-h", self.host, "-p", str(self.port), "-U", username, "-d", "postgres", "-At", "-c", statement]
        return subprocess.run([os.path.join(os.path.dirname(self.program), "psql"), *where], env={**self.environment(), "PGPASSWORD": password, **variables},
                              capture_output=True, text=True, timeout=TIMEOUT_S, check=False)

    def can_log_in(self, username, password):
        return self.psql(username, password, "SELECT 1").returncode == 0

    def ask(self, statement):
        done = self.psql(*ROOT, statement)
        check(done.returncode == 0, f"{statement}: {done.stderr}")
        return done.stdout.split("\n")[:-1]

    def users(self):
        return set(self.ask("SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-%'"))

    def add_user(self, username):
        self.ask(f'CREATE ROLE "{username}"')

    def drop_user(self, username):
        self.ask(f'DROP ROLE "{username}"')

    def add_odd_user(self):
        self.ask('CREATE ROLE "' + ODD_NAME.replace('"', '""') + '" LOGIN')

    def settings(self):
        url = f"postgresql://{{{{username}}}}:{{{{password}}}}@{self.host}:{self.port}/postgres?sslmode=disable"
        return {"plugin_name": "postgresql-database-plugin", "connection_url": url, "username": ROOT[0], "password": ROOT[1], "allowed_roles": "*"}


class MariaDb(Server):
    name = "mariadb"
    program = program("usr/sbin/mariadbd", "usr/sbin/mysqld")
    create = ["CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'; GRANT SELECT ON *.* TO '{{name}}'@'%';"]
    create_half = "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'; nobody"

    def prepare(self):
        self.client_authority = self.make_client_authority()
        os.mkdir(os.path.join(self.folder, "data"))
        shutil.chown(os.path.join(self.folder, "data"), self.user or os.geteuid())
        tables = os.path.join(os.path.dirname(self.program), "..", "share", "mysql")
        with open(os.path.join(tables, "mysql_system_tables.sql"), encoding="utf-8") as file:
            lines = ["CREATE DATABASE mysql;", "USE mysql;", file.read()]
        password = ROOT[1].replace("'", "''")
        lines += ["FLUSH PRIVILEGES;", f"CREATE USER '{ROOT[0]}'@'%' IDENTIFIED BY '{password}';", f"GRANT ALL ON *.* TO '{ROOT[0]}'@'%' WITH GRANT OPTION;"]
        self.call(*self.command(), "--bootstrap", text="\n".join(lines) + "\n")

    def command(self):
        base = os.path.join(os.path.dirname(self.program), "..")
        return [self.program, "--no-defaults", f"--basedir={base}", f"--datadir={self.folder}/data", f"--port={self.port}", "--bind-address=127.0.0.1",
                f"--socket={self.folder}/socket", f"--ssl-cert={self.certificate}", f"--ssl-key={self.certificate}", f"--ssl-ca={self.client_authority[0]}", "--innodb-flush-log-at-trx-commit=0", "--skip-name-resolve"]

    def connect(self, username, password, **tls):
        return pymysql.connect(host="127.0.0.1", port=self.port, user=username, password=password, connect_timeout=TIMEOUT_S, **tls)

    def can_log_in(self, username, password, **tls):
        try:
            self.connect(username, password, **tls).close()
        except pymysql.err.OperationalError:
            return False
        return True

    def ask(self, statement):
        with self.connect(*ROOT) as connection, connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall()

    def users(self):
        return {row[0] for row in self.ask("SELECT user FROM mysql.user WHERE user LIKE 'v-%'")}

    def add_user(self, username):
        """Only from one machine."""
        self.ask(f"CREATE USER '{username}'@'10.0.0.%'")

    def drop_user(self, username):
        self.ask(f"DROP USER '{username}'@'10.0.0.%'")

    def add_odd_user(self):
        self.ask("CREATE USER '" + ODD_NAME.replace("'", "''") + "'@'%' IDENTIFIED BY 'p'")

    def settings(self):
        url = f"{{{{username}}}}:{{{{password}}}}@tcp(127.0.0.1:{self.port})/"
        return {"plugin_name": "mysql-database-plugin", "connection_url": url, "username": ROOT[0], "password": ROOT[1], "allowed_roles": "*"}


class Redis(Server):
    name = "redis"
    program = program("valkey/bin/valkey-server", "usr/bin/redis-server")
    create = ['["~*", "+@read"]']
    create_half = '["~*", "+nobody"]'

    def prepare(self):
        self.tls_port = free_port()
        with open(os.path.join(self.folder, "users"), "w", encoding="utf-8") as file:
            file.write(f"user default off\nuser {ROOT[0]} on >{ROOT[1]} ~* &* +@all\n")
        shutil.chown(os.path.join(self.folder, "users"), self.user or os.geteuid())

    def command(self):
        return [self.program, "--tls-port", str(self.tls_port), "--tls-cert-file", self.certificate, "--tls-key-file", self.certificate,
                "--tls-ca-cert-file", self.certificate, "--tls-auth-clients", "no", "--port", str(self.port), "--bind", "127.0.0.1", "--aclfile", os.path.join(self.folder, "users"), "--save", "", "--dir", self.folder]

    def client(self, username, password):
        return redis.Redis(port=self.port, username=username, password=password, decode_responses=True)

    def can_log_in(self, username, password):
        try:
            self.client(username, password).execute_command("GET", "a")
        except redis.RedisError:
            return False
        return True

    def users(self):
        return {name for name in self.client(*ROOT).acl_users() if name.startswith("V_")}

    def add_user(self, username):
        self.client(*ROOT).acl_setuser(username)

    def drop_user(self, username):
        self.client(*ROOT).acl_deluser(username)

    def add_odd_user(self):
        self.client(*ROOT).acl_setuser(ODD_NAME, enabled=True, commands=["+get"], keys=["*"])

    def settings(self):
        return {"plugin_name": "valkey-database-plugin", "host": "127.0.0.1", "port": self.port, "username": ROOT[0], "password": ROOT[1], "allowed_roles": "*"}


    def tls_settings(self, authority):
        return {**self.settings(), "port": self.tls_port, "tls": "true", "ca_cert": authority}


class MongoDb(Server):
    name = "mongodb"
    program = program("mongodb/bin/mongod")
    create = ['{"db": "admin", "roles": [{"role": "read", "db": "app"}]}']
    create_half = '{"db": "admin", "roles": ["read", {"role": "nobody", "db": "app"}]}'

    def prepare(self):
        os.mkdir(os.path.join(self.folder, "data"))
        shutil.chown(os.path.join(self.folder, "data"), self.user or os.geteuid())

    def command(self):
        return [self.program, "--auth", "--tlsMode", "preferTLS", "--tlsCertificateKeyFile", self.certificate, "--tlsCAFile", self.certificate, "--tlsAllowConnectionsWithoutCertificates", "--port", str(self.port), "--bind_ip", "127.0.0.1", "--dbpath", f"{self.folder}/data", "--nounixsocket"]

    def client(self, username=None, password=None):
        return pymongo.MongoClient("127.0.0.1", self.port, username=username, password=password, serverSelectionTimeoutMS=1_000)

    def can_log_in(self, username, password):
        try:
            # The first user can be made by whoever asks from this machine, as long as there is none.
            if username == ROOT[0]:
                with self.client() as client:
                    client.admin.command("createUser", username, pwd=password, roles=["root"])
        except pymongo.errors.PyMongoError:
            pass
        try:
            with self.client(username, password) as client:
                client.admin.command("connectionStatus")
        except pymongo.errors.PyMongoError:
            return False
        return True

    def users(self):
        with self.client(*ROOT) as client:
            return {user["user"] for user in client.admin.command("usersInfo", {"forAllDBs": True})["users"] if user["user"].startswith("v-")}

    def add_user(self, username):
        """In another database than usual."""
        with self.client(*ROOT) as client:
            client.app.command("createUser", username, pwd="p", roles=[])

    def drop_user(self, username):
        with self.client(*ROOT) as client:
            client.app.command("dropUser", username)

    def add_odd_user(self):
        with self.client(*ROOT) as client:
            client.admin.command("createUser", ODD_NAME, pwd="p", roles=[])

    def settings(self):
        url = f"mongodb://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{self.port}/admin"
        return {"plugin_name": "mongodb-database-plugin", "connection_url": url, "username": ROOT[0], "password": ROOT[1], "allowed_roles": "*"}


if __name__ == "__main__":
    KINDS = {kind.name: kind for kind in (PostgreSql, MariaDb, Redis, MongoDb)}
    Server.host = (sys.argv[2:] or [Server.host])[0]
    Server.disk_mb = int((sys.argv[3:] or [0])[0])
    SERVER = KINDS[sys.argv[1]]()
    if isinstance(SERVER, PostgreSql):
        SERVER.ask("CREATE ROLE keeper SUPERUSER LOGIN PASSWORD 'kept'")
        SERVER.keeper = ("keeper", "kept")
    print(json.dumps(SERVER.settings()), flush=True)
    for deed in sys.stdin:
        getattr(SERVER, deed.strip())()
        print("done", flush=True)
