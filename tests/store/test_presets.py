"""The store works alike whatever a database or a role presets, also behind a pooler."""

import pytest
import trio

from clusterkit import DurableEntity, call
from tests.store.nodes import node_with, together
from tests.store.pgbouncer import PgBouncer
from tests.store.presets import FORMATS, preset

TEXT = "\\x00 \\' é 漢 NULL"

# A save has no transaction of its own, so only the server can tell its isolation.
GUARD = """
create function shop.guard() returns trigger language plpgsql as $$ begin
  assert current_setting('transaction_isolation') = 'read committed', tg_table_name;
  return null;
end $$;
do $$ declare name text; begin
  for name in select tablename from pg_tables where schemaname = 'shop' loop
    execute format('create trigger guard after insert or update or delete on shop.%I
      execute function shop.guard()', name);
  end loop;
end $$"""

SETTINGS = (
    "select name, setting from pg_settings where name !~ 'application_name|plpgsql'"
)


class Notes(DurableEntity[list[str]], kind="presets_notes"):
    @call
    def add(self, text: str) -> None:
        self.state.append(text)

    @call
    async def send(self, text: str) -> None:
        await self.node.entity(Notes, "inbox").post(Notes.add, text)

    @call
    def read(self) -> list[str]:
        return self.state


@pytest.mark.parametrize("through", ["direct", "pooler"])
@pytest.mark.parametrize(
    ("owner", "isolation"), [("database", "serializable"), ("role", "repeatable read")]
)
async def test_the_store_inherits_no_setting_that_it_depends_on(
    postgres, pgbouncer_program, through, owner, isolation
):
    name = postgres.fresh_name()
    postgres.execute(f"create user {name}")
    postgres.execute(f"create database {name} owner {name}")
    settings = FORMATS | {
        "default_transaction_isolation": isolation,
        "search_path": "nowhere",
        "statement_timeout": "300ms",
        "lock_timeout": "1ms",
        "idle_in_transaction_session_timeout": "300ms",
    }
    limits = "set statement_timeout = 0"
    if postgres.execute("select from pg_settings where name = 'transaction_timeout'"):
        settings["transaction_timeout"] = "300ms"  # from PostgreSQL 17 on
        limits += "; set transaction_timeout = 0"
    preset(postgres, f"{owner} {name}", settings)

    def slow(transaction):
        transaction.execute("select pg_sleep(0.35)")

    def inherited():
        import psycopg

        with psycopg.connect(plain, autocommit=True) as other:
            return other.execute(SETTINGS).fetchall()

    options = {"users": [name], "default_pool_size": 1}
    with PgBouncer(pgbouncer_program, postgres, **options) as pooler:
        plain = (postgres if through == "direct" else pooler).url(name, name)
        url, before = f"{plain}&schema=shop", inherited()
        async with node_with(url, entities=[Notes]) as node:
            await node.entity(Notes, TEXT).call(Notes.add, TEXT)
        postgres.execute(f"{limits}; {GUARD}", name)
        async with node_with(url, entities=[Notes]) as node:
            assert await node.entity(Notes, TEXT).call(Notes.read) == [TEXT]
            table, inbox = node.store.table("t"), node.entity(Notes, "inbox")
            sends = (node.entity(Notes, n).call(Notes.send, TEXT) for n in range(10))
            assert await together(*sends) == [None] * 10
            async with node.lock(TEXT):
                await table.set(TEXT, [0.1 + 0.2, bytes(range(256))])
            assert await table.get(TEXT) == [0.1 + 0.2, bytes(range(256))]
            await node.store.database().transact(slow)
            with trio.fail_after(60):
                while await inbox.call(Notes.read) != [TEXT] * 10:
                    await trio.sleep(0.01)
        assert inherited() == before
