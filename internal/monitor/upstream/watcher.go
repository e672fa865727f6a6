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
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/router/telemetry/snmp"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// flowPollInterval is the interval at which the Watcher checks whether another minute has
	// ended. The flow store is queried once per minute.
	flowPollInterval = 5 * time.Second
	// flowSettleDelay is how long the Watcher waits after the end of a minute before it queries
	// that minute, because flow records arrive some seconds late.
	flowSettleDelay = 10 * time.Second
	// flowQueryTimeout limits a query to the flow store. A later result would no longer describe
	// the current load.
	flowQueryTimeout = 20 * time.Second
	// ethernetOverhead is the number of bytes that Ethernet adds to each packet for the header,
	// checksum, preamble and interframe gap. Flow records do not count them, so a flood of small
	// packets would otherwise fill a link at little more than half of its capacity.
	ethernetOverhead = 38
)

// These are the sources of the loads that a Watcher reports.
const (
	FromRouters = "router"
	FromFlows   = "flows"
)

// Routers polls the interface counters of routers. It is implemented by *snmp.Meter.
type Routers interface {
	Poll(ctx context.Context, ports []snmp.Port)
	Load(p snmp.Port, now time.Time) (l snmp.Load, why string)
	Close()
}

// Deps holds the dependencies of a Watcher.
type Deps struct {
	Cluster Cluster
	Routers Routers    // nil if routers are not polled
	Store   flow.Store // nil if there is no flow store
	// Incidents receives a reading of each circuit every second. It may be nil.
	Incidents *incident.Store
	Analyses  Analyses // required if Incidents is set
	Logger    *slog.Logger
	// Now reads the wall clock. The default is time.Now.
	Now func() time.Time
}

// Watcher polls the routers and the flow store for the inbound load of each upstream while this
// node is the leader. Create it with NewWatcher.
type Watcher struct {
	deps              Deps
	lastQueriedMinute time.Time    // lastQueriedMinute is the end of the minute that the last flow query covered.
	storeFailing      bool         // true if the last flow query failed
	speeds            speedHistory // used only by pollRouters
	// leftOutSince holds, by upstream, the time from which rules have been left out while the circuit
	// was full. Only observeCircuits uses it.
	leftOutSince map[string]time.Time

	mu       sync.Mutex                          // guards the fields below
	indexes  map[inventory.UpstreamRouter]string // the ifIndex of each polled interface
	problems map[string]map[string]string        // keyed by source, then by upstream
}

// NewWatcher returns a Watcher. It does nothing until Run is called.
func NewWatcher(deps Deps) *Watcher {
	if deps.Now == nil {
		deps.Now = time.Now
	}
	return &Watcher{
		deps: deps, speeds: speedHistory{}, leftOutSince: map[string]time.Time{},
		indexes: map[inventory.UpstreamRouter]string{}, problems: map[string]map[string]string{},
	}
}

// Problem returns the reasons why the routers or the flow store could not provide the load of the
// named upstream. It returns an empty string if neither source has a problem.
func (w *Watcher) Problem(name string) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var all []string
	for _, source := range [...]string{FromRouters, FromFlows} {
		if problem := w.problems[source][name]; problem != "" {
			all = append(all, problem)
		}
	}
	return strings.Join(all, "; ")
}

func (w *Watcher) setProblems(source string, problems map[string]string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.problems[source] = problems
}

// Run polls the routers and the flow store until ctx is done.
func (w *Watcher) Run(ctx context.Context) error {
	var pollers sync.WaitGroup
	if w.deps.Routers != nil {
		pollers.Go(func() {
			defer w.deps.Routers.Close()
			w.runPeriodically(ctx, routerPollInterval, w.pollRouters)
		})
	}
	if w.deps.Store != nil {
		pollers.Go(func() { w.runPeriodically(ctx, flowPollInterval, w.pollFlowStore) })
	}
	if w.deps.Incidents != nil {
		pollers.Go(func() { w.runPeriodically(ctx, observeInterval, w.observeCircuits) })
	}
	<-ctx.Done()
	pollers.Wait()
	return nil
}

func (w *Watcher) runPeriodically(ctx context.Context, every time.Duration, do func(context.Context, time.Time)) {
	t := time.NewTicker(every)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			do(ctx, w.deps.Now())
		}
	}
}

// upstreamsWithInterfaces returns the upstreams that list at least one router and name an ingress
// interface for each of their routers.
func upstreamsWithInterfaces(st *policy.State) []*inventory.Upstream {
	return slices.DeleteFunc(slices.Collect(st.Upstreams()), func(u *inventory.Upstream) bool {
		return len(u.Routers) == 0 || slices.ContainsFunc(u.Routers, func(r inventory.UpstreamRouter) bool { return r.Interface == "" })
	})
}

// pollFlowStore reports each upstream's load during the last complete minute. Every kind of store
// can answer for a whole minute: the built-in collector aggregates by minute, and nfcapd writes
// files.
func (w *Watcher) pollFlowStore(ctx context.Context, now time.Time) {
	to := now.Add(-flowSettleDelay).Truncate(time.Minute)
	if _, leads, _ := w.deps.Cluster.Leader(); !leads || to.Equal(w.lastQueriedMinute) {
		return
	}
	st := w.deps.Cluster.State()
	upstreams := upstreamsWithInterfaces(st)
	problems := make(map[string]string)
	defer func() { w.setProblems(FromFlows, problems) }()
	if len(upstreams) == 0 {
		return
	}
	w.lastQueriedMinute = to
	in, err := w.queryIngress(ctx, st, to)
	if ctx.Err() != nil {
		return
	}
	if err != nil && !w.storeFailing {
		w.deps.Logger.Warn("cannot read the load of the transit circuits from the flow store", "error", err)
	}
	w.storeFailing = err != nil
	for _, u := range upstreams {
		rate, problem := flowspec.BytesPerSecond(0), ""
		if err != nil {
			problem = err.Error()
		} else {
			rate, problem = in.upstreamRate(st, u)
		}
		if problem != "" {
			problems[u.Name] = problem
			continue
		}
		w.deps.Cluster.ReportLoad(record.LinkLoad{Upstream: u.Name, Rate: rate, At: to, Over: in.period, Source: FromFlows})
	}
}

// ingressTraffic holds the traffic that entered through each interface during one minute, according
// to the flow store.
type ingressTraffic struct {
	byInterface map[flow.Place]volume
	period      time.Duration // period over which the data is averaged
	// incompleteReason explains why the real traffic may be higher. It is empty if the data is
	// complete.
	incompleteReason string
}

// volume holds the traffic that entered through one interface, in bytes on the wire.
type volume struct {
	bytes               uint64
	samplingRateUnknown bool // samplingRateUnknown is true if the router does not export its sampling rate.
}

// queryIngress queries the flow store for the traffic per ingress interface in the minute that ends
// at the given time.
func (w *Watcher) queryIngress(ctx context.Context, st *policy.State, to time.Time) (*ingressTraffic, error) {
	ctx, cancel := context.WithTimeout(ctx, flowQueryTimeout)
	defer cancel()
	a, err := w.deps.Store.Sum(ctx, flow.SumQuery{From: to.Add(-time.Minute), To: to, By: []flow.Column{flow.Exporter, flow.Input}})
	if err != nil {
		return nil, err
	}
	if len(a.Rows) == 0 || !a.Until.IsZero() && a.Until.Before(to) {
		return nil, errors.New("the flow store does not have the last minute yet; nfcapd writes a file each minute with -t 60")
	}
	if len(a.Unknown) > 0 {
		return nil, errors.New("the flow store does not record the ingress router and interface of each packet")
	}
	names := make(map[string]string) // This maps router addresses to router names.
	for r := range st.Routers() {
		names[r.Address.String()] = r.Name
	}
	out := &ingressTraffic{byInterface: make(map[flow.Place]volume), period: max(time.Minute, a.Spread)}
	if a.Missing > 0 {
		out.incompleteReason = fmt.Sprintf("the flow store lacks %s of the last minute", a.Missing)
	}
	if a.Spread > time.Minute {
		out.incompleteReason = "the flow store has no separate data for the last minute: " +
			"start nfcapd with -t 60, and wait for its second file"
	}
	for _, row := range a.Rows {
		if name, known := names[row.Exporter]; known {
			row.Exporter = name
		}
		at := flow.PlaceOf(row.Exporter, row.Input)
		v := out.byInterface[at]
		out.byInterface[at] = volume{v.bytes + row.Bytes + ethernetOverhead*row.Packets, v.samplingRateUnknown || row.Rate == 0}
	}
	return out, nil
}

// upstreamRate returns the inbound rate from the upstream u, and a non-empty problem if the rate is
// incomplete or implausible. An incomplete rate is a lower bound, so it is returned without a
// problem if it already shows that the transit circuits are full.
func (e *ingressTraffic) upstreamRate(st *policy.State, u *inventory.Upstream) (rate flowspec.BytesPerSecond, problem string) {
	problem = e.incompleteReason
	// A router may have two BGP sessions with the provider over one link, which must count once.
	counted := make(map[flow.Place]bool)
	for _, r := range u.Routers {
		places := candidateInterfaces(r)
		i := slices.IndexFunc(places, func(at flow.Place) bool { return e.byInterface[at] != volume{} })
		if i < 0 {
			problem = fmt.Sprintf("the flow store has no inbound flows on %s of %s: use the store's name for the interface, "+
				"preceded by the store's name for the router if that differs",
				r.Interface, r.Router)
			continue
		}
		v := e.byInterface[places[i]]
		if v.samplingRateUnknown {
			problem = r.Router + " does not export its sampling rate to the flow store"
		}
		if !counted[places[i]] {
			rate += flowspec.BytesPerSecond(v.bytes) / 60
		}
		counted[places[i]] = true
	}
	switch {
	case IsImplausible(u, rate):
		return 0, fmt.Sprintf("the flow store shows %s inbound, more than twice the capacity of %s; "+
			"correct the capacity or the sampling rate", rate, u.Capacity)
	case st.Fills(record.LinkLoad{Upstream: u.Name, Rate: rate}):
		return rate, ""
	}
	return rate, problem
}

// candidateInterfaces returns the names under which the flow store may record the ingress interface
// of r. A router has one document per kind of session, such as edge1 and edge1-transit, so the name
// without its suffix is tried too. If the store uses a different router name, the document puts
// that name before the interface, as in "core7 ae20".
func candidateInterfaces(r inventory.UpstreamRouter) []flow.Place {
	if router, iface, named := strings.Cut(r.Interface, " "); named {
		return []flow.Place{flow.PlaceOf(router, iface)}
	}
	out := []flow.Place{flow.PlaceOf(r.Router, r.Interface)}
	if router, _, ok := strings.CutLast(r.Router, "-"); ok && router != "" {
		out = append(out, flow.PlaceOf(router, r.Interface))
	}
	return out
}
