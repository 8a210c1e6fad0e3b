"""The steps of a durable task, and how a later run replays them.

**The model.** Python cannot store a coroutine. So a saga that loses its host, moves or is
parked (unloaded while it waits) begins again at its first line. Each such start is a *run*. A
run inherits only the saga's arguments, the state of its entity, and one row for each stored
step.

    @saga
    async def checkout(self, run: TaskRun) -> None:
        await run.step("reserve", reserve)
        await run.step("charge", charge)
        await run.sleep("cool off", 3600)
        await run.step("ship", ship)

Each call of `run.step`, `run.update`, `run.until`, `run.sleep` or `run.child` looks its
name up in those rows:

- No row: the step is new, so the call does its work.
- An *open* row has a deadline, the failed tries so far, or a child. The call goes on from
  there.
- A *finished* row has a result or an error. The call returns the result or raises the
  error, and runs no function.

There is no separate mode for a replay. A run goes through the finished steps, rebuilds its
local variables on the way, and resumes work at the first step that is not finished. The code
between the steps runs each time, so it must take the time, random values and each decision
from a step.

**One timeline.** Host A dies at a bad moment, and host B parks the saga.

    run 1, host A   reserve    calls the function; commits the row
                    charge     calls the function; A dies before the commit
    run 2, host B   reserve    returns the stored result
                    charge     has no row: calls the function again; commits the row
                    cool off   commits an open row with its deadline
                               the entity goes idle: the saga is parked, and leaves memory
    run 3, host B   reserve    returns the stored result      (an alarm has woken the saga)
                    charge     returns the stored result
                    cool off   finds its deadline passed; commits the finished row
                    ship       calls the function; commits the row
                               the hook runs, and its commit deletes the record and the rows

The payment service sees `charge` twice, with the same `message_id`, and can drop the second.

**The invariants.**

1. The saga sees an outcome only after its commit, and always as decoded from the row. So the
   first run gets the same value or error as each later one.
2. A run never calls the function of a step that it knows to be finished. Another host may
   have finished the step meanwhile, so before a try of `step` the store must confirm that the
   entity is unchanged. A commit just before the try counts as that check.
3. A try that is interrupted before its commit leaves no outcome, so the function of a `step`
   can act more than once. All its tries have the same `message_id`. An `update` takes effect
   once, because its change to the state and its row are in the same commit.
4. The name identifies a step; its position does not. So a deploy may add or remove steps, and a
   name that a run uses twice raises `ConfigError`.
5. A race has the same winner in every run. Stored steps return at once, which changes all
   timing. So their rows carry *notes* (extra fields) on the order of events, and
   `concurrency/` makes a later run follow that order.
6. A saga that skips a stored step, or gives it other arguments, has *diverged*. It becomes stuck,
   because going on could repeat an effect. Since a deploy may change the path on purpose, a
   node compares only the steps that it has stored itself; `divergence.py` has the exceptions.
7. If this release cannot decode a stored result, the step waits for another release. Raising
   an error instead would make the saga compensate, only because of a bad deploy.

A simulation restarts a saga after its steps, so that an ordinary test reveals code that
cannot be replayed. To follow one step from start to end, read `runner.py`. The format of a
row is in `store/tasks/step_rows.py`, and its notes are in `store/tasks/step_notes.py`.
"""
