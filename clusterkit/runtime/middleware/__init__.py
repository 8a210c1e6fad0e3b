"""Runs middleware around the messages that it samples.

`chain.py` checks the option `middleware`, and chooses what sees a message. It fills in an
incoming `Message` with its `role`; `runtime/send/outbound.py` fills in an outgoing one.
`sampler.py` says how many messages sampled middleware sees. `hooks.py` runs a middleware
around its `yield`, and logs `middleware_failed`. `outcome.py` has the labels for a
handler and its outcome in metrics and traces.
"""
