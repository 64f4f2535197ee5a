# promtool test rules: each alert fires, alone and not early, and none does during planned work.
rule_files: [../../charts/quorate/files/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: silent during an upgrade with a soak time of five minutes, and a defragmentation after it
    input_series:
      - &agent {series: quorate_loop_seconds_count, values: 0+60x3000}
      - {series: quorate_voters, values: 3x180}
      - {series: quorate_voters_alive, values: 3x60 2 2 3x5 2 2 3x5 2 2 3 2 2 3 2 2 3 2 2 3x90}
      - {series: quorate_margin, values: 1x60 0 0 1x5 0 0 1x5 0 0 1 0 0 1 0 0 1 0 0 1x90}
      - {series: quorate_restarts_due, values: 0x59 3 3 3 2x7 1x7 3 3 3 2 2 2 1 1 1 0x90}
      - {series: quorate_etcd_minors, values: 1x62 2x15 1x100}
      - {series: quorate_leader_changes_total, values: 0x76 1 1 2x6 3x95}
      - {series: quorate_db_size_bytes, values: 1700x87 800x92}
      - {series: quorate_db_in_use_bytes, values: 800x180}
      - {series: quorate_quota_bytes, values: 2000x60 0 0 2000x117}
      - {series: 'quorate_alarm{alarm="NOSPACE"}', values: 0x180}
      - {series: quorate_backup_ready, values: 1x76 0x3 1x100}
      - {series: quorate_peer_age_seconds, values: 1x60 70 1x119}
      - {series: quorate_peer_rtt_seconds, values: 0.15x60 0.5 0.15x119}
      - {series: quorate_certificate_expiry_seconds, values: 2592000-60x180}
      - {series: 'quorate_refusals_total{reason="HealthUnproven"}', values: 0x60 1+1x119}
    promql_expr_test:
      - {expr: &ever 'count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[2d]))', eval_time: 175m}
  - name: silent during a hibernation and after it
    input_series:
      - *agent
      - {series: quorate_voters, values: 3x10 0x120 3x60}
      - {series: quorate_voters_alive, values: 3x10 0x121 3x59}
      - {series: quorate_margin, values: 1x10 0x120 -2 1x59}
      - {series: quorate_backup_ready, values: 1x10 0x122 1x58}
      - {series: quorate_db_size_bytes, values: 900x10 0x121 900x59}
      - {series: quorate_db_in_use_bytes, values: 800x10 0x121 800x59}
      - {series: quorate_quota_bytes, values: 2000x10 0x121 2000x59}
    promql_expr_test:
      - {expr: *ever, eval_time: 190m}
      - {expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 190m}
  - name: QuorateQuorumLost fires
    input_series:
      - *agent
      - {series: 'quorate_voters', values: 3x30}
      - {series: 'quorate_voters_alive', values: 1x30}
      - {series: 'quorate_margin', values: -1x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 0m}
      - {expr: *firing, eval_time: 1m, exp_samples: [{labels: '{alertname="QuorateQuorumLost"}', value: 1}]}
  - name: QuorateNoMargin fires
    input_series:
      - *agent
      - {series: 'quorate_voters', values: 3x30}
      - {series: 'quorate_voters_alive', values: 2x30}
      - {series: 'quorate_margin', values: 0x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m}
      - {expr: *firing, eval_time: 5m, exp_samples: [{labels: '{alertname="QuorateNoMargin"}', value: 1}]}
  - name: QuorateVoterMissing fires
    input_series:
      - *agent
      - {series: 'quorate_voters', values: 5x30}
      - {series: 'quorate_voters_alive', values: 4x30}
      - {series: 'quorate_margin', values: 1x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="QuorateVoterMissing"}', value: 1}]}
  - name: QuorateAlarm fires
    input_series:
      - *agent
      - {series: 'quorate_alarm{alarm="NOSPACE"}', values: 1x5}
      - {series: 'quorate_alarm{alarm="CORRUPT"}', values: 0x5}
    promql_expr_test:
      - {expr: *firing, eval_time: 0m}
      - {expr: *firing, eval_time: 1m, exp_samples: [{labels: '{alertname="QuorateAlarm"}', value: 1}]}
  - name: QuorateQuotaFilling fires
    input_series:
      - *agent
      - {series: 'quorate_db_in_use_bytes', values: 600+0.5x200}
      - {series: 'quorate_quota_bytes', values: 2000x200}
    promql_expr_test:
      - {expr: *firing, eval_time: 59m}
      - {expr: *firing, eval_time: 70m, exp_samples: [{labels: '{alertname="QuorateQuotaFilling"}', value: 1}]}
  - name: QuorateQuotaFilling fires near the quota
    input_series:
      - *agent
      - {series: 'quorate_db_size_bytes', values: 1850x200}
      - {series: 'quorate_quota_bytes', values: 2000x200}
    promql_expr_test:
      - {expr: *firing, eval_time: 59m}
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="QuorateQuotaFilling"}', value: 1}]}
  - name: QuoratePlannedWorkStuck fires
    input_series:
      - *agent
      - {series: 'quorate_restarts_due', values: 3 2x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m}
      - {expr: *firing, eval_time: 16m, exp_samples: [{labels: '{alertname="QuoratePlannedWorkStuck"}', value: 1}]}
  - name: QuorateVersionsMixed fires
    input_series:
      - *agent
      - {series: 'quorate_etcd_minors', values: 2x1500}
    promql_expr_test:
      - {expr: *firing, eval_time: 23h}
      - {expr: *firing, eval_time: 24h, exp_samples: [{labels: '{alertname="QuorateVersionsMixed"}', value: 1}]}
  - name: QuorateLeaderUnstable fires
    input_series:
      - *agent
      - {series: 'quorate_leader_changes_total', values: 0x20 1 2 3 4x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 23m}
      - {expr: *firing, eval_time: 25m, exp_samples: [{labels: '{alertname="QuorateLeaderUnstable"}', value: 1}]}
  - name: QuorateEpochConflict fires
    input_series:
      - *agent
      - {series: 'quorate_unresolved{reason="EpochConflict"}', values: 1x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 0m}
      - {expr: *firing, eval_time: 1m, exp_samples: [{labels: '{alertname="QuorateEpochConflict"}', value: 1}]}
  - name: QuorateOldSiteUnconfirmed fires
    input_series:
      - *agent
      - {series: 'quorate_unresolved{reason="OldSiteUnconfirmed"}', values: _ _ 1x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m}
      - {expr: *firing, eval_time: 20m, exp_samples: [{labels: '{alertname="QuorateOldSiteUnconfirmed"}', value: 1}]}
  - name: QuorateStandbyNotReady fires
    input_series:
      - *agent
      - {series: 'quorate_standby_ready', values: 1 0x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m}
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="QuorateStandbyNotReady"}', value: 1}]}
  - name: QuorateDivergentData fires
    input_series:
      - *agent
      - {series: 'quorate_unresolved{reason="DivergentData"}', values: 1x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m}
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="QuorateDivergentData"}', value: 1}]}
  - name: QuorateStalled fires
    input_series:
      - *agent
      - {series: 'quorate_unresolved{reason="RestoreInterrupted"}', values: 1x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m}
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="QuorateStalled"}', value: 1}]}
  - name: QuorateDegraded fires
    input_series:
      - *agent
      - {series: 'quorate_degraded', values: 1x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m}
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="QuorateDegraded"}', value: 1}]}
  - name: QuorateBackupMissing fires
    input_series:
      - *agent
      - {series: 'quorate_voters', values: 3x40}
      - {series: 'quorate_backup_ready', values: 0x40}
    promql_expr_test:
      - {expr: *firing, eval_time: 29m}
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="QuorateBackupMissing"}', value: 1}]}
  - name: QuorateClusterBackupOld fires
    input_series:
      - *agent
      - {series: 'quorate_host_backup_age_seconds', values: 1+60x40}
    promql_expr_test:
      - {expr: *firing, eval_time: 29m}
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="QuorateClusterBackupOld"}', value: 1}]}
  - name: QuoratePeerSilent fires
    input_series:
      - *agent
      - {series: 'quorate_peer_age_seconds', values: 61+60x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m}
      - {expr: *firing, eval_time: 5m, exp_samples: [{labels: '{alertname="QuoratePeerSilent"}', value: 1}]}
  - name: QuoratePeerFar fires
    input_series:
      - *agent
      - {series: 'quorate_peer_rtt_seconds', values: 0.45x20}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m}
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="QuoratePeerFar"}', value: 1}]}
  - name: QuorateCertificateExpiring fires
    input_series:
      - *agent
      - {series: 'quorate_certificate_expiry_seconds', values: 1200000-60x70}
    promql_expr_test:
      - {expr: *firing, eval_time: 59m}
      - {expr: *firing, eval_time: 60m, exp_samples: [{labels: '{alertname="QuorateCertificateExpiring"}', value: 1}]}
  - name: QuorateCertificateExpiresInDays fires
    input_series:
      - *agent
      - {series: 'quorate_certificate_expiry_seconds', values: 250000-60x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m}
      - {expr: *firing, eval_time: 5m, exp_samples: [{labels: '{alertname="QuorateCertificateExpiresInDays"}', value: 1}]}
  - name: QuorateBallotConflict fires
    input_series:
      - *agent
      - {series: 'quorate_refusals_total{reason="BallotConflict"}', values: 1+1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m}
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="QuorateBallotConflict"}', value: 1}]}
  - name: QuoratePlanRejected fires
    input_series:
      - *agent
      - {series: 'quorate_rejected_plans_total', values: _ 1x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 0m}
      - {expr: *firing, eval_time: 1m, exp_samples: [{labels: '{alertname="QuoratePlanRejected"}', value: 1}]}
  - name: QuorateAgentAbsent fires
    input_series:
      - {series: 'quorate_loop_seconds_count', values: 1 stale}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m}
      - {expr: *firing, eval_time: 6m, exp_samples: [{labels: '{alertname="QuorateAgentAbsent"}', value: 1}]}
