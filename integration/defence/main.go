// Command defence is a benchmark that plays attacks and legitimate surges through the flow decoder,
// the detector and the policy engine in simulated time. It scores the resulting rules against the
// known, true traffic.
//
// Package traffic generates the packets, package export encodes them as sFlow or IPFIX, and package
// judge applies and scores the rules. README.md explains the scenarios and the scores.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

// cesnetCalmSeconds is the number of seconds of normal traffic that precede each peak from the
// CESNET-TimeSeries24 data set.
const cesnetCalmSeconds = 150

var errRunFailed = errors.New("a run did harm or missed its target")

// flags holds the parsed command line.
type flags struct {
	args                           []string
	targets                        string
	template                       run
	sets, exports, profiles, seeds string
	policies, cpuProfile           string
	verbose, brief, json           bool
	jobs                           int
}

func main() {
	err := execute(context.Background(), os.Args[1:], os.Stdout)
	if err == nil {
		return
	}
	fmt.Fprintln(os.Stderr, "defence:", err)
	if errors.Is(err, errRunFailed) {
		os.Exit(1)
	}
	os.Exit(2)
}

func parseFlags(args []string) (*flags, error) {
	f := flags{args: args}
	r := &f.template
	set := flag.NewFlagSet("defence", flag.ExitOnError)
	set.StringVar(&f.sets, "set", "", "comma-separated names or paths of scenario sets; default: the sets of the targets")
	set.StringVar(&f.targets, "target", "", "comma-separated names of standard runs; default: "+strings.Join(targetNames(), ","))
	set.StringVar(&r.Only, "only", "", "run only the scenarios that match this regular expression")
	set.StringVar(&f.seeds, "seed", "1", "comma-separated random seeds")
	set.StringVar(&f.exports, "export", "sflow", "comma-separated flow export formats: sflow, ipfix10 or ipfix60")
	set.StringVar(&f.profiles, "profile", "", "comma-separated router profiles; default: bird, or the scenario's own")
	set.IntVar(&r.Calm, "calm", 120, "seconds before the first event")
	set.IntVar(&r.Seconds, "seconds", 300, "duration of the whole run in seconds")
	set.DurationVar(&r.History, "history", 0, "duration of normal traffic with a daily pattern before the run, such as 24h")
	set.BoolVar(&r.Outbound, "outbound", false, "also sample the customers' outbound traffic")
	set.BoolVar(&r.ICMPTypes, "icmp", false, "use the ICMP types in the scenario's icmp key; otherwise all ICMP packets are echo requests")
	set.BoolVar(&r.Adaptive, "adaptive", true, "senders with congestion control slow down when they lose packets")
	set.BoolVar(&r.StrictBackOff, "strict-backoff", false, "senders with congestion control back off at any loss above 1 %")
	set.BoolVar(&r.Framing, "framing", true, "lines carry 38 bytes of Ethernet framing for each packet")
	set.BoolVar(&r.Counters, "counters", false, "list the customers' ports in the inventory, and export their counters by sFlow every 20 s")
	set.StringVar(&r.Probes, "probes", "", "simulate link probes: answer (3 % loss), swamped (40 % loss during the event) or spared (never show congestion)")
	set.BoolVar(&r.Twice, "twice", false, "a core router behind the filter samples everything again")
	set.BoolVar(&r.Filtered, "filtered", false, "all routers sample behind their filter")
	set.IntVar(&r.Delay, "delay", 0, "seconds until routers apply a rule change; also delays the reference rules")
	set.BoolVar(&r.Daily, "daily", false, "continue the daily traffic pattern during the run")
	set.Float64Var(&r.Night, "night", traffic.DefaultNight, "normal traffic at night, as a fraction of the traffic at noon")
	set.Func("ingress", "percent of the sources at each ingress router, such as 60,25,10,5", func(text string) (err error) {
		r.Ingress, err = traffic.ParseIngress(text)
		return err
	})
	set.Float64Var(&r.Capacity, "capacity", 1, "capacity in the inventory, as a multiple of the line's real capacity")
	set.BoolVar(&r.NoCapacity, "no-capacity", false, "customers have no capacity in the inventory")
	set.StringVar(&r.cesnet, "cesnet", "", "path of hosts.csv.gz, an extract of CESNET-TimeSeries24: replay its peaks")
	set.StringVar(&r.scenarios, "scenarios", "integration/defence/scenarios", "directory that contains the scenario sets")
	set.StringVar(&f.policies, "policies", "cmd/tidegate/defaults/policies.yaml", "YAML file with the policies")
	set.BoolVar(&f.verbose, "v", false, "print the log, signals, verdicts and rule changes by second, and every service's shares")
	set.BoolVar(&r.repeats, "vv", false, "like -v, and also signals that get the same verdict again")
	set.BoolVar(&f.brief, "brief", false, "print only the summary")
	set.BoolVar(&f.json, "json", false, "print all scores as JSON")
	set.StringVar(&r.recordDir, "record", "", "write the decision record to this directory")
	set.IntVar(&f.jobs, "jobs", runtime.GOMAXPROCS(0), "number of runs to simulate in parallel")
	set.StringVar(&f.cpuProfile, "cpuprofile", "", "write a CPU profile to this file")
	if err := set.Parse(args); err != nil {
		return nil, err
	}
	if set.NArg() > 0 {
		return nil, fmt.Errorf("%q is not a flag; see -help", set.Arg(0))
	}
	if r.Calm < 0 || r.Seconds <= r.Calm+20 {
		return nil, errors.New("-seconds must be more than -calm + 20")
	}
	if valid := r.Capacity > 0 && r.Night > 0 && r.Delay >= 0; !valid {
		return nil, errors.New("-capacity and -night must be positive, and -delay must not be negative")
	}
	if !slices.Contains(probeModes(), r.Probes) {
		return nil, fmt.Errorf("-probes %q is not one of answer, swamped, spared", r.Probes)
	}
	f.verbose = f.verbose || r.repeats
	var err error
	r.policies, err = os.ReadFile(f.policies)
	return &f, err
}

// runsForSets returns a run for each combination of scenario set, export format and router profile
// that the flags list.
func (f *flags) runsForSets() (runs []run) {
	for set := range strings.SplitSeq(f.sets, ",") {
		for export := range strings.SplitSeq(f.exports, ",") {
			for profile := range strings.SplitSeq(f.profiles, ",") {
				r := f.template
				r.Set = set
				r.Export = export
				r.Profile = profile
				runs = append(runs, r)
			}
		}
	}
	return runs
}

// runsWithoutSeeds returns the runs that the flags select, before they are multiplied by the seeds.
func (f *flags) runsWithoutSeeds() ([]run, error) {
	switch {
	case f.sets != "" && f.targets != "":
		return nil, errors.New("give either -set or -target")
	case f.template.cesnet != "":
		var runs []run
		for _, r := range f.runsForSets() {
			r.Set = "cesnet"
			r.Calm = cesnetCalmSeconds
			runs = append(runs, r)
			r.NoCapacity = true
			runs = append(runs, r)
		}
		return runs, nil
	case f.sets != "":
		return f.runsForSets(), nil
	}
	return f.targetRuns()
}

func (f *flags) selectedRuns() (runs []*run, err error) {
	variants, err := f.runsWithoutSeeds()
	if err != nil {
		return nil, err
	}
	for _, variant := range variants {
		for seed := range strings.SplitSeq(f.seeds, ",") {
			r := variant
			r.Seed, err = strconv.Atoi(seed)
			if err != nil {
				return nil, fmt.Errorf("-seed %q is not a number", seed)
			}
			runs = append(runs, &r)
		}
	}
	return runs, nil
}

func execute(ctx context.Context, args []string, out io.Writer) (err error) {
	f, err := parseFlags(args)
	if err != nil {
		return err
	}
	if f.cpuProfile != "" {
		file, err := os.Create(f.cpuProfile)
		if err != nil {
			return err
		}
		if err := pprof.StartCPUProfile(file); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	if f.verbose {
		f.template.verbose = out
		f.jobs = 1
	}
	runs, err := f.selectedRuns()
	if err != nil {
		return err
	}
	if f.template.recordDir != "" {
		if err := checkRecordPaths(runs); err != nil {
			return err
		}
	}
	var group errgroup.Group
	group.SetLimit(max(f.jobs, 1))
	for _, r := range runs {
		group.Go(func() error { return r.simulateScenarios(ctx) })
	}
	if err := group.Wait(); err != nil {
		return err
	}
	runs = slices.DeleteFunc(runs, func(r *run) bool { return len(r.Scores) == 0 })
	if len(runs) == 0 {
		return fmt.Errorf("no scenario matches %q", f.template.Only)
	}
	if err := f.printResults(out, runs); err != nil {
		return err
	}
	if slices.ContainsFunc(runs, func(r *run) bool { return len(r.Failures) > 0 }) {
		return errRunFailed
	}
	return nil
}

func (f *flags) printResults(out io.Writer, runs []*run) error {
	if f.json {
		encoder := json.NewEncoder(out)
		encoder.SetIndent("", " ")
		return encoder.Encode(runs)
	}
	for _, r := range runs {
		if f.brief {
			break
		}
		if err := printScores(out, r, f.verbose); err != nil {
			return err
		}
	}
	return printSummaries(out, runs)
}
