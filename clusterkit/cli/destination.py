"""How to reach a node: address, cookies and TLS, from options and the environment."""

from __future__ import annotations

import os
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cli.client import Destination
from clusterkit.cluster.cookies.follower import CookieFollower
from clusterkit.cluster.cookies.lookup import (
    COOKIE_FILE,
    COOKIE_VARIABLE,
    FILE_VARIABLE,
    LoadedCookies,
    checked_cookies,
    cookies_in,
    surrounding_cookies,
)
from clusterkit.errors import ConfigError
from clusterkit.names import Address
from clusterkit.net.tcp import TcpTransport
from clusterkit.net.tls.config import Tls
from clusterkit.text.paths import typed_path

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from clusterkit.net.transport import Transport

TLS_VARIABLES: Final = {
    "tls_cert": "CLUSTERKIT_TLS_CERT",
    "tls_key": "CLUSTERKIT_TLS_KEY",
    "tls_ca": "CLUSTERKIT_TLS_CA",
}
"""For each TLS option, the variable that replaces it if it is not given."""

KEY_WARNING: Final = (
    "other users can read the cookie after -a in the list of processes; prefer "
    "--cookie-file"
)


def destination(
    options: Mapping[str, Any],
    warn: Callable[[str], None],
    environ: Mapping[str, str] = os.environ,
) -> Destination:
    """Return the node that the options name, and how to connect to it.

    Args:
        options: The options of the command line.
        warn: Shows a warning to the user.
        environ: The environment.

    Raises:
        ConfigError: There is no cookie, or other users can read its file; or TLS is
            incomplete, or one of its files is not valid.
    """
    found = chosen_cookies(options, warn, environ)
    in_thread = partial(trio.to_thread.run_sync, abandon_on_cancel=True)
    follower = None
    if found.file:
        follower = CookieFollower(found.cookies, found.file, in_thread)
    return Destination(
        address=Address(options["hostname"], options["node_port"]),
        cookies=tuple(found.cookies),
        follower=follower,
        instance=options["instance"],
        timeout=options["timeout"],
        transport=_transport(chosen_tls(options, environ)),
    )


def chosen_cookies(
    options: Mapping[str, Any],
    warn: Callable[[str], None],
    environ: Mapping[str, str] = os.environ,
) -> LoadedCookies:
    """Return the cookies from `-a`, the given file, the environment or the home folder.

    Raises:
        ConfigError: There is no cookie, it is empty, or other users can read its file.
    """
    if options.get("key") is not None:
        warn(KEY_WARNING)
        return LoadedCookies(checked_cookies(options["key"]))
    if options.get("cookie_file") is not None:
        return cookies_in(options["cookie_file"])
    found = surrounding_cookies(environ)
    if found is None:
        raise ConfigError(
            f"no cookie found: for a new cluster make {COOKIE_FILE} with `cluster-cli "
            "cookie new`, for an existing one copy that file from another machine; or "
            f"give --cookie-file, or set {COOKIE_VARIABLE} or {FILE_VARIABLE}; `run` "
            "also reads cookie_file from its settings file"
        )
    return found


def chosen_tls(
    options: Mapping[str, Any], environ: Mapping[str, str] = os.environ
) -> Tls | None:
    """Return the files for TLS; None for a connection without encryption.

    Raises:
        ConfigError: Some of the three files are given, but not all.
    """
    found = {
        name: typed_path(environ.get(variable, "")) or None
        for name, variable in TLS_VARIABLES.items()
    }
    # An empty option, as from an unset shell variable, must not turn TLS off.
    found |= {name: options[name] for name in found if options.get(name) is not None}
    missing = [name for name, path in found.items() if not path]
    hostnames = bool(options.get("tls_hostnames"))
    if set(found.values()) == {None} and not hostnames:
        return None
    if missing:
        flag = f"--{missing[0].replace('_', '-')}"
        raise ConfigError(
            f"TLS needs a certificate, its key and a CA: give {flag}, too, or set "
            f"{TLS_VARIABLES[missing[0]]}"
        )
    return Tls(
        certificate=str(found["tls_cert"]),
        key=str(found["tls_key"]),
        ca=str(found["tls_ca"]),
        hostnames=hostnames,
    )


def _transport(tls: Tls | None) -> Transport:
    tcp = TcpTransport()
    if tls is None:
        return tcp
    from clusterkit.net.tls.certificate_reload import reloading_credentials
    from clusterkit.net.tls.transport import TlsTransport

    return TlsTransport(tcp, reloading_credentials(tls))
