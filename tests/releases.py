"""The releases with which the comparisons of casts, loads, sagas and backlogs play."""

RELEASES = {"0.13.0": "8d49080f", "0.12.0": "699c9119"}
"""The commits of the two latest releases, newest first."""

LATEST = next(iter(RELEASES))
