"""The releases with which the comparisons of casts, loads, sagas and backlogs play."""

RELEASES = {"0.11.0": "daf090d4", "0.10.0": "8f0452e0"}
"""The commits of the two latest releases, newest first."""

LATEST = next(iter(RELEASES))
