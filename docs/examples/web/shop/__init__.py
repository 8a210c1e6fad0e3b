"""A small shop that has its own tables, a login, wallets and a checkout.

It needs clusterkit[postgres], fastapi, uvicorn, sqlalchemy[asyncio], alembic and a
cookie. Run this in the folder above, and open http://127.0.0.1:8000/docs:

export DATABASE=postgresql://localhost/shop
alembic -c shop/alembic.ini upgrade head
psql $DATABASE -c "insert into products values (1, 'tea', 300, 10)"
CLUSTERKIT_NAME=one uvicorn shop.app:app

`python -m pytest shop` also needs httpx, aiosqlite and an empty DATABASE.
"""
