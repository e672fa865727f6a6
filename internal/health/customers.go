package health

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Customers counts the customers by their condition. Each customer is in exactly one count.
type Customers struct {
	NeedYou  int `json:"need_you"`
	Checking int `json:"checking"`
	// Impaired counts the customers that need no person, but have a full line or lose legitimate
	// traffic to a rule.
	Impaired int `json:"impaired"`
	Fine     int `json:"fine"`
	// Unknown counts the customers that would be fine, if nothing cast doubt on that. UnknownWhy
	// gives the reason, as a clause.
	Unknown    int    `json:"unknown"`
	UnknownWhy string `json:"unknown_why,omitempty"`
	// Affected lists the customers that are attacked or impaired, the most urgent first.
	Affected []Customer `json:"affected"`
}

// Customer is the condition of a customer that is attacked or impaired.
type Customer struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	// Status and Incident belong to the attack that needs the most attention. They are empty if
	// there is no attack.
	Status   string `json:"status,omitempty"`
	Incident string `json:"incident,omitempty"`
	// FalseAlarm is true if an operator has marked that incident as not an attack.
	FalseAlarm bool `json:"false_alarm,omitempty"`
	// Impairment says, as a clause, what slows the customer apart from an attack.
	Impairment string `json:"impairment,omitempty"`
}

// String returns the counts as a sentence, such as "2 customers need you, 198 are fine."
func (c Customers) String() string {
	var parts []string
	add := func(n int, singular, plural string) {
		subject, predicate := fmt.Sprint(n), plural
		if len(parts) == 0 {
			subject = format.Plural(n, "customer")
		}
		if n == 1 {
			predicate = singular
		}
		if n > 0 {
			parts = append(parts, subject+" "+predicate)
		}
	}
	add(c.NeedYou, "needs you", "need you")
	add(c.Checking, "is being checked", "are being checked")
	add(c.Impaired, "is impaired", "are impaired")
	add(c.Fine, "is fine", "are fine")
	add(c.Unknown, "is in doubt: "+c.UnknownWhy, "are in doubt: "+c.UnknownWhy)
	return cmp.Or(joinNonEmpty(", ", parts...), "There are no customers") + "."
}

func (f *Facts) countCustomers() Customers {
	out := Customers{Affected: f.affectedCustomers()}
	for _, c := range out.Affected {
		switch {
		case c.Status == incident.NeedsYou:
			out.NeedYou++
		case c.Status == incident.Checking:
			out.Checking++
		case c.Impairment != "":
			out.Impaired++
		}
	}
	rest := max(0, int(f.Cluster.GetCustomers())-out.NeedYou-out.Checking-out.Impaired)
	if why := f.doubtAboutCustomers(); why != "" && rest > 0 {
		out.Unknown, out.UnknownWhy = rest, why
	} else {
		out.Fine = rest
	}
	return out
}

// doubtAboutCustomers returns the reason why a customer without a known problem may still have
// one, or "" if there is no such reason.
func (f *Facts) doubtAboutCustomers() string {
	detection := f.Cluster.GetDetection().GetState()
	switch {
	case f.Attacks == nil || IsStale(f.Attacks, f.Now):
		return "the list of attacks is not up to date"
	case slices.ContainsFunc(f.Upstreams.GetUpstreams(), IsCongested):
		return "a transit circuit is congested"
	case detection == collectorhealth.Lost || detection == collectorhealth.Unknown:
		return "attacks may go undetected"
	case f.Cluster.GetDetection() == nil && !f.LinesMeasured:
		return "tidegate does not see their traffic"
	case f.Upstreams == nil:
		return "the transit circuits could not be checked"
	case slices.ContainsFunc(f.Upstreams.GetUpstreams(), isUnmeasured):
		return "a transit circuit is not measured"
	case f.LinesFailed:
		return "their lines could not be checked"
	case f.Attacks.GetUnchecked() != "":
		return "harm may go unnoticed"
	case len(f.Attacks.GetAttacks()) < int(f.Attacks.GetTotal()):
		return "there are too many attacks to list"
	default:
		return ""
	}
}

func (f *Facts) affectedCustomers() []Customer {
	out := []Customer{}
	index := map[string]int{}
	for _, a := range WorstPerCustomer(slices.Concat(f.Urgent, f.Attacks.GetAttacks())) {
		if a.GetStatus() != incident.Over {
			index[a.GetCustomer()] = len(out)
			out = append(out, Customer{
				ID: a.GetCustomer(), Name: cmp.Or(a.GetCustomerName(), a.GetCustomer()), Status: a.GetStatus(), Incident: a.GetIncident(),
				FalseAlarm: a.GetMark().GetNotAnAttack(),
			})
		}
	}
	impair := func(id, name, clause string) {
		if i, listed := index[id]; listed {
			out[i].Impairment = cmp.Or(out[i].Impairment, clause)
		} else if IsCustomer(id) {
			index[id] = len(out)
			out = append(out, Customer{ID: id, Name: cmp.Or(name, id), Impairment: clause})
		}
	}
	for _, m := range f.Active {
		if CutsOff(m) {
			impair(m.GetCustomer(), "", cutOffText(m))
		}
	}
	for _, m := range f.Attacks.GetUnreported() {
		if m.GetEffect().GetHarms() {
			impair(m.GetCustomer(), "", m.GetMitigation()+" drops legitimate traffic")
		}
	}
	for _, l := range f.Lines {
		if impact.IsNearlyFull(l.GetDeliveredBitsPerSecond(), l.GetCapacityBitsPerSecond()) {
			impair(l.GetCustomer(), l.GetCustomerName(), "the line is full")
		}
	}
	return out
}

// CutsOff reports whether a mitigation currently discards all traffic to its targets.
func CutsOff(m *pb.Mitigation) bool {
	return m.GetPhase() != pb.PhasePending && len(m.GetRules()) > 0 && len(m.GetOffline()) > 0
}

func cutOffText(m *pb.Mitigation) string {
	return m.GetId() + " discards all traffic to " + format.ListAtMost(m.GetTargets(), maxNamed)
}
