"""What operators list is not read on the connection that calls wait for."""

from clusterkit import DurableEntity
from clusterkit.web.dashboard.choices import Choices
from clusterkit.web.dashboard.kind_page import details_of


class Shelf(DurableEntity[int], kind="shelf"):
    pass


async def test_lists_leave_the_reads_of_calls_alone(
    start_node, cli, sqlite_url, tmp_path, monkeypatch
):
    async with start_node("foo", entities=[Shelf], store=sqlite_url) as node:
        database, modes = node.store.database(), {}
        request = database.request

        def noting(work, mode, *args, **options):
            modes[work] = mode
            return request(work, mode, *args, **options)

        monkeypatch.setattr(database, "request", noting)
        for words in (
            ["posts"],
            ["reminders"],
            ["locks"],
            ["limits"],
            ["jobs"],
            ["entity", "list", "shelf"],
            ["entity", "export", "shelf", tmp_path / "rows"],
        ):
            assert (await cli("-p", node.port, *words)).status == 0
        details = await details_of(node, Choices(entities="shelf"))
        assert (details.keys.error, details.posts.error) == (None, None)
        assert set(modes.values()) - {"poll"} == {"background"}, modes
