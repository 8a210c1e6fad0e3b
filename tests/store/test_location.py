"""Paths and URLs as people type them. Nothing here connects."""

import json
import subprocess
import sys
import traceback
from pathlib import Path

import pytest
from hypothesis import given, strategies as st

from clusterkit import create_cluster, load_settings
from clusterkit.errors import ConfigError
from clusterkit.store.engine import real_engine
from clusterkit.store.location import parse_location


@pytest.mark.parametrize(
    ("typed", "shown"),
    [
        (Path("app.db"), "app.db"),
        (' "my app.db"\n', "my app.db"),
        ("~/app.db", "/home/me/app.db"),
        ("$HOME/a@b/app.db", "/home/me/a@b/app.db"),
        ("sqlite:///app.db", "app.db"),
        ("sqlite://app.db", "app.db"),
        ("sqlite+pysqlite:////var/app.db", "/var/app.db"),
        ("sqlite:///app.db?prefix=shop_", "sqlite:///app.db?prefix=shop_"),
        ("'postgres://me:hunter2@db:6432/app'", "postgresql://me@db:6432/app"),
        (
            "PostgreSQL+psycopg://me:#hunter2$HOME@[::1],b/c",
            "postgresql://me@[::1],b/c",
        ),
        ("postgresql+asyncpg://me:hunter2@db/app", "postgresql://me@db/app"),
        ("postgresql://db?password=hunter2&schema=s", "postgresql://db?schema=s"),
        ("postgresql://db?sslpassword=hunter2&%70assword=hunter2", "postgresql://db"),
        ("$DATABASE_URL", "postgresql://me@db/app"),
    ],
)
def test_accepted(typed, shown, monkeypatch):
    monkeypatch.setenv("HOME", "/home/me")
    monkeypatch.setenv("DATABASE_URL", "postgres://me:hunter2@db/app")
    settings = load_settings(environ={"CLUSTERKIT_STORE": str(typed)}, name="a")
    assert str(parse_location(typed)) == str(settings.options["store"]) == shown
    assert "hunter2" not in f"{list(settings)}{settings.options}"


@pytest.mark.parametrize(
    "typed",
    [
        *(
            "",
            " ",
            "a\0",
            ":memory:",
            "sqlite://",
            "$NOT_SET_AT_ALL",
            5,
            True,
            "a\ud800",
        ),
        "app.db?prefix=shop_",
        "mysql://me:hunter2@db/app",
        "jdbc:postgresql://db/app?password=hunter2",
        "postgresql//me:hunter2@db/app",
        "me:hunter2@db/app",
        "host=db password=hunter2",
        Path("postgresql://me:hunter2@db/app"),
        b"postgresql://me:hunter2@db/app",
        "'postgresql://me:hunter2@db/app",
        "postgresql://me:hunter2/app",
        "postgresql://me:hunter2@[::1/app",
        "postgresql://me:%ffhunter2@db/app",
        "postgresql://db/app&password=hunter2",
        "postgresql://db/app?port=1?password=hunter2",
        "postgresql://db/app?password=a&hunter2=b",
        "postgresql://db/app?prefix=a;b",
        "sqlite://me:hunter2@/app.db",
    ],
    ids=ascii,
)
def test_refused_without_the_password(typed):
    with pytest.raises(ConfigError) as caught:
        real_engine(parse_location(typed), 1)
    assert "hunter2" not in "".join(traceback.format_exception(caught.value))


@given(*[st.text("@/?&=:%#[], 1a", max_size=3)] * 2)
def test_no_part_of_an_unescaped_password_is_taken_for_something_else(before, after):
    from psycopg.conninfo import conninfo_to_dict

    password = f"{before}hunter2{after}"
    for url in (f"postgres://me:{password}@db/a", f"postgres://db?password={password}"):
        try:
            location = parse_location(url)
            real_engine(location, 1)
            shown = f"{location!r} {conninfo_to_dict(location.target, password='')}"
        except ConfigError as error:
            shown = str(error)
        assert "hunter2" not in shown


def test_a_relative_path_in_a_file_starts_at_its_folder(tmp_path):
    for typed in ("app.db", "sqlite:///app.db"):
        (tmp_path / "node.toml").write_text(f'name = "a"\nstore = "{typed}"')
        settings = load_settings(tmp_path / "node.toml", {})
        assert str(settings["store"]) == str(tmp_path / "app.db")


UNLIKELY = {
    "nothing has expanded": [
        *("$(DATABASE_URL)", "${DB:-hunter2}", "${{ secrets.DB }}", "$env:DB", "`cat url`"),
        *("{{ .Values.db }}", "{% db %}", "{db_url}", "{}", "#{Db}", "<%= db %>", "((db))"),
        *("%DATABASE_URL%", "%(db)s", "%s", "!DB!", "@DB@", "__DB__", "<no value>"),
        *("./$(POD).db", "data/$(POD)/app.db", '"$(DATABASE_URL)"', "env:DB"),
    ],
    "without postgresql://": [
        *("localhost:5432", "db:5432/app", "[::1]:5432", "a:1,b:2", ":5432", "localhost"),
        *("10.0.0.5", "db.example.org/app", "app@db", "db:5432:app:me:hunter2"),
    ],
    "name of a database system": ["postgres", " PostgreSQL\n", "sqlite", "redis"],
    "missing value": ["None", "null", "undefined", "false"],
    "in memory": ["memory", ":memory"],
    "name of a variable": ["DATABASE_URL", "PG_DSN"],
    "keywords": ["port=5432", "Server=db;Database=app", "Data Source=a.db", "store=a.db"],
    "scheme": ["mysql:/db/app", "jdbc:sqlite:app.db", "vault:secret/db", "duckdb:/a.db"],
    "encoded": ["postgres%3A%2F%2Fme%3Ahunter2%40db", "cG9zdGdyZXM6Ly9kYg=="],
    "quote": ['"app.db', "app.db'", '\\"app.db\\"', "“app.db"],
    "object": ["**********", "SecretStr('**********')", "b'app.db'", "('app.db',)"],
    "line break": ["app.db\nPORT=1", "app.db\\n"],
    "comment": ["app.db # the store", "app.db #store"],
    "comma": ["app.db,"],
    "parameters": ["app.db?mode=rwc"],
    "Windows": ["C:\\data\\app.db"],
}  # fmt: skip
NEVER = {
    "JDBC": ["jdbc:postgresql://db/app?user=me&password=hunter2"],
    "keywords": ["host=db password=hunter2", "dbname=app"],
    "lacks ://": ["postgresql:/me:hunter2@db/app", "postgres//db", "sqlite:app.db"],
    "without postgresql://": ["me:hunter2@db/app", "postgres:5432"],
    "a name and =": ["export DATABASE_URL=postgres://me:hunter2@db"],
    "quote": ['"postgres://me:hunter2@db'],
    "mysql://": ["mysql+pymysql://me:hunter2@db/app"],
    "nothing has expanded": ["sqlite:///$(POD).db"],
}


def cases(table):
    return [(typed, cause) for cause, forms in table.items() for typed in forms]


@pytest.fixture
def empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.parametrize(("typed", "cause"), cases(UNLIKELY) + cases(NEVER), ids=ascii)
def test_a_mistake_is_refused_with_its_cause(typed, cause, empty_folder):
    (empty_folder / "node.toml").write_text(f"store = {json.dumps(typed)}")
    for load in (
        lambda: load_settings(environ={}, store=typed),
        lambda: load_settings(environ={"CLUSTERKIT_STORE": typed}),
        lambda: load_settings("node.toml", {}),
    ):
        with pytest.raises(ConfigError, match=cause) as caught:
            load()
        assert "hunter2" not in "".join(traceback.format_exception(caught.value))


def test_an_unlikely_name_is_taken_if_the_file_exists(tmp_path):
    for n, (typed, _) in enumerate(cases(UNLIKELY)):
        file = tmp_path / str(n) / typed
        file.parent.mkdir(parents=True)
        file.touch()
        assert Path(parse_location(typed, tmp_path / str(n)).target).name in file.name


def test_a_folder_of_that_name_or_a_file_elsewhere_does_not_count(empty_folder):
    Path("conf/postgres").mkdir(parents=True)
    Path("conf/node.toml").write_text('store = "postgres"')
    Path("postgres").touch()
    with pytest.raises(ConfigError, match=r"node\.toml.*name of a database system"):
        load_settings("conf/node.toml", {})


@pytest.mark.parametrize(
    "typed",
    [
        *("db", "store", "APP.DB", "postgres.db", "my app (1).db", "bob's.db", "größe.db"),
        *("a[1].db", "100%.db", "%C3%A9%20.db", "shop:eu.db", "2026-01-01T10:30.db"),
        *("me@home.db", "example.org.db", "10.0.0.5.sqlite", "shard=1.db", "no #1.db"),
        *("./postgres", "sqlite:///postgres", "data/postgres", "/var/lib/app/store"),
        *("{old}/app.db", "db:1/app.db"),
    ],
)  # fmt: skip
def test_ordinary_names_are_files(typed, empty_folder):
    for name in ("{old}", "db:1"):
        Path(name).mkdir()
    path = Path(typed.removeprefix("sqlite:///"))
    assert parse_location(typed).target == str(path)


async def test_a_node_creates_no_file_by_mistake(empty_folder):
    with pytest.raises(ConfigError, match="name of a database system"):
        async with create_cluster("a", port=0, cookie="test", store="postgres"):
            pass
    assert not list(empty_folder.iterdir())


@pytest.mark.parametrize("words", ["run a --port 0 --store", "store check"])
def test_the_command_line_names_the_cause(words, empty_folder):
    command = [
        sys.executable,
        "-m",
        "clusterkit",
        *words.split(),
        "db:1:app:me:hunter2",
    ]
    run = subprocess.run(
        command, capture_output=True, text=True, check=False, timeout=60
    )
    assert run.returncode == 2
    assert "without postgresql://" in run.stderr
    assert "hunter2" not in run.stdout + run.stderr
