---
# For floods that no rule can separate from legitimate traffic, all traffic to the target is
# diverted to the scrubber. While the scrubber is down or full, this policy is skipped and the other
# policies apply as usual.
kind: Policy
name: default-scrubber
priority: -20
when: attack.inseparable
action: {scrubber: NAME}
quiet: 5m
lifetime: 1h
max_mitigations: 2000
