// Calm measures tidegate's false alarms. It feeds generated traffic of ordinary days in a regional
// network to tidegate in simulated time, and counts the rules, pages and listed attacks that no
// real attack explains. It sends no packets. `make calm` runs it; see README.md.
//
// The type run selects the customers and the period. The type network generates their traffic and
// exports it as sFlow or IPFIX. Each observer feeds these datagrams to a replay.Pipeline and
// records the resulting events, and the type score counts them.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
)

// customRun is the name of a run that uses no preset and is defined by the command line alone.
const customRun = "custom"

var errTargetMissed = errors.New("the benchmark missed its target")

func main() {
	debug.SetGCPercent(200) // Use more memory to save CPU time.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := execute(ctx, os.Args[1:], os.Stdout)
	stop()
	if err == nil {
		return
	}
	fmt.Fprintln(os.Stderr, "calm:", err)
	if errors.Is(err, errTargetMissed) {
		os.Exit(1)
	}
	os.Exit(2)
}

// options holds the values of the command-line flags.
type options struct {
	run
	runNames, policies, cpuProfile, saveTo string
	recordDir                              string
	parallel                               int
	verbose                                bool
}

func parseOptions(args []string) (*options, error) {
	o := &options{}
	set := flag.NewFlagSet("calm", flag.ExitOnError)
	o.defineFlags(set)
	set.StringVar(&o.runNames, "run", "", "comma-separated standard runs; other flags override their settings (default: "+strings.Join(runNames(), ",")+")")
	set.StringVar(&o.policies, "policies", "cmd/tidegate/defaults/policies.yaml", "YAML file with the policies")
	set.StringVar(&o.cpuProfile, "cpuprofile", "", "write a CPU profile to this file")
	set.StringVar(&o.saveTo, "save", "", "only write one run's pcap and inventories to this directory")
	set.StringVar(&o.recordDir, "record", "", "write the decision record to this directory")
	set.IntVar(&o.parallel, "parallel", runtime.GOMAXPROCS(0), "number of runs to simulate in parallel")
	set.BoolVar(&o.verbose, "v", false, "print tidegate's log to standard error")
	if err := set.Parse(args); err != nil {
		return nil, err
	}
	if set.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q", set.Arg(0))
	}
	notRepeated := []string{"run", "for", "capacity", "customer", "cpuprofile", "parallel", "record", "v"}
	set.Visit(func(f *flag.Flag) {
		if f.Name == "from" && o.runNames == "" {
			o.runNames = customRun
		}
		if !slices.Contains(notRepeated, f.Name) {
			o.args = append(o.args, fmt.Sprintf("-%s=%s", f.Name, f.Value))
		}
	})
	return o, nil
}

func runNames() (names []string) {
	for _, standard := range standardRuns() {
		names = append(names, standard.name)
	}
	return names
}

// selectRuns returns the runs that -run selects, omitting those without customers. The flags in
// args override the preset flags of each run.
func (o *options) selectRuns(args []string) (runs []run, err error) {
	names := runNames()
	if o.runNames != "" {
		names = strings.Split(o.runNames, ",")
	}
	known := append(standardRuns(), preset{name: customRun})
	for _, name := range names {
		i := slices.IndexFunc(known, func(p preset) bool { return p.name == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown run %q; use %s", name, strings.Join(runNames(), ", "))
		}
		merged, err := parseOptions(append(strings.Fields(known[i].flags), args...))
		if err != nil {
			return nil, err
		}
		r := merged.run
		r.name = name
		r.args = o.args
		if err := r.validate(); err != nil {
			return nil, err
		}
		if len(newNetwork(r).sites) > 0 {
			runs = append(runs, r)
		}
	}
	if len(runs) == 0 {
		return nil, errors.New("no customer matches -only and -customer")
	}
	return runs, nil
}

func execute(ctx context.Context, args []string, out io.Writer) (err error) {
	o, err := parseOptions(args)
	if err != nil {
		return err
	}
	runs, err := o.selectRuns(args)
	if err != nil {
		return err
	}
	if o.saveTo != "" {
		if len(runs) > 1 {
			return errors.New("-save requires exactly one run; choose it with -run or -from")
		}
		return runs[0].saveReplayInput(ctx, o.saveTo)
	}
	if o.cpuProfile != "" {
		file, createErr := os.Create(o.cpuProfile)
		if createErr != nil {
			return createErr
		}
		defer func() { err = errors.Join(err, file.Close()) }()
		if err := pprof.StartCPUProfile(file); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	return o.simulateAll(ctx, runs, out)
}

// simulateAll simulates the runs in parallel, prints the result of each when it ends, and then
// prints the total. It returns an error if the total misses the target.
func (o *options) simulateAll(ctx context.Context, runs []run, out io.Writer) error {
	policies, err := os.ReadFile(o.policies)
	if err != nil {
		return err
	}
	var log io.Writer
	if o.verbose {
		log = os.Stderr
	}
	var mu sync.Mutex // guards total and out
	total := score{counts: map[string]int{}}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(max(o.parallel, 1))
	for _, r := range runs {
		for _, stream := range r.splitByCapacity() {
			group.Go(func() error {
				observers, err := stream.simulateWithObservers(ctx, policies, log)
				if err != nil {
					return fmt.Errorf("cannot simulate run %q: %w", r.name, err)
				}
				mu.Lock()
				defer mu.Unlock()
				for _, one := range observers {
					s := one.reportAndScore(out)
					fmt.Fprintf(out, "== %s, capacity=%s, %s\n", r.name, one.capacity, &s)
					total.add(s)
					if o.recordDir == "" {
						continue
					}
					if err := one.decisions.Write(filepath.Join(o.recordDir, r.name)); err != nil {
						return err
					}
				}
				return nil
			})
		}
	}
	if err := group.Wait(); err != nil {
		return err
	}
	const hundredCustomerWeeks = 100 * 7 * 24
	fmt.Fprintf(out, "== total, %s\n", &total)
	fmt.Fprintf(out, "That is %.0f pages a week for 100 customers.\n", float64(total.counts[page])*hundredCustomerWeeks/total.hours)
	return total.checkTarget()
}
