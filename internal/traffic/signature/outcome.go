package signature

// ServiceEffect holds the baseline rate of one legitimate service, and the part of it that the
// rules pass.
type ServiceEffect struct {
	Service
	Usual, Kept Rate
}

// Outcome holds the shares of legitimate traffic that get through the line with a set of rules and
// without it. Shares range from 0 to 1, and refer to packets or to bytes, whichever is worse.
type Outcome struct {
	// With and Without are the delivered shares of all legitimate traffic on the line, with and
	// without the rules. They include the traffic to the customer's other addresses.
	With, Without float64
	Services      []ServiceOutcome
}

// ServiceOutcome is the Outcome for one service of the targets.
type ServiceOutcome struct {
	Service
	Usual         Rate
	With, Without float64
}

// Outcome estimates how much legitimate traffic gets through both the rules and the line. An
// overloaded line is assumed to drop all traffic in proportion.
func (e *Effect) Outcome(line Bottleneck) Outcome {
	with := line.deliveredShare(e.Passing)
	without := line.deliveredShare(e.Total)
	out := Outcome{With: with, Without: without}
	usual := line.Neighbours
	kept := line.Neighbours
	for _, s := range e.Services {
		usual = usual.Plus(s.Usual)
		kept = kept.Plus(s.Kept)
		out.Services = append(out.Services, ServiceOutcome{s.Service, s.Usual, with * keptShare(s.Kept, s.Usual), without})
	}
	out.With *= keptShare(kept, usual)
	return out
}

// keptShare returns the kept rate as a share of the usual rate, in bits or in packets, whichever is
// smaller. It returns 1 if the usual rate is zero.
func keptShare(kept, usual Rate) float64 { return 1 - usual.Plus(kept.Times(-1)).worstShareOf(usual) }

// measurePassingTraffic applies the rules to the current and the legitimate samples, and adds the
// results to the fields Total, Passing, Dropped and Services. It assumes that a scrubber returns
// all redirected legitimate traffic and none of the attack.
//
// This is the core of the estimator. Measure adds the attack's shares and the confidence bounds,
// and reliefPlanner uses it to compare its options.
func (e *Effect) measurePassingTraffic(c *ruleChain, current, legitimate []*annotatedSample) {
	for _, p := range current {
		f := c.outcomeFor(p)
		e.Total = e.Total.Plus(p.rate)
		e.Passing = e.Passing.Plus(p.rate.Times(f.passes))
		e.Dropped = e.Dropped.Plus(p.rate.Times(1 - f.passes - f.redirected))
	}
	index := map[*service]int{}
	for _, p := range legitimate {
		i, seen := index[p.service]
		if !seen {
			i = len(e.Services)
			index[p.service] = i
			e.Services = append(e.Services, ServiceEffect{Service: p.serviceName()})
		}
		f := c.withConnectionLoss(p, c.outcomeFor(p))
		s := &e.Services[i]
		s.Usual = s.Usual.Plus(p.rate)
		s.Kept = s.Kept.Plus(p.rate.Times(f.passes + f.redirected))
	}
}

// serviceName returns the exported description of the service to which a baseline sample belongs.
func (p *annotatedSample) serviceName() Service {
	s := p.service
	name := Service{Protocol: s.protocol, Replies: s.side == sourcePort, Handshake: s.handshake != 0}
	if s.side != noField {
		name.Port = p.fieldValue(s.side)
	}
	return name
}
