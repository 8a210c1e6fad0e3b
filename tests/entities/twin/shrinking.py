"""Makes a failing case as small as it can."""

from dataclasses import replace

from tests.entities.twin.schedule import Case

OPTIONS = (
    *("via", "init", "lag", "always", "idle", "disk"),
    *("caller", "seeds", "hosts", "front", "keys"),
)


def without(case, part):
    """Return the case without a feature, an option, an event or a request."""
    script = [one for one in case.script if part not in (one, one.feature)]
    return replace(
        case,
        features=tuple(one for one in case.features if one != part),
        events=tuple(one for one in case.events if one != part),
        script=tuple(script),
        **{name: getattr(Case, name) for name in OPTIONS if name == part},
    )


def shrunk(case, fails):
    """Take out each part without which the case still `fails`."""
    for part in (*case.features, *OPTIONS, *case.events, *case.script):
        less = without(case, part)
        if less != case and less.is_valid() and fails(less):
            case = less
    return case
