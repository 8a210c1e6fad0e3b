"""Makes concurrent steps end in the same way in each run of their task.

A *branch* is a task of trio or asyncio that the saga's method has started, as `gather`
does. In the first run, real durations decide which branch or timer comes first. In a later
run, stored steps return at once and timers begin anew, so a different branch or timer could
come first. The first run therefore leaves a note in a step's row, to record what happened
first. A later run delays its steps as needed, so that events happen in that same order.

    note        the first run                            a later run
    order       finished this step as the n-th           returns outcomes in that order
    cancelled   cancelled this step, and went on         waits for that cancellation
    expired     began it after a timeout had expired     begins no new step before it expires
    after       began it on a timer, beside a slow step  holds the slow step's outcome back

A deploy may remove the step or the timer that a note refers to. So a run never waits without
a time limit for such a step to begin, or for such a timer to fire.

A compensation must not act before the step that it undoes. So after a failure, a new step waits
for the tries that other branches have under way.

`sequencer.py` applies most of these rules to each call of `run.step`, `run.update`,
`run.until`, `run.sleep` and `run.child`.
"""
