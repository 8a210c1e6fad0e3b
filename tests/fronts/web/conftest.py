"""Keeps the clients of these tests from loading all CAs of the machine."""

from pathlib import Path

import certifi
import pytest


@pytest.fixture(scope="session")
def one_ca(tmp_path_factory):
    """A file with the first certificate of httpx's bundle."""
    bundle = Path(certifi.where()).read_bytes()
    first, end, _ = bundle.partition(b"-----END CERTIFICATE-----")
    file = tmp_path_factory.mktemp("ca") / "ca.pem"
    file.write_bytes(first + end)
    return file


@pytest.fixture
def few_cas(one_ca, monkeypatch):
    """Each client reads the file, even for plain HTTP; all CAs cost more than most tests."""
    monkeypatch.setenv("SSL_CERT_FILE", str(one_ca))
