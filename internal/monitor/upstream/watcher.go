package upstream

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/router/telemetry/snmp"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

const (
	// lookEvery is the time between two looks at whether a minute is over. The store is asked once about each.
	lookEvery = 5 * time.Second
	// settled is how long after its end a minute is asked about: flows are on their way for some seconds.
	settled = 10 * time.Second
	// answerTime bounds a question: later the answer says nothing of now.
	answerTime = 20 * time.Second
	// onWire is what Ethernet adds to each packet: header, checksum, preamble and gap. Flows count the packet alone, and a flood of small
	// ones fills a link at little more than half of its capacity.
	onWire = 38
)

// The sources of the loads that a Watcher reports.
const (
	FromRouters = "router"
	FromFlows   = "flows"
)

// Routers are asked for the counters of their interfaces; *snmp.Meter asks them.
type Routers interface {
	Ask(ctx context.Context, ports []snmp.Port)
	Load(p snmp.Port, now time.Time) (l snmp.Load, why string)
	Close()
}

// Deps is what a Watcher works with.
type Deps struct {
	Cluster Cluster
	Routers Routers    // nil: they are not asked
	Store   flow.Store // nil: none
	Logger  *slog.Logger
}

// Watcher asks the routers and the store of flows how much arrives from the upstreams, while this node leads. Make one with NewWatcher.
type Watcher struct {
	deps  Deps
	asked time.Time // the end of the minute that the store was asked about last
	fails bool      // the store did not answer then

	mu       sync.Mutex                   // guards problems
	problems map[string]map[string]string // by source and upstream
}

// NewWatcher makes an inert Watcher.
func NewWatcher(deps Deps) *Watcher {
	return &Watcher{deps: deps, problems: make(map[string]map[string]string)}
}

// Problem says why neither the routers nor the store of flows tell how full the links to an upstream are. Empty: one does, or none is asked.
func (w *Watcher) Problem(name string) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var all []string
	for _, source := range [...]string{FromRouters, FromFlows} {
		if why := w.problems[source][name]; why != "" {
			all = append(all, why)
		}
	}
	return strings.Join(all, "; ")
}

func (w *Watcher) note(source string, problems map[string]string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.problems[source] = problems
}

// Run asks until ctx is done.
func (w *Watcher) Run(ctx context.Context) error {
	var asking sync.WaitGroup
	if w.deps.Routers != nil {
		asking.Go(func() {
			defer w.deps.Routers.Close()
			repeat(ctx, askEvery, w.askRouters)
		})
	}
	if w.deps.Store != nil {
		asking.Go(func() { repeat(ctx, lookEvery, w.look) })
	}
	<-ctx.Done()
	asking.Wait()
	return nil
}

func repeat(ctx context.Context, every time.Duration, do func(context.Context, time.Time)) {
	t := time.NewTicker(every)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			do(ctx, time.Now())
		}
	}
}

// known returns the upstreams of which it is known where all traffic enters.
func known(st *policy.State) []*inventory.Upstream {
	return slices.DeleteFunc(slices.Collect(st.Upstreams()), func(u *inventory.Upstream) bool {
		return len(u.Routers) == 0 || slices.ContainsFunc(u.Routers, func(r inventory.UpstreamRouter) bool { return r.Interface == "" })
	})
}

// look asks about the last whole minute, which stores of each kind can answer: our collector counts by the minute, and nfcapd writes files.
func (w *Watcher) look(ctx context.Context, now time.Time) {
	to := now.Add(-settled).Truncate(time.Minute)
	if _, leads, _ := w.deps.Cluster.Leader(); !leads || !to.After(w.asked) {
		return
	}
	st := w.deps.Cluster.State()
	ask := known(st)
	problems := make(map[string]string)
	defer func() { w.note(FromFlows, problems) }()
	if len(ask) == 0 {
		return
	}
	w.asked = to
	in, err := w.arrived(ctx, st, to)
	if ctx.Err() != nil {
		return
	}
	if err != nil && !w.fails {
		w.deps.Logger.Warn("the flow store does not tell how full the transit circuits to upstreams are", "error", err)
	}
	w.fails = err != nil
	for _, u := range ask {
		rate, why := flowspec.BytesPerSecond(0), ""
		if err != nil {
			why = err.Error()
		} else {
			rate, why = in.from(st, u)
		}
		if why != "" {
			problems[u.Name] = why
			continue
		}
		w.deps.Cluster.ReportLoad(policy.LinkLoad{Upstream: u.Name, Rate: rate, At: to, Over: in.over, Source: FromFlows})
	}
}

// entered is what the store says of a minute.
type entered struct {
	by    map[flow.Place]volume
	over  time.Duration // of which it is the average
	least string        // why more may have arrived than it says; empty: it knows all
}

// volume is what entered at an interface, in bytes on the wire.
type volume struct {
	bytes   uint64
	unrated bool // the router does not tell its sampling rate
}

// arrived asks what entered in the minute that ended then.
func (w *Watcher) arrived(ctx context.Context, st *policy.State, to time.Time) (*entered, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	a, err := w.deps.Store.Sum(ctx, flow.SumQuery{From: to.Add(-time.Minute), To: to, By: []flow.Column{flow.Exporter, flow.Input}})
	if err != nil {
		return nil, err
	}
	if len(a.Rows) == 0 || !a.Until.IsZero() && a.Until.Before(to) {
		return nil, errors.New("the flow store does not have the last minute yet; nfcapd writes a file each minute with -t 60")
	}
	if len(a.Unknown) > 0 {
		return nil, errors.New("the flow store does not know by which interface of which router each packet came")
	}
	names := make(map[string]string) // of routers, by address
	for r := range st.Routers() {
		names[r.Address.String()] = r.Name
	}
	out := &entered{by: make(map[flow.Place]volume), over: max(time.Minute, a.Spread)}
	if a.Missing > 0 {
		out.least = fmt.Sprintf("the flow store lacks %s of the last minute", a.Missing)
	}
	if a.Spread > time.Minute {
		out.least = "the flow store does not have the last minute by itself: start nfcapd with -t 60; after a start, wait for its second file"
	}
	for _, row := range a.Rows {
		if name, known := names[row.Exporter]; known {
			row.Exporter = name
		}
		at := flow.PlaceOf(row.Exporter, row.Input)
		v := out.by[at]
		out.by[at] = volume{v.bytes + row.Bytes + onWire*row.Packets, v.unrated || row.Rate == 0}
	}
	return out, nil
}

// from returns what arrived from an upstream. What may have been more is told only if it fills the links all the same; else why says what is
// not known.
func (e *entered) from(st *policy.State, u *inventory.Upstream) (rate flowspec.BytesPerSecond, why string) {
	why = e.least
	counted := make(map[flow.Place]bool) // a router may have two sessions with the provider over one link
	for _, r := range u.Routers {
		places := placesOf(r)
		i := slices.IndexFunc(places, func(at flow.Place) bool { return e.by[at] != volume{} })
		if i < 0 {
			why = fmt.Sprintf("the flow store has nothing that came in by %s of %s: write the interface as the store names it, and the store's name of the router before it if that is another one",
				r.Interface, r.Router)
			continue
		}
		v := e.by[places[i]]
		if v.unrated {
			why = r.Router + " does not tell the flow store its sampling rate"
		}
		if !counted[places[i]] {
			rate += flowspec.BytesPerSecond(v.bytes) / 60
		}
		counted[places[i]] = true
	}
	switch {
	case Absurd(u, rate):
		return 0, fmt.Sprintf("by the flow store %s arrive, more than twice the capacity of %s; correct the capacity, or the sampling rate", rate, u.Capacity)
	case st.Fills(policy.LinkLoad{Upstream: u.Name, Rate: rate}):
		return rate, ""
	}
	return rate, why
}

// placesOf are where the traffic of an upstream enters, as the store of flows may name it. The router has a document for each kind of session,
// such as edge1 and edge1-transit. If the store has another name for it, that stands before the interface: "core7 ae20".
func placesOf(r inventory.UpstreamRouter) []flow.Place {
	if router, iface, named := strings.Cut(r.Interface, " "); named {
		return []flow.Place{flow.PlaceOf(router, iface)}
	}
	out := []flow.Place{flow.PlaceOf(r.Router, r.Interface)}
	if i := strings.LastIndexByte(r.Router, '-'); i > 0 {
		out = append(out, flow.PlaceOf(r.Router[:i], r.Interface))
	}
	return out
}
