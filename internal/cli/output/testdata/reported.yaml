verdicts:
- kind: mitigated
  code: started
  text: 'M17: 2 rules for customer uni-a'
  mitigation: M17
  violations: []
  contradicted_signatures: []
  overreaching_signatures: []
- kind: refused
  code: target_protected
  text: 203.0.113.5 is a link address of customer uni-a
  violations: []
  contradicted_signatures: []
  overreaching_signatures: []
- kind: retry
  code: overloaded
  text: too many signals wait
  retry_after: 500ms
  violations: []
  contradicted_signatures: []
  overreaching_signatures: []
