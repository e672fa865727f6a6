package incident

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These are the values of Assessment.action that refer to a transit circuit.
const (
	// CallProvider advises sending the provider a request for filters.
	CallProvider = pb.NextCallProvider
	// CheckCircuit advises looking at a circuit that no filter is known to relieve.
	CheckCircuit = pb.NextCheckCircuit
)

// maxNamedFloods is the number of floods that the assessment of a circuit describes. It must fit
// into a page on a phone.
const maxNamedFloods = 3

// ProviderRequestAdvice returns the advice to send the provider of a full circuit the request for filters.
// It ends with the command, so that scripts can extract it.
func ProviderRequestAdvice(upstream string) string {
	return providerRequestText + " " + providerRequestCommand(upstream)
}

const providerRequestText = "Only the provider can relieve the circuit. Send it the output of:"

func providerRequestCommand(upstream string) string { return "tidegate upstream request " + upstream }

// adviseProviderRequest sets the next action of an assessment to the request for a provider.
func adviseProviderRequest(out *pb.Assessment, upstream string) {
	advise(out, CallProvider, providerRequestText, providerRequestCommand(upstream))
}

// assessCircuit returns the status and the assessment of the ongoing incident of a circuit. The
// argument filled is true if the load or the flow samples show that the circuit is full now.
func assessCircuit(s *policy.State, in *pb.Incident, filled bool, now time.Time) (status string, out *pb.Assessment) {
	c := in.GetCircuit()
	paged := c.GetPagedAt() != nil
	out = &pb.Assessment{Upstream: in.GetUpstream(), Evidence: describeCircuitLoad(c)}
	lastFullText := "It was last full at " + lastFullTime(c).UTC().Format("15:04:05 UTC") + "."
	switch {
	case c.GetFull(), filled && isFilledByFloods(c.GetFloods(), c.GetCapacityBitsPerSecond()):
		if !c.GetFull() {
			out.Evidence += " The flow samples show seconds in which the circuit is full."
		}
		status = Checking
		out.Reason = string(SettlingCode)
		if paged {
			status = NeedsYou
			out.Reason = string(TransitFullCode)
		}
		explainFullCircuit(s, in, out)
		if !paged {
			out.Sentence += " tidegate is checking whether it stays full."
		}
	case c.BitsPerSecond == nil:
		status = Checking
		out.Reason = string(UnprovenCode)
		if paged {
			status = NeedsYou
			out.Reason = string(UnverifiedCode)
		}
		out.Sentence = "The circuit may still be full, because its load is unknown. " + lastFullText
		advise(out, CheckCircuit, "Find out why the load is not measured:", "tidegate upstream list")
		// A new leader needs a few seconds to learn the load and to analyse the flow samples.
		if now.Sub(c.GetFloodedAt().AsTime()) < circuitAfterEffect {
			adviseProviderRequest(out, in.GetUpstream())
		}
	case providerHasRulesOrBlackholes(c) && !paged:
		status = Protected
		out.Reason = string(HeldCode)
		out.Sentence = "The circuit is not full. The flood may continue, because the traffic that the provider discards is not measured."
	default:
		status = Checking
		out.Reason = string(RecoveringCode)
		out.Sentence = "The circuit is not full, but may fill again. " + lastFullText
		if paged && isFilledByFloods(c.GetFloods(), c.GetCapacityBitsPerSecond()) {
			out.Sentence = "The circuit is not full on average, but recent samples show " + describeFloods(c.GetFloods()) + ". " + lastFullText
			adviseProviderRequest(out, in.GetUpstream())
		}
	}
	return status, out
}

// explainFullCircuit sets the explanation and the next action in a full circuit's assessment.
func explainFullCircuit(s *policy.State, in *pb.Incident, out *pb.Assessment) {
	c := in.GetCircuit()
	adviseProviderRequest(out, in.GetUpstream())
	switch {
	case isFilledByFloods(c.GetFloods(), c.GetCapacityBitsPerSecond()):
		out.Sentence = "The circuit is filled by " + describeFloods(c.GetFloods()) + "."
	case c.GetFloodsUnknown() != "":
		out.Sentence = "It is unknown what fills the circuit: " + c.GetFloodsUnknown() + "."
	default:
		out.Sentence = "Ordinary traffic fills the circuit: the flow samples show no flood that explains the load."
		advise(out, CheckCircuit, "No filter would help. Move traffic to another circuit, or add capacity. Follow the load with:", "tidegate upstream list")
		return
	}
	for range s.Awaiting() {
		// The approvals of the incidents behind the circuit do not page by themselves.
		out.Advice = "A mitigation awaits approval (tidegate approval list). " + out.GetAdvice()
		break
	}
}

// describeFloods lists the largest floods on a circuit.
func describeFloods(all []*pb.CircuitFlood) string {
	var floods []string
	for _, f := range all[:min(len(all), maxNamedFloods)] {
		floods = append(floods, DescribeFlood(f))
	}
	if more := len(all) - len(floods); more > 0 {
		floods = append(floods, "and "+format.Plural(more, "smaller flood"))
	}
	return strings.Join(floods, "; ")
}

// describeCircuitLoad returns a sentence about the load of a circuit.
func describeCircuitLoad(c *pb.CongestedCircuit) string {
	if c.BitsPerSecond == nil {
		return "There is no recent measurement of the load."
	}
	return fmt.Sprintf("The load is %s of %s.", format.Rate(c.GetBitsPerSecond()), format.Rate(c.GetCapacityBitsPerSecond()))
}

// DescribeProviderMeasures returns a clause that says what the provider of a circuit gets from
// tidegate, such as "the provider has 2 FlowSpec rules".
func DescribeProviderMeasures(c *pb.CongestedCircuit) string {
	var given []string
	if n := int(c.GetProviderRules()); n > 0 {
		given = append(given, format.Plural(n, "FlowSpec rule"))
	}
	if n := int(c.GetBlackholes()); n > 0 {
		given = append(given, format.Plural(n, "blackhole route"))
	}
	return "the provider has " + cmp.Or(strings.Join(given, " and "), "no rule or blackhole route") + " from tidegate"
}

// DescribeFlood describes a flood on a circuit, such as "NTP amplification on 60 customers
// (9.4Gbps, estimate)".
func DescribeFlood(f *pb.CircuitFlood) string {
	source := "estimate"
	if f.GetReported() {
		source = "as reported"
	}
	return fmt.Sprintf("%s on %s (%s, %s)", floodVectorText(f), DescribeFloodVictim(f), format.Rate(f.GetBitsPerSecond()), source)
}

// DescribeFloodVictim names the owner and the targets of a flood, such as "192.0.2.1/32 of uni-a" or "the
// links of 20 customers".
func DescribeFloodVictim(f *pb.CircuitFlood) string {
	targets := cmp.Or(f.GetTargets()...)
	if f.GetTargetCount() > 1 {
		targets += fmt.Sprintf(" and %d more", f.GetTargetCount()-1)
	}
	customers := cmp.Or(f.GetCustomers()...)
	if f.GetCustomerCount() > 1 {
		customers = format.Plural(int(f.GetCustomerCount()), "customer")
	}
	switch {
	case f.GetOwner() == ownerCustomer && f.GetCustomerCount() > 1:
		return customers
	case f.GetOwner() == ownerCustomer:
		return targets + " of " + customers
	case f.GetOwner() == ownerLink && customers != "":
		return "link addresses of " + customers
	default:
		return ownerText(f.GetOwner()) + " " + targets
	}
}

func floodVectorText(f *pb.CircuitFlood) string {
	if v := attack.Vector(f.GetVector()); v != "" && v != attack.VectorUnknown {
		return v.Words()
	}
	return "unusual traffic"
}

func ownerText(owner string) string {
	switch owner {
	case ownerCustomer, ownerLink, ownerBackbone, ownerUnassigned:
		return owner + " addresses"
	default:
		return "unlisted addresses"
	}
}

// logCircuitChanges adds timeline events for the differences between the previous state of a
// circuit and the current one. It logs only the start and the end of the provider's measures,
// because a moving flood changes their number every few seconds.
func (r *incidentRecord) logCircuitChanges(before *pb.CongestedCircuit, now time.Time) {
	c := r.overview.GetCircuit()
	log := func(what, text, detail string) {
		r.logEvent(&pb.IncidentEvent{At: timestamppb.New(now), What: what, Text: text, Detail: detail})
	}
	wasKnown := before != nil && before.BitsPerSecond != nil
	switch {
	case before == nil && !c.GetFull():
		log("load", "flow samples show seconds in which the circuit is full", describeCircuitLoad(c))
	case c.BitsPerSecond == nil && wasKnown:
		log("load", "the load is unknown", "")
	case c.BitsPerSecond == nil, wasKnown && c.GetFull() == before.GetFull():
	case c.GetFull():
		log("load", "the circuit is full", describeCircuitLoad(c))
	default:
		log("load", "the circuit has room", describeCircuitLoad(c))
	}
	if (c.GetProviderRules() > 0) != (before.GetProviderRules() > 0) || (c.GetBlackholes() > 0) != (before.GetBlackholes() > 0) {
		log("provider", DescribeProviderMeasures(c), "")
	}
}

// endedCircuitAssessment returns the assessment of the ended incident of a circuit.
func endedCircuitAssessment(in *pb.Incident) *pb.Assessment {
	sentence := "The circuit was last measured as full at " + lastFullTime(in.GetCircuit()).UTC().Format("15:04:05 UTC") + "."
	return &pb.Assessment{Reason: string(QuietCode), Sentence: sentence, Upstream: in.GetUpstream()}
}

// applyFullCircuit records in the status that a full circuit explains the attack, and removes the
// remedies behind that circuit from the text of the verdict.
func (out *Status) applyFullCircuit(a *SignalRecord, circuits []*pb.Incident) {
	out.FullCircuit = cmp.Or(a.Transits...)
	for _, in := range circuits {
		if in.GetEnded() == nil && in.GetCircuit().GetFull() && belongsToCircuitIncident(in, a) {
			out.FullCircuit = cmp.Or(out.FullCircuit, in.GetUpstream())
		}
	}
	switch {
	case out.FullCircuit == "":
	case a.TargetsInfrastructure() && !a.TargetsUnassignedSpace() && a.Verdict.Reason == out.Why:
		out.Why.Text = "infrastructure addresses get no rule"
	case a.Link.IsValid() && a.Verdict.Reason == out.Why:
		out.Why.Text = "link addresses get no rule"
	default:
		out.Why.Text = format.WithoutACLAdvice(format.WithoutOptions(out.Why.Text))
	}
}

// FullUpstreamFor returns the upstream whose full circuit explains an attack on the targets, or ""
// if there is none.
func (store *Store) FullUpstreamFor(s *policy.State, targets []netip.Prefix, now time.Time) string {
	for _, in := range store.CircuitIncidents() {
		if in.GetCircuit().GetFull() && impact.Overlap(floodTargets(in.GetCircuit().GetFloods()), targets) {
			return in.GetUpstream()
		}
	}
	for _, row := range store.MergedAttacks(s, "", now) {
		if row.FullCircuit != "" && impact.Overlap(row.Targets, targets) {
			return row.FullCircuit
		}
	}
	return ""
}

// adviseForFullCircuit replaces the advice for an attack that a full circuit explains, because no
// filter behind the circuit can help. Approvals and prepared rules stay, since the provider may get
// those rules, and so does the review of a rule that matches legitimate traffic.
func (row *MergedAttack) adviseForFullCircuit(v StatusWithReason, out *pb.Assessment) {
	stays := out.GetAction() == "approve" || out.GetAction() == "start_rule" || row.Effect.Harms
	out.Upstream = row.FullCircuit
	if row.FullCircuit == "" || stays || (v.Status != NeedsYou && v.Status != Checking) {
		return
	}
	adviseProviderRequest(out, row.FullCircuit)
	if v.Reason != TransitFullCode {
		out.Sentence += " The transit circuit from " + row.FullCircuit + " is full."
	}
}
