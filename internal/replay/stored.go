package replay

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/unknown"
)

const (
	// maxLearners bounds their memory. Further interfaces share one.
	maxLearners = 50_000
	// learnerPeriod is after how long the learners forget old packet lengths, as in the decoder.
	learnerPeriod = 10 * time.Minute
)

// origin is an input interface of an exporter, or the whole exporter.
type origin struct {
	exporter netip.Addr
	input    uint32
	whole    bool
}

// storedFlows does for the records of a store what the decoder does for those of a datagram.
type storedFlows struct {
	sampling map[netip.Prefix]uint64
	learners map[origin]*unknown.Learner
	shared   unknown.Learner
	aged     time.Time
}

// complete sets the configured sampling rate, and marks what the exporter does not measure.
func (s *storedFlows) complete(now time.Time, f *decode.Flow) {
	var longest netip.Prefix
	for prefix, rate := range s.sampling {
		if prefix.Contains(f.Exporter) && prefix.Bits() > longest.Bits() {
			longest = prefix
			f.Rate = rate
		}
	}
	if now.Sub(s.aged) >= learnerPeriod {
		s.aged = now
		for _, learner := range s.learners {
			learner.Age()
		}
	}
	record := unknown.Record{
		Source: f.Source, Protocol: f.Protocol, TCPFlags: f.TCPFlags, SourcePort: f.SourcePort, DestinationPort: f.DestinationPort,
		Packets: f.Packets, Bytes: f.Bytes, Unknown: f.Unknown,
	}
	exporter := s.learner(origin{exporter: f.Exporter, whole: true})
	link := s.learner(origin{exporter: f.Exporter, input: f.Input})
	exporter.Learn(&record)
	link.Learn(&record)
	link.Mark(&record, exporter)
	f.Bytes = record.Bytes
	f.Unknown = record.Unknown
	f.LengthSlack = record.LengthSlack
}

func (s *storedFlows) learner(of origin) *unknown.Learner {
	learner := s.learners[of]
	switch {
	case learner != nil:
	case len(s.learners) == maxLearners:
		learner = &s.shared
	default:
		learner = &unknown.Learner{}
		s.learners[of] = learner
	}
	return learner
}
