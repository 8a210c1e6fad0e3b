"""The releases with which the comparisons of casts, loads, sagas and backlogs play."""

RELEASES = {"0.12.0": "699c9119", "0.11.0": "7b29fc03"}
"""The commits of the two latest releases, newest first."""

LATEST = next(iter(RELEASES))
