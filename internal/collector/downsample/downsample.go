// Package downsample samples the web traffic of busy customers a second time, directly after
// decoding, while they are not under attack. Such traffic makes up most flows, and neither
// baselines nor estimates need that many. The package collector uses it both live and in replays,
// and the detector decides which networks are calm enough to be downsampled.
//
// A Sampler assigns each web flow to a Stratum of similar records to one network. From each block
// of n records in a stratum it keeps one at random, with n times its sampling rate. The estimated
// number of records thus stays exact except for the unfinished block, and error bounds follow from
// the higher rate. All other traffic is kept, and so is any surge.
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
	// minFlowRate is the total rate, in flows per second, from which downsampling starts. Below it,
	// downsampling would save less than 2 % of a core.
	minFlowRate = 10_000
	// keptPerSecond is the approximate number of web records kept per second for each network. The
	// detector needs a few hundred records from before a surge.
	keptPerSecond = 12
	// maxBlockSize is the largest downsampling factor. It bounds the loss of precision for a small
	// host in a network with large ones.
	maxBlockSize = 16
	// maxRate is the highest sampling rate of flows that are downsampled, so that the multiplied
	// rate stays plausible.
	maxRate = 1 << 16
	// A stratum surges if its packets in one second exceed surgeFactor times the baseline, plus
	// surgeErrors standard errors.
	surgeFactor, surgeErrors = 1.5, 5
	// baselineSeconds is the time constant of the moving averages. A lasting rise in traffic
	// becomes the new baseline and is downsampled again, as long as the detector sees no attack on
	// the network.
	baselineSeconds = 4
	// maxNetworks is the maximum number of tracked networks. It limits the memory to about 10 MB.
	maxNetworks = 1 << 15
	// admitEvery specifies that only one in this many flows to untracked networks can cause its
	// network to be tracked. Busy networks are therefore tracked first.
	admitEvery = 16
)

// Web traffic is divided into strata by direction, protocol and packet size, so that each block
// holds similar records.
const (
	fromServer = iota
	toServer
	fromQUIC
	directions

	sizes = 3
)

// Stratum holds the downsampling state for one kind of web traffic to one network.
type Stratum struct {
	// records is the number of records in the current second, and baselineRecords is its moving
	// average.
	records, baselineRecords float32
	// packets is the number of packets that this second's records represent, and baselinePackets is
	// its moving average. A packet count of surgeLimit or more is a surge. Surges are measured in
	// packets because routers may change their sampling rates.
	packets, baselinePackets, surgeLimit float32
	nextBlockSize                        uint8
	// blockSize is the number of records in the current block, and remaining is the number that
	// have not arrived yet. chosen is the position of the one record that is kept, counted from the
	// end of the block.
	blockSize, remaining, chosen uint8
}

// network holds the strata of one destination /24 or /48.
type network struct {
	strata  [directions * sizes]Stratum
	prefix  netip.Prefix
	seconds float32 // time tracked, up to baselineSeconds
}

// Sampler downsamples the web traffic to networks that are not under attack. It is not safe for
// concurrent use.
type Sampler struct {
	// Skipped counts the flows that were discarded and are represented by others.
	Skipped uint64

	isCalm         func(network netip.Prefix) bool
	random         *rand.Rand
	networks       *decode.Table[network]
	start          time.Time // start of the current second
	flows          int       // flows in the current second
	rate           float64   // moving average of flows per second
	untrackedFlows uint
}

// New returns a Sampler that calls isCalm about once a second for each busy network, to check
// whether it may be downsampled. If isCalm is nil, the Sampler keeps all flows.
func New(isCalm func(network netip.Prefix) bool, seed uint64) *Sampler {
	return &Sampler{isCalm: isCalm, random: rand.New(rand.NewPCG(seed, 0)), networks: decode.NewTable[network]()}
}

// Advance sets the current time, which applies to the flows that follow. Once a second it updates
// the baselines and block sizes, and stops tracking idle networks.
func (s *Sampler) Advance(now time.Time) {
	elapsed := now.Sub(s.start).Abs()
	if elapsed < time.Second || s.isCalm == nil {
		return
	}
	s.rate += (float64(s.flows)/elapsed.Seconds() - s.rate) / baselineSeconds
	s.start = now
	s.flows = 0
	for id, n := range s.networks.All() {
		usual := n.closeSecond(float32(elapsed.Seconds()))
		if idle := usual < 1; idle {
			s.networks.Set(id, nil)
		}
		block := min(usual/keptPerSecond+0.5, maxBlockSize)
		if block >= 2 && !s.isCalm(n.prefix) {
			block = 1
		}
		for i := range n.strata {
			// Limit the block size so that each stratum keeps at least about one record a second.
			n.strata[i].nextBlockSize = uint8(min(block, n.strata[i].baselineRecords))
		}
	}
}

// closeSecond updates the baselines of the network's strata and resets their counts. It returns the
// network's baseline in records per second.
func (n *network) closeSecond(elapsed float32) (usual float32) {
	n.seconds = min(n.seconds+1, baselineSeconds)
	for i := range n.strata {
		s := &n.strata[i]
		s.baselineRecords += (s.records/elapsed - s.baselineRecords) / n.seconds
		s.baselinePackets += (s.packets/elapsed - s.baselinePackets) / n.seconds
		if s.baselineRecords < 1e-3 { // Arithmetic on subnormal numbers is slow.
			*s = Stratum{}
			continue
		}
		if s.records > 0 { // Convert the baseline to the current sampling rate.
			s.baselineRecords = s.baselinePackets * s.records / s.packets
		}
		s.records = 0
		s.packets = 0
		s.surgeLimit = s.baselinePackets * float32(surgeFactor+surgeErrors/math.Sqrt(float64(s.baselineRecords)))
		usual += s.baselineRecords
	}
	return usual
}

// StratumOf returns the stratum of f, or nil if f must not be downsampled. It must be called
// exactly once for each flow, because it also measures the flow rate.
func (s *Sampler) StratumOf(f *decode.Flow) *Stratum {
	s.flows++
	if s.rate < minFlowRate {
		return nil
	}
	kind, web := stratumIndexOf(f)
	if !web {
		return nil
	}
	var destination [16]byte
	decode.PutAddress(&destination, f.Destination)
	id := decode.NetworkID(&destination)
	if n := s.networks.Get(id); n != nil {
		return &n.strata[kind]
	}
	s.untrackedFlows++
	if s.untrackedFlows%admitEvery == 0 && s.networks.Len() < maxNetworks {
		if prefix := flow.Network(f.Destination); s.isCalm(prefix) {
			s.networks.Set(id, &network{prefix: prefix})
		}
	}
	return nil
}

// stratumIndexOf returns the index of a flow's stratum, and whether the flow is a single packet of
// established HTTP or HTTPS, or of QUIC from a server. UDP to port 443 does not qualify, because it
// may come from an amplifier.
func stratumIndexOf(f *decode.Flow) (kind int, web bool) {
	const tcp, udp, http, https = 6, 17, 80, 443
	usableRate := f.Rate != 0 && f.Rate <= maxRate
	if f.Packets != 1 || !usableRate || f.Dropped {
		return 0, false
	}
	size := int(min((f.Bytes+800)/1000, sizes-1)) // under 200 bytes, under 1,200, or more
	established := f.Protocol == tcp && uint16(f.TCPFlags)&^flowspec.PSH == flowspec.ACK
	switch {
	case established && (f.SourcePort == https || f.SourcePort == http):
		return fromServer*sizes + size, true
	case established && (f.DestinationPort == https || f.DestinationPort == http):
		return toServer*sizes + size, true
	}
	return fromQUIC*sizes + size, f.Protocol == udp && f.SourcePort == https
}

// SkipsNext reports whether Weigh would discard the next flow of the stratum. It returns false if s
// is nil.
func (s *Stratum) SkipsNext() bool { return s != nil && s.remaining > 0 && s.remaining-1 != s.chosen }

// Weigh counts the next flow of a stratum, given the flow's sampling rate, and returns the number
// of flows that it represents. It returns 0 if the flow is to be discarded, and 1 if the stratum is
// nil.
func (s *Sampler) Weigh(stratum *Stratum, rate uint64) (weight uint64) {
	if stratum == nil {
		return 1
	}
	weight = uint64(max(stratum.blockSize, 1))
	if stratum.SkipsNext() {
		weight = 0
		s.Skipped++
	}
	stratum.records++
	stratum.packets += float32(rate)
	switch {
	case stratum.remaining > 1:
		stratum.remaining--
	case stratum.nextBlockSize > 1 && stratum.packets < stratum.surgeLimit:
		stratum.blockSize = stratum.nextBlockSize
		stratum.remaining = stratum.nextBlockSize
		stratum.chosen = uint8(s.random.UintN(uint(stratum.nextBlockSize)))
	default:
		stratum.blockSize = 0
		stratum.remaining = 0
	}
	return weight
}
