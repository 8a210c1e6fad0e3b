"""The app of the projects that the tests make. Each project gets a copy."""
