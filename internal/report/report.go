// Package report builds reports on attacks: what was detected, which mitigations ran and why, who
// decided on them, and what effect they had.
//
// Collect fetches the data that a Query selects from the API and returns a Report, and Report.Write
// renders it as HTML, Markdown, JSON or CSV. There are two versions: the operator's is complete,
// and a customer's names no other customer or person. CollectEvidence lists the traffic sources of
// an incident.
//
// The web UI (api/webui) and the CLI (cmd/tidegate) create reports, and package mail uses
// ForCustomer for the contents of emails.
package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/report/plot"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Report holds the contents of a report, independent of the output format. Times are in UTC.
type Report struct {
	Made    time.Time `json:"made"`
	Cluster string    `json:"cluster"`
	// Customer is the customer's name in a customer's version, and otherwise empty.
	Customer string     `json:"customer,omitempty"`
	Since    *time.Time `json:"since,omitempty"`
	Until    *time.Time `json:"until,omitempty"`

	// Subject is set only in a report on one incident.
	Subject *Subject `json:"incident,omitempty"`
	// Circuits lists the full transit circuits, the longest first. A customer's version has none.
	Circuits []Circuit `json:"circuits,omitempty"`

	// OverviewOnly is true if the fields after Incidents are left empty. Overview is set only in a
	// report on a period.
	OverviewOnly bool       `json:"overview_only,omitempty"`
	Overview     *Overview  `json:"overview,omitempty"`
	Incidents    []Incident `json:"incidents,omitempty"`

	Mitigations []Mitigation `json:"mitigations"`
	// Older is the number of mitigations at the start of Mitigations that are described only
	// briefly. They have no effect or traffic data, and get one line each in HTML and Markdown.
	Older       int          `json:"older,omitempty"`
	LinkAttacks []LinkAttack `json:"link_attacks,omitempty"` // only in a report on a period

	Unmitigated []Unmitigated `json:"unmitigated,omitempty"` // only in a report on a period
}

// LinkAttack is an attack on the addresses of a link, which no rule mitigates.
type LinkAttack struct {
	Customer string    `json:"customer"` // the customer's name
	Link     string    `json:"link"`
	Vector   string    `json:"vector,omitempty"`
	Began    time.Time `json:"began"`
	Peak     *float64  `json:"peak_bits_per_second"` // nil if unknown
}

// HasDetails reports whether the report has a section on mitigations. That of an incident is omitted
// if the cluster stores none of them.
func (r *Report) HasDetails() bool {
	return !r.OverviewOnly && (r.Subject == nil || len(r.Mitigations) > 0)
}

// InFull returns the mitigations that are described in detail, each in its own section.
func (r *Report) InFull() []Mitigation { return r.Mitigations[r.Older:] }

// InBrief returns the older mitigations, which are described in one line each.
func (r *Report) InBrief() []Mitigation { return r.Mitigations[:r.Older] }

// Mitigation describes one mitigation in a report. It may have handled several attacks.
type Mitigation struct {
	ID         string     `json:"id"`
	Customer   string     `json:"customer"` // the customer's name
	Vector     string     `json:"vector,omitempty"`
	Targets    []string   `json:"targets"`
	Done       string     `json:"done"` // the action, as display text
	Began      time.Time  `json:"began"`
	Ended      *time.Time `json:"ended,omitempty"` // nil until the mitigation ends
	End        string     `json:"end,omitempty"`
	Rules      []string   `json:"rules,omitempty"`
	Exempt     []string   `json:"exempt,omitempty"` // prefixes excluded from the rules
	Collateral string     `json:"collateral,omitempty"`
	ApprovedBy string     `json:"approved_by,omitempty"`
	Notes      []string   `json:"notes,omitempty"`
	Effect     []Effect   `json:"effect,omitempty"`
	Timeline   []Event    `json:"timeline"`
	Traffic    *Traffic   `json:"traffic,omitempty"`
	Audit      []Record   `json:"audit,omitempty"`
	// Matches lists up to maxMatches of the rules' matches, without their destinations. It is empty
	// if the rules match all packets.
	Matches []string `json:"matches,omitempty"`
	// Manual is true if a customer requested the mitigation, or if an operator did without naming
	// an attack.
	Manual bool `json:"manual,omitempty"`
	// Expires is the expiry time of an active manual mitigation, which no detector renews.
	Expires *time.Time `json:"expires,omitempty"`
	CutOff  bool       `json:"cut_off,omitempty"` // true if the targets receive nothing
	Outcome Outcome    `json:"outcome"`
	// FalseAlarm is true if an operator declared the traffic legitimate.
	FalseAlarm bool    `json:"false_alarm,omitempty"`
	Attack     *Attack `json:"attack,omitempty"`

	started bool
}

// Label returns a name that distinguishes the mitigation's tables from other tables for screen
// readers.
func (m Mitigation) Label() string { return m.ID }

// Status returns the state of a mitigation that has not ended, as display text.
func (m Mitigation) Status() string {
	if !m.started {
		return "awaits approval"
	}
	return "still active"
}

// Effect holds a router's counters for the rules of a mitigation. They are known only while the
// rules are installed.
type Effect struct {
	Router           string `json:"router,omitempty"` // empty for the sum of all routers
	Packets          uint64 `json:"packets"`
	Bytes            uint64 `json:"bytes"`
	DiscardedPackets uint64 `json:"discarded_packets"`
	DiscardedBytes   uint64 `json:"discarded_bytes"`
}

// Traffic is a time series, in steps of equal length, of the traffic that arrived and the traffic
// that passed the rules. A nil value is unknown.
type Traffic struct {
	Start   time.Time  `json:"start"`
	Seconds float64    `json:"step_seconds"`
	Arrives []*float64 `json:"arrives_bits_per_second"`
	Through []*float64 `json:"through_bits_per_second"`

	curve plot.Curve
}

// trafficOf returns the traffic series of a mitigation, or nil if no traffic is known.
func trafficOf(s Source) *Traffic {
	t := &Traffic{curve: plot.FromTraffic(s.Traffic)}
	if t.curve.Top() == 0 {
		return nil
	}
	t.Start = t.curve.Start
	t.Seconds = t.curve.Step.Seconds()
	t.curve.Alt = "Traffic over time, at most " + format.Rate(t.curve.Top())
	for _, p := range s.Traffic.GetPoints() {
		t.Arrives = append(t.Arrives, p.Arrives)
		t.Through = append(t.Through, p.Through)
	}
	return t
}

// Event is one entry in the timeline of a mitigation.
type Event struct {
	At   time.Time `json:"at"`
	What string    `json:"what"`
	By   string    `json:"by,omitempty"`
	Why  string    `json:"why,omitempty"`
}

// Record is a reference to an entry in the hash-chained audit log.
type Record struct {
	Seq  uint64    `json:"seq"`
	At   time.Time `json:"at"`
	By   string    `json:"by"`
	Hash string    `json:"hash"`
}

// Source holds the API data from which a report's entry for one mitigation is built.
type Source struct {
	Mitigation *pb.Mitigation
	Evidence   []*pb.RuleOnRouters
	Audit      []*pb.AuditRecord
	Customer   string // the customer's name
	Traffic    *pb.GetTrafficResponse
	Attack     *pb.AttackSummary // nil if no attack is recorded
}

// New builds the operator's version of a report.
func New(cluster string, made time.Time, sources []Source) *Report {
	r := &Report{Made: made.UTC(), Cluster: cluster, Mitigations: []Mitigation{}}
	for _, s := range sources {
		m := s.Mitigation
		out := baseMitigation(s)
		out.Rules = m.GetRules()
		out.ApprovedBy = m.GetApprovedBy()
		out.Notes = m.GetNotes()
		out.End = m.GetEnd()
		if out.FalseAlarm {
			out.End += " as a false alarm"
		}
		if m.GetEndNote() != "" {
			out.End += ": " + m.GetEndNote()
		}
		for _, e := range m.GetExempt() {
			out.Exempt = append(out.Exempt, fmt.Sprintf("%s (%s %s)", e.GetPrefix(), strings.ReplaceAll(e.GetKind(), "-", " "), e.GetName()))
		}
		for _, e := range m.GetHistory() {
			out.Timeline = append(out.Timeline, Event{At: e.GetAt().AsTime(), What: e.GetWhat(), By: e.GetBy(), Why: e.GetText()})
		}
		// Email events may be later than the end of the mitigation.
		slices.SortStableFunc(out.Timeline, func(a, b Event) int { return a.At.Compare(b.At) })
		for _, a := range s.Audit {
			out.Audit = append(out.Audit, Record{Seq: a.GetSeq(), At: a.GetAt().AsTime(), By: a.GetBy(), Hash: a.GetHash()})
		}
		r.Mitigations = append(r.Mitigations, out)
	}
	return r
}

// ForCustomer builds a customer's version of a report from the sources that belong to c. Package
// scope decides what it may contain.
func ForCustomer(cluster string, c Customer, made time.Time, sources []Source) *Report {
	r := &Report{Made: made.UTC(), Cluster: cluster, Customer: cmp.Or(c.Name, c.ID), Mitigations: []Mitigation{}}
	for _, s := range sources {
		m := c.view().FilterMitigation(s.Mitigation)
		if m == nil {
			continue
		}
		s.Mitigation = m
		s.Attack = c.view().FilterSummary(s.Attack)
		out := baseMitigation(s)
		out.End = customerEndText(m.GetEnd())
		if out.FalseAlarm {
			out.End = "it was a false alarm: the traffic was legitimate"
		}
		for _, e := range m.GetExempt() {
			if e.GetKind() == "link" && e.GetName() == c.ID {
				out.Exempt = append(out.Exempt, e.GetPrefix()+" (your link)")
			}
		}
		if len(out.Effect) > 0 {
			out.Effect = []Effect{sumEffects(out.Effect)}
		}
		if wasStarted(m) {
			out.Timeline = customerTimeline(m.GetHistory(), out.Manual)
		}
		if len(out.Timeline) > 0 {
			out.Began = out.Timeline[0].At
		}
		r.Mitigations = append(r.Mitigations, out)
	}
	return r
}

// customerTimeline returns the events of a mitigation that concern the customer, worded for the
// customer. If the mitigation needed approval, the approval is shown as its start.
func customerTimeline(history []*pb.Event, manual bool) []Event {
	out := []Event{}
	for _, e := range history {
		what := e.GetWhat()
		if what == "approved" && len(out) == 0 {
			what = "started"
		}
		text := customerEventText(what)
		if manual && what == "started" {
			text = "The rules were activated on request"
		}
		if text != "" {
			out = append(out, Event{At: e.GetAt().AsTime(), What: text})
		}
	}
	return out
}

// wasStarted reports whether a mitigation has taken effect. It returns false if its start awaits
// approval, or was not approved.
func wasStarted(m *pb.Mitigation) bool {
	return m.GetPhase() != pb.PhasePending && m.GetEnd() != "not-approved" && m.GetEnd() != "rejected"
}

// baseMitigation returns the fields of a report entry that the operator's and the customer's
// version share.
func baseMitigation(s Source) Mitigation {
	m := s.Mitigation
	out := Mitigation{
		Customer: cmp.Or(s.Customer, m.GetCustomer()), Vector: strings.ReplaceAll(m.GetVector(), "_", " "), Targets: m.GetTargets(), Done: display.CurrentAction(m),
		Began: m.GetCreated().AsTime(), Effect: effectsByRouter(s.Evidence), Traffic: trafficOf(s), Timeline: []Event{}, started: wasStarted(m),
		ID: m.GetId(), Attack: attackOf(s.Attack), Manual: m.GetOnRequest(), Matches: m.GetMatches(), FalseAlarm: m.GetFalseAlarm(),
	}
	out.Outcome = outcomeOf(s, out.Traffic)
	if len(out.Matches) > maxMatches {
		out.Matches = append(slices.Clone(out.Matches[:maxMatches-1]), "…")
	}
	out.CutOff = out.started && len(m.GetOffline()) > 0
	if !out.started {
		out.Done = "nothing"
	} else if m.GetPhase() != pb.PhaseOver && m.GetPolicy() == "" && m.GetExpires() != nil {
		out.Expires = new(m.GetExpires().AsTime())
	}
	if m.GetPhase() == pb.PhaseOver {
		at := m.GetEndedAt().AsTime()
		out.Ended = &at
	}
	if c := m.GetCollateral(); c != nil {
		out.Collateral = fmt.Sprintf("%.0f addresses that were not reported (%.0f %%)", c.GetAddresses(), c.GetPercent())
	}
	return out
}

// maxMatches is the maximum number of matches that are listed for a mitigation.
const maxMatches = 10

// effectsByRouter returns, for each router with known counters, the sum of the counters of all
// rules.
func effectsByRouter(rules []*pb.RuleOnRouters) []Effect {
	var out []Effect
	for _, rule := range rules {
		for _, e := range rule.GetRouters() {
			if e.GetReported() == nil || e.GetState() == pb.EvidenceState_EVIDENCE_STATE_UNKNOWN {
				continue
			}
			i := slices.IndexFunc(out, func(o Effect) bool { return o.Router == e.GetRouter() })
			if i < 0 {
				i = len(out)
				out = append(out, Effect{Router: e.GetRouter()})
			}
			out[i].add(Effect{Packets: e.GetPackets(), Bytes: e.GetBytes(), DiscardedPackets: e.GetDiscardedPackets(), DiscardedBytes: e.GetDiscardedBytes()})
		}
	}
	return out
}

func (e *Effect) add(o Effect) {
	e.Packets += o.Packets
	e.Bytes += o.Bytes
	e.DiscardedPackets += o.DiscardedPackets
	e.DiscardedBytes += o.DiscardedBytes
}

func sumEffects(all []Effect) (out Effect) {
	for _, e := range all {
		out.add(e)
	}
	return out
}

func customerEndText(end string) string {
	switch end {
	case "":
		return ""
	case "attack-over":
		return "the attack was over"
	case "expired":
		return "it expired"
	case "superseded":
		return "another mitigation replaced it"
	case "not-approved", "rejected":
		return "it was never started"
	default:
		return "it was withdrawn"
	}
}

// customerEventText returns the text of an event for a customer's timeline, or "" if the event is
// not shown to customers.
func customerEventText(kind string) string {
	switch kind {
	case "started":
		return "We started to mitigate the attack"
	case "merged":
		return "One more attack was reported"
	case "cause-over":
		return "One of the attacks ended"
	case "escalated":
		return "The attack continued, and we escalated"
	case "relaxed", "narrowed":
		return "We relaxed the mitigation"
	case "quiet":
		return "The attack ended; the rules remained as a precaution"
	case "revived":
		return "The attack came back"
	case "extended":
		return "We extended the mitigation"
	case "ended":
		return "The mitigation ended"
	default:
		return ""
	}
}
