"""Values as msgpack, with extension types for tuples, dates, instances and the like.

`wire/codec.py` puts these parts together. A value that cannot be sent raises at its sender,
before anything leaves. The generated codecs are shortcuts, and give the same bytes.
"""
