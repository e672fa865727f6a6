package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/testing/record/recordtest"
)

func networkOf(t *testing.T, flags string) *network {
	t.Helper()
	o, err := parseOptions(strings.Fields(flags))
	if err != nil {
		t.Fatal(err)
	}
	return newNetwork(o.run)
}

// TestGeneratedTrafficHasFixedHash checks that the simulated traffic has not changed, because the
// results of different commits are comparable only for the same traffic.
func TestGeneratedTrafficHasFixedHash(t *testing.T) {
	for _, row := range []struct{ name, flags, want string }{
		{
			"morning", "-origin 7h50m -from 8h -for 2m",
			"979eb67fd1b8b19f17040c8bb5007e63e3d249aef57f61a1185f5da1d3bc2a75",
		},
		{
			"evening", "-seed 2 -origin 42h50m -from 43h -for 2m -ipfix",
			"8ca2719d80c3bb637196e45454dbb1a5add53ebc3c4837d90e830a4700d45547",
		},
		{
			"half a day", "-seed 3 -customers 25 -origin 0h -from 0h -for 12h -sampling 200000 -counters",
			"e72c13c717810e2067c22b205a8f13dd2f827649c6c98b2fbb2dc596a8eb31b8",
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			hash := sha256.New()
			if err := networkOf(t, row.flags).writePcap(t.Context(), hash); err != nil {
				t.Fatal(err)
			}
			if got := fmt.Sprintf("%x", hash.Sum(nil)); got != row.want {
				t.Errorf("the pcap has the hash %s, want %s", got, row.want)
			}
		})
	}
}

// TestFalseAlarmRunsCoverEnoughHoursAndCustomers checks that the standard runs together simulate at
// least the customer-hours of the false alarm target, every kind of customer and at least one
// flood. No run may flood a customer twice.
func TestFalseAlarmRunsCoverEnoughHoursAndCustomers(t *testing.T) {
	hours := 0.0
	floods := 0
	seen := map[string]bool{}
	for _, standard := range standardRuns() {
		n := networkOf(t, standard.flags)
		hours += n.customerHours() * float64(len(n.capacities))
		floods += len(n.floods)
		flooded := map[*measuredCustomer]bool{}
		for _, f := range n.floods {
			if flooded[f.victim] {
				t.Errorf("%s is flooded twice, want at most once (one incident would count for both floods)", f.victim.id)
			}
			flooded[f.victim] = true
		}
		for _, s := range n.sites {
			seen[s.name] = true
		}
	}
	if hours < targetHours || floods == 0 || len(seen) != len(customerKinds) {
		t.Errorf("got %.0f customer-hours, %d floods and kinds %v; want at least %v hours, a flood and all %d kinds", hours, floods, seen, targetHours, len(customerKinds))
	}
}

// TestEvaluationCountsPagingAlertsAndMissedGoals checks how the observer's evaluation counts pages,
// and which events make a run miss its target.
func TestEvaluationCountsPagingAlertsAndMissedGoals(t *testing.T) {
	// The only flood lasts from second 1200 to 1680, and explains events that begin up to 600 s
	// after its end. All other events are false alarms. The target requires that the flood is
	// listed as an attack, with no false rule or page and at most maxAttacks false attacks.
	n := networkOf(t, "-floods 1200 -for 40m")
	at := func(what, id string, from int) *event {
		return &event{eventKey: eventKey{kind: what, id: id, customer: n.floods[0].victim.id}, from: from, until: from + 10}
	}
	found := at(attack, "flood", 1205)
	// attacks holds the flood and maxAttacks+1 false attacks, each first listed as harmless.
	attacks := []*event{found}
	for i := range maxAttacks + 1 {
		attacks = append(attacks, at(harmless, fmt.Sprint(i), 100), at(attack, fmt.Sprint(i), 110))
	}
	for _, row := range []struct {
		name   string
		events []*event
		pages  int
		missed bool
	}{
		{"a flood with its rule and page", []*event{found, at(mitigation, "M1", 1205), at(page, "a", 1900)}, 0, false},
		{"a flood taken for harmless", []*event{at(harmless, "flood", 1205)}, 0, true},
		{"a false rule", []*event{at(mitigation, "M1", 100), found}, 0, true},
		{"overlapping pages", []*event{at(page, "a", 100), at(page, "b", 105), at(page, "a", 200), found}, 2, true},
		{"a page long after the flood", []*event{found, at(page, "a", 2300)}, 1, true},
		{"few attacks", attacks[:len(attacks)-1], 0, false},
		{"too many attacks", attacks, 0, true},
	} {
		s := (&observer{network: n, events: row.events}).reportAndScore(io.Discard)
		if s.counts[page] != row.pages || errors.Is(s.checkTarget(), errTargetMissed) != row.missed {
			t.Errorf("%s: score = %s, checkTarget() = %v; want %d pages, target missed: %t", row.name, &s, s.checkTarget(), row.pages, row.missed)
		}
	}
}

// TestSimulatedFloodIsDetectedAndFiltered checks that a short run with one flood meets the target,
// with the flood listed as an attack and filtered by rules. The recorded decisions must equal
// testdata/record.
func TestSimulatedFloodIsDetectedAndFiltered(t *testing.T) {
	const flags = "-run floods -customers 3 -for 36m -sampling 8000 -capacity true -policies ../../cmd/tidegate/defaults/policies.yaml"
	var out strings.Builder
	dir := t.TempDir()
	err := execute(t.Context(), append(strings.Fields(flags), "-record", dir), &out)
	if err != nil || !strings.Contains(out.String(), "floods found 1 of 1") || strings.Contains(out.String(), "filtered 0,") {
		t.Errorf("execute() = %v, want nil and output with \"floods found 1 of 1\" but not \"filtered 0,\":\n%s", err, &out)
	}
	recordtest.Check(t, dir, "testdata/record")
}
