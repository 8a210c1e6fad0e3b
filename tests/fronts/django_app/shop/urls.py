from django.apps import apps
from django.http import HttpResponse
from django.urls import path

from shop import jobs
from shop.models import Order


def buy(request):
    result = jobs.receipt.enqueue(Order.objects.create().id)
    if "fail" in request.GET:
        raise ValueError("the card was declined")
    return HttpResponse(result.id)


urlpatterns = [path("buy", buy)]
if apps.is_installed("django.contrib.admin"):
    from django.contrib import admin

    urlpatterns.append(path("admin/", admin.site.urls))
