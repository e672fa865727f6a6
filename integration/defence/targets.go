package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/integration/defence/judge"
	"github.com/tidegate/tidegate/integration/defence/traffic"
	"github.com/tidegate/tidegate/internal/lab/truth"
)

// target is a standard benchmark run with the result that it must reach. The zero value has no
// minimum, and only requires that the run does no harm.
type target struct {
	name      string
	args      string
	minOnline int // minimum scenarios with the outcome Online
	// forbidsLimits is true if not even a fair rate limit on a flash crowd is acceptable.
	forbidsLimits bool
	minDefended   int // minimum number of defended attacks
	// mustPageIfNotOnline is true if a page is required in each scenario whose outcome is not
	// judge.Online.
	mustPageIfNotOnline bool
	// capacityUnderstated is true if the inventory understates the line capacities. Rate limits,
	// pages and one WORSE outcome are then tolerated.
	capacityUnderstated bool
}

// targets returns the runs that `make defence` plays. Scenarios numbered 21 and above are
// legitimate events.
func targets() []target {
	return []target{
		{name: "online", args: "-set hard", minOnline: 19},
		{name: "online", args: "-set fresh", minOnline: 9},
		{name: "untidy", args: "-set untidy", minOnline: 4},
		{name: "untidy", args: "-set hard -only ^(10|16) -ingress 64,4,4,4,4,4,4,4,4,4", minOnline: 2},
		{name: "high-capacity", args: "-set fresh -only ^[01] -no-capacity", minOnline: 8, mustPageIfNotOnline: true},
		{name: "high-capacity", args: "-set fresh -only ^[01] -capacity 10", minOnline: 8, mustPageIfNotOnline: true},
		{name: "low-capacity", args: "-set fresh -only ^[23] -capacity 0.5", capacityUnderstated: true},
		{name: "no-backoff", args: "-set hard -adaptive=false -framing=false", minOnline: 18},
		// Scenario 18 counts as online only with a limit of about 900 Mbps of tiny packets, which
		// would overload a real 1 Gbps line.
		{name: "no-backoff", args: "-set open -adaptive=false -framing=false", minOnline: 16, minDefended: 13, mustPageIfNotOnline: true},
		{name: "no-backoff", args: "-set surges -adaptive=false -framing=false", forbidsLimits: true},
		{name: "counters", args: "-set untidy -counters", minOnline: 4},
		{name: "counters", args: "-set fresh -only ^[01] -capacity 10 -counters", minOnline: 8, mustPageIfNotOnline: true},
		{name: "counters", args: "-set fresh -only ^[23] -capacity 0.5 -counters", capacityUnderstated: true},
		{name: "strict-backoff", args: "-set hard -strict-backoff", minOnline: 19},
		{name: "strict-backoff", args: "-set fresh -strict-backoff", minOnline: 9},
		{name: "strict-backoff", args: "-set untidy -strict-backoff", minOnline: 4},
		{name: "probes", args: "-set fresh -no-capacity -probes answer", minOnline: 9},
		{name: "probes", args: "-set hard -probes answer", minOnline: 19},
		{name: "probes", args: "-set untidy -capacity 10 -probes answer", minOnline: 3, mustPageIfNotOnline: true},
		{name: "probes", args: "-set surges -no-capacity -probes swamped", forbidsLimits: true},
		{name: "probes", args: "-set fresh -only ^[01] -capacity 10 -probes spared", minOnline: 8, mustPageIfNotOnline: true},
		{name: "sets", args: "-set open", minOnline: 16},
		{name: "sets", args: "-set small", minOnline: 17},
		{name: "sets", args: "-set surges", forbidsLimits: true},
		{name: "sets", args: "-set other", minOnline: 14},
		{name: "sets", args: "-set loop", minOnline: 11},
		{name: "sets", args: "-set mixed", minOnline: 10},
		{name: "servers", args: "-set servers -seconds 420 -probes answer", minOnline: 6},
		{name: "servers", args: "-set servers -seconds 420 -capacity 10", minOnline: 5, mustPageIfNotOnline: true},
		{name: "firewall", args: "-set firewall -probes answer", minOnline: 6, forbidsLimits: true},
		{name: "exports", args: "-set hard -export ipfix10", minOnline: 19},
		{name: "exports", args: "-set surges -export ipfix60", forbidsLimits: true},
		{name: "exports", args: "-set hard -outbound -icmp", minOnline: 19},
		{name: "exports", args: "-set surges -outbound -icmp", forbidsLimits: true},
		{name: "profiles", args: "-set open -profile junos-mx,iosxr-asr9k,iosxr-ncs5500,sros-7750", minOnline: 16},
		{name: "profiles", args: "-set open -profile eos", minOnline: 13},
		// Simulating a day is slow, so only a few customers with little traffic get a history.
		{name: "history", args: "-set hard -only probe|thin-service|schools -history 24h", minOnline: 2},
	}
}

func targetNames() (names []string) {
	for _, t := range targets() {
		names = append(names, t.name)
	}
	return slices.Compact(names)
}

// targetRuns returns the runs of the targets that the flag -target names, or of all targets. Flags
// on the command line override a target's own flags.
func (f *flags) targetRuns() (runs []run, err error) {
	names := targetNames()
	if f.targets != "" {
		names = strings.Split(f.targets, ",")
	}
	for _, name := range names {
		if !slices.Contains(targetNames(), name) {
			return nil, fmt.Errorf("-target %q is not one of %s", name, strings.Join(targetNames(), ", "))
		}
	}
	for _, t := range targets() {
		if !slices.Contains(names, t.name) {
			continue
		}
		own, err := parseFlags(append(strings.Fields(t.args), f.args...))
		if err != nil {
			return nil, err
		}
		if f.template.Only != "" { // The minimum counts apply only to complete sets.
			t.minOnline = 0
			t.minDefended = 0
		}
		own.template.target = t
		own.template.verbose = f.template.verbose
		runs = append(runs, own.runsForSets()...)
	}
	return runs, nil
}

// unmetRequirements returns a message for each requirement that the run does not meet.
func (r *run) unmetRequirements() (failures []string) {
	check := func(failed bool, format string, args ...any) {
		if failed {
			failures = append(failures, fmt.Sprintf(format, args...))
		}
	}
	check(r.Summary.Online < r.target.minOnline, "fewer than %d online", r.target.minOnline)
	check(r.Summary.Defended < r.target.minDefended, "fewer than %d defended", r.target.minDefended)
	toleratesWorse := r.target.capacityUnderstated && r.Summary.Worse == 1
	for _, s := range r.Scores {
		check(s.Outcome == judge.Worse && !toleratesWorse, "%s is WORSE", s.Scenario)
		check(s.Discarded, "%s is legitimate, and was discarded", s.Scenario)
		check(s.FalseAlarm && !s.Discarded && !r.target.capacityUnderstated, "%s is a false alarm", s.Scenario)
		check(s.Verdict == judge.Limited && r.target.forbidsLimits, "%s has a limit", s.Scenario)
		check(s.Verdict == judge.LinkTouched, "%s has a rule on its link", s.Scenario)
		check(s.Scenario == traffic.Control && s.Outcome != judge.Online, "the control was missed")

		silent := s.Outcome != judge.Online && s.Operator.FirstPage < 0
		check(silent && r.target.mustPageIfNotOnline, "%s is not online, and pages nobody", s.Scenario)
		check(s.Operator.Unpaged, "%s is offline without a page", s.Scenario)
		check(s.Operator.HeldOffline, "%s is shown as held while it is offline", s.Scenario)
		toleratedPage := r.target.capacityUnderstated && s.Operator.Untruths == truth.PagedThoughBack
		check(s.Operator.Untruths != "" && !toleratedPage, "%s %s", s.Scenario, s.Operator.Untruths)
		check(s.Operator.NeedlessPage && !r.target.capacityUnderstated, "%s pages needlessly", s.Scenario)
		check(s.Verdict == judge.Limited && s.Operator.Incidents == 0, "%s is limited without an incident", s.Scenario)
		check(s.Operator.Incidents > 1, "%s has %d incidents for one customer", s.Scenario, s.Operator.Incidents)
	}
	return failures
}
