"""`node.state`: the keys that each node publishes, copied to all members.

Only the node that owns a key writes it, so writes never conflict. Reads use the local
copies, and may be stale. A change spreads as a rumour, and anti-entropy repairs what the
rumour has missed. The number and sizes of a node's keys are bounded.
"""
