# Alerts for nodes that Prometheus scrapes as the job `clusterkit`.
groups:
  - name: clusterkit
    rules:
      - alert: ClusterkitTargetDown
        expr: up{job="clusterkit"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          remedy: "Check that the process runs, and that Prometheus reaches its HTTP port. /metrics answers 501 without the extra metrics, and a mounted one answers 401 without public=True."
      - alert: ClusterkitNodeNotReady
        expr: clusterkit_node_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is not ready."
          remedy: "Ask the node's /readyz for the reason, with the operator secret if it is mounted, and read the node's log."
      - alert: ClusterkitMemberDead
        expr: max by (job) (clusterkit_members{state="dead"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A member of {{ $labels.job }} is dead."
          remedy: "cluster-cli members names it. Start it again; it needs no repair. If it is gone for good, run cluster-cli remove with its name."
      - alert: ClusterkitLoopLag
        expr: clusterkit_loop_lag_seconds > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Handlers block the event loop of {{ $labels.node }}."
          remedy: "cluster-cli top shows the busy actors. Add hosts, or move the work that blocks to a thread or process."
      - alert: ClusterkitLoopHeld
        expr: clusterkit_snapshot_age_seconds > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The event loop of {{ $labels.node }} does not answer."
          remedy: "The node logs loop_held, with the cause, only once its loop runs again. If the loop stays blocked, take the process's stack, as with py-spy dump. Then kill the process, and start it again."
      - alert: ClusterkitHandlerStuck
        expr: clusterkit_handlers_stuck > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A handler of {{ $labels.class }} hangs on {{ $labels.node }}; see handler_stuck in the log."
          remedy: "cluster-cli show NAME prints the line where the handler waits. Free an actor with cluster-cli restart. Free an entity with cluster-cli entity end, which drops its unsaved changes. Give the handler a time_limit."
      - alert: ClusterkitJobStuck
        expr: clusterkit_jobs_stuck > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The run of a job hangs on {{ $labels.node }}; see job_stuck in the log."
          remedy: "No other node can run the job meanwhile. Remove what it waits for, and give the job a time_limit."
      - alert: ClusterkitActorRestarting
        expr: increase(clusterkit_actor_restarts_total[5m]) > 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.class }} keeps restarting on {{ $labels.node }}."
          remedy: "Read actor_crashed in the node's log, and mend the code or roll back."
      # `increase` misses what happened before the first scrape. So the second line takes a new
      # series for 0, and the third a new process, which may count as far as the one before.
      # That works only for nodes on Linux, and may report an old event again after ten minutes
      # without a scrape.
      - alert: ClusterkitActorGivenUp
        expr: |
          increase(clusterkit_actors_given_up_total[10m]) > 0
          or clusterkit_actors_given_up_total > (last_over_time(clusterkit_actors_given_up_total[10m] offset 10m) or 0 * clusterkit_actors_given_up_total)
          or clusterkit_actors_given_up_total > 0 and on (job, instance) time() - process_start_time_seconds < 600
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} has given up a {{ $labels.class }}."
          remedy: "Read actor_crashed in the node's log, and remove the cause. Then run cluster-cli start NAME, if the actor is in actors= or --actor. For any other actor, restart its supervisor or its node."
      - alert: ClusterkitMailboxFilling
        expr: clusterkit_mailbox_fullest_ratio > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A mailbox of {{ $labels.class }} on {{ $labels.node }} is nearly full."
          remedy: "cluster-cli top shows the full mailbox, and cluster-cli show NAME says what its actor does. Make its handlers shorter, or split the work among several actors."
      - alert: ClusterkitMessagesDropped
        expr: rate(clusterkit_messages_dropped_total{reason!~"expired|abandoned|late_.*"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} drops messages ({{ $labels.reason }})."
          remedy: "The reference of DropReason explains each reason. For lost casts, the node's log names the actor, in dropped or cast_dropped."
      - alert: ClusterkitOverloaded
        expr: rate(clusterkit_messages_refused_total{reason="overload"}[3m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} is overloaded, and refuses calls; see cluster-cli top."
          remedy: "If LAG is high in top, add hosts, or move blocking work to a thread or process. If the store is slow, give it more capacity. If one actor is always busy, split its work. A longer timeout does not help."
      - alert: ClusterkitLinkFlapping
        expr: increase(clusterkit_link_reconnects_total[5m]) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The link from {{ $labels.node }} to {{ $labels.peer }} keeps breaking."
          remedy: "Read the logs of both nodes, and check the network between them. cluster-cli links shows the state of each link."
      # A store that is down or full crashes entities, too, and has its own alert.
      - alert: ClusterkitEntityCrashing
        expr: (increase(clusterkit_entity_crashes_total[5m]) unless ignoring (kind) clusterkit_store_up == 0) > 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Entities of {{ $labels.kind }} keep crashing on {{ $labels.node }}."
          remedy: "The node's log has the error. After a deploy, roll back. If steps that use a Limit do harm meanwhile, first stop them with cluster-cli limits pause NAME."
      # The same three lines as for ClusterkitActorGivenUp.
      - alert: ClusterkitEntityLost
        expr: |
          increase(clusterkit_entity_values_lost_total[10m]) > 0
          or clusterkit_entity_values_lost_total > (last_over_time(clusterkit_entity_values_lost_total[10m] offset 10m) or 0 * clusterkit_entity_values_lost_total)
          or clusterkit_entity_values_lost_total > 0 and on (job, instance) time() - process_start_time_seconds < 600
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} has lost a value of {{ $labels.kind }}."
          remedy: "Read the reason of entity_lost in the node's log. For changes that must survive, call save or use a durable entity."
      - alert: ClusterkitNewerRows
        expr: max by (job, kind) (clusterkit_entity_newer_rows) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No host can read some rows of {{ $labels.kind }}; deploy the newer release."
          remedy: "A rollback has left states with a higher version. Deploy the newer release again, or see 'Roll back after raising version' in the manual."
      # A start or a takeover waits for seconds. The range bridges a cause that changes back and
      # forth, so keep `for` well above it.
      - alert: ClusterkitHostWaits
        expr: max_over_time(clusterkit_host_waits[2m]) > 0
        for: 4m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} {{ if eq $labels.cause \"both_work\" }}has not met{{ else }}waits for{{ end }} {{ or $labels.peer \"the store\" }} ({{ $labels.cause }}); see cluster-cli entities."
          remedy: "If the peer is broken, stop it. Otherwise remove the cause; 'Hosts that have not met' in the reference of the log has the remedy for each cause."
      - alert: ClusterkitPostSetAside
        expr: clusterkit_posts_set_aside > 0
        labels: {severity: critical}
        annotations:
          summary: "Posts to {{ $labels.kind }} are set aside; see cluster-cli posts --failed."
          remedy: "Deploy a fix, or repair the state with cluster-cli entity edit. Then run cluster-cli posts retry, or posts drop."
      - alert: ClusterkitPostHeld
        expr: max by (job, kind) (max_over_time(clusterkit_posts_held[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "A post to {{ $labels.kind }} kills hosts; see cluster-cli posts --failed, then posts retry."
          remedy: "Roll back, or remove the cause. The post then continues by itself, unless it has been held for a week. Retry it only after the fix, or it kills more hosts."
      - alert: ClusterkitReminderHeld
        expr: max by (job, kind) (max_over_time(clusterkit_reminders_held[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "A reminder of {{ $labels.kind }} kills hosts; see cluster-cli reminders --failed, then reminders retry."
          remedy: "Roll back, or remove the cause. The reminder then continues by itself, unless it has been held for a week. Retry it only after the fix, or it kills more hosts."
      - alert: ClusterkitPostsLate
        expr: clusterkit_post_oldest_seconds > 300
        labels: {severity: warning}
        annotations:
          summary: "A post to {{ $labels.kind }} on {{ $labels.node }} has waited for five minutes; see cluster-cli posts --failed."
          remedy: "If a post fails, remove the cause, and run cluster-cli posts retry. If none fails, look for posts_wait in the node's log, and for overload in cluster-cli top."
      # The same three lines as for ClusterkitActorGivenUp.
      - alert: ClusterkitTaskFailed
        expr: |
          increase(clusterkit_task_ends_total{outcome="failed"}[10m]) > 0
          or clusterkit_task_ends_total{outcome="failed"} > (last_over_time(clusterkit_task_ends_total[10m] offset 10m) or 0 * clusterkit_task_ends_total)
          or clusterkit_task_ends_total{outcome="failed"} > 0 and on (job, instance) time() - process_start_time_seconds < 600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.class }}.{{ $labels.task }} has failed on {{ $labels.node }}; see task_failed in its log."
          remedy: "For a durable task, cluster-cli tasks --failed also shows the error. A failed task cannot be retried, so start it again from your code if its work is still needed."
      # Set `for` above the time that your usual backlog takes.
      - alert: ClusterkitTasksQueued
        expr: clusterkit_tasks_queued > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Tasks of {{ $labels.kind }} wait for room on {{ $labels.node }}; see tasks_queued in its log."
          remedy: "No task is lost. Add hosts, or follow the remedy in that log line. If its field begun stays 0, the running tasks hang, and cluster-cli tasks lists their steps. For a queue of Django, see 'Alerts' in the reference of the Django app."
      # A stuck task does not count while it tries again.
      - alert: ClusterkitTaskStuck
        expr: max by (job, kind) (max_over_time(clusterkit_tasks_stuck[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "A task of {{ $labels.kind }} is stuck or held; cluster-cli tasks --failed shows its error."
          remedy: "For an error of your code, deploy a fix or roll back. For any other error, read 'A task that is stuck' in 'Repair an entity' first, because a retry may repeat an effect."
      # The tries of a step are up to an hour apart.
      - alert: ClusterkitStepFailing
        expr: sum by (job, kind, task) (increase(clusterkit_step_stuck_retries_total[75m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "A step of {{ $labels.kind }}.{{ $labels.task }} keeps failing; see cluster-cli tasks."
          remedy: "Deploy a fix, or wait until the service that the step calls is back. Then cluster-cli tasks retry --group ID retries the tasks at once. If the group is held, first read its error, because a retry may repeat an effect."
      # Set the threshold above the time of your longest limited step.
      - alert: ClusterkitLimitStalled
        expr: max by (job, limit) (clusterkit_limit_stalled_seconds) > 900
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The queue of the limit {{ $labels.limit }} does not move; see cluster-cli limits show."
          remedy: "If the same holders appear each time, their functions hang. Cancel their tasks, and give the step a timeout. 'Failures of stored work' in the manual has the other causes."
      # Set `for` above your longest deliberate pause. The range bridges a restart of all hosts.
      # Paused keys do not count, since a program may pause a customer's key for good.
      # If only operators pause your keys, copy this rule for clusterkit_limit_paused_keys.
      - alert: ClusterkitLimitPaused
        expr: max by (job, limit) (max_over_time(clusterkit_limit_paused[10m])) > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "The limit {{ $labels.limit }} is still paused; see cluster-cli limits show, then limits resume."
          remedy: "Find out why it was paused. Once the reason is gone, run cluster-cli limits resume with its name."
      - alert: ClusterkitStoreDown
        expr: clusterkit_store_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The store does not answer {{ $labels.node }}, or its disk is full; the log has store_down or StoreFull."
          remedy: "Bring the database back, or free its disk. 'When the store fails' in 'Run a store' says what the nodes do meanwhile."
      # 30 days. If your certificates live for a shorter time, give certificate="own" a rule of its own.
      - alert: ClusterkitCertificateExpires
        expr: clusterkit_tls_expiry_timestamp_seconds - time() < 30*86400
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.node }} expires soon; see tls_expires in its log."
          remedy: "Renew the certificate. After it has expired, no new connection opens."
