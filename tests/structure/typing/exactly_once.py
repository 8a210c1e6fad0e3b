"""`ExactlyOnce` checks the arguments of its function, and returns its result."""

from typing import assert_type

from clusterkit import aio


async def take(db: object, product: int) -> int | None: ...


def take_in_thread(db: object, product: int) -> str:
    return str(product)


async def sell(once: aio.ExactlyOnce) -> None:
    assert_type(await once("id", take, 7), int | None)
    assert_type(await once("id", take_in_thread, product=7), str)
    await once("id", take, "7")  # type: ignore[call-overload]
    await once("id", take)  # type: ignore[call-overload]
