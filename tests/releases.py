"""The releases with which the comparisons of casts, loads, sagas and backlogs play."""

RELEASES = {"0.8.0": "3191d280", "0.7.0": "f5203b07"}
"""The commits of the two latest releases, newest first."""

LATEST = next(iter(RELEASES))
