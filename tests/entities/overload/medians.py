"""Judges the figures of overloaded loads by their medians over many seeds.

Under overload, any change of admission moves single seeds up and down by a tenth or more.
To demand a figure of each seed would invite a new rule for each unlucky one.

The *measures* of a run give each law's figure and the least that it may be, or 0 for no demand.
"""

from collections import defaultdict
from statistics import median

SEEDS = 40
"""How many loads of a family make up a verdict."""

FEWEST = 5
"""A law is judged only if it applies to at least so many of the loads."""


def shortfalls_of(measures):
    """Return the figures of a single run that are too low, as texts."""
    return [
        f"{law}: {figure:.2f}, under {least:.2f}"
        for law, (figure, least) in measures.items()
        if figure < least
    ]


def by_law(runs):
    """Return for each law its pairs of figure and least figure, from the measures of many runs."""
    pairs = defaultdict(list)
    for measures in runs:
        for law, pair in measures.items():
            pairs[law].append(pair)
    return pairs


def shortfalls_in_median(runs):
    """Return the laws that the median run misses. Each run has its own least figures."""
    found = []
    for law, pairs in by_law(runs).items():
        margins = [figure - least for figure, least in pairs if least]
        if len(margins) >= FEWEST and (margin := median(margins)) < 0:
            found.append(
                f"{law}: {-margin:.2f} too low in the median of {len(margins)} seeds"
            )
    return found


def table_of_medians(runs):
    return [
        f"{law:>28} {median(figure for figure, _ in pairs):.2f} in the median; "
        f"{sum(figure < least for figure, least in pairs)} of {len(pairs)} seeds are too low"
        for law, pairs in by_law(runs).items()
    ]
