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
	"github.com/tidegate/tidegate/integration/record"
)

// run is one set, played once, and its result.
type run struct {
	Set     string `json:"set"`
	Export  string `json:"export"`
	Profile string `json:"profile,omitempty"` // of all filtering routers; empty: as the scenarios say
	traffic.Options
	Seconds    int           `json:"seconds"`
	History    time.Duration `json:"history,omitempty"` // of usual traffic before second 0
	NoCapacity bool          `json:"no_capacity,omitempty"`
	Capacity   float64       `json:"capacity"`           // in the inventory, in multiples of the line
	Counters   bool          `json:"counters,omitempty"` // of the customers' ports are exported
	Probes     string        `json:"probes,omitempty"`   // how links answer; empty: they are not probed
	Twice      bool          `json:"twice,omitempty"`    // a core router samples everything again
	Delay      int           `json:"delay,omitempty"`    // seconds until routers obey a change
	Only       string        `json:"only,omitempty"`     // a pattern of scenario names

	Summary  judge.Summary `json:"summary"`
	Scores   []judge.Score `json:"scores"`
	Failures []string      `json:"failures,omitempty"`

	target    target
	scenarios string // the directory of the sets
	cesnet    string // the path of an extract, in place of a set
	recordDir string // where the decision record is written; empty: nowhere
	policies  []byte
	verbose   io.Writer
	repeats   bool
}

// reaction is how many seconds late the reference rules come.
func (r *run) reaction() int {
	return map[string]int{"sflow": 3, "ipfix10": 13, "ipfix60": 22}[r.Export] + r.Delay
}

func (r *run) load() ([]*traffic.Scenario, error) {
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

func (r *run) play(ctx context.Context) error {
	scenarios, err := r.load()
	if err != nil {
		return err
	}
	var names []string
	for _, scenario := range scenarios {
		names = append(names, scenario.Name)
	}
	decisions := record.New(names...)
	for _, group := range networks(scenarios) {
		if err := r.playNetwork(ctx, group, decisions); err != nil {
			return fmt.Errorf("%s, %s: %w", r.title(), group[0].Name, err)
		}
	}
	slices.SortFunc(r.Scores, func(a, b judge.Score) int { return strings.Compare(a.Scenario, b.Scenario) })
	r.Summary = judge.Summarize(r.Scores)
	r.Failures = r.failures()
	if r.recordDir == "" {
		return nil
	}
	return decisions.Write(filepath.Join(r.recordDir, r.recordPath()))
}

// networks gives each scenario with an edge a network of its own, and one to all others.
func networks(scenarios []*traffic.Scenario) (groups [][]*traffic.Scenario) {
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

func (r *run) playNetwork(ctx context.Context, scenarios []*traffic.Scenario, decisions *record.Record) error {
	trace := &trace{
		out:       r.verbose,
		repeats:   r.repeats,
		scenarios: scenarios,
		decisions: decisions,
		attacks:   map[string]*tracedAttack{},
		incidents: map[string]string{},
	}
	trace.begin()
	n, err := newNetwork(r, scenarios, trace)
	if err != nil {
		return err
	}
	for second := -int(r.History.Seconds()); second < r.Seconds; second++ {
		if err := n.play(ctx, second); err != nil {
			return err
		}
	}
	for i, meter := range n.meters {
		score, err := meter.Score(r.reaction())
		if err != nil {
			return err
		}
		reports := trace.reports(score.Scenario)
		trace.countVerdicts(&score)
		score.Reports = len(reports)
		score.Reported = len(reports) > 0
		if score.Reported && score.Goal == traffic.Defend && score.Verdict != judge.Defended {
			score.WouldDefend, err = wouldDefend(scenarios[i], reports, r.Seconds)
			if err != nil {
				return err
			}
		}
		r.Scores = append(r.Scores, score)
	}
	return nil
}

// title names the set and what is special about the run.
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
