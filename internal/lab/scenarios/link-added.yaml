title: A link is added in the middle of the attack
story: >
  All of 203.0.113.192/27 is under attack, and UDP to it is discarded. Then the customer gets a new link inside that prefix. As
  soon as the link is in the inventory, the rules exclude it.
lasts: 13s
detector: none
wanted:
  - {class: new-link, side: link, from: visitor, vector: udp_flood, to: [203.0.113.201], ports: ["4500"], rate: 100pps, start: 7s}
timeline:
  - at: 2s
    attack: {name: carpet, vector: udp_flood, to: [203.0.113.192/29], rate: 2kpps, lasts: 9s}
  - at: 3s
    signal: {name: reported, vector: carpet_bombing, to: [203.0.113.192/27], protocols: ["17"], want: mitigated}
  - at: 6s
    apply:
      reason: the new link of customer 1 goes into service
      documents: |
        kind: ProtectedBlock
        name: new-link
        purpose: link-block
        prefixes: [203.0.113.200/30]
expect:
  effect: 2s
  loss: {new-link: 0%, web: 1%, dns: 1%, office: 0%, link: 0%}
  mitigations: 1
  false_triggers: 0
