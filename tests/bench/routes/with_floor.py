"""FastAPI alone; nothing is stored."""

from collections import Counter

from fastapi import FastAPI

app, counts = FastAPI(), Counter()


@app.post("/carts/{key}/{item}")
async def add(key: str, item: str) -> int:
    counts[key, item] += 1
    return counts[key, item]


@app.get("/carts/{key}/{item}")
async def read(key: str, item: str) -> int:
    return counts[key, item]
