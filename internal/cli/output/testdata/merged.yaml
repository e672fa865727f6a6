verdict:
  kind: merged
  code: already_active
  text: M17 does this already
  mitigation: M17
  violations: []
  contradicted_signatures: []
  overreaching_signatures: []
mitigation:
  id: M17
  customer: uni-a
  targets: []
  rules: []
  pieces: []
  exempt: []
  unprotected: []
  notes: []
  groups: []
  expires: '2026-11-23T03:12:05Z'
  causes: []
  phase: active
  routers: []
  overridden: []
  ladder: []
  history: []
  prices: []
  spared: []
  near_misses: []
  offline: []
  matches: []
  rate_shares: []
write: {}
still_carried: []
