"""Django's language, time zone and caches in the code of a node.

These tests cover `frameworks/asgiref_locals.py` and `frameworks/django_caches.py`, which use private
parts of asgiref and Django.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - Django runs on it
import sys
from contextlib import contextmanager
from types import SimpleNamespace
from unittest import mock

import pytest
from django import conf
from django.apps import apps
from django.core.cache import CacheHandler
from django.core.cache.backends.redis import RedisCache
from django.db import ConnectionHandler, connection
from django.utils import timezone, translation

from clusterkit import Entity, GenServer, Middleware, aio, blocking, call, cast, stream
from tests.durable.transactions.django_site import NODE

SITE, CUSTOMER = ["en-us", "America/Chicago"], ["de", "Europe/Berlin"]


@pytest.fixture
def _settings():
    settings = conf.UserSettingsHolder(conf.global_settings)
    with (
        mock.patch.dict(vars(conf.settings), _wrapped=settings),
        mock.patch.multiple(apps, ready=True, apps_ready=True),
    ):
        yield


@contextmanager
def as_customer():
    with (
        translation.override(CUSTOMER[0], deactivate=True),
        timezone.override(CUSTOMER[1]),
    ):
        yield


def locale(*_):
    return [translation.get_language(), timezone.get_current_timezone_name()]


class Watcher(Middleware):
    def __init__(self):
        self.seen = []

    def outgoing(self, message):
        self.seen.append(locale())
        yield
        self.seen.append(locale())


class Mailer(GenServer):
    @call
    async def ask(self):
        return locale()

    @cast
    async def tell(self): ...

    @stream
    async def items(self):
        yield locale()

    @call
    async def relay(self):
        await self.ref.cast(Mailer.tell)
        return locale()


class AioMailer(aio.GenServer):
    @cast
    async def tell(self): ...

    @call
    async def relay(self):
        await self.ref.cast(AioMailer.tell)
        return locale()

    @call
    async def write(self):
        return await aio.ExactlyOnce(connection)("a", locale)


class Diary(Entity, kind="diary"):
    @call
    async def ask(self):
        return locale()


@pytest.mark.parametrize("engine", ["postgresql", "sqlite3"])
def test_exactly_once_has_its_callers_language_and_zone(make_site, sqlite_url, engine):
    lite = {"ENGINE": "django.db.backends.sqlite3", "NAME": sqlite_url}
    make_site(**(lite if engine == "sqlite3" else {}))

    async def main():
        once = aio.ExactlyOnce(connection)
        with as_customer():
            assert await once("a", locale) == CUSTOMER
        assert await once("b", locale) == SITE

    asyncio.run(main())


def test_exactly_once_lacks_the_language_of_the_view_that_started_its_actor(make_site):
    make_site()
    with blocking.create_cluster(**NODE) as node:
        with as_customer():
            mailer = node.start("mailer", AioMailer)
        assert mailer.call(AioMailer.write) == mailer.call(AioMailer.relay)


@pytest.mark.usefixtures("_settings")
def test_middleware_has_the_senders_language_and_zone_and_no_handler_has():
    watcher = Watcher()
    with blocking.create_cluster(
        **NODE, entities=[Diary], middleware=[watcher]
    ) as node:
        mailer = node.start("mailer", Mailer)
        with as_customer():
            assert mailer.call(Mailer.ask) == SITE
            mailer.cast(Mailer.tell)
            assert node.entity(Diary, "new").call(Diary.ask) == SITE
            (answer,) = node.multi_call(None, "mailer", Mailer.ask)
            assert answer.value == SITE
            with mailer.stream(Mailer.items) as items:
                assert [*items] == [SITE]
        assert watcher.seen == [CUSTOMER] * 10
        mailer.call(Mailer.ask)
        assert watcher.seen[10:] == [SITE] * 2


@pytest.mark.usefixtures("_settings")
@pytest.mark.parametrize("run_in", ["thread", "loop"])
def test_middleware_has_the_language_and_zone_of_an_async_sender(run_in):
    async def main():
        cluster = aio.create_cluster(**NODE, middleware=[watcher], run_in=run_in)
        async with cluster as node:
            mailer = await node.start("mailer", Mailer)
            with as_customer():
                assert await mailer.call(Mailer.ask) == SITE

    watcher = Watcher()
    asyncio.run(main())
    assert watcher.seen == [CUSTOMER] * 2


@pytest.mark.usefixtures("_settings")
@pytest.mark.parametrize("cls", [Mailer, AioMailer])
def test_a_message_does_not_bring_up_the_language_that_started_an_actor(cls):
    watcher = Watcher()
    with blocking.create_cluster(**NODE, middleware=[watcher]) as node:
        with as_customer():
            mailer = node.start("mailer", cls)
        own = mailer.call(cls.relay)
        assert mailer.call(cls.relay) == own
    # Before 3.12, asgiref lets an actor keep the values with which it was started.
    assert own == SITE or not hasattr(sys.modules["asgiref.local"], "_Storage")
    assert watcher.seen == [SITE, own, own, SITE] * 2


@pytest.mark.usefixtures("_settings")
@pytest.mark.parametrize("base", [GenServer, aio.GenServer])
@pytest.mark.parametrize("how", ["plain", "waiting"])
def test_an_actor_keeps_its_caches_and_connections_but_no_language(base, how):
    class Shop(base):
        @call
        def plain(self):
            used.append((caches["default"], databases["default"], locale()))
            translation.activate(CUSTOMER[0])
            timezone.activate(CUSTOMER[1])

        @call
        async def waiting(self):
            self.plain()

    async def main():
        async with aio.create_cluster(**NODE, run_in="loop") as node:
            shop = await node.start("shop", Shop)
            for _ in range(3):
                await shop.call(getattr(Shop, how))

    used, caches = [], CacheHandler(conf.global_settings.CACHES)
    databases = ConnectionHandler({"default": {"ENGINE": "django.db.backends.sqlite3"}})
    asyncio.run(main())
    assert used == [(*used[0][:2], SITE)] * 3


class TenantCache(RedisCache):
    """It may log in for each instance."""


@pytest.mark.usefixtures("_settings")
@pytest.mark.parametrize(("cls", "wanted"), [(RedisCache, 1), (TenantCache, 3)])
def test_entities_share_the_pool_of_a_redis_cache_but_not_its_prefix(cls, wanted):
    class Tenant(Entity, kind="tenant"):
        @call
        async def read(self, prefix=None):
            caches["default"].key_prefix = prefix or caches["default"].key_prefix
            caches["default"].get("rate")

    pools, keys = [], []
    redis = SimpleNamespace(
        ConnectionPool=SimpleNamespace(from_url=lambda url, **_: pools.append(url)),
        Redis=lambda **_: SimpleNamespace(get=keys.append),
        connection=SimpleNamespace(DefaultParser=None),
    )
    backend = f"{cls.__module__}.{cls.__name__}"
    caches = CacheHandler({"default": {"BACKEND": backend, "LOCATION": "redis://a"}})
    with pytest.MonkeyPatch.context() as patches:
        patches.setitem(sys.modules, "redis", redis)
        with blocking.create_cluster(**NODE, entities=[Tenant]) as node:
            for key in "abc":
                node.entity(Tenant, key).call(Tenant.read, key)
            node.entity(Tenant, "a").call(Tenant.read)
            assert keys == [f"{key}:1:rate" for key in "abca"]
            assert len(pools) == wanted
            caches["default"].get("rate")  # the program's own code keeps its own client
            assert len(pools) == wanted + 1
            caches.settings["default"]["LOCATION"] = "redis://b"
            node.entity(Tenant, "d").call(Tenant.read)
            assert pools[-1] == "redis://b"
