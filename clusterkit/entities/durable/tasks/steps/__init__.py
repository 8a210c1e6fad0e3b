"""The steps of a durable task. `runner` carries them out, and names its parts."""
