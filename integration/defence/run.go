package main

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/integration/defence/judge"
	"github.com/tidegate/tidegate/integration/defence/traffic"
	"github.com/tidegate/tidegate/internal/testing/record"
)

// run holds the settings and the results of one simulation of a set of scenarios.
type run struct {
	Set    string `json:"set"`
	Export string `json:"export"`
	// Profile is the router profile of all filtering routers. If it is empty, each scenario's own
	// profile applies.
	Profile string `json:"profile,omitempty"`
	traffic.Options
	Seconds int `json:"seconds"`
	// History is the duration of normal traffic that is played before second 0.
	History    time.Duration `json:"history,omitempty"`
	NoCapacity bool          `json:"no_capacity,omitempty"`
	// Capacity is the customers' capacity in the inventory, as a multiple of their real line rate.
	Capacity float64 `json:"capacity"`
	// Counters is true if the counters of the customers' ports are exported.
	Counters bool `json:"counters,omitempty"`
	// Probes selects how links respond to probes. If it is empty, they are not probed.
	Probes string `json:"probes,omitempty"`
	// Twice is true if a core router samples all traffic a second time.
	Twice bool `json:"twice,omitempty"`
	// Delay is the number of seconds until routers apply a rule change.
	Delay int `json:"delay,omitempty"`
	// Only is a regular expression that selects scenarios by name.
	Only string `json:"only,omitempty"`

	Summary  judge.Summary `json:"summary"`
	Scores   []judge.Score `json:"scores"`
	Failures []string      `json:"failures,omitempty"`

	target    target
	scenarios string // directory of the scenario sets
	// cesnet is the path of a CESNET-TimeSeries24 extract to play instead of a set.
	cesnet string
	// recordDir is the directory for the decision record. If it is empty, no record is written.
	recordDir string
	policies  []byte
	verbose   io.Writer
	repeats   bool
}

// referenceDelay returns the number of seconds after the start of an event at which the reference
// rules take effect. It depends on the export format and on the routers' delay (r.Delay).
func (r *run) referenceDelay() int {
	return map[string]int{"sflow": 3, "ipfix10": 13, "ipfix60": 22}[r.Export] + r.Delay
}

func (r *run) loadScenarios() ([]*traffic.Scenario, error) {
	names, err := regexp.Compile(r.Only)
	if err != nil {
		return nil, err
	}
	if r.cesnet != "" {
		scenarios, err := traffic.LoadCESNET(r.cesnet, r.Options)
		if err != nil {
			return nil, err
		}
		return slices.DeleteFunc(scenarios, func(s *traffic.Scenario) bool { return !names.MatchString(s.Name) }), nil
	}
	directory := r.Set
	if !strings.Contains(directory, "/") {
		directory = filepath.Join(r.scenarios, r.Set)
	}
	return traffic.Load(directory, names, r.Options)
}

// simulateScenarios simulates the run's scenarios, stores their scores and failures in r, and writes the
// decision record if one was requested.
func (r *run) simulateScenarios(ctx context.Context) error {
	scenarios, err := r.loadScenarios()
	if err != nil {
		return err
	}
	var names []string
	for _, scenario := range scenarios {
		names = append(names, scenario.Name)
	}
	decisions := record.New(names...)
	for _, group := range groupByNetwork(scenarios) {
		if err := r.simulateNetwork(ctx, group, decisions); err != nil {
			return fmt.Errorf("%s, %s: %w", r.title(), group[0].Name, err)
		}
	}
	slices.SortFunc(r.Scores, func(a, b judge.Score) int { return strings.Compare(a.Scenario, b.Scenario) })
	r.Summary = judge.Summarize(r.Scores)
	r.Failures = r.unmetRequirements()
	if r.recordDir == "" {
		return nil
	}
	return decisions.Write(filepath.Join(r.recordDir, r.recordPath()))
}

// groupByNetwork returns a separate group for each scenario that has its own edge router settings,
// and one common group for all others.
func groupByNetwork(scenarios []*traffic.Scenario) (groups [][]*traffic.Scenario) {
	var common []*traffic.Scenario
	for _, scenario := range scenarios {
		if scenario.Edge == nil {
			common = append(common, scenario)
		} else {
			groups = append(groups, []*traffic.Scenario{scenario})
		}
	}
	if len(common) > 0 {
		groups = append(groups, common)
	}
	return groups
}

func (r *run) simulateNetwork(ctx context.Context, scenarios []*traffic.Scenario, decisions *record.Record) error {
	trace := &trace{
		out:       r.verbose,
		repeats:   r.repeats,
		scenarios: scenarios,
		decisions: decisions,
		attacks:   map[string]*tracedAttack{},
		incidents: map[string]string{},
	}
	trace.printScenarios()
	n, err := newNetwork(r, scenarios, trace)
	if err != nil {
		return err
	}
	for second := -int(r.History.Seconds()); second < r.Seconds; second++ {
		if err := n.simulateSecond(ctx, second); err != nil {
			return err
		}
	}
	for i, meter := range n.meters {
		score, err := meter.Score(r.referenceDelay())
		if err != nil {
			return err
		}
		reports := trace.lastSignals(score.Scenario)
		trace.countVerdicts(&score)
		score.Reports = len(reports)
		score.Reported = len(reports) > 0
		if score.Reported && score.Goal == traffic.Defend && score.Verdict != judge.Defended {
			score.WouldDefend, err = suggestedRulesWouldDefend(scenarios[i], reports, r.Seconds)
			if err != nil {
				return err
			}
		}
		r.Scores = append(r.Scores, score)
	}
	return nil
}

// title returns the name of the set and the export format, followed by the run's non-default
// options.
func (r *run) title() string {
	words := []string{r.Set, r.Export}
	add := func(applies bool, word string) {
		if applies {
			words = append(words, word)
		}
	}
	add(r.Profile != "", r.Profile)
	add(r.Only != "", r.Only)
	add(r.Outbound, "outbound")
	add(r.ICMPTypes, "icmp")
	add(!r.Adaptive, "no back-off")
	add(r.StrictBackOff, "strict back-off")
	add(!r.Framing, "no framing")
	add(r.Filtered, "filtered")
	add(r.Twice, "sampled twice")
	add(r.Counters, "counters")
	add(r.Probes != "", "probes "+r.Probes)
	add(r.Daily, "daily")
	add(r.Delay > 0, fmt.Sprintf("delay %d s", r.Delay))
	add(r.Ingress != nil, fmt.Sprintf("%d routers", r.Ingress.Routers()))
	add(r.Capacity != 1, fmt.Sprintf("capacity x %g", r.Capacity))
	add(r.NoCapacity, "no capacity")
	add(r.History > 0, fmt.Sprintf("history %gh", r.History.Hours()))
	return strings.Join(words, ", ")
}
