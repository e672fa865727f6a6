# What goes on in every scenario, whatever else happens. Losses are expected by these classes.
wanted:
  # Visitors of the customers' servers.
  - {class: web, from: visitor, kind: tcp, to: 203.0.113.80}
  - {class: dns, from: visitor, kind: dns, to: 203.0.113.81}
  - {class: web6, from: visitor, kind: tcp, to: "2001:db8:113::10"}
  # The office behind the link: its packets leave with the address of the link, and all answers go there.
  - {class: office, side: link, from: office, kind: tcp, to: 198.19.0.2}
  # What reaches for the address of the link itself.
  - {class: link, side: link, from: visitor, kind: ping, to: 192.0.2.1}
  - {class: link6, side: link, from: visitor, kind: ping, to: "2001:db8:ffff::1"}
