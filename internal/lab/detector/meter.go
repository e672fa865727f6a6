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
const laterFragments attack.Vector = ""

// meter counts packets per destination and vector, and determines when attacks start, continue and
// end. It has no clock: the caller passes the current time to detectAttackEvents.
type meter struct {
	cfg         Config
	vectors     []attack.VectorInfo
	targets     map[netip.Addr]*targetCounters
	attacks     map[attackKey]*activeAttack
	windowStart time.Time
}

type attackKey struct {
	to     netip.Addr
	vector attack.Vector
}

// targetCounters holds the counters of one destination address, one per vector.
type targetCounters struct{ counters []*vectorCounter }

// vectorCounter counts the packets of one vector to one address, in the current and the previous
// window.
type vectorCounter struct {
	vector            attack.Vector
	current, previous windowCounts
	// port is the leading destination port in the majority vote (see trackMajorityPort).
	port     uint16
	voteLead int
	// portPackets counts the packets to the leading port, and votedPackets counts the packets to
	// any port. Both restart when a port takes the lead in the vote.
	portPackets, votedPackets float64
	protocol                  uint8 // IP protocol of the first packet
	mixedProtocols            bool
}

type windowCounts struct {
	packets, octets float64
	firstFragments  float64 // number of packets that are the first fragment of a datagram
}

// vectorRate holds the measured rates of one vector, per second.
type vectorRate struct {
	counter                       *vectorCounter
	vector                        attack.Vector
	packets, bits, firstFragments float64
}

type activeAttack struct{ lastSeen, lastReported time.Time }

// attackEvent describes an attack that has started, is due for an update, or has ended.
type attackEvent struct {
	attackKey
	ended bool
	rate  vectorRate
}

func newMeter(cfg Config) *meter {
	m := &meter{cfg: cfg, targets: map[netip.Addr]*targetCounters{}, attacks: map[attackKey]*activeAttack{}}
	for _, info := range attack.Vectors() {
		if len(info.Protocols) > 0 {
			m.vectors = append(m.vectors, info)
		}
	}
	return m
}

// classifyVector returns the first vector in attack.Vectors whose protocol, TCP flags and source
// ports match the packet. It returns laterFragments for a fragment after the first, and
// VectorUnknown if no vector matches.
func (m *meter) classifyVector(p *flowspec.Packet) attack.Vector {
	if p.Fragment&flowspec.IsFragment != 0 {
		return laterFragments
	}
	protocol := p.Protocol
	if protocol == 58 {
		protocol = 1 // the vectors list ICMPv6 as ICMP
	}
	for i := range m.vectors {
		v := &m.vectors[i]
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

// countPacket counts a packet, unless its destination is not monitored or would exceed maxTargets.
func (m *meter) countPacket(p *traffic.Packet) {
	if len(m.cfg.Inside) > 0 && !slices.ContainsFunc(m.cfg.Inside, func(in netip.Prefix) bool { return in.Contains(p.Dst) }) {
		return
	}
	to := m.targets[p.Dst]
	if to == nil {
		if len(m.targets) >= maxTargets {
			return
		}
		to = &targetCounters{}
		m.targets[p.Dst] = to
	}
	to.countPacket(m.classifyVector(&p.Packet), &p.Packet)
}

func (to *targetCounters) countPacket(v attack.Vector, p *flowspec.Packet) {
	i := slices.IndexFunc(to.counters, func(t *vectorCounter) bool { return t.vector == v })
	if i < 0 {
		i = len(to.counters)
		to.counters = append(to.counters, &vectorCounter{vector: v, protocol: p.Protocol})
	}
	t := to.counters[i]
	t.current.packets++
	t.current.octets += float64(p.Length)
	if p.Fragment&flowspec.FirstFragment != 0 {
		t.current.firstFragments++
	}
	t.trackMajorityPort(p.DstPort)
	t.mixedProtocols = t.mixedProtocols || t.protocol != p.Protocol
}

// trackMajorityPort tracks the most common destination port in constant memory, with the Boyer-Moore
// majority vote algorithm.
func (t *vectorCounter) trackMajorityPort(port uint16) {
	if t.voteLead == 0 {
		t.port = port
		t.portPackets = 0
		t.votedPackets = 0
	}
	t.votedPackets++
	if port != t.port {
		t.voteLead--
		return
	}
	t.voteLead++
	t.portPackets++
}

// minPortShare is the fraction of a flood's packets that must go to one port for that port to count
// as the service under attack. The remainder allows for legitimate traffic to other ports.
const minPortShare = 0.8

// dominantPort returns the destination port that receives at least minPortShare of the packets, or
// 0 if there is no such port.
func (t *vectorCounter) dominantPort() uint16 {
	if t.portPackets < minPortShare*max(t.votedPackets, t.current.packets+t.previous.packets) {
		return 0
	}
	return t.port
}

// detectAttackEvents compares the current rates with the threshold. It returns an event for each
// attack that has started, is due for an update, or has ended.
func (m *meter) detectAttackEvents(now time.Time) []attackEvent {
	if now.Sub(m.windowStart) >= m.cfg.Window {
		m.rotateWindow(now)
	}
	previousWeight := 1 - now.Sub(m.windowStart).Seconds()/m.cfg.Window.Seconds()
	var out []attackEvent
	for _, addr := range slices.SortedFunc(maps.Keys(m.targets), netip.Addr.Compare) {
		for _, r := range m.targets[addr].rates(previousWeight, m.cfg.Window) {
			key := attackKey{addr, r.vector}
			a := m.attacks[key]
			if a == nil && r.packets >= m.cfg.Threshold {
				m.attacks[key] = &activeAttack{lastSeen: now, lastReported: now}
				out = append(out, attackEvent{attackKey: key, rate: r})
			}
			if a == nil || r.packets < m.cfg.Threshold/2 {
				continue
			}
			a.lastSeen = now
			if now.Sub(a.lastReported) >= m.cfg.Update {
				a.lastReported = now
				out = append(out, attackEvent{attackKey: key, rate: r})
			}
		}
	}
	for key, a := range m.attacks {
		if now.Sub(a.lastSeen) >= m.cfg.Quiet {
			delete(m.attacks, key)
			out = append(out, attackEvent{attackKey: key, ended: true})
		}
	}
	return out
}

// rotateWindow starts a new window and deletes the counters that saw no packets in the window that
// just ended.
func (m *meter) rotateWindow(now time.Time) {
	long := now.Sub(m.windowStart) >= 2*m.cfg.Window // even the latest counts are too old to keep
	m.windowStart = now
	for addr, to := range m.targets {
		to.counters = slices.DeleteFunc(to.counters, func(t *vectorCounter) bool {
			t.previous, t.current = t.current, (windowCounts{})
			if long {
				t.previous = windowCounts{}
			}
			return t.previous.packets == 0
		})
		if len(to.counters) == 0 {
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
func (to *targetCounters) rates(previousWeight float64, length time.Duration) []vectorRate {
	per := 1 / length.Seconds()
	var out []vectorRate
	var rest vectorRate
	owner := -1
	for _, t := range to.counters {
		r := vectorRate{
			counter: t, vector: t.vector, packets: (t.current.packets + previousWeight*t.previous.packets) * per,
			bits: (t.current.octets + previousWeight*t.previous.octets) * 8 * per, firstFragments: (t.current.firstFragments + previousWeight*t.previous.firstFragments) * per,
		}
		if t.vector == laterFragments {
			rest = r
			continue
		}
		if r.firstFragments > 0 && (owner < 0 || r.firstFragments > out[owner].firstFragments) {
			owner = len(out)
		}
		out = append(out, r)
	}
	switch {
	case rest.counter == nil:
	case owner >= 0 && coversLaterFragments(out[owner].vector):
		out[owner].packets += rest.packets
		out[owner].bits += rest.bits
	default:
		rest.vector = attack.VectorFragmentFlood
		if owner >= 0 {
			o := &out[owner]
			rest.packets += o.firstFragments
			o.packets -= o.firstFragments
		}
		out = append(out, rest)
	}
	return out
}

// coversLaterFragments reports whether the rules for a vector also match fragments after the first.
func coversLaterFragments(v attack.Vector) bool {
	return slices.ContainsFunc(attack.Vectors(), func(i attack.VectorInfo) bool { return i.Name == v && i.Fragments })
}
