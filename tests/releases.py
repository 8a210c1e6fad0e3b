"""The releases with which the comparisons of casts, loads, sagas and backlogs play."""

RELEASES = {"0.10.0": "8f0452e0", "0.9.0": "b00fbb14"}
"""The commits of the two latest releases, newest first."""

LATEST = next(iter(RELEASES))
