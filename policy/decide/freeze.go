package decide

import (
	"fmt"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// FreezeRequest freezes the cluster, which stops policies from starting, escalating or reviving
// mitigations. The freeze lasts for Duration, or until an UnfreezeRequest.
type FreezeRequest struct{ Duration time.Duration } // 0 means no time limit

// UnfreezeRequest ends the freeze.
type UnfreezeRequest struct{}

func (*FreezeRequest) isRequest()   {}
func (*UnfreezeRequest) isRequest() {}

func decideFreeze(s *policy.State, r *FreezeRequest, e policy.Entry) Decision {
	var vs violations
	vs.checkOptionalDuration("duration", r.Duration)
	if len(vs) > 0 {
		return refuseMalformed(vs)
	}
	f := newFreeze(r.Duration, e)
	text := "the cluster is frozen " + freezeUntilText(f) + ": policies do not start, escalate or reactivate mitigations; " +
		"active ones stay until they end"
	if old, was := s.Frozen(); was {
		text += fmt.Sprintf("; this replaces the freeze by %s", old.By)
	}
	return Decision{Verdict: policy.Verdict{Kind: policy.Mitigated, Reason: reason.Reason{Code: reason.Frozen, Text: text}}, Changes: []policy.Change{&policy.PutFreeze{Freeze: f}}}
}

func newFreeze(d time.Duration, e policy.Entry) policy.Freeze {
	f := policy.Freeze{By: e.By, Reason: e.Reason, Since: e.At}
	if d > 0 {
		f.Until = e.At.Add(d)
	}
	return f
}

func freezeUntilText(f policy.Freeze) string {
	if f.Until.IsZero() {
		return "until it is unfrozen"
	}
	return "until " + f.Until.UTC().Format(time.RFC3339)
}

// checkOptionalDuration adds a violation unless d is zero or between inventory.ShortestLife and
// inventory.LongestLifetime.
func (vs *violations) checkOptionalDuration(field string, d time.Duration) {
	switch {
	case d < 0:
		vs.add(field, "send a positive duration, or omit it for no time limit", "the duration %s is negative", d)
	case d != 0 && d < inventory.ShortestLife:
		vs.add(field, fmt.Sprintf("send at least %s, or omit the duration for no time limit", inventory.ShortestLife), "the duration %s is shorter than %s", d, inventory.ShortestLife)
	case d > inventory.LongestLifetime:
		vs.add(field, "omit the duration for no time limit", "the duration %s is longer than %s", d, inventory.LongestLifetime)
	}
}

func decideUnfreeze(s *policy.State) Decision {
	f, frozen := s.Frozen()
	if !frozen {
		return observef(reason.NothingToDo, 0, "the cluster is not frozen")
	}
	return Decision{
		Verdict: policy.Verdict{Kind: policy.Ended, Reason: reason.Unfrozen.Textf("the freeze by %s since %s has ended: "+
			"policies start mitigations again",
			f.By, f.Since.UTC().Format(time.RFC3339))},
		Changes: []policy.Change{&policy.EndFreeze{}},
	}
}

// checkFreeze returns a refusal if the cluster is frozen at e.At, and the zero Reason otherwise.
func checkFreeze(s *policy.State, e policy.Entry) reason.Reason {
	f, ok := s.Frozen()
	if !ok || !f.HoldsAt(e.At) {
		return reason.Reason{}
	}
	why := ""
	if f.Reason != "" {
		why = fmt.Sprintf(" (%s)", f.Reason)
	}
	return reason.Frozen.Textf("the cluster is frozen by %s since %s, %s%s: nothing starts by itself; start it manually, or unfreeze the cluster",
		f.By, f.Since.UTC().Format(time.RFC3339), freezeUntilText(f), why)
}
