"""A Flask application with a node in each worker."""

import os

from flask import Flask

from clusterkit import blocking

HUB = os.environ["HUB"]

app = Flask(__name__)
node = blocking.process_node("web-{pid}", port=0, rfactor=1, seeds=[HUB])


@app.post("/add/<int:n>")
def add(n):
    return {"total": node.call(f"counter@{HUB}", "add", n), "process": node.name}
