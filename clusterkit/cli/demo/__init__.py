"""`cluster-cli demo`: a tour of a small cluster, in the terminal or a browser.

The nodes are real processes on loopback, and all that the demo shows is read from them.
They keep their files in a temporary folder, and end with the demo, even if it is killed.
"""
