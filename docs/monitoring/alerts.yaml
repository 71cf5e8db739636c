# Alerts for Prometheus; docs/operating/monitoring.md says what to do about each.
# The masters are scraped as the job `mesoraft`, each of them.
groups:
  - name: mesoraft
    rules:
      - alert: MesoraftNoLeader
        expr: sum(mesoraft_master_elected) == 0 or absent(mesoraft_master_elected)
        for: 30s
        labels: { severity: page }
        annotations: { summary: No master leads. Tasks run on; nothing can be launched or killed. }

      - alert: MesoraftNoSpareMaster
        expr: count(up{job="mesoraft"} == 1) <= floor(max(mesoraft_raft_voters) / 2) + 1
        for: 2m
        labels: { severity: page }
        annotations: { summary: "The next master that fails stops the cluster: only {{ $value }} answer." }

      - alert: MesoraftNoFailover
        expr: max(mesoraft_raft_health_findings{kind="no_failover"}) > 0
        for: 2m
        labels: { severity: page }
        annotations: { summary: "The cluster would not survive losing its leader; mesoraft status names the cause." }

      - alert: MesoraftPeerUnreachable
        expr: mesoraft_raft_peers_unreachable > 0
        for: 5m
        labels: { severity: ticket }
        annotations: { summary: "The master {{ $labels.instance }} cannot reach {{ $value }} other members." }

      - alert: MesoraftMasterDown
        expr: up{job="mesoraft"} == 0
        for: 2m
        labels: { severity: ticket }
        annotations: { summary: "The master {{ $labels.instance }} does not answer." }

      - alert: MesoraftDiskFull
        expr: mesoraft_raft_disk_full == 1
        labels: { severity: page }
        annotations: { summary: "The disk of the master {{ $labels.instance }} is full; it takes no part in decisions." }

      - alert: MesoraftDiskHangs
        expr: mesoraft_raft_sync_seconds >= 3
        for: 1m
        labels: { severity: page }
        annotations: { summary: "A sync on the master {{ $labels.instance }} takes {{ $value }} s." }

      - alert: MesoraftCertificateDefect
        expr: mesoraft_tls_certificate_defects > 0
        labels: { severity: page }
        annotations: { summary: "Peers reject the {{ $labels.port }} certificate of the master {{ $labels.instance }}." }

      - alert: MesoraftCertificateExpiring
        expr: mesoraft_tls_certificates_expiring > 0
        labels: { severity: ticket }
        annotations: { summary: "A {{ $labels.port }} certificate or authority of the master {{ $labels.instance }} expires soon." }

      - alert: MesoraftRenewalRejected
        expr: mesoraft_tls_renewal_rejected == 1
        for: 5m
        labels: { severity: ticket }
        annotations: { summary: "The master {{ $labels.instance }} rejects its new {{ $labels.port }} certificate files; fix them before it restarts." }

      - alert: MesoraftMasterLags
        expr: scalar(max(mesoraft_raft_commit_index)) - mesoraft_raft_applied_index > 10000
        for: 2m
        labels: { severity: ticket }
        annotations: { summary: "The master {{ $labels.instance }} is {{ $value }} log entries behind." }

      - alert: MesoraftElectionsWithoutReason
        expr: increase(mesoraft_raft_elections_by_timer_total[1h]) > 3
        labels: { severity: ticket }
        annotations: { summary: "The master {{ $labels.instance }} took a living leader for dead, or was cut off." }

      - alert: MesoraftSlowLog
        expr: increase(mesoraft_master_leads_doubted_total[10m]) > 10 or mesoraft_registrar_queued_operations > 1000
        for: 2m
        labels: { severity: ticket }
        annotations: { summary: "Changes wait for the disks or the network of the masters." }

      - alert: MesoraftAgentsAway
        expr: sum(mesoraft_master_slaves_disconnected + mesoraft_master_slaves_recovered) > 0
        for: 5m
        labels: { severity: page }
        annotations: { summary: "{{ $value }} agents are not connected and will be given up soon, and their tasks started elsewhere." }

      - alert: MesoraftAgentsUnreachable
        expr: sum(mesoraft_master_slaves_unreachable) > 0
        labels: { severity: ticket }
        annotations: { summary: "{{ $value }} agents were given up." }

      - alert: MesoraftFrameworksAway
        expr: sum(mesoraft_master_frameworks_disconnected) > 0
        for: 5m
        labels: { severity: ticket }
        annotations: { summary: "{{ $value }} frameworks are not connected; their tasks are killed after their failover timeout." }

      - alert: MesoraftTasksLost
        expr: sum(increase(mesoraft_master_tasks_lost_total[10m])) > 0
        labels: { severity: ticket }
        annotations: { summary: "{{ $value }} tasks were lost." }
