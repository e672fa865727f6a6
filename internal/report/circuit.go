package report

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxShownBehind limits the customers that a report on a period shows for one circuit.
const maxShownBehind = 10

// Circuit is the incident of a full transit circuit.
type Circuit struct {
	ID       string     `json:"id"`
	Upstream string     `json:"upstream"`
	Vectors  []string   `json:"vectors"`
	Targets  []string   `json:"targets"`
	Began    time.Time  `json:"began"`
	Ended    *time.Time `json:"ended,omitempty"`          // nil while ongoing
	Peak     *float64   `json:"peak_bits_per_second"`     // highest load; nil if unknown
	Capacity *float64   `json:"capacity_bits_per_second"` // nil if unknown
	// FullMinutes is how long the circuit was full within the report's period.
	FullMinutes float64 `json:"full_minutes"`
	// Customers lists the customers behind the circuit, the longest offline first. A report on a
	// period omits some of those without an incident, and More is their number.
	Customers []CustomerBehind `json:"customers"`
	More      int              `json:"more_customers"`

	shown int // limits the customers in HTML and Markdown
}

// CustomerBehind is a customer behind a full circuit. Its minutes are those that lie both in the
// circuit's incident and in the report's period. Nothing is measured for a customer without an
// incident, so all the time for which the circuit was full counts as unknown.
type CustomerBehind struct {
	ID             string   `json:"id"`
	Name           string   `json:"name"`
	Incidents      []string `json:"incidents"`
	Measured       bool     `json:"measured"` // false if there is no incident
	OfflineMinutes float64  `json:"offline_minutes"`
	UnknownMinutes float64  `json:"unknown_minutes"`
}

// circuitOf converts the incident of a circuit. It finds the affected customers among the given
// incidents, and counts only the time in the period p.
func circuitOf(in *pb.Incident, others []*pb.Incident, p incident.Period, now time.Time) Circuit {
	row := incidentOf(in)
	full, _ := incident.HarmWithin(in, p, now)
	out := Circuit{
		ID: row.ID, Upstream: in.GetUpstream(), Vectors: row.Vectors, Targets: row.Targets, Began: row.Began, Ended: row.Ended, Peak: row.Peak,
		Capacity: rateOrNil(in.GetCircuit().GetCapacityBitsPerSecond()), FullMinutes: full.Minutes(), Customers: []CustomerBehind{},
	}
	during := incident.Period{From: slices.MaxFunc([]time.Time{p.From, out.Began}, time.Time.Compare), Until: p.Until}
	if out.Ended != nil && (p.Until.IsZero() || out.Ended.Before(p.Until)) {
		during.Until = *out.Ended
	}
	length := max(cmp.Or(during.Until, now).Sub(during.From), 0).Minutes()
	places := map[string]int{}
	for _, other := range others {
		isCustomers := other.GetCustomer() != "" && other.GetCustomer() != incident.UnassignedID
		overlaps := during.ShareOf(other.GetBegan().AsTime(), cmp.Or(incident.TimeFrom(other.GetEnded()), now)) > 0
		if other.GetUpstream() != out.Upstream || !isCustomers || !overlaps {
			continue
		}
		if _, listed := places[other.GetCustomer()]; !listed {
			places[other.GetCustomer()] = len(out.Customers)
			out.Customers = append(out.Customers, CustomerBehind{ID: other.GetCustomer(), Name: cmp.Or(other.GetCustomerName(), other.GetCustomer()), Measured: true})
		}
		c := &out.Customers[places[other.GetCustomer()]]
		harmed, unknown := incident.HarmWithin(other, during, now)
		c.Incidents = append(c.Incidents, other.GetId())
		// The incidents of a customer's hosts and of its link may overlap.
		c.OfflineMinutes = min(c.OfflineMinutes+harmed.Minutes(), length)
		c.UnknownMinutes = min(c.UnknownMinutes+unknown.Minutes(), length-c.OfflineMinutes)
	}
	slices.SortFunc(out.Customers, func(a, b CustomerBehind) int {
		return cmp.Or(cmp.Compare(b.OfflineMinutes, a.OfflineMinutes), cmp.Compare(b.UnknownMinutes, a.UnknownMinutes), cmp.Compare(a.ID, b.ID))
	})
	return out
}

// addOtherCustomers adds the customers without an incident to the circuits of r. Any customer's
// traffic may arrive through any transit circuit, and a full one drops a part of all of it.
func (api API) addOtherCustomers(ctx context.Context, r *Report) error {
	if len(r.Circuits) == 0 {
		return nil
	}
	measured := map[[2]string]bool{} // The key is a circuit's incident and a customer.
	for i := range r.Circuits {
		c := &r.Circuits[i]
		c.shown = maxShownBehind
		if r.Subject != nil {
			c.shown = maxListedIncidents
		}
		for _, behind := range c.Customers {
			measured[[2]string{c.ID, behind.ID}] = true
		}
	}
	return api.forEachCustomer(ctx, func(doc *pb.Customer) {
		for i := range r.Circuits {
			c := &r.Circuits[i]
			switch {
			case measured[[2]string{c.ID, doc.GetId()}]:
			case r.Subject == nil && len(c.Customers) >= c.shown:
				c.More++
			default:
				c.Customers = append(c.Customers, CustomerBehind{
					ID: doc.GetId(), Name: cmp.Or(doc.GetName(), doc.GetId()), Incidents: []string{}, UnknownMinutes: c.FullMinutes,
				})
			}
		}
	})
}

// Shown returns the customers that fit on the page.
func (c Circuit) Shown() []CustomerBehind { return c.Customers[:min(len(c.Customers), c.shown)] }

// NotShown returns the number of customers that Shown omits.
func (c Circuit) NotShown() int { return len(c.Customers) - len(c.Shown()) + c.More }

// OfflineText returns OfflineMinutes as display text.
func (c CustomerBehind) OfflineText() string {
	if !c.Measured {
		return "not measured"
	}
	return fmt.Sprintf("%.1f", c.OfflineMinutes)
}

// Name returns the circuit's display name.
func (c Circuit) Name() string { return "transit circuit " + c.Upstream }

// FullText returns the time for which the circuit was full, as display text.
func (c Circuit) FullText() string { return fmt.Sprintf("full for %.1f min", c.FullMinutes) }
