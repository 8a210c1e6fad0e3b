"""A real PostgreSQL server in a temporary folder, with a Unix socket there and no TCP."""

import atexit
import itertools
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path

PORT = 54329  # only a part of the socket's name


def find_programs():
    """Return the folder of PostgreSQL's programs; None if it is not installed."""
    folders = []
    if initdb := shutil.which("initdb"):
        folders.append(Path(initdb).resolve().parent)
    if shutil.which("pg_config"):
        folders.append(Path(subprocess.getoutput("pg_config --bindir")))
    folders += sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True)
    return next((f for f in folders if os.access(f / "initdb", os.X_OK)), None)


class Postgres:
    """A server that tests may stop, kill and freeze. All methods block."""

    def __init__(self, programs, *, fsync=False, primary=None, template=None):
        self._primary, self._template = primary, template
        self.programs = programs
        # Not pytest's folder: other users cannot enter it, and its path is too long.
        self.folder = Path(tempfile.mkdtemp(prefix="ck-pg-", dir="/tmp"))
        self.data = self.folder / "data"
        self._fsync = fsync
        self._numbers = itertools.count()
        self._process = None
        self._as_user = {"cwd": "/"}
        if os.geteuid() == 0:  # the server refuses to run as root
            user = pwd.getpwnam("nobody")
            os.chown(self.folder, user.pw_uid, user.pw_gid)
            self._as_user |= {
                "user": user.pw_uid,
                "group": user.pw_gid,
                "extra_groups": [],
            }

    def __enter__(self):
        try:
            self._create()
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def _create(self):
        options = ["-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C", "-N"]
        command = [self.programs / "initdb", "-D", self.data, *options]
        if self._primary is not None:
            options = ["-d", self._primary.url(), "-R", "-N", "--checkpoint=fast"]
            command = [self.programs / "pg_basebackup", "-D", self.data, *options]
            command += ["--no-manifest"]
        elif self._template is not None:
            command = ["cp", "-Rp", self._template, self.data]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, **self._as_user)

    def __exit__(self, *_):
        self.stop(signal.SIGQUIT)
        shutil.rmtree(self.folder)

    def url(self, database="postgres", user="postgres"):
        return f"postgresql://{user}@/{database}?host={self.folder}&port={PORT}"

    def fresh_url(self):
        """Return the URL of a store that nobody has used."""
        return f"{self.url()}&prefix={self.fresh_name()}_"

    def fresh_name(self):
        return f"t{next(self._numbers)}"

    def connect(self, database="postgres"):
        import psycopg

        return psycopg.connect(self.url(database), autocommit=True)

    def execute(self, sql, database="postgres"):
        with self.connect(database) as connection:
            cursor = connection.execute(sql)
            return cursor.fetchall() if cursor.description else []

    def start(self):
        """Start the server unless it runs, and wait until it answers."""
        import psycopg

        log = self.folder / "log"
        if self._process is None:
            command = [self.programs / "postgres", "-D", self.data, "-h", ""]
            command += ["-k", self.folder, "-p", str(PORT), f"--fsync={self._fsync}"]
            with log.open("a") as file:
                self._process = subprocess.Popen(
                    command, stdout=file, stderr=file, **self._as_user
                )
        deadline = time.monotonic() + 60
        while self._process.poll() is None and time.monotonic() < deadline:
            with suppress(psycopg.OperationalError):
                self.execute("select 1")
                return
            threading.Event().wait(0.02)
        raise RuntimeError(f"PostgreSQL did not start:\n{log.read_text()}")

    def stop(self, how=signal.SIGINT):
        """Stop the server: SIGINT is its fast shutdown, SIGQUIT is like a crash."""
        if self._process is not None:
            self._process.send_signal(how)
            self._process.wait(60)
            self._process = None

    def restart(self, how=signal.SIGINT):
        self.stop(how)
        self.start()

    def set(self, name, value):
        """Change a setting, and wait until new connections have it."""
        self.execute(f"alter system set {name} = '{value}'")
        self.execute("select pg_reload_conf()")
        self.wait_for(f"select where current_setting('{name}') = '{value}'")

    def wait_for(self, query):
        """Repeat a query until it has rows."""
        deadline = time.monotonic() + 60
        with self.connect() as connection:
            while not connection.execute(query).rowcount:
                assert time.monotonic() < deadline, query
                threading.Event().wait(0.02)

    def promote(self):
        assert self.execute("select pg_promote()") == [(True,)]

    def follow(self, primary):
        """Start a stopped server as a standby."""
        (self.data / "standby.signal").touch()
        with (self.data / "postgresql.auto.conf").open("a") as file:
            file.write(f"primary_conninfo = '{primary.url()}'\n")
        self.start()

    def backends(self):
        """Return the numbers of the server's processes that serve nodes."""
        sql = "select pid from pg_stat_activity where application_name = 'clusterkit'"
        return [pid for (pid,) in self.execute(sql)]

    def kill_backends(self, how=signal.SIGKILL):
        """End the connections of nodes; after SIGKILL the server recovers from its log."""
        _signal(self.backends(), how)
        self.start()

    @contextmanager
    def frozen(self, *, accepts=False):
        """Let the server answer no node during the block, or only on new connections."""
        processes = [*([] if accepts else [self._process.pid]), *self.backends()]
        _signal(processes, signal.SIGSTOP)
        try:
            yield
        finally:
            _signal(processes, signal.SIGCONT)


@cache
def _template(programs):
    """Return a data folder on which no server has run. A copy is cheaper than initdb."""
    server = Postgres(programs)
    atexit.register(shutil.rmtree, server.folder)
    server._create()
    return server.data


@contextmanager
def replicated(programs):
    """Yield a new primary and its synchronous standby.

    All such pairs of a process have the same system identifier.
    """
    with (
        Postgres(programs, template=_template(programs)) as primary,
        Postgres(programs, primary=primary) as standby,
    ):
        primary.set("synchronous_standby_names", "*")
        primary.wait_for("select from pg_stat_replication where sync_state = 'sync'")
        yield primary, standby


def _signal(processes, number):
    for pid in processes:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
