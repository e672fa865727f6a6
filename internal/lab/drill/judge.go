package drill

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/reason"
)

// Result is the evaluation of a Record, as returned by EvaluateRun.
type Result struct {
	Times   []Times       `json:"times,omitempty"`
	Classes []ClassTotals `json:"classes,omitempty"`
	// Full is the time at which the link to the provider became saturated. Recovered is the time
	// from which the legitimate traffic to unattacked addresses again lost less than 1 %. Each
	// field is nil if its event did not happen.
	Full      *Offset `json:"full,omitempty"`
	Recovered *Offset `json:"recovered,omitempty"`
	// False holds the false triggers: automatic decisions for addresses that were not attacked, or
	// whose attack must not be mitigated.
	False    []Event   `json:"false_triggers,omitempty"`
	Outcomes []Outcome `json:"outcomes"`
	Impacts  []Impact  `json:"impacts,omitempty"`
	// Passed is true if the run completed and met every objective.
	Passed bool `json:"passed"`
	// Score ranges from 0 to 100. See ScoreFormula.
	Score int `json:"score"`
}

// Times holds the times at which one attack reached each stage of its mitigation. A time is nil if
// the stage was not reached.
type Times struct {
	Attack string `json:"attack"`
	// First is the time of the attack's first packet at the edge.
	First     *Offset `json:"first"`
	Detected  *Offset `json:"detected"`
	Decided   *Offset `json:"decided"`
	Heard     *Offset `json:"heard"`
	Installed *Offset `json:"installed"`
	// Effective is the time from which less than 1 % of the attack got through, both in the next
	// half second and in the rest of the run. If the attack gets through again later, only its
	// final stop counts.
	Effective *Offset `json:"effective"`
	// Mitigation is the ID of the first mitigation for the attack.
	Mitigation string `json:"mitigation,omitempty"`
	// Unseen is true if none of the attack's packets reached the customer even before the first
	// decision. The effect cannot be measured then, because the absence of later packets is not due
	// to the mitigation.
	Unseen bool `json:"unseen,omitempty"`
}

// ClassTotals holds the packet counts of one traffic class over the whole run.
type ClassTotals struct {
	Class   string      `json:"class"`
	Side    TrafficKind `json:"side"`
	What    string      `json:"what,omitempty"`
	Sent    uint64      `json:"sent"`
	Arrived uint64      `json:"arrived"`
	// Congestion counts the packets that were lost while the link to the provider was saturated.
	// They are not blamed on the mitigation.
	Congestion uint64 `json:"congestion,omitempty"`
}

// Missing returns the number of packets that did not arrive, excluding those lost to congestion.
func (c ClassTotals) Missing() uint64 { return c.Sent - min(c.Arrived+c.Congestion, c.Sent) }

// Lost returns the number of missing packets (see Missing) as a percentage of the packets sent.
func (c ClassTotals) Lost() float64 {
	if c.Missing() == 0 {
		return 0
	}
	return 100 * float64(c.Missing()) / float64(c.Sent)
}

// plus returns the sum of the packet counts of c and o.
func (c ClassTotals) plus(o ClassTotals) ClassTotals {
	return ClassTotals{Sent: c.Sent + o.Sent, Arrived: c.Arrived + o.Arrived, Congestion: c.Congestion + o.Congestion}
}

// EvaluateRun computes the timings, packet counts, outcomes and score of a run. The result depends only
// on r.
func EvaluateRun(r *Record) *Result {
	out := &Result{False: falseTriggers(r), Impacts: checkImpactEstimates(r), Full: r.transitFullAt()}
	if out.Full != nil {
		out.Recovered = r.recoveredAt(*out.Full)
	}
	for _, s := range r.Traffic {
		out.Classes = append(out.Classes, ClassTotals{
			Class: s.Class, Side: s.Side, What: s.What, Sent: sum(s.Sent), Arrived: sum(s.Arrived), Congestion: out.congestionLoss(&s),
		})
	}
	for _, a := range r.Attacks {
		out.Times = append(out.Times, attackTimes(r, a))
	}
	j := &evaluator{Record: r, result: out}
	for _, o := range r.Objectives {
		out.Outcomes = append(out.Outcomes, j.evaluateObjective(o))
	}
	out.Passed = r.Broken == "" && !slices.ContainsFunc(out.Outcomes, func(o Outcome) bool { return !o.Met })
	if r.Broken == "" {
		out.Score = totalScore(out.Outcomes)
	}
	return out
}

func sum(counts []uint32) (n uint64) {
	for _, c := range counts {
		n += uint64(c)
	}
	return n
}

// attackTimes returns the times of an attack's stages, from its first packet until it was stopped.
func attackTimes(r *Record, a AttackRecord) Times {
	t := Times{Attack: a.Name}
	i := slices.IndexFunc(r.Traffic, func(s Series) bool { return s.Class == a.Name })
	if i < 0 {
		return t
	}
	s := &r.Traffic[i]
	first := slices.IndexFunc(s.Sent, func(n uint32) bool { return n > 0 })
	if first < 0 {
		return t
	}
	began := Offset(first) * Bucket
	t.First = &began
	t.Unseen, t.Effective = findAttackStop(r, a, s, first)
	find := func(kind Kind, from Offset, mitigation string) (*Offset, string) {
		for _, e := range r.Events {
			// A timestamp from another process may be slightly earlier than its cause, so one
			// bucket of slack is allowed.
			if e.Kind != kind || e.At < from-Bucket {
				continue
			}
			sameMitigation := mitigation != "" && e.Mitigation == mitigation
			sameTargets := mitigation == "" && prefixesOverlap(e.Targets, a.Targets)
			if sameMitigation || sameTargets {
				at := max(e.At, from)
				return &at, e.Mitigation
			}
		}
		return nil, ""
	}
	t.Detected, _ = find(Signalled, began, "")
	if t.Detected == nil {
		return t
	}
	// If a report times out, only its repetition is recorded. The decision then shows by when the
	// first attempt had arrived.
	repeated := slices.ContainsFunc(r.Events, func(e Event) bool {
		return e.Kind == Signalled && e.At == *t.Detected && e.Code == string(reason.Repetition) && prefixesOverlap(e.Targets, a.Targets)
	})
	if decided, _ := find(Decided, began, ""); repeated && decided != nil && *decided < *t.Detected {
		t.Detected = decided
	}
	t.Decided, t.Mitigation = find(Decided, *t.Detected, "")
	if t.Decided == nil || t.Mitigation == "" {
		return t
	}
	t.Heard, _ = find(RulesReceived, *t.Decided, t.Mitigation)
	if t.Heard == nil {
		return t
	}
	t.Installed, _ = find(Installed, *t.Heard, t.Mitigation)
	return t
}

// findAttackStop returns the time at which an attack was stopped, or nil. The search starts at the
// first decision about its targets, because earlier losses cannot be due to a mitigation. The
// result unseen is true if no attack packet reached the customer before that decision, so that the
// effect cannot be measured.
func findAttackStop(r *Record, a AttackRecord, s *Series, first int) (unseen bool, at *Offset) {
	i := slices.IndexFunc(r.Events, func(e Event) bool { return e.Kind == Decided && prefixesOverlap(e.Targets, a.Targets) })
	if i < 0 {
		return false, nil
	}
	from := min(max(int(r.Events[i].At/Bucket), first), len(s.Sent))
	if sum(s.Sent[first:from]) >= minConclusivePackets && sum(s.Arrived[first:from]) == 0 {
		return true, nil
	}
	return false, findEffectTime(s, from)
}

// minConclusivePackets is the number of attack packets that must have been sent before it is
// significant that none arrived.
const minConclusivePackets = 20

// An attack counts as stopped if less than 1 % of it arrives during effectWindowBuckets buckets.
// Packets must have been sent in at least minActiveBuckets of them, so that the end of an attack is
// not mistaken for a successful mitigation.
const (
	effectWindowBuckets = 50
	minActiveBuckets    = 10
)

// findEffectTime returns the time at which the attack in s was stopped, or nil if it was not. That
// is the first bucket with sent packets, at index from or later, from which less than 1 % of the
// packets arrived. The 1 % limit must hold both for the next effectWindowBuckets buckets and for
// the whole rest of the run.
func findEffectTime(s *Series, from int) *Offset {
	var restSent, restArrived uint64 // totals from bucket i to the end
	for i := from; i < len(s.Sent); i++ {
		restSent, restArrived = restSent+uint64(s.Sent[i]), restArrived+uint64(s.Arrived[i])
	}
	for i := from; i < len(s.Sent); i++ {
		leaks := restArrived*100 >= restSent
		restSent, restArrived = restSent-uint64(s.Sent[i]), restArrived-uint64(s.Arrived[i])
		if s.Sent[i] == 0 || leaks {
			continue
		}
		var sent, arrived uint64
		busy := 0
		for k := i; k < min(i+effectWindowBuckets, len(s.Sent)); k++ {
			sent += uint64(s.Sent[k])
			if s.Sent[k] > 0 {
				busy++
			}
			arrived += uint64(s.Arrived[k])
		}
		if busy >= minActiveBuckets && arrived*100 < sent {
			at := Offset(i) * Bucket
			return &at
		}
	}
	return nil
}

// detectorLag is how long after its last packet an attack can still justify a decision, because
// detectors average over time.
const detectorLag = Offset(5e9)

// falseTriggers returns the automatic decisions and approval requests that no attack justifies, one
// per mitigation.
func falseTriggers(r *Record) []Event {
	var out []Event
	for _, e := range r.Events {
		isDecision := e.Kind == Decided || e.Kind == ApprovalRequested
		if !isDecision || e.Who == "" || len(e.Targets) == 0 {
			continue
		}
		explained := slices.ContainsFunc(r.Attacks, func(a AttackRecord) bool {
			duringAttack := a.From-Bucket <= e.At && e.At <= a.Until+detectorLag
			return !a.Unanswered && duringAttack && prefixesOverlap(e.Targets, a.Targets)
		})
		seen := slices.ContainsFunc(out, func(o Event) bool { return o.Mitigation == e.Mitigation })
		automatic := !e.Played && !isHumanIdentity(e.Who)
		if automatic && !explained && !seen {
			out = append(out, e)
		}
	}
	return out
}

// isHumanIdentity reports whether an identity from the cluster's log, such as operator/alice, has a
// role that is held by people.
func isHumanIdentity(who string) bool {
	role, _, _ := strings.Cut(who, "/")
	return slices.Contains([]string{"operator", "approver", "admin"}, role)
}

// prefixesOverlap reports whether a prefix in a overlaps a prefix in b. It ignores strings that are
// not valid prefixes.
func prefixesOverlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(x string) bool {
		p, err := parsePrefix(x)
		return err == nil && slices.ContainsFunc(b, func(y string) bool {
			q, err := parsePrefix(y)
			return err == nil && p.Overlaps(q)
		})
	})
}

// parsePrefix parses a prefix such as 203.0.113.0/24 or an address such as 203.0.113.10. It rejects
// prefixes with host bits.
func parsePrefix(text string) (netip.Prefix, error) {
	p, err := spelling.Prefix(text)
	if err == nil && p != p.Masked() {
		err = fmt.Errorf("%s has host bits; write %s for the address, or %s for the whole prefix", p, p.Addr(), p.Masked())
	}
	return p, err
}
