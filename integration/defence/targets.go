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
	name   string
	args   string
	online int // minimum number of online outcomes
	// forbidsLimits is true if not even a fair rate limit on a flash crowd is acceptable.
	noRules  bool
	defended int // minimum number of defended attacks
	// mustPageIfNotOnline is true if each scenario whose outcome is not online must cause a page.
	restPage bool
	// capacityUnderstated is true if the inventory understates the line capacities. Rate limits,
	// pages and one WORSE outcome are then tolerated.
	misled bool
}

// targets returns the runs that `make defence` plays. Scenarios numbered 21 and above are
// legitimate events.
func targets() []target {
	return []target{
		{name: "online", args: "-set hard", online: 19},
		{name: "online", args: "-set fresh", online: 9},
		{name: "untidy", args: "-set untidy", online: 4},
		{name: "untidy", args: "-set hard -only ^(10|16) -ingress 64,4,4,4,4,4,4,4,4,4", online: 2},
		{name: "high-capacity", args: "-set fresh -only ^[01] -no-capacity", online: 8, restPage: true},
		{name: "high-capacity", args: "-set fresh -only ^[01] -capacity 10", online: 8, restPage: true},
		{name: "low-capacity", args: "-set fresh -only ^[23] -capacity 0.5", misled: true},
		{name: "no-backoff", args: "-set hard -adaptive=false -framing=false", online: 18},
		// Scenario 18 counts as online only with a limit of about 900 Mbps of tiny packets, which
		// would overload a real 1 Gbps line.
		{name: "no-backoff", args: "-set open -adaptive=false -framing=false", online: 16, defended: 13, restPage: true},
		{name: "no-backoff", args: "-set surges -adaptive=false -framing=false", noRules: true},
		{name: "counters", args: "-set untidy -counters", online: 4},
		{name: "counters", args: "-set fresh -only ^[01] -capacity 10 -counters", online: 8, restPage: true},
		{name: "counters", args: "-set fresh -only ^[23] -capacity 0.5 -counters", misled: true},
		{name: "strict-backoff", args: "-set hard -strict-backoff", online: 19},
		{name: "strict-backoff", args: "-set fresh -strict-backoff", online: 9},
		{name: "strict-backoff", args: "-set untidy -strict-backoff", online: 4},
		{name: "probes", args: "-set fresh -no-capacity -probes answer", online: 9},
		{name: "probes", args: "-set hard -probes answer", online: 19},
		{name: "probes", args: "-set untidy -capacity 10 -probes answer", online: 3, restPage: true},
		{name: "probes", args: "-set surges -no-capacity -probes swamped", noRules: true},
		{name: "probes", args: "-set fresh -only ^[01] -capacity 10 -probes spared", online: 8, restPage: true},
		{name: "sets", args: "-set open", online: 16},
		{name: "sets", args: "-set small", online: 17},
		{name: "sets", args: "-set surges", noRules: true},
		{name: "sets", args: "-set other", online: 14},
		{name: "sets", args: "-set loop", online: 11},
		{name: "sets", args: "-set mixed", online: 10},
		{name: "exports", args: "-set hard -export ipfix10", online: 19},
		{name: "exports", args: "-set surges -export ipfix60", noRules: true},
		{name: "exports", args: "-set hard -outbound -icmp", online: 19},
		{name: "exports", args: "-set surges -outbound -icmp", noRules: true},
		{name: "profiles", args: "-set open -profile junos-mx,iosxr-asr9k,iosxr-ncs5500,sros-7750", online: 16},
		{name: "profiles", args: "-set open -profile eos", online: 13},
		// Simulating a day is slow, so only a few customers with little traffic get a history.
		{name: "history", args: "-set hard -only probe|thin-service|schools -history 24h", online: 2},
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
			t.online = 0
			t.defended = 0
		}
		own.template.target = t
		own.template.verbose = f.template.verbose
		runs = append(runs, own.setRuns()...)
	}
	return runs, nil
}

// failures returns a message for each requirement that the run does not meet.
func (r *run) failures() (failures []string) {
	check := func(failed bool, format string, args ...any) {
		if failed {
			failures = append(failures, fmt.Sprintf(format, args...))
		}
	}
	check(r.Summary.Online < r.target.online, "fewer than %d online", r.target.online)
	check(r.Summary.Defended < r.target.defended, "fewer than %d defended", r.target.defended)
	toleratesWorse := r.target.misled && r.Summary.Worse == 1
	for _, s := range r.Scores {
		check(s.Outcome == judge.Worse && !toleratesWorse, "%s is WORSE", s.Scenario)
		check(s.Discarded, "%s is legitimate, and was discarded", s.Scenario)
		check(s.FalseAlarm && !s.Discarded && !r.target.misled, "%s is a false alarm", s.Scenario)
		check(s.Verdict == judge.Limited && r.target.noRules, "%s has a limit", s.Scenario)
		check(s.Verdict == judge.LinkTouched, "%s has a rule on its link", s.Scenario)
		check(s.Scenario == traffic.Control && s.Outcome != judge.Online, "the control was missed")

		silent := s.Outcome != judge.Online && s.Operator.FirstPage < 0
		check(silent && r.target.restPage, "%s is not online, and pages nobody", s.Scenario)
		check(s.Operator.Unpaged, "%s is offline without a page", s.Scenario)
		check(s.Operator.HeldOffline, "%s is shown as held while it is offline", s.Scenario)
		misledPage := r.target.misled && s.Operator.Untruths == truth.PagedThoughBack
		check(s.Operator.Untruths != "" && !misledPage, "%s %s", s.Scenario, s.Operator.Untruths)
		check(s.Operator.NeedlessPage && !r.target.misled, "%s pages needlessly", s.Scenario)
		check(s.Verdict == judge.Limited && s.Operator.Incidents == 0, "%s is limited without an incident", s.Scenario)
		check(s.Operator.Incidents > 1, "%s has %d incidents for one customer", s.Scenario, s.Operator.Incidents)
	}
	return failures
}
