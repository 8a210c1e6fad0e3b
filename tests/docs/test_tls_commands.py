"""The `openssl` commands of the TLS page make certificates for strict programs, too."""

from __future__ import annotations

import ssl
import subprocess
from typing import TYPE_CHECKING

import pytest

from tests.programs import needed

from .pages import PAGES, blocks

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    needed("openssl")
    made = tmp_path_factory.mktemp("certificates")
    (page,) = (page for page in PAGES if page.name == "tls.md")
    lines = [line for block in blocks(page) for line in block.text.splitlines()]
    for line in lines:
        if line.startswith("openssl "):
            subprocess.run(line, shell=True, check=True, cwd=made, capture_output=True)
    return made


@pytest.mark.parametrize("name", ["foo", "tool"])
def test_strict_verification_accepts_the_certificates(folder: Path, name: str) -> None:
    """Python 3.13 verifies like this by default."""
    ends = []
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    for protocol, own in (
        (ssl.PROTOCOL_TLS_SERVER, "foo"),
        (ssl.PROTOCOL_TLS_CLIENT, name),
    ):
        context = ssl.SSLContext(protocol)
        context.verify_mode = ssl.CERT_REQUIRED
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        context.load_cert_chain(folder / f"{own}.pem", folder / f"{own}.key")
        context.load_verify_locations(folder / "ca.pem")
        if protocol is ssl.PROTOCOL_TLS_SERVER:
            ends.append(context.wrap_bio(there, back, server_side=True))
        else:
            ends.append(context.wrap_bio(back, there, server_hostname="localhost"))
    unready = set(ends)
    while unready:
        for end in reversed(ends):
            try:
                end.do_handshake()
                unready.discard(end)
            except ssl.SSLWantReadError:
                continue  # the other end must send first
    assert all(end.getpeercert() for end in ends)
