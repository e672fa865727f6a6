package signature

// ServiceEffect is what rules leave of one legitimate service.
type ServiceEffect struct {
	Service
	Usual, Kept Rate
}

// Outcome is how much legitimate traffic reaches the targets, with a set of rules and without. Shares are from 0 to 1, of packets or
// of bytes, whichever is worse.
type Outcome struct {
	// With and Without are shares of all legitimate traffic on the line, the neighbours' included.
	With, Without float64
	Services      []ServiceOutcome
}

// ServiceOutcome is the Outcome for one service of the targets.
type ServiceOutcome struct {
	Service
	Usual         Rate
	With, Without float64
}

// Outcome lets what the rules pass through a line, which drops in proportion when it is full.
func (e *Effect) Outcome(line Bottleneck) Outcome {
	with := line.fits(e.Passing)
	without := line.fits(e.Total)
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

// keptShare returns the smaller of the shares of bits and of packets, and 1 if there is nothing to lose.
func keptShare(kept, usual Rate) float64 { return 1 - usual.Plus(kept.Times(-1)).worstShareOf(usual) }

// measurePassage applies a chain to the current traffic and to the services. What a scrubber gets, it is assumed to clean and return.
// It is the core of the estimator: Measure adds the attack's shares and the confidence ranges, and the detector compares its options by it.
func (e *Effect) measurePassage(c *chain, current, legitimate []*point) {
	for _, p := range current {
		f := c.fate(p)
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
		f := c.inConnection(p, c.fate(p))
		s := &e.Services[i]
		s.Usual = s.Usual.Plus(p.rate)
		s.Kept = s.Kept.Plus(p.rate.Times(f.passes + f.redirected))
	}
}

// serviceName returns the name of a baseline point's service.
func (p *point) serviceName() Service {
	s := p.service
	name := Service{Protocol: s.protocol, Replies: s.side == sourcePort, Handshake: s.handshake != 0}
	if s.side != noField {
		name.Port = p.value(s.side)
	}
	return name
}
