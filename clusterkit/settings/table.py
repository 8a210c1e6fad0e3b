"""The table of settings: for each its key, variable, option, default and check.

The setting `port` is the key `port` in the file, the variable `CLUSTERKIT_PORT` and the
option `--port` of `cluster-cli run`. A field of `Config` is a key of the file's table
`[config]`, and a variable `CLUSTERKIT_CONFIG_…`. Every option of `create_cluster` and
of `cluster-cli run` has a row here; how values are read and merged is in `precedence`.
"""

from __future__ import annotations

from dataclasses import fields
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from clusterkit.config import DEFAULT_PFACTOR, DEFAULT_WEIGHT, Config, check_knob
from clusterkit.errors import ConfigError
from clusterkit.frozen import frozen
from clusterkit.names import (
    Address,
    NodeInfo,
    check_host,
    check_name,
    check_port,
    check_url,
    is_place,
)
from clusterkit.node.commands.specs.command import WordKind
from clusterkit.node.options import checked_factors
from clusterkit.settings.value_type import (
    LOCATION,
    NUMBER,
    PATH,
    PLACES,
    SWITCH,
    TEXT,
    TEXTS,
    WHOLE,
    ValueType,
    quoted,
)

if TYPE_CHECKING:
    from collections.abc import Callable

PREFIX: Final = "CLUSTERKIT_"
FILE_VARIABLE: Final = f"{PREFIX}CONFIG"
"""The variable that names the file of settings."""

CONFIG: Final = "config"
"""The table of the file that holds the fields of `Config`."""

_ON_EXIT: Final = ("stay", "leave")

MAX_WORKERS: Final = 256
"""Each worker is a process with a link to every other; a larger number is a slip."""


def _unchanged(value: Any) -> Any:
    return value


@frozen(kw_only=True)
class Row:
    """One setting.

    Attributes:
        name: Its name; `config.` and the field's name for a field of `Config`.
        kind: The type of its value.
        help: What it does; "" for a field of `Config`, which has its own docstring.
        default: Its value when nothing sets it.
        flags: The spellings of its option of `cluster-cli run`, short before long;
            empty if it has none. `{}` stands for its name with hyphens.
        word: What the option's value stands for on the command line; None for a
            switch. A `PATH` needs none.
        check: Takes a value of the right type; returns it as it is used, or raises
            `ConfigError`.
    """

    name: str
    kind: ValueType
    help: str = ""
    default: Any = None
    flags: tuple[str, ...] = ("--{}",)
    word: WordKind | None = None
    check: Callable[[Any], Any] = _unchanged

    def __post_init__(self) -> None:
        flags = tuple(flag.format(self.name.replace("_", "-")) for flag in self.flags)
        object.__setattr__(self, "flags", flags)
        if self.kind is PATH:
            object.__setattr__(self, "word", WordKind.PATH)

    @property
    def table(self) -> str:
        """The table of the file that holds its key; "" for the top level."""
        return self.name.rpartition(".")[0]

    @property
    def key(self) -> str:
        """Its key in that table."""
        return self.name.rpartition(".")[2]

    @property
    def variable(self) -> str:
        """Its environment variable."""
        return PREFIX + self.name.replace(".", "_").upper()

    @property
    def flag(self) -> str:
        """The long spelling of its option, as messages show it; "" without one."""
        return next((flag for flag in self.flags if len(flag) > len("-p")), "")

    def read(self, value: object) -> Any:
        """Check a value; return it in its normal form.

        Raises:
            ConfigError: The value has the wrong type, or is not allowed.
        """
        return self.check(self.kind.check(value))


def _one_of(choices: tuple[str, ...], value: str) -> str:
    if value not in choices:
        raise ConfigError(f"must be {' or '.join(choices)}, not {quoted(value)}")
    return value


def _addresses(texts: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(str(NodeInfo.parse(text)) for text in texts)


def _hosts(texts: tuple[str, ...]) -> tuple[str, ...]:
    for text in texts:
        Address.parse(text, default_port=1)
    return texts


def _records(texts: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(check_host(text) for text in texts)


def _advertised(text: str) -> str:
    Address.parse(text, default_port=1)
    return text


def _middleware(places: tuple[str, ...]) -> tuple[str, ...]:
    for place in places:
        if not is_place(place):
            raise ConfigError(f"{quoted(place)} is not module:Class")
    return places


def _classes(word: WordKind, what: str, places: dict[str, str]) -> dict[str, str]:
    for name, place in places.items():
        needs_name = name == place and word is WordKind.CLASS
        if needs_name or not is_place(place):
            typed = name if place in ("", name) else f"{name}={place}"
            raise ConfigError(f"{typed!r} is not {word}")
        if name != place:
            check_name(name, what)
    return places


def _bound(text: str) -> str:
    host, port = text.rpartition(":")[::2]
    if not host or not port.isdecimal():
        raise ConfigError(f"must be host:port, not {quoted(text)}")
    check_host(host.removeprefix("[").removesuffix("]"))
    check_port(int(port), lowest=0)
    return text


def _workers(count: int) -> int:
    if not 1 <= count <= MAX_WORKERS:
        raise ConfigError(f"must be from 1 to {MAX_WORKERS}, not {quoted(count)}")
    return count


def _rfactor(value: int) -> int:
    return checked_factors(value, DEFAULT_PFACTOR)[0]


def _pfactor(value: int) -> int:
    return checked_factors(DEFAULT_WEIGHT, value)[1]


_OWN: Final = (
    Row(
        name="name",
        kind=TEXT,
        help="The node's name, unique in its ring. Required.",
        flags=("<id>",),
        check=partial(check_name, what="node name"),
    ),
    Row(
        name="host",
        kind=TEXT,
        help="The address to listen at; with a name such as `localhost`, all addresses "
        "that it stands for. By default 127.0.0.1, which only this machine reaches; "
        "all addresses if the node discovers others (`discover`, `dns`, `srv`, "
        "`seed_file`, `master_list`).",
        flags=("-H", "--host", "--hostname"),
        word=WordKind.HOST,
        check=check_host,
    ),
    Row(
        name="port",
        kind=WHOLE,
        help="The TCP port to listen on; 0 for any free one.",
        default=7022,
        flags=("-p", "--port"),
        word=WordKind.ANY_PORT,
        check=partial(check_port, lowest=0),
    ),
    Row(
        name="advertise",
        kind=TEXT,
        help="The address that other nodes dial, as `host` or `host:port`. With a `store` "
        "and the `host` 0.0.0.0, it is by default the address of the default route. Any "
        "other wildcard address as `host` requires it.",
        word=WordKind.ADVERTISED,
        check=_advertised,
    ),
    Row(
        name="ring",
        kind=TEXT,
        help="The ring's name. Nodes of different rings never mix.",
        default="ring",
        word=WordKind.RING,
        check=partial(check_name, what="ring name"),
    ),
    Row(
        name="meet",
        kind=TEXTS,
        help="Nodes to meet, each as `id@host:port` or `id host port`; the node tries "
        "until it reaches them. `create_cluster` calls them `seeds`. Hosts that share a "
        "store and a kind need none, since they meet through that store.",
        default=(),
        word=WordKind.ADDRESS,
        check=_addresses,
    ),
    Row(
        name="cookie_file",
        kind=PATH,
        help="The file that holds the cookie; by default `~/.clusterkit.cookie`. The "
        "variable `CLUSTERKIT_COOKIE`, which holds the cookie itself, overrides this "
        "setting unless it is given as an option or argument.",
    ),
    Row(
        name="state",
        kind=PATH,
        help="The file that keeps the ring's members across restarts. By default "
        "`cluster-cli run` uses `$XDG_STATE_HOME/clusterkit/<ring>/<name>.state`, and "
        "`create_cluster` none.",
    ),
    Row(
        name="store",
        kind=LOCATION,
        help="The database for state that outlives the nodes: the path of a SQLite file, "
        "or a `postgresql://` URL. Its password is never shown, but other users can read "
        "an option in the list of processes.",
        word=WordKind.STORE,
    ),
    Row(
        name="on_exit",
        kind=TEXT,
        help="`stay` or `leave`: whether the node remains a member of the ring after "
        "it shuts down. By default it stays if it has a state file, and leaves without "
        "one.",
        word=WordKind.WORD,
        check=partial(_one_of, _ON_EXIT),
    ),
    Row(
        name="rfactor",
        kind=WHOLE,
        help="Ring positions of a node without a weight of its own.",
        default=DEFAULT_WEIGHT,
        word=WordKind.COUNT,
        check=_rfactor,
    ),
    Row(
        name="pfactor",
        kind=WHOLE,
        help="How many nodes `owners` lists for a key, besides its owner. Entities do not "
        "use it, and are not replicated.",
        default=DEFAULT_PFACTOR,
        word=WordKind.WHOLE,
        check=_pfactor,
    ),
    Row(
        name="tls_cert",
        kind=PATH,
        help="The file with the certificate that encrypts links. TLS needs all three: "
        "`tls_cert`, `tls_key` and `tls_ca`.",
    ),
    Row(
        name="tls_key",
        kind=PATH,
        help="The file with the certificate's private key.",
    ),
    Row(
        name="tls_ca",
        kind=PATH,
        help="The file with the CA that signed the certificates of all nodes.",
    ),
    Row(
        name="tls_hostnames",
        kind=SWITCH,
        help="Check that the certificate of a dialled node names its host.",
        default=False,
    ),
    Row(
        name="discover",
        kind=SWITCH,
        help="Find nodes of the same ring and cookie on the LAN, and be found by them, "
        "with UDP beacons.",
        default=False,
    ),
    Row(
        name="dns",
        kind=TEXTS,
        help="Host names, each as `host` or `host:port`. A node is looked for at every "
        "address of each; without a port, at the port of this node.",
        default=(),
        word=WordKind.ADVERTISED,
        check=_hosts,
    ),
    Row(
        name="srv",
        kind=TEXTS,
        help="DNS names whose SRV records point at nodes.",
        default=(),
        word=WordKind.HOST,
        check=_records,
    ),
    Row(
        name="seed_file",
        kind=PATH,
        help="A file that lists nodes, one `id@host:port` a line.",
    ),
    Row(
        name="master_list",
        kind=TEXT,
        help="The URL of a JSON list of nodes. The variable "
        "`CLUSTERKIT_MASTER_LIST_AUTH` is sent as the header `Authorization`; it is "
        "never shown.",
        word=WordKind.URL,
        check=check_url,
    ),
    Row(
        name="http",
        kind=TEXT,
        help="Where `cluster-cli run` serves health checks and metrics over HTTP, as "
        "`host:port`; the port may be 0. A program passes it to `web.serve`.",
        word=WordKind.BIND,
        check=_bound,
    ),
    Row(
        name="ui",
        kind=SWITCH,
        help="Whether `cluster-cli run` serves the dashboard `/ui` at the address "
        "`http`. A program passes it to `web.app`.",
        default=True,
        flags=(),
    ),
    Row(
        name="operator_secret_file",
        kind=PATH,
        help="The file with the secret that lets operators take the node offline or "
        "shut it down over HTTP: at least 16 bytes, readable by its owner only. The "
        "variable `CLUSTERKIT_OPERATOR_SECRET` holds the secret itself; it is never "
        "shown.",
    ),
    Row(
        name="actors",
        kind=PLACES,
        help="Actors to start, each as `name=module:Class`; in the file a table "
        "`[actors]` of names and `module:Class`. `cluster-cli run` looks for modules "
        "in the current folder, too. In place of a class you may name a factory, as "
        "for `entities`; it may also give an instance.",
        default={},
        flags=("--actor",),
        word=WordKind.CLASS,
        check=partial(_classes, WordKind.CLASS, "actor name"),
    ),
    Row(
        name="entities",
        kind=PLACES,
        help="Classes of entities to host, each as `module:Class`; it may be a `partial` "
        "of one. `kind=module:Class` names the kind in place of the class statement, and "
        "so does a table `[entities]` in the file. Modules are found as for actors. "
        "In place of a class you may name a factory: a function without arguments, whose "
        "return annotation names the class. With `def carts() -> Cart`, each entity "
        "comes from a new call. With `-> partial[Cart]`, `cluster-cli run` calls the "
        "factory once, in the event loop of its first class. Such a factory may be async, "
        "may yield its result, and may give a tuple for several kinds. The code after `yield` runs when the node has ended, for up "
        "to 5 s.",
        default={},
        flags=("--entity",),
        word=WordKind.ENTITY_CLASS,
        check=partial(_classes, WordKind.ENTITY_CLASS, "kind"),
    ),
    Row(
        name="middleware",
        kind=TEXTS,
        help="Middleware, the outermost first, each as `module:Class`. A function that "
        "returns one, or an instance, may be named too. Modules are found as for actors.",
        default=(),
        word=WordKind.PLACE,
        check=_middleware,
    ),
    Row(
        name="workers",
        kind=WHOLE,
        help=f"How many nodes `cluster-cli run` starts, up to {MAX_WORKERS}. Each has a "
        "process, which is restarted if it ends. The first is the node as it is set; the "
        "others are called `<name>.2`, `<name>.3` and so on, and have the next ports and "
        "their own state files. By default the node runs in the process itself.",
        word=WordKind.COUNT,
        check=_workers,
    ),
    Row(
        name="log_format",
        kind=TEXT,
        help="`text` or `json`: how `cluster-cli run` writes its log. A program uses "
        "`clusterkit.json_logs.JsonFormatter`.",
        default="text",
        word=WordKind.LOG_FORMAT,
        check=partial(_one_of, ("text", "json")),
    ),
)

_KINDS: Final = {"int": WHOLE, "float": NUMBER, "bool": SWITCH}


def _config_rows() -> tuple[Row, ...]:
    def checked(name: str, kind: Any, value: Any) -> Any:
        check_knob(name, value, kind)
        return value

    return tuple(
        Row(
            name=f"{CONFIG}.{field.name}",
            kind=_KINDS.get(str(field.type), TEXT),
            default=field.default,
            flags=(),
            check=partial(checked, field.name, field.type),
        )
        for field in fields(Config)
    )


ROWS: Final = {row.name: row for row in (*_OWN, *_config_rows())}
"""All settings by name, in the order in which `config show` lists them."""

VARIABLES: Final = {row.variable: row for row in ROWS.values()}
"""The same rows by environment variable."""
