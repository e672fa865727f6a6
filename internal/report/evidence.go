package report

import (
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	protocolTCP = 6
	protocolUDP = 17
	// minEvidencePeriod is the shortest period over which a rate is averaged. It equals the period
	// that nodes sample at a time. A shorter one would overstate the rate of a single sample.
	minEvidencePeriod = 10 * time.Second
	// minOwnPeriodSamples is the number of samples that a source needs for its rate to be averaged
	// over its own period of activity. With fewer, it is averaged over the sampled period of the
	// whole incident.
	minOwnPeriodSamples = 5

	spoofedWarning   = "may be spoofed: flow samples do not prove who sent a packet"
	reflectorWarning = "probably an abused reflector and not the attacker; the address may also be spoofed"
)

// Evidence lists the sampled traffic sources of an incident, to be sent to a CERT or to the
// sources' networks. It names no router and no other customer.
type Evidence struct {
	Incident Incident `json:"incident"`
	Warnings []string `json:"warnings"`
	// Truncated is true if more sources were sampled than are listed.
	Truncated bool             `json:"truncated"`
	Sources   []EvidenceSource `json:"sources"`
	// Missing describes the gaps in the node's incident history, each as a clause.
	Missing []string `json:"missing,omitempty"`
}

// EvidenceSource describes the traffic of one source address with one protocol. The ports and the
// destination are those of its first sample.
type EvidenceSource struct {
	Address         string    `json:"source"`
	AS              *uint32   `json:"source_as"` // nil if the flows have no AS number
	Protocol        uint32    `json:"protocol"`
	SourcePort      *uint32   `json:"source_port"` // nil unless the protocol is TCP or UDP
	Destination     string    `json:"destination"`
	DestinationPort *uint32   `json:"destination_port"`
	TCPFlags        *uint32   `json:"tcp_flags"`
	FirstSeen       time.Time `json:"first_seen_utc"`
	LastSeen        time.Time `json:"last_seen_utc"`
	Samples         uint64    `json:"sampled_packets"`
	SamplingRate    uint64    `json:"sampling_rate"`
	Bits            float64   `json:"bits_per_second_estimate"`
	Packets         float64   `json:"packets_per_second_estimate"`
	PeriodSeconds   float64   `json:"period_seconds"` // averaging period of the rates
	Warning         string    `json:"warning"`
}

// CollectEvidence fetches the sampled sources of an incident. If there are none to show, it returns
// a codes.NotFound error with the reason, which an empty file could not give.
func CollectEvidence(ctx context.Context, incidents pb.IncidentServiceClient, id string) (*Evidence, error) {
	r, err := incidents.GetIncident(ctx, &pb.GetIncidentRequest{Id: id, WithSources: true})
	if err != nil {
		return nil, err
	}
	in := r.GetIncident()
	if in.GetSources().GetExpired() {
		return nil, status.Errorf(codes.NotFound, "the source addresses of %s were deleted because their retention period has expired", in.GetId())
	}
	none := len(in.GetSources().GetSources()) == 0
	if in.GetMark().GetNotAnAttack() || none && in.GetSources().GetWithheld() > 0 {
		return nil, status.Errorf(codes.NotFound, "there is no evidence for %s: its traffic was marked as legitimate", in.GetId())
	}
	if none {
		why := append([]string{"recording them requires flow samples of the incident's anomalous traffic"}, r.GetMissing()...)
		return nil, status.Errorf(codes.NotFound, "no source addresses are recorded for %s: %s", in.GetId(), strings.Join(why, "; "))
	}
	e := evidenceOf(in)
	e.Missing = r.GetMissing()
	for _, missing := range e.Missing {
		e.Warnings = append(e.Warnings, "The evidence may be incomplete: "+missing+".")
	}
	return e, nil
}

func evidenceOf(in *pb.Incident) *Evidence {
	sources := in.GetSources().GetSources()
	e := &Evidence{
		Incident:  incidentOf(in),
		Truncated: in.GetSources().GetTruncated(),
		Warnings: []string{
			"Source addresses may be spoofed, and reflectors are not the attacker. New legitimate clients may be among the sources.",
			"Rates are estimates from sampled packets. They are rough for a source with few samples.",
		},
	}
	if e.Truncated {
		e.Warnings = append(e.Warnings, fmt.Sprintf("More sources were sampled. These are the %d largest.", len(sources)))
	}
	if withheld := in.GetSources().GetWithheld(); withheld > 0 {
		e.Warnings = append(e.Warnings, fmt.Sprintf("Sources of traffic that was marked as legitimate are left out: %d.", withheld))
	}
	whole := sampledPeriod(sources...)
	for _, s := range sources {
		period := whole
		if s.GetSamples() >= minOwnPeriodSamples {
			period = sampledPeriod(s)
		}
		one := EvidenceSource{
			Address:       s.GetAddress(),
			Protocol:      s.GetProtocol(),
			Destination:   s.GetDestination(),
			FirstSeen:     s.GetFirstSeen().AsTime(),
			LastSeen:      s.GetLastSeen().AsTime(),
			Samples:       s.GetSamples(),
			SamplingRate:  s.GetSamplingRate(),
			Bits:          math.Round(8 * s.GetBytes() / period.Seconds()),
			Packets:       math.Ceil(s.GetPackets() / period.Seconds()),
			PeriodSeconds: period.Seconds(),
			Warning:       spoofedWarning,
		}
		if s.GetSourceAs() != 0 {
			one.AS = new(s.GetSourceAs())
		}
		if one.Protocol == protocolTCP || one.Protocol == protocolUDP {
			one.SourcePort = new(s.GetSourcePort())
			one.DestinationPort = new(s.GetDestinationPort())
		}
		if one.Protocol == protocolTCP {
			one.TCPFlags = new(s.GetTcpFlags())
		}
		if isReflector(s, in.GetVectors()) {
			one.Warning = reflectorWarning
		}
		if e.Truncated {
			one.Warning += "; only the largest sources are listed"
		}
		e.Sources = append(e.Sources, one)
	}
	return e
}

func sampledPeriod(sources ...*pb.SampledSource) time.Duration {
	var times []time.Time
	for _, s := range sources {
		times = append(times, s.GetFirstSeen().AsTime(), s.GetLastSeen().AsTime())
	}
	return max(slices.MaxFunc(times, time.Time.Compare).Sub(slices.MinFunc(times, time.Time.Compare)), minEvidencePeriod)
}

// isReflector reports whether a source sent UDP from the source port of one of the incident's
// amplification vectors.
func isReflector(s *pb.SampledSource, vectors []string) bool {
	return s.GetProtocol() == protocolUDP && slices.ContainsFunc(vectors, func(v string) bool {
		info, _ := attack.InfoOf(attack.Vector(v))
		return slices.Contains(info.SourcePorts, flowspec.One(uint64(s.GetSourcePort())))
	})
}

// Write writes the evidence as JSON if f is JSON, and otherwise as CSV. Each CSV row is
// self-contained, so that different rows can be sent to different networks.
func (e *Evidence) Write(w io.Writer, f Format) error {
	if f == JSON {
		return writeJSON(w, e)
	}
	optional := func(n *uint32) string {
		if n == nil {
			return ""
		}
		return fmt.Sprint(*n)
	}
	rows := [][]string{{
		"incident", "source", "source_as", "protocol", "source_port", "destination", "destination_port", "tcp_flags", "first_seen_utc", "last_seen_utc",
		"sampled_packets", "sampling_rate", "bits_per_second_estimate", "packets_per_second_estimate", "period_seconds", "warning",
	}}
	for _, s := range e.Sources {
		rows = append(rows, []string{
			e.Incident.ID, s.Address, optional(s.AS), fmt.Sprint(s.Protocol), optional(s.SourcePort), s.Destination, optional(s.DestinationPort),
			optional(s.TCPFlags), s.FirstSeen.Format(time.RFC3339), s.LastSeen.Format(time.RFC3339),
			fmt.Sprint(s.Samples), fmt.Sprint(s.SamplingRate), numberCell(&s.Bits), numberCell(&s.Packets), numberCell(&s.PeriodSeconds), s.Warning,
		})
	}
	return writeRows(w, rows, e.Missing)
}
