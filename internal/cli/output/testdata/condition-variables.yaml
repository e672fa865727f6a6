- name: signal.source
  type: string
  meaning: the detector
- name: signal.kind
  type: string
  meaning: start or update
- name: signal.vector
  type: string
  meaning: the kind of attack
- name: signal.bps
  type: double
  meaning: bits per second
- name: signal.pps
  type: double
  meaning: packets per second
- name: signal.confidence
  type: double
  meaning: 'as this signal states it, 0 to 1; 0: not stated'
- name: attack.confidence
  type: double
  meaning: of all detectors that report it now, weighed with the trust in each
- name: attack.sources
  type: int
  meaning: how many detectors report it now
- name: attack.inseparable
  type: bool
  meaning: no rule can tell it from legitimate traffic
- name: signal.doubtful
  type: bool
  meaning: it may be legitimate; only a condition that names this takes such a signal
- name: signal.family
  type: int
  meaning: 4 or 6
- name: signal.targets
  type: list(string)
  meaning: the targets, as prefixes
- name: signal.addresses
  type: double
  meaning: how many addresses the targets have together
- name: signal.protocols
  type: list(int)
  meaning: IP protocol numbers, as far as the signal names them
- name: customer.id
  type: string
  meaning: whose space the targets are
- name: customer.name
  type: string
  meaning: the customer's name
- name: customer.within
  type: string
  meaning: id of the customer whose space contains this one's; empty for none
- name: customer.tags
  type: list(string)
  meaning: the customer's tags
- name: customer.active
  type: int
  meaning: active mitigations of the customer
