"""A Celery worker that sends itself four tasks, through the folder in `BROKER`."""

import os

from celery import Celery
from celery.signals import worker_process_shutdown, worker_ready

from clusterkit import blocking

HUB = os.environ["HUB"]

app = Celery(broker="filesystem://")
app.conf.broker_transport_options = dict.fromkeys(
    ["data_folder_in", "data_folder_out", "control_folder"], os.environ["BROKER"]
)
app.conf.worker_enable_remote_control = False
node = blocking.process_node("worker-{pid}", port=0, rfactor=1, seeds=[HUB])


@app.task
def add(n):
    node.call(f"counter@{HUB}", "add", n)


@worker_ready.connect
def send_tasks(**_):
    for _ in range(4):
        add.delay(2)


@worker_process_shutdown.connect
def close_node(**_):
    node.close()
