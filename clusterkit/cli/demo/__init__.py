"""`cluster-cli demo`: a tour of a small cluster, in the terminal or a browser.

`tour.py` has the scenes in the terminal, and `bank.py` their accounts and saga. `ui.py`
runs `demo --ui`, and `shop.py` makes its traffic. `node.py` is the process of each node.
"""
