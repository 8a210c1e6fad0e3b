"""The bytecode tells which lines are under `finally`, on each Python."""

import pytest

from clusterkit.sagas.cleanup.blocks import finally_lines

BODIES = {
    "plain": "try:|  await no()|finally:|  await yes()|await no()",
    "handlers": (
        "try:|  await no()|except KeyError:|  await no()|except:|  await no()"
        "|else:|  await no()|finally:|  await yes()"
    ),
    "group": "try:|  await no()|except* KeyError:|  await no()",
    "endless": "try:|  while await no() or True:|    await no()|finally:|  await yes()",
    "with": "async with no():|  with no():|    await no()",
    "inside": (
        "try:|  await no()|finally:|  try:|    async with yes():|      await yes()"
        "|  except KeyError as error:|    await yes()|  await yes()"
    ),
    "in a handler": (
        "try:|  await no()|except KeyError:|  try:|    return await no()"
        "|  finally:|    await yes()"
    ),
}


@pytest.mark.parametrize("name", BODIES)
def test_only_the_lines_under_finally_are_found(name):
    body = BODIES[name].split("|")
    module = compile("\n  ".join(["async def saga():", *body]), "<saga>", "exec")
    found = finally_lines(module.co_consts[0])
    calls = {number: line for number, line in enumerate(body, 2) if "()" in line}
    assert found & calls.keys() == {n for n, line in calls.items() if "yes" in line}
