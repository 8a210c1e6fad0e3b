"""Real Alembic leaves a store alone, through the plugin that the wheel installs."""

import re
import subprocess
import sys
from importlib import metadata, util
from pathlib import Path
from types import SimpleNamespace

import pytest
import sqlalchemy as sa
from alembic.autogenerate import comparators, produce_migrations, render_python_code
from alembic.migration import MigrationContext
from alembic.runtime import plugins

from clusterkit.store.dialect import PAUSE_TABLES, Dialect
from clusterkit.store.search.indexes import index_script
from clusterkit.store.setup.preparation import script
from clusterkit.transactions import alembic_plugin, once_table

TOP = Path(__file__).parents[2]

# SQLAlchemy reads all tables before the plugin runs.
pytestmark = pytest.mark.filterwarnings("ignore:Skipped unsupported reflection")


def store_sql(engine, prefix="ck_", schema=""):
    """Return what `cluster-cli store sql` prints for a class with a log."""
    dialect = Dialect(engine, prefix, schema)
    return f"{script(dialect)}\n{index_script(dialect, [], with_logs=True)}"


class Database:
    """A database of its own, since Alembic compares all that is in one."""

    def __init__(self, url):
        self.engine = sa.create_engine(url, poolclass=sa.NullPool)
        self.name = self.engine.name

    def run(self, sql):
        with self.engine.connect().execution_options(isolation_level="AUTOCOMMIT") as c:
            driver = c.connection.driver_connection
            (driver.executescript if self.name == "sqlite" else driver.execute)(sql)

    def add_store(self, prefix="ck_", schema=""):
        self.run(store_sql(self.name, prefix, schema))

    def migration(self, models=None, **options):
        with self.engine.connect() as connection:
            context = MigrationContext.configure(connection, opts=options)
            return produce_migrations(context, models or sa.MetaData())

    def changes(self, models=None, **options):
        """Return the operations of the next migration, each with its first argument."""
        code = render_python_code(self.migration(models, **options).upgrade_ops)
        return sorted(
            re.findall(r"^ *op\.(\w+)\((?:op\.f\()?'(\w+)'", code, re.MULTILINE)
        )


@pytest.fixture(autouse=True)
def plugin_of_the_source(monkeypatch):
    """Run the source in place of its installed copy, so that coverage sees it."""
    [entry] = metadata.distribution("clusterkit").entry_points.select(
        group="alembic.plugins"
    )
    monkeypatch.delitem(plugins._all_plugins, entry.name)
    [module] = alembic_plugin  # as Alembic 1.18.0 loads it
    plugins.Plugin.setup_plugin_from_module(module, entry.name)


@pytest.fixture
def sqlite(sqlite_url):
    return Database(f"sqlite:///{sqlite_url}")


@pytest.fixture
def postgresql(postgres):
    name = postgres.fresh_name()
    postgres.execute(f"create database {name}")
    return Database(postgres.url(name).replace("://", "+psycopg://"))


@pytest.fixture(params=["sqlite", "postgresql"])
def database(request):
    return request.getfixturevalue(request.param)


def test_the_installed_plugin_is_that_of_the_source():
    installed = util.find_spec("clusterkit_alembic")
    source = TOP / "clusterkit/transactions/alembic_plugin.py"
    assert installed, "run `pip install --no-deps -e .`"
    assert Path(installed.origin).read_text() == source.read_text(), "install again"


@pytest.mark.parametrize("engine", ["sqlite", "postgresql"])
def test_the_plugin_knows_all_that_store_sql_creates(engine):
    sql = store_sql(engine)
    created = re.findall(r"(?m)^create (\w+) (?:if not exists )?(\w+)", sql)
    assert len(created) == len(re.findall(r"(?m)^create ", sql))
    names = {kind: set() for kind in ("table", "index", "view", "function")}
    for kind, name in created:
        names[kind].add(name.removeprefix("ck_"))
    if engine == "sqlite":  # there only hosts migrate
        names["table"].update(PAUSE_TABLES)
    assert names["table"] == {*alembic_plugin.TABLES, *alembic_plugin.ADDED_TABLES}
    assert set(re.findall(r"(?m)^create index .* on ck_(\w+)", sql)) <= names["table"]
    views = names["view"] | names["function"]
    known = set(alembic_plugin.VIEWS)
    assert views == known if engine == "postgresql" else views < known


def test_a_migration_has_only_the_changes_of_the_app(database):
    database.add_store()
    database.add_store("shop_")
    database.run("""
        create table old (n int); create index old_n on old (n);
        create table ck_mine (kind text, key text);
        create table blog_format (n int); create table blog_post (kind text, key text);
        drop table shop_task; create table shop_task (n int)""")
    models = sa.MetaData()
    sa.Table("new", models, sa.Column("n", sa.Integer))
    dropped = ("blog_format", "blog_post", "ck_mine", "old", "shop_task")
    assert database.changes(models) == [
        ("create_table", "new"),
        ("drop_index", "old_n"),
        *(("drop_table", name) for name in dropped),
    ]
    downgrade = render_python_code(database.migration(models).downgrade_ops)
    assert "ck_state" not in downgrade


def test_a_model_of_some_columns_does_not_drop_the_others(database):
    database.add_store()
    models = sa.MetaData()
    sa.Table("ck_post", models, sa.Column("key", sa.Text))
    assert database.changes(models) == []


def test_the_app_may_create_ck_once_and_does_not_drop_it(sqlite):
    models = sa.MetaData()
    sa.Table("ck_once", models, sa.Column("id", sa.Text, index=True))
    assert ("create_table", "ck_once") in sqlite.changes(models)
    models.create_all(sqlite.engine)
    assert sqlite.changes() == []


def test_what_exactly_once_creates_stays(database):
    for statement in once_table._CREATE:
        database.run(Dialect(database.name, "ck_").render(statement))
    assert sa.inspect(database.engine).get_table_names()
    assert database.changes() == []


def test_a_filter_of_the_app_does_not_hide_the_store_from_the_plugin(sqlite):
    sqlite.add_store()
    assert sqlite.changes(include_name=lambda name, *_: name != "ck_format") == []


def test_each_schema_has_its_own_stores(postgresql):
    postgresql.add_store(schema="actors")
    postgresql.add_store("shop_", "actors")
    postgresql.run("create table actors.old (n int); create table ck_state (n int)")
    models = sa.MetaData()
    sa.Table("new", models, sa.Column("n", sa.Integer), schema="to_come")
    changes = [("create_table", "new"), ("drop_table", "ck_state")]
    assert postgresql.changes(models) == changes
    changes.append(("drop_table", "old"))
    assert postgresql.changes(models, include_schemas=True) == changes


def test_an_extension_drops_only_the_views_of_the_app(sqlite, monkeypatch, caplog):
    def drop_views(context, found, schemas):
        for signature in ("ck_entity", "ck_json(value bytea)", "report"):
            view = SimpleNamespace(schema="main", signature=signature)
            # As alembic_utils makes its operations.
            found.ops.append(SimpleNamespace(target=view, reverse=lambda: None))

    extended = comparators.branch()
    extended.dispatch_for("schema")(drop_views)
    monkeypatch.setattr("alembic.autogenerate.compare.comparators", extended)
    sqlite.add_store()
    caplog.set_level("INFO", "alembic.autogenerate.clusterkit")
    left = sqlite.migration().upgrade_ops.ops
    assert [operation.target.signature for operation in left] == ["report"]
    assert caplog.messages[-1].endswith("ck_wait, main.ck_entity, main.ck_json")


def test_a_new_project_needs_no_setting_and_imports_no_clusterkit(sqlite, tmp_path):
    def alembic(*arguments):
        command = [sys.executable, "-X", "importtime", "-m", "alembic", *arguments]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr.decode()
        return done.stderr.decode()

    def replace(name, pattern, text):
        file = tmp_path / name
        file.write_text(re.sub(pattern, text, file.read_text()))

    sqlite.add_store()
    alembic("init", "migrations")
    replace("alembic.ini", "driver://.*", str(sqlite.engine.url))
    models = "import sqlalchemy; target_metadata = sqlalchemy.MetaData()"
    replace("migrations/env.py", "target_metadata = None", models)
    log = alembic("revision", "--autogenerate")
    [revision] = tmp_path.glob("migrations/versions/*.py")
    assert "ck_" not in revision.read_text()
    assert "The migration leaves these to clusterkit: ck_answer, ck_claim," in log
    assert re.search(r"\| +sqlalchemy$", log, re.MULTILINE)
    assert not re.search(r"\| +(clusterkit|trio)$", log, re.MULTILINE)


def test_a_table_of_the_app_may_have_the_name_of_a_view(sqlite):
    sqlite.add_store("shop_")
    sqlite.run("create table shop_position (n int)")
    assert sqlite.changes() == [("drop_table", "shop_position")]
