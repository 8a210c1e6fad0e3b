"""`manage.py clusterkit` masks the password in an error, and the record keeps it."""

from tests.fronts.django_app.projects import until
from tests.operation.cli.failing_shop import MASKED, PASSWORD, TEXT

CHECK = f"""
from django.core import checks

@checks.register
def check(**_):
    return [checks.Error({TEXT!r})]
"""


def test_the_errors_of_a_task_and_of_a_check(new_project):
    shop = new_project().migrate()
    host, result = shop.host(), shop.jobs.flaky.enqueue(100, TEXT)
    until(lambda: result.refresh() or len(result.errors))
    assert TEXT in result.errors[0].traceback
    shown = [shop.cli(host, "tasks", "--failed")]

    shop.write("shop/models.py", shop.read("shop/models.py") + CHECK)
    shown.append(shop.manage("clusterkit", "run", "--port", "0", status=2))
    for text in shown:
        assert MASKED in text
        assert PASSWORD not in text
