"""`Settings`: the checked settings of a node, each with its origin.

`precedence` reads and merges them. Secrets are never among the settings that can be
listed.
"""

from __future__ import annotations

import os
from dataclasses import field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal, TypeAlias

from clusterkit.cluster.cookies.file import read_private
from clusterkit.config import Config
from clusterkit.errors import ConfigError
from clusterkit.frozen import frozen
from clusterkit.names import Address
from clusterkit.net.tls.config import Tls
from clusterkit.settings.entities import hosted_kinds
from clusterkit.settings.factories import needs_opening
from clusterkit.settings.middleware import named_middleware
from clusterkit.settings.suggestions import ways
from clusterkit.settings.table import CONFIG, ROWS
from clusterkit.text.lines import decode_text

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from clusterkit.discovery.source import Source as AddressSource

Source: TypeAlias = Literal["default", "file", "variable", "argument"]
"""Where a setting comes from; each source overrides those before it."""


@frozen
class Setting:
    """One setting.

    Attributes:
        name: Its name; `config.` and the field's name for a field of `Config`.
        value: Its value; None if it is not set and has no default.
        source: Where it comes from: `default`, `file`, `variable` or `argument`.
        origin: The exact place: the file with the line, the variable, or the argument.
    """

    name: str
    value: Any
    source: Source = "default"
    origin: str = "default"


SOURCES: Final = ("discover", "dns", "srv", "seed_file", "master_list")
"""The settings that add discovery sources."""


@frozen
class Settings:
    """All settings of a node, as `load_settings` returns them.

    Iterating yields each as a `Setting`.

    Attributes:
        file: The file that was read; None if there was none.
    """

    _all: Mapping[str, Setting] = field(repr=False)
    _cookie: str | None = field(repr=False)
    _auth: str | None = field(repr=False)
    _operator: str | None = field(repr=False)
    file: str | None

    def __iter__(self) -> Iterator[Setting]:
        return iter(self._all.values())

    def __getitem__(self, name: str) -> Any:
        """Return the value of a setting, as `settings["port"]`.

        The name of a field of `Config` begins with `config.`.

        Raises:
            KeyError: There is no setting of this name.
        """
        return self._all[name].value

    def setting(self, name: str) -> Setting:
        """Return a setting with its origin.

        Args:
            name: Its name.

        Raises:
            KeyError: There is no setting of this name.
        """
        return self._all[name]

    @property
    def options(self) -> dict[str, Any]:
        """The arguments for `create_cluster(**settings.options)`.

        Settings that nothing sets are left out, so that a program can pass them itself.
        The classes of `actors` and `entities` are imported, and `middleware` is created.

        Raises:
            ConfigError: TLS is incomplete, a class that is named does not exist, or a
                factory has to be opened, which only `cluster-cli run` does.
        """
        options = self.plain_options
        if named := self["actors"]:
            options["actors"] = {
                n: self._factory("actors", n, p) for n, p in named.items()
            }
        if named := self["entities"]:
            options["entities"] = hosted_kinds(
                named, partial(self._factory, "entities")
            )
        if places := self["middleware"]:
            origin = self._all["middleware"].origin
            options["middleware"] = [named_middleware(p, origin) for p in places]
        return options

    @property
    def plain_options(self) -> dict[str, Any]:
        """The same arguments without `actors`, `entities` and `middleware`.

        Raises:
            ConfigError: TLS is incomplete.
        """
        where = ("name", "host", "port", "advertise", "ring", "state", "on_exit")
        names = (*where, "store", "rfactor", "pfactor")
        found = {name: self[name] for name in names if self._is_set(name)}
        more = {
            "seeds": self["meet"] or None,
            "cookie": self.cookie,
            "config": self.config,
            "tls": self.tls,
            "discover": self.sources or None,
        }
        return found | {n: value for n, value in more.items() if value is not None}

    @property
    def sources(self) -> tuple[AddressSource, ...]:
        """The discovery sources; their modules are imported only if there are any.

        Raises:
            ConfigError: A source has an invalid argument, or its package is not
                installed.
        """
        if not any(self[name] for name in SOURCES):
            return ()

        # Imported here, because a node without discovery need not load them.
        from clusterkit.discovery import (  # noqa: PLC0415
            Beacons,
            Dns,
            DnsSrv,
            MasterList,
            SeedFile,
        )

        sources: list[AddressSource] = [Beacons()] if self["discover"] else []
        sources += [Dns(*host) for host in dns_addresses(self)]
        sources += [DnsSrv(name) for name in self["srv"]]
        if self["seed_file"]:
            sources.append(SeedFile(self["seed_file"]))
        if self["master_list"]:
            sources.append(MasterList(self["master_list"], auth=self._auth))
        return tuple(sources)

    @property
    def cookie(self) -> bytes | Path | None:
        """The cookie, or the path of its file; None to use `~/.clusterkit.cookie`.

        An argument `cookie_file` overrides the variable `CLUSTERKIT_COOKIE`, which
        overrides a `cookie_file` from another variable or the file of settings.
        """
        file = self._all["cookie_file"]
        if self._cookie is not None and file.source != "argument":
            return os.fsencode(self._cookie)
        return None if file.value is None else Path(file.value)

    @property
    def operator_secret(self) -> bytes | None:
        """The operators' secret for HTTP; None if there are no operators.

        An argument `operator_secret_file` overrides the variable
        `CLUSTERKIT_OPERATOR_SECRET`, which overrides an `operator_secret_file` from
        another variable or the file of settings.

        Raises:
            ConfigError: The secret's file cannot be read, is not UTF-8, or other users
                can read it.
        """
        file = self._all["operator_secret_file"]
        if self._operator is not None and file.source != "argument":
            return os.fsencode(self._operator)
        if file.value is None:
            return None
        path = Path(file.value).expanduser()
        content = read_private(path, "the operators' secret in")
        return decode_text(content, path).strip("\r\n").encode()

    @property
    def config(self) -> Config | None:
        """The `Config`; None if all its fields have their defaults."""
        knobs = {
            name.removeprefix(f"{CONFIG}."): setting.value
            for name, setting in self._all.items()
            if name.startswith(f"{CONFIG}.") and setting.source != "default"
        }
        return Config(**knobs) if knobs else None

    @property
    def tls(self) -> Tls | None:
        """The certificate, key and CA for TLS; None for links without encryption.

        Raises:
            ConfigError: One of the three files is missing.
        """
        names = ("tls_cert", "tls_key", "tls_ca")
        missing = [name for name in names if self[name] is None]
        if len(missing) == len(names) and not self["tls_hostnames"]:
            return None
        if missing:
            raise ConfigError(
                f"TLS needs a certificate, its key and a CA, but {missing[0]} is not "
                f"set: {ways(ROWS[missing[0]])}"
            )
        certificate, key, ca = (self[name] for name in names)
        return Tls(
            certificate=certificate, key=key, ca=ca, hostnames=self["tls_hostnames"]
        )

    def _is_set(self, name: str) -> bool:
        return self._all[name].source != "default"

    def _factory(self, table: str, name: str, place: str) -> Any:
        """Import a class in the table `actors` or `entities`.

        Other errors that its module raises are the program's own, and are not caught.
        """
        from pkgutil import resolve_name  # noqa: PLC0415 - for actors only

        what = "actor" if table == "actors" else "entity"
        what += "" if name == place else f" {name}"
        label = f"{self._all[table].origin}: {what} ({place})"
        try:
            found = resolve_name(place)
        except (ModuleNotFoundError, AttributeError) as error:
            raise ConfigError(f"{label}: {error}") from error
        if needs_opening(found):
            raise ConfigError(
                f"{label}: only `cluster-cli run` opens a factory; open it in your "
                f"program, and pass what it gives in {table}="
            )
        return found


def dns_addresses(settings: Settings) -> list[Address]:
    """Return the hosts of the setting `dns`, each with the port to look at."""
    port = settings["port"] or 7022
    return [Address.parse(text, default_port=port) for text in settings["dns"]]
