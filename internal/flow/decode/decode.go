// Package decode converts the datagrams of exporters into flows. It supports sFlow v5, NetFlow v5
// and v9, and IPFIX.
//
// A Decoder reads each Input and passes every Flow to a callback, without allocating for each flow.
// It keeps the state that spans datagrams for each exporter, in bounded memory: templates, sampling
// rates, sequence numbers, interface names and the fields that the exporter measures. Status
// reports that state. The decoder is run by internal/collector and internal/collector/replay.
package decode

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// Flow describes packets with the same addresses, ports and protocol, as reported by an exporter.
type Flow struct {
	Exporter            netip.Addr
	Source, Destination netip.Addr // IPv4 in its 4-octet form
	Protocol            uint8
	TCPFlags            uint8 // union of the packets' TCP flags
	// SourcePort and DestinationPort are the transport ports. For ICMP, DestinationPort is
	// 256*type + code, as in NetFlow.
	SourcePort, DestinationPort uint16
	Input, Output               uint32 // ifIndex values; 0 if unknown
	// Packets and Bytes are the sampled counts, not multiplied by Rate. Bytes counts IP packet
	// lengths.
	Packets, Bytes uint64
	// Rate is the number of packets that each sampled packet represents, including the compensation
	// for lost datagrams. It is 0 if unknown.
	Rate uint64

	// Duration is the time from the first packet to the last, or 0 if it is unknown.
	Duration time.Duration
	// Age is the time from the last packet to the export, or 0 if it is unknown.
	Age time.Duration
	// Domain is the observation domain (IPFIX) or the source ID (NetFlow v9).
	Domain uint32
	// SourceAS is the source AS from the exporter's routing table, or 0 if it is unknown.
	SourceAS      uint32
	Fragment      uint8 // see flowspec.FragmentBits
	FragmentKnown bool
	Dropped       bool // true if the exporter dropped the packets
	// Forwarded is true if the exporter reports that it forwarded the packets. It is never set for
	// sFlow, which may sample before the filter.
	Forwarded bool
	Egress    bool // true if sampled on the output side
	// Twin is true if the record is a duplicate: the exporter has counted the same packets in
	// another record.
	Twin bool
	// Lossy is true if over a tenth of the exporter's recent datagrams may be missing, so a drop in
	// its reported traffic may not be real.
	Lossy bool
	// ClockOff is true if the exporter's clock is wrong by more than five minutes. A wrong clock
	// does not affect the fields Duration and Age.
	ClockOff bool

	Unknown missingfields.Fields // fields that were not measured
	// LengthSlack is the number of octets for each packet by which Bytes may exceed the IP length,
	// because the exporter may count the link layer. It is 0 if Bytes is known to count only IP, or
	// has been corrected.
	LengthSlack uint8
}

// Config holds the settings of a Decoder.
type Config struct {
	// Sampling holds sampling rates that override those reported by the exporters in each prefix.
	// The longest matching prefix applies.
	Sampling map[netip.Prefix]uint64
	// Exporters is the maximum number of exporters, so that forged addresses cannot fill the
	// memory. If it is 0, only the field Memory limits their number.
	Exporters int
	// Memory limits the state kept for all exporters together, in octets. The default is 64 MiB.
	// The table of long-lived flows uses a further third of this amount.
	Memory int
	// Counters receives the interface counters of sFlow. If it is nil, counter samples are skipped.
	Counters func(at time.Time, c Counters)
	// HashSeed seeds the hash tables of flows. If it is 0, the decoder chooses a random seed, so
	// that senders cannot provoke collisions. Simulations set it to get repeatable results.
	HashSeed uint64
}

// SamplingRateOf returns the configured sampling rate of an exporter, or 0 if there is none.
func (c *Config) SamplingRateOf(exporter netip.Addr) (rate uint64) {
	longest := -1
	for prefix, configured := range c.Sampling {
		if prefix.Contains(exporter) && prefix.Bits() > longest {
			rate = configured
			longest = prefix.Bits()
		}
	}
	return rate
}

// Counts holds a Decoder's cumulative counters of decoded data and of errors.
type Counts struct {
	Datagrams uint64
	Flows     uint64
	Bad       uint64 // datagrams with a decoding error
	// WithoutTemplate counts the data sets that were dropped because their template did not arrive
	// in time.
	WithoutTemplate uint64
	UnknownRate     uint64 // flows with an unknown sampling rate
	// ClockOff counts the datagrams whose export time is wrong by more than five minutes. All flows
	// are counted at their time of receipt regardless.
	ClockOff        uint64
	SamplingChanged uint64
	// Corrected counts the flows whose weight was raised to compensate for lost datagrams.
	Corrected uint64
	// TooMany counts the datagrams from new exporters that were rejected with ErrTooMany.
	TooMany uint64
}

// Decoder decodes datagrams, and keeps the state that exporters send once for many datagrams, such
// as templates. Only the method Interface is safe for concurrent use.
type Decoder struct {
	Counts Counts

	cfg          Config
	log          *slog.Logger
	onFlow       func(*Flow) // called for each flow; must not retain it
	exporters    map[netip.Addr]*exporter
	names        interfaceNames
	memory       memoryBudget
	longFlows    []longFlow        // allocated on first use
	similarFlows *similarFlowTable // allocated on first use
	seed         uint64
	lastSweep    time.Time
	// remainder is the fraction left from rounding a corrected rate, which is carried over to the
	// next flow.
	remainder float64

	// The following fields describe the datagram that is being decoded.
	in       Input
	now      time.Time
	delivery Delivery
	// stream is nil if the datagram's sequence numbers are not used to correct loss.
	stream *sequenceStream
	// weight multiplies the rate of the datagram's flows. It exceeds 1 while datagrams are being
	// lost.
	weight float64
	lossy  bool // see Flow.Lossy
	// pool is the sample pool of the current sFlow sample, or nil if that pool is not tracked.
	pool     *samplePool
	sets     []dataSet
	setsRead uint64  // data sets read since startup
	fields   []field // buffer for the template being parsed
	record   record
	layout   fixedLayout // layout of the data set being read
	current  Flow
	reverse  Flow // reverse direction of a biflow
}

// exporter holds the decoder's state for one exporter.
type exporter struct {
	address        netip.Addr
	hash           uint64
	protocol       string
	firstSeen      time.Time
	configuredRate uint64     // overriding sampling rate; 0 if none
	sent           exportTime // export time of the current datagram

	templates   map[templateKey]*template
	pendingSets []pendingSet
	pendingSize int
	// templateMissed is when a data set was last dropped because its template was missing.
	templateMissed                 time.Time
	activeTimeout, inactiveTimeout time.Duration // 0 if not exported
	timing                         timerProfile
	skew                           clockSkew
	// lastAmbiguous is when the address last appeared to be shared by several routers.
	lastAmbiguous time.Time
	// lastIncomplete is when a flow from the exporter's unordered datagrams was last marked as
	// lossy.
	lastIncomplete time.Time
	paths          map[pathKey]*twinPath
	nameCount      int // number of stored interface names

	samplers         map[rateScope]announcedRate // rates announced in options data
	rateCache        map[rateScope]samplingRate  // results of lookups in samplers
	ratePerInterface bool
	// sendsNanoseconds is true once a NetFlow v5 header has had a sub-second time too large to be
	// in microseconds.
	sendsNanoseconds bool
	pools            map[poolKey]*samplePool

	streams    map[streamKey]*sequenceStream
	lastStream *sequenceStream
	// nextSequence is the sequence number that would follow the exporter's last datagram,
	// regardless of the stream to which that datagram belonged.
	nextSequence uint32

	learners learners
	stats    exporterStats

	clockOff                                   bool
	rateWarned, overrideLogged, samplersWarned bool
	poolIgnored                                time.Time
	changeLogged                               time.Time
}

const (
	// maxClockOffset is the largest error of an exporter's clock that is tolerated without a
	// warning.
	maxClockOffset = 5 * time.Minute
	// exporterSize is the approximate memory of an exporter without templates or other stored data,
	// in octets.
	exporterSize = 2048
)

// ErrTooMany is returned for a datagram from a new exporter if Config.Exporters or Config.Memory
// allows no more exporters.
var ErrTooMany = errors.New("too many exporters")

// errTruncated indicates that a datagram is shorter than its format requires.
var errTruncated = errors.New("the datagram is truncated")

// New returns a Decoder that passes each decoded flow to the given callback. The callback must not
// retain the pointer.
func New(cfg Config, log *slog.Logger, flow func(*Flow)) *Decoder {
	return &Decoder{
		cfg: cfg, log: log, onFlow: flow, exporters: map[netip.Addr]*exporter{},
		seed:   cmp.Or(cfg.HashSeed, rand.Uint64()),
		memory: memoryBudget{limit: cmp.Or(cfg.Memory, defaultMemory)}, fields: make([]field, 0, maxFields),
	}
}

// Input is a received datagram, with information on how it was received.
type Input struct {
	From netip.AddrPort
	At   time.Time
	Data []byte
	// Repeated is true if the same datagram was received before, for example through a second
	// relay.
	Repeated bool
	// Dropping is true if the receiving socket has recently dropped datagrams. Weight is the factor
	// by which sampling rates are multiplied to compensate for those drops. A Weight of 0 is
	// treated as 1.
	Dropping bool
	Weight   float64
	// Unordered is true if datagrams may be reordered by seconds, as across the partitions of a
	// Kafka topic. Gaps in their sequence numbers then do not raise the weight of flows.
	Unordered bool
	// Late is true if an unordered datagram was delayed for so long that the most recent traffic
	// has not been received yet.
	Late bool
	// Stale is true if the datagram's flows are too old to count. Only its templates and options
	// are read.
	Stale bool
	// SenderIsExporter is true if the sender's address identifies the exporter, and the sFlow agent
	// address must be ignored.
	SenderIsExporter bool
}

// Exporter returns the address of the datagram's exporter. This is the agent address for sFlow,
// unless that is unspecified or SenderIsExporter is set, and otherwise the sender's address.
func (in *Input) Exporter() netip.Addr {
	if len(in.Data) >= 8 && be32(in.Data) == 5 && !in.SenderIsExporter {
		agent, _, err := readSFlowAgent(in.Data)
		if err == nil && !agent.IsUnspecified() {
			return agent
		}
	}
	return in.From.Addr().Unmap().WithZone("")
}

// Datagram describes a decoded datagram: its exporter, its protocol, and whether data was missing.
type Datagram struct {
	Exporter netip.Addr // see Input.Exporter
	// Protocol is the export protocol, such as "sFlow v5". It is empty if the datagram was not
	// recognised.
	Protocol string
	// Whole is true if none of the datagram's records is waiting for its template.
	Whole bool
	// Corrected is true if the weight of the datagram's flows was raised to compensate for lost
	// datagrams.
	Corrected bool
	Delivery  // data sent and received since the last datagram
}

// Decode is a shorthand for Read, for a datagram of which only the sender's address and the time of
// receipt are known.
func (d *Decoder) Decode(from netip.Addr, at time.Time, b []byte) (Datagram, error) {
	return d.Read(Input{From: netip.AddrPortFrom(from, 0), At: at, Data: b})
}

// Read decodes a datagram and passes its flows to the decoder's callback. It does not retain
// in.Data. If it returns an error, the flows that it has already passed on remain valid.
func (d *Decoder) Read(in Input) (Datagram, error) {
	d.Counts.Datagrams++
	d.beginDatagram(in)
	d.expirePendingSets()
	g, err := d.decode(in.Data)
	g.Delivery = d.delivery
	g.Corrected = d.weight > 1
	switch {
	case errors.Is(err, ErrTooMany):
		d.Counts.TooMany++
	case err != nil:
		d.Counts.Bad++
	}
	return g, err
}

// beginDatagram resets the decoder's per-datagram state for a new input.
func (d *Decoder) beginDatagram(in Input) {
	d.in = in
	d.now = in.At
	d.delivery = Delivery{}
	d.stream = nil
	d.pool = nil
	d.lossy = in.Dropping || in.Unordered // trackSequence may reset this to false.
	d.weight = max(in.Weight, 1)
}

// decode detects the protocol of a datagram, finds or adds its exporter, and decodes it.
func (d *Decoder) decode(b []byte) (g Datagram, err error) {
	g.Exporter = d.in.Exporter()
	if len(b) < 16 {
		return g, fmt.Errorf("cannot read a datagram of %d bytes: it is too short", len(b))
	}
	version := be16(b)
	switch {
	case be32(b) == 5:
		_, b, err = readSFlowAgent(b)
		if err != nil {
			return g, err
		}
		g.Protocol = "sFlow v5"
	case version == 5:
		g.Protocol = "NetFlow v5"
	case version == 9:
		g.Protocol = "NetFlow v9"
	case version == 10:
		g.Protocol = "IPFIX"
	case be32(b) == 2 || be32(b) == 4:
		g.Protocol = fmt.Sprint("sFlow v", be32(b))
	case version == 1 || version == 7 || version == 8:
		g.Protocol = fmt.Sprint("NetFlow v", version)
	default:
		return g, fmt.Errorf("cannot read a datagram that begins with %x: it is not sFlow v5, NetFlow v5 or v9, or IPFIX", b[:4])
	}
	e, err := d.findOrAddExporter(g.Exporter, g.Protocol)
	if err != nil {
		return g, err
	}
	g.Whole, err = d.decodeAs(e, g.Protocol, b)
	if err != nil {
		d.recordUnreadable(e, samplesPerDamagedDatagram, err.Error())
	}
	return g, err
}

// decodeAs decodes a datagram of the given protocol. For sFlow, b starts after the agent address.
// The boolean result is true if none of the datagram's records is waiting for its template.
func (d *Decoder) decodeAs(e *exporter, protocol string, b []byte) (whole bool, err error) {
	e.protocol = protocol
	e.stats.rotatePeriodIfDue(d.now)
	e.learners.ageIfDue(d.now)
	// Stale flows are skipped, so the exporter counts as first seen only when its first current
	// flow arrives.
	if d.in.Stale && e.stats.flows == 0 {
		e.firstSeen = d.now
	}
	switch {
	case protocol == "NetFlow v9" || protocol == "IPFIX":
		return d.decodeTemplated(e, b)
	case d.in.Stale:
		return true, nil
	case protocol == "sFlow v5":
		return true, d.decodeSFlow(e, b)
	case protocol == "NetFlow v5":
		return true, d.decodeNetFlow5(e, b)
	}
	return false, fmt.Errorf("%s is not supported; export sFlow v5, NetFlow v5 or v9, or IPFIX", protocol)
}

func (d *Decoder) findOrAddExporter(address netip.Addr, protocol string) (*exporter, error) {
	if e := d.exporters[address]; e != nil {
		return e, nil
	}
	full := d.cfg.Exporters > 0 && len(d.exporters) >= d.cfg.Exporters
	if full || !d.memory.reserve(exporterSize) {
		return nil, ErrTooMany
	}
	e := &exporter{
		address: address, firstSeen: d.now, hash: hashAddress(d.seed, address), templates: map[templateKey]*template{},
		samplers: map[rateScope]announcedRate{}, rateCache: map[rateScope]samplingRate{}, pools: map[poolKey]*samplePool{}, streams: map[streamKey]*sequenceStream{},
		paths: map[pathKey]*twinPath{},
	}
	e.configuredRate = d.cfg.SamplingRateOf(address)
	d.exporters[address] = e
	d.log.Info("discovered a new exporter", "exporter", address, "protocol", protocol)
	return e, nil
}

// expirePendingSets drops the data sets that have waited too long for their templates, including
// those of exporters that have stopped sending. It runs at most once every five seconds.
func (d *Decoder) expirePendingSets() {
	const every = 5 * time.Second
	if d.now.Sub(d.lastSweep).Abs() < every {
		return
	}
	d.lastSweep = d.now
	for _, e := range d.exporters {
		// The call only drops expired sets. It returns none, because each set is read as soon as
		// its template arrives.
		d.popReadySets(e)
	}
}

// checkClock stores the export time of the current datagram, and logs a warning when the exporter's
// clock starts to be off by more than maxClockOffset.
func (d *Decoder) checkClock(e *exporter, seconds, uptime uint32) {
	e.sent = exportTime{int64(seconds) * 1000, uptime}
	if d.in.Stale {
		return
	}
	off := d.now.Sub(time.Unix(int64(seconds), 0))
	isOff := off.Abs() > maxClockOffset
	if isOff {
		d.Counts.ClockOff++
	}
	if isOff && !e.clockOff {
		d.log.Warn("the exporter's clock is wrong: its flows are counted at their time of arrival",
			"exporter", e.address, "off", off.Round(time.Second))
	}
	e.clockOff = isOff
}

// isIPTraffic reports whether f has valid addresses of one family and a non-zero packet or byte
// count. Some exporters also send empty records when a flow begins.
func (f *Flow) isIPTraffic() bool {
	empty := f.Packets == 0 && f.Bytes == 0
	unspecified := f.Source.IsUnspecified() && f.Destination.IsUnspecified()
	// No router forwards packets to an IPv4-mapped address. The source is not checked, because a
	// flood may have any source.
	mapped := f.Destination.Is4In6()
	sameFamily := f.Source.IsValid() && f.Source.BitLen() == f.Destination.BitLen()
	plausible := !empty && !unspecified && !mapped
	return sameFamily && plausible
}

// emitFlow sets the final sampling rate of f, including the compensation for loss, updates the
// statistics, and passes f to the callback. It discards records that do not describe IP traffic.
func (d *Decoder) emitFlow(e *exporter, f *Flow, exported samplingRate) {
	if !f.isIPTraffic() {
		return
	}
	f.Exporter = e.address
	f.ClockOff = e.clockOff
	rate := d.chooseRate(e, exported.oneIn)
	f.Rate = rate
	if exported.poolFactor > 1 {
		rate = uint64(float64(rate) * exported.poolFactor)
	}
	e.stats.add(d.now, f, rate, exported)
	f.Lossy = d.lossy
	if d.lossy && d.in.Unordered {
		e.lastIncomplete = d.now
	}
	kind := trafficKindOf(f)
	if d.stream != nil {
		d.stream.verifier.countFlow(kind)
	}
	if d.pool != nil {
		d.pool.verifier.countFlow(kind)
	}
	if exported.wholeFlows && f.Rate > 1 && !d.mayScaleBySamplingRate(e, f) {
		f.Rate = 1
	}
	if weight := d.weight * max(exported.poolFactor, 1); weight > 1 && f.Rate > 0 {
		exact := float64(f.Rate)*weight + d.remainder
		d.remainder = exact - float64(uint64(exact))
		f.Rate = min(uint64(exact), max(f.Rate, maxRate))
	}
	if d.weight > 1 {
		d.Counts.Corrected++
	}
	d.Counts.Flows++
	d.onFlow(f)
}

// chooseRate returns the configured sampling rate of e, or else the exported rate if it is
// plausible. Otherwise it returns 0.
func (d *Decoder) chooseRate(e *exporter, exported uint64) uint64 {
	if e.configuredRate > 0 {
		if exported > 0 && exported != e.configuredRate && !e.overrideLogged {
			e.overrideLogged = true
			d.log.Warn("--sampling overrides the rate that the exporter sends", "exporter", e.address, "exported", exported, "rate", e.configuredRate)
		}
		return e.configuredRate
	}
	if exported > 0 && exported <= maxRate {
		return exported
	}
	d.Counts.UnknownRate++
	switch {
	case e.rateWarned:
	case exported == 0:
		d.log.Warn("the exporter has not sent its sampling rate, so its traffic cannot be estimated: export the rate, or set --sampling", "exporter", e.address)
	default:
		d.log.Warn("the exporter sends an impossible sampling rate, so its traffic cannot be estimated: set --sampling", "exporter", e.address, "exported", exported)
	}
	e.rateWarned = true
	return 0
}
