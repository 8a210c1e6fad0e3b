"""A request for entries of logs is checked before anything is read."""

import pytest

from clusterkit.errors import BadArguments
from clusterkit.inspection.logs.pages import entry_page


@pytest.mark.parametrize("wanted", [[], [7], [["k", "log"]], [["k", "log", 1, "1", 2]]])
async def test_malformed_ranges_are_refused(wanted):
    with pytest.raises(BadArguments, match="no ranges of logs"):
        await entry_page(None, wanted, 100)
