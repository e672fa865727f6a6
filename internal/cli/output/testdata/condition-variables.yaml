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
  meaning: confidence of this signal, 0 to 1; 0 if not stated
- name: attack.confidence
  type: double
  meaning: combined confidence of all detectors that report the attack, weighted by trust
- name: attack.sources
  type: int
  meaning: number of detectors that currently report the attack
- name: attack.inseparable
  type: bool
  meaning: no rule can separate the attack from legitimate traffic
- name: signal.doubtful
  type: bool
  meaning: the traffic may be legitimate; such a signal matches only conditions that use this variable
- name: signal.family
  type: int
  meaning: 4 or 6
- name: signal.targets
  type: list(string)
  meaning: the targets, as prefixes
- name: signal.addresses
  type: double
  meaning: total number of addresses in the targets
- name: signal.protocols
  type: list(int)
  meaning: IP protocol numbers, if the signal has any
- name: customer.id
  type: string
  meaning: id of the customer that owns the targets
- name: customer.name
  type: string
  meaning: the customer's name
- name: customer.within
  type: string
  meaning: id of the parent customer; empty if there is none
- name: customer.tags
  type: list(string)
  meaning: the customer's tags
- name: customer.active
  type: int
  meaning: active mitigations of the customer
