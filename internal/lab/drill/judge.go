package drill

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
)

// Result is a Record, judged.
type Result struct {
	Times   []Times   `json:"times,omitempty"`
	Classes []Counted `json:"classes,omitempty"`
	// Full is when the link to the provider was full, Recovered from when on less than 1 % was lost again of all but what goes to
	// attacked addresses. Nil: it never came to that.
	Full      *Offset `json:"full,omitempty"`
	Recovered *Offset `json:"recovered,omitempty"`
	// False are the decisions about addresses that no attack was on, or none that may be answered.
	False    []Event   `json:"false_triggers,omitempty"`
	Outcomes []Outcome `json:"outcomes"`
	Impacts  []Impact  `json:"impacts,omitempty"`
	// Passed: every objective was met, and the run came to its end.
	Passed bool `json:"passed"`
	// Score is from 0 to 100; see ScoreFormula.
	Score int `json:"score"`
}

// Times are the moments of one attack; nil: it never came to that.
type Times struct {
	Attack string `json:"attack"`
	// First is its first packet at the edge.
	First     *Offset `json:"first"`
	Detected  *Offset `json:"detected"`
	Decided   *Offset `json:"decided"`
	Heard     *Offset `json:"heard"`
	Installed *Offset `json:"installed"`
	// Effective is from when on less than 1 % of it came through: of the next half second of its packets, and of all that
	// were still to come. An attack that comes back has not been stopped before it was stopped again.
	Effective *Offset `json:"effective"`
	// Mitigation is what answered it first.
	Mitigation string `json:"mitigation,omitempty"`
	// Unseen: not one of its packets came to the customer before anybody did anything about it. Then nothing was measured:
	// that none came afterwards is not due to the defence.
	Unseen bool `json:"unseen,omitempty"`
}

// Counted is what became of the packets of a class over the whole run.
type Counted struct {
	Class   string      `json:"class"`
	Side    TrafficKind `json:"side"`
	What    string      `json:"what,omitempty"`
	Sent    uint64      `json:"sent"`
	Arrived uint64      `json:"arrived"`
	// Congestion are those that were lost while the link to the provider was full, and are no loss by the defence.
	Congestion uint64 `json:"congestion,omitempty"`
}

// Missing are those that did not arrive, without Congestion.
func (c Counted) Missing() uint64 { return c.Sent - min(c.Arrived+c.Congestion, c.Sent) }

// Lost is the share that is Missing, in percent.
func (c Counted) Lost() float64 {
	if c.Missing() == 0 {
		return 0
	}
	return 100 * float64(c.Missing()) / float64(c.Sent)
}

// plus adds up.
func (c Counted) plus(o Counted) Counted {
	return Counted{Sent: c.Sent + o.Sent, Arrived: c.Arrived + o.Arrived, Congestion: c.Congestion + o.Congestion}
}

// Judge times, counts and scores what was recorded. It depends on the Record alone.
func Judge(r *Record) *Result {
	out := &Result{False: falseTriggers(r), Impacts: impacts(r), Full: r.filled()}
	if out.Full != nil {
		out.Recovered = r.recovered(*out.Full)
	}
	for _, s := range r.Traffic {
		out.Classes = append(out.Classes, Counted{
			Class: s.Class, Side: s.Side, What: s.What, Sent: sum(s.Sent), Arrived: sum(s.Arrived), Congestion: out.congestion(&s),
		})
	}
	for _, a := range r.Attacks {
		out.Times = append(out.Times, timesOf(r, a))
	}
	j := &judgement{Record: r, result: out}
	for _, o := range r.Objectives {
		out.Outcomes = append(out.Outcomes, j.outcome(o))
	}
	out.Passed = r.Broken == "" && !slices.ContainsFunc(out.Outcomes, func(o Outcome) bool { return !o.Met })
	if r.Broken == "" {
		out.Score = score(out.Outcomes)
	}
	return out
}

func sum(counts []uint32) (n uint64) {
	for _, c := range counts {
		n += uint64(c)
	}
	return n
}

// timesOf follows one attack from its first packet to the moment when it no longer came through.
func timesOf(r *Record, a Attacked) Times {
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
	t.Unseen, t.Effective = stopped(r, a, s, first)
	find := func(kind Kind, from Offset, mitigation string) (*Offset, string) {
		for _, e := range r.Events {
			// What is written down in another process may seem to be a little earlier than its cause.
			if e.Kind != kind || e.At < from-Bucket {
				continue
			}
			sameMitigation := mitigation != "" && e.Mitigation == mitigation
			sameTargets := mitigation == "" && overlap(e.Targets, a.Targets)
			if sameMitigation || sameTargets {
				at := max(e.At, from)
				return &at, e.Mitigation
			}
		}
		return nil, ""
	}
	if t.Detected, _ = find(Signalled, began, ""); t.Detected == nil {
		return t
	}
	if t.Decided, t.Mitigation = find(Decided, *t.Detected, ""); t.Decided == nil || t.Mitigation == "" {
		return t
	}
	if t.Heard, _ = find(Heard, *t.Decided, t.Mitigation); t.Heard == nil {
		return t
	}
	t.Installed, _ = find(Installed, *t.Heard, t.Mitigation)
	return t
}

// stopped finds when an attack no longer came through. Before somebody has decided something about its targets it cannot
// have been stopped, whatever is missing at the customer; and if nothing at all was seen there until then, nothing is known.
func stopped(r *Record, a Attacked, s *Series, first int) (unseen bool, at *Offset) {
	i := slices.IndexFunc(r.Events, func(e Event) bool { return e.Kind == Decided && overlap(e.Targets, a.Targets) })
	if i < 0 {
		return false, nil
	}
	from := min(max(int(r.Events[i].At/Bucket), first), len(s.Sent))
	if sum(s.Sent[first:from]) >= telling && sum(s.Arrived[first:from]) == 0 {
		return true, nil
	}
	return false, effective(s, from)
}

// telling is how many packets of an attack must have been sent for it to mean something that none arrived.
const telling = 20

// window is how many buckets of an attack must be clean before it counts as stopped, least how many of them must
// have packets in them: the end of an attack is no success.
const (
	window = 50
	least  = 10
)

// effective finds the first bucket with packets from which on less than 1 % of them arrived, for as long as window and until
// the end.
func effective(s *Series, from int) *Offset {
	var restSent, restArrived uint64 // from i on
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
		for k := i; k < min(i+window, len(s.Sent)); k++ {
			sent += uint64(s.Sent[k])
			if s.Sent[k] > 0 {
				busy++
			}
			arrived += uint64(s.Arrived[k])
		}
		if busy >= least && arrived*100 < sent {
			at := Offset(i) * Bucket
			return &at
		}
	}
	return nil
}

// afterwards is how long after its last packet an attack still explains a decision: detectors average.
const afterwards = Offset(5e9)

// falseTriggers are the decisions of policies that no attack explains.
func falseTriggers(r *Record) []Event {
	var out []Event
	for _, e := range r.Events {
		isDecision := e.Kind == Decided || e.Kind == Asked
		if !isDecision || e.Who == "" || len(e.Targets) == 0 {
			continue
		}
		explained := slices.ContainsFunc(r.Attacks, func(a Attacked) bool {
			duringAttack := a.From-Bucket <= e.At && e.At <= a.Until+afterwards
			return !a.Unanswered && duringAttack && overlap(e.Targets, a.Targets)
		})
		seen := slices.ContainsFunc(out, func(o Event) bool { return o.Mitigation == e.Mitigation })
		automatic := !e.Played && !byPerson(e.Who)
		if automatic && !explained && !seen {
			out = append(out, e)
		}
	}
	return out
}

// byPerson reports whether an identity in the cluster's log, such as operator/alice, is that of a human being.
func byPerson(who string) bool {
	role, _, _ := strings.Cut(who, "/")
	return slices.Contains([]string{"operator", "approver", "admin"}, role)
}

// overlap reports whether an address is in both lists of prefixes. What is no prefix overlaps with nothing.
func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(x string) bool {
		p, err := prefix(x)
		return err == nil && slices.ContainsFunc(b, func(y string) bool {
			q, err := prefix(y)
			return err == nil && p.Overlaps(q)
		})
	})
}

// prefix reads 203.0.113.0/24 as well as 203.0.113.10.
func prefix(text string) (netip.Prefix, error) {
	p, err := spelling.Prefix(text)
	if err == nil && p != p.Masked() {
		err = fmt.Errorf("%s has host bits; write %s for the address, or %s for the whole prefix", p, p.Addr(), p.Masked())
	}
	return p, err
}
