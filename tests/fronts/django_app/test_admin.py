"""The records in Django's admin, in a real browser and with Django's client."""

import pytest

from tests.fronts.django_app.projects import Project, finished, outcome, status
from tests.programs import missing

LIST = "/admin/clusterkit/taskrecord/"
MARKUP = "<img src=x onerror=\"document.title='run'\"><b>no route</b>"
CONTRIB = ("admin", "auth", "contenttypes", "sessions", "messages", "staticfiles")
SETTINGS = {
    "INSTALLED_APPS": [
        *("clusterkit.django", "shop"),
        *(f"django.contrib.{name}" for name in CONTRIB),
    ],
    "MIDDLEWARE": [
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
    ],
    "TEMPLATES": [
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "APP_DIRS": True,
            "OPTIONS": {
                "context_processors": [
                    "django.template.context_processors.request",
                    "django.contrib.auth.context_processors.auth",
                    "django.contrib.messages.context_processors.messages",
                ]
            },
        }
    ],
    "PASSWORD_HASHERS": [
        "django.contrib.auth.hashers.MD5PasswordHasher"
    ],  # it is quick
    "ROOT_URLCONF": "shop.urls",
    "ALLOWED_HOSTS": ["127.0.0.1", "testserver"],
    "STATIC_URL": "/static/",
}


@pytest.fixture(scope="module")
def shop(shared_url, tmp_path_factory):
    with Project(tmp_path_factory.mktemp("admin"), shared_url, **SETTINGS) as shop:
        shop.migrate().host()
        auth = shop.module("django.contrib.auth.models")
        auth.User.objects.create_superuser("ann", password="invented")
        viewer = auth.User.objects.create_user("bob", is_staff=True)
        permission = auth.Permission.objects.get(codename="view_taskrecord")
        viewer.user_permissions.add(permission)
        yield shop


def client_of(shop, name):
    client = shop.module("django.test").Client()
    users = shop.module("django.contrib.auth.models").User.objects
    client.force_login(users.get(username=name))
    return client


def test_an_operator_reads_an_error_and_retries_its_task_in_a_browser(shop, tmp_path):
    from playwright.sync_api import expect

    from tests.fronts.web.dashboard.chromium import PROGRAM, chromium

    if PROGRAM is None:
        missing("Chromium", "chromium")
    result = finished(shop.jobs.flaky.enqueue(1, MARKUP))
    address = shop.module("shop.support").serve_http()
    with chromium() as browser:
        page = browser.new_page()
        page.goto(f"{address}{LIST}?q={result.id}")
        page.fill("#id_username", "ann")
        page.fill("#id_password", "invented")
        page.get_by_role("button", name="Log in").click()
        expect(page.locator("td.field-last_error")).to_have_text(f"OSError: {MARKUP}")
        page.screenshot(path=tmp_path / "list.png")
        page.get_by_role("link", name="shop.jobs.flaky").click()
        expect(page.locator(".field-traceback pre")).to_contain_text(MARKUP)
        expect(page.locator("#content b, #content img[src=x]")).to_have_count(0)
        expect(page.locator("textarea, [name=_save]")).to_have_count(0)
        page.screenshot(path=tmp_path / "record.png", full_page=True)
        page.go_back()
        page.check("[name=_selected_action]")
        page.select_option("[name=action]", label="Retry the selected tasks")
        page.click("button[name=index]")
        expect(page.locator(".messagelist")).to_contain_text("Tasks queued again: 1.")
    assert outcome(result) == ("SUCCESSFUL", 2, ["OSError"])


def test_the_permission_to_view_allows_no_retry(shop):
    result, bob = finished(shop.jobs.flaky.enqueue(1)), client_of(shop, "bob")
    page = bob.get(LIST, {"q": result.id}).content
    assert b"shop.jobs.flaky" in page
    assert b"Retry" not in page
    assert bob.get(f"{LIST}{result.id}/change/").status_code == 200
    bob.post(LIST, {"action": "retry", "_selected_action": result.id, "index": 0})
    assert (status(result), result.attempts) == ("FAILED", 1)


def test_not_even_a_superuser_adds_or_edits_a_record(shop):
    result, ann = finished(shop.jobs.echo.enqueue()), client_of(shop, "ann")
    assert ann.get(f"{LIST}add/").status_code == 403
    assert ann.post(f"{LIST}{result.id}/change/", {"path": "x"}).status_code == 403


def test_the_list_shows_no_arguments_but_its_search_finds_them(shop):
    for text in ("Müller", "reset-token-123", "x" * 1_000_000):
        shop.jobs.echo.enqueue(text)
    ann = client_of(shop, "ann")
    page = ann.get(LIST).content
    assert b"reset-token" not in page
    assert len(page) < 100_000
    found = ann.get(LIST, {"q": "Müller"}).content
    assert found.count(b'name="_selected_action"') == 1


def test_the_pages_show_an_error_with_any_characters(shop):
    result = finished(shop.jobs.flaky.enqueue(1, "nul \0 and half \ud800"))
    ann = client_of(shop, "ann")
    for page in (LIST, f"{LIST}{result.id}/change/"):
        assert b"and half \\ud800" in ann.get(page).content


@pytest.mark.parametrize("text", ["not found\nFor more information", "\nnot found"])
def test_the_list_names_an_error_whose_message_has_several_lines(shop, text):
    result = finished(shop.jobs.flaky.enqueue(1, text))
    page = client_of(shop, "ann").get(LIST, {"q": result.id}).content
    assert b">OSError: not found<" in page
