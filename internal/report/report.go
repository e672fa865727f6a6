// Package report tells what happened in attacks: what was reported, what was done and why, who decided, and what it did. There are two
// versions: the operator's own, with everything, and a customer's, which names nobody but that customer.
package report

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/report/plot"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Report is what a file holds, in any format. Times are UTC.
type Report struct {
	Made     time.Time  `json:"made"`
	Cluster  string     `json:"cluster"`
	Customer string     `json:"customer,omitempty"` // name; only in a customer's version
	Since    *time.Time `json:"since,omitempty"`
	Until    *time.Time `json:"until,omitempty"`

	// Overview and Incidents are only in a report on a period. With OverviewOnly, the fields after them are left empty.
	OverviewOnly bool       `json:"overview_only,omitempty"`
	Overview     *Overview  `json:"overview,omitempty"`
	Incidents    []Incident `json:"incidents,omitempty"`

	Mitigations []Mitigation `json:"mitigations"`
	// Older is how many of the mitigations, the first ones, are not told in full: without effect and traffic, and in a line each where people read.
	Older       int          `json:"older,omitempty"`
	LinkAttacks []LinkAttack `json:"link_attacks,omitempty"` // only in a report on a period

	Unmitigated []Unmitigated `json:"unmitigated,omitempty"` // only in a report on a period
}

// LinkAttack is an attack on the addresses of a link, which no rule mitigates.
type LinkAttack struct {
	Customer string    `json:"customer"` // name
	Link     string    `json:"link"`
	Vector   string    `json:"vector,omitempty"`
	Began    time.Time `json:"began"`
	Peak     *float64  `json:"peak_bits_per_second"` // nil: unknown
}

// InFull are the mitigations that have a section each.
func (r *Report) InFull() []Mitigation { return r.Mitigations[r.Older:] }

// InBrief are those before them, which have a line each.
func (r *Report) InBrief() []Mitigation { return r.Mitigations[:r.Older] }

// Mitigation is what was done about one attack, or several at once.
type Mitigation struct {
	ID         string     `json:"id"`
	Customer   string     `json:"customer"` // name
	Vector     string     `json:"vector,omitempty"`
	Targets    []string   `json:"targets"`
	Done       string     `json:"done"` // the action, in words
	Began      time.Time  `json:"began"`
	Ended      *time.Time `json:"ended,omitempty"` // unset: it goes on
	End        string     `json:"end,omitempty"`
	Rules      []string   `json:"rules,omitempty"`
	Exempt     []string   `json:"exempt,omitempty"` // what the rules left alone
	Collateral string     `json:"collateral,omitempty"`
	ApprovedBy string     `json:"approved_by,omitempty"`
	Notes      []string   `json:"notes,omitempty"`
	Effect     []Effect   `json:"effect,omitempty"`
	Timeline   []Event    `json:"timeline"`
	Traffic    *Traffic   `json:"traffic,omitempty"`
	Audit      []Record   `json:"audit,omitempty"`
	Matches    []string   `json:"matches,omitempty"` // the first ones, without their destinations; none: all packets
	Manual     bool       `json:"manual,omitempty"`  // a customer requested it, or an operator without naming an attack
	Expires    *time.Time `json:"expires,omitempty"` // of an active one that no detector renews
	CutOff     bool       `json:"cut_off,omitempty"` // the targets receive nothing
	Outcome    Outcome    `json:"outcome"`
	FalseAlarm bool       `json:"false_alarm,omitempty"` // an operator declared its traffic legitimate
	Attack     *Attack    `json:"attack,omitempty"`

	begun bool
}

// Label tells the mitigation's tables from those of others, for screen readers.
func (m Mitigation) Label() string { return m.ID }

// Status is the state of a mitigation that has not ended.
func (m Mitigation) Status() string {
	if !m.begun {
		return "awaits approval"
	}
	return "still active"
}

// Effect is what a router has counted so far. It is known only while the rules are there.
type Effect struct {
	Router           string `json:"router,omitempty"` // empty: all together
	Packets          uint64 `json:"packets"`
	Bytes            uint64 `json:"bytes"`
	DiscardedPackets uint64 `json:"discarded_packets"`
	DiscardedBytes   uint64 `json:"discarded_bytes"`
}

// Traffic is what arrived and what got through over time, in steps of the same length. Null is what is not known.
type Traffic struct {
	Start   time.Time  `json:"start"`
	Seconds float64    `json:"step_seconds"`
	Arrives []*float64 `json:"arrives_bits_per_second"`
	Through []*float64 `json:"through_bits_per_second"`

	curve plot.Curve
}

// traffic is that of a mitigation; nil if nothing is known.
func traffic(s Source) *Traffic {
	t := &Traffic{curve: plot.Of(s.Traffic)}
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

// Event is one line of a timeline.
type Event struct {
	At   time.Time `json:"at"`
	What string    `json:"what"`
	By   string    `json:"by,omitempty"`
	Why  string    `json:"why,omitempty"`
}

// Record is where the hash-chained audit has it.
type Record struct {
	Seq  uint64    `json:"seq"`
	At   time.Time `json:"at"`
	By   string    `json:"by"`
	Hash string    `json:"hash"`
}

// Source is what is known of one mitigation.
type Source struct {
	Mitigation *pb.Mitigation
	Evidence   []*pb.RuleOnRouters
	Audit      []*pb.AuditRecord
	Customer   string // name
	Traffic    *pb.GetTrafficResponse
	Attack     *pb.AttackSummary // nil: none is recorded
}

// Customer is for whom a version is made.
type Customer struct {
	ID, Name string
	Official []netip.Prefix // of its addresses nothing else is told
}

// New makes the operator's report.
func New(cluster string, made time.Time, sources []Source) *Report {
	r := &Report{Made: made.UTC(), Cluster: cluster, Mitigations: []Mitigation{}}
	for _, s := range sources {
		m := s.Mitigation
		out := common(s)
		out.Attack = attackOf(s.Attack)
		out.ID = m.GetId()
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
		slices.SortStableFunc(out.Timeline, func(a, b Event) int { return a.At.Compare(b.At) }) // mail may follow the end
		for _, a := range s.Audit {
			out.Audit = append(out.Audit, Record{Seq: a.GetSeq(), At: a.GetAt().AsTime(), By: a.GetBy(), Hash: a.GetHash()})
		}
		r.Mitigations = append(r.Mitigations, out)
	}
	return r
}

// ForCustomer makes the version for a customer, of the sources that are its own. Sentences of detectors, policies and people are left out, since
// they may name others, and so are addresses that are not its own.
func ForCustomer(cluster string, c Customer, made time.Time, sources []Source) *Report {
	r := &Report{Made: made.UTC(), Cluster: cluster, Customer: cmp.Or(c.Name, c.ID), Mitigations: []Mitigation{}}
	for _, s := range sources {
		m := s.Mitigation
		if m.GetCustomer() != c.ID {
			continue
		}
		out := common(s)
		out.Attack = attackOn(c, s.Attack)
		out.ID = m.GetId()
		out.End = endWords(m.GetEnd())
		if out.FalseAlarm {
			out.End = "it was a false alarm: the traffic was legitimate"
		}
		out.Targets = slices.DeleteFunc(slices.Clone(out.Targets), func(t string) bool { return !c.owns(t) })
		for _, e := range m.GetExempt() {
			if e.GetKind() == "link" && e.GetName() == c.ID {
				out.Exempt = append(out.Exempt, e.GetPrefix()+" (your link)")
			}
		}
		if len(out.Effect) > 0 {
			out.Effect = []Effect{sum(out.Effect)}
		}
		if len(out.Targets) == 0 { // what was reported is wider than the customer
			out.Targets = m.GetPieces()
		}
		if begun(m) {
			out.Timeline = forCustomer(m.GetHistory(), out.Manual)
		}
		if len(out.Timeline) > 0 {
			out.Began = out.Timeline[0].At
		}
		r.Mitigations = append(r.Mitigations, out)
	}
	return r
}

// forCustomer is what happened, from when something was done.
func forCustomer(history []*pb.Event, manual bool) []Event {
	out := []Event{}
	for _, e := range history {
		what := e.GetWhat()
		if what == "approved" && len(out) == 0 {
			what = "started"
		}
		text := eventWords(what)
		if manual && what == "started" {
			text = "The rules were activated on request"
		}
		if text != "" {
			out = append(out, Event{At: e.GetAt().AsTime(), What: text})
		}
	}
	return out
}

// owns reports whether all of a target lies in the customer's official space.
func (c Customer) owns(target string) bool {
	t, err := netip.ParsePrefix(target)
	return err == nil && slices.ContainsFunc(c.Official, func(p netip.Prefix) bool { return p.Bits() <= t.Bits() && p.Contains(t.Addr()) })
}

// begun reports whether anything was done: a start that awaits approval, or did not get it, has done nothing.
func begun(m *pb.Mitigation) bool {
	return m.GetPhase() != "pending" && m.GetEnd() != "not-approved" && m.GetEnd() != "rejected"
}

// common is what both versions tell.
func common(s Source) Mitigation {
	m := s.Mitigation
	out := Mitigation{
		Customer: cmp.Or(s.Customer, m.GetCustomer()), Vector: strings.ReplaceAll(m.GetVector(), "_", " "), Targets: m.GetTargets(), Done: done(m),
		Began: m.GetCreated().AsTime(), Effect: effects(s.Evidence), Traffic: traffic(s), Timeline: []Event{}, begun: begun(m),
	}
	out.Outcome = outcome(s, out.Traffic)
	withoutAttack := m.GetPolicy() == "" && m.GetVector() == "" && len(m.GetCauses()) == 0
	out.Manual = strings.HasPrefix(m.GetBy(), "customer/") || withoutAttack
	out.Matches, _ = matches(m.GetRules())
	out.FalseAlarm = m.GetFalseAlarm()
	out.CutOff = out.begun && CutsOff(m)
	if !out.begun {
		out.Done = "nothing"
	} else if m.GetPhase() != "over" && m.GetPolicy() == "" && m.GetExpires() != nil {
		out.Expires = new(m.GetExpires().AsTime())
	}
	if m.GetPhase() == "over" {
		at := m.GetEndedAt().AsTime()
		out.Ended = &at
	}
	if c := m.GetCollateral(); c != nil {
		out.Collateral = fmt.Sprintf("%.0f addresses that were not reported (%.0f %%)", c.GetAddresses(), c.GetPercent())
	}
	return out
}

// CutsOff reports whether the action of a mitigation discards all traffic to its targets.
func CutsOff(m *pb.Mitigation) bool {
	if m.GetAction().GetDiscard() {
		_, all := matches(m.GetRules())
		return all
	}
	return m.GetAction().GetRtbh() || blackholesUpstream(m.GetAction())
}

// blackholesUpstream reports whether an action asks a provider to discard all packets to the
// targets, and not only a class of packets such as "transit-a/ntp".
func blackholesUpstream(a *pb.Action) bool {
	if a.GetUpstream() == "" {
		return false
	}
	isProvider := func(name string) bool { return !strings.Contains(name, "/") }
	return slices.ContainsFunc(strings.Split(a.GetUpstream(), ","), isProvider)
}

// maxMatches bounds the matches that are listed.
const maxMatches = 10

// matches returns the distinct matches of rules without their destinations, or none if one of them matches all packets.
func matches(rules []string) (out []string, all bool) {
	for _, r := range rules {
		match, _, _ := strings.Cut(r, " => ")
		words := strings.SplitN(match, " ", 3) // dst PREFIX REST
		if len(words) < 3 {
			return nil, true
		}
		if !slices.Contains(out, words[2]) {
			out = append(out, words[2])
		}
	}
	if len(out) > maxMatches {
		out = append(out[:maxMatches-1], "…")
	}
	return out, false
}

// done names the actions of rules, each once, or the providers that discard in place of them. A rate is that of the mitigation: its rules have
// only their shares.
func done(m *pb.Mitigation) string {
	if rate := m.GetAction().GetRate(); rate != "" {
		return "rate " + rate
	}
	if by := m.GetAction().GetUpstream(); by != "" {
		names, text := strings.Split(by, ","), "discard by "
		if blackholesUpstream(m.GetAction()) {
			text = "nothing reaches the targets: blackhole by "
		}
		return text + strings.Join(names, " and ")
	}
	if m.GetAction().GetScrubber() != "" && len(m.GetRules()) > 0 {
		return "divert to a scrubber"
	}
	var out []string
	for _, r := range m.GetRules() {
		if _, action, ok := strings.Cut(r, "=> "); ok && !slices.Contains(out, action) {
			out = append(out, action)
		}
	}
	return cmp.Or(strings.Join(out, ", "), "nothing")
}

// effects adds up what each router counted.
func effects(rules []*pb.RuleOnRouters) []Effect {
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

func sum(all []Effect) (out Effect) {
	for _, e := range all {
		out.add(e)
	}
	return out
}

func endWords(end string) string {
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
		return "it was not begun"
	default:
		return "it was withdrawn"
	}
}

// eventWords says to a customer what happened; empty: it is no concern of theirs.
func eventWords(what string) string {
	switch what {
	case "started":
		return "We started to mitigate the attack"
	case "merged":
		return "One more attack was reported"
	case "cause-over":
		return "One of the attacks was over"
	case "escalated":
		return "The attack continued, and we escalated"
	case "relaxed", "narrowed":
		return "We relaxed the mitigation"
	case "quiet":
		return "The attack was over; the rules stayed for a while"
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
