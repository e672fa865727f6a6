package analyzer

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// Collector exports Prometheus metrics about attacks, harm and the effect of mitigations. It
// exports them on the leader only, and omits values that are unknown.
type Collector struct {
	cluster       Cluster
	store         *incident.Store
	effectMetrics []effectMetric

	needing, hit, harmed, unverified, failing, leaking, harming, service *prometheus.Desc
}

type effectMetric struct {
	desc  *prometheus.Desc
	value func(*incident.Effect) float64
}

// NewCollector returns a Collector that reads from store.
func NewCollector(c Cluster, store *incident.Store) *Collector {
	desc := func(name, help string, more ...string) *prometheus.Desc {
		return prometheus.NewDesc("tidegate_effect_"+name, help+" Estimated from flow samples.",
			append([]string{"customer", "target", "mitigation"}, more...), nil)
	}
	count := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("tidegate_"+name, help+" From the leader only.", nil, nil)
	}
	return &Collector{
		cluster: c, store: store,
		needing: count("incidents_needing_you", "Incidents with the status needs_you."),
		hit:     count("customers_hit", "Customers that an attack or its mitigation affects."),
		harmed: count("customers_harmed",
			"Customers that the harm check finds persistently harmed by unusual traffic or by the rules."),
		unverified: count("customers_unverified", "Customers with flood-like traffic that the harm check cannot confirm as online."),
		failing:    count("harm_check_failing", "1 while the harm check fails or skips customers; else 0, also if no flow store is configured."),
		leaking: count("mitigations_leaking",
			"Mitigations known to pass too much of an attack, according to router counters or flow samples."),
		harming: count("mitigations_harming", "Attack mitigations that are estimated to drop too much of a legitimate service."),
		service: desc("service_lost_ratio", "Share of the worst-hit legitimate service that the rules drop.", "service"),
		effectMetrics: []effectMetric{
			{desc("attack_bits_per_second", "Current rate of the attack."), func(e *incident.Effect) float64 { return e.Bits }},
			{desc("matched_ratio", "Share of the attack that the rules match."), func(e *incident.Effect) float64 { return e.Matched }},
			{desc("passed_ratio", "Share of the attack that the rules pass."), func(e *incident.Effect) float64 { return e.Passed }},
			{desc("legitimate_lost_ratio", "Share of the legitimate traffic that the rules drop."), func(e *incident.Effect) float64 { return e.Lost }},
		},
	}
}

// Describe implements prometheus.Collector.
func (c *Collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- c.needing
	ch <- c.hit
	ch <- c.harmed
	ch <- c.unverified
	ch <- c.failing
	ch <- c.leaking
	ch <- c.harming
	ch <- c.service
	for _, f := range c.effectMetrics {
		ch <- f.desc
	}
}

// Collect implements prometheus.Collector.
func (c *Collector) Collect(ch chan<- prometheus.Metric) {
	if !c.cluster.Leads() {
		return
	}
	done := map[[3]string]bool{}
	collect := func(customer inventory.CustomerID, targets []netip.Prefix, id record.MitigationID, e *incident.Effect) {
		if len(targets) == 0 || e.At.IsZero() {
			return
		}
		labels := [3]string{string(customer), targets[0].String()}
		if id != 0 {
			labels[2] = fmt.Sprintf("M%d", id)
		}
		if done[labels] {
			return
		}
		done[labels] = true
		for _, f := range c.effectMetrics {
			if v := f.value(e); v >= 0 {
				ch <- prometheus.MustNewConstMetric(f.desc, prometheus.GaugeValue, v, labels[:]...)
			}
		}
		if e.ServiceLost >= 0 {
			ch <- prometheus.MustNewConstMetric(c.service, prometheus.GaugeValue, e.ServiceLost, append(labels[:], e.Service)...)
		}
	}
	s := c.cluster.State()
	hit := map[inventory.CustomerID]bool{}
	leaking := map[record.MitigationID]bool{}
	harming := map[record.MitigationID]bool{}
	attacks := c.store.List(s, "", time.Now())
	for _, a := range attacks {
		collect(a.Customer, a.Targets, a.Mitigation, a.Effect)
		if a.Hit {
			hit[a.Customer] = true
		}
		if a.Why.Code == incident.GetsThroughCode {
			leaking[a.Mitigation] = true
		}
		if a.Effect.Harms {
			harming[a.Effect.HarmedBy] = true
		}
	}
	for _, m := range c.store.UnreportedMitigations(s, attacks) {
		e := c.store.Effects().OfMitigation(m.ID)
		collect(m.Customer, m.Targets, m.ID, e)
		if e.Leaks {
			leaking[m.ID] = true
		}
		if e.Harms && e.HarmedBy == m.ID && m.Policy != "" {
			// A manual rule may be meant to block a service.
			harming[m.ID] = true
		}
	}
	var harmed, unverified int
	for _, h := range c.store.Harms() {
		if incident.IsUnverified(h) {
			unverified++
			continue
		}
		harmed++
		hit[inventory.CustomerID(h.GetCustomer())] = true
	}
	counts := map[*prometheus.Desc]int{c.hit: len(hit), c.harmed: harmed, c.unverified: unverified, c.leaking: len(leaking), c.harming: len(harming)}
	counts[c.needing] = 0
	for _, in := range c.store.Snapshot() {
		if in.GetStatus() == incident.NeedsYou && !incident.IsDrill(in) {
			counts[c.needing]++
		}
	}
	counts[c.failing] = 0
	if c.store.HarmCheckFailure() != "" {
		counts[c.failing] = 1
	}
	for desc, n := range counts {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(n))
	}
}
