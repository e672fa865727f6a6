package report

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// incidentsPerPage keeps an answer far below the largest gRPC message.
	incidentsPerPage = 2000
	// listedIncidents bounds the table that people read. JSON and CSV have all.
	listedIncidents = 500
	// namedPerCell is how many vectors or targets a cell of a table names.
	namedPerCell = 3
)

// The outcomes of an incident.
const (
	mitigated    = "mitigated"
	notMitigated = "no rule"
	observed     = "observe mode"
	onLink       = "link address"
	falseAlarm   = "false alarm"
	manualRule   = "manual rule"
	excepted     = "exception"
)

// Incident is one row of the incident history.
type Incident struct {
	ID          string     `json:"id"`
	CustomerID  string     `json:"customer_id,omitempty"`
	Customer    string     `json:"customer"` // name
	Vectors     []string   `json:"vectors"`
	Targets     []string   `json:"targets"`
	Began       time.Time  `json:"began"`
	Ended       *time.Time `json:"ended,omitempty"`      // unset: it goes on
	Peak        *float64   `json:"peak_bits_per_second"` // nil: unknown
	PeakPackets *float64   `json:"peak_packets_per_second"`
	Outcome     string     `json:"outcome"`
	Mitigations []string   `json:"mitigations,omitempty"`
	// SecondsToMitigate is from the first report to the first rule; nil if there was no rule, or an older version recorded it.
	SecondsToMitigate *float64 `json:"seconds_to_mitigate"`

	hadRules    bool
	falseAlarms int // beside its real attacks
}

func incidentOf(in *pb.Incident) Incident {
	out := Incident{
		ID:          in.GetId(),
		CustomerID:  in.GetCustomer(),
		Customer:    cmp.Or(in.GetCustomerName(), in.GetCustomer(), "no customer"),
		Vectors:     []string{},
		Targets:     append([]string{}, in.GetTargets()...),
		Began:       in.GetBegan().AsTime(),
		Peak:        ifStated(in.GetPeakBitsPerSecond()),
		PeakPackets: ifStated(in.GetPeakPacketsPerSecond()),
		Outcome:     outcomeOfIncident(in),
		falseAlarms: len(in.GetFalseAlarms()),
		hadRules:    incident.HadRules(in),
		Mitigations: in.GetMitigations(),
	}
	for _, v := range in.GetVectors() {
		out.Vectors = append(out.Vectors, attack.Vector(v).Words())
	}
	if in.GetEnded() != nil {
		out.Ended = new(in.GetEnded().AsTime())
	}
	if in.GetMitigated() != nil {
		out.SecondsToMitigate = new(max(in.GetMitigated().AsTime().Sub(out.Began).Seconds(), 0))
	}
	return out
}

func ifStated(rate float64) *float64 {
	if rate <= 0 {
		return nil
	}
	return &rate
}

// orZero sorts an unknown rate last.
func orZero(rate *float64) float64 {
	if rate == nil {
		return 0
	}
	return *rate
}

func outcomeOfIncident(in *pb.Incident) string {
	switch {
	case in.GetKind() == pb.IncidentKind_INCIDENT_KIND_MANUAL:
		return manualRule
	case in.GetMark().GetNotAnAttack():
		return falseAlarm
	case incident.HadRules(in):
		return mitigated
	case in.GetWhyCode() == string(reason.Excepted) && len(in.GetVectors()) <= 1 && len(in.GetTargets()) <= 1: // the code is that of its last attack only
		return excepted
	case in.GetLink() != "":
		return onLink
	case in.GetObserveMode():
		return observed
	default:
		return notMitigated
	}
}

// addIncidents adds the incidents of the period and their overview to a report. A customer's version is for c.
func (api API) addIncidents(ctx context.Context, r *Report, q Question, c Customer) error {
	req := &pb.ListIncidentsRequest{Customer: q.Customer, Limit: incidentsPerPage}
	if !q.Since.IsZero() {
		req.Since = timestamppb.New(q.Since)
	}
	end := r.Made
	if !q.Until.IsZero() && q.Until.Before(end) {
		end = q.Until
		req.Until = timestamppb.New(end)
	}
	var missing []string
	for {
		page, err := api.Incidents.ListIncidents(ctx, req)
		if status.Code(err) == codes.Unimplemented && !q.OverviewOnly { // an older node still has the details
			return nil
		}
		if err != nil {
			return err
		}
		for _, in := range page.GetIncidents() {
			one := incidentOf(in)
			if in.GetLink() != "" {
				one.Targets = []string{in.GetLink()}
			} else if q.Customer != "" {
				one.Targets = slices.DeleteFunc(one.Targets, func(target string) bool { return !c.owns(target) })
			}
			r.Incidents = append(r.Incidents, one)
		}
		if len(page.GetMissing()) >= len(missing) { // a gap that closes meanwhile is still in the earlier pages
			missing = page.GetMissing()
		}
		req.PageToken = page.GetNextPageToken()
		if req.GetPageToken() == "" {
			break
		}
	}
	slices.SortStableFunc(r.Incidents, func(a, b Incident) int { return a.Began.Compare(b.Began) })
	r.Overview = overviewOf(r.Incidents, q.Since, end)
	r.Overview.Missing = missing
	return nil
}

// ListedIncidents are the newest incidents, which have a line each.
func (r *Report) ListedIncidents() []Incident {
	return r.Incidents[max(len(r.Incidents)-listedIncidents, 0):]
}

// writeIncidentsCSV writes a row for each incident.
func (r *Report) writeIncidentsCSV(w io.Writer) error {
	rows := [][]string{{
		"incident", "customer_id", "customer", "vectors", "targets", "began_utc", "ended_utc", "peak_bits_per_second", "peak_packets_per_second",
		"outcome", "seconds_to_mitigate", "mitigations",
	}}
	for _, in := range r.Incidents {
		rows = append(rows, []string{
			in.ID, in.CustomerID, in.Customer, strings.Join(in.Vectors, ", "), strings.Join(in.Targets, " "), timeCell(&in.Began), timeCell(in.Ended),
			numberCell(in.Peak), numberCell(in.PeakPackets), in.Outcome, numberCell(in.SecondsToMitigate), strings.Join(in.Mitigations, " "),
		})
	}
	return writeRows(w, rows, r.missing())
}
