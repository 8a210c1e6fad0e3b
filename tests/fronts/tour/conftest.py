"""Lets pytest explain a failed `assert` in a stop of the tour."""

import pytest

pytest.register_assert_rewrite("tests.fronts.tour.stops")
