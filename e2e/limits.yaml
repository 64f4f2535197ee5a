# Every limit that a suite or a benchmark is held to. A command fails if one of its figures is missing or beyond its
# limit. `make gen` writes this table into docs/reference/limits.md.
#
# A limit guards what the product has reached: it is the worst figure of docs/reference/measurements.md, and room for the noise. A
# `target` is what the product should reach. A figure that misses only its target is printed, and fails nothing.
#
# A limit is `at_most` or `at_least` a number. With `times` that number is multiplied by another figure of the same run,
# and with `above` it is added to one. A figure that has a value for each case or cluster must keep the limit in each.

- name: tests
  command: make test, make test-all, and every filter of them
  conditions: real etcd processes, several cases at a time
  limits:
    - {figure: passed, at_least: 1, what: tests that passed}
    - {figure: failed, at_most: 0, what: tests that failed}
    - {figure: skipped, at_most: 0, what: tests that are marked as ignored}
    - {figure: lost, at_most: 0, what: acknowledged writes that are missing at some voter}

- name: cases
  command: every run that contains the case
  conditions: no other case runs beside one that measures a gap; beside five others, a gap of 1056 ms was measured
  limits:
    - {figure: leader_removal_gap_ms, at_most: 999, what: "longest time without a write while the leader is removed, which is less than an election takes"}
    - {figure: agents_killed_gap_ms, at_most: 999, what: longest time without a write while all agents are killed and started again}
    - {figure: lost_site_s, at_most: 90, what: from the first command for a machine that replaces a lost one to three voters}
    - {figure: lost_site_gap_ms, at_most: 500, what: "longest time without a write meanwhile and during the restarts that follow, with all data in memory"}
    - {figure: flood_growth_kib, at_most: 65535, what: "growth of an agent that receives 20,000 messages about 5,000 unknown federations"}
    - {figure: snapshots_for_300_users, at_most: 10, what: full snapshots while 300 users are created one after the other}
    - {figure: snapshot_memory_mib, at_most: 64, what: "memory of `quorate snapshot` for a database of 4 GiB"}
    - {figure: writes_memory_mib, at_most: 64, what: "memory of `quorate space --writes` for a million distinct keys"}

- name: operations
  command: make operations
  conditions: all members on one disk, six cases at a time on two cores, round trips of up to 250 ms
  limits:
    - {figure: longest_planned_gap_ms, at_most: 2000, what: longest time without a write during planned changes}

- name: day2
  command: make day2
  conditions: three voters with their data in memory, and one case at a time for each processor of an otherwise idle machine; on one shared disk up to 862 ms were measured
  limits:
    - {figure: longest_gap_ms, at_most: 300, what: "longest time without a write during upgrades, defragmentation and rotations"}
    - {figure: lease_gap_ms, at_most: 1000, what: longest time between two renewals of a lease}
    - {figure: rolling_restart_s, at_most: 30, what: from a changed setting until all three voters run with it}
    - {figure: nospace_s, at_most: 60, what: "from `quorate space --reclaim` to the next write, with a quota of 64 MiB on a disk"}
    - {figure: wake_s, at_most: 15, what: from the end of a hibernation to the next write}
    - {figure: cluster_ids, at_most: 1, what: etcd clusters that a case has seen}

- name: kubernetes
  command: every run that contains the case
  conditions: a debug build in three Kubernetes clusters on one machine, with up to one case for each processor
  limits:
    - {figure: gaps_ms, at_most: 5000, what: "longest time without a write in any case, also when a member or a cluster is lost"}
    - {figure: api_server_away_gap_ms, at_most: 999, what: "longest time without a write while an API server is away, which is less than an election takes"}
    - {figure: moved_gap_ms, at_most: 20000, what: "longest time without a write when all load balancers get other addresses while no agent runs"}
    - {figure: quorate_s, at_most: 60, what: from the manifest in three clusters to three settled voters}
    - {figure: first_write_s, at_most: 120, what: "from `mesh install` in three fresh clusters to the first write"}
    - {figure: new_user_ms, at_most: 5000, what: from the creation of an EtcdUser to its first write}

- name: applications
  suite: kubernetes
  command: every run that contains the case
  conditions: a kube-apiserver in each of three Kubernetes clusters on one machine uses the etcd, and no other case runs
  limits:
    - {figure: planned_gap_ms, at_most: 500, what: "longest time without a created object while members are replaced, added and removed"}
    - {figure: drained_gap_ms, at_most: 1000, target: 500, what: longest time without a created object while the node of the local member is drained}
    - {figure: killed_gap_ms, at_most: 3000, what: longest time without a created object when the local member is killed}
    - {figure: leader_cluster_off_gap_ms, at_most: 5000, what: longest time without a created object when the cluster of the leader is switched off}
    - {figure: site_off_gap_ms, at_most: 5000, what: longest time without a created object when one of two clusters or their tiebreaker is switched off}
    - {figure: switchover_gap_ms, at_most: 5000, what: longest time without a created object while all voters move to a standby and back}
    - {figure: slowest_heal_s, at_most: 15, what: time until the agent has created a deleted object again}

- name: demo
  command: make measure ARGS=demo
  conditions: four sites on one idle machine
  limits:
    - {figure: lost, at_most: 0, what: acknowledged writes that are missing at some voter}
    - {figure: cluster_ids, at_most: 1, what: etcd clusters that were seen}
    - {figure: quorate_ms, at_most: 5000, what: from the start of the last agent to the first write}
    - {figure: voters_ms, at_most: 25000, what: from the start of the last agent to three settled voters}
    - {figure: replace_ms, at_most: 20000, what: from the loss of a data directory to three settled voters}
    - {figure: planned_gap_ms, at_most: 300, what: longest time without a write during planned changes}
    - {figure: move_gap_ms, at_most: 300, what: the same while all voters move to other sites}
    - {figure: failover_gap_ms, at_most: 1.2, times: failover_bare_ms, what: "time without a write when the leader's site fails, beside a plain etcd"}
    - {figure: backup_sites, at_least: 2, what: other sites that hold a backup after a minute}

- name: bench-plan
  command: make bench-plan
  conditions: a release build, seven voters at five sites
  limits:
    - {figure: plan_us, at_most: 100, what: median time of one decision of the planner}
    - {figure: views, at_least: 1000, what: situations that were measured}

- name: bench-agent
  command: make bench-agent
  conditions: a release build with 1,000 idle federations, a real API server and simulated members
  limits:
    - {figure: cpu_cores, at_most: 0.25, target: 0.15, what: processor cores that one agent uses}
    - {figure: rss_mib, at_most: 295, target: 160, what: resident memory of one agent}
    - {figure: status_ms, at_most: 2500, target: 1000, what: from a change of a member until the API server shows it}

- name: bench-peers
  command: make bench-peers
  conditions: a release build beside that of 0.3, whose members dial directly; all sites on one machine, without a delay between them
  limits:
    - {figure: put_p50_us, at_most: 1.3, target: 1.1, times: direct_put_p50_us, what: median time of a write through the supervisors}
    - {figure: put_p99_us, at_most: 1.3, target: 1.1, times: direct_put_p99_us, what: 99th percentile of that time}
    - {figure: snapshot_ms, at_most: 1.4, target: 1.1, times: direct_snapshot_ms, what: median time of a raft snapshot through a supervisor}
    - {figure: more_supervisor_kib, at_most: 4096, target: 2048, what: additional memory of a supervisor}

- name: bench-gateway
  command: make bench-gateway
  conditions: a release build with 1,000 routes, beside a direct connection and HAProxy on the same machine
  limits:
    - {figure: put_p99_us, at_most: 1.3, target: 1.15, times: direct_put_p99_us, what: 99th percentile of the time of a write through the gateway}
    - {figure: snapshot_ms, at_most: 1.4, target: 1, times: haproxy_snapshot_ms, what: median time of a raft snapshot through the gateway}
    - {figure: rss_mib, at_most: 32, what: "peak of the resident memory of the gateway, with 1,000 open connections"}

- name: bench-stall
  command: make bench-stall
  conditions: a release build with 2.4 GiB of data and 100,000 leases, beside a plain etcd on the same machine
  limits:
    - {figure: put_p999_ms, at_most: 1.2, times: bare_put_p999_ms, what: 99.9th percentile of the time of a write}
    - {figure: put_max_ms, at_most: 300, above: bare_put_max_ms, what: slowest write}
    - {figure: keepalive_max_ms, at_most: 1500, what: slowest renewal of a lease}
    - {figure: failed, at_most: 4, above: bare_failed, what: "failed writes; a change of leader may drop one of each of the four writers"}
    - {figure: backup_gap_s, at_most: 60, what: "longest time without a new backup, at an interval of 30 s"}
    - {figure: members_compared, at_least: 1, what: members whose data were compared with the leader's}
    - {figure: full_backups, at_least: 1, what: full snapshots during the run}
    - {figure: incremental_backups, at_least: 0.5, times: backup_intervals, what: incremental backups during the run}

- name: bench-backup
  command: make bench-backup
  conditions: a release build beside etcd-backup-restore, with 1 GiB and 200,000 later revisions in memory
  limits:
    - {figure: restore_x, at_least: 25, target: 50, what: how many times faster a restore is}
    - {figure: restore_memory_x, at_least: 50, what: how many times less memory it needs}
    - {figure: compact_x, at_least: 10, target: 45, what: how many times faster a compaction is}
    - {figure: compact_memory_x, at_least: 45, target: 50, what: how many times less memory it needs}
    - {figure: full_x, at_least: 7, target: 22, what: how many times faster a full snapshot is}
    - {figure: full_memory_mib, at_most: 70, target: 64, what: memory of a full snapshot}
    - {figure: restore_encrypted_x, at_most: 1.4, target: 1.2, what: how many times longer a restore takes with encryption}
    - {figure: compact_encrypted_x, at_most: 1.2, what: how many times longer a compaction takes with encryption}
    - {figure: full_encrypted_x, at_most: 1.3, target: 1.2, what: how many times longer a full snapshot takes with encryption}
    - {figure: diff_x, at_least: 22, target: 30, what: how many times faster the difference of a prefix is than a restore and two reads}
    - {figure: diff_memory_mib, at_most: 64, what: memory of that difference}
