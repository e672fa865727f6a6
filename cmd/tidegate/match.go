package main

import "github.com/spf13/cobra"

// matchLong is the text of `tidegate help match`. It describes the syntax that flowspec.ParseMatch
// accepts.
const matchLong = `A match selects the packets that a rule applies to. It is a list of conditions in any order, each used
at most once. A packet must meet all of them. Set the destination with --target, not in the match.

  --match "proto udp sport 53|123 len 1000-1500"
  --match "proto tcp dport 80|443 tcp-flags syn&!ack"

  condition             value      meaning
  src PREFIX            prefix     source prefix without host bits, or a single address
  proto                 numbers    IP protocol: 17, or a name such as icmp tcp udp gre esp ah icmpv6 ospf sctp
  port                  numbers    source or destination port
  sport, dport          numbers    source port, destination port
  icmp-type, icmp-code  numbers    ICMP or ICMPv6 type and code, or a name such as echo-request
  len                   numbers    length of the whole packet in bytes, at most 65535
  dscp                  numbers    0 to 63
  label                 numbers    IPv6 flow label
  tcp-flags             bits       fin syn rst psh ack urg ece cwr ae
  frag                  bits       dont-fragment (IPv4) is-fragment first-fragment last-fragment

Numbers: 53, a range 1000-1500, >=1024, >1023, <=512, <513.
Bits: syn (set), syn+ack (both set), any:syn+ack (at least one set), !ack (not set).
Lists: join items with | (OR) or & (AND, binds tighter): sport 53|123, len >=100&<=200, tcp-flags syn&!ack.
To exclude several values, use &: dport !=53&!=443.
Commas are not list separators. The targets determine the address family.

Separate several matches with "; or". Only start and preview accept more than one:

  --match "proto udp sport 123"          one rule: UDP from port 123
  --match "proto gre; or sport 123"      two rules: all GRE, and all traffic from port 123

The condition names of BIRD, ExaBGP and Junos also work, such as destination-port, packet-length or
icmp type, and so do the forms =53, 1..5, 0x2/0x12 and [ 53 123 ].

Two constructs make some routers fail. A condition with more than 5 values is refused, with a
suggested alternative. "Not equal" (!=) is announced as ranges, whose limits count as values.`

func matchHelpTopic() *cobra.Command {
	return &cobra.Command{Use: "match", Short: "how to write --match", Long: matchLong}
}
