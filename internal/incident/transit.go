package incident

import (
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TransitFullCode is the reason code for an attack that fills a transit circuit, which rules on our
// own routers cannot relieve.
const TransitFullCode reason.Code = "transit_full"

// applyTransitState adjusts the status of a mitigated attack for conditions upstream of our
// routers: a full transit circuit, or a filter at the provider.
func (out *Status) applyTransitState(s *policy.State, a *SignalRecord, now time.Time) {
	circuits := strings.Join(a.Transits, " and ")
	if circuits != "" && out.Why.Code == reason.Doubtful {
		out.Why.Text = "no rule: the new traffic may be legitimate, although it fills a transit circuit"
	}
	m, known := s.Mitigation(out.Mitigation)
	mitigated := out.State == Held || out.State == Unproven
	if !known || !mitigated || m.Action.Upstreams != "" {
		return
	}
	providers := strings.Join(m.OffloadedTo(), " and ")
	settling := slices.ContainsFunc(m.Offloads, func(o record.Offload) bool { return now.Before(o.Since.Add(record.OffloadSettles)) })
	switch {
	case circuits == "" && providers == "":
	case circuits == "":
		out.Why.Text += "; the provider is asked to filter it too"
	case providers == "":
		out.State = Open
		out.Why = TransitFullCode.Textf("it fills the transit circuit from %s; "+
			"M%d filters only downstream of that circuit, so ask the provider", circuits, m.ID)
	case settling:
		out.State = Unproven
		out.Why = UnprovenCode.Textf("M%d has just asked the provider to filter it", m.ID)
	default:
		out.State = Open
		out.Why = TransitFullCode.Textf("it still fills the transit circuit from %s; M%d asks %s to filter it, so call the provider", circuits, m.ID, providers)
	}
	if out.State == Open && m.Awaits.Kind == record.AskStep {
		out.State = Awaiting
	}
}

// ruleCanHelp reports whether starting a rule could relieve a bottleneck. If the attack fills a
// transit circuit, a rule helps only if the provider accepts FlowSpec, or if the customer's own
// line is overloaded too.
func (a *SignalRecord) ruleCanHelp(s *policy.State) bool {
	filters := func(name string) bool {
		u, known := s.Upstream(name)
		return known && len(u.FlowSpec) > 0
	}
	if len(a.Transits) == 0 || slices.ContainsFunc(a.Transits, filters) {
		return true
	}
	c, known := s.Customer(a.Customer)
	load := signature.Rate{Bits: a.Bits, Packets: a.Packets}.WireBits()
	return known && c.Bottleneck() > 0 && load > congestion.NearlyFull*8*float64(c.Bottleneck())
}

// providerRequest returns a message that asks the providers of the full circuits to enforce the
// attack's own rules. None of them covers a link or other protected addresses. It returns "" if the
// attack fills no circuit. The API replaces it with the request for the whole circuit where it can.
func (row *MergedAttack) providerRequest(s *policy.State) string {
	if len(row.Transits) == 0 {
		return ""
	}
	var request transit.Analysis
	row.addToRequest(s, &request)
	return request.RequestText()
}

// addToRequest adds the attack and its rules to a request. An attack without rules, such as one on a
// link, is marked as unfiltered, so that the request asks the provider to analyse it.
func (row *MergedAttack) addToRequest(s *policy.State, request *transit.Analysis) {
	flood := transit.Flood{Targets: row.Targets, Vector: row.Vector, Rate: row.Bits, Unfiltered: row.Bits}
	for _, rule := range row.requestedRules(s) {
		f, ok := transit.FilterOf(rule)
		if !ok {
			continue
		}
		flood.Unfiltered = 0
		// Several attacks may share a mitigation.
		isSame := func(other transit.Filter) bool {
			return other.Destination == f.Destination && other.Match.Equal(f.Match) && other.Limit == f.Limit && other.InPackets == f.InPackets
		}
		if !slices.ContainsFunc(request.Filters, isSame) {
			request.Filters = append(request.Filters, f)
		}
	}
	request.Floods = append(request.Floods, flood)
	for _, a := range row.Reports {
		if a.Vector != row.Vector { // The attack's rate already includes this report.
			request.Floods = append(request.Floods, transit.Flood{Targets: a.Targets, Vector: a.Vector})
		}
	}
}

// ProviderRequestFromReports returns the content of a request to the provider of a full circuit, with
// the rules of all reported attacks that fill it. It serves where flow samples yield no request. If it
// is unknown what fills the circuit, the request asks for an analysis.
func (store *Store) ProviderRequestFromReports(s *policy.State, upstream string, now time.Time) *transit.Analysis {
	var request transit.Analysis
	for _, row := range store.MergedAttacks(s, "", now) {
		if slices.Contains(row.Transits, upstream) {
			row.addToRequest(s, &request)
		}
	}
	unexplained := func(in *pb.Incident) bool {
		return in.GetUpstream() == upstream && in.GetAssessment().GetAction() == CallProvider
	}
	request.CauseUnknown = slices.ContainsFunc(store.CircuitIncidents(), unexplained)
	return &request
}

// requestedRules returns the rules to request from a provider: those of the attack's mitigations,
// and those that its reports have prepared.
func (row *MergedAttack) requestedRules(s *policy.State) []flowspec.Rule {
	var rules []flowspec.Rule
	for _, id := range row.Mitigations {
		if m, known := s.Mitigation(id); known {
			rules = append(rules, m.OffloadableRules()...)
		}
	}
	for _, a := range row.startableReports {
		rules = append(rules, a.preparedRulesForProvider(s)...)
	}
	return rules
}

// preparedRulesForProvider returns the FlowSpec rules that would be announced if the prepared rules
// were started. It uses a dry run, so the rules exclude protected addresses and declared services.
// It returns nil for a discard of traffic that may be legitimate.
func (a *SignalRecord) preparedRulesForProvider(s *policy.State) []flowspec.Rule {
	prepared := a.PreparedRules(s)
	if prepared == nil || (a.Doubtful && prepared.Action.Limit() == 0) {
		return nil
	}
	matches := a.preparedMatches()
	request := &decide.StartRequest{Targets: prepared.Targets, Match: matches[0], Others: matches[1:], Action: prepared.Action}
	d := decide.Decide(s, request, policy.Entry{At: s.At(), By: "operator/preview", Reason: "a request to the provider"})
	for _, m := range d.Mitigations {
		if m.ID == d.Verdict.Mitigation {
			return m.Rules
		}
	}
	return nil
}
