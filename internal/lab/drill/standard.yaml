# Legitimate background traffic that runs in every scenario. A scenario's loss objectives refer to these classes.
wanted:
  # Visitors of the customers' servers.
  - {class: web, from: visitor, kind: tcp, to: 203.0.113.80}
  - {class: dns, from: visitor, kind: dns, to: 203.0.113.81}
  - {class: web6, from: visitor, kind: tcp, to: "2001:db8:113::10"}
  # The office behind the link: it uses NAT on the link address, so all replies go to that address.
  - {class: office, side: link, from: office, kind: tcp, to: 198.19.0.2}
  # Traffic to the link address itself.
  - {class: link, side: link, from: visitor, kind: ping, to: 192.0.2.1}
  - {class: link6, side: link, from: visitor, kind: ping, to: "2001:db8:ffff::1"}
