"""A process warns before its certificate or its CA expires."""

from __future__ import annotations

import ssl
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
import trio
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from clusterkit import Tls
from clusterkit.metrics import Metrics
from clusterkit.net.tls.certificate_reload import reloading_credentials
from clusterkit.net.tls.credentials import load
from clusterkit.net.tls.expiry import DAY, HOUR, expiries, warn_of_expiry
from clusterkit.testing import simulated
from tests.certificates import Folder, contexts, files
from tests.core.clients.counters import client_of
from tests.operation.metrics.samples import total

NOW = datetime.now(UTC).replace(microsecond=0)


def warnings(caplog):
    return [
        r.fields for r in caplog.records if getattr(r, "event", "") == "tls_expires"
    ]


def days_until(time):
    return round((time - NOW.timestamp()) / DAY)


def ending(ca, signer, days):
    """Return the certificate of a CA with another end, which trustme cannot set."""
    old = x509.load_pem_x509_certificate(ca.cert_pem.bytes())
    new = x509.CertificateBuilder(
        old.issuer,
        old.subject,
        old.public_key(),
        old.serial_number,
        NOW - timedelta(days=60),
        NOW + timedelta(days=days),
        [*old.extensions],
    )
    key = serialization.load_pem_private_key(signer.private_key_pem.bytes(), None)
    return new.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


@pytest.mark.parametrize(
    ("root_days", "middle_days", "first"), [(10, 20, "root"), (20, 10, "middle")]
)
def test_the_first_ca_of_the_chain_counts_and_no_other(
    tmp_path, root_days, middle_days, first
):
    root, other = trustme.CA(organization_name="root"), trustme.CA()
    middle = root.create_child_ca()
    own = middle.issue_cert("a", not_after=NOW + timedelta(days=90))
    contents = {
        "certificate": own.cert_chain_pems[0].bytes()
        + ending(middle, root, middle_days),
        "key": own.private_key_pem.bytes(),
        "ca": ending(other, other, -1) + ending(root, root, root_days),
    }
    for part, content in contents.items():
        (tmp_path / part).write_bytes(content)
    found = load(Tls(**{part: tmp_path / part for part in contents})).expiries
    assert {role: days_until(e.time) for role, e in found.items()} == {
        "own": 90,
        "ca": 10,
    }
    assert ("root" in found["ca"].subject) == (first == "root")


@pytest.mark.parametrize(("host", "days"), [("127.0.0.1", 5), (None, 365)])
def test_of_contexts_those_count_that_the_process_uses(host, days):
    tls, short = contexts("a"), files("a", days=5)
    tls.listener.load_cert_chain(short.certificate, short.key)
    found = load(tls, host).expiries
    assert (days_until(found["own"].time), "ca" in found) == (days, True)


def test_without_the_private_chain_the_own_certificate_counts():
    info = {
        "subject": ((("commonName", "a"),),),
        "notAfter": "Jan  5 09:34:43 2030 GMT",
    }
    time = ssl.cert_time_to_seconds(info["notAfter"])
    assert expiries(SimpleNamespace(getpeercert=lambda: info)) == {"own": (time, "a")}


async def test_it_warns_daily_for_the_last_30_days_of_the_present_files(
    tmp_path, caplog, autojump_clock
):
    folder, began = Folder(tmp_path, "b"), trio.current_time()
    folder.put(files("b", days=100))
    credentials = reloading_credentials(folder.tls)
    start = credentials().expiries["own"].time - 31 * DAY

    async def count_after(seconds):
        await trio.sleep(seconds)
        return len(warnings(caplog))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(
            warn_of_expiry, credentials, lambda: start + trio.current_time() - began
        )
        assert await count_after(DAY - 60) == 0
        assert await count_after(HOUR + 120) == 1
        assert await count_after(2 * DAY) == 3
        folder.put(files("b"))
        assert await count_after(3 * DAY) == 3
        folder.put(files("b", days=80))
        assert await count_after(HOUR) == 4
        nursery.cancel_scope.cancel()
    last = warnings(caplog)[-1]
    assert (last["certificate"], last["subject"][-1]) == ("own", "b")
    assert days_until(datetime.fromisoformat(last["at"]).timestamp()) == 80


def test_nodes_and_clients_warn_and_the_metric_follows_a_renewal(tmp_path, caplog):
    @simulated(seeds=[0])
    async def main(sim):
        def days():
            return days_until(
                total(m, "tls_expiry_timestamp_seconds", certificate="own")
            )

        await sim.skip(NOW.timestamp() - sim.wall())
        (folder := Folder(tmp_path, "a")).put(files("a", days=29))
        await sim.start("a", tls=folder.tls, middleware=[m := Metrics()])
        async with client_of(sim, "a", tls=files("w", days=29)):
            assert [w["subject"][-1] for w in warnings(caplog)] == ["a", "w"]
        assert days() == 29
        folder.put(files("a"))
        assert days() == 365

    main()
