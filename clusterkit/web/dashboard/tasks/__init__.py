"""Durable tasks on the dashboard: their groups, and the timeline of one.

`reader.py` asks the hosts, and decides how often. `step_chart.py` lays out the bars of a
timeline, merges those of many steps, and cuts long gaps. The HTML is in
`templates/tasks/`, and the rule for groups in `inspection/tasks/groups.py`. The buttons
for retry and cancel post to `web/dashboard/routes.py`.
"""
