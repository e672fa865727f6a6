package faults

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/tidegate/tidegate/policy/record"
)

// timeLayout is the format of the times in findings.
const timeLayout = "15:04:05.000000"

// Score summarises one or more runs: the faults and calls, and the invariants that were violated.
type Score struct {
	Faults map[string]int // injected faults, by name
	// Writes, Reads and Updates count the successful writes, the answered reads and the events at
	// the routers.
	Writes, Reads, Updates int
	// Lost counts the cases in which a read contradicted a write that was acknowledged with a log
	// index.
	Lost int
	// WrongWithdrawals counts the withdrawals of rules that were still required.
	WrongWithdrawals int
	// Absent is the total time for which required rules were missing from a router, summed over all
	// rules and routers.
	Absent time.Duration
	// Dark is the total time for which required rules were missing because the fault had killed all
	// nodes. It is not included in the field Absent.
	Dark time.Duration
	// PastBound is the total time for which nodes announced rules after their withdrawal deadline.
	PastBound time.Duration
	// Unasked counts the rules at the routers that no client requested.
	Unasked int
	// Links counts the links that were added inside the targets of active mitigations.
	Links int
	// OntoLink counts the advertisements of rules that covered a link, and Stale those of rules
	// that had ended. An advertisement of either kind counts in NamedUpdates instead if it was
	// unavoidable and the write's response had warned that the node might still advertise the rule.
	OntoLink, Stale, NamedUpdates int
	// Unnamed counts the cases in which a router held an ended rule from a node that the write's
	// response did not list, or held it after the listed deadline.
	Unnamed int
	// Linearizable is true if some sequential order of the competing writes explains all their
	// responses.
	Linearizable bool
	// Gaps holds the write gaps in ascending order. A write gap is the time from a loss of the
	// leader to the first successful write that was called after it.
	Gaps []time.Duration
	// Stalls holds the write gaps after the leader's disk hung. They are kept apart from the field
	// Gaps because the leader must first detect the hang.
	Stalls []time.Duration
	// Findings describes each violation in text.
	Findings []string
}

func (s *Score) addFinding(format string, args ...any) {
	s.Findings = append(s.Findings, fmt.Sprintf(format, args...))
}

// Good reports whether the run violated no invariant.
func (s Score) Good() bool {
	rulesCorrect := s.WrongWithdrawals == 0 && s.Absent == 0 && s.PastBound == 0 && s.Unasked == 0
	writesCorrect := s.Lost == 0 && s.Linearizable
	return rulesCorrect && writesCorrect && len(s.Findings) == 0
}

// gapQuantile returns the q-quantile of the write gaps, or zero if there are none.
func (s Score) gapQuantile(q float64) time.Duration {
	if len(s.Gaps) == 0 {
		return 0
	}
	return s.Gaps[min(len(s.Gaps)-1, int(q*float64(len(s.Gaps))))]
}

// Add adds the results of another run to s.
func (s *Score) Add(o Score) {
	if s.Faults == nil {
		s.Faults = make(map[string]int)
		s.Linearizable = true
	}
	for k, n := range o.Faults {
		s.Faults[k] += n
	}
	s.Writes += o.Writes
	s.Reads += o.Reads
	s.Updates += o.Updates
	s.Lost += o.Lost
	s.WrongWithdrawals += o.WrongWithdrawals
	s.Unasked += o.Unasked
	s.Absent += o.Absent
	s.Dark += o.Dark
	s.PastBound += o.PastBound
	s.Links += o.Links
	s.OntoLink += o.OntoLink
	s.Stale += o.Stale
	s.NamedUpdates += o.NamedUpdates
	s.Unnamed += o.Unnamed
	s.Linearizable = s.Linearizable && o.Linearizable
	s.Gaps = append(s.Gaps, o.Gaps...)
	slices.Sort(s.Gaps)
	s.Stalls = append(s.Stalls, o.Stalls...)
	s.Findings = append(s.Findings, o.Findings...)
}

// maxPrintedFindings is the number of findings that Print lists in full.
const maxPrintedFindings = 30

// Print writes the score to w as a table, followed by the first findings.
func (s Score) Print(w io.Writer) {
	fmt.Fprintln(w, "faults")
	total := 0
	for _, k := range slices.Sorted(maps.Keys(s.Faults)) {
		fmt.Fprintf(w, "  %-36s %8d\n", k, s.Faults[k])
		total += s.Faults[k]
	}
	verdict := "yes"
	if !s.Linearizable {
		verdict = "NO"
	}
	row := func(name, format string, value any) { fmt.Fprintf(w, "%-38s "+format+"\n", name, value) }
	row("total faults", "%8d", total)
	row("writes acknowledged", "%8d", s.Writes)
	row("reads answered", "%8d", s.Reads)
	row("events at three routers", "%8d", s.Updates)
	row("acknowledged writes lost", "%8d", s.Lost)
	row("competing writes linearizable", "%8s", verdict)
	row("wrong withdrawals", "%8d", s.WrongWithdrawals)
	row("rules that no client requested", "%8d", s.Unasked)
	row("links added inside mitigations", "%8d", s.Links)
	row("rules advertised onto a link", "%8d", s.OntoLink)
	row("rules advertised after their end", "%8d", s.Stale)
	row("  unavoidable, reported in response", "%8d  (not counted)", s.NamedUpdates)
	row("stale rules not reported in response", "%8d", s.Unnamed)
	row("rule-seconds absent", "%8.3f", s.Absent.Seconds())
	row("  while all processes were down", "%8.3f  (not counted)", s.Dark.Seconds())
	row("rule-seconds past withdrawal deadline", "%8.3f", s.PastBound.Seconds())
	fmt.Fprintf(w, "%-38s %8.2f / %.2f / %.2f s of %d\n", "write gap p50 / p99 / max", s.gapQuantile(0.5).Seconds(), s.gapQuantile(0.99).Seconds(), s.gapQuantile(1).Seconds(), len(s.Gaps))
	if len(s.Stalls) > 0 {
		row("  after a leader's disk hung, max", "%8.2f s", slices.Max(s.Stalls).Seconds())
	}
	for i, f := range s.Findings {
		if i == maxPrintedFindings {
			fmt.Fprintf(w, "and %d more\n", len(s.Findings)-i)
			break
		}
		fmt.Fprintln(w, "WRONG:", f)
	}
}

// slotInput is a start or a withdrawal of the mitigation on one slot (a target and match). It is
// the input of the porcupine linearizability model.
type slotInput struct {
	withdraw bool
	id       string // ID of the mitigation to withdraw
}

// slotOutput is the response to a slotInput: the refusal reason, if any, and the mitigation's ID.
type slotOutput struct{ refused, id string }

// slotState is the model's state of one slot: the ID of the active mitigation (empty if there is
// none) and the highest ID so far.
type slotState struct {
	active string
	newest record.MitigationID
}

// findNonLinearizableSlot returns the name of a slot whose writes are not linearizable, or "" if
// there is none. A slot holds at most one active mitigation.
func findNonLinearizableSlot(writes []*write) string {
	slots := make(map[string][]porcupine.Operation)
	for _, x := range writes {
		if x.renewed {
			continue // No client competes with the detector, and its verdicts have no log index.
		}
		slots[x.slot] = append(slots[x.slot], porcupine.Operation{
			ClientId: x.client, Input: slotInput{x.isWithdrawal, x.id}, Output: slotOutput{x.refusalReason, x.id},
			Call: x.calledAt.Sub(writes[0].calledAt).Nanoseconds(), Return: x.respondedAt.Sub(writes[0].calledAt).Nanoseconds(),
		})
	}
	for _, name := range slices.Sorted(maps.Keys(slots)) {
		if !porcupine.CheckOperations(slotModel(), slots[name]) {
			return name
		}
	}
	return ""
}

// slotModel returns the sequential specification of one slot. A start returns the active mitigation
// if there is one, and otherwise creates a mitigation with a higher ID than any before.
func slotModel() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return slotState{} },
		Step: func(state, input, output any) (bool, any) {
			now, _ := state.(slotState)
			call, _ := input.(slotInput)
			got, _ := output.(slotOutput)
			switch {
			case call.withdraw && got.refused == "":
				return now.active == call.id, slotState{newest: now.newest}
			case call.withdraw:
				return now.active != call.id && got.refused == "mitigation_over", now
			case got.refused != "":
				return false, now
			case now.active != "":
				return now.active == got.id, now
			}
			n, err := strconv.ParseUint(strings.TrimPrefix(got.id, "M"), 10, 64)
			return err == nil && record.MitigationID(n) > now.newest, slotState{got.id, record.MitigationID(n)}
		},
	}
}
