# Alert rules for Prometheus: promtool check rules charts/quorate/files/alerts.yaml. The chart only inserts the URL of
# the runbooks. Every metric is in docs/reference/metrics.md, and every alert has a page in docs/runbooks.
# An agent reports what its own cluster sees: with one Prometheus for several clusters each of them can raise the alert.
groups:
  - name: quorate
    rules:
      # A federation that is not bootstrapped yet, hibernates or was deleted has no voters.
      - alert: QuorateQuorumLost
        expr: quorate_margin < 0 and quorate_voters > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: etcd {{ $labels.federation }} has lost its quorum
          description: Fewer voters of {{ $labels.federation }} are alive than a majority needs. It accepts no writes, and quorate changes no membership until members are back.
          runbook_url: RUNBOOKS/quorum-lost.md
      - alert: QuorateEpochConflict
        expr: quorate_unresolved{reason="EpochConflict"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: two etcd clusters serve {{ $labels.federation }}
          description: Two etcd clusters of {{ $labels.federation }} accept writes. The writes of one of them will be lost.
          runbook_url: RUNBOOKS/quorum-lost.md
      - alert: QuorateOldSiteUnconfirmed
        expr: quorate_unresolved{reason="OldSiteUnconfirmed"} == 1
        labels:
          severity: critical
        annotations:
          summary: the old site of {{ $labels.federation }} may still accept writes
          description: The standby of {{ $labels.federation }} was promoted, and a lost site has not confirmed that it has stopped. Its writes will not reach the new etcd.
          runbook_url: RUNBOOKS/standby.md
      - alert: QuorateStandbyNotReady
        expr: quorate_standby_ready == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: the standby of {{ $labels.federation }} could not take over
          description: A promotion would fail, or lose more than spec.standby.maxLossSeconds. The condition StandbyReady of {{ $labels.federation }} names the cause.
          runbook_url: RUNBOOKS/standby.md
      # quorate replaces a single follower with other data within minutes.
      - alert: QuorateDivergentData
        expr: quorate_unresolved{reason="DivergentData"} == 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: the members of etcd {{ $labels.federation }} have different data
          description: Clients of {{ $labels.federation }} get different answers from different members.
          runbook_url: RUNBOOKS/divergent-data.md
      # The reasons that are left out have alerts of their own.
      - alert: QuorateStalled
        expr: quorate_unresolved{reason!~"EpochConflict|OldSiteUnconfirmed|DivergentData|QuorumLost|LostMemberUnconfirmed"} == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: etcd {{ $labels.federation }} waits for a person ({{ $labels.reason }})
          description: quorate has waited with the reason {{ $labels.reason }} for 15 minutes. The status of {{ $labels.federation }} names the place and the remedy.
          runbook_url: RUNBOOKS/alerts/stalled.md
      # A single voter, and two voters while scaling up to three, have no fault tolerance even if all are alive.
      - alert: QuorateNoMargin
        expr: quorate_margin == 0 and quorate_voters_alive < quorate_voters
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: etcd {{ $labels.federation }} has no fault tolerance left
          description: A voter of {{ $labels.federation }} is missing. One more failure stops writes.
          runbook_url: RUNBOOKS/no-margin.md
      - alert: QuorateVoterMissing
        expr: quorate_margin > 0 and quorate_voters_alive < quorate_voters
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: a voter of etcd {{ $labels.federation }} is missing
          description: A voter of {{ $labels.federation }} has not been alive for 15 minutes. Writes continue.
          runbook_url: RUNBOOKS/alerts/voter-missing.md
      # quorate ends most CORRUPT alarms within seconds.
      - alert: QuorateAlarm
        expr: quorate_alarm == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: etcd {{ $labels.federation }} has the alarm {{ $labels.alarm }}
          description: etcd {{ $labels.federation }} refuses writes until the alarm is disarmed.
          runbook_url: RUNBOOKS/alarm.md
      # The trend of a nearly empty database says little. A member whose quota is unknown has 0.
      - alert: QuorateQuotaFilling
        expr: >-
          predict_linear(quorate_db_in_use_bytes[24h], 72 * 3600) > quorate_quota_bytes
          and quorate_db_in_use_bytes > (quorate_quota_bytes > 0) / 4
          or quorate_db_size_bytes > 0.9 * (quorate_quota_bytes > 0)
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: etcd {{ $labels.federation }} will reach its quota
          description: etcd {{ $labels.federation }} has less than a tenth of its quota left, or fills it within three days at the rate of the last day.
          runbook_url: RUNBOOKS/alerts/quota-filling.md
      - alert: QuoratePlannedWorkStuck
        expr: quorate_restarts_due > 0 and changes(quorate_restarts_due[5m]) == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: planned work on etcd {{ $labels.federation }} makes no progress
          description: An upgrade, a defragmentation, a restart or a drain of {{ $labels.federation }} has waited for 15 minutes, and not for a maintenance window.
          runbook_url: RUNBOOKS/alerts/planned-work.md
      - alert: QuorateVersionsMixed
        expr: quorate_etcd_minors > 1
        for: 24h
        labels:
          severity: warning
        annotations:
          summary: etcd {{ $labels.federation }} has run two minor versions for a day
          description: A lost member of {{ $labels.federation }} is not replaced until the upgrade is finished or rolled back.
          runbook_url: RUNBOOKS/alerts/planned-work.md
      # Planned work moves the leader away once, and perhaps back.
      - alert: QuorateLeaderUnstable
        expr: increase(quorate_leader_changes_total[15m]) >= 4
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: the leader of etcd {{ $labels.federation }} keeps changing
          description: etcd {{ $labels.federation }} has changed its leader four times or more in 15 minutes. Each election interrupts writes.
          runbook_url: RUNBOOKS/alerts/leader-unstable.md
      - alert: QuorateDegraded
        expr: quorate_degraded == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A part of etcd {{ $labels.federation }} works badly ({{ $labels.reason }})
          description: etcd {{ $labels.federation }} has had the warning {{ $labels.reason }} for 10 minutes. Its status names the place and the remedy.
          runbook_url: RUNBOOKS/alerts/degraded.md
      # A new federation has a backup within a minute; an upgrade of the agents takes a few minutes.
      - alert: QuorateBackupMissing
        expr: quorate_backup_ready == 0 and quorate_voters > 0 unless quorate_backup_disabled == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: etcd {{ $labels.federation }} is not backed up
          description: For 30 minutes {{ $labels.federation }} has had no new backup, or too few clusters hold a copy. Its condition BackupReady contains the reason.
          runbook_url: RUNBOOKS/alerts/backup-missing.md
      - alert: QuorateClusterBackupOld
        expr: quorate_host_backup_age_seconds > 900 or up{job=~".*-cluster-etcd"} == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The etcd of this Kubernetes cluster is not backed up at {{ $labels.instance }}
          description: The pod {{ $labels.pod }} has no recent backup, or does not answer. Its log contains the reason.
          runbook_url: RUNBOOKS/alerts/cluster-backup-old.md
      - alert: QuoratePeerSilent
        expr: quorate_peer_age_seconds > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: the agent of cluster {{ $labels.peer }} is unreachable
          description: No message from the agent of cluster {{ $labels.peer }} for {{ $value | humanizeDuration }}. Its etcd may be healthy; membership changes may wait for it.
          runbook_url: RUNBOOKS/alerts/peer-silent.md
      # Above 400 ms quorate places no voters (TooFar).
      - alert: QuoratePeerFar
        expr: quorate_peer_rtt_seconds > 0.4
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: cluster {{ $labels.peer }} is too far away for voters
          description: The round trip to the agent of cluster {{ $labels.peer }} takes {{ $value | humanizeDuration }}. Elections of an etcd with voters at both sites may fail.
          runbook_url: RUNBOOKS/alerts/peer-far.md
      # Leaf certificates are valid for 90 days and renewed after 60: one that gets this old could not be renewed.
      - alert: QuorateCertificateExpiring
        expr: quorate_certificate_expiry_seconds < 14 * 24 * 3600
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: the certificate "{{ $labels.certificate }}" of an agent expires soon
          description: The certificate "{{ $labels.certificate }}" expires in {{ $value | humanizeDuration }}. Without it the agents cannot connect to each other.
          runbook_url: RUNBOOKS/alerts/certificate-expiring.md
      - alert: QuorateCertificateExpiresInDays
        expr: quorate_certificate_expiry_seconds < 3 * 24 * 3600
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: the certificate "{{ $labels.certificate }}" of an agent expires within three days
          description: The certificate "{{ $labels.certificate }}" expires in {{ $value | humanizeDuration }}. Without it the agents cannot connect to each other.
          runbook_url: RUNBOOKS/alerts/certificate-expiring.md
      - alert: QuorateBallotConflict
        expr: increase(quorate_refusals_total{reason="BallotConflict"}[15m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: clusters disagree about the bootstrap of an etcd
          description: This cluster belongs to another etcd of the same name than the one that it has to vote for. Nothing is started.
          runbook_url: RUNBOOKS/ballot-conflict.md
      # A counter that starts with its first event has not increased yet, so new series match too.
      - alert: QuoratePlanRejected
        expr: >-
          increase(quorate_rejected_plans_total[1h]) > 0
          or (quorate_rejected_plans_total > 0 unless quorate_rejected_plans_total offset 1h)
        labels:
          severity: warning
        annotations:
          summary: a step {{ $labels.kind }} did not pass the independent check
          description: The planner chose a step that the check refused. Nothing was changed; this is a bug in quorate.
          runbook_url: RUNBOOKS/alerts/plan-rejected.md
      # Only the active agent has this metric.
      - alert: QuorateAgentAbsent
        expr: absent(quorate_loop_seconds_count)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: no agent is active in this cluster, or none is scraped
          description: etcd keeps running without an agent, but lost members are not replaced, certificates not renewed and the leader not moved.
          runbook_url: RUNBOOKS/alerts/agent-absent.md
