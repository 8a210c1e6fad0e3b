"""The dashboard at `/ui`: a live picture of the whole cluster.

The figures come from `node/overview/`. The node renders each picture once for all open
pages, and tells them of it. A page then fetches the picture and applies the differences,
so one that stops reading blocks nothing.

What only operators may see is removed before rows are filtered or rendered, so no
template can leak it. An action needs the operators' secret in a header, so other sites
cannot forge one.

**Who sees what.** `web.app` has the rules. Of a host that waits, a visitor sees the names and
the cause, but neither the addresses nor the error. A mounted dashboard that needs the secret
polls every two seconds, because a browser cannot send the secret with a stream of events.

**Actions.** If the dialog of a slow action is closed, its outcome appears in the corner of the
page. The page waits for up to four actions at once; an older one goes on, and is "Not
confirmed". If a shutdown has lost casts, a notice counts them for an hour.

**Figures.** Counting stops at a limit, to spare the store. A host counts posts in batches, so
a long backlog takes a while to show in full. The search for overdue reminders covers only
those that are next in turn. If several hosts have held reminders, the count can be lower than
a listing. While no host reports the failed tasks from the store, their figure is that of the
failures since each host's start.

**Entities and limits.** The page of a kind lists its stored keys, or those in memory if the
store has none. It searches by the beginning of a key, by a whole name, or by a query on an
index. Its ten busiest entities are those with the longest mailboxes, and then those with the
oldest handlers. A limit that no step uses may be missing from the list.
"""
