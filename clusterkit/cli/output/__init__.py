"""Results, errors and help as text for people, or as JSON.

Data goes to stdout, and errors and notes to stderr. The JSON is a stable interface; the
text for people may change. Text from a node is escaped here, so it cannot control the
terminal.
"""
