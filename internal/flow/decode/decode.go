// Package decode turns the datagrams of exporters into flows: sFlow v5, NetFlow v5 and v9, IPFIX. It owns what has to be remembered between
// datagrams (templates, sampling rates, names of interfaces), for each exporter, and bounded. The wire formats are read by goflow2's
// decoders. Its caller is internal/flow/collector.
package decode

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strconv"
	"time"

	"github.com/netsampler/goflow2/v2/decoders/netflow"

	"github.com/tidegate/tidegate/internal/flow/unknown"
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
	Rate                        uint64 // one of so many packets was sampled; 0: not known

	Duration      time.Duration // from the first packet to the last; 0 if unknown
	Age           time.Duration // from the last packet to the export; 0 if unknown
	Domain        uint32        // observation domain (IPFIX) or source ID (NetFlow v9)
	Fragment      uint8         // see flowspec.FragmentBits
	FragmentKnown bool
	Dropped       bool // the exporter discarded the packets
	Forwarded     bool // the exporter says that it forwarded them; sFlow never does, as it may sample before the filter
	Egress        bool // sampled on the output interface
	ClockOff      bool // the exporter's clock is wrong; Duration and Age do not depend on it

	Unknown unknown.Fields // what the exporter did not measure
	// LengthSlack is by how many octets Bytes may exceed the IP length of each packet, because the exporter may count the link layer.
	// It is 0 if Bytes is known to count IP only, or has been corrected.
	LengthSlack uint8
}

// Config is what exporters do not say.
type Config struct {
	// Sampling has the rates of exporters that do not tell theirs. The longest prefix counts.
	Sampling map[netip.Prefix]uint64
	// Exporters is how many are heard, so that forged addresses do not fill the memory.
	Exporters int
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
	TooMany         uint64 // datagrams of new exporters beyond Config.Exporters
}

// Decoder remembers what exporters say once for many datagrams. It is not safe for concurrent use.
type Decoder struct {
	Counts Counts

	cfg       Config
	log       *slog.Logger
	flow      func(*Flow) // called for each flow, which it may not keep
	exporters map[netip.Addr]*exporter

	// Of the datagram at hand:
	now      time.Time
	sequence uint32
	delivery Delivery
}

// exporter is what is known of one.
type exporter struct {
	address    netip.Addr
	configured uint64 // sampling rate; 0: none
	templates  templates
	rates      map[sampler]uint64 // told in options data
	guessed    map[sampler]uint64 // what rate found
	interfaces map[uint32]string
	streams    map[streamKey]stream
	waiting    []waiting
	clockOff   bool
	sent       exportTime // of the current datagram
	rateWarned bool
	status     Status
}

// maxOff is how far an exporter's clock may be off without a word.
const maxOff = 5 * time.Minute

// ErrTooMany says that there are already as many exporters as are heard.
var ErrTooMany = errors.New("too many exporters")

// New makes a decoder that hands each flow to a function.
func New(cfg Config, log *slog.Logger, flow func(*Flow)) *Decoder {
	return &Decoder{cfg: cfg, log: log, flow: flow, exporters: map[netip.Addr]*exporter{}}
}

// Datagram says whose a datagram was and whether all of its flows could be read.
type Datagram struct {
	Exporter netip.Addr // of sFlow the address of its agent, else the sender
	Protocol string     // such as "sFlow v5"; empty: it is none that an exporter sends
	Whole    bool       // no flow of it waits for its template
	Delivery            // since the datagram before
}

// Decode reads a datagram that was received from an address. It keeps nothing of b. An error says what could not be read; the flows before
// that count.
func (d *Decoder) Decode(from netip.Addr, at time.Time, b []byte) (Datagram, error) {
	d.Counts.Datagrams++
	d.now, d.sequence, d.delivery = at, Sequence(b), Delivery{}
	g, err := d.decode(from.Unmap().WithZone(""), b)
	switch g.Delivery = d.delivery; {
	case errors.Is(err, ErrTooMany):
		d.Counts.TooMany++
	case err != nil:
		d.Counts.Bad++
	}
	return g, err
}

func (d *Decoder) decode(from netip.Addr, b []byte) (Datagram, error) {
	if len(b) < 16 {
		return Datagram{Exporter: from}, fmt.Errorf("cannot read a datagram of %d octets: it is too short", len(b))
	}
	switch version := binary.BigEndian.Uint16(b); {
	case version == 0 && binary.BigEndian.Uint32(b) == 5:
		agent, rest, err := sflowAgent(b)
		if err != nil {
			return Datagram{Exporter: from}, err
		}
		g := Datagram{Exporter: agent, Protocol: "sFlow v5", Whole: true}
		if !agent.IsValid() || agent.IsUnspecified() {
			g.Exporter = from
		}
		e, err := d.exporter(g.Exporter, g.Protocol)
		if err != nil {
			return g, err
		}
		return g, d.sflow(e, rest)
	case version == 5:
		g := Datagram{Exporter: from, Protocol: "NetFlow v5", Whole: true}
		e, err := d.exporter(from, g.Protocol)
		if err != nil {
			return g, err
		}
		return g, d.netflow5(e, b)
	case version == 9, version == 10:
		g := Datagram{Exporter: from, Protocol: "NetFlow v9"}
		if version == 10 {
			g.Protocol = "IPFIX"
		}
		e, err := d.exporter(from, g.Protocol)
		if err != nil {
			return g, err
		}
		g.Whole, err = d.templated(e, b)
		return g, err
	default:
		return Datagram{Exporter: from}, fmt.Errorf("cannot read a datagram that begins with %x: neither sFlow v5, NetFlow v5 or v9, nor IPFIX", b[:4])
	}
}

func (d *Decoder) exporter(address netip.Addr, protocol string) (*exporter, error) {
	if e := d.exporters[address]; e != nil {
		return e, nil
	}
	if d.cfg.Exporters > 0 && len(d.exporters) >= d.cfg.Exporters {
		return nil, ErrTooMany
	}
	e := &exporter{
		address: address, templates: templates{known: map[templateKey]template{}}, rates: map[sampler]uint64{}, guessed: map[sampler]uint64{},
		interfaces: map[uint32]string{}, streams: map[streamKey]stream{},
	}
	e.status = Status{Address: address, Protocol: protocol, RateOrigin: RateUnknown}
	best := -1
	for p, rate := range d.cfg.Sampling {
		if p.Contains(address) && p.Bits() > best {
			e.configured, best = rate, p.Bits()
		}
	}
	d.exporters[address] = e
	d.log.Info("a new exporter", "exporter", address, "protocol", protocol)
	return e, nil
}

// Interface is the name of an exporter's interface, if it told one, or else its number; empty for 0.
func (d *Decoder) Interface(address netip.Addr, number uint32) string {
	if e := d.exporters[address]; e != nil && e.interfaces[number] != "" {
		return e.interfaces[number]
	}
	if number == 0 {
		return ""
	}
	return strconv.FormatUint(uint64(number), 10)
}

// clock notes whether the exporter's time is right.
func (d *Decoder) clock(e *exporter, seconds, uptime uint32) {
	e.sent = exportTime{int64(seconds) * 1000, uptime}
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

// emit hands on a flow, with the sampling rate that is configured if there is no other.
func (d *Decoder) emit(e *exporter, f *Flow) {
	if f.Packets == 0 && f.Bytes == 0 || !f.Source.IsValid() || f.Source.BitLen() != f.Destination.BitLen() ||
		f.Source.Is4In6() || f.Destination.Is4In6() ||
		f.Source.IsUnspecified() && f.Destination.IsUnspecified() {
		return // not about IP, or a flow that only begins
	}
	f.Exporter, f.ClockOff = e.address, e.clockOff
	if f.Rate == 0 {
		f.Rate = e.configured
	}
	if f.Rate == 0 {
		d.Counts.UnknownRate++
		if !e.rateWarned {
			e.rateWarned = true
			d.log.Warn("the exporter has not sent its sampling rate, so its traffic cannot be estimated: export the rate, or set --sampling", "exporter", e.address)
		}
	}
	d.Counts.Flows++
	e.status.Flows++
	e.status.LastFlow = d.now
	e.status.MinRate = f.Rate
	e.status.MaxRate = f.Rate
	if f.Rate > 0 {
		e.status.RateOrigin = RateExported
	}
	d.flow(f)
}

// isMissing reports whether an error only says that a template has not come yet.
func isMissing(err error) bool { return errors.Is(err, netflow.ErrorTemplateNotFound) }
