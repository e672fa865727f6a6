package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"
)

// preset is a named set of flags.
type preset struct{ name, flags string }

// standardRuns returns the presets on which the false alarm target is measured. The long runs come
// first, so that all processors stay busy.
func standardRuns() []preset {
	const small = "-only school,office,hosting "
	return []preset{
		{"day", small + "-origin 7h -from 8h -for 3h"},
		{"night", small + "-origin 20h30m -from 21h30m -for 7h30m"},
		{"morning", small + "-origin 4h -from 5h -for 2h45m"},
		{"afternoon", small + "-origin 13h -from 14h -for 2h30m"},
		{"patch-evening", "-only dorm -origin 41h30m -from 42h30m -for 3h"},
		{"large-day", "-only campus,lab -origin 8h -from 9h -for 2h"},
		{"large-night", "-only campus,lab -origin 22h -from 23h -for 2h"},
		{"floods", small + "-customers 20 -origin 9h -from 10h -for 48m -floods 100"},
	}
}

// run holds the parameters of one simulation: the customers, the period, the export settings and
// the floods.
type run struct {
	name string
	// args holds the command-line flags that affect the traffic or the policies. reproductionFlags
	// includes them in its result.
	args []string

	seed                 uint64
	customers            int
	only, singleCustomer string
	origin, from, length time.Duration
	sampling             uint
	ipfix, counters      bool
	probes, outbound     bool
	capacities           []string
	floodEvery           int
	vectors              string
}

func (r *run) defineFlags(set *flag.FlagSet) {
	set.Uint64Var(&r.seed, "seed", 1, "random seed for the traffic")
	set.IntVar(&r.customers, "customers", 50, "number of customers in the network, before -only selects among them")
	set.StringVar(&r.only, "only", "", "simulate only these comma-separated customer IDs or kinds: school, office, hosting, dorm, campus, lab")
	set.StringVar(&r.singleCustomer, "customer", "", "simulate only this customer, with the traffic and the floods that it has in the whole run")
	set.DurationVar(&r.origin, "origin", 0, "start of the traffic model, as an offset from Monday 00:00")
	set.DurationVar(&r.from, "from", 0, "start of the flow export, as an offset from Monday 00:00; without -run, this custom run replaces the standard runs")
	set.DurationVar(&r.length, "for", time.Hour, "duration of the flow export")
	set.UintVar(&r.sampling, "sampling", 1000, "sampling rate: sample one in N packets")
	set.BoolVar(&r.ipfix, "ipfix", false, "export IPFIX with timeouts of 60 and 15 s, instead of sFlow")
	set.BoolVar(&r.counters, "counters", false, "export sFlow counters of the customers' ports")
	set.BoolVar(&r.outbound, "outbound", false, "also sample the acknowledgements that customers send for TCP and QUIC")
	set.BoolVar(&r.probes, "probes", false, "simulate probes of the customers' links")
	set.IntVar(&r.floodEvery, "floods", 0, "inject a flood every N seconds, except in the first 20 and the last 15 minutes")
	set.StringVar(&r.vectors, "vectors", "ntp,dns,udp,syn", "comma-separated attack vectors of the floods")
	r.capacities = []string{"true", "port", "none"}
	set.Func("capacity", "customer capacity in the inventory: true, port or none (default: all three)", func(text string) error {
		if !slices.Contains([]string{"true", "port", "none"}, text) {
			return errors.New("use true, port or none")
		}
		r.capacities = []string{text}
		return nil
	})
}

func (r run) validate() error {
	switch {
	case r.customers < 1 || r.customers > maxCustomers:
		return fmt.Errorf("-customers must be from 1 to %d", maxCustomers)
	case r.origin < 0 || r.from < r.origin:
		return errors.New("-origin must be between 0 and -from")
	case r.endSecond()-r.startSecond() <= learningSeconds:
		return fmt.Errorf("-for must be longer than the learning period of %d s", learningSeconds)
	case r.sampling == 0:
		return errors.New("-sampling must be at least 1")
	case r.ipfix && r.counters:
		return errors.New("-counters needs sFlow; remove -ipfix")
	case len(floodVectors(r.vectors)) != len(strings.Split(r.vectors, ",")):
		return errors.New("-vectors accepts only ntp, dns, udp and syn")
	case r.floodEvery < 0:
		return errors.New("-floods must not be negative")
	default:
		return nil
	}
}

func (r run) startSecond() int { return int(r.from.Seconds()) }
func (r run) endSecond() int   { return int((r.from + r.length).Seconds()) }

// reproductionFlags returns the command-line flags that reproduce one customer's traffic up to
// second t. The reproducing run lasts floodFreeEnd seconds longer, because no flood starts in that
// final period and the floods up to t must stay the same.
func (r run) reproductionFlags(customer, capacity string, t int) string {
	length := modelTime(min(t+floodFreeEnd+1, r.endSecond())).Sub(modelTime(r.startSecond()))
	flags := append([]string{"-run", r.name}, r.args...)
	return fmt.Sprintf("%s -for %s -capacity %s -customer=%s", strings.Join(flags, " "), length, capacity, customer)
}

// splitByCapacity returns one run for each capacity setting if r has floods, because the rules then
// change the traffic. Otherwise it returns r alone.
func (r run) splitByCapacity() (out []run) {
	if r.floodEvery == 0 {
		return []run{r}
	}
	for _, capacity := range r.capacities {
		one := r
		one.capacities = []string{capacity}
		out = append(out, one)
	}
	return out
}

// simulateWithObservers generates the run's traffic once, feeds it to one observer for each
// capacity setting, and returns the observers. logTo receives tidegate's log, and may be nil.
func (r run) simulateWithObservers(ctx context.Context, policies []byte, logTo io.Writer) ([]*observer, error) {
	n := newNetwork(r)
	second := r.startSecond()
	simulatedTime := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.String(a.Key, formatTime(second))
		}
		return a
	}
	log := slog.New(slog.DiscardHandler)
	if logTo != nil {
		log = slog.New(slog.NewTextHandler(logTo, &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: simulatedTime}))
	}
	var observers []*observer
	for _, capacity := range r.capacities {
		o, err := newObserver(n, capacity, policies, log.With("run", r.name+"/"+capacity))
		if err != nil {
			return nil, err
		}
		observers = append(observers, o)
	}
	var failure error
	send := func(router uint32, datagram []byte, now time.Time) {
		for _, o := range observers {
			failure = cmp.Or(failure, o.pipeline.ProcessDatagram(toAddr(router), now, datagram))
		}
	}
	err := n.simulate(ctx, send, func(t int, now time.Time) error {
		second = t
		for _, o := range observers {
			failure = cmp.Or(failure, o.step(ctx, t, now))
		}
		return failure
	})
	return observers, cmp.Or(err, failure)
}
