attacks: []
read:
  index: 21
  age: 0s
  node: n1
unreported: []
recorded: []
harmed: []
incidents: []
missing: []
circuits: []
