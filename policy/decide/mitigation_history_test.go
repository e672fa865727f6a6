package decide_test

import (
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// eventTexts returns the texts of the history events of the given kind.
func eventTexts(m *record.Mitigation, kind record.EventKind) []string {
	var out []string
	for _, ev := range m.History {
		if ev.What == kind {
			out = append(out, ev.Text)
		}
	}
	return out
}

// TestHistoryRecordsDelayedNarrowingOnce checks that repeated reports of fewer targets that do not
// yet narrow a mitigation add only one history event.
func TestHistoryRecordsDelayedNarrowingOnce(t *testing.T) {
	w := newWorld(t)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.0/28")))
	w.must(record.Merged, reason.Merged, signal("b", 1, dns, pfxs("198.51.100.0/28")))
	// No time passes, and a mitigation narrows after a minute at the earliest.
	d := w.must(record.Merged, reason.Repetition, signal("a", 2, dns, pfxs("198.51.100.3/32")))
	expectText(t, d.Verdict.Reason, "198.51.100.3, is less than", "it stays as it is until")
	for seq := range uint64(3) {
		w.must(record.Merged, reason.Repetition, signal("a", 3+seq, dns, pfxs("198.51.100.3/32")))
	}
	got := eventTexts(w.mitigation(1), record.EventHeld)
	if len(got) != 1 || !strings.Contains(got[0], "then a report narrows it") {
		t.Errorf("EventHeld texts = %q, want one with \"then a report narrows it\"", got)
	}
}

// TestHistoryRecordsReplacedMitigation checks that a replacement's history names the mitigation
// that it replaced and that mitigation's attack.
func TestHistoryRecordsReplacedMitigation(t *testing.T) {
	w := newWorld(t)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.7/32")))
	d := w.must(record.Mitigated, reason.Mitigated, signal("a", 2, dns, pfxs("198.51.100.7/32", "198.51.100.9/32")))
	got := eventTexts(w.mitigation(d.Verdict.Mitigation), record.EventTookOver)
	if len(got) != 1 || !strings.Contains(got[0], `replaces M1 (`) || !strings.Contains(got[0], `for attack "a" of fnm-1`) {
		t.Errorf("EventTookOver texts = %q, want one that names M1 and attack a of fnm-1", got)
	}
}

// TestExpiryAndRefusedStepAreExplained checks that the end note of an expired mitigation explains
// why it was not renewed, and that the event for a refused step names the step and the cause.
func TestExpiryAndRefusedStepAreExplained(t *testing.T) {
	uniA, _ := ladderWorld(t).s.Customer("uni-a")
	manual := &inventory.Customer{}
	*manual = *uniA
	manual.Mitigation = inventory.ConsentManual
	// M1 expires either because no report follows, or because its customer has opted out. The
	// LeaseRequest does not affect M1.
	for _, row := range []struct {
		name  string
		first decide.Request
		text  string
	}{
		{"silence", &decide.LeaseRequest{}, "no report of its attack has renewed it"},
		{"opt-out", &decide.ApplyRequest{Documents: []inventory.Document{manual}}, "the customer's signals are only observed, so they do not renew the mitigation"},
	} {
		w := ladderWorld(t)
		w.decide(row.first)
		w.now = noon().Add(24 * time.Hour)
		w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
		if m := w.mitigation(1); m.End != record.EndExpired || !strings.Contains(m.EndNote, row.text) {
			t.Errorf("%s: End = %s with note %q, want EndExpired with %q", row.name, m.End, m.EndNote, row.text)
		}
	}
	// The discard step is due after two minutes, but the cluster is frozen.
	w := ladderWorld(t)
	w.must(record.Mitigated, reason.Frozen, &decide.FreezeRequest{})
	w.now = noon().Add(3 * time.Minute)
	w.decide(w.escalateM1(time.Second, 1))
	if got := eventTexts(w.mitigation(1), record.EventStepRefused); len(got) != 1 || !strings.HasPrefix(got[0], "step 2 (discard): the cluster is frozen") {
		t.Errorf("EventStepRefused texts = %q, want one that starts with \"step 2 (discard): the cluster is frozen\"", got)
	}
}

// TestHistoryRecordsIgnoredReportsOnce checks that after a customer opts out of automatic
// mitigation, further reports add only one history event, which gives the reason.
func TestHistoryRecordsIgnoredReportsOnce(t *testing.T) {
	w := ladderWorld(t)
	uniA, _ := w.s.Customer("uni-a")
	manual := *uniA
	manual.Mitigation = inventory.ConsentManual
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{&manual}})
	for seq := range uint64(3) {
		w.must(record.Observed, reason.CustomerOptedOut, signal("a", 2+seq, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
	}
	got := eventTexts(w.mitigation(1), record.EventHeld)
	if len(got) != 1 || !strings.Contains(got[0], "manually only (mitigation: manual)") || !strings.Contains(got[0], "takes no further step") {
		t.Errorf("EventHeld texts = %q, want one that names mitigation: manual and the stopped escalation", got)
	}
}
