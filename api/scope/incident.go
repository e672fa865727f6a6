package scope

import (
	"net/netip"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// FilterIncident returns the customer's view of an incident, or nil if the incident belongs to
// another customer. It omits detectors, verdicts, people, and all data about other customers'
// addresses.
func (o *Customer) FilterIncident(in *pb.Incident) *pb.Incident {
	if in.GetCustomer() != string(o.ID) {
		return nil
	}
	out := &pb.Incident{
		Id: in.GetId(), Kind: in.GetKind(), Customer: in.GetCustomer(), CustomerName: in.GetCustomerName(), Link: in.GetLink(),
		Began: in.GetBegan(), Ended: in.GetEnded(), Mitigated: in.GetMitigated(), State: in.GetState(), ObserveMode: in.GetObserveMode(),
		Vectors: in.GetVectors(), Mitigations: in.GetMitigations(), FalseAlarms: in.GetFalseAlarms(), Attacks: o.filterSummaries(in.GetAttacks()),
		BitsPerSecond: in.GetBitsPerSecond(), PeakBitsPerSecond: in.GetPeakBitsPerSecond(), PeakPacketsPerSecond: in.GetPeakPacketsPerSecond(),
		FirstReported: in.GetFirstReported(), WorstAttackUnmitigated: in.GetWorstAttackUnmitigated(),
		Status: in.GetStatus(), QuietSince: in.GetQuietSince(), HarmedFor: in.GetHarmedFor(), UnknownFor: in.GetUnknownFor(), Back: in.GetBack(),
		Undelivered: in.GetUndelivered(), UndeliveredUntil: in.GetUndeliveredUntil(), HarmedUnderRules: in.GetHarmedUnderRules(),
		CutOff: in.GetCutOff(), HarmPeriods: in.GetHarmPeriods(),
	}
	if in.GetWhyCode() == string(reason.Excepted) {
		out.WhyCode = in.GetWhyCode()
	}
	if mark := in.GetMark(); mark != nil {
		out.Mark = &pb.IncidentMark{NotAnAttack: mark.GetNotAnAttack(), At: mark.GetAt()}
		if incident.EndsFalseAlarm(mark) {
			// Reports need the fields By and Reason to count the false alarm.
			out.Mark.By = incident.Automatic
			out.Mark.Reason = incident.NewAttack + " after a false alarm"
		}
	}
	out.Targets = o.ownTargets(in.GetTargets())
	if len(out.GetTargets()) < len(in.GetTargets()) {
		return out
	}
	out.Traffic = in.GetTraffic()
	out.Series = in.GetSeries()
	out.Sources = in.GetSources()
	for _, e := range in.GetTimeline() {
		if e.GetWhat() != "need" && e.GetWhat() != "relief" {
			out.Timeline = append(out.Timeline, &pb.IncidentEvent{At: e.GetAt(), What: e.GetWhat(), Text: e.GetText(), Mitigation: e.GetMitigation()})
		}
	}
	return out
}

// filterIncidents applies FilterIncident to a list, and drops the incidents of other customers.
func (o *Customer) filterIncidents(all []*pb.Incident) []*pb.Incident {
	var out []*pb.Incident
	for _, in := range all {
		if own := o.FilterIncident(in); own != nil {
			out = append(out, own)
		}
	}
	return out
}

// FilterAttackResponse implements scopeResponse for responses about attacks and incidents. It
// passes other types to filterInventoryResponse.
func (o *Customer) FilterAttackResponse(resp any) (any, error) {
	switch r := resp.(type) {
	case *pb.ListAttacksResponse:
		out := &pb.ListAttacksResponse{Total: r.GetTotal(), TotalOpen: r.GetTotalOpen(), AsOf: r.GetAsOf(), Read: r.GetRead(), TotalHit: r.GetTotalHit()}
		out.Unreported = r.GetUnreported() // The request was already restricted to the customer.
		for _, a := range r.GetAttacks() {
			if own := o.filterAttack(a); own != nil {
				out.Attacks = append(out.Attacks, own)
			}
		}
		out.Recorded = o.filterSummaries(r.GetRecorded())
		out.Incidents = o.filterIncidents(r.GetIncidents())
		out.HiddenHarmless = r.GetHiddenHarmless()
		out.Missing = r.GetMissing()
		return out, nil
	case *pb.GetAttackResponse: // The request was already restricted to the customer.
		return &pb.GetAttackResponse{
			Summary: o.FilterSummary(r.GetSummary()), Incident: o.FilterIncident(r.GetIncident()), Earlier: r.GetEarlier(), Missing: r.GetMissing(), Read: r.GetRead(),
		}, nil
	case *pb.ListIncidentsResponse:
		return &pb.ListIncidentsResponse{
			Incidents: o.filterIncidents(r.GetIncidents()), NextPageToken: r.GetNextPageToken(), Missing: r.GetMissing(), Read: r.GetRead(),
		}, nil
	case *pb.GetIncidentResponse:
		return &pb.GetIncidentResponse{Incident: o.FilterIncident(r.GetIncident()), Missing: r.GetMissing(), Read: r.GetRead()}, nil
	}
	return o.filterInventoryResponse(resp)
}

// FilterSummary returns the customer's view of an attack summary, or nil if the attack targets
// another customer. It omits routers and interfaces, and omits the traffic data if that may include
// traffic to other customers' addresses.
func (o *Customer) FilterSummary(in *pb.AttackSummary) *pb.AttackSummary {
	a := o.filterAttack(in.GetAttack())
	if a == nil {
		return nil
	}
	a.Confidence = in.GetAttack().GetConfidence()
	out := &pb.AttackSummary{Attack: a, Ended: in.GetEnded(), CapacityBitsPerSecond: in.GetCapacityBitsPerSecond(), Actions: in.GetActions()}
	if len(a.GetTargets()) < len(in.GetAttack().GetTargets()) || o.mayIncludeNestedCustomers(in.GetAttack()) {
		a.Effect = nil
		out.Missing = []string{"the attack's traffic is not shown, because some of it goes to addresses that are not yours: " +
			"ask the operator"}
		return out
	}
	out.Traffic = in.GetTraffic()
	out.UsualBitsPerSecond = in.UsualBitsPerSecond
	out.Sampled = in.GetSampled()
	out.Services = in.GetServices()
	out.Missing = in.GetMissing()
	for _, b := range in.GetComposition() {
		if b.GetDimension() != impact.RouterDimension && b.GetDimension() != impact.InterfaceDimension {
			out.Composition = append(out.Composition, b)
		}
	}
	return out
}

// mayIncludeNestedCustomers reports whether the flow samples of an attack may include traffic to
// other customers whose prefixes lie inside the attack's targets. Only attacks that older versions
// recorded have such samples.
func (o *Customer) mayIncludeNestedCustomers(a *pb.Attack) bool {
	var sampled []netip.Prefix
	if int(a.GetTargetCount()) <= len(a.GetTargets()) { // Otherwise any official prefix may be a target.
		sampled = incident.ParsePrefixes(a.GetTargets())
	}
	return len(a.GetAttackIds()) == 0 && o.Space.HasNested(sampled)
}

// filterSummaries applies FilterSummary to a list, and drops the attacks on other customers.
func (o *Customer) filterSummaries(all []*pb.AttackSummary) []*pb.AttackSummary {
	var out []*pb.AttackSummary
	for _, one := range all {
		if own := o.FilterSummary(one); own != nil {
			out = append(out, own)
		}
	}
	return out
}
