"""The lines of `top`, and what its keys do."""

import pytest

from clusterkit.cli.live.board import SORTS, Board
from clusterkit.cli.live.grid import width_of
from clusterkit.cli.live.page import LivePage, LiveRow, actors_page
from clusterkit.cli.parsing.command_table import COMMANDS

HOSTILE = "\x1b]0;x\x07\x9b2J\u202e\n日本語" * 9


def page(kind="Worker"):
    actors = [
        {"name": f"w{n:02}", "type": kind, "state": "running", "mailbox": n}
        | {"handler_age": None}
        for n in range(50)
    ]
    return actors_page("foo", actors, {"w07": 5.0})


def first_after(board, *keys):
    for key in keys:
        board.press(key)
    return board.lines(80, 10)[2].text[:3]


def test_keys_sort_scroll_filter_and_pause():
    board = Board(page())
    assert first_after(board) == "w07"
    assert first_after(board, "s") == "w49"
    assert first_after(board, "end") == "w05"
    assert first_after(board, "up") == "w06"
    assert first_after(board, *"/W1q", "c-h", "c-m") == "w19"
    assert not board.is_closed
    assert first_after(board, "escape", "p") == "w49"
    board.page = LivePage("empty")
    assert first_after(board) == "w49"
    assert first_after(board, "p") == ""


@pytest.mark.parametrize("width", [1, 7, 40, 200])
def test_any_text_fits_any_screen_and_cannot_control_it(width):
    node = LiveRow({"NODE": HOSTILE, "NOTE": HOSTILE}, {}, is_alarming=False)
    board = Board(page(HOSTILE)._replace(title=HOSTILE, nodes=[node] * 9))
    board.problem = HOSTILE
    for height in (1, 2, 3, 4, 9, 24):
        lines = [line.text for line in board.lines(width, height)]
        assert len(lines) == height
        lines += board.text(width).split("\n")
        assert all(line.isprintable() and width_of(line) <= width for line in lines)


def test_of_many_nodes_those_in_trouble_are_shown():
    nodes = [LiveRow({"NODE": f"n{n:02}"}, {}, n == 77) for n in range(100)]
    board = Board(LivePage("", nodes))
    assert first_after(board) == "n77"
    assert first_after(board, "n", "down") == "n01"


def test_the_option_has_the_orders_of_the_board():
    assert COMMANDS["top"].options[0].words == tuple(SORTS)
