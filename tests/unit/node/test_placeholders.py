"""`{host}`, `{pid}` and `{random}` in the names of nodes and clients."""

import os
import re
from random import Random
from unittest.mock import patch

import pytest
from hypothesis import given, strategies as st

from clusterkit import create_client
from clusterkit.errors import ConfigError
from clusterkit.node.placeholders import filled_name
from clusterkit.testing import simulate


def on(host, name):
    with patch("socket.gethostname", return_value=host):
        return filled_name(name, "name", Random(1))


@pytest.mark.parametrize(
    "host",
    ["3f2a9c1b7d4e", "Annas-MacBook.local", "ip-10-0-0-5.ec2.internal", "x" * 64],
)
def test_a_usual_host_name_stays_as_it_is(host):
    assert on(host, "web-{host}-{pid}") == f"web-{host}-{os.getpid()}"


HOSTS = st.tuples(
    st.sampled_from(["", "a" * 200, "_"]), st.text("aA._- 'ü{", max_size=9)
).map("".join)


@given(HOSTS, HOSTS, st.sampled_from(["{host}", "web-{host}-{pid}", "{host}.{host}"]))
def test_any_hosts_get_valid_names_that_differ_if_they_do(one, other, name):
    assert (on(one, name) == on(other, name)) == (one == other)


def test_an_unknown_placeholder_is_refused_with_the_known_ones():
    with pytest.raises(ConfigError, match=r"\{host\}, \{pid\} and \{random\}"):
        on("a", "web-{hostname}")


def test_nodes_and_clients_fill_their_names(monkeypatch):
    monkeypatch.setattr("socket.gethostname", lambda: "Host." * 50)

    async def main(sim):
        nodes = [await sim.start("{random}-{host}", host=host) for host in "ab"]
        assert nodes[0].name != nodes[1].name
        assert re.match(r"[0-9a-f]{8}-Host\.", nodes[0].name)
        options = {"cookie": "any", "platform": sim.platform("web")}
        async with create_client("{host}", nodes=["x@x:1"], **options) as client:
            assert client.name.startswith("Host.Host.")

    simulate(main, seed=1)
