package drill

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// Figure is a number over all runs of a report, and what is promised of it.
type Figure struct {
	Name string `json:"name"`
	Got  string `json:"got"`
	// Over says of how many attacks or runs it is.
	Over   int    `json:"over"`
	Target string `json:"target,omitempty"` // empty: nothing is promised
	Met    bool   `json:"met"`
}

// The promises, all of the lab.
const (
	effectMedian = Offset(2 * time.Second)
	effectWorst  = Offset(4 * time.Second)
	answerMedian = Offset(150 * time.Millisecond)
	// calm is how long after the death of the leader not one packet of an attack that was stopped may come through.
	calm = Offset(5 * time.Second)
	// recoverMedian is from a full link to the recovery of all but the attacked address.
	recoverMedian = Offset(10 * time.Second)
)

// never is the time of what did not come about. It is longer than any other, so that a quantile does not leave it out.
const never = Offset(math.MaxInt64)

// Figures are those of the report. Attacks that people had to answer are left out of times: a call takes as long as it takes.
func (r *Report) Figures() []Figure {
	effects := map[string][]Offset{}
	var answers, recoveries []Offset
	var links Counted
	for _, run := range r.Runs {
		for _, c := range run.Result.Classes {
			if c.Side == Link && run.Record.Line == 0 {
				links = links.plus(c)
			}
		}
		if run.Result.Full != nil {
			recoveries = append(recoveries, orElse(run.Result.tookToRecover(), never))
		}
		if slices.ContainsFunc(run.Record.Events, func(e Event) bool { return e.Kind == Called }) {
			continue
		}
		for i, t := range run.Result.Times {
			if run.Record.Attacks[i].Unanswered || t.First == nil {
				continue
			}
			effects[run.Record.Detector] = append(effects[run.Record.Detector], orElse(t.Took(Effect), never))
			// What an earlier rule has stopped before it was reported is no answer to the report, and while something is broken
			// the scenario says how long it may take.
			if t.Detected == nil || run.Record.Detector == Flows.words() {
				continue
			}
			stoppedBeforeSignal := t.Effective != nil && *t.Effective <= *t.Detected
			if !stoppedBeforeSignal && !run.Record.broken(*t.Detected) {
				answers = append(answers, orElse(t.Took(Answer), never))
			}
		}
	}
	var out []Figure
	for _, d := range []Detector{FastNetMon, Threshold} {
		all := effects[d.words()]
		name := "first packet at the edge to less than 1 % at the customer, with " + d.words()
		median, worst := effectMedian, effectWorst
		if d != FastNetMon {
			median, worst = 0, 0
		}
		out = append(out, figure(name+", p50", all, 0.5, median), figure(name+", p99", all, 0.99, worst))
	}
	out = append(out, figure("signal of the detector to less than 1 % at the customer while nothing is broken, p50", answers, 0.5, answerMedian))
	out = append(out, figure("transit circuit full to the others recovered, p50", recoveries, 0.5, recoverMedian))
	if links.Sent > 0 {
		lost, name := links.Missing(), "lost to and from link addresses"
		if links.Congestion > 0 {
			name += ", but by a full link"
		}
		out = append(out, Figure{Name: name, Got: fmt.Sprintf("%d of %d", lost, links.Sent), Over: len(r.Runs), Target: "0", Met: lost == 0})
	}
	out = append(out, r.orphaned(), r.estimated())
	return slices.DeleteFunc(out, func(f Figure) bool { return f.Over == 0 })
}

// broken reports whether there was a fault at that time that was not mended yet.
func (r *Record) broken(at Offset) bool {
	faults := 0
	for _, e := range r.Events {
		switch {
		case e.At > at:
		case e.Kind == Broke:
			faults++
		case e.Kind == Mended:
			faults--
		}
	}
	return faults > 0
}

func orElse(o *Offset, other Offset) Offset {
	if o == nil {
		return other
	}
	return *o
}

// figure is a quantile by the nearest rank.
func figure(name string, all []Offset, q float64, target Offset) Figure {
	f := Figure{Name: name, Over: len(all), Met: true}
	if len(all) == 0 {
		return f
	}
	slices.Sort(all)
	got := all[max(int(math.Ceil(q*float64(len(all))))-1, 0)]
	if f.Got = got.String(); got == never {
		f.Got = "never"
	}
	if target > 0 {
		f.Target, f.Met = target.String(), got <= target
	}
	return f
}

// orphaned counts what came through in the time after a leader was killed, of attacks that had been stopped before.
func (r *Report) orphaned() Figure {
	out := Figure{Name: fmt.Sprintf("attack packets at the customer in the %s after the leader was killed", calm), Target: "0"}
	var sent, arrived uint64
	for _, run := range r.Runs {
		i := slices.IndexFunc(run.Record.Events, func(e Event) bool { return e.Kind == Broke && e.Name == string(Kill)+" "+Leader })
		if i < 0 || run.Record.Line > 0 { // a shaped line is judged by what arrives of the legitimate traffic
			continue
		}
		killed := run.Record.Events[i].At
		out.Over++
		for k, t := range run.Result.Times {
			if t.Effective == nil || *t.Effective > killed {
				continue
			}
			s := run.Record.Traffic[slices.IndexFunc(run.Record.Traffic, func(s Series) bool { return s.Class == run.Record.Attacks[k].Name })]
			from, until := int(killed/Bucket), min(int((killed+calm)/Bucket), len(s.Sent))
			sent, arrived = sent+sum(s.Sent[from:until]), arrived+sum(s.Arrived[from:until])
		}
	}
	out.Got, out.Met = fmt.Sprintf("%d of %d", arrived, sent), arrived == 0 && sent > 0
	return out
}

// Steady says how often each scenario passed, for those that were played more than once.
type Steady struct {
	Scenario     string
	Runs, Passed int
}

// Steadiness is that of all scenarios, in their order; nil if none was played more than once.
func (r *Report) Steadiness() []Steady {
	var out []Steady
	for _, run := range r.Runs {
		i := slices.IndexFunc(out, func(s Steady) bool { return s.Scenario == run.Record.Scenario })
		if i < 0 {
			i = len(out)
			out = append(out, Steady{Scenario: run.Record.Scenario})
		}
		out[i].Runs++
		if run.Result.Passed {
			out[i].Passed++
		}
	}
	if len(out) == len(r.Runs) {
		return nil
	}
	return out
}
