"""TLS settings of an application: `Tls` with files, or `TlsContexts`.

This module only checks the values themselves. `credentials` reads the files and tries
the certificates out.
"""

from __future__ import annotations

import os
import ssl
from typing import TypeAlias

from clusterkit.errors import ConfigError
from clusterkit.frozen import frozen

FilePath: TypeAlias = "str | os.PathLike[str]"


@frozen(kw_only=True)
class Tls:
    """Encrypts all links, with certificates from a CA that both ends trust.

        tls = Tls(certificate="foo.pem", key="foo.key", ca="ca.pem")
        async with create_cluster("foo", tls=tls) as node:
            ...

    Links use TLS 1.3 or later. Each end verifies the other's certificate, so a peer
    without a certificate from the CA is refused before it can try a cookie. Nodes with
    TLS and nodes without it cannot connect to each other.

    A node tests the files before it binds its port. A missing file, a key that does not
    match, an expired certificate or one of another CA raises `ConfigError`. The node looks
    at the files again for each new connection, and logs `tls_renewed` if it has loaded new
    ones. For keys that are not in files, use `TlsContexts`.

    If a connection is refused, the end that connects gets `TlsRefused`. Both ends log
    `link_refused`, at most once a minute for each peer. Its `detail` names the end at
    fault. "Its certificate is refused" means that this end rejects the other's certificate.
    "It refuses TLS with this end" means the reverse.

    TLS adds one round trip to a new connection, and the CPU time of its handshake.

    A stolen private key works from any machine. Even with `hostnames`, the accepting node
    does not check the address of the side that connects. Neither side compares a node's
    name with its certificate, or consults a list of revoked certificates.

    If each node has its own certificate, the handshake detects a man in the middle, even
    one who has another valid certificate. If several nodes share one certificate, an
    attacker who has that key can relay their connections undetected.
    """

    certificate: FilePath
    """PEM file with this node's certificate, followed by any intermediate
    certificates."""

    key: FilePath
    """PEM file with the certificate's private key. It must not be encrypted."""

    ca: FilePath
    """PEM file with the CA's certificate. If it has several, each is trusted."""

    hostnames: bool = False
    """Whether the certificate of a dialled node must also name the host that was
    dialled. By default any certificate from the CA is accepted. With this check, a node
    does not start unless its certificate names its advertised host."""

    def __post_init__(self) -> None:
        for name in ("certificate", "key", "ca"):
            value = getattr(self, name)
            path = os.fspath(value) if isinstance(value, os.PathLike) else value
            if not isinstance(path, str) or not path or "\0" in path:
                raise ConfigError(
                    f"tls: {name} must be the path of a file, not {value!r}"
                )
        if not isinstance(self.hostnames, bool):
            raise ConfigError(
                f"tls: hostnames must be True or False, not {self.hostnames!r}"
            )


@frozen(kw_only=True)
class TlsContexts:
    """Encrypts all links with your own `ssl.SSLContext` objects; `Tls` is simpler.

    Both contexts must require the peer's certificate and TLS 1.3 or later. The nodes of a
    cluster must all use `Tls` or all use `TlsContexts`: the handshake is bound to the two
    certificates with `Tls`, and to the connection's `tls-unique` value with `TlsContexts`.
    `cluster-cli` supports only `Tls`.

    The expiry dates for the warning `tls_expires` are read only once, at the start.
    """

    listener: ssl.SSLContext
    """For accepted connections; made with `ssl.PROTOCOL_TLS_SERVER`."""

    dialer: ssl.SSLContext
    """For dialled connections; made with `ssl.PROTOCOL_TLS_CLIENT`."""

    def __post_init__(self) -> None:
        roles = {"listener": ssl.PROTOCOL_TLS_SERVER, "dialer": ssl.PROTOCOL_TLS_CLIENT}
        for name, protocol in roles.items():
            _check_context(name, getattr(self, name), protocol)


def _check_context(name: str, context: object, protocol: ssl._SSLMethod) -> None:
    if not isinstance(context, ssl.SSLContext):
        raise ConfigError(
            f"tls: {name} must be an ssl.SSLContext, not {context!r:.100}"
        )
    if context.protocol is not protocol:
        raise ConfigError(
            f"tls: {name} has the wrong protocol, {context.protocol.name}; make it "
            f"with ssl.SSLContext(ssl.{protocol.name})"
        )
    if context.verify_mode is not ssl.CERT_REQUIRED:
        raise ConfigError(
            f"tls: {name} does not require the peer's certificate; set its "
            "verify_mode to ssl.CERT_REQUIRED"
        )
    if context.minimum_version is not ssl.TLSVersion.TLSv1_3:
        raise ConfigError(
            f"tls: {name} allows versions before TLS 1.3, to which a handshake cannot "
            "be bound; set its minimum_version to ssl.TLSVersion.TLSv1_3"
        )
