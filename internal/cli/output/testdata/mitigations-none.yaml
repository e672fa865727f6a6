mitigations: []
read:
  index: 21
  age: 0s
  node: n1
merged: []
