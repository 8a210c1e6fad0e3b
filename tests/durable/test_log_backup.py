"""The manual's backup of PostgreSQL brings back logs, also into a store that has changed."""

import subprocess

from clusterkit import create_cluster
from tests.operation.cli.chats import Chat, texts
from tests.store.backups import documented_pattern


async def test_the_documented_backup_restores_a_log(postgres):
    pattern = documented_pattern()
    schema = postgres.fresh_name()
    url = f"{postgres.url()}&schema={schema}"

    def host():
        return create_cluster(
            "foo", port=0, cookie="c" * 32, entities=[Chat], store=url
        )

    def run(program, *arguments, **options):
        command = [postgres.programs / program, *arguments, postgres.url()]
        return subprocess.run(
            command, check=True, capture_output=True, **options
        ).stdout

    async with host() as node:
        await node.entity(Chat, "ann").call(Chat.say, *"abc")
        await node.entity(Chat, "ann").call(Chat.forget, "history", 2)
        backup = run("pg_dump", "--clean", "--if-exists", "--table", schema + pattern)
        await node.erase(Chat, "ann")  # its removal must not outlive the restore
    run("psql", "--single-transaction", "--set", "ON_ERROR_STOP=1", input=backup)
    async with host() as node:
        await node.store.log_cleaner().clean(sweeps=True)
        assert await node.entity(Chat, "ann").call(Chat.say, "d") == 4
        assert await texts(node.entity(Chat, "ann")) == [*"bcd"]
    view = f"select number from {schema}.ck_entity_log order by 1"
    assert postgres.execute(view) == [(2,), (3,), (4,)]
