title: A mitigation that needs approval
story: >
  No mitigation starts automatically for the university hospital. The policy requires approval, an approver is paged, and the
  attack is blocked right after the approval.
lasts: 12s
detector: threshold
documents: |
  kind: Policy
  name: ask-first
  priority: 90
  vectors: [dns_amplification]
  customers: [customer1]
  mode: approve
  action: {discard: true}
  lifetime: 5m
timeline:
  - at: 2s
    attack: {name: flood, vector: dns_amplification, to: [203.0.113.10], rate: 3kpps, lasts: 9s}
  - at: 5s
    call:
      name: please-approve
      who: the detector's pager
      says: A mitigation for 203.0.113.10 awaits approval.
      expect: approve
      on: 203.0.113.10
      within: 3s
expect:
  effect: 5s
  loss: {web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 1
  false_triggers: 0
