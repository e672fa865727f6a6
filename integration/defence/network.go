package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/integration/defence/export"
	"github.com/tidegate/tidegate/integration/defence/judge"
	"github.com/tidegate/tidegate/integration/defence/traffic"
	"github.com/tidegate/tidegate/internal/collector/replay"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// detectorMemory is the default memory limit, in bytes, of the detector in `tidegate flows
// --detect`.
const detectorMemory = 320 << 20

// epoch returns the simulated time of second 0 of every run.
func epoch() time.Time { return time.Date(2026, 3, 4, 12, 0, 0, 0, time.UTC) }

// network simulates a group of scenarios that share a collector, a controller node and a filtering
// router.
type network struct {
	meters  []*judge.Meter
	routers []*export.Router // routers that draw samples
	// exporters holds all routers that export flows: those in the field routers, and their
	// additional ingress routers.
	exporters    []*export.Router
	accessSwitch export.Switch
	links        map[string]*probedLink // by customer ID; nil without probes
	pipeline     *replay.Pipeline
	trace        *trace
	// recordsIncidents is true if the run writes a decision record. Other runs need no alerts.
	recordsIncidents bool

	state *policy.State // cluster state from which the rule table was built
	table judge.Table
	delay int // seconds until routers apply a change
	// pending holds the rule tables of the last few seconds, oldest first. The oldest one is in
	// force, which simulates the routers' delay.
	pending   []judge.Table
	installed map[string]*judge.Rule // keyed by rule text
}

func newNetwork(r *run, scenarios []*traffic.Scenario, trace *trace) (*network, error) {
	n := &network{trace: trace, delay: r.Delay, accessSwitch: export.Switch{Address: netip.MustParseAddr("127.0.0.10")}}
	n.recordsIncidents = r.recordDir != ""
	for _, scenario := range scenarios {
		router, err := n.routerFor(scenario, r.Export, false)
		if err != nil {
			return nil, err
		}
		meter := judge.NewMeter(scenario)
		router.Carry(scenario, meter)
		if r.Twice {
			core, err := n.routerFor(scenario, r.Export, true)
			if err != nil {
				return nil, err
			}
			core.Carry(scenario, meter)
		}
		n.meters = append(n.meters, meter)
	}
	documents, err := n.inventoryDocuments(r, scenarios)
	if err != nil {
		return nil, err
	}
	cfg := replay.Config{
		Documents: documents, Judged: trace.recordVerdict, Measure: true,
		Detect: detect.Config{Memory: detectorMemory, Seed: uint64(r.Seed)},
	}
	if r.Probes != "" {
		n.createProbedLinks(r, scenarios)
		cfg.Probes = func(customer string) congestion.Probes { return n.links[customer].probes }
	}
	n.pipeline, err = replay.NewPipeline(cfg, epoch().Add(-r.History), trace.logger())
	return n, err
}

func (n *network) createProbedLinks(r *run, scenarios []*traffic.Scenario) {
	n.links = map[string]*probedLink{}
	for i, scenario := range scenarios {
		for j, c := range scenario.Customers {
			random := rand.New(rand.NewPCG(uint64(r.Seed), uint64(scenario.Start+j)))
			n.links[c.ID] = &probedLink{meter: n.meters[i], customer: j, start: scenario.Start, mode: r.Probes, random: random}
		}
	}
}

// routerFor returns the first ingress router with the scenario's sampling settings. If the argument
// core is true, it returns the core router behind it instead. It creates the routers if they do not
// exist yet.
func (n *network) routerFor(scenario *traffic.Scenario, format string, core bool) (*export.Router, error) {
	filtered := scenario.Filtered || core
	for _, router := range n.routers {
		if router.Sampling == scenario.Sampling && router.Filtered == filtered && router.Core == core {
			return router, nil
		}
	}
	group := make([]*export.Router, scenario.Options.Ingress.Routers())
	if core {
		group = group[:1]
	}
	for i := range group {
		address := netip.AddrFrom4([4]byte{127, 0, byte(i), byte(11 + len(n.routers))})
		encoder, err := export.New(format, address, scenario.Sampling)
		if err != nil {
			return nil, err
		}
		group[i] = &export.Router{Address: address, Sampling: scenario.Sampling, Filtered: filtered, Core: core, Encoder: encoder}
	}
	group[0].Others = group[1:]
	n.routers = append(n.routers, group[0])
	n.exporters = append(n.exporters, group...)
	return group[0], nil
}

// inventoryDocuments returns the documents for the filtering routers, the customers and the
// policies. If the run uses counters, it also connects the customers to the access switch.
func (n *network) inventoryDocuments(r *run, scenarios []*traffic.Scenario) ([]*pb.Document, error) {
	type object = map[string]any
	edge := object{
		"kind": "Router", "name": "edge", "address": "127.0.0.2", "asn": 65001, "group": "edge",
		"families": []string{"ipv4", "ipv6"}, "profile": "bird", "validation": "ibgp-9117", "max_prefix": 3000,
	}
	maps.Copy(edge, scenarios[0].Edge)
	if r.Profile != "" {
		edge["profile"] = r.Profile
		edge["accept_untested"] = true
	}
	objects := []object{edge}
	for i := 1; i < r.Ingress.Routers(); i++ {
		other := maps.Clone(edge)
		other["name"] = fmt.Sprint("edge", i)
		other["address"] = fmt.Sprintf("127.0.%d.2", i)
		objects = append(objects, other)
	}
	for i, scenario := range scenarios {
		for j, c := range scenario.Customers {
			customer := object{
				"kind": "Customer", "id": c.ID, "name": c.ID, "official": []netip.Prefix{c.Prefix},
				"links": []object{{"prefix": c.Link}}, "capacity": fmt.Sprintf("%.0fMbps", scenario.LineMbps*r.Capacity),
			}
			maps.Copy(customer, scenario.Document)
			if r.Counters {
				index := n.accessSwitch.Connect(n.meters[i], j, scenario.LineMbps)
				customer["ports"] = []object{{"sflow": n.accessSwitch.Address, "interface": fmt.Sprint(index)}}
			}
			if r.NoCapacity {
				delete(customer, "capacity")
			}
			objects = append(objects, customer)
		}
	}
	var text []byte
	for _, o := range objects {
		line, err := json.Marshal(o)
		if err != nil {
			return nil, err
		}
		text = fmt.Appendf(text, "---\n%s\n", line)
	}
	documents, err := manifest.ParseFiles(strict.File{Name: "inventory.yaml", Data: text}, strict.File{Name: "policies.yaml", Data: r.policies})
	return manifest.Protos(documents), err
}

// simulateSecond simulates one second. The detector ticks in the middle of the second, as it does on
// average in reality. New rules take effect from the next second on.
func (n *network) simulateSecond(ctx context.Context, second int) error {
	n.trace.second = second
	if err := n.installDesiredRules(); err != nil {
		return err
	}
	n.pending = append(n.pending, n.table)
	n.pending = n.pending[max(len(n.pending)-1-n.delay, 0):]
	for _, router := range n.routers {
		router.Sample(second, n.pending[0])
	}
	for _, meter := range n.meters {
		meter.Play(second, n.pending[0])
	}
	var failed error
	for tick := range export.Ticks {
		now := epoch().Add(time.Duration(second)*time.Second + time.Duration(tick)*time.Second/export.Ticks)
		if tick == export.Ticks/2 {
			failed = errors.Join(failed, n.pipeline.Step(ctx, now))
		}
		for _, router := range n.exporters {
			router.Export(tick, now, func(datagram []byte) {
				failed = errors.Join(failed, n.pipeline.ProcessDatagram(router.Address, now, datagram))
			})
		}
	}
	n.accessSwitch.Export(func(datagram []byte) {
		end := epoch().Add(time.Duration(second+1) * time.Second)
		failed = errors.Join(failed, n.pipeline.ProcessDatagram(n.accessSwitch.Address, end, datagram))
	})
	for _, l := range n.links {
		l.appendProbeResults(second)
	}
	incidents := n.pipeline.Incidents.Snapshot()
	n.tellMeters(incidents)
	if n.recordsIncidents {
		n.trace.recordIncidents(incidents, n.pipeline.Alerts())
	}
	return failed
}

// tellMeters passes each customer's open incidents to its meter. It omits harmless incidents,
// about which operators are not notified.
func (n *network) tellMeters(incidents []*pb.Incident) {
	views := map[string][]judge.Told{}
	for _, incident := range incidents {
		n.trace.printIncidentChange(incident)
		if incident.GetEnded() != nil || incident.GetKind() == pb.IncidentKind_INCIDENT_KIND_HARMLESS {
			continue
		}
		link := n.links[incident.GetCustomer()]
		views[incident.GetCustomer()] = append(views[incident.GetCustomer()], judge.Told{
			Incident:      incident.GetId(),
			Link:          incident.GetLink() != "",
			Pages:         incident.GetStatus() == "needs_you",
			UnfilteredSYN: slices.Contains(incident.GetVectors(), "syn_flood") && len(incident.GetMitigations()) == 0,
			Status:        incident.GetStatus(),
			BlamesRule:    incident.GetStatus() == "needs_you" && incident.GetAssessment().GetAction() == "review_rule",
			Probed:        link != nil && link.mode == "answer",
			Held:          incident.GetState() == pb.AttackState_ATTACK_STATE_HELD,
		})
	}
	for i, scenario := range n.trace.scenarios {
		for j, customer := range scenario.Customers {
			n.meters[i].Tell(j, views[customer.ID])
		}
	}
}

// installDesiredRules rebuilds the router's table from the node's desired FlowSpec routes if the
// cluster state has changed. It returns an error if they exceed the router's route limit.
func (n *network) installDesiredRules() error {
	state := n.pipeline.Cluster.State()
	if state == n.state {
		return nil
	}
	n.state = state
	set := state.Wanted(policy.WantedInput{}).Set
	installed := map[string]*judge.Rule{}
	var table judge.Table
	for _, route := range set.Routes {
		withheld := slices.ContainsFunc(set.Withheld, func(w wanted.Withheld) bool { return w.Key == route.Key })
		if route.Kind != wanted.FlowSpec || withheld {
			continue
		}
		text := route.Rule.String()
		rule := n.installed[text]
		if rule == nil {
			var err error
			rule, err = toJudgeRule(route)
			if err != nil {
				return err
			}
		}
		installed[text] = rule
		table = append(table, rule)
	}
	if maxRoutes := set.Routers[0].MaxRoutes; len(table) > maxRoutes {
		return fmt.Errorf("the node announces %d rules, but the router's limit is %d", len(table), maxRoutes)
	}
	table.Sort()
	n.trace.recordRuleChanges(n.table, table)
	n.table = table
	n.installed = installed
	return nil
}

// toJudgeRule converts a route to a judge.Rule by decoding its wire format. A redirect to a VRF
// counts as a discard. Marking and copying let packets pass.
func toJudgeRule(route *wanted.Route) (*judge.Rule, error) {
	rule, err := judge.Decode(route.Rule.Match.Family == flowspec.IPv6, []byte(route.Key[1:]))
	if err != nil {
		return nil, err
	}
	rule.Text = route.Rule.String()
	for _, action := range route.Rule.Actions {
		switch action.Type {
		case flowspec.TrafficRateBytes:
			rule.Limit.Bytes = float64(action.Rate)
		case flowspec.TrafficRatePackets:
			rule.Limit.Packets = float64(action.Rate)
		case flowspec.RTRedirect:
			rule.Limit.Bytes = 0
		case flowspec.TrafficAction:
			rule.Continue = action.Continue
		default:
		}
	}
	return rule, nil
}
