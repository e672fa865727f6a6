blank_issues_enabled: true
contact_links:
  - name: Security vulnerability
    url: https://github.com/tidegate/tidegate/security/policy
    about: Report a vulnerability privately, not in an issue.
