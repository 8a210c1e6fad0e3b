"""The records in Django's admin, in a real browser and with Django's client."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from uuid import uuid4

import httpx
import pytest

from tests.fronts.django_app.admins import (
    LIST,
    add_record,
    admin_page,
    admin_project,
    clear,
    client_of,
    history,
    listed,
    search,
)
from tests.fronts.django_app.projects import finished, outcome, status, until

MARKUP = "<img src=x onerror=\"document.title='run'\"><b>no route</b>"


@pytest.fixture(scope="module")
def project(shared_url, tmp_path_factory):
    with admin_project(tmp_path_factory.mktemp("admin"), shared_url) as shop:
        yield shop


@pytest.fixture
def shop(project):
    """The project, without the records and the history of earlier tests."""
    clear(project)
    return project


def test_an_operator_reads_an_error_and_retries_its_task_in_a_browser(shop, tmp_path):
    from playwright.sync_api import expect

    result = finished(shop.jobs.flaky.enqueue(1, MARKUP))
    with admin_page(shop) as page:
        assert search(page, result.id[:8]) == [result.id]
        expect(page.locator("td.field-last_error")).to_have_text(f"OSError: {MARKUP}")
        page.get_by_role("link", name="shop.jobs.flaky").click()
        expect(page.locator(".field-traceback pre")).to_contain_text(MARKUP)
        expect(page.locator(".field-traceback pre")).to_be_in_viewport()
        expect(page.locator(".field-enqueued_at")).to_contain_text(re.compile(r"\d{4}"))
        expect(page.locator("#content b, #content img[src=x]")).to_have_count(0)
        expect(page.locator("textarea, [name=_save]")).to_have_count(0)
        page.screenshot(path=tmp_path / "record.png", full_page=True)
        page.go_back()
        page.check("[name=_selected_action]")
        page.select_option("[name=action]", label="Retry the selected tasks")
        page.click("button[name=index]")
        expect(page.locator(".messagelist")).to_contain_text("Tasks queued again: 1.")
        page.locator("#result_list").get_by_text("shop.jobs.flaky").click()
        page.get_by_role("link", name="History").click()
        entry = re.compile(r"\d{4}.*\s+ann\s+Retried")
        expect(page.locator("#change-history tbody tr")).to_have_text(entry)
        page.screenshot(path=tmp_path / "history.png")
    assert outcome(result) == ("SUCCESSFUL", 2, ["OSError"])


def test_an_operator_sees_why_a_task_cannot_begin_in_a_browser(shop, tmp_path):
    from playwright.sync_api import expect

    path = "shop.fulfilment.notifications.tasks.send_the_confirmation_of_a_delivery"
    key = add_record(shop, path=path, status="READY", queue_name="default", due=0)
    add_record(shop, error=f"OSError: {'x' * 300}", problem="OSError: x")
    shop.jobs.echo.enqueue()
    until(shop.records.filter(id=key, problem__isnull=False).exists)
    with admin_page(shop) as page:
        reason = page.locator(
            "td.field-last_error", has_text="this release has no task"
        )
        expect(reason).to_be_in_viewport(ratio=1)
        page.screenshot(path=tmp_path / "list.png")
        assert reason.bounding_box()["width"] > 150
        with page.expect_navigation():
            page.get_by_role("link", name="Could not begin").click()
        assert listed(page.content()) == search(page, "InvalidTask") == [key]
        page.get_by_role("link", name=path).click()
        expect(page.locator(".field-problem")).to_contain_text(f"has no task {path}")
        page.screenshot(path=tmp_path / "problem.png", full_page=True)


def test_an_operator_finds_tasks_by_their_arguments_in_a_browser(shop, tmp_path):
    from playwright.sync_api import expect

    scan = add_record(shop, r"C:\scans\a.pdf", 'a 5" disk')
    order = add_record(shop, 158, "Müller  🎉", kwargs=json.dumps({"für": MARKUP}))
    add_record(shop, 1158, error='  File "jobs.py", line 158, in mail\nOSError: no')
    with admin_page(shop) as page:
        assert search(page, r"C:\scans\a.pdf") == search(page, '5" disk') == [scan]
        assert search(page, "158") == [order]
        page.screenshot(path=tmp_path / "search.png")
        page.get_by_role("link", name="shop.jobs.echo").click()
        assert page.inner_text(".field-arguments pre") == '[158, "Müller  🎉"]'
        expect(page.locator(".field-keyword_arguments")).to_contain_text('"für": "<img')
        page.screenshot(path=tmp_path / "arguments.png", full_page=True)


def test_the_search_takes_any_text_as_text(shop):
    texts = ("50%", "a_b", "O'Brien", '5"', "\\\\server\\new", "<b>&amp;", "Müller")
    texts += ("东京", "🎉", "(.*", "%s", "'; --", "²")
    keys = {text: add_record(shop, f"<{text}>") for text in texts}
    nul = add_record(shop, "nul\0")
    add_record(shop, "500", "axb", "Muller", "server\new")
    ann = client_of(shop, "ann")
    for text, key in keys.items():
        assert listed(ann.get(LIST, {"q": text}).text) == [key], text
    assert listed(ann.get(LIST, {"q": r"nul\u0000"}).text) == [nul]
    assert "Null characters are not allowed" in ann.get(LIST, {"q": "\0"}).text


def test_the_search_covers_each_column_and_json_from_a_page(shop):
    key = add_record(
        shop,
        r"D:\my scans",
        id="abcdef12-3456-4000-8000-000000000000",
        path="shop.jobs.grüßen",
        kwargs=json.dumps({"to": "Zoë"}),
        error='OSError: HTTP 503 from "the supplier"',
    )
    add_record(shop, "scans", "my", "supplier")
    ann = client_of(shop, "ann")
    for words in (
        *(key, key.upper(), key[:6], key[:11], key.replace("-", "")),
        *("grüßen", "zoë jobs", '{"to": "Zoë"}'),
        *('"my scans"', r'["D:\\my scans"]', 'HTTP 503 from "the supplier"'),
    ):
        assert listed(ann.get(LIST, {"q": words}).text) == [key], words
    assert not listed(ann.get(LIST, {"q": "grüßen nothing"}).text)


def test_a_number_matches_only_as_a_whole_unless_it_is_in_quotes(shop):
    whole = 158, "158", "order-158", "a/158.pdf", "№158", "a\n158", {"id": [7, 158]}
    keys = {add_record(shop, it) for it in whole}
    keys.add(add_record(shop, error="OSError: no order 158."))
    parts = {add_record(shop, it) for it in (1158, 1580, 0.158, 158.5, "a158f")}
    parts.add(add_record(shop, error='  File "jobs.py", line 158, in mail'))
    add_record(shop, id="15800000-0000-4000-8000-000000000000")
    ann = client_of(shop, "ann")
    assert set(listed(ann.get(LIST, {"q": "158"}).text)) == keys
    assert set(listed(ann.get(LIST, {"q": "echo 158"}).text)) == keys
    assert set(listed(ann.get(LIST, {"q": '"158"'}).text)) == keys | parts


def test_the_list_filters_by_the_kind_of_problem(shop):
    keys = {
        "begin": add_record(shop, problem="InvalidTask: no task", misses=1),
        "host": add_record(shop, problem="HostDied: one has ended", misses=2),
        "attempt": add_record(shop, problem="OSError: no route"),
    }
    add_record(shop, status="SUCCESSFUL", misses=1)
    ann = client_of(shop, "ann")
    for kind, key in keys.items():
        assert listed(ann.get(LIST, {"problem": kind}).text) == [key]
    page = ann.get(LIST, {"problem": "any", "_facets": "True"}).text
    assert set(listed(page)) == set(keys.values())
    assert "Host died (1)" in page


def test_a_claim_stays_hidden_and_a_return_value_is_not_searched(shop):
    fields = {"claim": "hidden-claim", "return_value": json.dumps("tökén")}
    key, ann = add_record(shop, **fields), client_of(shop, "ann")
    page = ann.get(f"{LIST}{key}/change/").text
    assert "tökén" in page
    assert "hidden-claim" not in page + ann.get(LIST).text
    for words in "hidden-claim", "tökén":
        assert not listed(ann.get(LIST, {"q": words}).text)


def test_a_record_shows_its_earlier_errors_after_the_latest(shop):
    errors = [{"exception_class_path": "E", "traceback": f"E: nº{n}"} for n in "123"]
    key = add_record(shop, errors=json.dumps(errors))
    page = client_of(shop, "ann").get(f"{LIST}{key}/change/").text
    assert re.findall(r"E: nº(\d)", page) == ["3", "1", "2"]


def test_the_history_names_only_the_tasks_that_were_retried(shop):
    keys = [add_record(shop, status=it) for it in ("FAILED", "READY", "SUCCESSFUL")]
    keys.append(add_record(shop, status="RUNNING"))
    add_record(shop)
    form = {"action": "retry", "_selected_action": keys, "index": 0}
    assert (
        "queued again: 2." in client_of(shop, "ann").post(LIST, form, follow=True).text
    )
    assert sorted(history(shop)) == sorted(keys[:2])


def test_simultaneous_retries_queue_and_note_each_task_once(shop):
    shop.module("shop.support").add_finished(520, None)  # more than one batch
    shop.records.update(status="FAILED", enqueued_at=datetime.now(UTC))
    address = shop.module("shop.support").serve_http()
    token = "t" * 32
    form = {"action": "retry", "select_across": 1, "_selected_action": str(uuid4())}
    form |= {"index": 0, "csrfmiddlewaretoken": token}
    sessions = [client_of(shop, "ann").cookies["sessionid"].value for _ in range(3)]

    def retry(session):
        cookies = {"sessionid": session, "csrftoken": token}
        with httpx.Client(cookies=cookies, timeout=90, trust_env=False) as client:
            url = f"{address}{LIST}?status=FAILED"
            page = client.post(url, data=form, follow_redirects=True).text
        return sum(map(int, re.findall(r"queued again: (\d+)", page)))

    with ThreadPoolExecutor() as threads:
        assert sum(threads.map(retry, sessions)) == 520
    assert shop.records.filter(status="READY", due__isnull=False).count() == 520
    assert len(history(shop)) == len(set(history(shop))) == 520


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
        assert b"nul \\x00 and half \\ud800" in ann.get(page).content


@pytest.mark.parametrize("text", ["not found\nFor more information", "\nnot found"])
def test_the_list_names_an_error_whose_message_has_several_lines(shop, text):
    result = finished(shop.jobs.flaky.enqueue(1, text))
    page = client_of(shop, "ann").get(LIST, {"q": result.id}).content
    assert b">OSError: not found<" in page
