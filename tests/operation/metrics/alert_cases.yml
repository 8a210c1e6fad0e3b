# For `promtool test rules`: each alert is silent while all is well, and then fires.
# `test_prometheus.py` copies the rules beside this file, without their remedies.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - series: up{job="clusterkit", instance="a"}
        values: 1x20 0x20
    alert_rule_test:
      - {alertname: ClusterkitTargetDown, eval_time: 20m}
      - alertname: ClusterkitTargetDown
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: critical, job: clusterkit, instance: a}
            exp_annotations: {summary: "a does not answer."}
  - interval: 1m
    input_series:
      - series: clusterkit_node_ready{node="a"}
        values: 1x20 0x20
    alert_rule_test:
      - {alertname: ClusterkitNodeNotReady, eval_time: 20m}
      - alertname: ClusterkitNodeNotReady
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations: {summary: "a is not ready."}
  - interval: 1m
    input_series:
      - series: clusterkit_members{job="clusterkit", state="dead"}
        values: 0x20 1x20
    alert_rule_test:
      - {alertname: ClusterkitMemberDead, eval_time: 20m}
      - alertname: ClusterkitMemberDead
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: critical, job: clusterkit}
            exp_annotations: {summary: "A member of clusterkit is dead."}
  - interval: 1m
    input_series:
      - series: clusterkit_loop_lag_seconds{node="a"}
        values: 0x20 1x20
    alert_rule_test:
      - {alertname: ClusterkitLoopLag, eval_time: 20m}
      - alertname: ClusterkitLoopLag
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations: {summary: "Handlers block the event loop of a."}
  - interval: 1m
    input_series:
      - series: clusterkit_snapshot_age_seconds{node="a"}
        values: 0x20 1x20
    alert_rule_test:
      - {alertname: ClusterkitLoopHeld, eval_time: 20m}
      - alertname: ClusterkitLoopHeld
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: critical, node: a}
            exp_annotations: {summary: "The event loop of a does not answer."}
  - interval: 1m
    input_series:
      - series: clusterkit_actor_restarts_total{node="a", class="Cart"}
        values: 0x20 60+60x20
    alert_rule_test:
      - {alertname: ClusterkitActorRestarting, eval_time: 20m}
      - alertname: ClusterkitActorRestarting
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, node: a, class: Cart}
            exp_annotations: {summary: "Cart keeps restarting on a."}
  - interval: 1m
    input_series:
      - series: clusterkit_actors_given_up_total{node="a", class="Cart"}
        values: 0x33 1x7
    alert_rule_test:
      - {alertname: ClusterkitActorGivenUp, eval_time: 20m}
      - alertname: ClusterkitActorGivenUp
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: critical, node: a, class: Cart}
            exp_annotations: {summary: "a has given up a Cart."}
  - interval: 1m
    input_series:
      - series: clusterkit_mailbox_fullest_ratio{node="a", class="Cart"}
        values: 0x20 1x20
    alert_rule_test:
      - {alertname: ClusterkitMailboxFilling, eval_time: 20m}
      - alertname: ClusterkitMailboxFilling
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, node: a, class: Cart}
            exp_annotations: {summary: "A mailbox of Cart on a is nearly full."}
  - interval: 1m
    input_series:
      - series: clusterkit_messages_dropped_total{node="a", reason="no_actor"}
        values: 0x20 60+60x20
    alert_rule_test:
      - {alertname: ClusterkitMessagesDropped, eval_time: 20m}
      - alertname: ClusterkitMessagesDropped
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, node: a, reason: no_actor}
            exp_annotations: {summary: "a drops messages (no_actor)."}
  - interval: 1m
    input_series:
      - series: clusterkit_link_reconnects_total{node="a", peer="b"}
        values: 0x20 60+60x20
    alert_rule_test:
      - {alertname: ClusterkitLinkFlapping, eval_time: 20m}
      - alertname: ClusterkitLinkFlapping
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, node: a, peer: b}
            exp_annotations: {summary: "The link from a to b keeps breaking."}
  - interval: 1m
    input_series:
      - series: clusterkit_entity_crashes_total{node="a", kind="cart"}
        values: 0x20 60+60x20
      - series: clusterkit_store_up{node="a"}
        values: 1x40
    alert_rule_test:
      - {alertname: ClusterkitEntityCrashing, eval_time: 20m}
      - alertname: ClusterkitEntityCrashing
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, node: a, kind: cart}
            exp_annotations: {summary: "Entities of cart keep crashing on a."}
  - interval: 1m
    input_series:
      - series: clusterkit_entity_values_lost_total{node="a", kind="cart"}
        values: 0x33 1x7
    alert_rule_test:
      - {alertname: ClusterkitEntityLost, eval_time: 20m}
      - alertname: ClusterkitEntityLost
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: critical, node: a, kind: cart}
            exp_annotations: {summary: "a has lost a value of cart."}
  - interval: 1m
    input_series:
      - series: clusterkit_posts_set_aside{node="a", kind="account"}
        values: 0x20 1x20
      - series: clusterkit_post_oldest_seconds{node="a", kind="account"}
        values: 200x20 260+60x20
    alert_rule_test:
      - {alertname: ClusterkitPostSetAside, eval_time: 20m}
      - {alertname: ClusterkitPostsLate, eval_time: 20m}
      - alertname: ClusterkitPostSetAside
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: critical, node: a, kind: account}
            exp_annotations: {summary: "Posts to account are set aside; see cluster-cli posts --failed."}
      - alertname: ClusterkitPostsLate
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, node: a, kind: account}
            exp_annotations: {summary: "A post to account on a has waited for five minutes; see cluster-cli posts --failed."}
  - interval: 1m
    input_series:
      - series: clusterkit_posts_held{job="clusterkit", node="a", kind="order"}
        values: 0x9 1x9 0 1x9 0x20
      - series: clusterkit_reminders_held{job="clusterkit", node="a", kind="order"}
        values: 0x9 1x9 0 1x9 0x20
    alert_rule_test:
      - {alertname: ClusterkitPostHeld, eval_time: 9m}
      - {alertname: ClusterkitReminderHeld, eval_time: 9m}
      - alertname: ClusterkitPostHeld
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: clusterkit, kind: order}
            exp_annotations: {summary: "A post to order kills hosts; see cluster-cli posts --failed, then posts retry."}
      - alertname: ClusterkitReminderHeld
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: clusterkit, kind: order}
            exp_annotations: {summary: "A reminder of order kills hosts; see cluster-cli reminders --failed, then reminders retry."}
      - {alertname: ClusterkitPostHeld, eval_time: 40m}
      - {alertname: ClusterkitReminderHeld, eval_time: 40m}
  - interval: 1m
    input_series:
      - series: clusterkit_store_up{node="a"}
        values: 1x20 0x20
      - series: clusterkit_entity_crashes_total{node="a", kind="cart"}
        values: 0x20 60+60x20
    alert_rule_test:
      - {alertname: ClusterkitEntityCrashing, eval_time: 40m}
      - {alertname: ClusterkitStoreDown, eval_time: 20m}
      - alertname: ClusterkitStoreDown
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: critical, node: a}
            exp_annotations: {summary: "The store does not answer a, or its disk is full; the log has store_down or StoreFull."}
  - interval: 1m
    input_series:
      - series: clusterkit_handlers_stuck{node="a", class="Cart"}
        values: 0x15 1 1 0 0 0 1x20
    alert_rule_test:
      - {alertname: ClusterkitHandlerStuck, eval_time: 17m}
      - alertname: ClusterkitHandlerStuck
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, node: a, class: Cart}
            exp_annotations: {summary: "A handler of Cart hangs on a; see handler_stuck in the log."}
  - interval: 1m
    input_series:
      - series: clusterkit_jobs_stuck{node="a"}
        values: 0x15 1 1 0 0 0 1x20
    alert_rule_test:
      - {alertname: ClusterkitJobStuck, eval_time: 17m}
      - alertname: ClusterkitJobStuck
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, node: a}
            exp_annotations: {summary: "The run of a job hangs on a; see job_stuck in the log."}
  - interval: 1m
    input_series:
      - series: clusterkit_entity_newer_rows{job="clusterkit", node="a", kind="cart"}
        values: 0x15 1 1 0 0 0 1x20
    alert_rule_test:
      - {alertname: ClusterkitNewerRows, eval_time: 17m}
      - alertname: ClusterkitNewerRows
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: critical, job: clusterkit, kind: cart}
            exp_annotations: {summary: "No host can read some rows of cart; deploy the newer release."}
  - interval: 1m
    input_series:
      - series: clusterkit_limit_stalled_seconds{job="clusterkit", node="a", limit="hung"}
        values: 0+60x17 stale
      - series: clusterkit_limit_stalled_seconds{job="clusterkit", node="b", limit="hung"}
        values: 0+60x29 0x10
      - series: clusterkit_limit_waiting{job="clusterkit", node="a", limit="long"}
        values: 100000-10x40
      - series: clusterkit_limit_oldest_seconds{job="clusterkit", node="a", limit="long"}
        values: 0+60x40
      - series: clusterkit_limit_stalled_seconds{job="clusterkit", node="a", limit="long"}
        values: 0+60x9 0+60x9 0+60x9 0+60x10
      - series: clusterkit_limit_waiting{job="clusterkit", node="a", limit="slow"}
        values: 5x40
      - series: clusterkit_limit_oldest_seconds{job="clusterkit", node="a", limit="slow"}
        values: 0+60x40
      - series: clusterkit_limit_stalled_seconds{job="clusterkit", node="a", limit="slow"}
        values: 0x40
    alert_rule_test:
      - {alertname: ClusterkitLimitStalled, eval_time: 15m}
      - alertname: ClusterkitLimitStalled
        eval_time: 18m
        exp_alerts:
          - exp_labels: {severity: critical, job: clusterkit, limit: hung}
            exp_annotations: {summary: "The queue of the limit hung does not move; see cluster-cli limits show."}
      - {alertname: ClusterkitLimitStalled, eval_time: 31m}
  # A deploy replaces the host a by b, with five minutes between them.
  - interval: 1m
    input_series:
      - series: clusterkit_limit_paused{job="clusterkit", node="a", limit="forgotten"}
        values: 1x59 stale
      - series: clusterkit_limit_paused{job="clusterkit", node="b", limit="forgotten"}
        values: _x65 1x64 0x20
      - series: clusterkit_limit_paused{job="clusterkit", node="c", limit="resumed"}
        values: 1x90 0x60
      - series: clusterkit_limit_paused{job="clusterkit", node="c", limit="hooks"}
        values: 0x150
      - series: clusterkit_limit_paused_keys{job="clusterkit", node="c", limit="hooks"}
        values: 3x150
    alert_rule_test:
      - {alertname: ClusterkitLimitPaused, eval_time: 119m}
      - alertname: ClusterkitLimitPaused
        eval_time: 121m
        exp_alerts:
          - exp_labels: {severity: warning, job: clusterkit, limit: forgotten}
            exp_annotations: {summary: "The limit forgotten is still paused; see cluster-cli limits show, then limits resume."}
      - {alertname: ClusterkitLimitPaused, eval_time: 141m}
  - interval: 1m
    input_series:
      - series: clusterkit_tasks_stuck{job="clusterkit", node="a", kind="order"}
        values: 0x9 1x9 0 1x9 0x20
    alert_rule_test:
      - {alertname: ClusterkitTaskStuck, eval_time: 9m}
      - alertname: ClusterkitTaskStuck
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: clusterkit, kind: order}
            exp_annotations: {summary: "A task of order is stuck or held; cluster-cli tasks --failed shows its error."}
      - {alertname: ClusterkitTaskStuck, eval_time: 40m}
  - interval: 1m
    input_series:
      - series: clusterkit_step_stuck_retries_total{job="clusterkit", node="a", kind="order", task="pay"}
        values: 0x20 1x59 2x90
    alert_rule_test:
      - {alertname: ClusterkitStepFailing, eval_time: 20m}
      - alertname: ClusterkitStepFailing
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: warning, job: clusterkit, kind: order, task: pay}
            exp_annotations: {summary: "A step of order.pay keeps failing; see cluster-cli tasks."}
      - {alertname: ClusterkitStepFailing, eval_time: 160m}
  - interval: 1m
    input_series:
      - series: clusterkit_task_ends_total{job="clusterkit", node="a", class="Order", task="pay", outcome="done"}
        values: 0+1x60
      - series: clusterkit_task_ends_total{job="clusterkit", node="a", class="Order", task="pay", outcome="failed"}
        values: 0x20 1x40
    alert_rule_test:
      - {alertname: ClusterkitTaskFailed, eval_time: 20m}
      - alertname: ClusterkitTaskFailed
        eval_time: 22m
        exp_alerts:
          - exp_labels: {severity: warning, job: clusterkit, node: a, class: Order, task: pay, outcome: failed}
            exp_annotations: {summary: "Order.pay has failed on a; see task_failed in its log."}
      - {alertname: ClusterkitTaskFailed, eval_time: 35m}
  - interval: 1m
    input_series:
      - series: clusterkit_messages_refused_total{job="clusterkit", node="a", reason="mailbox_full"}
        values: 0+60x60
      # A single spike, and then ten minutes of overload.
      - series: clusterkit_messages_refused_total{job="clusterkit", node="a", reason="overload"}
        values: 0x9 500x10 560+60x10 1160x20
    alert_rule_test:
      - {alertname: ClusterkitOverloaded, eval_time: 12m}
      - {alertname: ClusterkitOverloaded, eval_time: 16m}
      - alertname: ClusterkitOverloaded
        eval_time: 28m
        exp_alerts:
          - exp_labels: {severity: critical, job: clusterkit, node: a, reason: overload}
            exp_annotations: {summary: "a is overloaded, and refuses calls; see cluster-cli top."}
      - {alertname: ClusterkitOverloaded, eval_time: 40m}
  - interval: 1m
    input_series:
      - series: clusterkit_tasks_queued{node="a", kind="mail"}
        values: 900x10 0x9 900x20 0x10
    alert_rule_test:
      - {alertname: ClusterkitTasksQueued, eval_time: 10m}
      - alertname: ClusterkitTasksQueued
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, node: a, kind: mail}
            exp_annotations: {summary: "Tasks of mail wait for room on a; see tasks_queued in its log."}
      - {alertname: ClusterkitTasksQueued, eval_time: 45m}
  - interval: 1m
    input_series:
      # It expires after 30 days and 30 minutes, and is renewed after 50 minutes.
      - series: clusterkit_tls_expiry_timestamp_seconds{node="a", certificate="ca"}
        values: 2593800x50 31536000x20
      - series: clusterkit_tls_expiry_timestamp_seconds{node="a", certificate="own"}
        values: 31536000x70
    alert_rule_test:
      - {alertname: ClusterkitCertificateExpires, eval_time: 20m}
      - alertname: ClusterkitCertificateExpires
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, node: a, certificate: ca}
            exp_annotations: {summary: "The ca certificate of a expires soon; see tls_expires in its log."}
      - {alertname: ClusterkitCertificateExpires, eval_time: 60m}
  - interval: 15s
    input_series:
      - series: clusterkit_host_waits{node="a"}
        values: 0x80
      # A start, and a takeover of 30 seconds.
      - series: clusterkit_host_waits{node="a", peer="b", cause="no_answer"}
        values: 1 stale _x18 1 1 1 stale
      # From minute 10 to 16.
      - series: clusterkit_host_waits{node="c", peer="a", cause="cookie"}
        values: _x40 1x24 stale
      # The same time, but with gaps.
      - series: clusterkit_host_waits{node="d", cause="store"}
        values: _x40 1 stale _x2 1 stale _x2 1 stale _x2 1 stale _x2 1 stale _x2 1 stale
    alert_rule_test:
      - {alertname: ClusterkitHostWaits, eval_time: 4m}
      - {alertname: ClusterkitHostWaits, eval_time: 7m}
      - {alertname: ClusterkitHostWaits, eval_time: 9m}
      - {alertname: ClusterkitHostWaits, eval_time: 13m}
      - alertname: ClusterkitHostWaits
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, node: c, peer: a, cause: cookie}
            exp_annotations: {summary: "c waits for a (cookie); see cluster-cli entities."}
          - exp_labels: {severity: critical, node: d, cause: store}
            exp_annotations: {summary: "d waits for the store (store); see cluster-cli entities."}
      - {alertname: ClusterkitHostWaits, eval_time: 19m}
