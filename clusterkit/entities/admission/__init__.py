"""Admission control: a host begins only the work that it can finish.

One pass of the loop runs every task that is ready, and an answer needs several passes.
Without a bound, a long pass collects the work for a longer one, until nothing ends in time.
So work begins in *portions*, and the next portion opens when the loop has caught up.

Work enters a portion through one of two *gates*. One admits the calls and casts to durable
entities. The other admits *background work*: steps, posts, reminders, and the *wake-ups*
that lead to them. Each gate has *room* for a certain time of the loop, and *places* for the
rows that fit into the next commit.

    take ── room and a place ──────────────────────────────► runs
      └──── else it waits ── a later portion admits it ────► runs
                  └───────── a call would be late ─────────► refused

These hold:

- A calm host makes nothing wait. It only counts the room down.
- A portion waits for its work only as long as that is expected to hold the loop. So work
  that hangs, or that waits for other work, blocks nothing.
- The oldest call goes first. A key offers only its first message, which stays in the mailbox
  meanwhile. So order holds, and a key can move or stop as it always can.
- No call is refused before another has timed out here. Background work is never refused.
"""
