// Package decode turns the datagrams of exporters into flows: sFlow v5, NetFlow v5 and v9, IPFIX. It owns what has to be remembered between
// datagrams (templates, sampling rates, names of interfaces, what an exporter measures), for each exporter, and bounded. It allocates
// nothing for a flow. Its caller is internal/flow/collector.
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

// Flow is packets of the same addresses and ports, as an exporter reported them.
type Flow struct {
	Exporter                    netip.Addr
	Source, Destination         netip.Addr // IPv4 addresses are 4 octets long
	Protocol                    uint8
	TCPFlags                    uint8  // all flags of the packets
	SourcePort, DestinationPort uint16 // of ICMP, the destination port is 256*type + code, as in NetFlow
	Input, Output               uint32 // numbers of interfaces; 0: not known
	Packets, Bytes              uint64 // of the packets that were sampled; bytes of IP
	Rate                        uint64 // how many packets each sampled one stands for, also for those in lost datagrams; 0: not known

	Duration      time.Duration // from the first packet to the last; 0 if unknown
	Age           time.Duration // from the last packet to the export; 0 if unknown
	Domain        uint32        // observation domain (IPFIX) or source ID (NetFlow v9)
	SourceAS      uint32        // as the exporter's routing table has it; 0 if unknown
	Fragment      uint8         // see flowspec.FragmentBits
	FragmentKnown bool
	Dropped       bool // the exporter discarded the packets
	Forwarded     bool // the exporter says that it forwarded them; sFlow never does, as it may sample before the filter
	Egress        bool // sampled on the output interface
	Twin          bool // the exporter has counted the same packets in another record
	Lossy         bool // over a tenth of the exporter's recent datagrams may be missing, so a fall of its traffic proves nothing
	ClockOff      bool // the exporter's clock is wrong; Duration and Age do not depend on it

	Unknown missingfields.Fields // what the exporter did not measure
	// LengthSlack is by how many octets Bytes may exceed the IP length of each packet, because the exporter may count the link layer.
	// It is 0 if Bytes is known to count IP only, or has been corrected.
	LengthSlack uint8
}

// Config is what exporters do not say.
type Config struct {
	// Sampling has sampling rates that override those of the exporters. The longest prefix counts.
	Sampling map[netip.Prefix]uint64
	// Exporters is how many are heard, so that forged addresses do not fill the memory.
	Exporters int
	// Memory bounds what is kept for all exporters together, in octets; 0: 64 MiB. The table of long flows takes a third more.
	Memory int
	// Counters takes the interface counters of sFlow. If it is nil, they are not read.
	Counters func(at time.Time, c Counters)
	// HashSeed seeds the hash tables of flows. If it is 0, the decoder chooses a random seed, so that
	// senders cannot provoke collisions. Simulations set it to get repeatable results.
	HashSeed uint64
}

// RateOf returns the configured sampling rate of an exporter, or 0.
func (c *Config) RateOf(exporter netip.Addr) (rate uint64) {
	longest := -1
	for prefix, configured := range c.Sampling {
		if prefix.Contains(exporter) && prefix.Bits() > longest {
			rate = configured
			longest = prefix.Bits()
		}
	}
	return rate
}

// Counts says how much was decoded, and what could not be.
type Counts struct {
	Datagrams       uint64
	Flows           uint64
	Bad             uint64 // datagrams that could not be read, or only in part
	WithoutTemplate uint64 // sets of flows that were given up, because their template did not come in time
	UnknownRate     uint64 // flows whose sampling rate is not known
	ClockOff        uint64 // datagrams whose time is more than five minutes off; the time of receipt counts for all
	SamplingChanged uint64
	Corrected       uint64 // flows whose weight was raised to make up for lost datagrams
	TooMany         uint64 // datagrams of new exporters beyond Config.Exporters
}

// Decoder remembers what exporters say once for many datagrams. Only Interface is safe for concurrent use.
type Decoder struct {
	Counts Counts

	cfg       Config
	log       *slog.Logger
	flow      func(*Flow) // called for each flow, which it may not keep
	exporters map[netip.Addr]*exporter
	names     names
	memory    memory
	longFlows []longFlow // made when first needed
	crowds    *crowds    // likewise
	seed      uint64
	swept     time.Time
	remainder float64 // of rounding a corrected rate, for the next flow

	// Of the datagram at hand:
	in       Input
	now      time.Time
	delivery Delivery
	stream   *stream // nil if its sequence numbers are not followed
	weight   float64 // of its flows; above 1 if datagrams are being lost
	lossy    bool    // see Flow.Lossy
	pool     *pool   // of the current sFlow sample; nil if it is not followed
	sets     []dataSet
	setsRead uint64  // since the start
	fields   []field // of the template that is being read
	record   record
	current  Flow
	reverse  Flow // of a biflow
}

// exporter is what is known of one.
type exporter struct {
	address    netip.Addr
	hash       uint64
	protocol   string
	first      time.Time  // when it was first heard
	configured uint64     // sampling rate; 0: none
	sent       exportTime // of the current datagram

	templates        map[templateKey]*template
	waiting          []waiting
	waitingSize      int
	templateMissed   time.Time     // when a set was last given up
	active, inactive time.Duration // timeouts; 0: not exported
	timing           timing
	skew             skew
	ambiguous        time.Time // when it last seemed to be several routers
	incomplete       time.Time // when a flow of its unordered datagrams was last lossy
	paths            map[pathKey]*path
	names            int // of interfaces

	samplers    map[scope]sampler      // from options data
	rates       map[scope]samplingRate // of flows, found in samplers
	ratePerLink bool
	nanoseconds bool // its NetFlow v5 headers have shown them
	pools       map[poolKey]*pool

	streams      map[streamKey]*stream
	lastStream   *stream
	nextSequence uint32 // after the last datagram, of any stream

	learners learners
	activity activity

	clockOff                                   bool
	rateWarned, overrideLogged, samplersWarned bool
	poolIgnored                                time.Time
	changeLogged                               time.Time
}

const (
	// maxOff is how far an exporter's clock may be off without a word.
	maxOff = 5 * time.Minute
	// exporterSize is about the memory of an exporter that has sent nothing to keep, in octets.
	exporterSize = 2048
)

// ErrTooMany says that there are already as many exporters as are heard.
var ErrTooMany = errors.New("too many exporters")

// errShort says that a datagram ends too early.
var errShort = errors.New("it is cut off")

// New makes a decoder that hands each flow to a function.
func New(cfg Config, log *slog.Logger, flow func(*Flow)) *Decoder {
	return &Decoder{
		cfg: cfg, log: log, flow: flow, exporters: map[netip.Addr]*exporter{},
		seed:   cmp.Or(cfg.HashSeed, rand.Uint64()),
		memory: memory{limit: cmp.Or(cfg.Memory, defaultMemory)}, fields: make([]field, 0, maxFields),
	}
}

// Input is a datagram as a socket received it.
type Input struct {
	From netip.AddrPort
	At   time.Time
	Data []byte
	// Repeated says that the same datagram was received before, as through a second relay.
	Repeated bool
	// Dropping says that the socket has lately dropped datagrams, and Weight is what makes up for them; 0 counts as 1.
	Dropping bool
	Weight   float64
	// Unordered says that datagrams overtake each other by seconds, as in the partitions of a Kafka topic. A gap in their sequence
	// numbers then raises no weight.
	Unordered bool
	// Late says that an unordered datagram has waited so long that the most recent traffic is missing.
	Late bool
	// Stale says that its flows are too old to count. Only its templates and options are read.
	Stale bool
	// SenderIsExporter says that sFlow's agent address is to be ignored.
	SenderIsExporter bool
}

// Exporter returns whose the datagram is: the address of an sFlow agent, else the sender's.
func (in *Input) Exporter() netip.Addr {
	if len(in.Data) >= 8 && be32(in.Data) == 5 && !in.SenderIsExporter {
		agent, _, err := sflowAgent(in.Data)
		if err == nil && !agent.IsUnspecified() {
			return agent
		}
	}
	return in.From.Addr().Unmap().WithZone("")
}

// Datagram says whose a datagram was and whether all of its flows could be read.
type Datagram struct {
	Exporter  netip.Addr // of sFlow the address of its agent, else the sender
	Protocol  string     // such as "sFlow v5"; empty: it is none that an exporter sends
	Whole     bool       // no flow of it waits for its template
	Corrected bool       // its flows make up for lost datagrams too
	Delivery             // since the datagram before
}

// Decode is Read for a datagram of which only the sender's address is known.
func (d *Decoder) Decode(from netip.Addr, at time.Time, b []byte) (Datagram, error) {
	return d.Read(Input{From: netip.AddrPortFrom(from, 0), At: at, Data: b})
}

// Read decodes a datagram. It keeps nothing of its data. An error says what could not be read; the flows before that count.
func (d *Decoder) Read(in Input) (Datagram, error) {
	d.Counts.Datagrams++
	d.begin(in)
	d.sweep()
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

// begin forgets the previous datagram.
func (d *Decoder) begin(in Input) {
	d.in = in
	d.now = in.At
	d.delivery = Delivery{}
	d.stream = nil
	d.pool = nil
	d.lossy = in.Dropping || in.Unordered // until its sequence number shows otherwise
	d.weight = max(in.Weight, 1)
}

func (d *Decoder) decode(b []byte) (g Datagram, err error) {
	g.Exporter = d.in.Exporter()
	if len(b) < 16 {
		return g, fmt.Errorf("cannot read a datagram of %d octets: it is too short", len(b))
	}
	version := be16(b)
	switch {
	case be32(b) == 5:
		_, b, err = sflowAgent(b)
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
		return g, fmt.Errorf("cannot read a datagram that begins with %x: neither sFlow v5, NetFlow v5 or v9, nor IPFIX", b[:4])
	}
	e, err := d.exporter(g.Exporter, g.Protocol)
	if err != nil {
		return g, err
	}
	g.Whole, err = d.decodeAs(e, g.Protocol, b)
	if err != nil {
		d.noteUnreadable(e, damagedSamples, err.Error())
	}
	return g, err
}

// decodeAs reads a datagram; of sFlow, what follows the agent's address.
func (d *Decoder) decodeAs(e *exporter, protocol string, b []byte) (whole bool, err error) {
	e.protocol = protocol
	e.activity.advance(d.now)
	e.learners.advance(d.now)
	if d.in.Stale && e.activity.flows == 0 { // none of its flows has been heard yet
		e.first = d.now
	}
	switch {
	case protocol == "NetFlow v9" || protocol == "IPFIX":
		return d.templated(e, b)
	case d.in.Stale:
		return true, nil
	case protocol == "sFlow v5":
		return true, d.sflow(e, b)
	case protocol == "NetFlow v5":
		return true, d.netflow5(e, b)
	}
	return false, fmt.Errorf("%s is not supported; export sFlow v5, NetFlow v5 or v9, or IPFIX", protocol)
}

func (d *Decoder) exporter(address netip.Addr, protocol string) (*exporter, error) {
	if e := d.exporters[address]; e != nil {
		return e, nil
	}
	full := d.cfg.Exporters > 0 && len(d.exporters) >= d.cfg.Exporters
	if full || !d.memory.take(exporterSize) {
		return nil, ErrTooMany
	}
	e := &exporter{
		address: address, first: d.now, hash: hashAddress(d.seed, address), templates: map[templateKey]*template{},
		samplers: map[scope]sampler{}, rates: map[scope]samplingRate{}, pools: map[poolKey]*pool{}, streams: map[streamKey]*stream{},
		paths: map[pathKey]*path{},
	}
	e.configured = d.cfg.RateOf(address)
	d.exporters[address] = e
	d.log.Info("a new exporter", "exporter", address, "protocol", protocol)
	return e, nil
}

// sweep gives up the sets that have waited too long for their templates, also those of exporters that have fallen silent.
func (d *Decoder) sweep() {
	const every = 5 * time.Second
	if d.now.Sub(d.swept).Abs() < every {
		return
	}
	d.swept = d.now
	for _, e := range d.exporters {
		d.arrived(e) // there are none: each was read with its template
	}
}

// clock notes whether the exporter's time is right.
func (d *Decoder) clock(e *exporter, seconds, uptime uint32) {
	e.sent = exportTime{int64(seconds) * 1000, uptime}
	if d.in.Stale {
		return
	}
	off := d.now.Sub(time.Unix(int64(seconds), 0))
	is := off.Abs() > maxOff
	if is {
		d.Counts.ClockOff++
	}
	if is && !e.clockOff {
		d.log.Warn("the exporter's clock is off: its flows count for the time when they are received", "exporter", e.address, "off", off.Round(time.Second))
	}
	e.clockOff = is
}

// aboutIP reports whether a flow has two addresses of one family, and traffic: some exporters also report that a flow begins.
func (f *Flow) aboutIP() bool {
	empty := f.Packets == 0 && f.Bytes == 0
	unspecified := f.Source.IsUnspecified() && f.Destination.IsUnspecified()
	mapped := f.Destination.Is4In6() // no router forwards that, but a flood may have any source
	sameFamily := f.Source.IsValid() && f.Source.BitLen() == f.Destination.BitLen()
	plausible := !empty && !unspecified && !mapped
	return sameFamily && plausible
}

// emit hands on a flow with its weight.
func (d *Decoder) emit(e *exporter, f *Flow, exported samplingRate) {
	if !f.aboutIP() {
		return
	}
	f.Exporter = e.address
	f.ClockOff = e.clockOff
	rate := d.chooseRate(e, exported.oneIn)
	f.Rate = rate
	if exported.pool > 1 {
		rate = uint64(float64(rate) * exported.pool)
	}
	e.activity.add(d.now, f, rate, exported)
	f.Lossy = d.lossy
	if d.lossy && d.in.Unordered {
		e.incomplete = d.now
	}
	kind := kindOf(f)
	if d.stream != nil {
		d.stream.arrivals.count(kind)
	}
	if d.pool != nil {
		d.pool.arrivals.count(kind)
	}
	if exported.flows && f.Rate > 1 && !d.representative(e, f) {
		f.Rate = 1
	}
	if weight := d.weight * max(exported.pool, 1); weight > 1 && f.Rate > 0 {
		exact := float64(f.Rate)*weight + d.remainder
		d.remainder = exact - float64(uint64(exact))
		f.Rate = min(uint64(exact), max(f.Rate, maxRate))
	}
	if d.weight > 1 {
		d.Counts.Corrected++
	}
	d.Counts.Flows++
	d.flow(f)
}

// chooseRate returns the configured sampling rate, or else the exported one; 0 if there is neither.
func (d *Decoder) chooseRate(e *exporter, exported uint64) uint64 {
	if e.configured > 0 {
		if exported > 0 && exported != e.configured && !e.overrideLogged {
			e.overrideLogged = true
			d.log.Warn("--sampling overrides the rate that the exporter sends", "exporter", e.address, "exported", exported, "rate", e.configured)
		}
		return e.configured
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
