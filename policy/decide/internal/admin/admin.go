// Package admin evaluates the requests that administer the cluster: members, credentials, freezes,
// quarantines, detection modes, link records and mail.
package admin

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// SetModeRequest sets the detection mode (observe or mitigate) for the listed customers or for all
// customers.
type SetModeRequest struct {
	Mode      inventory.DetectionMode `level:"6"`
	Customers []string                `level:"6"`
	// All selects every customer, including those that are added later.
	All bool `level:"6"`
}

// IsRequest marks the type as a request.
func (*SetModeRequest) IsRequest() {}

// DecideSetMode evaluates a SetModeRequest.
func DecideSetMode(s *policy.State, r *SetModeRequest) decision.Decision {
	var vs decision.Violations
	if r.Mode != inventory.DetectionObserve && r.Mode != inventory.DetectionMitigate {
		vs.Add("mode", "set the mode to observe or mitigate", "%q is not a valid detection mode", inventory.Clip(string(r.Mode)))
	}
	if r.All == (len(r.Customers) > 0) {
		vs.Add("customers", "specify either a list of customers or all", "the request selects no customer, or has both a list and all")
	}
	if len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	var changes []policy.Change
	ids := slices.Compact(slices.Sorted(slices.Values(r.Customers)))
	for _, id := range ids {
		customer, known := s.Customer(inventory.CustomerID(id))
		if !known {
			return decision.Refusef(reason.UnknownCustomer, "there is no customer %q, so no mode was changed: see tidegate customer list", inventory.Clip(id))
		}
		changes = append(changes, &policy.PutDetectionMode{For: customer.Ref(), Mode: r.Mode})
	}
	selection := reason.List(ids, strings.Clone)
	if r.All {
		selection = "all customers, including new ones"
		var spared []string
		changes, spared = setModeForAll(s, r.Mode)
		if len(spared) > 0 {
			selection += ", except " + reason.List(spared, strings.Clone) + ": a customer whose document sets observe mode goes live only by name"
		}
	}
	why := reason.ModeSet.Textf("the detection mode is now %s for %s", r.Mode, selection)
	// This records the new mode in the audit log.
	changes = append(changes, &policy.NoteDifferences{Lines: []string{why.Text}})
	return decision.Decision{Verdict: record.Verdict{Kind: record.Merged, Reason: why}, Changes: changes}
}

// setModeForAll returns the changes that make mode the default, remove the other stored modes, and
// override each document that specifies a different mode. Going live leaves the customers alone whose
// own document sets observe mode. It also returns the IDs of those that therefore stay in that mode.
func setModeForAll(s *policy.State, mode inventory.DetectionMode) (changes []policy.Change, spared []string) {
	keeps := map[inventory.DocumentRef]bool{{}: true}
	for c := range s.Customers() {
		if mode == inventory.DetectionMitigate && c.Detection.Mode == inventory.DetectionObserve {
			keeps[c.Ref()] = true
			if s.CustomerMode(c) == inventory.DetectionObserve {
				spared = append(spared, string(c.ID))
			}
		}
	}
	changes = []policy.Change{&policy.PutDetectionMode{Mode: mode}}
	for stored := range s.StoredModes() {
		if !keeps[stored.For] {
			changes = append(changes, &policy.PutDetectionMode{For: stored.For})
		}
	}
	for _, kind := range []inventory.DocumentKind{inventory.KindDetector, inventory.KindCustomer} {
		for document := range s.Documents(kind) {
			stated := inventory.DetectionOf(document).Mode
			if stated != "" && stated != mode && !keeps[document.Ref()] {
				changes = append(changes, &policy.PutDetectionMode{For: document.Ref(), Mode: mode})
			}
		}
	}
	return changes, spared
}

// FreezeRequest freezes the cluster, which stops policies from starting, escalating or reviving
// mitigations. The freeze lasts for Duration, or until an UnfreezeRequest.
type FreezeRequest struct{ Duration time.Duration } // 0 means no time limit

// UnfreezeRequest ends the freeze.
type UnfreezeRequest struct{}

// IsRequest marks the type as a request.
func (*FreezeRequest) IsRequest() {}

// IsRequest marks the type as a request.
func (*UnfreezeRequest) IsRequest() {}

// DecideFreeze evaluates a FreezeRequest.
func DecideFreeze(s *policy.State, r *FreezeRequest, e policy.Entry) decision.Decision {
	var vs decision.Violations
	vs.CheckOptionalDuration("duration", r.Duration)
	if len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	f := decision.NewFreeze(r.Duration, e)
	text := "the cluster is frozen " + decision.FreezeUntilText(f) + ": policies do not start, escalate or reactivate mitigations; " +
		"active ones stay until they end"
	if old, was := s.Frozen(); was {
		text += fmt.Sprintf("; this replaces the freeze by %s", old.By)
	}
	return decision.Decision{Verdict: record.Verdict{Kind: record.Mitigated, Reason: reason.Reason{Code: reason.Frozen, Text: text}}, Changes: []policy.Change{&policy.PutFreeze{Freeze: f}}}
}

// DecideUnfreeze ends a freeze.
func DecideUnfreeze(s *policy.State) decision.Decision {
	f, frozen := s.Frozen()
	if !frozen {
		return decision.Observef(reason.NothingToDo, 0, "the cluster is not frozen")
	}
	return decision.Decision{
		Verdict: record.Verdict{Kind: record.Ended, Reason: reason.Unfrozen.Textf("the freeze by %s since %s has ended: "+
			"policies start mitigations again",
			f.By, f.Since.UTC().Format(time.RFC3339))},
		Changes: []policy.Change{&policy.EndFreeze{}},
	}
}

// NoteRequest writes an audit record for a change that is stored outside the raft log.
type NoteRequest struct {
	Line string `level:"5"`
}

// IsRequest marks the type as a request.
func (*NoteRequest) IsRequest() {}

// DecideNote never refuses.
func DecideNote(r *NoteRequest) decision.Decision {
	return decision.Decision{
		Verdict: record.Verdict{Kind: record.Observed, Reason: reason.Unchanged.Textf("%s", r.Line)},
		Changes: []policy.Change{&policy.NoteDifferences{Lines: []string{r.Line}}},
	}
}
