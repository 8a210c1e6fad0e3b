"""Results, errors and help as text for people, or as JSON."""
