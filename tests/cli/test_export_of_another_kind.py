"""`entity export` keeps a file that holds the export of another kind."""

import gzip

import pytest
import trio

from clusterkit.cli.entity.export_file import check_replaceable
from clusterkit.cli.entity.row_lines import line_of
from clusterkit.errors import ClusterError

LINE = line_of("order", "17", b'{"version":1,"state":5}').encode() + b"\n"


async def test_the_command_names_the_kind_and_keeps_the_file(start_node, at_foo, home):
    (file := home / "rows").write_bytes(LINE)
    async with start_node("foo"):
        result = await at_foo("entity", "export", "account", file)
    assert result.status == 1
    assert "is an export of the kind 'order', so it is left as it is" in result.err
    assert file.read_bytes() == LINE


async def test_the_kind_is_read_through_gzip(tmp_path):
    await trio.Path(file := tmp_path / "rows.gz").write_bytes(gzip.compress(LINE))
    await check_replaceable(file, "order")
    with pytest.raises(ClusterError, match="of the kind 'order'"):
        await check_replaceable(file, "account")
