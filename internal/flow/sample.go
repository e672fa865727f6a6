package flow

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// MaxSamples is the maximum value of SampleQuery.Limit.
const MaxSamples = 50_000

// Sampler is implemented by stores that can return individual flow records, from which attack
// signatures are derived.
type Sampler interface {
	// Sample returns the records that q selects. It returns ErrNoFlows if the store has no flows to
	// any destination in the queried period.
	Sample(ctx context.Context, q SampleQuery) (*Samples, error)
}

// Learner is implemented by stores that run a detector. The detector has learned a baseline of
// normal traffic, which reaches back further than the store's oldest flow.
type Learner interface {
	// Learned returns the baseline of the targets as flow records, or ErrNoFlows if none has been
	// learned. The result's From and To are not actual times: only their difference is meaningful,
	// as the duration that the records represent.
	Learned(ctx context.Context, targets []netip.Prefix) (*Samples, error)
}

// SampleQuery selects the records that were received in [From, To) and whose destination is in one
// of the prefixes in Targets.
type SampleQuery struct {
	From, To time.Time
	Targets  []netip.Prefix
	// Limit is the approximate maximum number of records in the result. If more records match, the
	// store selects among them at random.
	Limit int
	// WithInterfaces requests Samples.Interfaces from a store that needs a further query for them.
	// Such a store knows interfaces only by name, and makes up their indexes.
	WithInterfaces bool `json:"-"`
	// WithGaps requests Samples.Gaps and Samples.Overdue from a store that is not Live. The period
	// must be several minutes long, so that the exporters' normal pauses can be learned.
	WithGaps bool `json:"-"`
	// WithLongFlows asks a collector to reserve half of Limit for records of several packets. The
	// sample is then not uniform. Other stores ignore the field.
	WithLongFlows bool `json:"-"`
}

// Check validates the query.
func (q SampleQuery) Check() error {
	if len(q.Targets) == 0 || q.Limit < 1 || q.Limit > MaxSamples {
		return fmt.Errorf("cannot query flow samples: a target and a limit between 1 and %d are required", MaxSamples)
	}
	for _, p := range q.Targets {
		if !p.IsValid() {
			return errors.New("cannot query flow samples: a target is not a valid prefix")
		}
	}
	return SumQuery{From: q.From, To: q.To}.Check()
}

// Samples is the result of a SampleQuery.
type Samples struct {
	Records []Record
	// From and To delimit the period that the records cover. It differs from the queried period if
	// the store started later, lags behind, or reads whole files.
	From, To time.Time
	// Duplicates has the same meaning as SumResult.Duplicates.
	Duplicates []string
	// Silent names the exporters that reported traffic to the targets, and then sent nothing during
	// a part of the period. Only tidegate's own collector sets it. Other stores set Gaps.
	Silent []string `json:",omitempty"`
	// Gaps lists the gaps of exporters that had reported traffic to the targets.
	Gaps []Gap `json:"-"`
	// Overdue is true if the store should have later flows than it has, from every exporter.
	Overdue bool `json:"-"`
	// Lost is the fraction of the traffic whose export datagrams were lost. The sampling rates of
	// the records are raised to compensate for sustained loss, but only approximately. Only
	// tidegate's own collector sets Lost, and it knows the loss only for the last two minutes.
	Lost float64 `json:",omitzero"`
	// Marked is true if the collector has set the fields Unknown and LengthSlack in the records.
	// Older collectors do not set them.
	Marked bool `json:",omitzero"`
	// Interfaces lists the input interfaces of the records. It is empty if the store does not know
	// them.
	Interfaces []Interface `json:",omitempty"`
}

// Interface is an exporter's interface, as identified by the fields Exporter and Input of a Record.
type Interface struct {
	Exporter netip.Addr
	Index    uint32
	Name     string // empty, or the index as text, if the exporter has sent no name
	Router   string `json:",omitempty"` // the store's name for the exporter, if it has one
}

// InterfacesOf returns the distinct input interfaces of the records, without their names.
func InterfacesOf(records []Record) []Interface {
	var out []Interface
	seen := map[Interface]bool{}
	for i := range records {
		in := Interface{Exporter: records[i].Exporter, Index: records[i].Input}
		if in.Exporter.IsValid() && in.Index != 0 && !seen[in] {
			seen[in] = true
			out = append(out, in)
		}
	}
	return out
}

// MaxLost is the highest value of Samples.Lost at which an estimate is still reliable. An estimate
// may be off by 10 percentage points in total, and the other 5 points are reserved for sampling
// error.
const MaxLost = 0.05

// Bins returns the records as a time series of n equal steps.
func (s *Samples) Bins(n int) []Bin {
	bins := make([]Bin, n)
	for i := range s.Records {
		r := &s.Records[i]
		b := &bins[s.BinOf(r, n)]
		b.Volume += r.Volume()
		b.Samples += float64(r.Packets)
	}
	return bins
}

// BinOf returns the index of the bin in Bins(n) that contains r.
func (s *Samples) BinOf(r *Record, n int) int {
	return min(max(int(float64(n)*float64(r.Time.Sub(s.From))/float64(max(s.To.Sub(s.From), 1))), 0), n-1)
}

// Onset returns the time at which the traffic rose steeply, or the zero time if it did not.
func (s *Samples) Onset() (at time.Time) {
	n := min(max(int(s.To.Sub(s.From)/time.Second), 1), 7200)
	bin := Onset(s.Bins(n))
	for i := range s.Records {
		r := &s.Records[i]
		afterOnset := bin > 0 && s.BinOf(r, n) >= bin
		if afterOnset && (at.IsZero() || r.Time.Before(at)) {
			at = r.Time
		}
	}
	return at
}

// TypicalRecordDuration returns the 80th percentile of the records' durations, weighted by volume and rounded to
// whole seconds.
func (s *Samples) TypicalRecordDuration() time.Duration {
	volumes, rest := map[time.Duration]float64{}, 0.0
	for i := range s.Records {
		r := &s.Records[i]
		volumes[r.Duration.Round(time.Second)] += r.Volume()
		rest += 0.8 * r.Volume()
	}
	for _, d := range slices.Sorted(maps.Keys(volumes)) {
		rest -= volumes[d]
		if rest <= 0 {
			return d
		}
	}
	return 0
}

// Record is a sampled packet or a flow record.
type Record struct {
	// Time is when the record was received or, if that is unknown, when the flow ended.
	Time                time.Time
	Duration            time.Duration `json:",omitzero"`
	Source, Destination netip.Addr    // normalized as by Unmap
	Protocol, TCPFlags  uint8         `json:",omitzero"`
	// SourcePort and DestinationPort are the transport ports. For ICMP, DestinationPort is
	// 256*type + code.
	SourcePort, DestinationPort uint16
	Fragment                    uint8 `json:",omitzero"` // see flowspec.FragmentBits
	FragmentKnown               bool  `json:",omitzero"`
	// Packets and Bytes are the sampled counts, not multiplied by Rate. Bytes counts IP packet
	// lengths.
	Packets, Bytes uint64
	// Rate is the sampling rate (one in Rate packets), or 0 if it is unknown.
	Rate uint64
	// Weight is the number of original records that this record represents. It is 1 if no record
	// was left out.
	Weight float64
	Status Status `json:",omitzero"`
	// Unknown is the set of fields that the exporter did not measure.
	Unknown missingfields.Fields `json:",omitzero"`
	// LengthSlack is the number of octets by which a packet may be shorter than Bytes implies.
	LengthSlack uint8      `json:",omitzero"`
	Exporter    netip.Addr `json:",omitzero"` // invalid if unknown
	// Input is the ifIndex of the input interface, or 0 if it is unknown.
	Input uint32 `json:",omitzero"`
	// SourceAS is the source AS as exported, which may be the neighbouring AS instead of the
	// origin. It is 0 if unknown.
	SourceAS uint32 `json:",omitzero"`
}

// Status indicates whether the exporter forwarded or dropped the packets of a record. Zero means
// unknown.
type Status uint8

// The values of Status are those of the IPFIX element forwardingStatus (RFC 7270 section 4.12).
const (
	Forwarded Status = 1
	Dropped   Status = 2
)

// StatusOf returns the Status in a forwardingStatus value, ignoring the reason code in its lower
// six bits.
func StatusOf(forwardingStatus uint8) Status { return Status(forwardingStatus >> 6) }

// Volume returns the traffic volume that r represents, scaled by its sampling rate and weight.
func (r *Record) Volume() float64 {
	return Volume(float64(r.Bytes), float64(r.Packets)) * float64(max(r.Rate, 1)) * r.Weight
}

// Live is implemented by stores whose data is up to date and has a resolution of one second.
type Live interface {
	// Coverage returns the periods for which the store yields correct rates for the targets. It
	// returns errors.ErrUnsupported if the store turns out to keep only whole minutes.
	Coverage(ctx context.Context, targets []netip.Prefix) (Coverage, error)
}

// Coverage describes the periods for which a Live store yields correct rates.
type Coverage struct {
	Since time.Time // start of the store's data
	// Interval is how often the exporters report the traffic to the targets, such as their active
	// flow timeout. A query for a shorter period yields a wrong rate.
	Interval time.Duration
	// Onset is the time of a recent steep rise in the traffic to the targets, or zero if there was
	// none.
	Onset time.Time
}

// Unmap converts the IPv4-mapped addresses of a stored flow to IPv4, since stores write IPv4 as
// ::ffff:192.0.2.1. It leaves the source unchanged if the destination is IPv6, because an IPv6
// packet may carry a forged IPv4-mapped source.
func Unmap(source, destination netip.Addr) (netip.Addr, netip.Addr) {
	destination = destination.Unmap()
	if destination.Is6() {
		return source, destination
	}
	return source.Unmap(), destination
}
