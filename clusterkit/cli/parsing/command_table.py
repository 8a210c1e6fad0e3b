"""The table of all commands of `cluster-cli`, and the options that they share.

The commands that a node carries out are in `node.commands.specs.table`; those that need no
node (`help`, `run`, `cookie`, …) are here. Parsing, help, completion and the reference
page all follow from the table.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import cache
from typing import TYPE_CHECKING, Final

from clusterkit.node.commands.specs import table as node_commands
from clusterkit.node.commands.specs.command import (
    Action,
    Argument,
    Command,
    Option,
    View,
    Where,
    WordKind,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from clusterkit.settings.table import Row

_ACTION: Final = Argument(name="action", kind=WordKind.WORD, help="What to do.")

DEFAULT_HOST: Final = "127.0.0.1"
DEFAULT_PORT: Final = 7022
DEFAULT_TIMEOUT: Final = 5.0

_KEY: Final = Option(
    flags=("-a", "--key"),
    help="The cookie itself. Other users can read it in the list of processes: prefer "
    "--cookie-file.",
    kind=WordKind.COOKIE,
)

OUTPUT_OPTIONS: Final = (
    Option(
        flags=("--json",),
        help="Print one line of JSON, as is the default when stdout is not a terminal.",
    ),
)
TIME_OPTIONS: Final = (
    Option(
        flags=("--timeout",),
        help="How long connecting may take, and how long the answer.",
        kind=WordKind.SECONDS,
        default=DEFAULT_TIMEOUT,
    ),
)
CONNECTION_OPTIONS: Final = (
    Option(
        flags=("-I", "--instance"),
        help="The name that the node must have; by default any.",
        kind=WordKind.NODE,
    ),
    Option(
        flags=("-H", "--hostname"),
        help="The host of the node. Give its port with -p.",
        kind=WordKind.HOST,
        default=DEFAULT_HOST,
    ),
    Option(
        flags=("-p", "--port"),
        name="node_port",
        help="The port of the node.",
        kind=WordKind.PORT,
        default=DEFAULT_PORT,
    ),
    _KEY,
    Option(
        flags=("--cookie-file",),
        help="The file that holds the cookie. By default the cookie is read from the "
        "variable CLUSTERKIT_COOKIE, then from the file that CLUSTERKIT_COOKIE_FILE "
        "names, then from `~/.clusterkit.cookie`.",
        kind=WordKind.PATH,
    ),
    Option(
        flags=("--tls-cert",),
        help="The file with the certificate that encrypts the connection; by default "
        "CLUSTERKIT_TLS_CERT. TLS needs all three files.",
        kind=WordKind.PATH,
    ),
    Option(
        flags=("--tls-key",),
        help="The file with the certificate's private key; by default "
        "CLUSTERKIT_TLS_KEY.",
        kind=WordKind.PATH,
    ),
    Option(
        flags=("--tls-ca",),
        help="The file with the CA that signed the certificates of all nodes; by "
        "default CLUSTERKIT_TLS_CA.",
        kind=WordKind.PATH,
    ),
    Option(
        flags=("--tls-hostnames",),
        help="Check that the node's certificate names its host.",
    ),
    *TIME_OPTIONS,
)
"""How to reach the node; they may stand before or after the command."""

_RUN_OPTIONS: Final = {
    "config": Option(
        flags=("--config",),
        help="The file of settings to read; by default the one that CLUSTERKIT_CONFIG "
        "names, and no file without it.",
        kind=WordKind.PATH,
    ),
    "key": _KEY,
}
"""The options of `run` that are not settings."""

_RUN_ORDER: Final = (
    *("config", "host", "port", "advertise", "ring", "state", "store", "on_exit"),
    *("rfactor", "pfactor", "actors", "entities", "middleware", "workers", "meet"),
    *("discover", "dns", "srv", "seed_file", "master_list"),
    *("log_format", "http", "operator_secret_file", "key", "cookie_file"),
    *("tls_cert", "tls_key", "tls_ca", "tls_hostnames"),
)
"""The options of `run`, in the order in which help shows them."""


@cache
def run_options() -> tuple[Option, ...]:
    """Return the options of `run`: one for each setting that has a flag, and more.

    `config show` has the same.
    """
    from clusterkit.settings.table import ROWS

    return tuple(
        _RUN_OPTIONS.get(name) or _setting_option(ROWS[name]) for name in _RUN_ORDER
    )


def _setting_option(row: Row) -> Option:
    from clusterkit.settings.value_type import PLACES, TEXTS

    return Option(
        flags=row.flags,
        name=row.name,
        help=row.help,
        kind=row.word,
        default=row.default or None,  # help does not show an empty list, or false
        repeats=row.kind in (TEXTS, PLACES),
    )


LOCAL: Final = (
    Command(
        name="help",
        help="Show all commands, or one command or action with its options.",
        data="with --json only: the command as an object, or a list of all",
        example=("help insert", "insert [-f|--force] …"),
        arguments=(
            Argument(
                name="command",
                kind=WordKind.COMMAND,
                help="The command to describe.",
                times="perhaps",
            ),
            Argument(
                name="action",
                kind=WordKind.WORD,
                help="One of its actions.",
                times="perhaps",
            ),
        ),
        view=View.HELP,
        where=Where.HERE,
    ),
    Command(
        name="exit",
        help="Leave the prompt; Ctrl-D does the same.",
        example=("exit", ""),
        view=View.DONE,
        where=Where.HERE,
    ),
    Command(
        name="run",
        help="Run a node in the foreground until SIGTERM or Ctrl-C.",
        data="none; it prints two lines, `ready <id>@<host>:<port> ring=<ring>`, with "
        "` http=<url>` if it serves HTTP, and `stopped <id>`; with --workers, one `ready` line for each, and with --reload again after each restart",
        example=("run foo --meet bar@127.0.0.1:7023", "ready foo@127.0.0.1:7022 …"),
        arguments=(
            Argument(
                name="name",
                kind=WordKind.NODE,
                help="The node's name; by default that of the file of settings or of "
                "CLUSTERKIT_NAME.",
                times="perhaps",
            ),
        ),
        options=(
            Option(
                flags=("--reload",),
                help="For development: restart the node when a Python file below the "
                "current folder, one in a package that the settings name, or the file "
                "of settings changes. After a mistake, wait for the next change. "
                "Entities keep their state in the store; without "
                "--store, a node that meets no other gets a temporary one. Actors start "
                "empty, and tasks get no grace. It needs the package watchfiles.",
            ),
        ),
        details="It prints `ready` once it accepts connections and a worker of each of its "
        "pools has started. It prints `stopped` at the "
        "end. The first signal shuts the node down in good order; it stays a member of "
        "its ring unless --on-exit says otherwise. A second signal ends it at once, "
        "with status 1. Each setting comes from its option, else from its variable "
        "CLUSTERKIT_…, else from the file of settings.",
        changes="nothing in a running cluster, unless --meet or discovery finds one",
        view=View.WORD,
        where=Where.SHELL,
    ),
    Command(
        name="demo",
        help="Start three nodes on this machine and show what a cluster does.",
        options=(
            Option(
                flags=("--ui",),
                help="Show it in a browser: print the address of the dashboard, and "
                "let a node die and come back until Ctrl-C.",
            ),
        ),
        data="none; it prints the same text as on a terminal, and `demo: ok` as the "
        "last line",
        example=("demo", "demo: ok"),
        details="It takes about ten seconds. Three processes on loopback meet, and call "
        "and cast to each other's actors; one is killed and comes back. Another is "
        "killed amid transfers between durable accounts and a saga. On a terminal "
        "you can then try commands on the cluster yourself. Leaving the prompt stops "
        "the nodes and deletes their files.",
        view=View.STORY,
        where=Where.SHELL,
    ),
    Command(
        name="config",
        help="Show the settings that `run` would use, or check a file of settings.",
        data='for `show` `[{"name", "value", "origin"}]`, without secrets; for `check` '
        "`null`",
        example=("config show --origin", "port  7022  clusterkit.toml:3"),
        arguments=(
            replace(_ACTION, words=("show", "check")),
            Argument(
                name="what",
                kind=WordKind.PATH,
                help="The file of settings. `show` also takes a node's name, as `run` does.",
                times="perhaps",
            ),
        ),
        options=(
            Option(
                flags=("--origin",),
                help="Show where each setting comes from: default, file and line, "
                "variable, or option.",
                for_view=True,
            ),
        ),
        actions={
            "show": Action("Show all settings.", "--origin", takes=("origin",)),
            "check": Action(
                "Check a file together with the variables CLUSTERKIT_… that are set.",
                "clusterkit.toml",
                "It does all that `run` does before its node listens: it also reads the "
                "files that the settings name, and imports actors and entities.",
            ),
        },
        details="All wrong settings "
        "in the file and the variables are reported at once, with exit status 2. "
        "If the file is not TOML, only its first mistake is reported. "
        "Cookies and passwords are never shown. It does not connect to the store; "
        "`store check` does.",
        view=View.SETTINGS,
        where=Where.SHELL,
    ),
    Command(
        name="store",
        help="Print the SQL that creates a store, or check a store.",
        data='for `sql` the SQL, as JSON only with --json; for `check` `{"store", '
        '"format", "id", "warnings", "connections"}`, with null for format and id if it '
        'has no tables. `connections` is null for SQLite, and else `{"pooler", "limit", '
        '"per_node", "nodes"}`; the last two are `{"idle", "busy"}`, and `nodes` is null '
        "behind a pooler",
        example=("store check app.db", "ok app.db: format 1, id 5f0c…"),
        arguments=(
            replace(_ACTION, words=("sql", "check")),
            Argument(
                name="store",
                kind=WordKind.STORE,
                help="The store; by default that of CLUSTERKIT_STORE or of the file of "
                "settings. Without any, `sql` prints the tables for PostgreSQL.",
                times="perhaps",
            ),
        ),
        options=(
            _RUN_OPTIONS["config"],
            Option(
                flags=("--store",),
                help="The store, as for `run`.",
                kind=WordKind.STORE,
            ),
            Option(
                flags=("--entity",),
                name="entities",
                help="A class of entities, as for `run`. `sql` then adds the view "
                "ck_entity and the indexes that the class declares.",
                kind=WordKind.ENTITY_CLASS,
                repeats=True,
            ),
        ),
        actions={
            "sql": Action(
                "Print the SQL for an administrator. It connects to nothing.",
                takes=("entities",),
            ),
            "check": Action(
                "Try what a node does with its store at the start.",
                "app.db",
                "It connects, checks the format and the right to write, and warns of server "
                "settings that can lose saves. Without the role `pg_monitor`, it mistakes a "
                "`pg_receivewal` with another `application_name` for a standby. "
                "It creates no tables. Its exit status is 3 "
                "if the store cannot be reached.",
            ),
        },
        view=View.STORE,
        where=Where.SHELL,
    ),
    Command(
        name="cookie",
        help="Make a cookie file, or take the next step of a cookie rotation.",
        data='for `new` the path of the file; for `rotate` `{"file", "step", "of", '
        '"done", "waiting", "next"}`: the members that have taken the step, those that '
        "have not, and what to do next",
        example=(
            "cookie rotate --all",
            "step 1 of 3: the new cookie is accepted by bar, foo",
        ),
        arguments=(
            replace(_ACTION, words=("new", "rotate")),
            Argument(
                name="path",
                kind=WordKind.PATH,
                help="The cookie file; by default that of `--cookie-file`, then that "
                "of CLUSTERKIT_COOKIE_FILE, then `~/.clusterkit.cookie`.",
                times="perhaps",
            ),
        ),
        options=(
            Option(
                flags=("-f", "--force"),
                help="new: replace an existing file, which cuts off the nodes that use "
                "it. rotate: do not wait for members that have not taken the last "
                "step.",
            ),
            Option(
                flags=("--all",),
                help="rotate: have every member read its file again, not only this "
                "node.",
            ),
        ),
        actions={
            "new": Action("Make a cookie file."),
            "rotate": Action(
                "Replace the cookie step by step while the cluster runs.",
                "--all",
                "A rotation has three steps: all nodes accept the new cookie, all dial "
                "with it, all drop the old one. Each `rotate` writes one step into the file, "
                "has the node read it, and prints what to do next. It refuses while a member "
                "has not taken the step before. Cookies are never sent: copy the file to other "
                "machines yourself.",
                takes=("all",),
            ),
        },
        changes="the cookie file, and the cookies that nodes accept",
        view=View.WORD,
        where=Where.BOTH,
    ),
    Command(
        name="completion",
        help="Print the file that lets a shell complete commands and options.",
        data="the script, as JSON only with --json",
        example=("completion bash", "_cluster_cli() { …"),
        arguments=(
            Argument(
                name="shell",
                kind=WordKind.WORD,
                help="The shell.",
                words=("bash", "zsh", "fish"),
            ),
        ),
        details="Save it as `~/.local/share/bash-completion/completions/cluster-cli`, as "
        "`_cluster-cli` in a folder of zsh's `fpath`, or as "
        "`~/.config/fish/completions/cluster-cli.fish`.",
        view=View.SCRIPT,
        where=Where.SHELL,
    ),
)
"""The commands that need no node; `run` and `config` without the options of a node."""


GROUPS: Final = {
    "Everyday": "run show call cast top trace help exit",
    "Changing the ring": "meet leave remove join insert update minsert mremove",
    "Reading the ring": "ring find inspect get has weight weights",
    "Stored data": "entity posts tasks limits reminders jobs locks",
    "Nodes and actors": "members nodes entities actors tree watch why state links ping bench",
    "Operating actors": "start stop restart pause resume services channels masters",
    "Setup": "demo config store cookie cookies reload completion",
}
"""The headings of help and of the reference page, each with the names of its commands."""


class CommandTable(Mapping[str, Command]):
    """Commands by name.

    `run` and `config` get the options of a node when they are looked up: these come
    from the table of settings, which the other commands need not load.
    """

    def __init__(self, rows: Iterable[Command]) -> None:
        self._rows = {row.name: row for row in rows}

    def __getitem__(self, name: str) -> Command:
        row = self._rows[name]
        if name not in {"run", "config"}:
            return row
        return replace(row, options=(*run_options(), *row.options))

    def __iter__(self) -> Iterator[str]:
        return iter(self._rows)

    def __len__(self) -> int:
        return len(self._rows)

    @property
    def at_prompt(self) -> dict[str, Command]:
        """The commands that may be typed at the prompt."""
        return {name: row for name, row in self._rows.items() if row.where.at_prompt}


COMMANDS: Final = CommandTable((*node_commands.COMMANDS.values(), *LOCAL))
