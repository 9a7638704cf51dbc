# Alerts for ACP, written by `acpctl metrics setup DIR`.
# Every voter with a quorum exports the state of the whole cluster, so the rules combine their rows.
groups:
  - name: acp
    rules:
      # If no voter answers, as during the reboot of the only one, the last known value counts.
      - record: acp:node_maintenance
        expr: |
          max by (cluster, node) (acp_node_maintenance)
          or max by (cluster, node) (last_over_time(acp_node_maintenance[15m]))

      - alert: AcpNodeDown
        expr: max by (cluster, node) (acp_node_up) == 0 unless acp:node_maintenance == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.node }} is down or cut off. See: acpctl health"

      - alert: AcpNoQuorum
        expr: max by (cluster, node) (acp_quorum) == 0 unless acp:node_maintenance == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.node }} has no contact with a quorum of the voters. See on that node: acpctl status"

      # A node that the cluster reports as down has its own alert.
      - alert: AcpUnreachable
        expr: |
          max by (cluster, node) (label_replace(up{job="acp"}, "node", "$1", "instance", "(.*)")) == 0
          unless max by (cluster, node) (acp_node_up) == 0
          unless acp:node_maintenance == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape node {{ $labels.node }}. Its page Targets shows the reason."

      - alert: AcpSystemDown
        expr: |
          max by (cluster, node, project, system) (acp_system_should_run) == 1
          and (
            max by (cluster, node, project, system) (acp_system_running) == 0
            or max by (cluster, node, project, system) (acp_system_healthy) == 0
          )
          unless on (cluster, node) acp:node_maintenance == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "System {{ $labels.system }} does not run, or is not healthy. See: acpctl show {{ $labels.system }}"

      - alert: AcpPoolFull
        expr: max by (cluster, node, pool) (acp_pool_used_bytes / acp_pool_size_bytes) >= 0.9
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Pool {{ $labels.pool }} on {{ $labels.node }} is {{ $value | humanizePercentage }} full."

      - alert: AcpBackupOld
        expr: |
          time() - max by (cluster, project, system, repository) (acp_backup_last_success_timestamp_seconds)
          > 2 * max by (cluster, project, system, repository) (acp_backup_interval_seconds)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "System {{ $labels.system }} has missed a backup to {{ $labels.repository }}. See: acpctl backup coverage"

      - alert: AcpReplicaOld
        expr: |
          time() - max by (cluster, project, system, node) (acp_replica_last_success_timestamp_seconds)
          > 2 * max by (cluster, project, system, node) (acp_replica_interval_seconds)
          unless on (cluster, node) acp:node_maintenance == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The replica of {{ $labels.system }} on {{ $labels.node }} is outdated. See: acpctl replica list"

      - alert: AcpExpiry
        expr: |
          max by (cluster, certificate, key) (acp_certificate_expiry_timestamp_seconds or acp_key_expiry_timestamp_seconds)
          - time() < 14 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ if $labels.key }}Key {{ $labels.key }}{{ else }}Certificate {{ $labels.certificate }}{{ end }}
            expires within 14 days, or has expired.

      - alert: AcpQuotaFull
        expr: max by (cluster, project, resource) (acp_project_quota_used / acp_project_quota_limit) >= 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Project {{ $labels.project }} uses {{ $value | humanizePercentage }} of its quota for {{ $labels.resource }}."

      - alert: AcpAlarm
        expr: max by (cluster, severity) (acp_alarms) > 0
        for: 1m
        labels:
          severity: '{{ if eq $labels.severity "error" }}critical{{ else }}warning{{ end }}'
        annotations:
          summary: "Open alarms of ACP: {{ $value }}. See: acpctl alarm list"
