package acl_test

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

func attackOn(t *testing.T, target string, signatures ...string) acl.Attack {
	t.Helper()
	a := acl.Attack{Targets: []netip.Prefix{netip.MustParsePrefix(target)}}
	for _, text := range signatures {
		m, err := flowspec.ParseMatch(text)
		if err != nil {
			t.Fatal(err)
		}
		a.Signatures = append(a.Signatures, m)
	}
	return a
}

// TestPrintAttackEntries checks that the filter discards each signature exactly, and permits the
// link's essential traffic (BGP, BFD and ICMP errors) without a rate limit.
func TestPrintAttackEntries(t *testing.T) {
	a := attackOn(t, "198.51.100.2/32", "ipv4 proto udp sport 123 dport >=1024", "ipv4 proto udp frag is-fragment", "ipv4 proto 47", "ipv4 proto tcp len 40")
	var got []string
	for _, entry := range regexp.MustCompile(`(?m)^ \d+ ((?:permit|deny) .*)$`).FindAllStringSubmatch(acl.PrintAttack(acl.IOSXR, a), -1) {
		got = append(got, strings.ReplaceAll(entry[1], "198.51.100.2/32", "LINK"))
	}
	// The signatures are deny entries. The permits are for BGP, BFD and the ICMP errors 3, 11 and
	// 12.
	want := []string{
		"deny udp any LINK fragments", "permit tcp any LINK eq 179", "permit tcp any eq 179 LINK", "permit udp any LINK range 3784 3785",
		"permit udp any LINK eq 4784", "permit icmp any LINK 3", "permit icmp any LINK 11", "permit icmp any LINK 12",
		"deny udp any eq 123 LINK range 1024 65535", "deny 47 any LINK", "deny tcp any LINK packet-length eq 40", "permit ipv4 any any",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("entries of the IOS XR access list (-want +got):\n%s", diff)
	}
	for format, conditions := range map[acl.Format][]string{
		acl.Junos:    {"fragments from protocol udp", "fragments from is-fragment", "attack from source-port 123", "attack from destination-port 1024-65535"},
		acl.SROS:     {"entry 1 match protocol udp", "entry 1 match fragment non-first-only", "match src-port eq 123", "match dst-port range start 1024"},
		acl.NFTables: {"meta l4proto udp ip frag-off & 0x1fff != 0 counter drop", "udp sport 123 udp dport 1024-65535 counter drop"},
	} {
		text := acl.PrintAttack(format, a)
		for _, c := range conditions {
			if !strings.Contains(text, c) {
				t.Errorf("%s output does not contain %q:\n%s", format, c, text)
			}
		}
		if strings.Contains(text, "policer") || strings.Contains(text, "rate") {
			t.Errorf("%s output contains a policer or rate, want no limit on essential traffic:\n%s", format, text)
		}
	}
}

// TestPrintAttackOmitsUnsupportedSignatures checks that PrintAttack prints nothing for a signature
// that it does not support, rather than a filter that discards more than the signature matches.
func TestPrintAttackOmitsUnsupportedSignatures(t *testing.T) {
	for _, signature := range []string{
		"ipv4 proto tcp tcp-flags syn|rst", "ipv4 proto udp sport 0", "ipv4 proto udp dport 0", "ipv6 proto udp frag is-fragment", "ipv4 frag is-fragment",
		"ipv4 proto udp frag first-fragment", "ipv4 src 192.0.2.0/24 proto udp", "ipv4 proto 132 sport 53", "ipv4 proto udp icmp-type 8",
	} {
		if text := acl.PrintAttack(acl.Junos, attackOn(t, "198.51.100.2/32", signature)); text != "" {
			t.Errorf("PrintAttack(%s) printed a filter, want no output:\n%s", signature, text)
		}
	}
}

// packetsTo returns packets to address of every kind that the signatures and the entries for BGP,
// BFD and ICMP distinguish.
func packetsTo(address netip.Addr) (out []flowspec.Packet) {
	ports := []uint16{53, 122, 123, 124, 179, 443, 1023, 1024, 3783, 3784, 3785, 3786, 4784, 65535}
	for _, protocol := range []uint8{6, 17} {
		for _, source := range ports {
			for _, destination := range ports {
				out = append(out, flowspec.Packet{Protocol: protocol, HasPorts: true, SrcPort: source, DstPort: destination})
			}
		}
		out = append(out, flowspec.Packet{Protocol: protocol, Fragment: flowspec.FragmentBits(false, true, 185)})
	}
	for _, icmpType := range []uint8{0, 1, 2, 3, 4, 8, 11, 12, 128, 135, 136} {
		out = append(out, flowspec.Packet{Protocol: icmpOf(address), HasPorts: true, ICMPType: icmpType})
	}
	out = append(out, flowspec.Packet{Protocol: 47}, flowspec.Packet{Protocol: 50})
	for i := range out {
		out[i].Src = address.Prev()
		out[i].Dst = address
	}
	return out
}

func icmpOf(address netip.Addr) uint8 {
	if address.Is6() {
		return 58
	}
	return 1
}

// isEssential reports whether p is BGP, BFD, an ICMP error or neighbour discovery.
func isEssential(p flowspec.Packet) bool {
	switch {
	case !p.HasPorts:
		return false
	case p.Protocol == 6:
		return p.SrcPort == 179 || p.DstPort == 179
	case p.Protocol == 17:
		return slices.Contains([]uint16{3784, 3785, 4784}, p.DstPort)
	case p.Dst.Is6():
		return slices.Contains([]uint8{1, 2, 3, 4, 135, 136}, p.ICMPType)
	default:
		return slices.Contains([]uint8{3, 11, 12}, p.ICMPType)
	}
}

// TestAttackFilterDiscardsOnlyAttackPackets loads each vendor's filter into a routerModel. It
// checks that the filter discards exactly the non-essential packets to the target that match a
// signature, and that the removal commands delete everything that the filter created.
// TestAttackFilter in package integration runs the nftables output on Linux.
func TestAttackFilterDiscardsOnlyAttackPackets(t *testing.T) {
	const v4 = "198.51.100.2/32"
	const v6 = "2001:db8:ff::2/128"
	for name, a := range map[string]acl.Attack{
		"reflection":        attackOn(t, v4, "ipv4 proto udp sport 123"),
		"with fragments":    attackOn(t, v4, "ipv4 proto udp sport 53|123 dport >=1024", "ipv4 proto udp frag is-fragment"),
		"ranges around BFD": attackOn(t, v4, "ipv4 proto udp dport 123-443|3783-3786"),
		"all UDP":           attackOn(t, v4, "ipv4 proto udp"),
		"on the BGP port":   attackOn(t, v4, "ipv4 proto tcp dport 179|443"),
		"ICMP and GRE":      attackOn(t, v4, "ipv4 proto icmp icmp-type 0|3|8", "ipv4 proto 47"),
		"IPv6 reflection":   attackOn(t, v6, "ipv6 proto udp sport 123 dport >=1024", "ipv6 proto tcp sport 443"),
		"all ICMPv6":        attackOn(t, v6, "ipv6 proto 58", "ipv6 proto 50"),
	} {
		for _, format := range []acl.Format{acl.Junos, acl.IOSXR, acl.EOS, acl.SROS} {
			t.Run(name+"/"+string(format), func(t *testing.T) {
				text := acl.PrintAttack(format, a)
				r := newRouter(t, format)
				r.configure(text)
				target := a.Targets[0].Addr()
				discarded := 0
				for _, p := range slices.Concat(packetsTo(target), packetsTo(target.Next())) {
					attack := slices.ContainsFunc(a.Signatures, func(m flowspec.Match) bool { return m.Matches(&p) })
					want := attack && p.Dst == target && !isEssential(p)
					if got := r.discards(p); got != want {
						t.Fatalf("discards(%+v) = %v, want %v\n%s", p, got, want, text)
					}
					if want {
						discarded++
					}
				}
				if discarded == 0 {
					t.Error("no test packet matches the attack, want at least one")
				}
				r.configure(removalCommands(text))
				if len(r.lists)+len(r.prefixes) > 0 {
					t.Errorf("after the removal: got filters %v and prefix lists %v, want none:\n%s", r.lists, r.prefixes, text)
				}
			})
		}
	}
}

// removalCommands returns the commands below the heading "TO REMOVE IT:", without their comment
// markers.
func removalCommands(text string) (out string) {
	_, below, _ := strings.Cut(text, "TO REMOVE IT:")
	for _, command := range regexp.MustCompile(`(?m)^[#!] {5}(.*\n)`).FindAllStringSubmatch(below, -1) {
		out += command[1]
	}
	return out
}

// TestPrintAttacksSharesOneListPerFamily checks that attacks on several links share one access list
// per address family, in which each link is filtered only by its own signatures. An unsupported
// signature yields a warning.
func TestPrintAttacksSharesOneListPerFamily(t *testing.T) {
	attacks := []acl.Attack{
		attackOn(t, "198.51.100.2/32", "ipv4 proto udp sport 389"),
		attackOn(t, "198.51.100.4/32", "ipv4 proto udp sport 53"),
		attackOn(t, "198.51.100.6/32", "ipv4 proto udp sport 389"),
		attackOn(t, "198.51.100.8/32", "ipv4 proto udp dscp 46"),
		attackOn(t, "2001:db8::1/128", "ipv6 proto udp sport 389"),
	}
	text := acl.PrintAttacks(acl.IOSXR, attacks)
	got := regexp.MustCompile(`(?m)^ipv. access-list .*|deny .*|permit ipv. any any|\S+ WARNING: "`).FindAllString(text, -1)
	want := []string{
		`198.51.100.8: WARNING: "`,
		"ipv4 access-list tidegate_attacks-v4",
		"deny udp any eq 389 198.51.100.2/32",
		"deny udp any eq 389 198.51.100.6/32",
		"deny udp any eq 53 198.51.100.4/32",
		"permit ipv4 any any",
		"ipv6 access-list tidegate_attacks-v6",
		"deny udp any eq 389 2001:db8::1/128",
		"permit ipv6 any any",
	}
	if !slices.Equal(want, got) {
		t.Errorf("PrintAttacks lines = %q, want %q", got, want)
	}
}
