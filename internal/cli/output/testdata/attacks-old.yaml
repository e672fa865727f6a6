attacks: []
as_of: '2026-11-23T03:03:05Z'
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
