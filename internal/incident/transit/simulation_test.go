package transit_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	capacity      = 10e9
	customers     = 200
	framingBytes  = 38
	windowSamples = 6000
)

// A shape draws one packet to the destination.
type shape func(r *rand.Rand, to netip.Addr) flowspec.Packet

// A stream is a service or a flood, spread evenly over a prefix. Its rate is in bits per second on
// the wire.
type stream struct {
	shape  shape
	target netip.Prefix
	rate   float64
}

// packet returns a packet from the n-th of many sources in different networks.
func packet(to netip.Addr, n int, protocol uint8, sourcePort, port, length int) flowspec.Packet {
	h := uint64(n+1) * 0x9E3779B97F4A7C15
	from := netip.AddrFrom4([4]byte{byte(1 + h>>58), byte(h >> 48), byte(h >> 40), byte(h >> 32)})
	if to.Is6() {
		from = netip.AddrFrom16([16]byte{0x3f, byte(h >> 56), byte(h >> 48), byte(h >> 40), byte(h >> 32), 15: 1})
		length += 20
	}
	return flowspec.Packet{Src: from, Dst: to, Protocol: protocol, HasPorts: true, SrcPort: uint16(sourcePort), DstPort: uint16(port), Length: uint32(length)}
}

func withFlags(p flowspec.Packet, flags uint16) flowspec.Packet {
	p.TCPFlags = flags
	return p
}

func anyPort(r *rand.Rand) int { return 1024 + r.IntN(64512) }
func clientPort(n int) int     { return 32768 + n*7919%28000 }
func spoofed(r *rand.Rand) int { return 100_000 + r.IntN(10_000_000) }

func downloads(r *rand.Rand, to netip.Addr) flowspec.Packet {
	n := r.IntN(40)
	return withFlags(packet(to, n, 6, 443, clientPort(n), 1480), flowspec.ACK)
}

func quic(r *rand.Rand, to netip.Addr) flowspec.Packet {
	n := r.IntN(30)
	return packet(to, 100+n, 17, 443, clientPort(n), []int{1278, 1278, 1278, 80}[r.IntN(4)])
}

func webRequests(r *rand.Rand, to netip.Addr) flowspec.Packet {
	n := r.IntN(3000)
	switch x := r.Float64(); {
	case x < 0.08:
		return withFlags(packet(to, n, 6, clientPort(n), 443, 60), flowspec.SYN)
	case x < 0.7:
		return withFlags(packet(to, n, 6, clientPort(n), 443, 52), flowspec.ACK)
	}
	return withFlags(packet(to, n, 6, clientPort(n), 443, 90+r.IntN(1300)), flowspec.ACK|flowspec.PSH)
}

func dnsAnswers(r *rand.Rand, to netip.Addr) flowspec.Packet {
	return packet(to, 7000+r.IntN(200), 17, 53, anyPort(r), 80+r.IntN(340))
}

// reflection returns UDP responses from the given source port, with lengths in the given range.
func reflection(port, shortest, longest int) shape {
	return func(r *rand.Rand, to netip.Addr) flowspec.Packet {
		return packet(to, port*4000+r.IntN(4000), 17, port, anyPort(r), shortest+r.IntN(longest-shortest+1))
	}
}

func udpFlood(r *rand.Rand, to netip.Addr) flowspec.Packet {
	return packet(to, spoofed(r), 17, anyPort(r), anyPort(r), 1028)
}

func synFlood(port int) shape {
	return func(r *rand.Rand, to netip.Addr) flowspec.Packet {
		return withFlags(packet(to, spoofed(r), 6, anyPort(r), port, 40), flowspec.SYN)
	}
}

// fragmentedDNS draws one of the three fragments of a large DNS answer.
func fragmentedDNS(r *rand.Rand, to netip.Addr) flowspec.Packet {
	p := reflection(53, 1480, 1480)(r, to)
	p.Fragment = flowspec.FirstFragment
	if r.IntN(3) > 0 {
		p = flowspec.Packet{Src: p.Src, Dst: to, Protocol: 17, Length: p.Length, Fragment: flowspec.IsFragment}
	}
	return p
}

// spoofedCopy returns a flood that imitates a service from forged addresses.
func spoofedCopy(service shape) shape {
	return func(r *rand.Rand, to netip.Addr) flowspec.Packet {
		p := service(r, to)
		p.Src = packet(to, spoofed(r), 0, 0, 0, 0).Src
		return p
	}
}

// network simulates 200 customers behind one transit circuit of 10 Gbit/s. Each receives 20 Mbit/s,
// and every third one uses NAT on its link.
type network struct {
	t      *testing.T
	random *rand.Rand
	now    time.Time
	ipv6   bool
	// linksInside puts each link into the customer's official prefix.
	linksInside bool
	// unlearned is a prefix whose owner's baseline is unavailable.
	unlearned netip.Prefix
	// edit changes the customer with the given number before the inventory is built.
	edit func(n int, c *inventory.Customer)

	state    *policy.State
	usual    []stream
	baseline signature.Window
	history  transit.History
	// applied holds the rules that the provider enforces.
	applied []flowspec.Rule
}

// prefix returns one of two prefixes, depending on the network's address family.
func (w *network) prefix(ipv4, ipv6 string, args ...any) netip.Prefix {
	if w.ipv6 {
		return netip.MustParsePrefix(fmt.Sprintf(ipv6, args...))
	}
	return netip.MustParsePrefix(fmt.Sprintf(ipv4, args...))
}

func (w *network) official(n int) netip.Prefix {
	return w.prefix("198.18.%d.0/24", "2001:db8:%x::/48", n)
}

func (w *network) server(n int) netip.Prefix {
	return w.prefix("198.18.%d.10/32", "2001:db8:%x::10/128", n)
}

func (w *network) router(n int) netip.Prefix {
	return w.prefix("198.19.8.%d/32", "2001:db8:f008::%x/128", n)
}

func (w *network) unassigned() netip.Prefix { return w.prefix("198.19.132.0/22", "2001:db8:8000::/36") }

// link returns the customer's end of its link.
func (w *network) link(n int) netip.Prefix {
	if w.linksInside {
		return w.prefix("198.18.%d.254/32", "2001:db8:%x:ffff::2/128", n)
	}
	return w.prefix("198.19.%d.%d/32", "2001:db8:f000:%x::%x/128", n/64, n%64*4+2)
}

// start builds the inventory and samples the usual traffic.
func (w *network) start(t *testing.T) *network {
	t.Helper()
	w.t = t
	w.random = rand.New(rand.NewPCG(1, 2))
	w.now = time.Date(2026, 5, 4, 11, 0, 0, 0, time.UTC)
	documents := []inventory.Document{
		&inventory.Upstream{Name: "transit-a", ASN: 64510, Capacity: capacity / 8},
		&inventory.Network{Name: "own", Aggregates: []netip.Prefix{w.prefix("198.18.0.0/15", "2001:db8::/32")}},
		&inventory.ProtectedBlock{Name: "links", Kind: inventory.BlockLinks, Prefixes: []netip.Prefix{w.prefix("198.19.0.0/22", "2001:db8:f000::/48")}},
		&inventory.ProtectedBlock{Name: "backbone", Kind: inventory.BlockInfrastructure, Prefixes: []netip.Prefix{w.prefix("198.19.8.0/24", "2001:db8:f008::/48")}},
	}
	for n := range customers {
		link := netip.PrefixFrom(w.link(n).Addr(), w.link(n).Bits()-2).Masked()
		c := &inventory.Customer{ID: inventory.CustomerID(fmt.Sprint("school-", n)), Official: []netip.Prefix{w.official(n)}, Links: []inventory.Link{{Prefix: link}}}
		if w.edit != nil {
			w.edit(n, c)
		}
		documents = append(documents, c)
		client := w.prefix("198.18.%d.20/32", "2001:db8:%x::20/128", n)
		if n%3 == 0 {
			client = w.link(n)
		}
		w.usual = append(w.usual, stream{downloads, client, 12e6}, stream{quic, client, 5.4e6}, stream{dnsAnswers, client, 0.6e6}, stream{webRequests, w.server(n), 2e6})
	}
	changes := []policy.Change{&policy.PutLevel{Level: policy.LevelMax}}
	for _, d := range documents {
		changes = append(changes, &policy.PutDocument{Document: d})
	}
	var err error
	if w.state, err = policy.NewState().Apply(policy.Entry{Index: 1, At: w.now}, changes); err != nil {
		t.Fatal(err)
	}
	w.baseline = w.sample(w.usual, nil, 600, windowSamples)
	return w
}

func (w *network) draw(s stream) flowspec.Packet {
	address := s.target.Addr().AsSlice()
	for bit := s.target.Bits(); bit < 8*len(address); bit++ {
		address[bit/8] |= byte(w.random.IntN(2)) << (7 - bit%8)
	}
	to, _ := netip.AddrFromSlice(address)
	return s.shape(w.random, to)
}

// packetsOf returns about n packets of the streams, and the packet rate that each represents.
func (w *network) packetsOf(streams []stream, n int) (packets []flowspec.Packet, perSecond float64) {
	const examples = 16
	rates := make([]float64, len(streams))
	for i, s := range streams {
		bits := 0.0
		for range examples {
			bits += 8 * float64(w.draw(s).Length+framingBytes)
		}
		rates[i] = s.rate * examples / bits
		perSecond += rates[i] / float64(n)
	}
	for i, s := range streams {
		for left := rates[i]/perSecond - w.random.ExpFloat64(); left > 0; left -= w.random.ExpFloat64() {
			packets = append(packets, w.draw(s))
		}
	}
	return packets, perSecond
}

// pass returns the packets that pass the rules, and their rate on the wire.
func (w *network) pass(packets []flowspec.Packet, perSecond float64, rules []flowspec.Rule) (passed []flowspec.Packet, rate float64) {
	for _, rule := range rules {
		load := 1.0
		for _, p := range packets {
			if rule.Match.Matches(&p) {
				load += float64(p.Length) * perSecond
			}
		}
		packets = slices.DeleteFunc(packets, func(p flowspec.Packet) bool {
			return rule.Match.Matches(&p) && w.random.Float64() >= float64(rule.Actions[0].Rate)/load
		})
	}
	for _, p := range packets {
		rate += 8 * float64(p.Length+framingBytes) * perSecond
	}
	return packets, rate
}

// sample returns samples of the streams behind the provider's rules and the circuit.
func (w *network) sample(streams []stream, rules []flowspec.Rule, seconds float64, n int) signature.Window {
	packets, perSecond := w.packetsOf(streams, n)
	packets, offered := w.pass(packets, perSecond, rules)
	out := signature.Window{Seconds: seconds}
	for _, p := range packets {
		out.Samples = append(out.Samples, signature.Sample{Packet: p, Count: 1, Packets: perSecond * seconds * min(capacity/offered, 1)})
	}
	return out
}

// offered returns the rate that the provider sends toward the circuit.
func (w *network) offered(floods []stream) float64 {
	packets, perSecond := w.packetsOf(slices.Concat(w.usual, floods), windowSamples)
	_, rate := w.pass(packets, perSecond, w.applied)
	return rate
}

// analyze lets the floods run for ten seconds, and analyses the circuit.
func (w *network) analyze(floods ...stream) *transit.Analysis {
	u, _ := w.state.Upstream("transit-a")
	from := w.now
	w.now = w.now.Add(10 * time.Second)
	return w.history.Analyze(&transit.Input{
		State: w.state, Upstream: u, From: from, To: w.now, Baseline: w.baseline,
		Current: w.sample(slices.Concat(w.usual, floods), w.applied, 10, windowSamples),
		BaselineOf: func(prefixes []netip.Prefix) signature.Window {
			if slices.ContainsFunc(prefixes, w.unlearned.Overlaps) {
				return signature.Window{}
			}
			own := slices.DeleteFunc(slices.Clone(w.usual), func(s stream) bool { return !slices.ContainsFunc(prefixes, s.target.Overlaps) })
			return w.sample(own, nil, 3600, 200)
		},
	})
}

// apply makes the provider enforce exactly the filters in the text of the request.
func (w *network) apply(a *transit.Analysis) {
	w.t.Helper()
	w.applied = nil
	for _, line := range regexp.MustCompile(`(?m)^  (dst .*)$`).FindAllStringSubmatch(a.RequestText(), -1) {
		rule, err := flowspec.ParseRule(line[1])
		if err != nil {
			w.t.Fatalf("cannot parse the line %q of the request: %v", line[1], err)
		}
		w.applied = append(w.applied, rule)
	}
}

// checkSpared fails the test if the provider discards more than a few packets of a usual stream, or
// any BGP, BFD, path MTU discovery or neighbour discovery toward a link or the backbone.
func (w *network) checkSpared() {
	w.t.Helper()
	discards := func(p flowspec.Packet) bool {
		return slices.ContainsFunc(w.applied, func(r flowspec.Rule) bool { return r.Actions[0].Discards() && r.Match.Matches(&p) })
	}
	for _, s := range w.usual {
		lost := 0
		for range 20 {
			if discards(w.draw(s)) {
				lost++
			}
		}
		if lost > 1 {
			w.t.Fatalf("the rules %v discard %d of 20 usual packets such as %+v, want at most 1", w.applied, lost, w.draw(s))
		}
	}
	for _, to := range []netip.Addr{w.link(0).Addr(), w.router(1).Addr()} {
		for _, length := range []int{40, 1028} {
			essential := []flowspec.Packet{
				withFlags(packet(to, 1, 6, 50000, 179, length), flowspec.SYN), withFlags(packet(to, 1, 6, 179, 50000, length), flowspec.ACK),
				packet(to, 1, 17, 49152, 3784, length), packet(to, 1, 17, 49152, 4784, length),
				{Dst: to, Protocol: 1, HasPorts: true, ICMPType: 3, ICMPCode: 4, Length: uint32(length)},
				{Dst: to, Protocol: 58, HasPorts: true, ICMPType: 2, Length: uint32(length)},
				{Dst: to, Protocol: 58, HasPorts: true, ICMPType: 135, Length: uint32(length)},
			}
			if i := slices.IndexFunc(essential, discards); i >= 0 {
				w.t.Errorf("the rules %v discard the essential packet %+v, want it to pass", w.applied, essential[i])
			}
		}
	}
}

// checkFreed applies the request, and fails the test unless it frees the circuit from the floods
// with at most the given number of filters and spares the legitimate traffic.
func (w *network) checkFreed(a *transit.Analysis, maxFilters int, floods ...stream) {
	w.t.Helper()
	w.apply(a)
	if offered := w.offered(floods); offered >= record.FullShare*capacity || len(w.applied) > maxFilters {
		w.t.Errorf("%d filters leave %.1f Gbit/s, want at most %d filters and less than 9 Gbit/s:\n%s", len(w.applied), offered/1e9, maxFilters, a.RequestText())
	}
	w.t.Log(a.RequestText())
	w.checkSpared()
}
