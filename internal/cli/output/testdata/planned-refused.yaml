verdict:
  kind: refused
  code: removals_need_number
  text: this removes 1 of 5 links
  violations: []
  contradicted_signatures: []
  overreaching_signatures: []
plan:
  added:
  - kind: Customer
    name: lab-c
  changed:
  - kind: Router
    name: edge1
  removed:
  - kind: Customer
    name: school-b
  unchanged: 3
  links_before: 5
  links_after: 4
  links_removed:
  - 198.51.100.2/31
  protected_removed: []
  removals_to_allow: 1
  narrowed:
  - M17
  ended:
  - M12
  unenforced:
  - M9
  resets: []
  groups_gone: []
  gives_up: []
  cautions: []
  differences: []
still_carried: []
