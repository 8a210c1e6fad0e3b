"""The digest of a call with given arguments."""

from clusterkit import call
from clusterkit.durable.answers.digest import digests_of
from clusterkit.wire.codec import Codec
from clusterkit.wire.durable_call import CallHeader

MISSING = object()


@call
def pay(self, to=None, cents=1, /, note="", *more, tags=(), marker=MISSING, **rest): ...


def digest(*args, handler=pay, **kwargs):
    head = CallHeader("pay", bytes(12), 1, 1, 0)
    return digests_of(Codec(2**20), head, handler.handler, args, kwargs).whole
