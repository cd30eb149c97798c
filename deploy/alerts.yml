# Alert rules for Prometheus. docs/reference/metrics.md explains the metrics.
groups:
  - name: actinic
    rules:
      - alert: ActinicDown
        expr: up{job="actinic"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The dashboard does not answer. Run `actinic status` on a node."
      - alert: ActinicNoLeader
        expr: actinic_gcs_replicas{role="LEADER"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Shard {{ $labels.shard }} of the control store has no leader. Start its lost nodes."
      - alert: ActinicReplicaLost
        expr: actinic_gcs_replicas{role="LOST"} > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Shard {{ $labels.shard }} has lost a replica. Add a node."
      - alert: ActinicUnresponsive
        expr: actinic_unanswered_requests > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A process or node does not answer. `actinic status --check` names it."
      - alert: ActinicSubmissionFailed
        expr: delta(actinic_submissions{state=~"FAILED|LOST"}[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A submitted program has failed. The overview of the dashboard leads to its error and its log."
      - alert: ActinicMachineFull
        expr: actinic_machine_memory_used_bytes / actinic_machine_memory_bytes > 0.9 or actinic_machine_disk_used_bytes / actinic_machine_disk_bytes > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The memory or the disk of node {{ $labels.node }} is nearly full. Run `actinic list machines`."
      - alert: ActinicTasksFail
        expr: sum by (job, function) (rate(actinic_tasks_ended_total{state="FAILED"}[5m])) / sum by (job, function) (rate(actinic_tasks_ended_total[5m])) > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Over 5 % of {{ $labels.function }} fail. Run `actinic list tasks --filter state=failed`."
      - alert: ActinicTasksStuck
        expr: sum by (job) (actinic_tasks{state="QUEUED"}) > 0 unless sum by (job) (actinic_tasks{state="RUNNING"}) > 0 unless sum by (job) (rate(actinic_tasks_ended_total[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Tasks are queued, and none runs. `actinic list tasks --filter state=queued` says why."
      - alert: ActinicMailboxFull
        expr: actinic_actor_mailbox_fill_ratio > 0.9
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A mailbox of {{ $labels.class }} is nearly full. Run `actinic list actors`."
      - alert: ActinicActorsRestart
        expr: delta(actinic_actor_restarts[10m]) > 10
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Actors of {{ $labels.class }} restart often. Run `actinic list events`."
      - alert: ActinicMessagesStuck
        expr: actinic_messages{state="SET_ASIDE"} > 0 or actinic_message_age_seconds > 600
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Messages of entities do not take effect. `actinic store messages` has their errors."
      - alert: ActinicObjectsSpill
        expr: actinic_object_store_spilled_bytes > 0
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "Node {{ $labels.node }} keeps objects on disk. `actinic memory` shows their holders."
