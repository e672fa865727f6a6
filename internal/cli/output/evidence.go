package output

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// hasEvidence reports whether the router has sent a report about a rule, or the rule's state on
// that router is known. Both are checked because the state can be unknown even if the router
// reports counters.
func hasEvidence(e *pb.RouterEvidence) bool {
	return e.GetReported() != nil || e.GetState() != pb.EvidenceState_EVIDENCE_STATE_UNKNOWN && e.GetState() != pb.EvidenceState_EVIDENCE_STATE_UNSPECIFIED
}

func evidenceStyle(s pb.EvidenceState) cellStyle {
	switch s {
	case pb.EvidenceState_EVIDENCE_STATE_INSTALLED, pb.EvidenceState_EVIDENCE_STATE_HITTING:
		return green
	case pb.EvidenceState_EVIDENCE_STATE_REFUSED, pb.EvidenceState_EVIDENCE_STATE_ABSENT:
		return red
	default:
		return yellow
	}
}

// describeEvidence formats a router's report on a rule: the rule's state, its counters and its
// current rates.
func (p *Printer) describeEvidence(e *pb.RouterEvidence) string {
	word := strings.ToLower(strings.TrimPrefix(e.GetState().String(), "EVIDENCE_STATE_"))
	if e.GetState() == pb.EvidenceState_EVIDENCE_STATE_ABSENT {
		word = "the rule is missing"
	}
	text := p.colourize(cell{word, evidenceStyle(e.GetState())})
	if e.GetDetail() != "" {
		text += " (" + e.GetDetail() + ")"
	}
	if e.GetPackets() > 0 {
		text += ", " + p.describeHits(e.GetPackets(), e.GetBytes(), e.GetDiscardedPackets(), e.GetLastHit())
	}
	if r := e.GetRates(); r != nil {
		text += fmt.Sprintf("; now %s, %s discarded", format.Rate(r.GetBitsPerSecond()), format.Rate(r.GetDiscardedBitsPerSecond()))
	}
	return text
}

// describeHits formats the packet and byte counters of a rule and the age of its last hit.
func (p *Printer) describeHits(packets, bytes, discarded uint64, last *timestamppb.Timestamp) string {
	text := fmt.Sprintf("%d packets (%d bytes) in total, %d discarded", packets, bytes, discarded)
	if last == nil { // The packets were counted before the first poll, so their time is unknown.
		return text
	}
	return text + ", last hit " + p.formatAge(last) + " ago"
}

// printRouterEvidence prints one line per router that summarises how it enforces the rules of a
// mitigation. It omits routers that report nothing, and begins with those that lack the most rules.
func (p *Printer) printRouterEvidence(rules []*pb.RuleOnRouters) {
	type sum struct {
		enforced, unproven, all   int
		packets, bytes, discarded uint64
		last                      *timestamppb.Timestamp
		refused, why              string
	}
	sums := map[string]*sum{}
	var names []string
	for _, r := range rules {
		for _, e := range r.GetRouters() {
			if !hasEvidence(e) {
				continue
			}
			s := sums[e.GetRouter()]
			if s == nil {
				s = &sum{}
				sums[e.GetRouter()] = s
				names = append(names, e.GetRouter())
			}
			s.all++
			switch e.GetState() {
			case pb.EvidenceState_EVIDENCE_STATE_INSTALLED, pb.EvidenceState_EVIDENCE_STATE_HITTING:
				s.enforced++
				s.why = cmp.Or(s.why, e.GetDetail())
			case pb.EvidenceState_EVIDENCE_STATE_REFUSED:
				s.refused = e.GetDetail()
			case pb.EvidenceState_EVIDENCE_STATE_UNKNOWN, pb.EvidenceState_EVIDENCE_STATE_ACCEPTED:
				s.unproven++
				s.why = cmp.Or(e.GetDetail(), s.why)
			default:
			}
			s.packets += e.GetPackets()
			s.bytes += e.GetBytes()
			s.discarded += e.GetDiscardedPackets()
			if s.last == nil || e.GetLastHit() != nil && e.GetLastHit().AsTime().After(s.last.AsTime()) {
				s.last = e.GetLastHit()
			}
		}
	}
	notEnforced := func(name string) int { return sums[name].all - sums[name].enforced }
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(notEnforced(b), notEnforced(a)) })
	var lines []string
	for _, name := range names {
		s := sums[name]
		text := fmt.Sprintf("%s enforces %d of %s", name, s.enforced, format.Plural(s.all, "rule"))
		if s.unproven == s.all {
			text = fmt.Sprintf("%s: unknown whether it enforces %s", name, format.Plural(s.all, "rule"))
		}
		if s.packets > 0 {
			text += ": " + p.describeHits(s.packets, s.bytes, s.discarded, s.last)
		}
		if s.unproven > 0 && s.unproven < s.all {
			text += fmt.Sprintf("; %d unknown", s.unproven)
		}
		if s.why != "" {
			text += " (" + s.why + ")"
		}
		if s.refused != "" {
			text += "; refused: " + s.refused
		}
		lines = append(lines, text)
	}
	for _, line := range p.firstValues(lines, maxBriefLines) {
		p.printField("router", line)
	}
}
