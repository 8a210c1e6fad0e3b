"""A running node reloads certificate files that have changed."""

from __future__ import annotations

from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest

from clusterkit import Tls
from clusterkit.errors import ConfigError, TlsRefused
from clusterkit.net.disk import read_regular
from clusterkit.net.tls.certificate_reload import RETRIES, reloading_credentials
from clusterkit.net.tls.credentials import load
from clusterkit.testing import MemoryNetwork
from tests.certificates import PARTS, Folder, contexts, files
from tests.unit.nodes import on_network, virtual
from tests.unit.servers import Sink


@pytest.fixture
def b_folder(tmp_path):
    return Folder(tmp_path, "b")


def test_unchanged_files_are_not_loaded_again(b_folder):
    now = reloading_credentials(b_folder.tls)
    assert now() is now()


def test_changed_files_are_loaded_for_the_next_connection(b_folder):
    now = reloading_credentials(b_folder.tls)
    assert now().own == load(files("b")).own
    b_folder.put(files("b-renewed"))
    assert now().own == load(files("b-renewed")).own


def test_a_new_certificate_is_not_used_without_its_key(b_folder, caplog):
    now = reloading_credentials(b_folder.tls)
    before = now()
    b_folder.put(files("b-renewed"), ["certificate"])
    assert now() is before
    assert now() is before
    assert [r.event for r in caplog.records] == ["tls_not_renewed"]
    assert "does not belong to the certificate" in caplog.text
    b_folder.put(files("b-renewed"), ["key"])
    assert now().own == load(files("b-renewed")).own


@pytest.mark.parametrize("part", PARTS)
def test_deleted_files_leave_the_old_credentials_in_use(b_folder, part, caplog):
    now = reloading_credentials(b_folder.tls)
    before = now()
    Path(getattr(b_folder.tls, part)).unlink()
    assert now() is before
    assert "No such file" in caplog.text


@pytest.mark.parametrize("part", PARTS)
def test_files_deleted_during_a_reload_leave_the_old_credentials_in_use(
    b_folder, part, caplog, monkeypatch
):
    now = reloading_credentials(b_folder.tls)
    before = now()
    b_folder.put(files("b-renewed"))
    target = Path(getattr(b_folder.tls, part))

    def read_once(path, most):
        content = read_regular(path, most)
        if path == target:
            target.unlink()
        return content

    monkeypatch.setattr("clusterkit.net.disk.read_regular", read_once)
    assert now() is before
    assert str(target) in caplog.text


def test_an_expired_certificate_does_not_replace_a_valid_one(b_folder):
    now = reloading_credentials(b_folder.tls)
    before = now()
    b_folder.put(files("b", days=-1))
    assert now() is before


def test_files_that_failed_are_tried_again_at_a_bounded_rate(
    b_folder, caplog, monkeypatch
):
    clock, loads = Mock(), Mock(wraps=load)
    now = reloading_credentials(b_folder.tls)
    before = now()
    monkeypatch.setattr("clusterkit.net.tls.certificate_reload.time", clock)
    monkeypatch.setattr("clusterkit.net.tls.certificate_reload.load", loads)
    b_folder.put(files("b-renewed"))
    clock.monotonic.return_value, loads.side_effect = 0, ConfigError("not yet valid")
    assert all(now() is before for _ in range(100))
    assert loads.call_count == 1 + RETRIES
    assert [r.event for r in caplog.records] == ["tls_not_renewed"]
    clock.monotonic.return_value, loads.side_effect = 1, None
    assert now().own == load(files("b-renewed")).own
    assert now() is now()


def test_bad_files_are_an_error_at_the_start(tmp_path):
    folder = Folder(tmp_path, "b")
    folder.put(files("a"), ["key"])
    with pytest.raises(ConfigError):
        reloading_credentials(folder.tls)


def test_contexts_are_not_reloaded():
    now = reloading_credentials(contexts("b"), "127.0.0.1")
    assert now() is now()


CAS = ("ours", "theirs")


def test_a_ca_can_be_replaced_node_by_node_without_an_outage(tmp_path):
    """Install both CAs, then the new certificates, then the new CA alone."""
    nodes = {name: Folder(tmp_path, name) for name in "ab"}
    both = tmp_path / "both.pem"
    both.write_text("".join(Path(files("x", ca).ca).read_text() for ca in CAS))
    bundle = Tls(certificate="unused", key="unused", ca=both)
    network = MemoryNetwork(Random(0))

    @virtual
    async def change():
        async with (
            on_network(network, "b", tls=nodes["b"].tls, actors={"sink": Sink}) as b,
            on_network(network, "a", tls=nodes["a"].tls) as a,
        ):
            await reconnect(a, b)
            for folder in nodes.values():
                folder.put(bundle, ["ca"])
                await reconnect(a, b)
            for name, folder in nodes.items():
                folder.put(files(name, "theirs"), ["key", "certificate"])
                await reconnect(a, b)
            for name, folder in nodes.items():
                folder.put(files(name, "theirs"), ["ca"])
                await reconnect(a, b)
            async with on_network(network, "old", tls=files("old")) as old:
                with pytest.raises(TlsRefused):
                    await old.kernel.connect(b.address)

    change()


async def reconnect(a, b):
    """Disconnect, and connect with a new handshake."""
    await a.kernel.disconnect("b", force=True)
    await a.kernel.connect(b.address)
    assert await a.call("sink@b", "echo", 1) == 1
