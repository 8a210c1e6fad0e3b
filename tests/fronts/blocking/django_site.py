"""A Django project in one file, for WSGI, ASGI and `runserver`."""

import os

from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.management import execute_from_command_line
from django.core.wsgi import get_wsgi_application
from django.http import JsonResponse
from django.urls import path

from clusterkit import aio, blocking

HUB = os.environ["HUB"]
COUNTER = f"counter@{HUB}"

settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["127.0.0.1"], SECRET_KEY="x")
client = blocking.process_client("web-{pid}", nodes=[HUB])
member = blocking.process_node("member-{pid}", port=0, rfactor=1, seeds=[HUB])


def add(request, n):
    return JsonResponse(
        {"total": client.call(COUNTER, "add", n), "process": client.name}
    )


async def add_in_the_loop(request, n):
    node = request.scope["state"]["node"]
    return JsonResponse({"total": await node.call(COUNTER, "add", n)})


def add_in_a_thread(request, n):
    node = request.scope["state"]["node"].blocking
    return JsonResponse({"total": node.call(COUNTER, "add", n)})


def join(request):
    return JsonResponse({"process": member.name})


urlpatterns = [
    path("join", join),
    path("add/<int:n>", add),
    path("loop/<int:n>", add_in_the_loop),
    path("thread/<int:n>", add_in_a_thread),
]
wsgi = get_wsgi_application()
asgi = aio.with_node(
    get_asgi_application(), "web-{pid}", port=0, rfactor=1, seeds=[HUB]
)

if __name__ == "__main__":
    execute_from_command_line()
