"""Each walk through a value does about ten times the work at ten times its width or depth.

The work is the number of lines that Python runs. A walk that writes a shared part once for each
of its places gets values that share little. All others also get values that share much.
"""

import json
import sys
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from clusterkit.actors.display.values import shown
from clusterkit.actors.typecheck.annotations import compile_test
from clusterkit.actors.typecheck.from_json import _built
from clusterkit.aio.web import shown as for_browsers
from clusterkit.durable.answers.digest import _Canonical
from clusterkit.entities import constants
from clusterkit.entities.references import References
from clusterkit.node.commands.json_values import json_value
from clusterkit.sagas.steps.try_copies import TryCopies
from clusterkit.values.classes import members
from clusterkit.values.classes.class_codecs import StoredContext
from clusterkit.values.classes.registration import register_annotations
from clusterkit.values.local_copy import copy_value
from clusterkit.values.rows.result import result_codec
from clusterkit.values.rows.row import StateCodec
from clusterkit.values.rows.secrets import _search
from clusterkit.wire.codec import Codec
from clusterkit.wire.stored_values import decode_stored, encode_stored
from clusterkit.wire.stream_values import decode_value, encode_value
from tests.property.walks.shapes import RECORDS, Shape

SEEDS = range(2 * len(RECORDS))
MOST_GROWTH = 13
"""The factor for ten times the size. A long value may miss a shortcut that a short one takes."""

PACKED_TWICE = 2 * MOST_GROWTH
"""The codec estimates a value's depth, and packs it a second time if it is near the limit."""


class Walk(NamedTuple):
    """A function that prepares a walk through the value of a shape, and returns that walk."""

    prepare: Callable
    keeps_shared_parts: bool
    depth: int
    most_growth: int


WALKS = {}


def walk(*, keeps_shared_parts=False, depth=2, most_growth=MOST_GROWTH):
    """Declare a walk. Messages and rows have at most 64 levels, which is about 20 nodes."""

    def declare(prepare):
        WALKS[prepare.__name__] = Walk(prepare, keeps_shared_parts, depth, most_growth)
        return prepare

    return declare


def a_codec():
    return Codec(2**24)


def codec_of_state(shape):
    codec = StateCodec(shape.annotation, shape.module.First)
    codec.check()
    return codec


def restoring(shape):
    """Return what restores the enums of arguments; most records do that while they are decoded."""
    return members.of_arguments(shape.handler, 0) or (lambda *_: None)


@walk(keeps_shared_parts=True, depth=10)
def local_copy(_, value):
    return partial(copy_value, value)


@walk(most_growth=PACKED_TWICE)
def encoding(_, value):
    return partial(encode_value, a_codec(), value)


@walk()
def decoding(_, value):
    codec = a_codec()
    data = encode_value(codec, value)
    assert type(decode_value(codec, data)) is type(value)
    return partial(decode_value, codec, data)


@walk(most_growth=PACKED_TWICE)
def encoding_for_a_table(_, value):
    codec = a_codec()
    return lambda: encode_stored(codec, value, StoredContext())


@walk()
def decoding_from_a_table(_, value):
    codec = a_codec()
    data = encode_stored(codec, value, StoredContext())
    return lambda: decode_stored(codec, data, StoredContext())


@walk()
def enums_of_a_remote_call(shape, value):
    codec, restore = a_codec(), restoring(shape)
    return partial(restore, [decode_value(codec, encode_value(codec, value))], {})


@walk(keeps_shared_parts=True)
def enums_of_a_local_call(shape, value):
    return partial(restoring(shape), [copy_value(value)], {})


@walk()
def check_of_arguments(shape, value):
    test = compile_test(list[shape.annotation], {})
    children = value["children"] if type(value) is dict else value.children
    nodes = [*children.values()] if type(children) is dict else [*children]
    assert test.misfit(nodes) is None
    return partial(test.misfit, nodes)


@walk()
def digest_of_arguments(_, value):
    return partial(_Canonical(a_codec()).of, value, 0)


@walk()
def writing_a_state(shape, value):
    return partial(codec_of_state(shape).write, value, {})


@walk()
def loading_a_state(shape, value):
    codec = codec_of_state(shape)
    return partial(codec.load, codec.write(value, {}), a_codec())


@walk()
def secrets_in_a_state(shape, value):
    codec = codec_of_state(shape)
    plain = json.loads(codec.write(value, {}))["state"]
    return lambda: [*_search(codec._schema, plain, hide_rest=True)]


@walk()
def result_of_a_step(shape, value):
    codec = result_codec(shape.handler, is_secret=False)
    return lambda: codec.decode(codec.encode(value))


@walk(keeps_shared_parts=True, depth=4)
def copies_for_a_step(shape, value):
    kind, found = SimpleNamespace(cls=Shape), SimpleNamespace(places={})
    entity = SimpleNamespace(kind=kind, constants=found)
    commits = SimpleNamespace(is_saga=True, activation=entity)

    def copy_and_compare():
        copies = TryCopies(commits, shape.handler, [value])
        copies.require_unchanged(None)

    copy_and_compare()  # the search for constants runs only once
    return copy_and_compare


@walk()
def search_for_shared_objects(_, value):
    return lambda: [*constants.mutables(value, "state")]


@walk()
def replacing_shared_parts(shape, value):
    codec = codec_of_state(shape)
    row = codec.write(value, {})

    def replace():
        kept, parts = codec.load(row, a_codec()), []
        kept.encode(parts)
        kept.renew_except({id(part): n % 2 == 0 for n, part in enumerate(parts)})

    return replace


@walk(keeps_shared_parts=True, depth=10)
def holders_of_parts(_, value):
    runtime, found = SimpleNamespace(binding=None), SimpleNamespace(places={})
    entity = SimpleNamespace(server=None, runtime=runtime, constants=found)
    return partial(References(entity, ()).owned_by, [value])


@walk()
def display(_, value):
    return partial(shown, value, size=10**7)


@walk()
def json_for_the_prompt(_, value):
    return partial(json_value, value)


@walk()
def arguments_from_the_prompt(shape, value):
    plain = json.loads(codec_of_state(shape).write(value, {}))["state"]
    return partial(_built, shape.annotation, plain, "node")


@walk()
def json_of_a_feed(shape, value):
    return partial(for_browsers.shown_whole, value, shape.annotation)


class TooMuchWork(BaseException):
    """Ends a walk, which may be exponential."""


def work_of(function, most=10**7):
    """Return the number of lines that a function runs; stop counting after `most`."""
    count, earlier = 0, sys.gettrace()

    def trace(_frame, event, _argument):
        nonlocal count
        count += event == "line"
        if count > most:
            raise TooMuchWork
        return trace

    sys.settrace(trace)
    try:
        function()
    except TooMuchWork:
        pass
    finally:
        sys.settrace(earlier)
    return count


def growth(walk, shape, make, size):
    """Return the factor of the work at ten times the size, without that of filling caches."""
    small = walk.prepare(shape, make(size))
    small()
    work = work_of(small)
    large = walk.prepare(shape, make(10 * size))
    most = walk.most_growth * work
    found = work_of(large, 2 * most)
    return (found if found <= most else work_of(large, 2 * most)) / work


@pytest.fixture(params=SEEDS)
def shape(request, own_names):
    shape = Shape(request.param)
    register_annotations(shape.handler)
    yield shape
    shape.close()


@pytest.mark.parametrize("name", WALKS)
def test_the_work_grows_no_faster_than_the_value(shape, name):
    walk, factors = WALKS[name], {}
    for shares_much in {False, walk.keeps_shared_parts}:
        for make, size in (shape.wide, 6), (shape.deep, walk.depth):
            sized = partial(make, shares_much=shares_much)
            factors[make.__name__, shares_much] = growth(walk, shape, sized, size)
    too_much = {way: round(n) for way, n in factors.items() if n > walk.most_growth}
    assert not too_much, f"{name} of {shape}: {too_much}"
