"""Servers of MySQL from conda-forge and of MariaDB from Debian, with binary logs and GTIDs."""

import contextlib
import fcntl
import itertools
import os
import shutil
import subprocess
from pathlib import Path

import pymysql
from pymysql.constants import CLIENT

from harness.ports import HOST, free_port
from harness.processes import end
from harness.waiting import until

# The versions of conda-forge's mysql-server.
VERSIONS = {"mysql-9": "9", "mysql-8.4": "8.4"}
# What the tests run against. MILLRACE_MYSQL can name others, separated by commas.
KINDS = os.environ.get("MILLRACE_MYSQL", "mysql-9,mariadb").split(",")
# The account of the connectors, which has all rights.
USER = "millrace"
PASSWORD = "secret"

SMALL = ["--innodb-buffer-pool-size=64M", "--skip-name-resolve", "--character-set-server=utf8mb4"]
MYSQL = ["--mysqlx=OFF", "--innodb-redo-log-capacity=16M", "--performance-schema-digests-size=0"]
MYSQL += ["--gtid-mode=ON", "--enforce-gtid-consistency=ON"]
MARIADB = ["--innodb-log-file-size=16M", "--binlog-format=ROW", "--log-slave-updates"]
# Tests kill processes, not the machine, so a write need not reach the disk.
LOGS = ["--log-bin=binlog", "--relay-log=relay", "--sync-binlog=0", "--innodb-flush-log-at-trx-commit=2"]

_server_ids = itertools.count(1)


def program(kind):
    """Returns the server's program and a data directory to copy. It installs and creates what is missing."""
    home = Path(os.environ["MILLRACE_SERVERS"])
    home.mkdir(parents=True, exist_ok=True)
    template = home / f"{kind}-data"
    with (home / f"{kind}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        server = mariadb_program() if kind == "mariadb" else mysql_program(home / kind, VERSIONS[kind])
        if not template.exists():
            draft = home / f"{kind}-draft"
            shutil.rmtree(draft, ignore_errors=True)
            options = ["--no-defaults", "--user=root", f"--datadir={draft}"]
            if kind == "mariadb":
                command = ["mariadb-install-db", *options, "--auth-root-authentication-method=normal", "--skip-test-db"]
                command += ["--skip-name-resolve", "--innodb-log-file-size=16M"]
            else:
                command = [server, *options, "--initialize-insecure", "--innodb-redo-log-capacity=16M"]
            subprocess.run(command, check=True)
            # Each copy makes its own server UUID.
            (draft / "auto.cnf").unlink(missing_ok=True)
            draft.rename(template)
    return server, template


def mysql_program(prefix, version):
    server = prefix / "bin/mysqld"
    if not server.exists():
        command = ["micromamba", "create", "-q", "-y", "-p", prefix, "-c", "conda-forge", f"mysql-server={version}"]
        subprocess.run(command, check=True)
    return str(server)


def mariadb_program():
    server = shutil.which("mariadbd", path=f"{os.environ['PATH']}:/usr/sbin")
    assert server, "mariadbd was not found; install Debian's mariadb-server-core and mariadb-client-core"
    return server


class MySql:
    """A new server of a kind: mysql-9, mysql-8.4 or mariadb. It keeps its port and its data across restarts.

    As a context manager, it starts and ends with the block. `options` are further arguments of the server, such as
    `--binlog-row-metadata=FULL`. They override the defaults, and can be changed before a restart.
    """

    def __init__(self, processes, kind, *options):
        self.processes = processes
        self.kind = kind
        self.is_mariadb = kind == "mariadb"
        self.options = list(options)
        self.server_id = next(_server_ids)
        self.host = HOST
        self.port = free_port()
        self.address = f"{self.host}:{self.port}"
        self.name = f"{kind}-server-{self.server_id}"
        self.data = processes.directory / self.name
        self.program, template = program(kind)
        shutil.copytree(template, self.data)
        # None while the server is down.
        self.process = None
        self.session = None

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()
        shutil.rmtree(self.data)

    def start(self):
        """Starts the server unless it runs, and waits until it takes connections."""
        if self.process:
            return
        # The account is not in the binary log, so a new server has no transactions that another one lacks.
        account = f"'{USER}'@'%'"
        setup = self.data / "setup.sql"
        setup.write_text(
            f"SET sql_log_bin = 0;\nCREATE USER IF NOT EXISTS {account} IDENTIFIED BY '{PASSWORD}';\n"
            f"GRANT ALL ON *.* TO {account} WITH GRANT OPTION;\n"
        )
        command = [self.program, "--no-defaults", "--user=root", f"--datadir={self.data}", "--socket=socket"]
        command += [f"--bind-address={self.host}", f"--port={self.port}", f"--server-id={self.server_id}"]
        command += [*SMALL, *LOGS, *(MARIADB if self.is_mariadb else MYSQL)]
        if self.is_mariadb:
            # MariaDB runs this file before it can manage accounts with statements.
            setup.write_text("FLUSH LOCAL PRIVILEGES;\n" + setup.read_text())
        self.process = self.processes.start(self.name, [*command, f"--init-file={setup}", *self.options])

        def is_ready():
            self.process.check_alive()
            try:
                self.session = self.connect()
            except pymysql.OperationalError as error:
                raise ConnectionError(f"{error}\n{self.process.log_tail()}") from error
            return True

        until(f"the start of {self.name}", is_ready, patience=self.processes.patience)

    def kill(self):
        """Ends the server with SIGKILL, unless it is down."""
        if self.process:
            end(self.process)
        if self.session:
            with contextlib.suppress(pymysql.Error):
                self.session.close()
        self.process = self.session = None

    def stop(self):
        """Shuts the server down in order."""
        self.process.child.terminate()
        self.process.child.wait(self.processes.patience)
        self.kill()

    def restart(self):
        self.kill()
        self.start()

    def connect(self, **options):
        """Returns a new session in UTC that commits each statement. The options are those of `pymysql.connect`."""
        defaults = {"host": self.host, "port": self.port, "user": USER, "password": PASSWORD, "autocommit": True}
        defaults |= {"client_flag": CLIENT.MULTI_STATEMENTS, "init_command": "SET time_zone = '+00:00'"}
        return pymysql.connect(**(defaults | options))

    def sql(self, statements, arguments=None):
        """Runs statements in the server's own session, and returns the rows of the last one as a list of tuples."""
        return run(self.session, statements, arguments)

    def value(self, query, arguments=None):
        return self.sql(query, arguments)[0][0]

    def url(self, database=""):
        return f"jdbc:{'mariadb' if self.is_mariadb else 'mysql'}://{self.address}/{database}"

    def follow(self, primary):
        """Makes this server a replica that continues after its own GTIDs."""
        source = {"HOST": primary.host, "PORT": primary.port, "USER": USER, "PASSWORD": PASSWORD}
        if self.is_mariadb:
            settings = ", ".join(f"MASTER_{name} = {value!r}" for name, value in source.items())
            self.sql(f"CHANGE MASTER TO {settings}, MASTER_USE_GTID = current_pos; START SLAVE")
        else:
            settings = ", ".join(f"SOURCE_{name} = {value!r}" for name, value in source.items())
            settings += ", SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1"
            self.sql(f"CHANGE REPLICATION SOURCE TO {settings}; START REPLICA")


def run(session, statements, arguments=None):
    """Runs statements, and returns the rows of the last one as a list of tuples."""
    with session.cursor() as cursor:
        cursor.execute(statements, arguments)
        rows = cursor.fetchall()
        while cursor.nextset():
            rows = cursor.fetchall()
        return list(rows)
