"""An application's values: what counts as data, and each form that it takes."""
