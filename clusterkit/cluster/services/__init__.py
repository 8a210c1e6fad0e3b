"""Services, masters and channels: what members announce in `node.state`.

An *announcement* is a value under a reserved key. It counts only while its node is alive
or suspect, and not after that node has restarted.

Each node draws its own conclusions from the announcements, so there is no broker and no
vote. In a partition, each side has its own providers and masters.
"""
