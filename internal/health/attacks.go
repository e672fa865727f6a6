package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// staleAfter is the age beyond which a list of attacks is considered outdated.
const staleAfter = 30 * time.Second

// Attacks that belong to no single customer need a person when their total reaches one of these
// rates.
const (
	unownedAlarmBits = 1e9 // bits per second
	// unownedAlarmPackets is in packets per second. It is roughly unownedAlarmBits in minimum-size
	// frames.
	unownedAlarmPackets = 2e6
)

// IsStale reports whether a list of attacks is too old to show who is attacked now.
func IsStale(list *pb.ListAttacksResponse, now time.Time) bool {
	return list.GetAsOf() == nil || now.Sub(list.GetAsOf().AsTime()) > staleAfter
}

// IsCustomer reports whether the ID in an attack, incident or mitigation names a real customer.
func IsCustomer(id string) bool {
	return id != "" && id != incident.UnassignedID && id != incident.DrillID
}

// UrgentAttacks returns the attacks on customers that need a person. An open incident may need one
// although the list has no such attack for its customer. Such an incident is included as a
// synthetic attack. The argument customer is the one that the list was requested for, or "".
func UrgentAttacks(ctx context.Context, incidents pb.IncidentServiceClient, list *pb.ListAttacksResponse, customer string) ([]*pb.Attack, error) {
	out := slices.DeleteFunc(slices.Clone(list.GetAttacks()), func(a *pb.Attack) bool {
		return a.GetStatus() != incident.NeedsYou || !IsCustomer(a.GetCustomer())
	})
	complete := len(list.GetAttacks()) >= int(list.GetTotal())
	if complete && len(list.GetHarmed())+len(list.GetUnreported()) == 0 {
		return out, nil
	}
	open, err := incidents.ListIncidents(ctx, &pb.ListIncidentsRequest{Customer: customer, Since: list.GetAsOf()})
	for _, in := range open.GetIncidents() {
		listed := func(a *pb.Attack) bool { return a.GetCustomer() == in.GetCustomer() }
		if in.GetStatus() == incident.NeedsYou && IsCustomer(in.GetCustomer()) && !slices.ContainsFunc(out, listed) {
			out = append(out, IncidentAsAttack(in))
		}
	}
	return out, err
}

// IncidentAsAttack converts an incident into a synthetic attack, for use where no reported attack
// has the incident's status.
func IncidentAsAttack(in *pb.Incident) *pb.Attack {
	return &pb.Attack{
		Incident: in.GetId(), Customer: in.GetCustomer(), CustomerName: in.GetCustomerName(), Infrastructure: in.GetInfrastructure(),
		Link: in.GetLink(), Targets: in.GetTargets(), Status: in.GetStatus(), Assessment: in.GetAssessment(), Why: in.GetWhy(),
		Mitigation: in.GetAssessment().GetMitigation(), Mark: incident.FalseAlarmMark(in),
	}
}

// WorstPerCustomer returns the attack on each customer that needs the most attention, and of equal
// ones the largest. The result is in the same order.
func WorstPerCustomer(attacks []*pb.Attack) []*pb.Attack {
	seen := map[string]bool{}
	return slices.DeleteFunc(slices.SortedStableFunc(slices.Values(attacks), compareWorstFirst), func(a *pb.Attack) bool {
		known := seen[a.GetCustomer()]
		seen[a.GetCustomer()] = true
		return known || !IsCustomer(a.GetCustomer())
	})
}

func compareWorstFirst(a, b *pb.Attack) int {
	return cmp.Or(cmp.Compare(incident.StatusRank(b.GetStatus()), incident.StatusRank(a.GetStatus())),
		cmp.Compare(b.GetInboundBitsPerSecond(), a.GetInboundBitsPerSecond()), cmp.Compare(a.GetCustomer(), b.GetCustomer()))
}

// LargeUnowned returns the unmitigated attacks that belong to no single customer, if together they
// are large enough to need a person. Otherwise it returns nil.
func LargeUnowned(attacks []*pb.Attack) []*pb.Attack {
	var out []*pb.Attack
	var bits, packets float64
	for _, a := range attacks {
		if a.GetCustomer() == "" && a.GetState() == pb.AttackState_ATTACK_STATE_OPEN && !a.GetInfrastructure() {
			out = append(out, a)
			bits += a.GetInboundBitsPerSecond()
			packets += cmp.Or(a.GetEffect().GetAttackPacketsPerSecond(), a.GetPacketsPerSecond())
		}
	}
	if bits < unownedAlarmBits && packets < unownedAlarmPackets {
		return nil
	}
	return out
}

// checkIncidents finds the incidents and decisions that need a person.
func (f *Facts) checkIncidents() *Part {
	if f.Attacks == nil {
		return f.unchecked(Incidents, Urgent, "tidegate attack list")
	}
	all := f.Attacks.GetAttacks()
	p := &Part{Name: Incidents, State: OK, Summary: "no attack is reported"}
	if n := max(len(all), int(f.Attacks.GetTotal())); n > 0 {
		p.Summary = format.Plural(n, "attack") + " reported"
	}
	p.Summary += ", " + format.Plural(int(f.Cluster.GetActiveMitigations()), "active mitigation")
	for _, a := range WorstPerCustomer(f.Urgent) {
		p.add(attackProblem(cmp.Or(a.GetCustomerName(), a.GetCustomer()), a))
	}
	if i := slices.IndexFunc(all, func(a *pb.Attack) bool { return a.GetInfrastructure() && a.GetStatus() == incident.NeedsYou }); i >= 0 {
		p.add(attackProblem(cmp.Or(all[i].GetCustomerName(), "our infrastructure"), all[i]))
	}
	if unowned := LargeUnowned(all); unowned != nil {
		text := "no rule mitigates " + format.Plural(len(unowned), "attack") + " on addresses that belong to no single customer"
		p.add(Problem{Severity: Urgent, Text: text, Command: "tidegate attack list", Attack: true})
	}
	if n := int(f.Cluster.GetPendingApprovals()); n > 0 {
		p.add(Problem{Severity: Urgent, Text: "approval is due for " + format.Plural(n, "request"), Command: "tidegate approval list", Attack: true})
	}
	if why := f.Attacks.GetUnchecked(); why != "" {
		p.addf(Warning, "tidegate detector status", "harm to customers may go unnoticed: %s", why)
	} else if slices.ContainsFunc(all, isFlowStoreUnresponsive) {
		p.addf(Warning, "tidegate detector status", "%s", incident.NoAnswer)
	}
	if IsStale(f.Attacks, f.Now) {
		p.addf(Urgent, "tidegate cluster status", "%s", f.staleText())
		p.State, p.Summary = Unknown, "not up to date"
	}
	return p
}

// staleText says why an outdated list of attacks does not show who is attacked.
func (f *Facts) staleText() string {
	text := fmt.Sprintf("node %s has no list of attacks from the leader", f.Attacks.GetRead().GetNode())
	if at := f.Attacks.GetAsOf(); at != nil {
		text = fmt.Sprintf("the list of attacks on node %s is %s old", f.Attacks.GetRead().GetNode(), f.Now.Sub(at.AsTime()).Round(time.Second))
	}
	return text
}

// attackProblem returns the problem for an attack on the named victim that needs a person.
func attackProblem(victim string, a *pb.Attack) Problem {
	p := Problem{Severity: Urgent, Text: victim + " needs you", Command: "tidegate attack list", Incident: a.GetIncident(), Attack: true}
	if p.Incident != "" {
		p.Command = "tidegate attack show " + p.Incident
	}
	return p.withAdvice(explainAttack(a), stepOf(a.GetAssessment()))
}

// explainAttack returns the mark and the explanation of an attack's status, as sentences.
func explainAttack(a *pb.Attack) string {
	return joinNonEmpty(" ", incident.DescribeMark(a.GetMark()), format.WithoutQuotedReport(a.GetAssessment().GetSentence()))
}

// isFlowStoreUnresponsive reports whether an attack has no traffic estimate because the flow store
// did not respond.
func isFlowStoreUnresponsive(a *pb.Attack) bool {
	return incident.ParseMissingCause(a.GetEffect().GetUnknown()) == incident.StoreSilent
}
