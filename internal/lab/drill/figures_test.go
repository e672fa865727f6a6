package drill

import (
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy/reason"
)

// findFigure returns the first statistic of the report whose name contains name.
func findFigure(t *testing.T, r *Report, name string) Figure {
	t.Helper()
	all := r.Figures()
	i := slices.IndexFunc(all, func(f Figure) bool { return strings.Contains(f.Name, name) })
	if i < 0 {
		t.Fatalf("the report has no figure whose name contains %q, want one", name)
	}
	return all[i]
}

// TestUnstoppedAttackCountsAsSlowestInQuantiles checks that an attack that was never stopped counts
// as the slowest in the report's quantiles, instead of being left out.
func TestUnstoppedAttackCountsAsSlowestInQuantiles(t *testing.T) {
	ignored := floodRecord()
	ignored.Traffic[0].Arrived = ignored.Traffic[0].Sent
	r := &Report{}
	for _, record := range []*Record{floodRecord(), ignored} {
		record.Detector = FastNetMon.description()
		r.Runs = append(r.Runs, Run{Record: record, Result: EvaluateRun(record)})
		record.Events = slices.DeleteFunc(record.Events, func(e Event) bool { return e.Kind == Called })
	}
	worst := findFigure(t, r, "FastNetMon, p99")
	if worst.Over != 2 || worst.Met || worst.Got != "never" {
		t.Errorf("p99 = %s over %d attacks, Met = %t; want never over 2, false", worst.Got, worst.Over, worst.Met)
	}
	if answers := findFigure(t, r, "time from the detector's signal"); answers.Over != 2 {
		t.Errorf("the time from signal to effect covers %d attacks, want 2", answers.Over)
	}
}

// TestObjectivesAreUnmeasuredIfReceiverCountsNothing checks that a run in which the customer's
// receiver counts no attack packet at all is reported as not measured, and not as a successful
// defence.
func TestObjectivesAreUnmeasuredIfReceiverCountsNothing(t *testing.T) {
	deaf := floodRecord()
	deaf.Traffic[0].Arrived = constantBuckets(0, 0, 0)
	tried := 0
	for _, o := range EvaluateRun(deaf).Outcomes {
		if o.Measure != Effect && o.Measure != Answer && o.Measure != Blocked {
			continue
		}
		if tried++; o.Met || !strings.HasPrefix(o.Got, "not measured") {
			t.Errorf("objective %q: got %q, Met = %t; want 'not measured', false", o.Text, o.Got, o.Met)
		}
	}
	if tried != 3 {
		t.Errorf("checked %d objectives, want 3", tried)
	}
}

// TestAttackPauseBeforeMitigationIsNotCountedAsStop checks that a pause in the attack's arrival
// before any mitigation was decided does not count as the defence taking effect.
func TestAttackPauseBeforeMitigationIsNotCountedAsStop(t *testing.T) {
	r := floodRecord()
	r.Traffic[0].Arrived = constantBuckets(1, 1.2, 50) // A link is down from 1.2 s to 3 s.
	for i := int(seconds(3) / Bucket); i < int(seconds(4)/Bucket); i++ {
		r.Traffic[0].Arrived[i] = 50
	}
	// Events[1] is the decision. The attack arrives again from 3 s to 4 s.
	r.Events[1].At = seconds(3.5)
	if got := EvaluateRun(r).Times[0].Effective; got == nil || *got != seconds(4) {
		t.Errorf("Effective = %v, want 4 s", got)
	}
}

// TestMitigationIsFoundEvenIfFirstSignalTimedOut checks that an attack has its mitigation even if
// the first report timed out, so that the only recorded signal is a repetition after the decision.
func TestMitigationIsFoundEvenIfFirstSignalTimedOut(t *testing.T) {
	r := floodRecord()
	want := EvaluateRun(r).Times[0]
	signal := &r.Events[slices.IndexFunc(r.Events, func(e Event) bool { return e.Kind == Signalled })]
	signal.At = *want.Decided + seconds(1)
	signal.Code = string(reason.Repetition)
	got := EvaluateRun(r).Times[0]
	if got.Decided == nil || *got.Decided != *want.Decided || got.Mitigation != want.Mitigation {
		t.Errorf("with a repetition at %s: Decided = %v for %q, want %s for %q", signal.At, got.Decided, got.Mitigation, want.Decided, want.Mitigation)
	}
}
