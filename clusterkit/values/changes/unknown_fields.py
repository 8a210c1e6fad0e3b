"""Keeps the fields of a posted value that its class lacks on this host.

In a deploy, an old host may store the post of a new sender, or start a task with its arguments.
A new host then runs that work, and must get the fields that the sender has set.

So the codec notes the original bytes of each instance that arrives with an unknown field. When
the host stores that same object in a post or a task, it copies those fields from the bytes.
"""

from __future__ import annotations

from typing import Any

import msgpack

from clusterkit.values.classes.class_codecs import OPTIONAL, Originals
from clusterkit.values.classes.registration import known_keys


def has_unknown_fields(instance: object, content: Any) -> bool:
    """Return whether an instance was built from a content with a field that it has dropped."""
    cls: type = type(instance)
    known = known_keys(cls)
    return known is not None and type(content) is dict and not known.issuperset(content)


def add_unknown_fields(content: Any, instance: object, originals: Originals) -> None:
    """Add to the content of an instance the unknown fields that it has arrived with.

    Nothing is added if the sender lacks one of our fields. The unknown ones are then former
    fields, which the class has retired, or has read under their old names.
    """
    cls: type = type(instance)
    if id(instance) not in originals or (known := known_keys(cls)) is None:
        return
    # Values inside stay encoded, since this host may lack their classes.
    _, theirs = msgpack.unpackb(originals[id(instance)][1], strict_map_key=False)
    if all(key in theirs for key in content if not key.startswith(OPTIONAL)):
        content |= {key: item for key, item in theirs.items() if key not in known}
        # A model lists the fields that nobody has set.
        if unset := [name for name in theirs.get(OPTIONAL, ()) if name not in known]:
            content[OPTIONAL] = [*content.get(OPTIONAL, ()), *unset]
