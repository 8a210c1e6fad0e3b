"""The settings `middleware` and `log_format`, and `/metrics` of `run`."""

from __future__ import annotations

import json
import re
import signal

import httpx
import pytest

from clusterkit import blocking, load_settings
from clusterkit.errors import ConfigError, RemoteFault
from clusterkit.metrics import Metrics

TELEMETRY = """
from opentelemetry.sdk.trace import TracerProvider
from clusterkit.tracing import Tracing
from tests.operation.metrics.actors import Worker

def tracing():
    return Tracing(TracerProvider())
"""


@pytest.mark.parametrize("form", ["json", "text"])
def test_run_traces_measures_and_logs(process, home, monkeypatch, form):
    (home / "telemetry.py").write_text(TELEMETRY)
    monkeypatch.chdir(home)
    words = ["--http", "127.0.0.1:0", "--actor", "w=telemetry:Worker"]
    words += ["--log-format", form, "--middleware", "telemetry:tracing"]
    with process("run", "foo", "--port", 0, *words) as foo:
        _, address, _, http = foo.read_line().split()
        with blocking.create_client("app", nodes=[address]) as client:
            with pytest.raises(RemoteFault):
                client.call("w", "crash")
        page = httpx.get(http.removeprefix("http=") + "/metrics", timeout=30).text
        foo.signal(signal.SIGTERM)
        log = foo.wait().err
    assert 'event="crash",node="foo",outcome="error"} 1.0' in page
    own, crash = re.findall(r"trace_id\W+(\w{32})", log)
    assert own == crash
    if form == "json":
        lines = map(json.loads, log.splitlines())
        assert {"order": 7} in [line.get("fields") for line in lines]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ('log_format = "xml"', "must be text or json"),
        ('middleware = ["Metrics"]', "is not module:Class"),
        ('middleware = ["nowhere:X"]', "no module nowhere"),
        ('middleware = ["clusterkit:GenServer"]', "must inherit"),
        ('middleware = ["json:loads"]', "without arguments"),
        ('middleware = ["math:pi"]', "is no instance"),
        ('middleware = ["trio:sleep_forever"]', "plain def"),
    ],
)
async def test_config_check_and_programs_find_mistakes(cli, home, line, expected):
    (file := home / "node.toml").write_text(f'name = "foo"\n{line}\n')
    ran = await cli("config", "check", file)
    assert ran.status != 0
    assert expected in ran.err
    with pytest.raises(ConfigError, match=r"node\.toml"):
        _ = load_settings(file, {}).options


async def test_a_file_names_middleware(cli, home):
    lines = 'log_format = "json"\nmiddleware = ["clusterkit.metrics:Metrics"]'
    (file := home / "node.toml").write_text(f'name = "foo"\n{lines}\n')
    assert (await cli("config", "check", file)).status == 0
    (made,) = load_settings(file, {}).options["middleware"]
    assert isinstance(made, Metrics)
