package detector

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lab/traffic"
	"github.com/tidegate/tidegate/policy/attack"
)

// maxTargets limits the number of destinations that are counted at the same time. Further
// destinations are ignored until others become idle.
const maxTargets = 1 << 16

// laterFragments is a pseudo-vector for fragments after the first. They have no transport header
// from which to derive a vector.
const later attack.Vector = ""

// meter counts packets per destination and vector, and determines when attacks start, continue and
// end. It has no clock: the caller passes the time to evaluate.
type meter struct {
	cfg     Config
	table   []attack.VectorInfo
	targets map[netip.Addr]*target
	attacks map[attackKey]*sighting
	rotated time.Time
}

type attackKey struct {
	to     netip.Addr
	vector attack.Vector
}

// targetCounters holds the counters of one destination address, one per vector.
type target struct{ tallies []*tally }

// vectorCounter counts the packets of one vector to one address, in the current and the previous
// window.
type tally struct {
	vector      attack.Vector
	now, before window
	// port is the leading destination port in the majority vote (see votePort).
	port uint16
	lead int
	// portPackets and votedPackets count the packets to port and all packets since port took the
	// lead.
	toPort, all  float64
	protocol     uint8 // IP protocol of the first packet
	manyProtocol bool
}

type window struct {
	packets, octets float64
	first           float64 // first fragments among the packets
}

// vectorRate holds the measured rates of one vector, per second.
type rate struct {
	tally                *tally
	vector               attack.Vector
	packets, bits, first float64
}

type sighting struct{ seen, told time.Time }

// attackEvent describes an attack that has started, is due for an update, or has ended.
type change struct {
	attackKey
	over bool
	rate rate
}

func newMeter(cfg Config) *meter {
	m := &meter{cfg: cfg, targets: map[netip.Addr]*target{}, attacks: map[attackKey]*sighting{}}
	for _, info := range attack.Vectors() {
		if len(info.Protocols) > 0 {
			m.table = append(m.table, info)
		}
	}
	return m
}

// classify returns the first vector in attack.Vectors whose protocol, TCP flags and source ports
// match the packet. It returns laterFragments for a fragment after the first, and VectorUnknown if
// no vector matches.
func (m *meter) vectorOf(p *flowspec.Packet) attack.Vector {
	if p.Fragment&flowspec.IsFragment != 0 {
		return later
	}
	protocol := p.Protocol
	if protocol == 58 {
		protocol = 1 // the vectors list ICMPv6 as ICMP
	}
	for i := range m.table {
		v := &m.table[i]
		if v.Protocols[0] != protocol || p.TCPFlags&v.FlagsSet != v.FlagsSet || p.TCPFlags&v.FlagsUnset != 0 {
			continue
		}
		if len(v.SourcePorts) == 0 || p.HasPorts && slices.ContainsFunc(v.SourcePorts, func(r flowspec.Range) bool {
			return r.Lo <= uint64(p.SrcPort) && uint64(p.SrcPort) <= r.Hi
		}) {
			return v.Name
		}
	}
	return attack.VectorUnknown
}

// add counts a packet, unless its destination is not monitored or would exceed maxTargets.
func (m *meter) add(p *traffic.Packet) {
	if len(m.cfg.Inside) > 0 && !slices.ContainsFunc(m.cfg.Inside, func(in netip.Prefix) bool { return in.Contains(p.Dst) }) {
		return
	}
	to := m.targets[p.Dst]
	if to == nil {
		if len(m.targets) >= maxTargets {
			return
		}
		to = &target{}
		m.targets[p.Dst] = to
	}
	to.add(m.vectorOf(&p.Packet), &p.Packet)
}

func (to *target) add(v attack.Vector, p *flowspec.Packet) {
	i := slices.IndexFunc(to.tallies, func(t *tally) bool { return t.vector == v })
	if i < 0 {
		i = len(to.tallies)
		to.tallies = append(to.tallies, &tally{vector: v, protocol: p.Protocol})
	}
	t := to.tallies[i]
	t.now.packets++
	t.now.octets += float64(p.Length)
	if p.Fragment&flowspec.FirstFragment != 0 {
		t.now.first++
	}
	t.vote(p.DstPort)
	t.manyProtocol = t.manyProtocol || t.protocol != p.Protocol
}

// votePort tracks the most common destination port in constant memory, with the Boyer-Moore
// majority vote algorithm.
func (t *tally) vote(port uint16) {
	if t.lead == 0 {
		t.port = port
		t.toPort = 0
		t.all = 0
	}
	t.all++
	if port != t.port {
		t.lead--
		return
	}
	t.lead++
	t.toPort++
}

// minPortShare is the fraction of a flood's packets that must go to one port for that port to count
// as the service under attack. The remainder allows for legitimate traffic to other ports.
const most = 0.8

// dominantPort returns the destination port that receives at least minPortShare of the packets, or
// 0 if there is no such port.
func (t *tally) service() uint16 {
	if t.toPort < most*max(t.all, t.now.packets+t.before.packets) {
		return 0
	}
	return t.port
}

// evaluate compares the current rates with the threshold. It returns an event for each attack that
// has started, is due for an update, or has ended.
func (m *meter) judge(now time.Time) []change {
	if now.Sub(m.rotated) >= m.cfg.Window {
		m.rotate(now)
	}
	old := 1 - now.Sub(m.rotated).Seconds()/m.cfg.Window.Seconds()
	var out []change
	for _, addr := range slices.SortedFunc(maps.Keys(m.targets), netip.Addr.Compare) {
		for _, r := range m.targets[addr].rates(old, m.cfg.Window) {
			key := attackKey{addr, r.vector}
			a := m.attacks[key]
			if a == nil && r.packets >= m.cfg.Threshold {
				m.attacks[key] = &sighting{seen: now, told: now}
				out = append(out, change{attackKey: key, rate: r})
			}
			if a == nil || r.packets < m.cfg.Threshold/2 {
				continue
			}
			a.seen = now
			if now.Sub(a.told) >= m.cfg.Update {
				a.told = now
				out = append(out, change{attackKey: key, rate: r})
			}
		}
	}
	for key, a := range m.attacks {
		if now.Sub(a.seen) >= m.cfg.Quiet {
			delete(m.attacks, key)
			out = append(out, change{attackKey: key, over: true})
		}
	}
	return out
}

// rotate starts a new window and deletes the counters that saw no packets in the window that just
// ended.
func (m *meter) rotate(now time.Time) {
	long := now.Sub(m.rotated) >= 2*m.cfg.Window // the current window has expired too
	m.rotated = now
	for addr, to := range m.targets {
		to.tallies = slices.DeleteFunc(to.tallies, func(t *tally) bool {
			if t.before, t.now = t.now, (window{}); long {
				t.before = window{}
			}
			return t.before.packets == 0
		})
		if len(to.tallies) == 0 {
			delete(m.targets, addr)
		}
	}
}

// rates returns the rate of each vector over a sliding window of the given length. previousWeight
// is the fraction of the previous window that still lies within the sliding window.
//
// Fragments after the first are added to the vector with the most first fragments, if the rules for
// that vector cover fragments. Otherwise they form a fragment flood, together with those first
// fragments.
func (to *target) rates(old float64, length time.Duration) []rate {
	per := 1 / length.Seconds()
	var out []rate
	var rest rate
	owner := -1
	for _, t := range to.tallies {
		r := rate{
			tally: t, vector: t.vector, packets: (t.now.packets + old*t.before.packets) * per,
			bits: (t.now.octets + old*t.before.octets) * 8 * per, first: (t.now.first + old*t.before.first) * per,
		}
		if t.vector == later {
			rest = r
			continue
		}
		if r.first > 0 && (owner < 0 || r.first > out[owner].first) {
			owner = len(out)
		}
		out = append(out, r)
	}
	switch {
	case rest.tally == nil:
	case owner >= 0 && fragmented(out[owner].vector):
		out[owner].packets += rest.packets
		out[owner].bits += rest.bits
	default:
		rest.vector = attack.VectorFragmentFlood
		if owner >= 0 {
			o := &out[owner]
			rest.packets += o.first
			o.packets -= o.first
		}
		out = append(out, rest)
	}
	return out
}

// coversLaterFragments reports whether the rules for a vector also match fragments after the first.
func fragmented(v attack.Vector) bool {
	return slices.ContainsFunc(attack.Vectors(), func(i attack.VectorInfo) bool { return i.Name == v && i.Fragments })
}
