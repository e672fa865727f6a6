# Alerts for tidegate clusters, each scraped as a job whose name begins with "tidegate": docs/guide/alerts.md#monitor-tidegate-with-prometheus.
# Severity page: mitigations cannot start, or are not on the routers. Everything else can wait until the morning.
# The nodes send some of these alerts themselves. Such rules end with "unless … tidegate_alerts_delivered", to avoid duplicate pages.
groups:
  - name: tidegate
    # With the default interval of one minute, lost detection would not alert within 90 s.
    interval: 5s
    rules:
      - alert: TidegateNoLeader
        # A node that cannot be scraped has no tidegate_leader series, and counts as 0.
        expr: max by (job) (tidegate_leader or 0 * up{job=~"tidegate.*"}) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }} has no leader: new attacks are not mitigated. Start the nodes that are down, and check TCP connectivity between their raft addresses."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/troubleshooting.md#no-leader

      - alert: TidegateNothingAnnounced
        # Every speaker is either unreachable or has withdrawn all rules at an operator's request.
        expr: max by (job) (tidegate_leader) == 1 unless on (job) tidegate_bgp_out == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "No node of {{ $labels.job }} announces rules. Run `tidegate cluster status`; after `tidegate speaker withdraw-all`, run `tidegate speaker resume` on each node."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/on-call.md#return-to-normal

      - alert: TidegateRouterWithoutSession
        expr: max by (job, router) (tidegate_bgp_session_established) == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "No node has a BGP session with {{ $labels.router }}, so the router has no rules. `tidegate peers` shows the cause and the required configuration."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/troubleshooting.md#a-router-does-not-receive-rules

      - alert: TidegateRouterMissesRules
        # A router has a rule if at least one node has advertised it.
        expr: |
          min by (job, router) (sum without (state) (tidegate_bgp_routes{state=~"queued|over_budget|quarantined"})) > 0
            and on (job, router) tidegate_bgp_session_established == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.router }} is missing {{ $value }} rules. `tidegate rules` shows why; if they are over budget, withdraw less important mitigations."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/troubleshooting.md#a-router-does-not-receive-rules

      - alert: TidegateUpstreamFull
        # Only the leader knows the load.
        expr: |
          max by (job, upstream) (tidegate_upstream_load_bits_per_second)
            >= 0.9 * max by (job, upstream) (tidegate_upstream_capacity_bits_per_second)
            unless on (job) max_over_time(tidegate_alerts_delivered[2m]) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "The transit circuit to {{ $labels.upstream }} is full: {{ $value | humanize }}bps inbound. `tidegate upstream show {{ $labels.upstream }}` shows what fills it, and what to do."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/whole-network.md#free-the-circuit

      - alert: TidegateMitigationLeaks
        expr: |
          max by (job) (tidegate_mitigations_leaking) > 0
            unless on (job) tidegate_incidents_needing_you == 0
            unless on (job) max_over_time(tidegate_alerts_delivered[2m]) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} mitigations let too much of an attack through. `tidegate attack list` shows them; `tidegate mitigation suggest ADDRESS` suggests rules for the remaining traffic."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/troubleshooting.md#an-attack-gets-through

      - alert: TidegateMitigationHarms
        expr: |
          max by (job) (tidegate_mitigations_harming) > 0
            unless on (job) tidegate_incidents_needing_you == 0
            unless on (job) max_over_time(tidegate_alerts_delivered[2m]) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} mitigations drop legitimate traffic (estimate). `tidegate attack list -o wide` names the services; narrow or withdraw the rules."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/on-call.md#4-undo

      - alert: TidegateCustomerUnverified
        expr: |
          max by (job) (tidegate_customers_unverified) > 0
            unless on (job) max_over_time(tidegate_alerts_delivered[2m]) == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} customers receive flood-like traffic and may be offline. `tidegate attack list` names them."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/on-call.md#a-customer-may-be-offline

      - alert: TidegateCustomerHarmed
        # The leader already delays this metric, so the rule needs no "for".
        expr: |
          max by (job) (tidegate_customers_harmed) > 0
            unless on (job) max_over_time(tidegate_alerts_delivered[2m]) == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} customers are harmed by anomalous traffic or by our rules. `tidegate attack list` names them."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/on-call.md#1-look

      - alert: TidegateHarmCheckFailing
        expr: |
          max by (job) (tidegate_harm_check_failing) == 1
            unless on (job) max_over_time(tidegate_alerts_delivered[2m]) == 1
        labels: {severity: warning}
        annotations:
          summary: "Harm to customers may go unnoticed. `tidegate attack list` shows why."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/troubleshooting.md#detection-is-lost

      - alert: TidegateHistoryFailing
        expr: tidegate_history_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its incident history. Mitigations are not affected. Check its disk and its log."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/reference/failure-modes.md#incident-history

      - alert: TidegateApprovalNeeded
        expr: |
          max by (job) (tidegate_pending_mitigations) > 0
            unless on (job) max_over_time(tidegate_alerts_delivered[2m]) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} mitigations need approval before they start. Run `tidegate approval list`, then `tidegate approval approve` or `reject`."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/on-call.md#approve-a-request

      - alert: TidegateFrozen
        # An operator who freezes a cluster handles attacks manually. After an hour, the freeze may have been forgotten.
        expr: max by (job) (tidegate_frozen) == 1
        for: 1h
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }} has been frozen for an hour: policies start no mitigations. If the freeze is no longer needed, run `tidegate cluster unfreeze`."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/on-call.md#return-to-normal

      - alert: TidegateDetectorQuarantined
        # If another collector provides coverage, TidegateDetectionDegraded warns instead.
        expr: |
          max by (job) (tidegate_quarantined_detectors) > 0
            unless max by (job) (tidegate_detection_problems{severity="page", kind="quarantine"}) == 0
            unless on (job) max_over_time(tidegate_alerts_delivered[2m]) == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} detectors are quarantined, so their signals start no mitigations. `tidegate detector list` shows why; when the detector is fixed, run `tidegate detector release NAME`."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/troubleshooting.md#a-detector-is-quarantined

      - alert: TidegateDetectionLost
        # "min" ignores an isolated node, which misses reports that the others receive. The nodes already delay this metric, so there is no "for".
        expr: |
          min by (job, kind) (tidegate_detection_problems{severity="page", kind!="quarantine"}) > 0
            unless on (job) max_over_time(tidegate_alerts_delivered[2m]) == 1
        labels: {severity: page}
        annotations:
          summary: "Attacks may go undetected in {{ $labels.job }}: {{ $labels.kind }}. `tidegate detector status` shows what to do."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/troubleshooting.md#detection-is-lost

      - alert: TidegateDetectionDegraded
        expr: |
          min by (job, kind) (tidegate_detection_problems{severity="warning"}) > 0
            unless on (job) max_over_time(tidegate_alerts_delivered[2m]) == 1
        labels: {severity: warning}
        annotations:
          summary: "Detection in {{ $labels.job }} still works, but has a fault: {{ $labels.kind }}. `tidegate detector status` shows what to do."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/troubleshooting.md#detection-is-lost

      - alert: TidegateNodeDown
        expr: up{job=~"tidegate.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond. Start tidegate there: the others keep the rules, but the cluster may not survive the loss of another node."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/troubleshooting.md#a-node-is-not-ready

      - alert: TidegateNodeNotReady
        expr: tidegate_ready == 0 or tidegate_diverged_nodes != 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not applying the raft log, is not announcing rules, or has diverged from the other nodes. `tidegate cluster status` shows why."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/troubleshooting.md#a-node-is-not-ready

      - alert: TidegateCertificateEnds
        expr: tidegate_certificate_end_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}. Replace its files; a restart is not needed."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/access.md#renew-certificates

      - alert: TidegateClientCertificate
        expr: tidegate_certificate_warnings > 0
        labels: {severity: warning}
        annotations:
          summary: "A client certificate at {{ $labels.instance }} expires soon or was refused. See tidegate cluster status."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/troubleshooting.md#a-certificate-is-not-accepted

      - alert: TidegateTokenEnds
        expr: min by (job, token) (tidegate_token_end_seconds) - time() < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: "Token {{ $labels.token }} expires in {{ $value | humanizeDuration }}. Create a new one for the program that uses it, then revoke this one."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/access.md#create-tokens-for-programs

      - alert: TidegateCountersDown
        expr: max by (job, router) (tidegate_counters_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The counters of {{ $labels.router }} cannot be polled, so it is unknown whether it enforces rules. `tidegate router counters` shows why."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/guide/routers.md#collect-rule-counters

      - alert: TidegateSlowDisk
        expr: histogram_quantile(0.9, sum by (job, instance, le) (rate(tidegate_commit_seconds_bucket[10m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} needs {{ $value | humanizeDuration }} to commit a raft log entry. Check for other load on its disk, then check the network between the nodes."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/reference/failure-modes.md#quorum-disks-and-state

      - alert: TidegateAuditProblem
        expr: tidegate_audit_behind_records > 0 or tidegate_audit_changed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit file, or the file was modified. `tidegate cluster status` names the file: free up disk space, or run `tidegate audit verify FILE`."
          runbook_url: https://github.com/tidegate/tidegate/blob/main/docs/reference/cli.md#audit-files
