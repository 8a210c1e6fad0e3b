"""An ordinary setup of Alembic. It needs no word about the store's tables."""

from alembic import context
from shop.database import engine
from shop.models import Base
from sqlalchemy import NullPool, create_engine

with create_engine(engine.url, poolclass=NullPool).connect() as connection:
    context.configure(connection, target_metadata=Base.metadata)
    with context.begin_transaction():
        context.run_migrations()
