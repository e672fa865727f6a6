package main

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/collector/replay"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/testing/record"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// detectorMemory is the detector's memory budget in bytes, as in a collector with default settings.
const detectorMemory = 320 << 20

// The kinds of event. The values of page and warning are also the severity labels of alerts.
const (
	page       = "page"
	warning    = "warning"
	mitigation = "rule"
	attack     = "attack"
	harmless   = "harmless"
)

// eventKey holds the properties that identify an event. If one of them changes, a new event begins.
type eventKey struct {
	kind, id, customer string
	mitigated          bool // true if the incident is shown as mitigated
}

// event is an alert, incident or mitigation that tidegate showed continuously during the seconds
// [from, until).
type event struct {
	eventKey
	from, until int
	text        string // description when the event began
}

// observer runs a tidegate pipeline with one capacity setting in the inventory, and records its
// alerts, incidents and mitigations as events.
type observer struct {
	*network
	capacity string
	pipeline *replay.Pipeline
	random   *rand.Rand
	state    *policy.State
	rules    []flowspec.Rule // FlowSpec rules cached for state
	events   []*event        // ordered by start
	latest   map[eventKey]*event
	links    map[string]*probedLink // keyed by customer ID; empty without probes

	second int // current simulated second
	// decisions records the signals, verdicts, incidents and alerts, under one scenario that is
	// named after the capacity setting.
	decisions *record.Record
}

func newObserver(n *network, capacity string, policies []byte, log *slog.Logger) (*observer, error) {
	documents, err := manifest.ParseFiles(
		strict.File{Name: "inventory.yaml", Data: n.inventoryYAML(capacity)},
		strict.File{Name: "policies.yaml", Data: policies})
	if err != nil {
		return nil, err
	}
	o := &observer{network: n, capacity: capacity, random: rand.New(rand.NewPCG(1, 1)), latest: map[eventKey]*event{}}
	cfg := replay.Config{Documents: manifest.Protos(documents), Measure: true, Detect: detect.Config{Memory: detectorMemory, Seed: n.seed}}
	if n.probes {
		o.links = map[string]*probedLink{}
		for _, s := range n.sites {
			o.links[s.id] = newProbedLink(n.seed, s.customer)
		}
		cfg.Probes = func(customer string) congestion.Probes { return o.links[customer].query() }
	}
	o.decisions = record.New(capacity)
	cfg.Judged = func(signal *pb.Signal, verdict *pb.Verdict) {
		o.decisions.AddSignal(capacity, o.second, signal, verdict)
	}
	o.pipeline, err = replay.NewPipeline(cfg, modelTime(n.startSecond()), log)
	return o, err
}

// step advances the pipeline to second t, records its alerts and incidents, and applies the
// announced rules to the active floods.
func (o *observer) step(ctx context.Context, t int, now time.Time) error {
	o.second = t
	for _, l := range o.links {
		l.step(t)
	}
	if err := o.pipeline.Step(ctx, now); err != nil {
		return err
	}
	var labels []map[string]string
	for _, a := range o.pipeline.Alerts() {
		labels = append(labels, a.Labels)
		if severity := a.Labels["severity"]; severity == page || severity == warning {
			key := eventKey{kind: severity, id: fmt.Sprint(a.Labels), customer: a.Labels["customer"]}
			o.recordEvent(t, key, func() string { return a.Labels["alertname"] + ": " + a.Annotations["summary"] })
		}
	}
	incidents := o.pipeline.Incidents.Snapshot()
	scenarioOf := func(string) string { return o.capacity }
	o.decisions.AddIncidents(t, incidents, scenarioOf)
	o.decisions.AddAlerts(t, labels, scenarioOf)
	for _, in := range incidents {
		if in.GetEnded() == nil {
			o.recordIncident(t, in)
		}
	}
	for _, f := range o.floods {
		if f.from <= t && t < f.until {
			f.estimateFilteredShare(o.announcedRules(), o.random)
		}
	}
	return nil
}

// recordIncident records an event for an ongoing incident, and one for each of its mitigations.
func (o *observer) recordIncident(t int, in *pb.Incident) {
	key := eventKey{kind: harmless, id: in.GetId(), customer: in.GetCustomer(), mitigated: in.GetState() == pb.AttackState_ATTACK_STATE_HELD}
	if in.GetKind() == pb.IncidentKind_INCIDENT_KIND_ATTACK {
		key.kind = attack
	}
	o.recordEvent(t, key, func() string { return fmt.Sprintf("%s on %s: %s", in.GetVectors(), in.GetTargets(), in.GetWhy()) })
	for _, id := range in.GetMitigations() {
		o.recordEvent(t, eventKey{kind: mitigation, id: id, customer: in.GetCustomer()}, func() string {
			return id + ": " + strings.Join(o.pipeline.Cluster.Mitigation(id).GetRules(), "; ")
		})
	}
}

// recordEvent extends the event with the given key to include second t. If that event was not
// active in the previous second, it begins a new one, whose description it gets from the function
// text.
func (o *observer) recordEvent(t int, key eventKey, text func() string) {
	e := o.latest[key]
	if e == nil || e.until < t {
		e = &event{eventKey: key, from: t, text: text()}
		o.latest[key] = e
		o.events = append(o.events, e)
	}
	e.until = t + 1
}

// announcedRules returns the FlowSpec rules that the simulated cluster currently announces.
func (o *observer) announcedRules() []flowspec.Rule {
	if s := o.pipeline.Cluster.State(); s != o.state {
		o.state = s
		o.rules = nil
		for _, route := range s.Wanted(policy.WantedInput{}).Set.Routes {
			if route.Kind == wanted.FlowSpec {
				o.rules = append(o.rules, route.Rule)
			}
		}
	}
	return o.rules
}
