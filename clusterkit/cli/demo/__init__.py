"""`cluster-cli demo`: a tour of a small cluster, in the terminal or a browser.

`tour.py` starts the nodes and plays the scenes in the terminal; `bank.py` has their
accounts and saga, and `cli/demo_actors.py` the counter. `ui.py` runs `demo --ui`, in
which a node dies and comes back, and `shop.py` makes its traffic. `node.py` ends a node
whose demo was killed.
"""
