"""TLS: settings, certificates and encrypted streams."""
