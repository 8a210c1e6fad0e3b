"""Pools: on each host, the calls for a kind of workers wait in one queue.

The queue is the mailbox of the activation with the empty key, which has no instance (`pool`).
The workers are the activations with the keys 1, 2 and so on (`worker_activation`). None of them
moves: they run wherever their kind is hosted. While calls wait, their host redirects them to the
free workers of other hosts (`sharing`).

The host hands out the calls, because a caller cannot know which worker is free or alive.
"""
