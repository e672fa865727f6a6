package drill

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/internal/config/strict"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// providerRuleCode is the value of Event.Code for a change in the provider's FlowSpec rules.
const providerRuleCode = "flowspec"

// readTransitObjectives reads the objectives that are measured at the ends of a limited transit link.
func (r *scenarioReader) readTransitObjectives(s *strict.Section, add func(Objective)) {
	var objectives []Objective
	for _, m := range []Measure{CoveredLinks, CircuitIncidents, Blackholes} {
		if least, most, ok := readCountRange(s, string(m)); ok {
			objectives = append(objectives, Objective{Measure: m, Least: least, Most: most})
		}
	}
	if sub, ok := s.Subsection(string(Merged)); ok {
		o := Objective{Measure: Merged, From: Offset(readDuration(sub, "from", -1, 0, r.out.Lasts)), Until: Offset(readDuration(sub, "until", -1, 0, r.out.Lasts))}
		if o.From >= o.Until {
			sub.AddProblem("until", "must be later than from")
		}
		objectives = append(objectives, o)
		sub.RejectUnknownKeys()
	}
	for _, o := range objectives {
		add(o)
		if r.out.Transit == nil {
			s.AddProblem(string(o.Measure), "is measured only on a limited circuit; write transit, or remove this key")
		}
	}
}

// links returns the distinct prefixes of the customers' links in the base inventory and in the
// scenario's documents, including those that its steps apply.
func (s *Scenario) links(base []*pb.Document) (out []netip.Prefix) {
	documents := slices.Concat(base, s.Documents)
	for _, step := range s.Steps {
		if step.Apply != nil {
			documents = append(documents, step.Apply.Documents...)
		}
	}
	for _, d := range documents {
		for _, link := range d.GetCustomer().GetLinks() {
			if p, err := parsePrefix(link.GetPrefix()); err == nil && !slices.Contains(out, p) {
				out = append(out, p)
			}
		}
	}
	return out
}

// transitCount returns the description and the value of the measure CoveredLinks, CircuitIncidents
// or Blackholes.
func (j *evaluator) transitCount(m Measure) (description string, n int) {
	if m == CoveredLinks {
		for _, link := range j.Links {
			if slices.ContainsFunc(j.Covered, link.Overlaps) {
				n++
			}
		}
		return "links that a rule or a route covered", n
	}
	description, kind := "incidents of the transit circuit", Congested
	if m == Blackholes {
		description, kind = "blackhole routes on the edge router", Blackholed
	}
	for _, e := range j.Events {
		if e.Kind == kind {
			n++
		}
	}
	return description, n
}

// evaluateMerged checks that the provider's FlowSpec rules did not change during the objective's
// period, and that one of them covered different targets of several attacks.
func (j *evaluator) evaluateMerged(o Objective) (got string, met bool) {
	var held []string // destinations of the provider's rules
	for _, e := range j.Events {
		switch {
		case e.Who != providerActor || e.Code != providerRuleCode || e.At > o.Until:
		case e.At > o.From:
			return fmt.Sprintf("at %s, the provider %s", e.At, e.Text), false
		case e.Kind == Installed:
			held = append(held, e.Targets...)
		default:
			held = slices.DeleteFunc(held, func(to string) bool { return slices.Contains(e.Targets, to) })
		}
	}
	for _, to := range held {
		var covered []string
		for _, a := range j.Attacks {
			if prefixesOverlap([]string{to}, a.Targets) && !prefixesOverlap(covered, a.Targets) {
				if len(covered) > 0 {
					return fmt.Sprintf("%d rules, including one for %s", len(held), to), true
				}
				covered = a.Targets
			}
		}
	}
	return fmt.Sprintf("%d rules, of which none covers several targets", len(held)), false
}
