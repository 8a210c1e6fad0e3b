"""A host, its workers and their import probes find the modules that `manage.py` finds."""

import subprocess
import sys

import pytest

from tests.fronts.django_app.projects import ONE_WORKER, finished

BILLS = """
import decimal
import rates
from shop.jobs import task

# After this, a worker asks a new process what the next module of tasks sets.
decimal.getcontext().prec = rates.TAX

@task
def bill():
    import only_here
    return [rates.TAX, only_here.FEE, decimal.getcontext().prec]
"""


@pytest.mark.parametrize("options", ["", "--workers=2", "--reload"])
def test_the_current_folder_comes_last(new_project, tmp_path, options):
    shop = new_project(queues=ONE_WORKER)
    shop.write("rates.py", "TAX = 19")
    for module in "first", "second":
        shop.write(f"{module}.py", BILLS)
    (tmp_path / "rates.py").write_text("TAX = 7")
    (tmp_path / "only_here.py").write_text("FEE = 2")
    shop.migrate()
    results = [shop.module(name).bill.enqueue() for name in ("first", "second")]
    words = "clusterkit", "run", "one", "--host=127.0.0.1", "--port=0", *options.split()
    command = [sys.executable, shop.folder / "manage.py", *words]
    with subprocess.Popen(command, cwd=tmp_path, env=shop.environment) as host:
        try:
            values = [finished(result).return_value for result in results]
        finally:
            host.terminate()
    assert values == [[19, 2, 19]] * 2
