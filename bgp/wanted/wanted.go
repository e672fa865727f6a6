// Package wanted is the border between those who decide and the BGP speaker: one plain, serialisable value that
// says everything the speaker may announce, to whom, until when, and what it must refuse. All that it does is
// to tell the difference of two (Diff). The controller's reconciler fills a Set; bgp obeys it.
package wanted

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Instant is a reading, in nanoseconds, of the node's elapsed clock: one that never steps and that goes on while
// the machine sleeps (CLOCK_BOOTTIME in the binary). Instants of different machines or boots do not compare.
type Instant int64

// Kind tells what a Route is on the wire.
type Kind uint8

// The kinds of route.
const (
	FlowSpec Kind = 1 // SAFI 133, RFC 8955 and 8956
	RTBH     Kind = 2 // SAFI 1 with the BLACKHOLE community: all traffic to one prefix is discarded (RFC 7999)
	Upstream Kind = 3 // SAFI 1 with a community of the operator's own: the router passes it on to a provider, which discards
)

// String returns the word for the kind in documents: flowspec, rtbh, upstream.
func (k Kind) String() string {
	switch k {
	case FlowSpec:
		return "flowspec"
	case RTBH:
		return "rtbh"
	case Upstream:
		return "upstream"
	}
	return fmt.Sprintf("kind %d", uint8(k))
}

// TestGroup is the group of the router that is being qualified. No document can name it, so no other router is sent a test rule.
const TestGroup = "(qualification)"

// Route is one announcement.
type Route struct {
	Kind Kind
	// Rule of an RTBH or Upstream route has a destination as its one component, and no actions.
	Rule flowspec.Rule
	// Key is Rule.Match's key, or RTBHKey or UpstreamKey of its destination, computed once by whoever made the rule; the speaker
	// checks it against the bytes.
	Key flowspec.Key
	// MED fences stale nodes: 2^32-1 minus the log index of the key's last change that a router can see, so that the
	// newest committed action has the lowest MED and wins best path (RFC 4271 section 9.1.2.2 c).
	MED uint32
	// NotAfter is when the speaker withdraws the route by itself, whoever is alive.
	NotAfter Instant
	// Groups names the router groups that receive the route.
	Groups []string
	// Urgency orders pacing: higher is announced first.
	Urgency uint32
	// Upstreams names those of Set.Upstreams that an Upstream route asks to discard, sorted; empty for other kinds. Each of them is
	// reached by every router in Groups.
	Upstreams []string
}

// IsTest reports whether the route is a test rule, which its router must not advertise to any peer.
func (r *Route) IsTest() bool { return len(r.Groups) == 1 && r.Groups[0] == TestGroup }

// Service is what a provider does with routes that a router passes on to it: it discards all that is sent to them, or a class of packets.
type Service struct {
	Name string // "transit-a", or of a class of packets "transit-a/ntp"
	// Tag is the community that the route has on its way to the router, which replaces it with the provider's own.
	Tag     community.Community
	Routers []string // names of those that reach the provider
	// Diverts is not empty if the provider is a scrubbing centre, which cleans the traffic instead
	// of discarding it. A route for it must be for exactly one of these prefixes.
	Diverts []netip.Prefix
}

// Router is one BGP neighbour.
type Router struct {
	Name    string
	Address netip.Addr
	Port    uint16 // 0: 179
	ASN     flowspec.ASN
	Group   string // of a router that carries Upstream routes: its name, since each hears its own
	// Carries is the kind of route that the session is for. The kinds never share one: some routers refuse both
	// in one OPEN, and what breaks the one must not take the other along. It must be set. Two sessions between one pair
	// of addresses would collide (RFC 4271 section 6.8), so the RTBH session of a router that has a FlowSpec session goes
	// to another address of it, a second loopback for instance, or to a route server.
	Carries Kind
	IPv4    bool // negotiate ipv4-flowspec, or ipv4-unicast for the other kinds
	IPv6    bool // negotiate ipv6-flowspec, or ipv6-unicast for the other kinds
	// DiscardIPv4 and DiscardIPv6 are the next hops of RTBH routes, which the router has a discard route for
	// (RFC 7999 section 3.1, RFC 5635 section 3.1), for instance 192.0.2.1 and 100::1 (RFC 6666). Without one the router
	// hears no RTBH route of that family, and the family is not negotiated. They arrive as they are, over eBGP too.
	// Upstream routes have the same.
	DiscardIPv4, DiscardIPv6 netip.Addr
	// MaxRoutes is the hard budget of this router, already reduced to the share of its max-prefix that we use.
	MaxRoutes int
	// RulesPerSecond paces announcements; 0 means unpaced.
	RulesPerSecond int
	// Password is the TCP-MD5 secret (RFC 2385), empty for none. It is never logged and never printed.
	Password string `json:"-"`
	// TTLSecurity asks for GTSM (RFC 5082): only packets with TTL 255 are accepted. Excludes Multihop.
	TTLSecurity bool
	// Multihop is the TTL of an eBGP session over several hops; 0 or 1 for a direct one.
	Multihop uint8
	// HoldTime is proposed to the router (RFC 4271 section 4.2), in whole seconds from 3 s on; 0 means the speaker's own.
	HoldTime time.Duration
	// Unusable says in a sentence why this node must not dial the router, for instance because it lacks the router's
	// secret: without it the session would come up with less protection than was asked for. Empty: it may be dialled.
	Unusable string
}

// Families are those of its kind that the router shall carry. RTBH and Upstream routes need a next hop.
func (r *Router) Families() []flowspec.Family {
	var out []flowspec.Family
	if r.IPv4 && (r.Carries == FlowSpec || r.DiscardIPv4.IsValid()) {
		out = append(out, flowspec.IPv4)
	}
	if r.IPv6 && (r.Carries == FlowSpec || r.DiscardIPv6.IsValid()) {
		out = append(out, flowspec.IPv6)
	}
	return out
}

// Set is all that a speaker announces. It replaces the Set before; an empty one withdraws everything. A zero
// Revision marks a Set that nobody filled in and is refused. Slices and Routes are shared, not copied: whoever made a
// Set does not change it afterwards. A Route that stays as it was may be the same value as in the Set before, and is
// then not looked at again.
type Set struct {
	Revision  uint64 // log index of the state that this Set was made from
	Routes    []*Route
	Protected []netip.Prefix // no route's destination may overlap one of these
	Official  []netip.Prefix // every route's destination lies inside one of these, or of Unassigned
	Routers   []Router
	// Withheld are routes that one router must not receive. A route may stand twice for a router, for two reasons.
	Withheld []Withheld
	// ShortestRTBH is the least length that the prefix of an RTBH route may have; 0 means 32 and 128.
	ShortestRTBH Lengths
	Upstreams    []Service // by name
	// LeaseUntil is when the speaker withdraws everything unless a later Set extends it.
	LeaseUntil Instant
	// IncompleteUntil defers End-of-RIB (RFC 4724 section 4.1) until then, or until the next Set. A speaker sets it on a Set that it restored
	// from disk, which may lack the last routes that it announced. It is neither sent between processes nor saved.
	IncompleteUntil Instant
	// Unassigned holds further prefixes in which the destination of a FlowSpec rule may lie, but not
	// that of a blackhole route.
	Unassigned []netip.Prefix
}

// Withheld is one route that one router must not receive: it is quarantined there, or the canary has to accept it first.
type Withheld struct {
	Router string // its name
	Key    flowspec.Key
	Code   RefusalCode
	Why    string // with RefusedQuarantined what the router said when it ended the session; else a sentence
}

// Lengths is a prefix length for each family, in bits.
type Lengths struct{ IPv4, IPv6 uint8 }

// RTBHKey is the identity of the RTBH route for p, which is masked: the AFI octet, 0, and the NLRI octets of RFC 4271
// section 4.3. No component has type 0, so it is never a FlowSpec rule's.
func RTBHKey(p netip.Prefix) flowspec.Key { return unicastKey(rtbhMark, p) }

// UpstreamKey is RTBHKey of an Upstream route, with 255 in place of the 0. No component has that type either.
func UpstreamKey(p netip.Prefix) flowspec.Key { return unicastKey(upstreamMark, p) }

// The octets behind the AFI in the keys of routes that are no rules.
const (
	rtbhMark     = 0
	upstreamMark = 0xff
)

func unicastKey(mark byte, p netip.Prefix) flowspec.Key {
	b := []byte{byte(flowspec.IPv6), mark, byte(p.Bits())}
	if p.Addr().Is4() {
		b[0] = byte(flowspec.IPv4)
	}
	return flowspec.Key(append(b, p.Addr().AsSlice()[:(p.Bits()+7)/8]...))
}

// UnicastPrefix is the prefix that RTBHKey or UpstreamKey made k of, and which of the two; 0 if neither did.
func UnicastPrefix(k flowspec.Key) (netip.Prefix, Kind) {
	if len(k) < 3 || k[1] != rtbhMark && k[1] != upstreamMark {
		return netip.Prefix{}, 0
	}
	octets := make([]byte, 4)
	if k[0] == byte(flowspec.IPv6) {
		octets = make([]byte, 16)
	}
	if copy(octets, k[3:]) < len(k[3:]) {
		return netip.Prefix{}, 0
	}
	a, _ := netip.AddrFromSlice(octets) // 4 octets or 16
	p := netip.PrefixFrom(a, int(k[2]))
	if !p.IsValid() || p != p.Masked() || unicastKey(k[1], p) != k {
		return netip.Prefix{}, 0
	}
	if k[1] == upstreamMark {
		return p, Upstream
	}
	return p, RTBH
}
