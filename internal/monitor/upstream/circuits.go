package upstream

import (
	"cmp"
	"context"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// observeInterval is the time between two updates of the incidents of congested circuits. It equals
// the shortest interval at which the load is measured.
const observeInterval = routerPollInterval

// leftOutGrace is the time that the leader gets to find room for new rules at a provider before they
// count as left out. It decides once a second, and may have to check baselines first.
const leftOutGrace = 3 * time.Second

// minSampledShare is the share of a circuit's load that its flow samples must show before they can
// rule out a flood. Sampling error is far smaller than the rest, so less means that flow records are
// late or missing.
const minSampledShare = 0.75

// Analyses provides the floods on the circuits. It is implemented by *sampler.Sampler.
type Analyses interface {
	// Watch keeps the analysis of a circuit up to date for a while, even if it is not full.
	Watch(upstream string)
	// Suspect asks for a check of whether floods fill a circuit whose load shows room.
	Suspect(upstream string)
	Latest(upstream string) *transit.Analysis
}

// observeCircuits passes the load and the floods of each circuit, and what its provider has been
// given, to the incident store. On a follower, it only keeps the analyses running.
func (w *Watcher) observeCircuits(_ context.Context, now time.Time) {
	// Followers analyse the circuits too, so that a new leader knows the earlier floods.
	for _, in := range w.deps.Incidents.CircuitIncidents() {
		if in.GetEnded() == nil {
			w.deps.Analyses.Watch(in.GetUpstream())
		}
	}
	if _, leads, _ := w.deps.Cluster.Leader(); !leads {
		return
	}
	st, loads := w.deps.Cluster.State(), w.deps.Cluster.Loads()
	var readings []incident.CircuitReading
	var blackholes map[string][]Route
	for u := range st.Upstreams() {
		if blackholes == nil {
			blackholes = RequestedRoutes(st)
		}
		load, measured := LoadOf(u, loads, now)
		u = load.Present(u)
		if measured && w.deps.Incidents.SuspectsCircuit(u) {
			w.deps.Analyses.Suspect(u.Name)
		}
		analysis := w.deps.Analyses.Latest(u.Name)
		if u.Scrubs() {
			delete(blackholes, u.Name) // Its routes are diversions.
		}
		readings = append(readings, incident.CircuitReading{
			Upstream: u, Load: load, Estimated: load.Source == FromFlows, Floods: floodsOf(analysis), FloodsUnknown: whyInconclusive(st, analysis, load),
			ProviderRules: countProviderRules(st, u), Blackholes: len(blackholes[u.Name]), Overloaded: analysis.Overloaded,
			SampledUntil: sampledUntil(u, analysis, load), LeftOut: w.lastinglyLeftOut(st, u, st.Fills(load), now),
		})
	}
	w.deps.Incidents.ObserveCircuits(st, readings, now)
}

// lastinglyLeftOut returns the value of CircuitReading.LeftOut.
func (w *Watcher) lastinglyLeftOut(st *policy.State, u *inventory.Upstream, full bool, now time.Time) string {
	var clauses []string
	if full {
		for _, r := range st.ProviderRouters(u) {
			clauses = append(clauses, st.RulesLeftOut(u, r, true)...)
		}
	}
	if len(clauses) == 0 {
		delete(w.leftOutSince, u.Name)
		return ""
	}
	since := cmp.Or(w.leftOutSince[u.Name], now)
	w.leftOutSince[u.Name] = since
	if now.Sub(since) < leftOutGrace {
		return ""
	}
	return clauses[0]
}

// whyInconclusive returns the reason why the absence of a flood from an analysis does not show that
// ordinary traffic fills the circuit, or "" if it does.
func whyInconclusive(st *policy.State, analysis *transit.Analysis, load record.LinkLoad) string {
	bits := 8 * float64(load.Rate)
	if analysis.Unknown == "" && st.Fills(load) && analysis.Received < minSampledShare*bits {
		return "the flow samples show only " + format.Percent(analysis.Received/bits) + " of the load"
	}
	return analysis.Unknown
}

// sampledUntil returns the value of CircuitReading.SampledUntil.
func sampledUntil(u *inventory.Upstream, analysis *transit.Analysis, load record.LinkLoad) time.Time {
	coversLoad := analysis.Received >= minSampledShare*8*float64(load.Rate)
	hasRoom := analysis.Received < record.FullShare*8*float64(u.Capacity)
	if len(analysis.Overloaded) > 0 || (analysis.Timely && coversLoad && hasRoom) {
		return analysis.To
	}
	return time.Time{}
}

// floodsOf converts the floods of an analysis to the form in which an incident lists them.
func floodsOf(analysis *transit.Analysis) (out []*pb.CircuitFlood) {
	for _, f := range analysis.Floods {
		flood := &pb.CircuitFlood{Owner: string(f.Owner), Match: f.Match.String(), Vector: string(f.Vector), BitsPerSecond: f.Rate}
		for _, id := range f.Customers {
			flood.Customers = append(flood.Customers, string(id))
		}
		for _, target := range f.Targets {
			flood.Targets = append(flood.Targets, target.String())
		}
		out = append(out, flood)
	}
	return out
}

// countProviderRules returns the number of distinct FlowSpec rules that are sent to the provider u.
func countProviderRules(st *policy.State, u *inventory.Upstream) int {
	sent := map[flowspec.Key]bool{}
	for _, r := range st.ProviderRouters(u) {
		for _, rule := range st.ProviderRules(r) {
			if rule.Omitted == "" {
				sent[rule.Rule.Match.Key()] = true
			}
		}
	}
	return len(sent)
}
