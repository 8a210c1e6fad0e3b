"""Runs middleware around the messages that it samples.

`chain.py` chooses the middleware for a message, `sampler.py` chooses the sampled
messages, and `hooks.py` runs it. `outcome.py` names the handler and its end for metrics
and traces.
"""
