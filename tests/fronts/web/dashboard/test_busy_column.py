"""The column *Busy*, whose share exceeds 1 where handlers overlap."""

from types import SimpleNamespace

import pytest

from clusterkit.node.overview.snapshot import ActorRow
from clusterkit.web.dashboard.renderer import compiled_templates


@pytest.mark.parametrize(
    ("share", "entities", "shown"),
    [(0.5, 40, "50.0%"), (28.79, 40, "28.8 at once"), (28.79, None, "100.0%")],
)
def test_no_share_is_above_the_whole(share, entities, shown):
    row = ActorRow(
        name="x",
        type="X",
        state="running",
        time_share=share,
        entities=entities,
    )
    html = (
        compiled_templates()
        .get_template("actors.html")
        .render(
            tables=SimpleNamespace(actors=lambda: [("a", row)], actors_left_out=int),
            choices=SimpleNamespace(sort="busy"),
            colours={"a": "c0"},
            is_operator=False,
        )
    )
    assert f">{shown}<svg" in html
    assert "2879" not in html
