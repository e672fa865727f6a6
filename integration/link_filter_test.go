package integration_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

// TestLinkFilter loads the counting and then the denying nftables link filter into a Linux edge
// router, and sends real packets through each. Both must pass BGP, ping and traceroute to the link
// address, and traffic to an official address. Only the counting filter may pass a flood, or the
// replies to an office that uses the link address for NAT.
func TestLinkFilter(t *testing.T) {
	s := newTrafficLab(t)
	s.run(s.edge, `
		ip addr add 2001:db8:1::254/64 dev upstream nodad
		ip addr add 2001:db8:ff::/127 dev customer nodad`)
	s.run(s.visitor, `
		ip addr add 2001:db8:1::1/64 dev eth0 nodad
		ip route add 2001:db8:ff::/48 via 2001:db8:1::254`)
	answers := s.receive(s.customer, "customer", `
classes: [counted, denied]
answers:
  - {kind: tcp, at: "203.0.113.10:80"}
  - {kind: bgp, at: "192.0.2.1:179"}`)
	s.receive(s.visitor, "visitor", `{answers: [{kind: tcp, at: "198.18.0.1:443"}]}`)

	// load installs a filter and sends the traffic. It returns the classes of round trips that were
	// answered, and the filter rules that matched packets.
	load := func(flood string, denying bool) (answered, counted map[string]bool) {
		text := acl.Print(acl.NFTables, acl.Config{
			Blocks: []acl.Block{
				{Name: "lb-8", Prefixes: []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}},
				{Name: "lb-7", Denying: denying, Prefixes: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24"), netip.MustParsePrefix("2001:db8:ff::/48")}},
			},
			Neighbours: []netip.Addr{netip.MustParseAddr("198.18.0.1")}, Outside: []string{"upstream"}, All: true,
		})
		file := writeFile(t, s.edge, "lb-7.nft", text)
		s.run(s.edge, "nft -c -f "+file+"\nnft -f "+file)
		wait := "10s"
		if denying { // the denying filter drops the replies to the office
			wait = "200ms"
		}
		office := make(chan map[string]uint64)
		go func() {
			defer close(office)
			office <- s.send(s.customer, `trips: [{class: office, kind: tcp, from: 10.0.0.7, to: 198.18.0.1, port: 443, duration: 200ms, patience: `+wait+`}]`)
		}()
		sent := s.send(s.visitor, `
flows: [{class: `+flood+`, vector: dns_amplification, destinations: [192.0.2.1], pps: 500, duration: 200ms}]
trips:
  - {class: official, kind: tcp, to: 203.0.113.10, duration: 200ms, patience: 10s}
  - {class: session, kind: bgp, to: 192.0.2.1, duration: 200ms, patience: 10s}
  - {class: ping, kind: ping, to: 192.0.2.1, duration: 200ms, patience: 10s}
  - {class: ping6, kind: ping, to: "2001:db8:ff::", duration: 200ms, patience: 10s}
  - {class: path, kind: traceroute, hops: 9, to: 192.0.2.1, duration: 200ms, patience: 10s}`)
		maps.Copy(sent, <-office)
		answered = make(map[string]bool)
		for class := range sent {
			if name, ok := strings.CutSuffix(class, " answered"); ok {
				answered[name] = true
			}
		}
		return answered, s.matchedRules("tidegate_all")
	}
	// The counting filter drops nothing. The first argument of load labels the packets of the
	// flood, so that the receiver can count the two floods separately.
	answered, counted := load("counted", false)
	if diff := cmp.Diff(set("official", "session", "ping", "ping6", "path", "office"), answered); diff != "" {
		t.Errorf("traffic classes answered through the counting filter (-want +got):\n%s", diff)
	}
	kinds := set("bgp", "ping", "traceroute", "unexplained-tcp", "unexplained-fragments", "udp-other")
	if diff := cmp.Diff(kinds, counted); diff != "" {
		t.Errorf("rules of the counting filter that matched packets (-want +got):\n%s", diff)
	}
	// The denying filter matches the same kinds of packets, but the office gets no replies.
	answered, counted = load("denied", true)
	if diff := cmp.Diff(set("official", "session", "ping", "ping6", "path"), answered); diff != "" {
		t.Errorf("traffic classes answered through the denying filter (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(kinds, counted); diff != "" {
		t.Errorf("rules of the denying filter that matched packets (-want +got):\n%s", diff)
	}
	if got := answers(); got["counted received"] < 50 || got["denied received"] != 0 {
		t.Errorf("the customer received %v, want at least 50 packets of class counted and none of class denied", got)
	}
}

func set(names ...string) map[string]bool {
	out := make(map[string]bool)
	for _, n := range names {
		out[n] = true
	}
	return out
}

// matchedRules returns the comments of the rules in the edge's nftables table that have matched a
// packet.
func (s *trafficLab) matchedRules(table string) map[string]bool {
	s.t.Helper()
	var listed struct {
		NFTables []struct {
			Rule struct {
				Comment string
				Expr    []struct{ Counter struct{ Packets int } }
			}
		}
	}
	r := s.command(s.edge, "nft", "-j", "list", "table", "inet", table)
	if err := json.Unmarshal([]byte(r.Stdout), &listed); err != nil {
		s.t.Fatalf("nft printed invalid JSON: %v in %q %s", err, r.Stdout, r.Stderr)
	}
	out := make(map[string]bool)
	for _, n := range listed.NFTables {
		for _, e := range n.Rule.Expr {
			if e.Counter.Packets > 0 {
				out[n.Rule.Comment] = true
			}
		}
	}
	return out
}

// TestAttackFilter loads the nftables filter for an attack on a link address into a Linux edge
// router. The filter must drop the attack but pass BGP, BFD and all other traffic. The removal
// command in its comments must leave an empty ruleset.
func TestAttackFilter(t *testing.T) {
	s := newTrafficLab(t)
	received := s.receive(s.customer, "customer", `
classes: [attack, bfd, other-udp, official, afterwards]
answers: [{kind: bgp, at: "192.0.2.1:179"}]`)
	s.receive(s.visitor, "visitor", `{answers: [{kind: tcp, at: "198.18.0.1:443"}]}`)
	attack := acl.Attack{Targets: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")}}
	// The second signature matches the BGP session, which the filter must nevertheless pass.
	for _, text := range []string{"ipv4 proto udp sport 123", "ipv4 proto tcp dport 179"} {
		m, err := flowspec.ParseMatch(text)
		if err != nil {
			t.Fatal(err)
		}
		attack.Signatures = append(attack.Signatures, m)
	}
	text := strings.ReplaceAll(acl.PrintAttack(acl.NFTables, attack), "IFACE", "upstream")
	s.run(s.edge, "nft -f "+writeFile(t, s.edge, "attack.nft", text))

	const flow = "\n  - {pps: 500, duration: 200ms, destinations: [%s], class: %s, vector: %s, destination_ports: [%d]}"
	// Only the class "attack" must be dropped. The class "bfd" has the attack's source port but
	// goes to the BFD port 3784, "other-udp" has another source port, and "official" has another
	// destination.
	sent := s.send(s.visitor, "trips: [{class: session, kind: bgp, to: 192.0.2.1, duration: 200ms, patience: 10s}]\nflows:"+
		fmt.Sprintf(flow, "192.0.2.1", "attack", "ntp_amplification", 40000)+
		fmt.Sprintf(flow, "192.0.2.1", "bfd", "ntp_amplification", 3784)+
		fmt.Sprintf(flow, "192.0.2.1", "other-udp", "ssdp_amplification", 40000)+
		fmt.Sprintf(flow, "203.0.113.10", "official", "ntp_amplification", 40000))
	office := s.send(s.customer, `trips: [{class: office, kind: tcp, from: 10.0.0.7, to: 198.18.0.1, port: 443, duration: 200ms, patience: 10s}]`)
	if sent["attack sent"] == 0 || sent["session answered"] == 0 || office["office answered"] == 0 {
		t.Errorf("the visitor sent %v and the office %v; want the attack sent, and BGP and the office answered", sent, office)
	}

	// Once the filter is removed, the same attack (class "afterwards") must arrive.
	removal := regexp.MustCompile(`TO REMOVE IT:\n# +(.*)`).FindStringSubmatch(text)
	s.run(s.edge, removal[1])
	if left := s.command(s.edge, "nft", "list", "ruleset").Stdout; left != "" {
		t.Errorf("after the removal: the ruleset is\n%s\nwant it empty", left)
	}
	s.send(s.visitor, "flows:"+fmt.Sprintf(flow, "192.0.2.1", "afterwards", "ntp_amplification", 40000))
	arrived := map[string]bool{}
	for class, packets := range received() {
		if name, ok := strings.CutSuffix(class, " received"); ok && packets > 0 && name != "other" {
			arrived[name] = true
		}
	}
	if diff := cmp.Diff(set("bfd", "other-udp", "official", "afterwards"), arrived); diff != "" {
		t.Errorf("traffic classes that reached the customer (-want +got):\n%s", diff)
	}
}
