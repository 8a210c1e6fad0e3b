"""What operators see and do: the data of commands and metrics, and the admin's tools."""
