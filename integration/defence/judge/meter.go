package judge

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

const (
	// maxDraws is the number of random packets drawn from each stream to estimate the effect of the
	// rules. It is divided by the number of customers, to limit the duration of a run.
	maxDraws = 600
	// minDraws is the lower limit of the packets drawn from each stream when there are many
	// customers.
	minDraws = 60
	// redrawSeconds is the interval at which the effect of the rules is estimated again from new
	// random packets.
	redrawSeconds = 20
	// attackService is the index in Meter.services under which all attack traffic is counted.
	attackService = 0
)

// tally counts a service's traffic: offered by the senders, stopped by the rules, kept by the
// rules, and delivered to the customer.
type tally struct{ offered, stopped, kept, delivered Amount }

// Meter simulates, second by second, how the rules and the lines affect the traffic of one
// scenario, and collects the data for its Score.
type Meter struct {
	scenario    *traffic.Scenario
	streams     []meteredStream
	services    []string
	prefixes    []netip.Prefix
	links       []netip.Prefix
	routerTable Table // all rules of the router
	rules       Table // rules for the scenario's prefixes
	// seconds holds the tallies, indexed by the second since the event's start and by service.
	seconds [][]tally
	loads   []trafficLoad
	owners  []*meteredStream // stream of each entry in loads

	// preEventUtilization is the utilization of the fullest link in the second before the event.
	preEventUtilization float64
	timelines           []timeline // indexed by customer
	ports               []Port     // indexed by customer
	// utilization holds the utilization of the fullest link in each second since the event's start.
	utilization []float64

	changes         int
	announced       int
	ruleSeconds     int
	hadDiscard      bool
	peakRules       int
	firstRuleSecond int // second in which the first rule came
	linkTouched     bool
}

// NewMeter returns a meter for the scenario, with no seconds simulated yet.
func NewMeter(scenario *traffic.Scenario) *Meter {
	m := &Meter{scenario: scenario, services: []string{attackService: ""}, ports: make([]Port, len(scenario.Customers))}
	for i, customer := range scenario.Customers {
		m.prefixes = append(m.prefixes, customer.Prefix)
		m.links = append(m.links, customer.Link)
		for _, stream := range customer.Streams {
			service := attackService
			if stream.Kind != traffic.Attack {
				if !slices.Contains(m.services, stream.Name) {
					m.services = append(m.services, stream.Name)
				}
				service = slices.Index(m.services, stream.Name)
			}
			m.streams = append(m.streams, meteredStream{Stream: stream, customer: i, service: service, pace: 1, opened: 1, arrives: 1})
		}
	}
	return m
}

// Pace returns the fractions of a stream's nominal rate that are sent and that arrive. The argument
// is an index into Scenario.Streams.
func (m *Meter) Pace(stream int) (sent, arrives float64) {
	return m.streams[stream].sentShare(), m.streams[stream].arrives
}

// Rules returns the current rules whose destinations overlap the scenario's prefixes.
func (m *Meter) Rules() Table { return m.rules }

// Play simulates one second: it passes the second's traffic through the rules and then through the
// lines. The argument table holds the router's rules at the start of that second.
func (m *Meter) Play(second int, table Table) {
	if !slices.Equal(table, m.routerTable) {
		m.setRules(second, table)
	}
	m.ruleSeconds += boolToInt(len(m.rules) > 0)
	tallies := make([]tally, len(m.services))
	m.collectLoads(second, tallies)
	m.rules.applyRateLimits(m.loads)
	fits, utilization := m.applyLineCapacity()
	if second < m.scenario.Start {
		m.preEventUtilization = utilization
		return
	}
	admitted := m.admittedShares(fits)
	for i := range m.streams {
		m.streams[i].arrives = 0
	}
	for i, l := range m.loads {
		stream := m.owners[i]
		t := &tallies[stream.service]
		t.stopped.add(l.offered, 1-l.passes)
		t.kept.add(l.offered, l.passes/stream.pace/stream.opened)
		delivered := fits[stream.customer]
		if stream.opensFlowWithEachPacket() {
			delivered *= admitted[stream.customer]
		}
		t.delivered.add(l.offered, l.passes*delivered)
		stream.arrives += l.offered.Packets * l.passes * delivered / stream.rate
	}
	for i := range m.streams {
		m.streams[i].adaptSendRateToLoss(m.scenario.Options.StrictBackOff)
		m.streams[i].replaceFlows(admitted[m.streams[i].customer])
	}
	m.seconds = append(m.seconds, tallies)
	m.utilization = append(m.utilization, utilization)
}

func (m *Meter) setRules(second int, table Table) {
	m.routerTable = table
	rules := table.Touching(m.prefixes...)
	if slices.Equal(rules, m.rules) {
		return
	}
	if m.peakRules == 0 {
		m.firstRuleSecond = second
	}
	m.changes++
	for _, rule := range rules {
		m.announced += boolToInt(!slices.Contains(m.rules, rule))
	}
	m.hadDiscard = m.hadDiscard || rules.hasDiscard()
	m.rules = rules
	m.peakRules = max(m.peakRules, len(rules))
	m.linkTouched = m.linkTouched || len(rules.Touching(m.links...)) > 0
	for i := range m.streams {
		stream := &m.streams[i]
		touching := rules.Touching(stream.Target)
		if !slices.Equal(touching, stream.rules) {
			stream.rules = touching
			stream.paths = nil
		}
	}
}

// collectLoads fills m.loads with the traffic of one second. It adds the senders' nominal rates,
// before any back-off, to the offered traffic in tallies.
func (m *Meter) collectLoads(second int, tallies []tally) {
	m.loads = m.loads[:0]
	m.owners = m.owners[:0]
	for i := range m.streams {
		stream := &m.streams[i]
		if second%redrawSeconds == 0 {
			stream.paths = nil
		}
		stream.rate = stream.Rate(second)
		if stream.rate == 0 {
			continue
		}
		if stream.paths == nil {
			stream.estimateRuleShares(second/redrawSeconds, max(maxDraws/len(m.prefixes), minDraws))
		}
		for _, share := range stream.paths {
			l := trafficLoad{path: share.path, ingress: share.ingress}
			l.offered.add(share.offered, stream.rate*stream.opened*stream.pace*stream.survivingShare())
			m.loads = append(m.loads, l)
			m.owners = append(m.owners, stream)
			tallies[stream.service].offered.add(share.offered, stream.rate)
		}
	}
}
