"""A second path for the task, as after a move. Import it once Django is set up."""

from tests.fronts.django_app.virtual.workers import job

__all__ = ["job"]
