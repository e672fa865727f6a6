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

	// A sender that adapts sends a little less than what arrived, down to its retransmissions. Without loss it speeds up.
	tolerableLoss = 0.01
	backOff       = 0.95
	slowestPace   = 0.02
	paceGrowth    = 1.05
	paceStep      = 0.02
)

// tally is what became of a service's traffic.
type tally struct{ offered, stopped, kept, delivered Amount }

// meteredStream is a stream, and what the rules and the line do to it.
type meteredStream struct {
	*traffic.Stream
	customer, service int
	rules             Table  // that touch its target
	paths             []load // for each packet of the stream; nil if they must be drawn again
	pace, arrives     float64
}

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

	mostRules   int
	firstRule   int // the second in which there was one
	linkTouched bool
}

// NewMeter returns a meter before the first second.
func NewMeter(scenario *traffic.Scenario) *Meter {
	m := &Meter{scenario: scenario, services: []string{attackService: ""}}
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
	return m.streams[stream].pace, m.streams[stream].arrives
}

// Rules returns those that touch the scenario.
func (m *Meter) Rules() Table { return m.rules }

// Play passes one second's traffic through the rules that the router has at its beginning, and then through the lines.
func (m *Meter) Play(second int, table Table) {
	if !slices.Equal(table, m.all) {
		m.setRules(second, table)
	}
	if second < m.scenario.Start {
		return
	}
	tallies := make([]tally, len(m.services))
	m.offer(second, tallies)
	m.rules.police(m.loads)
	fits := m.congest()
	for i, l := range m.loads {
		stream := m.owners[i]
		t := &tallies[stream.service]
		t.stopped.add(l.offered, 1-l.passes)
		t.kept.add(l.offered, l.passes/stream.pace)
		t.delivered.add(l.offered, l.passes*fits[stream.customer])
		stream.arrives += l.offered.Packets * l.passes * fits[stream.customer]
	}
	for i := range m.streams {
		m.streams[i].react(second)
	}
	m.seconds = append(m.seconds, tallies)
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
		stream.arrives = 0
		if second%redrawSeconds == 0 {
			stream.paths = nil
		}
		rate := stream.Rate(second)
		if rate == 0 {
			continue
		}
		if stream.paths == nil {
			stream.drawPaths(second/redrawSeconds, max(mostDraws/len(m.prefixes), fewestDraws))
		}
		for _, share := range stream.paths {
			l := load{path: share.path}
			l.offered.add(share.offered, rate*stream.pace)
			m.loads = append(m.loads, l)
			m.owners = append(m.owners, stream)
			tallies[stream.service].offered.add(share.offered, rate)
		}
	}
}

// congest returns the share that fits through for each customer. Full links drop blindly: first the shared one, then each line.
func (m *Meter) congest() []float64 {
	mbps := make([]float64, len(m.prefixes))
	total := 0.0
	for i, l := range m.loads {
		passing := l.offered.Bytes * l.passes * 8 / 1e6
		mbps[m.owners[i].customer] += passing
		total += passing
	}
	shared := 1 / max(1, total/m.scenario.SharedMbps)
	fits := make([]float64, len(mbps))
	for i := range fits {
		fits[i] = shared / max(1, mbps[i]*shared/m.scenario.LineMbps)
	}
	return fits
}

func (s *meteredStream) drawPaths(period, draws int) {
	if len(s.rules) == 0 {
		s.paths = []load{{offered: Amount{1, s.MeanLength}}}
		return
	}
	random := traffic.Seeded("judge", s.Seed, period)
	var path Table
	for n := range draws {
		p := s.Draw(&random, period*redrawSeconds+n%redrawSeconds)
		path = s.rules.appendPath(path[:0], &p)
		i := slices.IndexFunc(s.paths, func(l load) bool { return slices.Equal(l.path, path) })
		if i < 0 {
			i = len(s.paths)
			s.paths = append(s.paths, load{path: slices.Clone(path)})
		}
		s.paths[i].offered.add(Amount{1, float64(p.Length)}, 1/float64(draws))
	}
}

// react turns the packets that arrived into a share, and sets the pace of the next second.
func (s *meteredStream) react(second int) {
	if !s.Active(second) {
		s.arrives = 1
		return
	}
	s.arrives /= s.Rate(second)
	switch {
	case !s.Adapts:
	case s.arrives < s.pace*(1-tolerableLoss):
		s.pace = max(s.arrives*backOff, slowestPace)
	default:
		s.pace = min(1, s.pace*paceGrowth+paceStep)
	}
}
