"""Commands that keep showing a cluster: `top`, `actors --watch` and `trace`.

They poll a node, and draw a screen or print plain lines. The screen restores the terminal
however it ends. The node decides how often `top` updates, and what a trace records.
"""
