"""The connections to PostgreSQL. The shop's tables and the store share one database."""

import os

from sqlalchemy import make_url
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

DATABASE = os.environ["DATABASE"]

engine = create_async_engine(make_url(DATABASE).set(drivername="postgresql+psycopg"))
sessions = async_sessionmaker(engine, expire_on_commit=False)
