"""The steps of a durable task.

`runner` carries out the steps and waits of a run, and names its own parts. `stored_steps`
writes them with the entity's commits, within the `quota`. `divergence` notices a run that does
not repeat them. In a test, `simulated_restarts` starts a saga again after each step.
"""
