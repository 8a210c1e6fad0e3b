"""Encodes the values that messages carry and that the store keeps.

Begin with `extensions.py`, which lists the types beyond msgpack's own, and
`registration.py`, which adds the classes of an application. `wire/codec.py` uses both to
encode a record.

`annotated_classes.py` finds classes in annotations, which `declared_types.py` reads.
`class_fields.py` lists a class's fields, and `fingerprint.py` tells its versions apart.
`class_codecs.py` takes instances apart, with `dataclass_and_model_codecs.py` for these
two kinds. `subclasses.py` reduces a value to its base. `arrays.py` and `dtypes.py` send
numpy's data.

`stored_values.py` encodes for the store, `stream_values.py` for streams, and `encoded.py`
in another thread. `encoding_hints.py` explains a value that cannot be sent, and
`undecodable.py` stands for one that cannot be read.

For speed, `codec_compiler.py` generates a class's codec from the parts in
`compiled_codec.py`, and `compiled_instances.py` runs it. `native_validation.py` checks
keys and depth.
"""
