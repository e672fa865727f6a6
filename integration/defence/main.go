// Command defence plays attacks and legitimate surges through the decoder, the detector and the policy engine in simulated time,
// and scores the rules against the true traffic. README.md explains scenarios and scores.
package main

import (
	"cmp"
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
	"time"

	"golang.org/x/sync/errgroup"
)

// cesnetCalm is the seconds for which the rate before a peak is played.
const cesnetCalm = 150

var errHarm = errors.New("a run has an outcome WORSE, a false alarm, a touched link or a missed control")

// flags is the command line.
type flags struct {
	template                       run
	sets, exports, profiles, seeds string
	policies, cpuProfile           string
	verbose, brief, json           bool
	jobs                           int
}

func main() {
	if err := execute(context.Background(), os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "defence:", err)
		os.Exit(1)
	}
}

func parseFlags(args []string) (*flags, error) {
	var f flags
	r := &f.template
	set := flag.NewFlagSet("defence", flag.ExitOnError)
	set.StringVar(&f.sets, "set", "", "names or paths of sets, with commas; default: the runs of make defence")
	set.StringVar(&r.Only, "only", "", "regular expression: play only these scenarios")
	set.StringVar(&f.seeds, "seed", "1", "seeds, with commas")
	set.StringVar(&f.exports, "export", "sflow", "sflow, ipfix10 or ipfix60, with commas")
	set.StringVar(&f.profiles, "profile", "", "router profiles, with commas; default: bird, or the scenario's own")
	set.IntVar(&r.Calm, "calm", 120, "seconds before the first event")
	set.IntVar(&r.Seconds, "seconds", 300, "seconds of the whole run")
	set.DurationVar(&r.History, "history", 0, "usual traffic before the run, with a daily rhythm, such as 24h")
	set.BoolVar(&r.Outbound, "outbound", false, "sample what customers send, too")
	set.BoolVar(&r.ICMPTypes, "icmp", false, "obey the key icmp; otherwise all ICMP is echo requests")
	set.BoolVar(&r.Adaptive, "adaptive", false, "senders with congestion control slow down when they lose packets")
	set.BoolVar(&r.NoCapacity, "no-capacity", false, "customers have no capacity in the inventory")
	set.StringVar(&r.cesnet, "cesnet", "", "path of hosts.csv.gz, an extract of CESNET-TimeSeries24: replay its peaks")
	set.StringVar(&r.scenarios, "scenarios", "integration/defence/scenarios", "directory of the sets")
	set.StringVar(&f.policies, "policies", "cmd/tidegate/defaults/policies.yaml", "file of policies")
	set.BoolVar(&f.verbose, "v", false, "print the log, signals, verdicts and rule changes by second, and every service's shares")
	set.BoolVar(&r.repeats, "vv", false, "like -v, and also signals that get the same verdict again")
	set.BoolVar(&f.brief, "brief", false, "print only the summary")
	set.BoolVar(&f.json, "json", false, "print all scores as JSON")
	set.IntVar(&f.jobs, "jobs", runtime.GOMAXPROCS(0), "runs at a time")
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
	f.verbose = f.verbose || r.repeats
	var err error
	r.policies, err = os.ReadFile(f.policies)
	return &f, err
}

// variants returns the runs that the flags ask for, without their seeds.
func (f *flags) variants() (runs []run) {
	// add returns the new run, which stays valid until the next call.
	add := func(set, export, profile string) *run {
		r := f.template
		r.Set = set
		r.Export = export
		r.Profile = profile
		runs = append(runs, r)
		return &runs[len(runs)-1]
	}
	if f.template.cesnet != "" {
		for _, noCapacity := range []bool{false, true} {
			r := add("cesnet", f.exports, f.profiles)
			r.NoCapacity = noCapacity
			r.Calm = cesnetCalm
		}
		return runs
	}
	if f.sets != "" {
		for set := range strings.SplitSeq(f.sets, ",") {
			for export := range strings.SplitSeq(f.exports, ",") {
				for profile := range strings.SplitSeq(f.profiles, ",") {
					add(set, export, profile)
				}
			}
		}
		return runs
	}
	add("hard", "sflow", "")
	add("hard", "ipfix10", "")
	add("surges", "sflow", "")
	add("surges", "ipfix60", "")
	for _, profile := range []string{"", "junos-mx", "iosxr-asr9k", "iosxr-ncs5500", "sros-7750", "eos"} {
		add("open", "sflow", profile)
	}
	add("small", "sflow", "")
	add("other", "sflow", "")
	for _, set := range []string{"hard", "surges"} {
		r := add(set, "sflow", "")
		r.Outbound = true
		r.ICMPTypes = true
		r.Adaptive = true
	}
	// A day takes long to play, so only a few customers with little traffic get one.
	r := add("hard", "sflow", "")
	r.History = 24 * time.Hour
	r.Only = cmp.Or(r.Only, "probe|thin-service|schools")
	return runs
}

func (f *flags) runs() (runs []*run, err error) {
	for _, variant := range f.variants() {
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
	runs, err := f.runs()
	if err != nil {
		return err
	}
	var group errgroup.Group
	group.SetLimit(max(f.jobs, 1))
	for _, r := range runs {
		group.Go(func() error { return r.play(ctx) })
	}
	if err := group.Wait(); err != nil {
		return err
	}
	runs = slices.DeleteFunc(runs, func(r *run) bool { return len(r.Scores) == 0 })
	if len(runs) == 0 {
		return fmt.Errorf("no scenario matches %q", f.template.Only)
	}
	if err := f.print(out, runs); err != nil {
		return err
	}
	if slices.ContainsFunc(runs, func(r *run) bool { return !r.passes() }) {
		return errHarm
	}
	return nil
}

func (f *flags) print(out io.Writer, runs []*run) error {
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
