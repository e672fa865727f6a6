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

// MaxSamples is the highest limit of a SampleQuery.
const MaxSamples = 50_000

// Sampler is a store that returns single flow records, from which attack signatures are derived.
type Sampler interface {
	// Sample returns ErrNoFlows if the store has no flows of that period to any destination.
	Sample(ctx context.Context, q SampleQuery) (*Samples, error)
}

// Learner is a store with a detector, which knows the usual traffic from before the store's oldest flow.
type Learner interface {
	// Learned returns ErrNoFlows if nothing is learned about the targets. The period says only how long the records stand for.
	Learned(ctx context.Context, targets []netip.Prefix) (*Samples, error)
}

// SampleQuery selects the records to some targets that were received in [From, To).
type SampleQuery struct {
	From, To time.Time
	Targets  []netip.Prefix
	Limit    int // if there are more records, about this many are chosen at random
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
	// From and To are the period that the records cover. It differs from the query's if the store began later, lags, or reads whole files.
	From, To time.Time
	// Duplicates is as in Answer.
	Duplicates []string
	// Silent names exporters that sent records to the targets until some minutes ago, and nothing at all since. Only our collector knows.
	Silent []string `json:",omitempty"`
	// Lost is the share of the traffic whose datagrams were lost. The records' rates make up for sustained loss, but only as an estimate.
	// Only our collector knows, of its last two minutes.
	Lost float64 `json:",omitzero"`
	// Marked says that a collector has set the records' Unknown and LengthSlack. Older ones do not.
	Marked bool `json:",omitzero"`
}

// MaxLost is the Samples.Lost up to which an estimate is good. Sampling takes the rest of its tolerance of 10 points.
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

// BinOf returns the index of a record in Bins(n).
func (s *Samples) BinOf(r *Record, n int) int {
	return min(max(int(float64(n)*float64(r.Time.Sub(s.From))/float64(max(s.To.Sub(s.From), 1))), 0), n-1)
}

// Onset returns when the traffic rose steeply, or zero.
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

// Interval returns the duration, in whole seconds, that the records of 80 % of the traffic do not exceed.
func (s *Samples) Interval() time.Duration {
	volumes, rest := map[time.Duration]float64{}, 0.0
	for i := range s.Records {
		r := &s.Records[i]
		volumes[r.Duration.Round(time.Second)] += r.Volume()
		rest += 0.8 * r.Volume()
	}
	for _, d := range slices.Sorted(maps.Keys(volumes)) {
		if rest -= volumes[d]; rest <= 0 {
			return d
		}
	}
	return 0
}

// Record is a sampled packet or a flow record.
type Record struct {
	Time                        time.Time            // of receipt, or else the end of the flow
	Duration                    time.Duration        `json:",omitzero"`
	Source, Destination         netip.Addr           // see Unmap
	Protocol, TCPFlags          uint8                `json:",omitzero"`
	SourcePort, DestinationPort uint16               // for ICMP, the destination port is 256*type + code
	Fragment                    uint8                `json:",omitzero"` // see flowspec.FragmentBits
	FragmentKnown               bool                 `json:",omitzero"`
	Packets, Bytes              uint64               // as sampled, not scaled; bytes of IP
	Rate                        uint64               // one in Rate packets was sampled; 0 if unknown
	Weight                      float64              // how many records this one stands for; 1 if none was left out
	Status                      Status               `json:",omitzero"`
	Unknown                     missingfields.Fields `json:",omitzero"` // what was not measured
	LengthSlack                 uint8                `json:",omitzero"` // by how many octets a packet may be shorter than Bytes says
	Exporter                    netip.Addr           `json:",omitzero"` // invalid if the store does not say
	Input                       uint32               `json:",omitzero"` // the exporter's ifIndex; 0 if unknown
	SourceAS                    uint32               `json:",omitzero"` // as exported, which may be the neighbour's AS; 0 if unknown
}

// Status says what the exporter did with the packets of a record. Zero is unknown.
type Status uint8

// The statuses, numbered as in forwardingStatus (RFC 7270 section 4.12).
const (
	Forwarded Status = 1
	Dropped   Status = 2
)

// StatusOf reads a forwardingStatus, whose lower six bits are a reason code.
func StatusOf(forwardingStatus uint8) Status { return Status(forwardingStatus >> 6) }

// Volume returns the traffic that the record stands for.
func (r *Record) Volume() float64 {
	return Volume(float64(r.Bytes), float64(r.Packets)) * float64(max(r.Rate, 1)) * r.Weight
}

// Live is a store that is up to date and exact to the second.
type Live interface {
	// Coverage returns errors.ErrUnsupported if the store turns out to keep whole minutes only.
	Coverage(ctx context.Context, targets []netip.Prefix) (Coverage, error)
}

// Coverage says for which periods a Live store gives correct rates.
type Coverage struct {
	Since time.Time // the store has no earlier flows
	// Interval is how often the traffic to the targets is exported, such as the active timeout. A shorter period gives a wrong rate.
	Interval time.Duration
	Onset    time.Time // of a recent steep rise in the traffic to the targets; zero if there is none
}

// Unmap returns the addresses of a stored flow in the family of its destination. Stores write IPv4 as ::ffff:192.0.2.1, and an IPv6
// packet may claim to come from there.
func Unmap(source, destination netip.Addr) (netip.Addr, netip.Addr) {
	destination = destination.Unmap()
	if destination.Is6() {
		return source, destination
	}
	return source.Unmap(), destination
}
