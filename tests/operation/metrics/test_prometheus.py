"""A real Prometheus scrapes a node, and evaluates the dashboard and the alerts."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from functools import partial
from pathlib import Path

import httpx
import pytest
import trio

from clusterkit import Limit, Worker, web
from clusterkit.metrics import series
from tests.certificates import files
from tests.core.tasks.writers import Plain
from tests.durable.limits.queues import enqueue, queue
from tests.durable.posts.logs import Log
from tests.entities.carts import Cart, cart
from tests.integration.nodes import running
from tests.waiting import until

EXAMPLES = Path(__file__).parents[3] / "docs/examples/monitoring"
ALERTS = EXAMPLES / "alerts.yml"
CASES = Path(__file__).with_name("alert_cases.yml")


class Idler(Worker, kind="idler"):
    pass


def program(name):
    found = shutil.which(name)
    if found is None:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(f"{name} is missing")
    return found


def queries():
    """Yield all queries; those of alerts without their thresholds, to get results."""
    text = (EXAMPLES / "dashboard.json").read_text().replace("$__rate_interval", "5m")
    dashboard = json.loads(text.replace("$job", "clusterkit").replace("$node", "a"))
    for panel in dashboard["panels"]:
        yield from (target["expr"] for target in panel.get("targets", ()))
    for variable in dashboard["templating"]["list"][1:]:
        yield re.fullmatch(r"label_values\((.*), \w+\)", variable["query"])[1]
    for rule in re.findall(r"expr: (?:\|\s+)?(.*)", ALERTS.read_text()):
        yield rule.rsplit(" ", 2)[0]


def test_each_alert_has_a_remedy_and_fires_when_it_should(tmp_path):
    alerts = set(re.findall(r"alert: (\w+)", ALERTS.read_text()))
    assert alerts == set(re.findall(r"alertname: (\w+)", CASES.read_text()))
    # promtool compares all annotations, so the cases would have to repeat each remedy.
    rules, remedies = re.subn(r" +remedy: .+\n", "", ALERTS.read_text())
    assert remedies == len(alerts)
    (tmp_path / "alerts.yml").write_text(rules)
    cases = shutil.copy(CASES, tmp_path)
    subprocess.run([program("promtool"), "test", "rules", cases], check=True)


def evaluate(folder, tests):
    cases = folder / "cases.yml"
    cases.write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": tests}))
    subprocess.run([program("promtool"), "test", "rules", cases], check=True)


def history(counters, values, started, expected):
    """Return a test of queries, by minute, on counters that are scraped each minute."""
    target = 'job="clusterkit", instance="a:8022"'
    labels = f'{target}, node="a", reason="overload"'
    given = {f"{counter}{{{labels}}}": values for counter in counters}
    if started:
        given[f"process_start_time_seconds{{{target}}}"] = started
    return {
        "interval": "1m",
        "input_series": [{"series": s, "values": v} for s, v in given.items()],
        "promql_expr_test": [
            {
                "expr": f"count({query}) or vector(0)",
                "eval_time": f"{minute}m",
                "exp_samples": [{"labels": "{}", "value": int(has_result)}],
            }
            for query, minute, has_result in expected
        ],
    }


# The values of a counter, the start of its process, and the minute of the last event.
HISTORIES = {
    "before the first scrape": ("1x60", None, 0),
    "of a class that is new": ("_x30 1x30", "0x60", 30),
    "between two scrapes": ("0x29 1x30", "0x60", 30),
    "again right after a restart": ("1x29 1x30", "0x29 1790x30", 30),
    "fewer after a restart": ("5x29 1x30", None, 30),
    "after a restart and a pause": ("1x19 stale _x9 1x30", "0x19 _x10 1790x30", 30),
    "long before a failed scrape": ("1x24 stale _x2 1x32", "0x60", 0),
    "before a clean restart": ("1x29 0x30", "0x29 1790x30", 0),
    "never": ("0x60", "0x29 1790x30", -60),
}


def around(queries, event, lasts):
    """Yield when queries have a result: from an event on for some minutes, then not."""
    # The edge of a range depends on the version of Prometheus.
    minutes = {event, event + lasts - 2, event + lasts + 1, 25 + lasts, 31 + lasts, 59}
    for minute in sorted(m for m in minutes if m >= max(event, 0)):
        if minute - event not in {lasts - 1, lasts}:
            yield from ((query, minute, minute - event < lasts) for query in queries)


def firing(alerts):
    return [f'ALERTS{{alertname="{alert}", alertstate="firing"}}' for alert in alerts]


def test_a_single_event_fires_its_alert_for_ten_minutes(tmp_path):
    alerts = firing(["ClusterkitActorGivenUp", "ClusterkitEntityLost"])
    names = ["actors_given_up", "entity_values_lost"]
    counters = [f"clusterkit_{name}_total" for name in names]
    tests = [
        history(counters, values, started, around(alerts, at, 10))
        for values, started, at in HISTORIES.values()
    ]
    evaluate(tmp_path, tests)


def test_alerts_for_lasting_trouble_fire_if_it_began_before_the_first_scrape(tmp_path):
    rule = r"alert: (\w+)\s+expr: \(?(?:rate|increase)\((\w+)"
    counters = dict(re.findall(rule, ALERTS.read_text()))
    assert len(counters) == 5
    expected = [(query, 12, True) for query in firing(counters)]
    evaluate(tmp_path, [history(counters.values(), "20+20x20", None, expected)])


def test_a_panel_of_rare_events_shows_each_for_five_minutes(tmp_path):
    counters = {
        f"{query} > 0": counter[1]
        for query in queries()
        if (counter := re.search(r"^sum.*rate\((\w+(?<!_bytes)_total)", query))
    }
    assert len(counters) == 11
    tests = [
        history(counters.values(), values, started, around(counters, at, 5))
        for values, started, at in HISTORIES.values()
    ]
    evaluate(tmp_path, tests)


async def start_prometheus(nursery, folder, target):
    """Return the URL of a Prometheus that scrapes `target`."""
    config, log = folder / "prometheus.yml", folder / "log"
    job = {"job_name": "clusterkit", "static_configs": [{"targets": [target]}]}
    every = {"scrape_interval": "2s", "evaluation_interval": "1s"}
    config.write_text(
        json.dumps(
            {"global": every, "rule_files": [str(ALERTS)], "scrape_configs": [job]}
        )
    )
    command = [
        "prometheus",
        f"--config.file={config}",
        f"--storage.tsdb.path={folder / 'data'}",
        "--web.listen-address=127.0.0.1:0",
    ]
    with log.open("w") as file:
        await nursery.start(partial(trio.run_process, command, stderr=file))
    await until(lambda: "ready to receive web requests" in log.read_text())
    listening = re.compile(r'"Listening on".* address=(\S+)\s')
    return f"http://{(await until(lambda: listening.search(log.read_text())))[1]}"


async def test_every_query_has_a_result(tmp_path):
    async def ask(page, **params):
        answer = await client.get(f"{prometheus}/api/v1/{page}", params=params)
        assert answer.is_success, answer.text
        return answer.json()["data"]

    program("prometheus")
    lint = [program("promtool"), "check", "metrics"]
    # Only a class with tasks has their series, and only a pool has those of pools.
    kinds = {"cart": Cart, "log": Log, "writer": partial(Plain, []), "idler": Idler}
    saga = queue(lambda _: Limit("smtp", concurrency=1), is_saga=True, queue=True)
    kinds["order"] = saga.cls
    async with (
        running("a", entities=kinds, store=tmp_path / "s.db", tls=files("a")) as a,
        running("b", seeds=[a.address], tls=files("b")) as b,
        httpx.AsyncClient(timeout=60, trust_env=False) as client,
        trio.open_nursery() as nursery,
    ):
        url = await nursery.start(web.serve, web.app(a), "127.0.0.1:0")
        await cart(b).within(60).call(Cart.buy, "tea")
        await enqueue(saga, a, "xy")
        prometheus = await start_prometheus(nursery, tmp_path, url.split("//")[1])
        empty = [*queries()]
        empty += [f"clusterkit_{name}" for name in series.COUNTERS | series.GAUGES]
        with trio.move_on_after(55):
            while empty:
                if (await ask("query", query=empty[0]))["result"]:
                    del empty[0]
                else:
                    await trio.sleep(0.2)
        assert empty == []
        (group,) = (await ask("rules"))["groups"]
        assert [rule for rule in group["rules"] if rule["health"] == "err"] == []
        await trio.run_process(lint, stdin=(await client.get(f"{url}/metrics")).content)
        nursery.cancel_scope.cancel()
