# Prometheus alerting rules for Kubernetes clusters. Load them if you scrape the Kubernetes managers.
# The annotation `runbook` names the entry of the manual for each alert.
groups:
  - name: mesoraft-kubernetes
    rules:
      - alert: MesoraftKubernetesNoManager
        expr: sum(mesoraft_kubernetes_manager_active) == 0 or absent(mesoraft_kubernetes_manager_active)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "No Kubernetes manager is active, so no cluster is repaired or backed up."
          runbook: "docs/kubernetes/troubleshooting.md#no-manager-is-active"

      - alert: MesoraftKubernetesNoQuorum
        expr: mesoraft_kubernetes_cluster_members_healthy <= mesoraft_kubernetes_cluster_members_wanted / 2
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "Most control plane members of {{ $labels.name }} are not healthy."
          runbook: "docs/kubernetes/troubleshooting.md#the-control-plane-has-no-quorum"

      - alert: MesoraftKubernetesMemberDown
        expr: mesoraft_kubernetes_cluster_members_healthy < mesoraft_kubernetes_cluster_members_wanted
        for: 8m
        labels: { severity: ticket }
        annotations:
          summary: "A control plane member of {{ $labels.name }} is not healthy."
          runbook: "docs/kubernetes/troubleshooting.md#a-member-or-node-is-down"

      - alert: MesoraftKubernetesNodeDown
        expr: mesoraft_kubernetes_cluster_nodes_ready < mesoraft_kubernetes_cluster_nodes_wanted
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "A node of {{ $labels.name }} is not ready."
          runbook: "docs/kubernetes/troubleshooting.md#a-member-or-node-is-down"

      - alert: MesoraftKubernetesEtcdAlarm
        expr: mesoraft_kubernetes_cluster_etcd_alarms > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "The etcd of {{ $labels.name }} has an alarm that the manager cannot clear, and rejects writes."
          runbook: "docs/kubernetes/troubleshooting.md#etcd-is-full-or-corrupt"

      - alert: MesoraftKubernetesEtcdNearlyFull
        expr: mesoraft_kubernetes_cluster_etcd_used_bytes > 0.75 * mesoraft_kubernetes_cluster_etcd_quota_bytes
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The objects of {{ $labels.name }} fill three quarters of the quota of etcd."
          runbook: "docs/kubernetes/troubleshooting.md#etcd-is-full-or-corrupt"

      - alert: MesoraftKubernetesOutOfMemory
        expr: mesoraft_kubernetes_cluster_memory_kills > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "A control plane program of {{ $labels.name }} was killed for memory."
          runbook: "docs/kubernetes/troubleshooting.md#a-program-ran-out-of-memory"

      - alert: MesoraftKubernetesBackupOld
        expr: mesoraft_kubernetes_cluster_backup_age_seconds > 2 * mesoraft_kubernetes_cluster_backup_interval_seconds
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The newest backup of {{ $labels.name }} is {{ $value | humanizeDuration }} old."
          runbook: "docs/kubernetes/troubleshooting.md#backups-fail"

      - alert: MesoraftKubernetesCertificatesExpire
        expr: mesoraft_kubernetes_cluster_certificates_expire_seconds - time() < 14 * 86400
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "A certificate of {{ $labels.name }} expires within 14 days."
          runbook: "docs/kubernetes/troubleshooting.md#certificates-expire"
