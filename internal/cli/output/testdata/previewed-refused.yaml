verdict:
  kind: refused
  code: target_protected
  text: 203.0.113.5 is a link address of customer uni-a
  violations: []
  contradicted_signatures: []
  overreaching_signatures: []
read:
  index: 21
  age: 0s
  node: n1
