"""Sets Django up in pytest's process for one file of tests, and undoes that afterwards."""

from importlib import import_module

import pytest
from django.apps import apps
from django.conf import settings
from django.utils.functional import empty

from tests.fronts.django_app.projects import tasks_with


@pytest.fixture(scope="module", autouse=True)
def _django():
    settings.configure(TASKS=tasks_with(["default", "mail"]))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(apps, "app_configs", {})
        for flag in "apps_ready", "models_ready", "ready", "loading":
            patch.setattr(apps, flag, False)
        apps.populate(["clusterkit.django"])
        import_module("tests.fronts.django_app.virtual.workers")
        yield
    settings._wrapped = empty
