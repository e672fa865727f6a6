package report

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxShownBehind limits the customers that HTML and Markdown list for one circuit.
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
	// Customers lists those with an incident that the circuit explains, the longest offline first.
	Customers []CustomerBehind `json:"customers"`
}

// CustomerBehind is a customer that a full circuit has affected. Its minutes are those that lie both
// in the circuit's incident and in the report's period.
type CustomerBehind struct {
	ID             string   `json:"id"`
	Name           string   `json:"name"`
	Incidents      []string `json:"incidents"`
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
	places := map[string]int{}
	for _, other := range others {
		isCustomers := other.GetCustomer() != "" && other.GetCustomer() != incident.UnassignedID
		overlaps := during.ShareOf(other.GetBegan().AsTime(), cmp.Or(incident.TimeFrom(other.GetEnded()), now)) > 0
		if other.GetUpstream() != out.Upstream || !isCustomers || !overlaps {
			continue
		}
		if _, listed := places[other.GetCustomer()]; !listed {
			places[other.GetCustomer()] = len(out.Customers)
			out.Customers = append(out.Customers, CustomerBehind{ID: other.GetCustomer(), Name: cmp.Or(other.GetCustomerName(), other.GetCustomer())})
		}
		c := &out.Customers[places[other.GetCustomer()]]
		harmed, unknown := incident.HarmWithin(other, during, now)
		c.Incidents = append(c.Incidents, other.GetId())
		c.OfflineMinutes += harmed.Minutes()
		c.UnknownMinutes += unknown.Minutes()
	}
	slices.SortFunc(out.Customers, func(a, b CustomerBehind) int {
		return cmp.Or(cmp.Compare(b.OfflineMinutes, a.OfflineMinutes), cmp.Compare(b.UnknownMinutes, a.UnknownMinutes), cmp.Compare(a.ID, b.ID))
	})
	return out
}

// Name returns the circuit's display name.
func (c Circuit) Name() string { return "transit circuit " + c.Upstream }

// FullText returns the time for which the circuit was full, as display text.
func (c Circuit) FullText() string { return fmt.Sprintf("full for %.1f min", c.FullMinutes) }

// Shown returns the customers that fit on the page.
func (c Circuit) Shown() []CustomerBehind { return c.Customers[:min(len(c.Customers), maxShownBehind)] }

// More returns the number of customers that Shown omits.
func (c Circuit) More() int { return len(c.Customers) - len(c.Shown()) }
