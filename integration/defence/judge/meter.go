package judge

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

const (
	// mostDraws is how many packets the judge draws of each stream.
	mostDraws = 600
	// fewestDraws applies with many customers, to bound the time of a run.
	fewestDraws = 60
	// redrawSeconds is how long one draw is used.
	redrawSeconds = 20
	// attackService stands for all attacks among the services.
	attackService = 0
)

// tally is what became of a service's traffic.
type tally struct{ offered, stopped, kept, delivered Amount }

// Meter follows one scenario through a run, second by second.
type Meter struct {
	scenario *traffic.Scenario
	streams  []meteredStream
	services []string
	prefixes []netip.Prefix
	links    []netip.Prefix
	all      Table     // of the router
	rules    Table     // that touch the scenario
	seconds  [][]tally // from the event's start, by service
	loads    []load
	owners   []*meteredStream // of the loads

	calm        float64    // the utilization in the second before the event
	timelines   []timeline // by customer
	ports       []Port     // by customer
	utilization []float64  // of the fullest link, from the event's start

	changes     int
	announced   int
	ruleSeconds int
	hadDiscard  bool
	mostRules   int
	firstRule   int // the second in which there was one
	linkTouched bool
}

// NewMeter returns a meter before the first second.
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
			m.streams = append(m.streams, meteredStream{Stream: stream, customer: i, service: service, pace: 1, arrives: 1})
		}
	}
	return m
}

// Pace returns, for an index of Scenario.Streams, the shares of its rate that are sent and that arrive.
func (m *Meter) Pace(stream int) (sent, arrives float64) {
	return m.streams[stream].sent(), m.streams[stream].arrives
}

// Rules returns those that touch the scenario.
func (m *Meter) Rules() Table { return m.rules }

// Play passes one second's traffic through the rules that the router has at its beginning, and then through the lines.
func (m *Meter) Play(second int, table Table) {
	if !slices.Equal(table, m.all) {
		m.setRules(second, table)
	}
	m.ruleSeconds += count(len(m.rules) > 0)
	tallies := make([]tally, len(m.services))
	m.offer(second, tallies)
	m.rules.police(m.loads)
	fits, utilization := m.congest()
	if second < m.scenario.Start {
		m.calm = utilization
		return
	}
	for i := range m.streams {
		m.streams[i].arrives = 0
	}
	for i, l := range m.loads {
		stream := m.owners[i]
		t := &tallies[stream.service]
		t.stopped.add(l.offered, 1-l.passes)
		t.kept.add(l.offered, l.passes/stream.pace)
		t.delivered.add(l.offered, l.passes*fits[stream.customer])
		stream.arrives += l.offered.Packets * l.passes * fits[stream.customer] / stream.rate
	}
	for i := range m.streams {
		m.streams[i].react(m.scenario.Options.StrictBackOff)
	}
	m.seconds = append(m.seconds, tallies)
	m.utilization = append(m.utilization, utilization)
}

func (m *Meter) setRules(second int, table Table) {
	m.all = table
	rules := table.Touching(m.prefixes...)
	if slices.Equal(rules, m.rules) {
		return
	}
	if m.mostRules == 0 {
		m.firstRule = second
	}
	m.changes++
	for _, rule := range rules {
		m.announced += count(!slices.Contains(m.rules, rule))
	}
	m.hadDiscard = m.hadDiscard || rules.discards()
	m.rules = rules
	m.mostRules = max(m.mostRules, len(rules))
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

// offer collects the loads of a second. What a service is offered is what its senders want to send.
func (m *Meter) offer(second int, tallies []tally) {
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
			stream.drawPaths(second/redrawSeconds, max(mostDraws/len(m.prefixes), fewestDraws))
		}
		for _, share := range stream.paths {
			l := load{path: share.path, ingress: share.ingress}
			l.offered.add(share.offered, stream.rate*stream.pace*stream.surviving())
			m.loads = append(m.loads, l)
			m.owners = append(m.owners, stream)
			tallies[stream.service].offered.add(share.offered, stream.rate)
		}
	}
}
