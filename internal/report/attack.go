package report

import (
	"time"

	"github.com/tidegate/tidegate/internal/display"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Attack describes the composition of an attack, such as the latest attack of a mitigation. Its
// rates and shares are estimated from flow samples.
type Attack struct {
	// Explanation is the detector's explanation. It is omitted from a customer's version.
	Explanation string     `json:"explanation,omitempty"`
	Confidence  float64    `json:"confidence,omitempty"`
	Sampled     *time.Time `json:"sampled,omitempty"`
	Composition []Part     `json:"composition,omitempty"`
	Services    []Service  `json:"services,omitempty"`
	Missing     []string   `json:"missing,omitempty"`
}

// Part is the part of the traffic that has one value in one dimension, such as one source port.
// Shares are fractions of all packets to the targets. A nil baseline value is unknown.
type Part struct {
	Dimension  string   `json:"dimension"`
	Value      string   `json:"value"`
	Bits       float64  `json:"bits_per_second"`
	Share      float64  `json:"share"`
	UsualBits  *float64 `json:"usual_bits_per_second"`
	UsualShare *float64 `json:"usual_share"`
}

// Service holds the share of a legitimate service's traffic that passed the customer's line, with
// and without the rules.
type Service struct {
	Name         string  `json:"name"`
	WithRules    float64 `json:"with_rules"`
	WithoutRules float64 `json:"without_rules"`
	// Congested is true if the line was full despite the rules.
	Congested bool `json:"congested,omitempty"`
}

// attackOf converts an attack summary into an Attack. It returns nil if s is nil.
func attackOf(s *pb.AttackSummary) *Attack {
	if s == nil {
		return nil
	}
	out := &Attack{Explanation: s.GetAttack().GetExplanation(), Confidence: s.GetAttack().GetConfidence(), Missing: s.GetMissing()}
	if s.GetSampled() != nil {
		out.Sampled = new(s.GetSampled().AsTime())
	}
	for _, b := range s.GetComposition() {
		for _, p := range b.GetParts() {
			out.Composition = append(out.Composition, Part{
				Dimension: b.GetDimension(), Value: p.GetValue(), Bits: p.GetBitsPerSecond(), Share: p.GetShare(),
				UsualBits: p.UsualBitsPerSecond, UsualShare: p.UsualShare,
			})
		}
	}
	for _, d := range s.GetServices() {
		out.Services = append(out.Services, Service{d.GetService(), d.GetWithRules(), d.GetWithoutRules(), d.GetCongested()})
	}
	return out
}

// ConfidenceText returns the detector's confidence as display text.
func (a *Attack) ConfidenceText() string { return display.Confidence(a.Confidence) }

// Heading returns the display name of the part's dimension.
func (p Part) Heading() string { return display.BreakdownHeading(p.Dimension) }

// During returns the part's share and rate during the attack, as display text.
func (p Part) During() string { return display.ShareAndRate(&p.Share, p.Bits) }

// Usual returns the part's share and rate in the baseline traffic, as display text.
func (p Part) Usual() string {
	if p.UsualBits == nil {
		return unknown
	}
	return display.ShareAndRate(p.UsualShare, *p.UsualBits)
}

// With returns the share of the service's traffic that arrived with the rules, as display text.
func (s Service) With() string { return display.DeliveredShare(s.WithRules, s.Congested) }

// Without returns the share of the service's traffic that would have arrived without the rules, as
// display text.
func (s Service) Without() string { return display.DeliveredShare(s.WithoutRules, s.WithoutRules < 1) }
