"""Plays plans, and prints their violations. For a single plan, it prints the journal, too.

python -m tests.durable.drawn.checkouts FIRST_SEED [COUNT]
"""

import sys

from tests.core.casts.world import say

from .laws import violations
from .plans import draw
from .world import play


def main(first, count=1):
    for seed in range(first, first + count):
        world = play(draw(seed))
        if count == 1:
            say("\n".join([world.plan.text(), *map(str, world.journal)]))
        for name, text in violations(world):
            say(f"seed {seed}: {name}: {text}")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
