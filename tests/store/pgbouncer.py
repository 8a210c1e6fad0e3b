"""A real PgBouncer in transaction mode, in front of a `Postgres`; it has no TCP either."""

import os
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from contextlib import suppress
from pathlib import Path

from tests.store.postgres import PORT


def find_program():
    """Return the path of PgBouncer; None if it is not installed."""
    return shutil.which("pgbouncer") or shutil.which("pgbouncer", path="/usr/sbin")


class PgBouncer:
    """A pooler for all databases of a server. All methods block.

    Args:
        program: What `find_program` returns.
        server: The `Postgres` behind it.
        users: Who may connect besides `postgres`.
        settings: Lines of the section `[pgbouncer]`, such as `default_pool_size=5`.
    """

    def __init__(self, program, server, *, users=(), **settings):
        self.server = server
        self.folder = Path(tempfile.mkdtemp(prefix="ck-pgb-", dir="/tmp"))
        self._program = program
        self._users = ("postgres", *users)
        self._settings = {
            "pool_mode": "transaction",
            "listen_port": PORT,
            "unix_socket_dir": self.folder,
            "auth_type": "trust",
            "auth_file": self.folder / "users",
            "admin_users": "postgres",
            "server_login_retry": 0.1,  # by default 15 s pass after a failed login
        } | settings
        self._process = None

    def __enter__(self):
        try:
            (self.folder / "users").write_text(
                "".join(f'"{user}" ""\n' for user in self._users)
            )
            self._configure()
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.stop()
        shutil.rmtree(self.folder)

    def url(self, database="postgres", user="postgres"):
        return f"postgresql://{user}@/{database}?host={self.folder}&port={PORT}"

    def fresh_url(self):
        """Return the URL of a store that nobody has used."""
        return f"{self.url()}&prefix={self.server.fresh_name()}_"

    def connect(self, database="postgres"):
        import psycopg

        return psycopg.connect(self.url(database), autocommit=True)

    def admin(self, command):
        """Run a command of the console, such as `show pools`; return rows as dicts."""
        from psycopg.rows import dict_row

        with self.connect("pgbouncer") as connection:
            cursor = connection.cursor(row_factory=dict_row).execute(command)
            return cursor.fetchall() if cursor.description else []

    def log(self):
        return (self.folder / "log").read_text()

    def lead_to(self, server):
        """Send new transactions to another server, as after a failover."""
        self.server = server
        self._configure()
        self.admin("reload")

    def start(self):
        """Start the pooler unless it runs, and wait until it answers."""
        import psycopg

        if self._process is None:
            as_user = {}
            if os.geteuid() == 0:  # it refuses to run as root
                owner = self.server.folder.stat()
                for path in (self.folder, *self.folder.iterdir()):
                    os.chown(path, owner.st_uid, owner.st_gid)
                as_user = {
                    "user": owner.st_uid,
                    "group": owner.st_gid,
                    "extra_groups": [],
                }
            with (self.folder / "log").open("a") as file:
                self._process = subprocess.Popen(
                    [self._program, self.folder / "pgbouncer.ini"],
                    stdout=file,
                    stderr=file,
                    cwd="/",
                    **as_user,
                )
        deadline = time.monotonic() + 60
        while self._process.poll() is None and time.monotonic() < deadline:
            with suppress(psycopg.OperationalError):
                self.admin("show version")
                return
            threading.Event().wait(0.02)
        raise RuntimeError(f"PgBouncer did not start:\n{self.log()}")

    def stop(self):
        """End the pooler and all its connections at once."""
        if self._process is not None:
            self._process.send_signal(signal.SIGKILL)
            self._process.wait(60)
            self._process = None
            (self.folder / f".s.PGSQL.{PORT}").unlink(missing_ok=True)

    def _configure(self):
        lines = ["[databases]", f"* = host={self.server.folder} port={PORT}"]
        lines += ["[pgbouncer]", *(f"{k} = {v}" for k, v in self._settings.items())]
        (self.folder / "pgbouncer.ini").write_text("\n".join(lines) + "\n")
