# Alertmanager configuration for tidegate: every alert goes to chat, and pages also go to PagerDuty.
# Copy it with tidegate.tmpl, fill in the REPLACE values, and run: tidegate cluster test-alert --severity page
templates: [tidegate.tmpl]

route:
  receiver: chat
  # Incidents that begin together share a thread, so thirty victims produce one message. Prometheus alerts have a job label instead.
  group_by: [cluster, thread, job]
  group_wait: 15s
  group_interval: 1m
  repeat_interval: 4h
  routes:
    - {matchers: ['alertname="TidegateHeartbeat"'], receiver: dead-mans-switch, repeat_interval: 50s}
    - matchers: ['severity="page"']
      receiver: on-call
      # PagerDuty calls once for each group. A full circuit repeats its page with a new label "since" when a flood begins.
      group_by: [cluster, thread, job, since]
      continue: true
      routes:
        - {matchers: ['thread=""'], group_by: [job, alertname]}
    - receiver: chat

inhibit_rules:
  # An isolated node reports no leader even if the others have one. The heartbeat proves that a leader exists.
  - {source_matchers: ['alertname="TidegateHeartbeat"'], target_matchers: ['alertname="TidegateLeaderUnknown"'], equal: [cluster]}
  # The nodes have paged already. With several clusters, label each scrape job with its cluster, and add "equal: [cluster]".
  - {source_matchers: ['alertname="TidegateLeaderUnknown"'], target_matchers: ['alertname="TidegateNoLeader"']}
  # The leader pages when no router has a session. The Prometheus alert, which has no thread label, would page for the same routers again.
  - source_matchers: ['alertname="TidegateRouterWithoutSession"', 'thread!=""']
    target_matchers: ['alertname="TidegateRouterWithoutSession"', 'thread=""']
    equal: [router]

receivers:
  - name: chat
    slack_configs:
      - api_url: https://hooks.slack.com/services/REPLACE
        send_resolved: true
        title: '{{ template "tidegate.title" . }}'
        title_link: '{{ template "tidegate.title_link" . }}'
        fallback: '{{ template "tidegate.title" . }}'
        color: '{{ template "tidegate.slack.color" . }}'
        text: '{{ template "tidegate.slack.text" . }}'
        mrkdwn_in: [pretext] # excludes the text, where a * or _ in a name would be read as formatting
    # For Microsoft Teams, uncomment these lines. They need Alertmanager 0.28 or newer, and the URL of a Teams workflow.
    #msteamsv2_configs:
    #  - webhook_url: https://teams.invalid/REPLACE
    #    send_resolved: true
    #    title: '{{ template "tidegate.title" . }}'
    #    text: '{{ template "tidegate.teams.text" . }}'

  - name: on-call
    pagerduty_configs:
      - routing_key: REPLACE # the key of an Events API v2 integration
        url: https://events.pagerduty.com/v2/enqueue
        severity: critical
        description: '{{ template "tidegate.pagerduty.summary" . }}'
        client: tidegate
        client_url: '{{ (index .Alerts 0).GeneratorURL }}'
        details:
          firing: '{{ template "tidegate.plain.list" .Alerts.Firing }}'
          resolved: '{{ template "tidegate.plain.list" .Alerts.Resolved }}'

  # Add the webhook_configs of a service that calls you when the heartbeat stops.
  - name: dead-mans-switch
