"""A `StrEnum` arrives as plain text unless it is registered, and a state refuses that text."""

from enum import StrEnum

import pytest

from clusterkit import DurableEntity, call, register
from clusterkit.errors import ClusterError
from tests.durable.tasks.sagas import once


@pytest.mark.parametrize("is_optional", [False, True])
@once
async def test_the_error_names_a_remedy_that_works(sim, own_names, is_optional):
    class Plan(StrEnum):
        PRO = "pro"

    class User(DurableEntity[list[Plan | None if is_optional else Plan]], kind="user"):
        @call
        def choose(self, plan: Plan) -> int:
            self.state.append(plan)
            return len(self.state)

    ann = (await sim.start("a", entities=[User], store="db")).entity(User, "ann")
    with pytest.raises(ClusterError, match="@register the enum"):
        await ann.call(User.choose, Plan.PRO)
    register(Plan)
    assert await ann.call(User.choose, Plan.PRO) == 1
