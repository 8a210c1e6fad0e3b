"""Checks the laws of admission on drawn loads, also against the two latest releases.

    python -m tests.entities.overload.comparison FIRST COUNT [--only FAMILY] [--control]

This prints a line for each load that fails, and a summary. An overloaded load fails alone only
for its safety; its figures count in the medians of its family, so give 40 seeds or more.
With a single seed it prints all figures.

`--control` judges runs without admission, in another order of tasks: the scenes and the calm
loads must then hold, or their slack is too small, and the spikes must fail.
A mix runs on the releases only if one of its figures leaves room to be markedly better,
and a calm load only if one of its jobs fails.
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
from tests.entities.overload import load_laws as laws, medians, mix_laws, scene_laws
from tests.entities.overload.drawn_loads import draw_calm, draw_spike
from tests.entities.overload.drawn_mixes import draw_mix, draw_uploads
from tests.entities.overload.drawn_scenes import draw_program
from tests.entities.overload.mixed_services import play_mix
from tests.entities.overload.scene_services import play_program
from tests.entities.overload.services import play, play_without_admission
from tests.releases import RELEASES


class RunFailed(Exception):
    pass


def record_of(product, player, load):
    if isinstance(record := product.run(player, load), str):
        raise RunFailed(f"error: the run on {product.name} ended with {record}")
    return record


def judged_run(checkout, load, is_control, player=play):
    if is_control:
        other = replace(load, seed=load.seed + 1)
        return record_of(
            checkout, partial(play_without_admission, player=player), other
        )
    return record_of(checkout, player, load)


def check_scenes(program, checkout, _releases, is_control):
    def runs_of(one):
        player = partial(play_without_admission, player=play_program)
        judged = judged_run(checkout, one, is_control, play_program)
        return judged, record_of(checkout, player, one)

    ours, free = runs_of(program)
    breaches = scene_laws.breaches_of_program(
        program, lambda one: (ours, free) if one is program else runs_of(one)
    )
    table = ["scene checkout  without    bound"]
    for number, scene in enumerate(program.scenes):
        times = [scene_laws.seconds_of(program, one, number) for one in (ours, free)]
        times.append(scene_laws.bound_of(program, ours, free, number))
        table.append(f"{number:5}{''.join(f'{time:9.2f}' for time in times)}  {scene}")
    return breaches, {}, table


def check_calm(load, checkout, releases, is_control, *, is_told=False):
    ours = judged_run(checkout, load, is_control)
    free = record_of(checkout, play_without_admission, load)
    releases = releases if is_told or ours.failed else ()
    olds = {release.name: record_of(release, play, load) for release in releases}
    records = ours, free, *olds.values()
    again = partial(record_of, checkout, play_without_admission)
    breaches = laws.breaches_of_calm(
        load, ours, lambda one: free if one is load else again(one)
    )
    breaches += [
        f"{text}, but not on {name}"
        for name, old in olds.items()
        for text in laws.failures_beyond(load, ours, old)
        if text not in breaches
    ]
    titles = "checkout", "no admission", *olds, "bound"
    table = [
        "jobs" + "".join(f"{title:>16}" for title in titles) + "  (median, slowest)"
    ]
    for work in load.works:
        pairs = [laws.figures_of(load, record, work) for record in records]
        pairs.append(laws.bounds_of(load, free, work))
        cells = "".join(f"{usual:9.3f}{most:7.3f}" for usual, most in pairs)
        table.append(f"{sum(job.work == work for job in load.jobs):4}{cells}  {work}")
    table.append("fail" + "".join(f"{len(r.failed):16}" for r in records))
    return breaches, {}, table


def check_spike(load, checkout, _releases, is_control):
    record = judged_run(checkout, load, is_control)
    measures = laws.measures_of_spike(load, record)
    table = [
        f"{law:>16} {figure:.2f}, at least {least:.2f}"
        for law, (figure, least) in measures.items()
    ]
    table.append(f"{'longest pause':>16} {record.longest_pause:.2f} s")
    table.append(f"{'failed':>16} {dict(Counter(record.failed.values()))}")
    return laws.breaches_of_spike(load, record), measures, table


def check_mix(mix, checkout, releases, is_control, *, is_told=False):
    ours = judged_run(checkout, mix, is_control, play_mix)
    breaches, records = mix_laws.breaches_of_mix(mix, ours), {"checkout": ours}
    against = {}
    for release in releases:
        measure = partial(mix_laws.measures_against, release.name, mix, ours)
        if is_told or medians.shortfalls_of(measure()):
            records[release.name] = record_of(release, play_mix, mix)
        against |= measure(records.get(release.name))
    columns = [mix_laws.measures_of_mix(mix, record) for record in records.values()]
    table = [" " * 16 + "".join(f"{title:>10}" for title in (*records, "least"))]
    for law, (_, least) in columns[0].items():
        figures = *(column[law][0] for column in columns), least
        table.append(f"{law:>16}" + "".join(f"{figure:10.2f}" for figure in figures))
    outcomes = Counter(f"{made.flow} {made.outcome}" for made in ours.calls)
    table.append(f"{'outcomes':>16} {dict(outcomes)}")
    if mix.is_calm:
        return breaches + medians.shortfalls_of(against), {}, table
    return breaches, columns[0] | against, table


FAMILIES = {
    "scenes": (draw_program, check_scenes),
    "calm": (draw_calm, check_calm),
    "spike": (draw_spike, check_spike),
    "mix": (draw_mix, check_mix),
    "uploads": (draw_uploads, check_mix),
}
"""A check returns the breaches of its load, its measures for the medians, and a table."""


def compare(family, seeds, products, is_control):
    """Print the failures and their sums; return whether all holds."""
    draw, check = FAMILIES[family]
    if check in (check_calm, check_mix):
        check = partial(check, is_told=len(seeds) == 1)

    def one(seed):
        load, pair = draw(seed), products.get()
        try:
            return load, *check(load, *pair, is_control)
        except RunFailed as error:
            return load, [str(error)], {}, []
        finally:
            products.put(pair)

    failed, broken, runs = 0, Counter(), []
    with ThreadPoolExecutor(products.qsize()) as threads:
        for load, breaches, measures, table in threads.map(one, seeds):
            runs.append(measures)
            failed += bool(breaches)
            broken.update({text.partition(":")[0] for text in breaches})
            if len(seeds) == 1:
                say("\n".join((f"{family} {load.seed}: {load}", *table, *breaches)))
            elif breaches:
                more = f"; and {len(breaches) - 3} more" * (len(breaches) > 3)
                say(f"{family} {load.seed}: {load} | {'; '.join(breaches[:3])}{more}")
    say(f"{family}: {len(seeds) - failed} of {len(seeds)} seeds hold {dict(broken)}")
    shortfalls = medians.shortfalls_in_median(runs)
    if len(seeds) > 1:
        for line in *medians.table_of_medians(runs), *shortfalls:
            say(line)
    return not (failed or shortfalls)


def main():
    parser = argparse.ArgumentParser(description="Check the laws of admission.")
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("count", type=int, help="the number of seeds")
    parser.add_argument("--only", choices=FAMILIES, help="one family of loads")
    parser.add_argument("--control", action="store_true", help="switch admission off")
    parser.add_argument("--checkout", default=TOP, help="another one than this")
    parser.add_argument("--jobs", type=int, default=2, help="loads that run at once")
    given, products = parser.parse_args(), SimpleQueue()
    seeds = range(given.first, given.first + given.count)
    with ExitStack() as stack:
        for _ in range(min(given.jobs, given.count)):
            checkout = stack.enter_context(version("checkout", given.checkout))
            releases = [stack.enter_context(released(name)) for name in RELEASES]
            products.put((checkout, releases))
        families = [given.only] if given.only else FAMILIES
        holds = [compare(family, seeds, products, given.control) for family in families]
    say(f"{sum(os.times()[:4]) / max(given.count, 1):.2f} s of CPU each")
    return not all(holds)


if __name__ == "__main__":
    sys.exit(main())
