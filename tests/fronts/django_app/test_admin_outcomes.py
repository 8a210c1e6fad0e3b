"""The admin's actions, masks and search say what is true, on SQLite and on PostgreSQL."""

import re
from datetime import UTC, datetime, timedelta
from time import time
from zoneinfo import ZoneInfo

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
)
from tests.fronts.django_app.projects import finished, outcome, until

HOUR = timedelta(hours=1)
ERROR = "cannot connect to postgresql://me:hunter2secret@db/shop"
MASKED = "cannot connect to postgresql://me:**********@db/shop"


@pytest.fixture(scope="module", params=["sqlite", "postgres"])
def project(request, tmp_path_factory):
    url = None
    if request.param == "postgres":
        server = request.getfixturevalue("postgres_server")
        server.start()
        url = server.fresh_url()
    with admin_project(tmp_path_factory.mktemp("admin"), url) as made:
        yield made


@pytest.fixture(autouse=True)
def _cleared(project):
    clear(project)


def due(moment):
    return round(moment.timestamp() * 1e6)


def said(response):
    return re.findall(
        r'<li class="(?:info|success|warning|error)">(.*?)</li>', response.text
    )


def found(client, words):
    return listed(client.get(LIST, {"q": words}).text)


def retry(client, *keys, url=LIST, **more):
    form = {"action": "retry", "_selected_action": keys, "index": 0, **more}
    return said(client.post(url, form, follow=True))


def latest_entry(response):
    return re.search(r'name="latest_entry" value="(\d+)"', response.text)[1]


def test_an_operator_reads_a_waiting_record_and_retries_it_in_a_browser(
    project, tmp_path
):
    from playwright.sync_api import expect

    later = datetime.now(ZoneInfo("Asia/Tokyo")).replace(minute=17) + 2 * HOUR
    wide = f"{'x' * 400} {ERROR} {'and so on ' * 40}"
    waiting = {"status": "READY", "queue_name": "default", "due": due(later)}
    key = add_record(
        project, wide[:400], error=f"OSError: {wide}", problem=wide[:400], **waiting
    )
    with admin_page(project) as page:
        page.get_by_role("link", name="shop.jobs.echo").click()
        expect(page.locator(".field-next_attempt")).to_contain_text(f"{later:%-I:%M}")
        expect(page.locator(".field-traceback")).to_contain_text(MASKED)
        page.screenshot(path=tmp_path / "record.png", full_page=True)
        for width in 1280, 400:
            page.set_viewport_size({"width": width, "height": 800})
            assert not page.locator(".form-row, .readonly, pre").evaluate_all(
                "all => all.filter(it => it.scrollWidth > it.clientWidth).length"
            )
        page.get_by_role("button", name="Retry").dblclick()
        expect(page.locator(".messagelist")).to_contain_text(
            re.compile("(queued again|already retried.*|succeeded): 1"), timeout=60_000
        )
        assert key in page.url
        until(project.records.filter(id=key, status="SUCCESSFUL").exists)
        page.reload()
        expect(page.get_by_role("button", name="Retry")).to_have_count(0)
        expect(page.locator(".field-next_attempt .readonly")).to_have_text("-")
    assert history(project) == [key]


def test_a_retry_ends_each_kind_of_pause_and_moves_no_task_back(project):
    later = datetime.now(UTC) + HOUR
    waiting = {"status": "READY", "due": due(later)}
    pausing = [
        add_record(project, problem="OSError: no route", failures=3, **waiting),
        add_record(project, problem="InvalidTask: no task", misses=9, **waiting),
        add_record(project, problem="HostDied: one has ended", misses=5, **waiting),
    ]
    first = add_record(project, status="READY", due=7, problem="OSError", failures=1)
    planned = add_record(project, run_after=later, **waiting)
    cancelled = add_record(project, run_after=later)
    messages = retry(client_of(project, "ann"), *pausing, first, planned, cancelled)
    assert messages[0] == "Tasks queued again: 5."
    for key in pausing:
        assert 7 < project.records.get(id=key).due <= (time() + 1) * 1e6
    assert project.records.get(id=first).due == 7
    for key in planned, cancelled:
        assert project.records.get(id=key).due == due(later)


def test_a_program_that_retries_all_failures_lets_their_pauses_run_out(project):
    later = due(datetime.now(UTC) + HOUR)
    key = add_record(project, status="READY", due=later, problem="RetryAfter: 3600")
    add_record(project, problem="OSError: no route")
    assert project.records.filter(problem__isnull=False).retry() == 2
    assert project.records.get(id=key).due == later


def test_a_retry_of_a_whole_search_repeats_neither_the_search_nor_a_success(project):
    for status in ["FAILED"] * 3 + ["SUCCESSFUL"] * 4:
        key = add_record(project, status=status, error="OSError: no route")
    form = {"action": "retry", "_selected_action": key, "index": 0, "select_across": 1}
    ann, connection = client_of(project, "ann"), project.module("django.db").connection
    capture = project.module("django.test.utils").CaptureQueriesContext
    patch = project.module("unittest.mock").patch
    with (
        patch("clusterkit.django.operators.record_retry._BATCH", 1),
        capture(connection) as log,
    ):
        ann.post(f"{LIST}?q=route", form)
    queries = [query["sql"] for query in log.captured_queries]
    batches = [sql for sql in queries if '"claim" FROM' in sql]
    assert ["route" in sql for sql in batches] == [False] * 3
    assert said(ann.get(LIST)) == [
        "Tasks queued again: 3.",
        "Tasks not retried because they have succeeded: 4.",
    ]


def test_a_second_click_is_recognized_without_a_replica(project):
    routers = ["shop.support.HistoryReplica"]
    key, ann = add_record(project), client_of(project, "ann")
    form = {"action": "retry", "_selected_action": key, "index": 0, "latest_entry": 0}
    with project.module("django.test").override_settings(DATABASE_ROUTERS=routers):
        for _ in range(2):
            ann.post(LIST, form)
            project.records.update(status="FAILED")
    assert history(project) == [key]


def test_a_retry_says_why_it_leaves_a_task(project):
    later, ann = datetime.now(UTC) + HOUR, client_of(project, "ann")
    refused = {
        "have succeeded": {"status": "SUCCESSFUL"},
        "are running": {"status": "RUNNING"},
        "are due already, and wait for a worker": {"status": "READY", "due": 7},
        "wait for their time in Run after": {
            "status": "READY",
            "due": due(later),
            "run_after": later,
        },
    }
    keys = [add_record(project, **fields) for fields in refused.values()]
    reasons = [f"Tasks not retried because they {reason}: 1." for reason in refused]
    assert sorted(retry(ann, *keys)) == sorted(reasons)
    failed = add_record(project)
    assert retry(ann, failed, keys[0]) == ["Tasks queued again: 1.", reasons[0]]
    [message] = retry(ann, failed, url=f"{LIST}?status=FAILED")
    assert "had already left this list" in message
    assert history(project) == [failed]


@pytest.mark.parametrize("page", ["list", "record"])
def test_a_second_click_does_not_retry_a_task_that_has_failed_again(project, page):
    result, ann = finished(project.jobs.flaky.enqueue(9)), client_of(project, "ann")
    url = LIST if page == "list" else f"{LIST}{result.id}/change/"

    def click(entry):
        if page == "list":
            return retry(ann, result.id, latest_entry=entry)
        return said(ann.post(url, {"_retry": "", "latest_entry": entry}, follow=True))

    entry = latest_entry(ann.get(url))
    assert click(entry) == ["Tasks queued again: 1."]
    assert outcome(result)[:2] == ("FAILED", 2)
    assert click(entry) == ["Tasks already retried since you loaded the page: 1."]
    assert outcome(result)[:2] == ("FAILED", 2)
    assert click(latest_entry(ann.get(url))) == ["Tasks queued again: 1."]
    assert outcome(result)[:2] == ("FAILED", 3)


def test_a_record_opens_however_far_its_next_attempt_is(project):
    key = add_record(project, status="READY", due=2**61)
    assert "year 9999" in client_of(project, "ann").get(f"{LIST}{key}/change/").text


def test_a_viewer_cannot_retry_from_the_page_of_a_record(project):
    url, bob = f"{LIST}{add_record(project)}/change/", client_of(project, "bob")
    assert "_retry" not in bob.get(url).text
    assert bob.post(url, {"_retry": ""}).status_code == 403
    assert project.records.get().status == "FAILED"


def test_no_page_and_no_search_reveals_the_password_in_an_error(project):
    result = finished(project.jobs.flaky.enqueue(2, ERROR))
    project.records.retry()
    assert outcome(result)[:2] == ("FAILED", 2)
    project.records.update(args="[]", problem=None)  # only the errors remain
    ann = client_of(project, "ann")
    for url, errors in (LIST, 1), (f"{LIST}{result.id}/change/", 2):
        page = ann.get(url).text
        assert (page.count(MASKED), page.count("hunter2")) == (errors, 0)
    for words in "hunter2secret", "me:h", "t@db", '"to postgresql://me:hun"', "db hunt":
        assert not found(ann, words), words
    for words in f'"{MASKED}"', "me:***", "@db/SHOP flaky", "builtins.OSError":
        assert found(ann, words) == [result.id], words


def test_the_search_takes_a_name_from_the_commands_and_ignores_the_json_of_errors(
    project,
):
    result, ann = finished(project.jobs.flaky.enqueue(1)), client_of(project, "ann")
    other = add_record(project, error="OSError: no such path or class")
    for name in f"tasks.default/{result.id}", f"tasks.default/{result.id[:8]}":
        assert found(ann, name) == [result.id]
    add_record(project, error="OSError: no route")
    project.records.filter(
        id=result.id
    ).delete()  # its frames name this machine's files
    assert found(ann, "path") == found(ann, "class") == [other]
    assert not found(ann, "exception") + found(ann, "traceback")


def test_a_search_of_any_length_gets_an_answer(project):
    longest = "🎉" * 3000, "7" * 3000, " ".join(map(str, range(300)))
    keys, ann = [add_record(project, it) for it in longest], client_of(project, "ann")
    for key, words in zip(keys, longest, strict=True):
        assert found(ann, words) == [key]
    for words in "x" * 60_000, "7" * 60_000, "a " * 1400, '"a"' * 1000 + "b":
        response = ann.get(LIST, {"q": words, "_facets": "True"})
        assert not listed(response.text)
        assert said(response) == [
            "A search may have at most 3000 characters and 300 words."
        ]


def test_any_problem_includes_a_cancelled_task(project):
    result = project.jobs.echo.using(run_after=datetime.now(UTC) + HOUR).enqueue()
    error = project.module("asyncio").CancelledError()
    project.module("clusterkit.django.attempt").save_cancel(
        project.records.get(), error
    )
    add_record(project, status="SUCCESSFUL")
    page = client_of(project, "ann").get(LIST, {"problem": "any"}).text
    assert listed(page) == [result.id]


def test_an_operator_deletes_1300_records_and_no_later_one_in_a_browser(project):
    from playwright.sync_api import expect

    project.module("shop.support").add_finished(1300, None)
    with admin_page(project) as page:
        page.check("#action-toggle")
        page.get_by_text("Select all 1300").click()
        page.select_option("[name=action]", "delete_selected")
        page.click("button[name=index]")
        expect(page.locator("#content")).to_contain_text(
            "records: 1300", timeout=60_000
        )
        later = add_record(project)
        page.click("#content [type=submit]")
        expect(page.locator(".messagelist")).to_contain_text(
            "deleted 1300", timeout=60_000
        )
        assert listed(page.content()) == [later]
    assert len(history(project)) == 1300


def ask_to_delete_all(project, client, key, most_fields):
    form = {"action": "delete_selected", "_selected_action": key, "select_across": 1}
    override = project.module("django.test").override_settings
    patch = project.module("unittest.mock").patch
    with (
        patch("clusterkit.django.admin._MAX_DELETED", 2),
        override(DATA_UPLOAD_MAX_NUMBER_FIELDS=most_fields),
    ):
        return client.post(LIST, form | {"index": 0})


@pytest.mark.parametrize("most_fields", [6, None])
def test_the_template_of_a_deletion_gets_the_records_if_their_ids_fit(
    project, most_fields
):
    keys, ann = [add_record(project) for _ in range(3)], client_of(project, "ann")
    question = ask_to_delete_all(project, ann, keys[0], most_fields)
    records = question.context_data["queryset"]
    assert (records.count(), records[0].path) == (3, "shop.jobs.echo")
    form = question.text[question.text.index("Are you sure") :]
    assert form.count('type="hidden"') == 6
    assert not said(question)


def test_a_deletion_says_if_it_takes_only_a_part(project):
    keys, ann = [add_record(project) for _ in range(3)], client_of(project, "ann")
    question = ask_to_delete_all(project, ann, keys[0], 5)
    form = {"action": "delete_selected"}
    assert "only the first 2 records" in said(question)[0]
    form |= {"_selected_action": listed(question.text), "post": "yes"}
    assert "deleted 2" in said(ann.post(LIST, form, follow=True))[0]
    assert listed(ann.get(LIST).text) == keys[:1]
