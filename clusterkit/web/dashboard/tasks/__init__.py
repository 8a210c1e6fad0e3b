"""Durable tasks on the dashboard: their groups, and the timeline of one."""
