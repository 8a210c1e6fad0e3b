"""What users write and hold: `GenServer`, `Entity`, handlers, references, streams."""
