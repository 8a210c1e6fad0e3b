"""Encodes the values that messages carry and that the store keeps.

The format is msgpack, with extension types for tuples, dates and the like. An
application's class travels if it is registered, or if an annotation names it. There is no
pickle: a peer can make only the constructors of these types run.

A value that cannot be sent raises at its sender, before anything leaves. The generated
codecs are shortcuts, and give the same bytes.
"""
