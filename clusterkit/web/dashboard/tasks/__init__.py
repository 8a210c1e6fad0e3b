"""Durable tasks on the dashboard: their groups, and the timeline of one.

A request for these may read thousands of rows at a host. So all open pages share it, none
waits long for it, and a slow one is repeated less often.
"""
