package drill

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// Figure is a statistic over all runs of a report, with its target value.
type Figure struct {
	Name string `json:"name"`
	Got  string `json:"got"`
	// Over is the sample size: the number of attacks, mitigations or runs that the statistic
	// covers.
	Over   int    `json:"over"`
	Target string `json:"target,omitempty"` // empty if there is no target
	Met    bool   `json:"met"`
}

// Targets for the figures of a report. They apply to the lab.
const (
	effectMedianTarget = Offset(2 * time.Second)
	effectP99Target    = Offset(4 * time.Second)
	answerMedianTarget = Offset(150 * time.Millisecond)
	// leaderKillWindow is the time after the leader is killed during which no packet of an already
	// mitigated attack may reach the customer.
	leaderKillWindow = Offset(5 * time.Second)
	// recoverMedianTarget is the target for the median time from the saturation of the transit link
	// until the addresses that are not attacked recover. See Run.recoversUnaided.
	recoverMedianTarget = Offset(10 * time.Second)
)

// never is a sentinel duration for an event that did not happen. It is larger than any real
// duration, so that quantiles count it as the worst case.
const never = Offset(math.MaxInt64)

// Figures returns the statistics over all runs of the report. The attack timings omit runs that
// include a call to operators, because they depend on human reaction time.
func (r *Report) Figures() []Figure {
	effects := map[string][]Offset{}
	var answers, recoveries []Offset
	var links ClassTotals
	for _, run := range r.Runs {
		for _, c := range run.Result.Classes {
			if c.Side == Link && run.Record.Line == 0 {
				links = links.plus(c)
			}
		}
		if run.Result.Full != nil && run.recoversUnaided() {
			recoveries = append(recoveries, offsetOr(run.Result.recoveryTime(), never))
		}
		if slices.ContainsFunc(run.Record.Events, func(e Event) bool { return e.Kind == Called }) {
			continue
		}
		for i, t := range run.Result.Times {
			if run.Record.Attacks[i].Unanswered || t.First == nil {
				continue
			}
			effects[run.Record.Detector] = append(effects[run.Record.Detector], offsetOr(t.Took(Effect), never))
			// The time from signal to effect is meaningless if an earlier rule stopped the attack
			// before it was reported. Attacks that were detected during a fault are left out too,
			// because their scenario sets its own limit for that time.
			if t.Detected == nil || run.Record.Detector == Flows.description() {
				continue
			}
			stoppedBeforeSignal := t.Effective != nil && *t.Effective <= *t.Detected
			if !stoppedBeforeSignal && !run.Record.hasActiveFault(*t.Detected) {
				answers = append(answers, offsetOr(t.Took(Answer), never))
			}
		}
	}
	var out []Figure
	for _, d := range []Detector{FastNetMon, Threshold} {
		all := effects[d.description()]
		name := "time from the first packet at the edge until less than 1 % reaches the customer, with " + d.description()
		median, worst := effectMedianTarget, effectP99Target
		if d != FastNetMon {
			median, worst = 0, 0
		}
		out = append(out, quantileFigure(name+", p50", all, 0.5, median), quantileFigure(name+", p99", all, 0.99, worst))
	}
	out = append(out, quantileFigure("time from the detector's signal until less than 1 % reaches the customer, without faults, p50",
		answers, 0.5, answerMedianTarget))
	out = append(out, quantileFigure("time from a full transit circuit until other traffic recovers, p50", recoveries, 0.5, recoverMedianTarget))
	if links.Sent > 0 {
		lost, name := links.Missing(), "packets lost to and from link addresses"
		if links.Congestion > 0 {
			name += ", excluding congestion loss"
		}
		out = append(out, Figure{Name: name, Got: fmt.Sprintf("%d of %d", lost, links.Sent), Over: len(r.Runs), Target: "0", Met: lost == 0})
	}
	out = append(out, r.leaderKillFigure(), r.impactAccuracyFigure())
	return slices.DeleteFunc(out, func(f Figure) bool { return f.Over == 0 })
}

// recoversUnaided reports whether the run's recovery time measures a single automatic response. It
// does not if a person acted before the recovery, or if the circuit filled with several attacks in
// turn. The scenario then determines that time, and sets its own limit for it.
func (r Run) recoversUnaided() bool {
	recovered := offsetOr(r.Result.Recovered, never)
	aided := slices.ContainsFunc(r.Record.Events, func(e Event) bool { return e.Kind == Acted && e.At < recovered })
	inTurn := slices.ContainsFunc(r.Record.Attacks, func(a AttackRecord) bool { return a.From >= r.Record.Attacks[0].Until })
	return !aided && !inTurn
}

// hasActiveFault reports whether, at the given time, a fault had been injected and not yet
// repaired.
func (r *Record) hasActiveFault(at Offset) bool {
	faults := 0
	for _, e := range r.Events {
		switch {
		case e.At > at:
		case e.Kind == FaultInjected:
			faults++
		case e.Kind == FaultRepaired:
			faults--
		}
	}
	return faults > 0
}

func offsetOr(o *Offset, other Offset) Offset {
	if o == nil {
		return other
	}
	return *o
}

// quantileFigure returns a Figure with the q-quantile of the given durations, computed by the
// nearest-rank method. It sorts the slice in place. A target of 0 means that there is no target.
func quantileFigure(name string, all []Offset, q float64, target Offset) Figure {
	f := Figure{Name: name, Over: len(all), Met: true}
	if len(all) == 0 {
		return f
	}
	slices.Sort(all)
	got := all[max(int(math.Ceil(q*float64(len(all))))-1, 0)]
	f.Got = got.String()
	if got == never {
		f.Got = "never"
	}
	if target > 0 {
		f.Target, f.Met = target.String(), got <= target
	}
	return f
}

// leaderKillFigure returns the number of attack packets that reached the customer within
// leaderKillWindow after the leader was killed. It counts only attacks that had already been
// stopped.
func (r *Report) leaderKillFigure() Figure {
	out := Figure{Name: fmt.Sprintf("attack packets at the customer in the %s after the leader was killed", leaderKillWindow), Target: "0"}
	var sent, arrived uint64
	for _, run := range r.Runs {
		i := slices.IndexFunc(run.Record.Events, func(e Event) bool { return e.Kind == FaultInjected && e.Name == string(Kill)+" "+Leader })
		if i < 0 || run.Record.Line > 0 {
			// Runs with a shaped line are evaluated by the legitimate traffic that arrives instead.
			continue
		}
		killed := run.Record.Events[i].At
		out.Over++
		for k, t := range run.Result.Times {
			if t.Effective == nil || *t.Effective > killed {
				continue
			}
			s := run.Record.Traffic[slices.IndexFunc(run.Record.Traffic, func(s Series) bool { return s.Class == run.Record.Attacks[k].Name })]
			from, until := int(killed/Bucket), min(int((killed+leaderKillWindow)/Bucket), len(s.Sent))
			sent, arrived = sent+sum(s.Sent[from:until]), arrived+sum(s.Arrived[from:until])
		}
	}
	out.Got, out.Met = fmt.Sprintf("%d of %d", arrived, sent), arrived == 0 && sent > 0
	return out
}

// PassCount holds how often a scenario was run and how often it passed.
type PassCount struct {
	Scenario     string
	Runs, Passed int
}

// Steadiness returns the pass count of each scenario, in order of first appearance. It returns nil
// if no scenario was run more than once.
func (r *Report) Steadiness() []PassCount {
	var out []PassCount
	for _, run := range r.Runs {
		i := slices.IndexFunc(out, func(s PassCount) bool { return s.Scenario == run.Record.Scenario })
		if i < 0 {
			i = len(out)
			out = append(out, PassCount{Scenario: run.Record.Scenario})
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
