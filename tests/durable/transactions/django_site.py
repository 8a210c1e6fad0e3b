"""A site of Django on a real database, in the test's own process."""

from __future__ import annotations

from unittest import mock

from django import conf
from django.apps import apps
from django.apps.registry import Apps
from django.db import (
    ConnectionHandler,
    Error,
    connections,
    models,
)
from psycopg.conninfo import conninfo_to_dict

NODE = {"name": "one", "host": "127.0.0.1", "port": 0, "cookie": "monster"}


class Site:
    """Django with the aliases `default` and `other`, and a table in its user's schema."""

    def __init__(self, server, stack, **options):
        self.server, self.user = server, server.fresh_name()
        server.execute(
            f"create user {self.user} superuser; create schema {self.user}; alter user {self.user} set search_path "
            f"= {self.user}, public; create table {self.user}.sale (id serial)"
        )
        given = conninfo_to_dict(server.url(user=self.user))
        database = {name.upper(): value for name, value in given.items()}
        database |= {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}
        handler = ConnectionHandler(
            dict.fromkeys(("default", "other"), database | options)
        )
        settings = conf.UserSettingsHolder(conf.global_settings)
        stack.enter_context(mock.patch.dict(vars(conf.settings), _wrapped=settings))
        stack.enter_context(mock.patch.multiple(apps, ready=True, apps_ready=True))
        stack.enter_context(
            mock.patch.dict(vars(connections), vars(handler), clear=True)
        )
        for db in connections.all():
            if db.vendor == "postgresql":
                stack.callback(db.close_pool)
            stack.callback(db.close)

        class Sale(models.Model):
            id = models.AutoField(primary_key=True)

            class Meta:
                apps, app_label, db_table = Apps(), "shop", "sale"

        self.sales = Sale.objects
        self._backends = f"from pg_stat_activity where usename = '{self.user}'"

    @property
    def sold(self):
        return self.server.execute(f"select count(*) from {self.user}.sale")[0][0]

    def cut(self):
        self.server.execute(f"select pg_terminate_backend(pid, 60000) {self._backends}")

    def wait_until_closed(self):
        self.server.wait_for(f"select 1 where not exists (select {self._backends})")

    def works(self):
        try:
            return self.sales.count() == 0
        except Error:
            return False
