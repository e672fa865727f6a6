# promtool test rules: which alerts of cmd/packaging/monitoring fire in which state of a cluster, and no other.
rule_files: [../../cmd/packaging/monitoring/tidegate.rules.yml]
evaluation_interval: 30s
tests:
  - name: nothing fires while one of three nodes has a session and all rules, somebody asked for approval of an order, and the cluster is frozen for 50 minutes
    interval: 30s
    input_series:
      - {series: 'up{job="tidegate", instance="n1"}', values: 1x140}
      - {series: 'up{job="tidegate", instance="n2"}', values: 1x140}
      - {series: 'up{job="other", instance="x"}', values: 0x140}
      - {series: 'tidegate_leader{job="tidegate", instance="n1"}', values: 1x20 0x120}
      - {series: 'tidegate_leader{job="tidegate", instance="n2"}', values: 0x21 1x119}
      - {series: 'tidegate_bgp_out{job="tidegate", instance="n1"}', values: 1x140}
      - {series: 'tidegate_bgp_out{job="tidegate", instance="n2"}', values: 0x140}
      - {series: 'tidegate_bgp_session_established{job="tidegate", instance="n1", router="edge1"}', values: 0x140}
      - {series: 'tidegate_bgp_session_established{job="tidegate", instance="n2", router="edge1"}', values: 1x140}
      - {series: 'tidegate_bgp_routes{job="tidegate", instance="n1", router="edge1", state="queued"}', values: 7x140}
      - {series: 'tidegate_bgp_routes{job="tidegate", instance="n2", router="edge1", state="queued"}', values: 0x20 7x5 0x115}
      - {series: 'tidegate_bgp_routes{job="tidegate", instance="n2", router="edge1", state="sent"}', values: 7x140}
      - {series: 'tidegate_pending_mitigations{job="tidegate", instance="n1"}', values: 0x140}
      - {series: 'tidegate_pending_approvals{job="tidegate", instance="n1"}', values: 1x140}
      - {series: 'tidegate_frozen{job="tidegate", instance="n1"}', values: 1x100 0x40}
      - {series: 'tidegate_quarantined_detectors{job="tidegate", instance="n1"}', values: 0x140}
      - {series: 'tidegate_alerts_delivered{job="tidegate", instance="n1"}', values: 0x140}
      - {series: 'tidegate_ready{job="tidegate", instance="n1"}', values: 1x50 0x5 1x85}
      - {series: 'tidegate_customers_harmed{job="tidegate", instance="n1"}', values: 0x140}
      - {series: 'tidegate_customers_unverified{job="tidegate", instance="n1"}', values: 0x140}
      - {series: 'tidegate_harm_check_failing{job="tidegate", instance="n1"}', values: 0x140}
      - {series: 'tidegate_history_failing{job="tidegate", instance="n1"}', values: 0x30 1x5 0x105}
      - {series: 'tidegate_diverged_nodes{job="tidegate", instance="n1"}', values: 0x140}
      - {series: 'tidegate_certificate_end_seconds{job="tidegate", instance="n1"}', values: 2700000x140}
      - {series: 'tidegate_certificate_warnings{job="tidegate", instance="n1"}', values: 0x140}
      - {series: 'tidegate_token_end_seconds{job="tidegate", instance="n1", token="grafana"}', values: 700000x140}
      - {series: 'tidegate_commit_seconds_bucket{job="tidegate", instance="n1", le="0.1"}', values: 0+95x140}
      - {series: 'tidegate_commit_seconds_bucket{job="tidegate", instance="n1", le="+Inf"}', values: 0+100x140}
      - {series: 'tidegate_audit_behind_records{job="tidegate", instance="n1"}', values: 0x30 9x5 0x105}
      - {series: 'tidegate_audit_changed{job="tidegate", instance="n1"}', values: 0x140}
      - {series: 'tidegate_counters_up{job="tidegate", instance="n1", router="edge1", reader="junos-snmp"}', values: 1x30 0x5 1x105}
      - {series: 'tidegate_upstream_load_bits_per_second{job="tidegate", instance="n1", upstream="transit-a"}', values: 89000000000x60 97000000000 89000000000x79}
      - {series: 'tidegate_upstream_capacity_bits_per_second{job="tidegate", instance="n1", upstream="transit-a"}', values: 100000000000x140}
      - {series: 'tidegate_mitigations_leaking{job="tidegate", instance="n1"}', values: 0x60 1 0x79}
      - {series: 'tidegate_incidents_needing_you{job="tidegate", instance="n1"}', values: 0x60 1 0x79}
      - {series: 'tidegate_mitigations_harming{job="tidegate", instance="n1"}', values: 0x140}
      - {series: 'tidegate_detection_problems{job="tidegate", instance="n1", kind="collector_down", severity="page"}', values: 1x140}
      - {series: 'tidegate_detection_problems{job="tidegate", instance="n2", kind="collector_down", severity="page"}', values: 0x140}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[70m])', eval_time: 69m, exp_samples: []}

  - name: no node leads, and one does not answer
    interval: 30s
    input_series:
      - {series: 'up{job="tidegate", instance="n1"}', values: 1x20}
      - {series: 'up{job="tidegate", instance="n2"}', values: 0x20}
      - {series: 'tidegate_leader{job="tidegate", instance="n1"}', values: 0x20}
    promql_expr_test:
      - expr: sum by (alertname, severity, instance) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="TidegateNoLeader", severity="page"}', value: 1}
          - {labels: '{alertname="TidegateNodeDown", severity="warning", instance="n2"}', value: 1}

  - name: no node answers
    interval: 30s
    input_series: [{series: 'up{job="tidegate-west", instance="n1"}', values: 0x20}]
    promql_expr_test:
      - expr: sum by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{alertname="TidegateNoLeader", job="tidegate-west"}', value: 1}]

  - name: a speaker is lost, the other one withdrew everything
    interval: 30s
    input_series:
      - {series: 'tidegate_leader{job="tidegate", instance="n1"}', values: 1x20}
      - {series: 'tidegate_leader{job="tidegate", instance="n2"}', values: 0x20}
      - {series: 'tidegate_bgp_out{job="tidegate", instance="n2"}', values: 1x20}
    promql_expr_test:
      - expr: sum by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{alertname="TidegateNothingAnnounced", severity="page"}', value: 1}]

  - name: edge1 has no session, edge2 is over its budget, edge3 keeps ending its session after a rule
    interval: 30s
    input_series:
      - {series: 'tidegate_bgp_session_established{job="tidegate", instance="n1", router="edge1"}', values: 0x20}
      - {series: 'tidegate_bgp_session_established{job="tidegate", instance="n2", router="edge1"}', values: 0x20}
      - {series: 'tidegate_bgp_session_established{job="tidegate", instance="n1", router="edge2"}', values: 1x20}
      - {series: 'tidegate_bgp_session_established{job="tidegate", instance="n1", router="edge3"}', values: 1x20}
      - {series: 'tidegate_bgp_routes{job="tidegate", instance="n1", router="edge1", state="queued"}', values: 5x20}
      - {series: 'tidegate_bgp_routes{job="tidegate", instance="n1", router="edge2", state="over_budget"}', values: 3x20}
      - {series: 'tidegate_bgp_routes{job="tidegate", instance="n1", router="edge2", state="queued"}', values: 1x20}
      - {series: 'tidegate_bgp_routes{job="tidegate", instance="n1", router="edge3", state="quarantined"}', values: 1x20}
    promql_expr_test:
      - expr: sum by (alertname, severity, router) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="TidegateRouterWithoutSession", severity="page", router="edge1"}', value: 1}
          - {labels: '{alertname="TidegateRouterMissesRules", severity="page", router="edge2"}', value: 1}
          - {labels: '{alertname="TidegateRouterMissesRules", severity="page", router="edge3"}', value: 1}

  - name: the links to one provider are full, by the node that leads
    interval: 30s
    input_series:
      - {series: 'tidegate_upstream_load_bits_per_second{job="tidegate", instance="n1", upstream="transit-a"}', values: 97000000000x20}
      - {series: 'tidegate_upstream_load_bits_per_second{job="tidegate", instance="n1", upstream="transit-b"}', values: 40000000000x20}
      - {series: 'tidegate_upstream_capacity_bits_per_second{job="tidegate", instance="n1", upstream="transit-a"}', values: 100000000000x20}
      - {series: 'tidegate_upstream_capacity_bits_per_second{job="tidegate", instance="n2", upstream="transit-a"}', values: 100000000000x20}
      - {series: 'tidegate_upstream_capacity_bits_per_second{job="tidegate", instance="n1", upstream="transit-b"}', values: 100000000000x20}
    promql_expr_test:
      - expr: sum by (alertname, severity, upstream) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="TidegateUpstreamFull", severity="page", upstream="transit-a"}', value: 1}

  - name: mitigations leak and harm
    interval: 30s
    input_series:
      - {series: 'tidegate_mitigations_leaking{job="tidegate", instance="n1"}', values: 2x20}
      - {series: 'tidegate_mitigations_harming{job="tidegate", instance="n1"}', values: 1x20}
    promql_expr_test:
      - expr: sum by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="TidegateMitigationLeaks", severity="page"}', value: 1}
          - {labels: '{alertname="TidegateMitigationHarms", severity="page"}', value: 1}

  - name: a mitigation needs approval, a detector is in quarantine, and the cluster stays frozen
    interval: 30s
    input_series:
      - {series: 'tidegate_pending_mitigations{job="tidegate", instance="n1"}', values: 1x140}
      - {series: 'tidegate_quarantined_detectors{job="tidegate", instance="n1"}', values: 1x140}
      - {series: 'tidegate_frozen{job="tidegate", instance="n1"}', values: 1x140}
    promql_expr_test:
      - expr: sum by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="TidegateApprovalNeeded", severity="page"}', value: 1}
          - {labels: '{alertname="TidegateDetectorQuarantined", severity="page"}', value: 1}
          - {labels: '{alertname="TidegateFrozen", severity="page"}', value: 1}

  - name: a detector is in quarantine, and another collector covers it in one of two clusters
    interval: 30s
    input_series:
      - {series: 'tidegate_quarantined_detectors{job="tidegate", instance="n1"}', values: 1x10}
      - {series: 'tidegate_detection_problems{job="tidegate", instance="n1", kind="quarantine", severity="page"}', values: 0x10}
      - {series: 'tidegate_detection_problems{job="tidegate", instance="n1", kind="quarantine", severity="warning"}', values: 1x10}
      - {series: 'tidegate_quarantined_detectors{job="tidegate-b", instance="n1"}', values: 1x10}
      - {series: 'tidegate_detection_problems{job="tidegate-b", instance="n1", kind="quarantine", severity="page"}', values: 1x10}
    promql_expr_test:
      - expr: sum by (alertname, job) (ALERTS{alertstate="firing", alertname=~"TidegateDetect.*"})
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="TidegateDetectionDegraded", job="tidegate"}', value: 1}
          - {labels: '{alertname="TidegateDetectorQuarantined", job="tidegate-b"}', value: 1}

  - name: what can wait until the morning
    interval: 30s
    input_series:
      - {series: 'tidegate_ready{job="tidegate", instance="n1"}', values: 0x60}
      - {series: 'tidegate_diverged_nodes{job="tidegate", instance="n2"}', values: 1x60}
      - {series: 'tidegate_certificate_end_seconds{job="tidegate", instance="n1"}', values: 1200000x60}
      - {series: 'tidegate_certificate_warnings{job="tidegate", instance="n1"}', values: 1x60}
      - {series: 'tidegate_token_end_seconds{job="tidegate", instance="n1", token="grafana"}', values: 600000x60}
      - {series: 'tidegate_token_end_seconds{job="tidegate", instance="n2", token="grafana"}', values: 600000x60}
      - {series: 'tidegate_commit_seconds_bucket{job="tidegate", instance="n1", le="0.5"}', values: 0+80x60}
      - {series: 'tidegate_commit_seconds_bucket{job="tidegate", instance="n1", le="1"}', values: 0+100x60}
      - {series: 'tidegate_commit_seconds_bucket{job="tidegate", instance="n1", le="+Inf"}', values: 0+100x60}
      - {series: 'tidegate_counters_up{job="tidegate", instance="n1", router="edge1", reader="junos-snmp"}', values: 0x60}
      - {series: 'tidegate_audit_behind_records{job="tidegate", instance="n1"}', values: 2x60}
      - {series: 'tidegate_audit_changed{job="tidegate", instance="n2"}', values: 1x60}
    promql_expr_test:
      - expr: sum by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="TidegateNodeNotReady", severity="warning"}', value: 2}
          - {labels: '{alertname="TidegateCertificateEnds", severity="warning"}', value: 1}
          - {labels: '{alertname="TidegateClientCertificate", severity="warning"}', value: 1}
          - {labels: '{alertname="TidegateTokenEnds", severity="warning"}', value: 1}
          - {labels: '{alertname="TidegateCountersDown", severity="warning"}', value: 1}
          - {labels: '{alertname="TidegateSlowDisk", severity="warning"}', value: 1}
          - {labels: '{alertname="TidegateAuditProblem", severity="warning"}', value: 2}

  - name: all nodes miss an exporter, and a collector that another one covers
    interval: 30s
    input_series:
      - {series: 'tidegate_detection_problems{job="tidegate", instance="n1", kind="exporter_silent", severity="page"}', values: 0 1x9}
      - {series: 'tidegate_detection_problems{job="tidegate", instance="n1", kind="collector_down", severity="warning"}', values: 0 1x9}
      - {series: 'tidegate_detection_problems{job="tidegate", instance="n2", kind="exporter_silent", severity="page"}', values: 0 1x9}
      - {series: 'tidegate_detection_problems{job="tidegate", instance="n2", kind="collector_down", severity="warning"}', values: 0 1x9}
    promql_expr_test:
      - expr: sum by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 30s
        exp_samples:
          - {labels: '{alertname="TidegateDetectionLost", severity="page"}', value: 1}
          - {labels: '{alertname="TidegateDetectionDegraded", severity="warning"}', value: 1}

  - name: what the nodes send themselves fires only after Alertmanager has stopped accepting their alerts
    interval: 30s
    input_series:
      - {series: 'tidegate_alerts_delivered{job="tidegate", instance="n1"}', values: 1x20 0x20}
      - {series: 'tidegate_customers_harmed{job="tidegate", instance="n1"}', values: 1x41}
      - {series: 'tidegate_pending_mitigations{job="tidegate", instance="n1"}', values: 1x41}
      - {series: 'tidegate_mitigations_leaking{job="tidegate", instance="n1"}', values: 1x41}
      - {series: 'tidegate_mitigations_harming{job="tidegate", instance="n1"}', values: 1x41}
      - {series: 'tidegate_quarantined_detectors{job="tidegate", instance="n1"}', values: 1x41}
      - {series: 'tidegate_upstream_load_bits_per_second{job="tidegate", instance="n1", upstream="a"}', values: 100x41}
      - {series: 'tidegate_upstream_capacity_bits_per_second{job="tidegate", instance="n1", upstream="a"}', values: 100x41}
      - {series: 'tidegate_detection_problems{job="tidegate", instance="n1", kind="no_flows", severity="page"}', values: 1x41}
      - {series: 'tidegate_detection_problems{job="tidegate", instance="n1", kind="loss", severity="warning"}', values: 1x41}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 11m, exp_samples: []} # a change of the leader leaves a short gap
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 17m, exp_samples: [{labels: '{}', value: 8}]}

  - name: a customer is harmed, and the history cannot be written
    interval: 30s
    input_series:
      - {series: 'tidegate_customers_harmed{job="tidegate", instance="n1"}', values: 1x20}
      - {series: 'tidegate_customers_unverified{job="tidegate", instance="n1"}', values: 1x20}
      - {series: 'tidegate_harm_check_failing{job="tidegate", instance="n1"}', values: 1x20}
      - {series: 'tidegate_history_failing{job="tidegate", instance="n1"}', values: 1x20}
    promql_expr_test:
      - expr: sum by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="TidegateCustomerHarmed", severity="page"}', value: 1}
          - {labels: '{alertname="TidegateCustomerUnverified", severity="page"}', value: 1}
          - {labels: '{alertname="TidegateHarmCheckFailing", severity="warning"}', value: 1}
          - {labels: '{alertname="TidegateHistoryFailing", severity="warning"}', value: 1}
