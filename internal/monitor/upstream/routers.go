package upstream

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/router/telemetry/snmp"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// routerPollInterval is the time between two polls of the routers' interface counters.
const routerPollInterval = time.Second

// pollRouters reports each upstream's load from the latest SNMP readings, and starts the next poll.
// On a follower it stops the polling.
func (w *Watcher) pollRouters(ctx context.Context, now time.Time) {
	if _, leads, _ := w.deps.Cluster.Leader(); !leads {
		w.deps.Routers.Poll(ctx, nil)
		return
	}
	st := w.deps.Cluster.State()
	problems := make(map[string]string)
	addresses := make(map[string]netip.Addr)
	for r := range st.Routers() {
		addresses[r.Name] = r.Address
	}
	var all []snmp.Port
	for u := range st.Upstreams() {
		load, ports, problem := w.sumInterfaceLoads(u, addresses, now)
		all = append(all, ports...)
		switch {
		case IsImplausible(u, load.Rate):
			problems[u.Name] = fmt.Sprintf("router counters show %s inbound, more than twice the capacity of %s; "+
				"correct the capacity or the interfaces", load.Rate, u.Capacity)
		case problem == "" || st.Fills(load):
			// An incomplete sum is a lower bound, so it is still usable if it already shows that
			// the transit circuits are full.
			w.deps.Cluster.ReportLoad(load)
		default:
			problems[u.Name] = problem
		}
	}
	w.setProblems(FromRouters, problems)
	w.deps.Routers.Poll(ctx, all)
}

// sumInterfaceLoads returns the total inbound rate on the interfaces that connect to the upstream
// u, and the ports to poll. If the sum lacks an interface, the result incomplete holds the reason.
func (w *Watcher) sumInterfaceLoads(u *inventory.Upstream, addresses map[string]netip.Addr, now time.Time) (sum record.LinkLoad, ports []snmp.Port, incomplete string) {
	sum = record.LinkLoad{Upstream: u.Name, At: now, Source: FromRouters}
	agents := make(map[string]netip.AddrPort)
	for _, r := range u.Routers {
		if _, known := agents[r.Router]; !known || r.SNMP != "" {
			agents[r.Router] = r.Agent(addresses[r.Router])
		}
	}
	begin := now
	speedKnown := true
	var counted []snmp.Port // Ports are deduplicated by the interface name that the router reports.
	for _, r := range u.Routers {
		if r.Interface == "" {
			incomplete = "the Upstream document specifies no interface for " + r.Router
			continue
		}
		p := snmp.Port{Agent: agents[r.Router], Interface: r.Interface}
		ports = append(ports, p)
		one, problem := w.deps.Routers.Load(p, now)
		if problem != "" {
			incomplete = r.Router + " " + problem
			continue
		}
		w.setIndex(r, one.Index)
		link := snmp.Port{Agent: p.Agent, Interface: one.Name}
		if slices.Contains(counted, link) { // Two BGP sessions with the provider share this link.
			continue
		}
		counted = append(counted, link)
		sum.Rate += one.Rate
		speed, known := w.speeds.credibleSpeed(link, one, now)
		sum.Speed += speed
		speedKnown = speedKnown && known
		if one.At.Before(sum.At) {
			sum.At = one.At
		}
		if from := one.At.Add(-one.Over); from.Before(begin) {
			begin = from
		}
	}
	if !speedKnown || incomplete != "" {
		sum.Speed = 0
	}
	sum.Over = sum.At.Sub(begin)
	return sum, ports, incomplete
}

func (w *Watcher) setIndex(r inventory.UpstreamRouter, index string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.indexes[r] = index
}

// InterfaceIndex returns the ifIndex that the router has reported for the interface of r, or "" if
// this node has not polled it.
func (w *Watcher) InterfaceIndex(r inventory.UpstreamRouter) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.indexes[r]
}
