"""`in_process` has the parameters and the result of its function."""

from typing import assert_type

from clusterkit import aio, blocking, in_process


def area(width: int, *, height: int = 1) -> int:
    return width * height


async def in_coroutines() -> None:
    assert_type(await in_process(area, 2, height=3), int)
    assert_type(await aio.in_process(area, 2), int)
    await in_process(area, "2")  # type: ignore[arg-type]


def in_threads() -> None:
    assert_type(blocking.in_process(area, 2), int)
    blocking.in_process(area, 2, height="3")  # type: ignore[arg-type]
