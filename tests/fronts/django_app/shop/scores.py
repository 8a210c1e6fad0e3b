"""A project's own tests of code that calls `in_process`, for either runner."""
# ruff: noqa: PT009, PT027, TID251

import asyncio
import atexit
import sys
import threading

import trio
from django.conf import settings
from django.core import mail
from django.db import transaction
from django.test import SimpleTestCase, TestCase, TransactionTestCase, override_settings

import clusterkit
from clusterkit import aio, blocking, call
from shop.models import Order

HANGS, EXITS = threading.Event(), threading.Event()


def rebuild():
    """Replace all orders by one; return how many there were."""
    count, _ = Order.objects.all().delete()
    Order.objects.create()
    return count


def send():
    mail.send_mail(settings.SUBJECT, "text", "shop@example.com", ["ann@example.com"])


def hang_until_exit():
    try:
        with transaction.atomic():
            Order.objects.create()
            atexit.register(threading.current_thread().join)
            atexit.register(EXITS.set)
            HANGS.set()
            EXITS.wait()
    finally:
        rebuild()  # by now, Django's settings name the real database again


class OnTrio(clusterkit.GenServer):
    @call
    async def rebuild(self) -> int:
        return await clusterkit.in_process(rebuild)


class OnAsyncio(aio.GenServer):
    @call
    async def rebuild(self) -> int:
        return await aio.in_process(rebuild)


FRONTS = (
    blocking.in_process,
    lambda *call: asyncio.run(aio.in_process(*call)),
    lambda *call: trio.run(clusterkit.in_process, *call),
)


class WithoutDatabase(SimpleTestCase):
    @override_settings(SUBJECT="overridden")
    def test_settings_and_mail(self):
        for in_process in FRONTS:
            in_process(send)
        self.assertEqual([one.subject for one in mail.outbox], ["overridden"] * 3)

    def test_copies(self):
        for in_process in FRONTS:
            in_process(list.append, mine := [], 1)
            self.assertEqual(mine, [])

    def test_errors(self):
        for in_process in FRONTS:
            self.assertRaises(ValueError, in_process, int, "one")
            self.assertRaises(ChildProcessError, in_process, sys.exit)

    def test_queries_are_refused(self):
        for in_process in FRONTS:
            with self.assertRaisesRegex(Exception, "not allowed"):
                in_process(rebuild)


class InTransaction(TestCase):
    def test_a_thread_shares_the_transaction(self):
        Order.objects.bulk_create([Order(), Order()])
        self.assertEqual(blocking.in_process(rebuild), 2)
        self.assertEqual(Order.objects.count(), 1)

    @override_settings(SUBJECT="overridden")
    async def test_a_coroutine(self):
        await aio.in_process(send)
        self.assertEqual(mail.outbox[0].subject, "overridden")


class WithCommits(TransactionTestCase):
    def test_each_front(self):
        self.assertEqual([in_process(rebuild) for in_process in FRONTS], [0, 1, 1])

    async def test_a_coroutine(self):
        await Order.objects.abulk_create([Order(), Order()])
        self.assertEqual(await aio.in_process(rebuild), 2)
        self.assertEqual(await Order.objects.acount(), 1)

    def test_handlers(self):
        actors = {"trio": OnTrio, "asyncio": OnAsyncio}
        Order.objects.create()
        with blocking.create_cluster("a", port=0, cookie="a", actors=actors) as node:
            for name, cls in actors.items():
                self.assertEqual(node.ref(cls, name).within(60).call(cls.rebuild), 1)

    async def test_a_cancelled_function_loses_the_database(self):
        hanging = asyncio.create_task(aio.in_process(hang_until_exit))
        self.assertTrue(await asyncio.to_thread(HANGS.wait, 60))
        hanging.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await hanging
