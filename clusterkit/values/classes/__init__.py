"""Which of an application's classes travel, and how their instances are taken apart.

A class travels if it is registered, or if an annotation names it. There is no pickle: a peer
can make only the constructors of these classes run.
"""
