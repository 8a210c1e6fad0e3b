import asyncio
from itertools import count

import httpx


def model_client() -> httpx.AsyncClient:
    requests = count(1)

    async def answer(request: httpx.Request) -> httpx.Response:
        if next(requests) % 10 == 0:
            return httpx.Response(429, headers={"Retry-After": "2"})
        await asyncio.sleep(0.5)
        text = request.content.decode()
        return httpx.Response(200 if text else 400, text=text[:40])

    transport = httpx.MockTransport(answer)
    return httpx.AsyncClient(base_url="http://model.invalid", transport=transport)
