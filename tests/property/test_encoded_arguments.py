"""Arguments that were encoded ahead give the bytes of a record that is encoded whole."""

from hypothesis import given, strategies as st

from clusterkit.values.packed.headers import array_header
from clusterkit.wire.codec import Codec
from clusterkit.wire.durable_call import TURN
from clusterkit.wire.encoded import EncodedArguments
from clusterkit.wire.messages import CALL, CAST

numbers = st.integers(0, 2**63)
leaves = st.none() | numbers | st.text() | st.dates() | st.just(b"x" * 70_000)
values = st.recursive(
    leaves,
    lambda inner: (
        st.lists(inner) | st.tuples(inner) | st.dictionaries(st.text(), inner)
    ),
    max_leaves=4,
)


@given(
    actor=st.text() | st.just("k" * 300),
    event=st.text(),
    args=st.lists(values, max_size=3) | st.sampled_from([[0] * 15, [0] * 20]),
    kwargs=st.dictionaries(st.text(), values, max_size=2),
    of_a_call=st.just(()) | st.tuples(numbers, numbers),
)
def test_the_bytes_are_the_same(actor, event, args, kwargs, of_a_call):
    codec, kind = Codec(2**24), CALL if of_a_call else CAST
    encoded = EncodedArguments(
        codec, event, args, kwargs, lambda data: codec.decode(array_header(1) + data)[0]
    )
    whole = codec.encode([kind, actor, event, args, kwargs or None, *of_a_call])
    assert encoded.record(kind, actor, *of_a_call) == whole
    if of_a_call:
        head = [event, b"caller", *of_a_call, 0, False, None, True]
        turn = [CALL, actor, TURN, [*args, head], kwargs or None, *of_a_call]
        assert encoded.turn(actor, head, *of_a_call) == codec.encode(turn)
    assert encoded.decode() == (args, kwargs)
