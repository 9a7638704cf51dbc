# Cases for `promtool test rules`. A series has one value per minute.
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: a node is down for a minute; another one is in maintenance, and a third returns at once
    interval: 1m
    input_series:
      - {series: 'acp_node_up{cluster="lab",instance="n1",node="n2"}', values: 1 0x9}
      - {series: 'acp_node_up{cluster="lab",instance="n5",node="n2"}', values: 1 0x9}
      - {series: 'acp_node_up{cluster="lab",instance="n1",node="n3"}', values: 1 0x9}
      - {series: 'acp_node_maintenance{cluster="lab",instance="n1",node="n3"}', values: 1x10}
      - {series: 'acp_node_up{cluster="lab",instance="n1",node="n4"}', values: 1 1 0 1x7}
    alert_rule_test:
      - {eval_time: 1m45s, alertname: AcpNodeDown, exp_alerts: []}
      - eval_time: 2m30s
        alertname: AcpNodeDown
        exp_alerts:
          - exp_labels: {cluster: lab, node: n2, severity: critical}
            exp_annotations: {summary: "Node n2 is down or cut off. See: acpctl health"}

  - name: a lost voter has last seen a maintenance that has ended
    interval: 1m
    input_series:
      - {series: 'acp_node_maintenance{cluster="lab",instance="n2",node="n3"}', values: 1 stale}
      - {series: 'acp_node_maintenance{cluster="lab",instance="n1",node="n3"}', values: 1 0x9}
      - {series: 'acp_node_up{cluster="lab",instance="n1",node="n3"}', values: 1 0x9}
    alert_rule_test:
      - eval_time: 3m
        alertname: AcpNodeDown
        exp_alerts:
          - exp_labels: {cluster: lab, node: n3, severity: critical}
            exp_annotations: {summary: "Node n3 is down or cut off. See: acpctl health"}

  - name: a node has no quorum
    interval: 1m
    input_series:
      - {series: 'acp_quorum{cluster="lab",node="n1"}', values: 1x9}
      - {series: 'acp_quorum{cluster="lab",node="n3"}', values: 1 0x9}
    alert_rule_test:
      - {eval_time: 1m, alertname: AcpNoQuorum, exp_alerts: []}
      - eval_time: 2m
        alertname: AcpNoQuorum
        exp_alerts:
          - exp_labels: {cluster: lab, node: n3, severity: critical}
            exp_annotations: {summary: "Node n3 has no contact with a quorum of the voters. See on that node: acpctl status"}

  - name: a node cannot be scraped; another one is known to be down
    interval: 1m
    input_series:
      - {series: 'up{cluster="lab",job="acp",instance="n1"}', values: 1x9}
      - {series: 'up{cluster="lab",job="acp",instance="n2"}', values: 1 0x9}
      - {series: 'up{cluster="lab",job="acp",instance="n3"}', values: 1 0x9}
      - {series: 'acp_node_up{cluster="lab",node="n2"}', values: 1x9}
      - {series: 'acp_node_up{cluster="lab",node="n3"}', values: 1 0x9}
    alert_rule_test:
      - {eval_time: 2m, alertname: AcpUnreachable, exp_alerts: []}
      - eval_time: 3m
        alertname: AcpUnreachable
        exp_alerts:
          - exp_labels: {cluster: lab, node: n2, severity: critical}
            exp_annotations: {summary: "Prometheus cannot scrape node n2. Its page Targets shows the reason."}

  - name: the only node reboots as planned, and does not return
    interval: 1m
    input_series:
      - {series: 'up{cluster="lab",job="acp",instance="n1"}', values: 1 0x30}
      - {series: 'acp_node_maintenance{cluster="lab",instance="n1",node="n1"}', values: 1 stale}
    alert_rule_test:
      - {eval_time: 14m, alertname: AcpUnreachable, exp_alerts: []}
      - eval_time: 18m
        alertname: AcpUnreachable
        exp_alerts:
          - exp_labels: {cluster: lab, node: n1, severity: critical}
            exp_annotations: {summary: "Prometheus cannot scrape node n1. Its page Targets shows the reason."}

  - name: systems have failed, are unhealthy, run, are stopped, or wait for a reboot
    interval: 1m
    input_series:
      - {series: 'acp_system_should_run{cluster="lab",node="n1",project="default",system="dead"}', values: 1x9}
      - {series: 'acp_system_running{cluster="lab",node="n1",project="default",system="dead"}', values: 0x9}
      - {series: 'acp_system_should_run{cluster="lab",node="n1",project="default",system="ill"}', values: 1x9}
      - {series: 'acp_system_running{cluster="lab",node="n1",project="default",system="ill"}', values: 1x9}
      - {series: 'acp_system_healthy{cluster="lab",node="n1",project="default",system="ill"}', values: 0x9}
      - {series: 'acp_system_should_run{cluster="lab",node="n1",project="default",system="well"}', values: 1x9}
      - {series: 'acp_system_running{cluster="lab",node="n1",project="default",system="well"}', values: 1x9}
      - {series: 'acp_system_healthy{cluster="lab",node="n1",project="default",system="well"}', values: 1x9}
      - {series: 'acp_system_should_run{cluster="lab",node="n1",project="default",system="off"}', values: 0x9}
      - {series: 'acp_system_running{cluster="lab",node="n1",project="default",system="off"}', values: 0x9}
      - {series: 'acp_system_should_run{cluster="lab",node="n2",project="default",system="waits"}', values: 1x9}
      - {series: 'acp_system_running{cluster="lab",node="n2",project="default",system="waits"}', values: 0x9}
      - {series: 'acp_node_maintenance{cluster="lab",node="n2"}', values: 1x9}
    alert_rule_test:
      - {eval_time: 1m, alertname: AcpSystemDown, exp_alerts: []}
      - eval_time: 3m
        alertname: AcpSystemDown
        exp_alerts:
          - exp_labels: {cluster: lab, node: n1, project: default, system: dead, severity: critical}
            exp_annotations: {summary: "System dead does not run, or is not healthy. See: acpctl show dead"}
          - exp_labels: {cluster: lab, node: n1, project: default, system: ill, severity: critical}
            exp_annotations: {summary: "System ill does not run, or is not healthy. See: acpctl show ill"}

  - name: a pool fills up
    interval: 1m
    input_series:
      - {series: 'acp_pool_used_bytes{cluster="lab",node="n1",pool="fast"}', values: 89 89 89 95x5}
      - {series: 'acp_pool_size_bytes{cluster="lab",node="n1",pool="fast"}', values: 100x9}
    alert_rule_test:
      - {eval_time: 2m, alertname: AcpPoolFull, exp_alerts: []}
      - eval_time: 4m
        alertname: AcpPoolFull
        exp_alerts:
          - exp_labels: {cluster: lab, node: n1, pool: fast, severity: critical}
            exp_annotations: {summary: "Pool fast on n1 is 95% full."}

  - name: backups stop, continue, or are not expected
    interval: 1m
    input_series:
      - {series: 'acp_backup_last_success_timestamp_seconds{cluster="lab",project="default",system="db",repository="nas"}', values: 60x20}
      - {series: 'acp_backup_interval_seconds{cluster="lab",project="default",system="db",repository="nas"}', values: 120x20}
      - series: 'acp_backup_last_success_timestamp_seconds{cluster="lab",project="default",system="web",repository="nas"}'
        values: 0+60x20
      - {series: 'acp_backup_interval_seconds{cluster="lab",project="default",system="web",repository="nas"}', values: 120x20}
      - {series: 'acp_backup_last_success_timestamp_seconds{cluster="lab",project="default",system="off",repository="nas"}', values: 60x20}
    alert_rule_test:
      - {eval_time: 5m, alertname: AcpBackupOld, exp_alerts: []}
      - eval_time: 7m
        alertname: AcpBackupOld
        exp_alerts:
          - exp_labels: {cluster: lab, project: default, system: db, repository: nas, severity: warning}
            exp_annotations: {summary: "System db has missed a backup to nas. See: acpctl backup coverage"}

  - name: a replica never arrives; the node of another one is in maintenance
    interval: 1m
    input_series:
      - {series: 'acp_replica_last_success_timestamp_seconds{cluster="lab",project="default",system="db",node="n2"}', values: 0x20}
      - {series: 'acp_replica_interval_seconds{cluster="lab",project="default",system="db",node="n2"}', values: 60x20}
      - {series: 'acp_replica_last_success_timestamp_seconds{cluster="lab",project="default",system="db",node="n3"}', values: 0x20}
      - {series: 'acp_replica_interval_seconds{cluster="lab",project="default",system="db",node="n3"}', values: 60x20}
      - {series: 'acp_node_maintenance{cluster="lab",node="n3"}', values: 1x20}
    alert_rule_test:
      - {eval_time: 6m, alertname: AcpReplicaOld, exp_alerts: []}
      - eval_time: 8m
        alertname: AcpReplicaOld
        exp_alerts:
          - exp_labels: {cluster: lab, project: default, system: db, node: n2, severity: warning}
            exp_annotations: {summary: "The replica of db on n2 is outdated. See: acpctl replica list"}

  - name: a certificate and a key expire in 13 days, and another key in 15
    interval: 1m
    input_series:
      - {series: 'acp_certificate_expiry_timestamp_seconds{cluster="lab",certificate="shop"}', values: 1123200x9}
      - {series: 'acp_key_expiry_timestamp_seconds{cluster="lab",key="ci"}', values: 1123200x9}
      - {series: 'acp_key_expiry_timestamp_seconds{cluster="lab",key="later"}', values: 1296000x9}
    alert_rule_test:
      - eval_time: 2m
        alertname: AcpExpiry
        exp_alerts:
          - exp_labels: {cluster: lab, certificate: shop, severity: warning}
            exp_annotations: {summary: "Certificate shop expires within 14 days, or has expired."}
          - exp_labels: {cluster: lab, key: ci, severity: warning}
            exp_annotations: {summary: "Key ci expires within 14 days, or has expired."}

  - name: a project uses nearly all of one quota
    interval: 1m
    input_series:
      - {series: 'acp_project_quota_used{cluster="lab",project="shop",resource="memory"}', values: 60x9}
      - {series: 'acp_project_quota_limit{cluster="lab",project="shop",resource="memory"}', values: 64x9}
      - {series: 'acp_project_quota_used{cluster="lab",project="shop",resource="systems"}', values: 3x9}
      - {series: 'acp_project_quota_limit{cluster="lab",project="shop",resource="systems"}', values: 20x9}
    alert_rule_test:
      - {eval_time: 4m, alertname: AcpQuotaFull, exp_alerts: []}
      - eval_time: 6m
        alertname: AcpQuotaFull
        exp_alerts:
          - exp_labels: {cluster: lab, project: shop, resource: memory, severity: warning}
            exp_annotations: {summary: "Project shop uses 93.75% of its quota for memory."}

  - name: ACP has alarms
    interval: 1m
    input_series:
      - {series: 'acp_alarms{cluster="lab",severity="error"}', values: 0 2x9}
      - {series: 'acp_alarms{cluster="lab",severity="warning"}', values: 0 0 0 1x9}
    alert_rule_test:
      - {eval_time: 0m, alertname: AcpAlarm, exp_alerts: []}
      - eval_time: 2m
        alertname: AcpAlarm
        exp_alerts:
          - exp_labels: {cluster: lab, severity: critical}
            exp_annotations: {summary: "Open alarms of ACP: 2. See: acpctl alarm list"}
      - eval_time: 4m
        alertname: AcpAlarm
        exp_alerts:
          - exp_labels: {cluster: lab, severity: critical}
            exp_annotations: {summary: "Open alarms of ACP: 2. See: acpctl alarm list"}
          - exp_labels: {cluster: lab, severity: warning}
            exp_annotations: {summary: "Open alarms of ACP: 1. See: acpctl alarm list"}
