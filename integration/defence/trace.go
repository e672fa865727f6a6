package main

import (
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/integration/defence/judge"
	"github.com/tidegate/tidegate/integration/defence/traffic"
	"github.com/tidegate/tidegate/internal/notify"
	"github.com/tidegate/tidegate/internal/testing/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// trace records the signals, verdicts, rule changes and incidents of one network. In verbose mode it
// also prints them, each with its second and scenario.
type trace struct {
	out io.Writer // nil if nothing is printed
	// repeats is true if signals are printed even when their verdict has not changed.
	repeats   bool
	scenarios []*traffic.Scenario
	decisions *record.Record
	second    int
	attacks   map[string]*tracedAttack
	incidents map[string]string // last printed state, by incident ID
}

// tracedAttack holds the signals and verdicts that the trace has seen for one attack ID.
type tracedAttack struct {
	scenario string
	verdict  *pb.Verdict
	last     *pb.Signal // latest signal, excluding end signals
	// verdicts holds each verdict whose code or mitigation differed from the previous one.
	verdicts []*pb.Verdict
}

// lastSignals returns the latest signal, other than an end signal, of each attack in a scenario.
func (t *trace) lastSignals(scenario string) (signals []*pb.Signal) {
	for _, id := range slices.Sorted(maps.Keys(t.attacks)) {
		if attack := t.attacks[id]; attack.scenario == scenario {
			signals = append(signals, attack.last)
		}
	}
	return signals
}

// countVerdicts adds a scenario's mitigations and reason codes to its score.
func (t *trace) countVerdicts(score *judge.Score) {
	mitigations := map[string]bool{}
	score.Codes = map[string]int{}
	for _, attack := range t.attacks {
		if attack.scenario != score.Scenario {
			continue
		}
		for _, verdict := range attack.verdicts {
			score.Codes[verdict.GetCode()]++
			mitigations[verdict.GetMitigation()] = true
		}
	}
	delete(mitigations, "")
	score.Mitigations = len(mitigations)
}

func (t *trace) printf(scenario, format string, args ...any) {
	if t.out != nil {
		fmt.Fprintf(t.out, "%4d %s: %s\n", t.second, scenario, fmt.Sprintf(format, args...))
	}
}

func (t *trace) printScenarios() {
	for _, s := range t.scenarios {
		first := s.Customers[0]
		t.printf(s.Name, "starts at %d; %d customers from %s %s; line %g Mbps; 1:%d",
			s.Start, len(s.Customers), first.ID, first.Prefix, s.LineMbps, s.Sampling)
	}
}

// Write prints one log line. It implements io.Writer for the logger.
func (t *trace) Write(line []byte) (int, error) {
	t.printf("log", "%s", line[:len(line)-1])
	return len(line), nil
}

func (t *trace) logger() *slog.Logger {
	if t.out == nil {
		return slog.New(slog.DiscardHandler)
	}
	withoutTime := func(_ []string, attr slog.Attr) slog.Attr {
		if attr.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return attr
	}
	return slog.New(slog.NewTextHandler(t, &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: withoutTime}))
}

// findScenarioName returns the name of the first scenario that has a customer for which the given
// function returns true, or "nobody" if there is none.
func (t *trace) findScenarioName(touches func(*traffic.Customer) bool) string {
	for _, scenario := range t.scenarios {
		if slices.ContainsFunc(scenario.Customers, touches) {
			return scenario.Name
		}
	}
	return "nobody"
}

func (t *trace) recordVerdict(signal *pb.Signal, verdict *pb.Verdict) {
	attack := t.attacks[signal.GetAttackId()]
	if attack == nil {
		attack = &tracedAttack{scenario: t.findScenarioName(func(c *traffic.Customer) bool {
			return slices.ContainsFunc(targetsOf(signal), c.Prefix.Overlaps)
		})}
		t.attacks[signal.GetAttackId()] = attack
	}
	t.decisions.AddSignal(attack.scenario, t.second, signal, verdict)
	if signal.GetKind() != pb.SignalKind_SIGNAL_KIND_END {
		attack.last = signal
	}
	if verdict.GetCode() != attack.verdict.GetCode() || verdict.GetMitigation() != attack.verdict.GetMitigation() {
		attack.verdicts = append(attack.verdicts, verdict)
	}
	changed := !proto.Equal(verdict, attack.verdict)
	attack.verdict = verdict
	if t.out != nil && (changed || t.repeats) {
		t.printf(attack.scenario, "signal %s", prototext.MarshalOptions{}.Format(signal))
		t.printf(attack.scenario, "verdict %s %s: %s", verdict.GetMitigation(), verdict.GetCode(), verdict.GetText())
	}
}

// scenarioOf returns the name of the scenario to which a customer belongs.
func (t *trace) scenarioOf(customer string) string {
	return t.findScenarioName(func(c *traffic.Customer) bool { return c.ID == customer })
}

// recordIncidents records the changes of the incidents and alerts in the current second.
func (t *trace) recordIncidents(incidents []*pb.Incident, alerts []notify.Alert) {
	var labels []map[string]string
	for _, alert := range alerts {
		labels = append(labels, alert.Labels)
	}
	t.decisions.AddIncidents(t.second, incidents, t.scenarioOf)
	t.decisions.AddAlerts(t.second, labels, t.scenarioOf)
}

// printIncidentChange prints an incident if its state has changed since it was last printed.
func (t *trace) printIncidentChange(i *pb.Incident) {
	if t.out == nil {
		return
	}
	state := fmt.Sprintf("%s %s %s (%s) ended=%t", i.GetKind(), i.GetState(), i.GetStatus(), i.GetAssessment().GetReason(), i.GetEnded() != nil)
	if t.incidents[i.GetId()] != state {
		t.incidents[i.GetId()] = state
		t.printf(t.scenarioOf(i.GetCustomer()), "incident %s %s: %s %s", i.GetId(), state, i.GetWhy(), i.GetHarm().GetText())
	}
}

func targetsOf(signal *pb.Signal) (targets []netip.Prefix) {
	for _, text := range signal.GetTargets() {
		if prefix, err := netip.ParsePrefix(text); err == nil {
			targets = append(targets, prefix)
		}
	}
	return targets
}

// recordRuleChanges prints and records each rule that was removed or added between the two tables.
func (t *trace) recordRuleChanges(before, after judge.Table) {
	missing := func(sign string, some, others judge.Table) {
		for _, rule := range some {
			if slices.Contains(others, rule) {
				continue
			}
			scenario := t.findScenarioName(func(c *traffic.Customer) bool { return judge.Table{rule}.Touching(c.Prefix) != nil })
			t.printf(scenario, "%s %s", sign, rule.Text)
			t.decisions.AddRule(scenario, t.second, sign, rule.Text)
		}
	}
	missing("-", before, after)
	missing("+", after, before)
}
