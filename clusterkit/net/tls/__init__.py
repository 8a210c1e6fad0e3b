"""TLS: settings, certificates and encrypted streams.

`config.py` has the options of `Tls`, and checks `TlsContexts`. `pem.py` reads the files.
`credentials.py` builds the `ssl` contexts with the lowest version of TLS, tries the
certificate at the start, and words the remedies for a bad one. `certificate_reload.py`
follows replaced files, and logs that.

`transport.py` opens connections. `stream.py` encrypts one, bounds its handshake, and says
which end has refused a certificate. `detection.py` notices that only one side uses TLS.
"""
