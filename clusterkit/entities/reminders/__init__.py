"""Reminders of entities: kept in the store, claimed by any host, and run at the owner.

`arguments.py` checks the name, period and time that `remind` gets. `reminders.py` sets,
cancels and lists for a plain entity; `entities/durable/reminders.py` does so in a commit.
`scheduler.py` polls for due reminders, claims them in batches, and calls their entities
with a timeout. There `delivery.py` runs the hook.

`schedule.py` computes one reminder's next time after a run or a failure, and has the
lease of a claim. `rows.py` has its stored format. `table.py` makes a host's requests,
with the statements of `sql.py`, which also says when a reminder is overdue.
`clock_watch.py` corrects the times of a wrong clock. `repairs.py` lists and drops for
operators.

Cron lines are read in `locks/cron_line.py`, and their times computed in
`locks/schedule.py`.
"""
