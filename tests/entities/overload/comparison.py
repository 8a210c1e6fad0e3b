"""Checks the laws of admission on drawn loads, also against the latest release.

    python -m tests.entities.overload.comparison FIRST COUNT [--only calm|spike] [--control]

This prints a line for each load that fails, and a summary. With a single seed it prints
all figures. `--control` judges runs without admission, in another order of tasks: the calm
loads must then hold, or their slack is too small, and the spikes must fail.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from queue import SimpleQueue

from tests.core.casts.comparison import released
from tests.core.casts.versions import TOP, version
from tests.core.casts.world import say
from tests.entities.overload import load_laws as laws
from tests.entities.overload.drawn_loads import draw_calm, draw_spike
from tests.entities.overload.services import play, play_without_admission

RELEASE, PROCESSES = "0.5.0", 2


class RunFailed(Exception):
    pass


def record_of(product, player, load):
    if isinstance(record := product.run(player, load), str):
        raise RunFailed(f"error: the run on {product.name} ended with {record}")
    return record


def judged_run(checkout, load, is_control):
    if is_control:
        return record_of(
            checkout, play_without_admission, replace(load, seed=load.seed + 1)
        )
    return record_of(checkout, play, load)


def check_calm(load, checkout, release, is_control):
    """Return the breaches, a table, and whether the release breaks the laws."""
    ours = judged_run(checkout, load, is_control)
    free = record_of(checkout, play_without_admission, load)
    old = record_of(release, play, load)
    again = partial(record_of, checkout, play_without_admission)
    breaches = laws.breaches_of_calm(
        load, ours, lambda one: free if one is load else again(one)
    )
    breaches += [
        f"{text}, but not on {RELEASE}"
        for text in laws.failures_beyond(load, ours, old)
        if text not in breaches
    ]
    titles = "checkout", "no admission", RELEASE, "bound"
    table = [
        "jobs" + "".join(f"{title:>16}" for title in titles) + "  (median, slowest)"
    ]
    for work in load.works:
        pairs = [laws.figures_of(load, record, work) for record in (ours, free, old)]
        pairs.append(laws.bounds_of(load, free, work))
        cells = "".join(f"{usual:9.3f}{most:7.3f}" for usual, most in pairs)
        table.append(f"{sum(job.work == work for job in load.jobs):4}{cells}  {work}")
    table.append("fail" + "".join(f"{len(r.failed):16}" for r in (ours, free, old)))
    return breaches, table, bool(laws.breaches_beside(load, old, free))


def check_spike(load, checkout, _release, is_control):
    record = judged_run(checkout, load, is_control)
    table = [
        f"{law:>16} {figure:.2f}, at least {least:.2f}"
        for law, (figure, least) in laws.measures_of_spike(load, record).items()
    ]
    table.append(f"{'longest pause':>16} {record.longest_pause:.2f} s")
    table.append(f"{'failed':>16} {dict(Counter(record.failed.values()))}")
    return laws.breaches_of_spike(load, record), table, False


FAMILIES = {"calm": (draw_calm, check_calm), "spike": (draw_spike, check_spike)}


def compare(family, seeds, products, is_control):
    """Print the failures and their sums; return whether all holds."""
    draw, check = FAMILIES[family]

    def one(seed):
        load, pair = draw(seed), products.get()
        try:
            return load, *check(load, *pair, is_control)
        except RunFailed as error:
            return load, [str(error)], [], False
        finally:
            products.put(pair)

    failed, broken, old_failures = 0, Counter(), 0
    with ThreadPoolExecutor(PROCESSES) as threads:
        for load, breaches, table, old_fails in threads.map(one, seeds):
            failed, old_failures = failed + bool(breaches), old_failures + old_fails
            broken.update({text.partition(":")[0] for text in breaches})
            if len(seeds) == 1:
                say("\n".join((f"{family} {load.seed}: {load}", *table, *breaches)))
            elif breaches:
                more = f"; and {len(breaches) - 3} more" * (len(breaches) > 3)
                say(f"{family} {load.seed}: {load} | {'; '.join(breaches[:3])}{more}")
    old = f"; {RELEASE} fails in {old_failures}" * (family == "calm")
    say(
        f"{family}: {len(seeds) - failed} of {len(seeds)} seeds hold{old} {dict(broken)}"
    )
    return not failed


def main():
    parser = argparse.ArgumentParser(description="Check the laws of admission.")
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("count", type=int, help="the number of seeds")
    parser.add_argument("--only", choices=FAMILIES, help="one family of loads")
    parser.add_argument("--control", action="store_true", help="switch admission off")
    parser.add_argument("--checkout", default=TOP, help="another one than this")
    given, products = parser.parse_args(), SimpleQueue()
    seeds = range(given.first, given.first + given.count)
    with ExitStack() as stack:
        for _ in range(min(PROCESSES, given.count)):
            checkout = stack.enter_context(version("checkout", given.checkout))
            products.put((checkout, stack.enter_context(released(RELEASE))))
        families = [given.only] if given.only else FAMILIES
        holds = [compare(family, seeds, products, given.control) for family in families]
    say(f"{sum(os.times()[:4]) / max(given.count, 1):.2f} s of CPU each")
    return not all(holds)


if __name__ == "__main__":
    sys.exit(main())
