package report

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// incidentsPerPage is the page size for listing incidents. It keeps a response far below the
	// maximum size of a gRPC message.
	incidentsPerPage = 2000
	// maxListedIncidents limits the table of incidents in HTML and Markdown. JSON and CSV contain
	// all incidents.
	maxListedIncidents = 500
	// maxNamedPerCell is the maximum number of vectors or targets that a table cell lists by name.
	maxNamedPerCell = 3
	// circuitOutcome is the outcome of a circuit's incident in CSV.
	circuitOutcome = "circuit full"
)

// Incident is one row of the incident history.
type Incident struct {
	ID          string     `json:"id"`
	CustomerID  string     `json:"customer_id,omitempty"`
	Customer    string     `json:"customer"` // the customer's name
	Vectors     []string   `json:"vectors"`
	Targets     []string   `json:"targets"`
	Began       time.Time  `json:"began"`
	Ended       *time.Time `json:"ended,omitempty"`      // nil while ongoing
	Peak        *float64   `json:"peak_bits_per_second"` // nil if unknown
	PeakPackets *float64   `json:"peak_packets_per_second"`
	Outcome     string     `json:"outcome"`
	Mitigations []string   `json:"mitigations,omitempty"`
	// SecondsToMitigate is the time from the attack's start to the first rule. It is nil if there was
	// no rule, or if an older version recorded the incident.
	SecondsToMitigate *float64 `json:"seconds_to_mitigate"`

	Status string `json:"status,omitempty"`
	Result string `json:"result"` // detailed outcome, as display text
	// HarmMinutes is how long the customer was harmed, and UnknownMinutes how long there was no
	// evidence either way. In a report on a period, they count only the time inside it. Both are nil
	// if an older version recorded the incident.
	HarmMinutes    *float64 `json:"harm_minutes"`
	UnknownMinutes *float64 `json:"unknown_minutes"`
	// SecondsToBack is how long the customer was harmed or not known to be online, until evidence
	// showed that it stayed online. It is nil if there was no such evidence.
	SecondsToBack *float64 `json:"seconds_to_back"`

	// Circuit names the upstream whose full circuit explains the incident. It is omitted from a
	// customer's version.
	Circuit string `json:"circuit,omitempty"`

	kind     incident.OutcomeKind
	hadRules bool
	manual   bool // true for a manual rule without a reported attack
	cutOff   bool // true if a rule discarded all traffic to its targets
	// falseAlarms is the number of false alarms that the incident had in addition to its real
	// attacks.
	falseAlarms int
}

func incidentOf(in *pb.Incident) Incident {
	kind := incident.OutcomeOf(in)
	out := Incident{
		ID:          in.GetId(),
		CustomerID:  in.GetCustomer(),
		Customer:    cmp.Or(in.GetCustomerName(), in.GetCustomer(), "no customer"),
		Vectors:     []string{},
		Targets:     append([]string{}, in.GetTargets()...),
		Began:       in.GetBegan().AsTime(),
		Peak:        rateOrNil(in.GetPeakBitsPerSecond()),
		PeakPackets: rateOrNil(in.GetPeakPacketsPerSecond()),
		falseAlarms: incident.FalseAlarmCount(in),
		Outcome:     outcomeCategory(kind),
		Result:      kind.String(),
		kind:        kind,
		Status:      in.GetStatus(),
		hadRules:    incident.HadRules(in),
		manual:      in.GetKind() == pb.IncidentKind_INCIDENT_KIND_MANUAL,
		cutOff:      in.GetCutOff(),
		Mitigations: in.GetMitigations(),
	}
	for _, v := range in.GetVectors() {
		out.Vectors = append(out.Vectors, attack.Vector(v).Words())
	}
	if in.GetEnded() != nil {
		out.Ended = new(in.GetEnded().AsTime())
	}
	if in.GetHarmedFor() != nil {
		out.HarmMinutes = new(in.GetHarmedFor().AsDuration().Minutes())
		out.UnknownMinutes = new(in.GetUnknownFor().AsDuration().Minutes())
	}
	if in.GetBack() != nil {
		waited := max(in.GetBack().AsTime().Sub(out.Began), 0)
		if in.GetHarmedFor() != nil { // The customer may have been online before its latest harm.
			waited = min(waited, in.GetHarmedFor().AsDuration()+in.GetUnknownFor().AsDuration())
		}
		out.SecondsToBack = new(waited.Seconds())
	}
	if delay, known := incident.TimeToMitigate(in); known {
		out.SecondsToMitigate = new(delay.Seconds())
	}
	return out
}

func rateOrNil(rate float64) *float64 {
	if rate <= 0 {
		return nil
	}
	return &rate
}

// orZero returns *rate, or 0 if rate is nil, so that an unknown value sorts as the lowest.
func orZero(rate *float64) float64 {
	if rate == nil {
		return 0
	}
	return *rate
}

// outcomeCategory returns the value for Incident.Outcome, which is coarser than Incident.Result.
func outcomeCategory(kind incident.OutcomeKind) string {
	switch {
	case isMitigated(kind):
		return "mitigated"
	case kind == incident.OutcomeFalseAlarm:
		return "false alarm"
	default:
		return kind.String()
	}
}

// isMitigated reports whether an outcome counts as a successful mitigation.
func isMitigated(kind incident.OutcomeKind) bool {
	return kind == incident.OutcomeProtected || kind == incident.OutcomeAnnounced
}

// Harm describes the minutes of harm, the minutes without evidence, and when the customer was
// online again.
func (in Incident) Harm() string {
	if in.HarmMinutes == nil {
		return "not recorded"
	}
	text := fmt.Sprintf("%.1f min, %.1f unknown", *in.HarmMinutes, orZero(in.UnknownMinutes))
	if in.SecondsToBack != nil {
		text += "; online after " + delayText(*in.SecondsToBack)
	}
	return text
}

// addIncidents adds the incidents of the period and their overview to r, together with the harm of
// the previous period for comparison. c is the customer if q selects a customer's version.
func (api API) addIncidents(ctx context.Context, r *Report, q Query, c Customer) error {
	if err := api.addOverview(ctx, r, q, c); err != nil {
		return err
	}
	if err := api.addOtherCustomers(ctx, r); err != nil || q.Since.IsZero() {
		return err
	}
	earlier := q
	earlier.Until = q.Since
	earlier.Since = previousPeriodStart(q.Since, cmp.Or(q.Until, r.Made))
	if !earlier.Since.Before(earlier.Until) || q.Since.After(r.Made) {
		return nil
	}
	previous := &Report{Made: r.Made}
	if err := api.addOverview(ctx, previous, earlier, c); err != nil {
		return err
	}
	if o := previous.Overview; o != nil && len(o.Missing) == 0 {
		r.Overview.Previous = &o.Harm
	}
	return nil
}

// previousPeriodStart returns the start of the period that precedes the given one. For a calendar
// month that is the previous month, and otherwise a period of the same length.
func previousPeriodStart(since, until time.Time) time.Time {
	if since.Day() == 1 && since.AddDate(0, 1, 0).Equal(until) {
		return since.AddDate(0, -1, 0)
	}
	return since.Add(-until.Sub(since))
}

// addOverview fetches the incidents of the period, and sets r.Circuits, r.Incidents and r.Overview.
func (api API) addOverview(ctx context.Context, r *Report, q Query, c Customer) error {
	req := &pb.ListIncidentsRequest{Customer: q.Customer, Since: incident.TimeProto(q.Since), WithCircuits: q.Customer == ""}
	end := r.Made
	if !q.Until.IsZero() && q.Until.Before(end) {
		end = q.Until
		req.Until = timestamppb.New(end)
	}
	if q.isFuture(r.Made) { // The list would have the ongoing incidents.
		r.Overview = overviewOf(nil, q.Since, q.Since)
		return nil
	}
	all, missing, err := api.listIncidents(ctx, req)
	if err != nil {
		return err
	}
	period := incident.Period{From: q.Since, Until: incident.TimeFrom(req.GetUntil())}
	for _, in := range all {
		if incident.IsCircuitIncident(in) {
			r.Circuits = append(r.Circuits, circuitOf(in, all, period, r.Made))
			continue
		}
		if q.Customer != "" {
			in = c.view().FilterIncident(in)
		}
		one := rowFor(in)
		if one.HarmMinutes != nil {
			harmed, unknown := incident.HarmWithin(in, period, r.Made)
			one.HarmMinutes = new(harmed.Minutes())
			one.UnknownMinutes = new(unknown.Minutes())
		}
		r.Incidents = append(r.Incidents, one)
	}
	slices.SortStableFunc(r.Circuits, func(a, b Circuit) int { return cmp.Compare(b.FullMinutes, a.FullMinutes) })
	slices.SortStableFunc(r.Incidents, func(a, b Incident) int { return a.Began.Compare(b.Began) })
	r.Overview = overviewOf(r.Incidents, q.Since, end)
	r.Overview.Missing = missing
	return nil
}

// rowFor returns the row of an incident.
func rowFor(in *pb.Incident) Incident {
	out := incidentOf(in)
	out.Circuit = in.GetUpstream()
	if in.GetLink() != "" {
		out.Targets = []string{in.GetLink()}
	}
	return out
}

// listIncidents returns the incidents that req selects from all pages, and the gaps in the history.
func (api API) listIncidents(ctx context.Context, req *pb.ListIncidentsRequest) (all []*pb.Incident, missing []string, err error) {
	req.Limit = incidentsPerPage
	for {
		page, err := api.Incidents.ListIncidents(ctx, req)
		if err != nil {
			return nil, nil, err
		}
		all = append(all, page.GetIncidents()...)
		if len(page.GetMissing()) >= len(missing) {
			// The longest list is kept, because a gap that closes during pagination still affects
			// the earlier pages.
			missing = page.GetMissing()
		}
		req.PageToken = page.GetNextPageToken()
		if req.GetPageToken() == "" {
			return all, missing, nil
		}
	}
}

// ListedIncidents returns the newest incidents, up to maxListedIncidents, for the table of
// incidents.
func (r *Report) ListedIncidents() []Incident {
	return r.Incidents[max(len(r.Incidents)-maxListedIncidents, 0):]
}

// writeIncidentsCSV writes a row for each full circuit, and then for each other incident.
func (r *Report) writeIncidentsCSV(w io.Writer) error {
	rows := [][]string{{
		"incident", "customer_id", "customer", "vectors", "targets", "began_utc", "ended_utc", "peak_bits_per_second", "peak_packets_per_second",
		"outcome", "seconds_to_mitigate", "mitigations", "result", "harm_seconds", "unknown_seconds", "seconds_to_back",
		"circuit", "circuit_full_seconds",
	}}
	for _, c := range r.Circuits {
		// The harm is in the rows of the customers, so that the sum of a column counts it once.
		rows = append(rows, []string{
			c.ID, "", c.Name(), strings.Join(c.Vectors, ", "), strings.Join(c.Targets, " "), timeCell(&c.Began), timeCell(c.Ended),
			numberCell(c.Peak), "", circuitOutcome, "", "",
			circuitOutcome, "", "", "",
			c.Upstream, secondsCell(&c.FullMinutes),
		})
	}
	for _, in := range r.Incidents {
		rows = append(rows, []string{
			in.ID, in.CustomerID, in.Customer, strings.Join(in.Vectors, ", "), strings.Join(in.Targets, " "), timeCell(&in.Began), timeCell(in.Ended),
			numberCell(in.Peak), numberCell(in.PeakPackets), in.Outcome, numberCell(in.SecondsToMitigate), strings.Join(in.Mitigations, " "),
			in.Result, secondsCell(in.HarmMinutes), secondsCell(in.UnknownMinutes), numberCell(in.SecondsToBack),
			in.Circuit, "",
		})
	}
	return writeRows(w, rows, r.MissingData())
}

func secondsCell(minutes *float64) string {
	if minutes == nil {
		return ""
	}
	return numberCell(new(*minutes * time.Minute.Seconds()))
}
