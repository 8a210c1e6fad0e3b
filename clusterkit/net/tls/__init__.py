"""TLS: settings, certificates and encrypted streams.

`config.py` is `Tls`. `pem.py` reads its files, `credentials.py` builds the `ssl`
contexts, and `certificate_reload.py` follows replaced files. `transport.py` opens
connections, and `stream.py` encrypts one. `detection.py` notices that only one side uses
TLS.
"""
