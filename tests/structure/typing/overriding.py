"""What type checkers know of subclasses that override handlers; never run.

Each expected error is marked; `warn_unused_ignores` makes a missing one fail.
"""

from __future__ import annotations

from typing import assert_type

from clusterkit import ActorRef, GenServer, Stream, call, cast, stream


class Shape(GenServer):
    @call
    async def area(self) -> float:
        return 0.0

    @call(concurrent=True)
    async def scaled(self, by: int) -> float:
        return 0.0 * by

    @cast
    async def paint(self, colour: str) -> None: ...

    @stream
    async def points(self, out: Stream, step: int) -> float:
        return 0.0


class Square(Shape):
    @call
    async def area(self) -> int:
        return int(await Shape.area(self))

    @call(concurrent=True)
    async def scaled(self, by: float, more: int = 0) -> float:
        return 4.0 * by

    @cast
    async def paint(self, colour: str | None) -> None:
        await Shape.paint(self, colour or "red")

    @stream
    async def points(self, out: Stream, step: float) -> int:
        return int(await Shape.points(self, out, int(step)))


class Wrong(Shape):
    @call
    async def area(self) -> str:  # type: ignore[override]
        return ""

    @call(concurrent=True)
    async def scaled(self, by: str) -> float:  # type: ignore[override]
        return 0.0

    @cast
    async def paint(self, colour: int) -> None: ...  # type: ignore[override]

    @stream
    async def points(self, out: Stream, step: str) -> float:  # type: ignore[override]
        return 0.0


async def total(shapes: list[ActorRef[Shape]]) -> float:
    return sum([await shape.call(Shape.area) for shape in shapes])


async def use(square: ActorRef[Square], shape: ActorRef[Shape]) -> None:
    assert_type(await square.call(Shape.area), float)
    assert_type(await square.call(Square.area), int)
    assert_type(await square.call(Square.scaled, 0.5), float)
    assert_type(await square.stream(Square.points, 0.5).result(), int)
    await square.cast(Square.paint, None)
    await total([square])
    same: ActorRef[Shape] = square

    await Shape.area(square)  # type: ignore[call-overload]
    other: ActorRef[Square] = shape  # type: ignore[assignment]
    await shape.call(Square.area)  # type: ignore[arg-type]
    await square.call(Square.scaled, "x")  # type: ignore[arg-type]
    await same.cast(Shape.paint, None)  # type: ignore[arg-type]
    await other.call(Square.area)
