// Package rollout generates advice for operators who introduce automatic mitigation. Trial
// summarises a trial in observe mode and lists what is missing before going live. Cautions warns
// about the effects of an apply, and Advice points out settings that limit detection, for example
// after an upgrade.
//
// The package does not modify any state. Package api calls it.
package rollout

import (
	"cmp"
	"slices"

	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Facts holds the state from which SummarizeTrial evaluates a trial in observe mode.
type Facts struct {
	State            *policy.State
	Collectors       *collectorhealth.Registry
	Routers          []*pb.Qualification
	Incidents        []*pb.Incident
	HasAlertReceiver bool
}

// SummarizeTrial summarises a trial period in observe mode. It counts the incidents that were reported in
// that mode, and lists what is missing before going live and what has no automatic remedy. It
// covers the given customers, or all if none are given.
func SummarizeTrial(f Facts, customers []string) *pb.GetTrialResponse {
	status := f.Collectors.Status(f.State, "")
	out := &pb.GetTrialResponse{Summary: status.GetSummary(), Tally: &pb.TrialTally{}}
	named := map[string]bool{}
	for _, id := range customers {
		named[id] = true
	}
	selected := func(id string) bool { return len(named) == 0 || named[id] }
	tallies := map[string]*pb.TrialTally{}
	for _, c := range status.GetCustomers() {
		if selected(c.GetCustomer()) {
			tallies[c.GetCustomer()] = &pb.TrialTally{}
			out.Customers = append(out.Customers, &pb.CustomerTrial{Detection: c, Tally: tallies[c.GetCustomer()]})
		}
	}
	slices.SortFunc(out.Customers, func(a, b *pb.CustomerTrial) int {
		return cmp.Compare(a.GetDetection().GetCustomer(), b.GetDetection().GetCustomer())
	})
	for _, in := range f.Incidents {
		if !in.GetObserveMode() || !selected(in.GetCustomer()) {
			continue
		}
		countIncident(out.GetTally(), in)
		if own, ok := tallies[in.GetCustomer()]; ok {
			countIncident(own, in)
		}
	}
	out.Total = uint32(len(out.GetCustomers()))
	out.Missing = slices.Concat(f.setupAdvice(), f.noPolicyAdvice(selected), capacityAdvice(f.State, selected), f.detectionAdvice(out.GetCustomers()))
	out.Missing = slices.Concat(out.GetMissing(), f.missedHarmAdvice(selected), f.observeModeAdvice(selected), mergeRulesAdvice(f.State))
	out.NoRemedy = append(unprotectedCircuitAdvice(f.State), unmitigatedRangeAdvice(f.State)...)
	return out
}

// missedHarmAdvice lists the incidents that harmed a selected customer but were neither mitigated
// nor reported in observe mode, such as floods that no detector reported.
func (f Facts) missedHarmAdvice(selected func(customer string) bool) []*pb.Advice {
	var ids []string
	for _, in := range f.Incidents {
		handled := in.GetObserveMode() || len(in.GetMitigations()) > 0 || in.GetMark().GetNotAnAttack()
		harmed := in.GetHarm() != nil && in.GetHarm().GetCause() != pb.HarmCause_HARM_CAUSE_UNVERIFIED
		if harmed && !handled && selected(in.GetCustomer()) {
			ids = append(ids, in.GetId())
		}
	}
	return collectorhealth.NewAdvice("missed_harm", ids,
		"Incidents that harmed a customer, and were neither mitigated nor reported in observe mode: %s. Review them with tidegate attack show.")
}

// observeModeAdvice lists the selected customers whose own document sets observe mode. They go live
// only if the command names them.
func (f Facts) observeModeAdvice(selected func(customer string) bool) []*pb.Advice {
	var names []string
	for c := range f.State.Customers() {
		observed := c.Detection.Mode == inventory.DetectionObserve && f.State.CustomerMode(c) == inventory.DetectionObserve
		if observed && selected(string(c.ID)) {
			names = append(names, string(c.ID))
		}
	}
	return collectorhealth.NewAdvice("observed_by_document", names, "Customers whose own document sets observe mode: %s. They go live only if you name them.")
}

func countIncident(tally *pb.TrialTally, in *pb.Incident) {
	switch {
	case in.GetKind() == pb.IncidentKind_INCIDENT_KIND_HARMLESS:
		tally.Harmless++
	case in.GetMark().GetNotAnAttack():
		tally.FalseAlarms++
	case in.GetLink() != "" || in.GetInfrastructure():
		tally.OnProtected++
	default:
		tally.Attacks++
	}
}

// setupAdvice lists the problems of the whole installation that matter before going live, such as a
// missing collector, policy, router or alert receiver.
func (f Facts) setupAdvice() (out []*pb.Advice) {
	add := func(kind, text string) { out = append(out, &pb.Advice{Kind: kind, Text: text}) }
	if f.Collectors.Empty() {
		add("no_collector", "No collector has reported. Set one up with tidegate init --exporter ADDRESS.")
	}
	if len(allPolicies(f.State)) == 0 {
		add("no_policy", "There is no policy, so no attack would get a rule. Apply the output of tidegate policy defaults.")
	}
	if _, frozen := f.State.Frozen(); frozen {
		add("frozen", "The cluster is frozen, so no mitigation starts automatically. Run tidegate cluster unfreeze.")
	}
	if len(f.Routers) == 0 {
		add("no_router", "No router receives FlowSpec rules. Apply a Router document, then run tidegate router setup.")
	}
	if !f.HasAlertReceiver {
		add("no_alert_receiver", "This node has no receiver for alerts. Add an alerts section to each node.yaml, then run tidegate cluster test-alert.")
	}
	var unqualified []string
	for _, r := range f.Routers {
		if r.GetState() != string(record.Qualified) {
			unqualified = append(unqualified, r.GetRouter())
		}
	}
	routers := collectorhealth.NewAdvice("unqualified_routers", unqualified,
		"Routers that are not qualified: %s. They may drop more or less than a rule specifies. See tidegate router qualify --help.")
	return slices.Concat(out, routers, policyAdvice(f.State, f.Collectors.Detectors()))
}

// noPolicyAdvice lists the selected customers that would get no automatic rule when live, because
// they have opted out or no policy acts on their attacks. It returns nil if there are no policies
// or no collectors.
func (f Facts) noPolicyAdvice(selected func(customer string) bool) []*pb.Advice {
	all := allPolicies(f.State)
	detectors := f.Collectors.Detectors()
	if len(all) == 0 || len(detectors) == 0 {
		return nil
	}
	acting := slices.DeleteFunc(all, func(p *inventory.Policy) bool {
		listens := slices.ContainsFunc(detectors, func(name string) bool { return inventory.Selects(p.Sources, name) })
		return p.Mode == inventory.ModeObserve || !listens
	})
	var names []string
	for c := range f.State.Customers() {
		covers := func(p *inventory.Policy) bool { return inventory.Selects(p.Customers, c.ID) && p.SelectsTags(c) }
		optedOut := c.Mitigation == inventory.ConsentManual || c.Mitigation == inventory.ConsentNone
		if selected(string(c.ID)) && (optedOut || !slices.ContainsFunc(acting, covers)) {
			names = append(names, string(c.ID))
		}
	}
	return collectorhealth.NewAdvice("no_policy", names,
		"Customers that get no automatic rule even when live: %s. They have mitigation: manual or none, or no policy acts on their attacks.")
}

// detectionAdvice lists the customers whose state is not "watched", and adds the collectors' advice
// about overridden modes.
func (f Facts) detectionAdvice(customers []*pb.CustomerTrial) []*pb.Advice {
	var all, unwatched []string
	for _, c := range customers {
		id := c.GetDetection().GetCustomer()
		all = append(all, id)
		if c.GetDetection().GetState() != "watched" {
			unwatched = append(unwatched, id)
		}
	}
	advice := collectorhealth.NewAdvice("not_watched", unwatched,
		"Customers whose baseline traffic is not known yet: %s. Rules cannot exempt services that have not been seen. "+
			"See tidegate detector status.")
	return append(advice, f.Collectors.OverrideWarnings(all)...)
}

func allPolicies(s *policy.State) (out []*inventory.Policy) {
	for d := range s.Documents(inventory.KindPolicy) {
		if p, ok := d.(*inventory.Policy); ok {
			out = append(out, p)
		}
	}
	return out
}
