"""The releases with which the comparisons of casts, loads, sagas and backlogs play."""

RELEASES = {"0.9.0": "b00fbb14", "0.8.0": "3191d280"}
"""The commits of the two latest releases, newest first."""

LATEST = next(iter(RELEASES))
