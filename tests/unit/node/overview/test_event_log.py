"""Which events a node reports."""

from dataclasses import fields

from clusterkit import events
from clusterkit.node.overview.event_log import MAX_EVENTS, EventLog, latest_events


def test_link_events_do_not_push_out_others():
    log = EventLog(lambda: 0.0)
    for cls in [events.MemberDown, *[events.LinkUp, events.LinkDown] * 100]:
        log.add(cls(**{field.name: "x" for field in fields(cls)}))
    rows = log.rows()
    assert [row.number for row in rows] == [1, *range(203 - MAX_EVENTS, 202)]
    assert [row.number for row in latest_events(rows, 4)] == [1, 199, 200, 201]
    assert latest_events(rows, 0) == ()
