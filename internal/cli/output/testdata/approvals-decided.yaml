approvals:
- id: M17
  kind: start
  status: pending
  customer: uni-a
  what: discard
  why: it reaches 256 addresses
  by: operator/alice
  at: '2026-11-23T03:04:05Z'
  until: '2026-11-23T03:19:05Z'
  targets: []
- id: A3
  kind: withdraw-all
  status: rejected
  what: withdraw 12 mitigations
  why: more than 10
  by: operator/bo
  at: '2026-11-23T02:04:05Z'
  decided_by: admin/eve
  decided_at: '2026-11-23T02:14:05Z'
  targets: []
read:
  index: 21
  age: 0s
  node: n1
