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

// maxTargets bounds the destinations that are counted at the same time; further ones wait until others are quiet.
const maxTargets = 1 << 16

// later stands for fragments after the first, which say no vector of their own.
const later attack.Vector = ""

// meter counts packets and says which attacks begin, go on and end. It has no clock of its own.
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

// target is what goes to one address.
type target struct{ tallies []*tally }

// tally counts one vector in this window and the one before.
type tally struct {
	vector       attack.Vector
	now, before  window
	port         uint16 // that most packets go to, see vote
	lead         int
	toPort, all  float64 // packets since port leads
	protocol     uint8   // that all packets have
	manyProtocol bool
}

type window struct {
	packets, octets float64
	first           float64 // of packets: first fragments
}

// rate is what was measured of a vector, per second.
type rate struct {
	tally                *tally
	vector               attack.Vector
	packets, bits, first float64
}

type sighting struct{ seen, told time.Time }

// change is news of an attack.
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

// vectorOf is the first vector of the product's table that looks like the packet.
func (m *meter) vectorOf(p *flowspec.Packet) attack.Vector {
	if p.Fragment&flowspec.IsFragment != 0 {
		return later
	}
	protocol := p.Protocol
	if protocol == 58 {
		protocol = 1 // the table says ICMP for both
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

// add counts a packet.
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

// vote finds the port that most packets go to, without a list of all ports (the majority vote of Boyer and Moore).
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

// most is the share of the packets of a flood that go to the service under attack; the rest are those who use another one.
const most = 0.8

// service is the port that a flood is on; 0: it is on many.
func (t *tally) service() uint16 {
	if t.toPort < most*max(t.all, t.now.packets+t.before.packets) {
		return 0
	}
	return t.port
}

// judge returns what has changed by now.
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

// rotate begins a new window, and forgets what has come to an end.
func (m *meter) rotate(now time.Time) {
	long := now.Sub(m.rotated) >= 2*m.cfg.Window // nobody looked for so long that all of it is old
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

// rates are those of each vector. Of the window before, the part counts that is not older than a window. Fragments after
// the first belong to the amplification whose first fragments come to the same address; without one they are, with the
// first ones, a flood of fragments.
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

// fragmented says whether the rules against a vector take its later fragments along.
func fragmented(v attack.Vector) bool {
	return slices.ContainsFunc(attack.Vectors(), func(i attack.VectorInfo) bool { return i.Name == v && i.Fragments })
}
