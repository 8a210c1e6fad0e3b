"""Lets a node's code use Django's connections, caches and context variables.

These modules serve any program that has imported Django, with or without the app in `django/`.
They do nothing in other programs. The runtime reaches them as its `FrameworkGlue`.
"""
