"""Carries out one command, in this process or with the help of a node.

Most commands are one request to a node. A node changes only a bounded number of rows for
a request, so a larger repair is repeated from here until none is left. Some need no node,
such as `config check` and `store`.
"""
