# Prometheus alerting rules. The annotation `runbook` names the entry of the manual for each alert.
# The rules expect the jobs `mesoraft` for the masters, and `mesoraft-relay`, `mesoraft-agent` and `mesoraft-manager`.
groups:
  - name: mesoraft
    rules:
      - alert: MesoraftNoLeader
        expr: sum(mesoraft_master_elected) == 0 or absent(mesoraft_master_elected)
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "The cluster has no leader. Tasks keep running, but cannot be launched or killed."
          runbook: "docs/operating/troubleshooting.md#no-leader"

      # Also whatever has no alert of its own.
      - alert: MesoraftDegraded
        expr: max(mesoraft_health_degraded{job="mesoraft"}) > 0
        for: 8m
        labels: { severity: ticket }
        annotations:
          summary: "The cluster is degraded; run mesoraft status."
          runbook: "docs/operating/troubleshooting.md#the-cluster-is-degraded"

      - alert: MesoraftNoSpareMaster
        expr: count(up{job="mesoraft"} == 1) <= floor(max(mesoraft_raft_voters{job="mesoraft"}) / 2) + 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "Only {{ $value }} masters are up; the cluster cannot tolerate another failure."
          runbook: "docs/operating/troubleshooting.md#a-master-is-down"

      - alert: MesoraftNoFailover
        expr: max(mesoraft_raft_health_findings{job="mesoraft", kind="no_failover"}) > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "The cluster would not survive losing its leader; run mesoraft status for the cause."
          runbook: "docs/operating/troubleshooting.md#no-failover-is-possible"

      - alert: MesoraftPeerUnreachable
        expr: mesoraft_raft_peers_unreachable > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Master {{ $labels.instance }} cannot reach {{ $value }} other members."
          runbook: "docs/operating/troubleshooting.md#masters-cannot-reach-each-other"

      - alert: MesoraftMasterUnfit
        expr: max by (peer) (mesoraft_raft_peer_unfit{job="mesoraft"}) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Master {{ $labels.peer }} is stuck, or cut off from clients or agents; run mesoraft status."
          runbook: "docs/operating/troubleshooting.md#a-master-is-unfit-to-lead"

      - alert: MesoraftHostWarning
        expr: mesoraft_system_host_warnings > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} reports stalled DNS, logs or files, or a forwarded framework; run mesoraft status."
          runbook: "docs/operating/troubleshooting.md#a-host-has-a-fault"

      - alert: MesoraftLogLinesDropped
        expr: increase(mesoraft_logging_dropped_lines_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} drops log lines, because their reader has stalled."
          runbook: "docs/operating/troubleshooting.md#a-host-has-a-fault"

      - alert: MesoraftMasterDown
        expr: up{job="mesoraft"} == 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "Master {{ $labels.instance }} is not responding."
          runbook: "docs/operating/troubleshooting.md#a-master-is-down"

      - alert: MesoraftServiceDown
        expr: up{job=~"mesoraft-(relay|agent|manager)"} == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The {{ $labels.job }} at {{ $labels.instance }} is not responding."
          runbook: "docs/operating/troubleshooting.md#a-service-is-down"

      - alert: MesoraftDiskFull
        expr: mesoraft_raft_disk_full == 1
        labels: { severity: page }
        annotations:
          summary: "The disk of master {{ $labels.instance }} is full; it cannot acknowledge writes."
          runbook: "docs/operating/troubleshooting.md#a-disk-is-full"

      - alert: MesoraftDiskHangs
        expr: mesoraft_raft_sync_seconds >= 3
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "A sync on master {{ $labels.instance }} takes {{ $value }} s."
          runbook: "docs/operating/troubleshooting.md#a-disk-is-slow-or-a-master-lags"

      - alert: MesoraftDataDamaged
        expr: mesoraft_raft_health_findings{kind="damaged"} > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} reports a master whose repair does not finish; run mesoraft status."
          runbook: "docs/operating/troubleshooting.md#data-is-damaged"

      - alert: MesoraftStateDisputed
        expr: mesoraft_raft_health_findings{kind="state_disputed"} > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} reports that the masters' states differ, and none has a majority."
          runbook: "docs/operating/troubleshooting.md#the-masters-disagree"

      - alert: MesoraftDataRepaired
        expr: mesoraft_raft_recent_repairs > 0
        labels: { severity: ticket }
        annotations:
          summary: "Master {{ $labels.instance }} has repaired its data within the last day."
          runbook: "docs/operating/troubleshooting.md#data-was-repaired"

      - alert: MesoraftCertificateDefect
        expr: mesoraft_tls_certificate_defects > 0
        labels: { severity: page }
        annotations:
          summary: "Peers reject the {{ $labels.port }} certificate of {{ $labels.instance }}."
          runbook: "docs/operating/troubleshooting.md#a-certificate-is-rejected"

      - alert: MesoraftCertificateExpiring
        expr: mesoraft_tls_certificates_expiring > 0
        labels: { severity: ticket }
        annotations:
          summary: "A {{ $labels.port }} certificate or CA of {{ $labels.instance }} expires soon."
          runbook: "docs/operating/troubleshooting.md#a-certificate-needs-renewal"

      - alert: MesoraftPeerCertificateExpiring
        expr: max(mesoraft_tls_peer_certificates_expiring) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} certificates of agents or clients need renewal; mesoraft status names them."
          runbook: "docs/operating/troubleshooting.md#a-certificate-needs-renewal"

      - alert: MesoraftRenewalRejected
        expr: mesoraft_tls_renewal_rejected == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} rejects its new {{ $labels.port }} certificate files; fix them before it restarts."
          runbook: "docs/operating/troubleshooting.md#a-certificate-needs-renewal"

      - alert: MesoraftMasterLags
        expr: scalar(max(mesoraft_raft_commit_index)) - mesoraft_raft_applied_index > 10000
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "Master {{ $labels.instance }} is {{ $value }} log entries behind."
          runbook: "docs/operating/troubleshooting.md#a-disk-is-slow-or-a-master-lags"

      - alert: MesoraftElectionsWithoutReason
        expr: increase(mesoraft_raft_elections_by_timer_total[1h]) > 3
        labels: { severity: ticket }
        annotations:
          summary: "Master {{ $labels.instance }} repeatedly timed out waiting for the leader."
          runbook: "docs/operating/troubleshooting.md#elections-are-frequent"

      - alert: MesoraftSlowLog
        expr: increase(mesoraft_master_leads_doubted_total[10m]) > 10 or mesoraft_registrar_queued_operations > 1000
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "Writes are delayed by the masters' disks or network."
          runbook: "docs/operating/troubleshooting.md#a-disk-is-slow-or-a-master-lags"

      - alert: MesoraftAgentsAway
        expr: sum(mesoraft_master_slaves_disconnected + mesoraft_master_slaves_recovered) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} agents are not connected and will soon be marked unreachable."
          runbook: "docs/operating/troubleshooting.md#agents-are-disconnected"

      - alert: MesoraftAgentsUnreachable
        expr: sum(mesoraft_master_slaves_unreachable) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} agents are marked unreachable."
          runbook: "docs/operating/troubleshooting.md#agents-are-disconnected"

      - alert: MesoraftAgentsUnregistered
        expr: max(mesoraft_raft_health_findings{kind="agents_unregistered"}) > 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "Agents respond but do not register; run mesoraft status for the cause."
          runbook: "docs/operating/troubleshooting.md#agents-do-not-register"

      - alert: MesoraftAgentsImpaired
        expr: sum(mesoraft_master_slaves_impaired) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} agents cannot start tasks; run mesoraft status for the cause."
          runbook: "docs/operating/troubleshooting.md#agents-cannot-start-tasks"

      - alert: MesoraftFrameworksAway
        expr: sum(mesoraft_master_frameworks_disconnected) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} frameworks are disconnected; their tasks will be killed when the failover timeout expires."
          runbook: "docs/operating/troubleshooting.md#a-framework-is-disconnected"

      - alert: MesoraftRequestsStuck
        expr: mesoraft_master_stuck_requests{agent!=""} > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} launches, kills or operations are stuck on agent {{ $labels.agent }}; run mesoraft explain."
          runbook: "docs/operating/troubleshooting.md#a-task-does-not-start-or-stop"

      - alert: MesoraftTasksLost
        expr: sum(increase(mesoraft_master_tasks_lost_total[10m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} tasks were lost."
          runbook: "docs/operating/troubleshooting.md#agents-are-disconnected"

      - alert: MesoraftStoreNearlyFull
        expr: >-
          max(mesoraft_zookeeper_nodes / mesoraft_zookeeper_nodes_limit) > 0.8
          or max(mesoraft_zookeeper_bytes / mesoraft_zookeeper_bytes_limit) > 0.8
        labels: { severity: ticket }
        annotations:
          summary: "The ZooKeeper store is near --zk_max_nodes or --zk_max_total_bytes, where it rejects writes."
          runbook: "docs/operating/troubleshooting.md#the-zookeeper-store-is-filling-up"

      - alert: MesoraftStoreQuotaExceeded
        expr: max(mesoraft_zookeeper_quotas_exceeded) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} subtrees of the ZooKeeper store exceed their quota; run mesoraft status."
          runbook: "docs/operating/troubleshooting.md#the-zookeeper-store-is-filling-up"

      - alert: MesoraftBackupFails
        expr: mesoraft_health_findings{topic="backups-fail"} > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Master {{ $labels.instance }} cannot write its backups; run mesoraft status."
          runbook: "docs/operating/troubleshooting.md#backups-fail"

      - alert: MesoraftBackupOld
        expr: mesoraft_backup_age_seconds > 2 * mesoraft_backup_interval_seconds
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The newest backup of master {{ $labels.instance }} is {{ $value | humanizeDuration }} old."
          runbook: "docs/operating/troubleshooting.md#backups-fail"
