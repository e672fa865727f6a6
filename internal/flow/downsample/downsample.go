// Package downsample samples the web traffic of busy, calm customers once more, right after decoding. It is most of all flows, and neither
// baselines nor estimates need that many. The collector and the replay call it, and the detector says who is calm.
//
// Of each block of n similar records to a network, one is kept at random, with n times its sampling rate. So the count of records stays
// exact but for the unfinished block, and error bounds follow from the higher rate. All other traffic is kept, and so is any surge.
package downsample

import (
	"math"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

const (
	// busyFrom is the rate, in flows a second, below which thinning would save under 2 % of a core.
	busyFrom = 10_000
	// keptPerSecond is how many web records a network keeps, about. The detector needs some hundred from before a surge.
	keptPerSecond = 12
	// maxBlock bounds the loss of precision for a small host beside large ones.
	maxBlock = 16
	// maxRate is the highest sampling rate that is thinned. The result must stay plausible.
	maxRate = 1 << 16
	// A surge exceeds the usual count of a second by this factor, and by so many standard errors.
	surgeFactor, surgeErrors = 1.5, 5
	// usualSeconds is the time constant of the usual count. A lasting rise is thinned again, unless the detector objects.
	usualSeconds = 4
	// maxNetworks bounds the memory, at about 10 MB.
	maxNetworks = 1 << 15
	// admitEvery is how many flows to unknown networks pass for one that is looked up. Busy networks are found first.
	admitEvery = 16
)

// Web traffic is divided by direction and protocol, and by packet size, so that each block has similar records.
const (
	fromServer = iota
	toServer
	fromQUIC
	directions

	sizes = 3
)

// Stratum is one kind of web traffic to one network.
type Stratum struct {
	records, usual float32 // in this second, and in a usual one
	// The same for the packets that they stand for, and from how many these are a surge. Routers may change their sampling rates.
	packets, usualPackets, limit float32
	next                         uint8 // the size of further blocks
	// The current block has size records, of which left are to come. The record at position chosen, counted from its end, is kept.
	size, left, chosen uint8
}

// network is a /24 or /48.
type network struct {
	strata  [directions * sizes]Stratum
	prefix  netip.Prefix
	seconds float32 // for which it has been counted
}

// Sampler thins calm traffic. It is for one goroutine.
type Sampler struct {
	// Skipped counts the flows that others stand for.
	Skipped uint64

	isCalm   func(network netip.Prefix) bool
	random   *rand.Rand
	networks *decode.Table[network]
	start    time.Time // of the current second
	flows    int       // since then
	rate     float64   // moving average of the flows a second
	unknown  uint
}

// New returns a sampler that asks once a second whether a network may be thinned. If isCalm is nil, none may.
func New(isCalm func(network netip.Prefix) bool, seed uint64) *Sampler {
	return &Sampler{isCalm: isCalm, random: rand.New(rand.NewPCG(seed, 0)), networks: decode.NewTable[network]()}
}

// Advance takes the time of the next flows.
func (s *Sampler) Advance(now time.Time) {
	elapsed := now.Sub(s.start).Abs()
	if elapsed < time.Second || s.isCalm == nil {
		return
	}
	s.rate += (float64(s.flows)/elapsed.Seconds() - s.rate) / usualSeconds
	s.start = now
	s.flows = 0
	for id, n := range s.networks.All() {
		usual := n.closeSecond(float32(elapsed.Seconds()))
		if idle := usual < 1; idle {
			s.networks.Set(id, nil)
		}
		block := min(usual/keptPerSecond+0.5, maxBlock)
		if block >= 2 && !s.isCalm(n.prefix) {
			block = 1
		}
		for i := range n.strata {
			n.strata[i].next = uint8(min(block, n.strata[i].usual)) // each keeps a record a second
		}
	}
}

// closeSecond returns the network's usual records a second.
func (n *network) closeSecond(elapsed float32) (usual float32) {
	n.seconds = min(n.seconds+1, usualSeconds)
	for i := range n.strata {
		s := &n.strata[i]
		s.usual += (s.records/elapsed - s.usual) / n.seconds
		s.usualPackets += (s.packets/elapsed - s.usualPackets) / n.seconds
		if s.usual < 1e-3 { // subnormal numbers are slow
			*s = Stratum{}
			continue
		}
		if s.records > 0 { // at the present sampling rate
			s.usual = s.usualPackets * s.records / s.packets
		}
		s.records = 0
		s.packets = 0
		s.limit = s.usualPackets * float32(surgeFactor+surgeErrors/math.Sqrt(float64(s.usual)))
		usual += s.usual
	}
	return usual
}

// StratumOf returns nil for a flow that is never thinned. Call it once for each flow.
func (s *Sampler) StratumOf(f *decode.Flow) *Stratum {
	s.flows++
	if s.rate < busyFrom {
		return nil
	}
	kind, web := kindOf(f)
	if !web {
		return nil
	}
	var destination [16]byte
	decode.PutAddress(&destination, f.Destination)
	id := decode.NetworkID(&destination)
	if n := s.networks.Get(id); n != nil {
		return &n.strata[kind]
	}
	s.unknown++
	if s.unknown%admitEvery == 0 && s.networks.Len() < maxNetworks {
		if prefix := flow.Network(f.Destination); s.isCalm(prefix) {
			s.networks.Set(id, &network{prefix: prefix})
		}
	}
	return nil
}

// kindOf sorts single packets of established HTTP, HTTPS and QUIC. UDP to port 443 is left out, since it may come from an amplifier.
func kindOf(f *decode.Flow) (kind int, web bool) {
	const tcp, udp, http, https = 6, 17, 80, 443
	usableRate := f.Rate != 0 && f.Rate <= maxRate
	if f.Packets != 1 || !usableRate || f.Dropped {
		return 0, false
	}
	size := int(min((f.Bytes+800)/1000, sizes-1)) // below 200 bytes, below 1,200, above
	established := f.Protocol == tcp && uint16(f.TCPFlags)&^flowspec.PSH == flowspec.ACK
	switch {
	case established && (f.SourcePort == https || f.SourcePort == http):
		return fromServer*sizes + size, true
	case established && (f.DestinationPort == https || f.DestinationPort == http):
		return toServer*sizes + size, true
	}
	return fromQUIC*sizes + size, f.Protocol == udp && f.SourcePort == https
}

// SkipsNext reports whether Weigh would leave out the next flow of a stratum, which may be nil.
func (s *Stratum) SkipsNext() bool { return s != nil && s.left > 0 && s.left-1 != s.chosen }

// Weigh returns how many flows the next one of a stratum, which may be nil, stands for; 0 if it is left out.
// Rate is its sampling rate.
func (s *Sampler) Weigh(stratum *Stratum, rate uint64) (weight uint64) {
	if stratum == nil {
		return 1
	}
	weight = uint64(max(stratum.size, 1))
	if stratum.SkipsNext() {
		weight = 0
		s.Skipped++
	}
	stratum.records++
	stratum.packets += float32(rate)
	switch {
	case stratum.left > 1:
		stratum.left--
	case stratum.next > 1 && stratum.packets < stratum.limit:
		stratum.size = stratum.next
		stratum.left = stratum.next
		stratum.chosen = uint8(s.random.UintN(uint(stratum.next)))
	default:
		stratum.size = 0
		stratum.left = 0
	}
	return weight
}
