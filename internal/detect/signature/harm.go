package signature

import (
	"slices"

	"github.com/tidegate/tidegate/internal/congestion"
)

// causeShare is the part of the load from which traffic counts as a cause of an overload, whatever else the line carries.
const causeShare = 1.0 / 3

// harmBy measures the strain of some new traffic on each bottleneck. Load is the targets' traffic that no rule matches so far.
func (d *derivation) harmBy(t *traits, load totals) harm {
	// Without a baseline, connections that exceed the capacity more likely mean that the stated
	// capacity is too low.
	mayBeConnections := t.senders != Flowless && (t.tcp || t.senders == FewNetworks)
	tooEarlyToDecide := d.Learning && mayBeConnections
	blamed := d.blames(t)
	causesMeasuredCongestion := blamed && d.Account.Measures(congestion.Congested)
	if tooEarlyToDecide || (d.Brief && !causesMeasuredCongestion) {
		return harmless
	}
	// A transfer displaces other traffic on any line, so that shows no narrower one.
	searched := blamed || (d.searched && t.kind() < congestion.Tunnel)
	lines := d.bottlenecks(searched)
	overloads := func(l Bottleneck) bool {
		if l.Transit != "" {
			return l.Full && l.burdenedBy(t, load.rate) && harmsTransit(t, d.Health)
		}
		return l.burdenedBy(t, load.rate) && harms(t.senders, d.strainOn(l, t, load))
	}
	assumed := lines[0].Assumed()
	exceedsAssumed := d.uninvited(t) && assumed.Utilization(t.provenExcess()) > 1
	switch {
	case blamed && lines[0].congestedBy(t, load.rate), slices.ContainsFunc(lines, overloads):
		d.harmed = true
		d.searched = d.searched || searched
		return provenHarm
	case exceedsAssumed && d.Health == Collapsed:
		d.harmed = true
		d.assumesCapacity = true
		return provenHarm
	case exceedsAssumed:
		d.assumesCapacity = true
		return assumedHarm
	}
	return harmless
}

// uninvited reports whether traffic consists of no conversation, and nothing shows that the customer expects it.
func (d *derivation) uninvited(t *traits) bool {
	mayBeExpected := t.familiar || t.requested || d.Learning
	return t.senders == Flowless && !mayBeExpected
}

// blames reports whether the line's account holds some new traffic responsible. Spoofed packets at several times the customer's whole
// load need no proof of overload if a rule can tell them from the usual traffic, unless the customer is shown to be unharmed.
func (d *derivation) blames(t *traits) bool {
	hugeCrowd := t.connections && t.fullSize
	mayBeLegitimate := !t.novel || t.transactions || hugeCrowd
	hostile := d.uninvited(t) && !mayBeLegitimate && t.provenExcess().Wire() > 2*d.Line.Usual.Wire()
	if hostile && d.Account.Surged && !d.Account.Unharmed() {
		return true
	}
	return d.Account.Blames(t.kind())
}

// congestedBy reports whether traffic is large enough to have caused a congestion. A few senders must overfill the line by themselves.
func (l *Bottleneck) congestedBy(t *traits, load Rate) bool {
	if t.senders == FewNetworks && !t.dozens {
		return l.Utilization(l.atOneTime(t.provenExcess())) > congestion.CrowdMargin && l.Utilization(t.excess) > congestion.TransferMargin
	}
	return l.Utilization(t.excess, l.Usual) > 1 && l.burdenedBy(t, load)
}

// burdenedBy reports whether traffic is a cause of the line's load, and not a bystander of an overload that no rule can end.
func (l *Bottleneck) burdenedBy(t *traits, load Rate) bool {
	rivals := Rate{Bits: l.RivalsPassed}
	own := l.Utilization(t.excess)
	if t.senders != FewNetworks && t.novel {
		own = l.Utilization(t.excess, rivals)
	}
	major := own >= min(causeShare*l.Utilization(load, l.Elsewhere), congestion.NearlyFull)
	fullAnyway := l.Utilization(l.Elsewhere)-l.Utilization(rivals) > congestion.NearlyFull
	return major || (own >= floodShare && !fullAnyway)
}

func (d *derivation) strainOn(l Bottleneck, t *traits, load totals) strain {
	s := strain{offered: l.Utilization(load.rate, l.Elsewhere), proven: l.surely(load), health: d.Health, novel: t.novel && !t.familiar}
	s.dozens = t.dozens
	s.suspect = s.novel && t.suspect
	mayFitLine := t.mayYield || t.requested || d.PortHasRoom
	s.unresponsive = s.novel && !mayFitLine
	own := l.Utilization(l.atOneTime(t.provenExcess()), l.Usual)
	s.demand = max(s.proven, own)
	if d.harmed { // the overload is proven, and a further vector must not keep the line full
		s.demand = max(s.demand, congestion.CrowdMargin*l.Utilization(t.excess, l.Usual))
		s.offered = max(s.offered, l.Utilization(t.excess, l.Usual))
	}
	if t.senders != Flowless { // conversations are not to blame for a flood beside them
		s.proven = min(s.proven, own)
	}
	return s
}

// bottlenecks returns the customer's line, with the searched capacity if that is wanted and known, and then the circuits in front of it.
func (d *derivation) bottlenecks(searched bool) []Bottleneck {
	own := d.Line
	if searched && d.SearchedCapacity > 0 {
		own.Capacity.Bits = d.SearchedCapacity
	}
	return append([]Bottleneck{own}, d.Circuits...)
}

// fullest returns the bottleneck that a load fills most.
func (d *derivation) fullest(load Rate) Bottleneck {
	lines := d.bottlenecks(d.searched)
	fullest := lines[0]
	if d.assumesCapacity {
		fullest = fullest.Assumed()
	}
	for _, l := range lines[1:] {
		if l.Utilization(load, l.Elsewhere) > fullest.Utilization(load, fullest.Elsewhere) {
			fullest = l
		}
	}
	return fullest
}

// overloaded reports whether a load surely exceeds a stated capacity, be that harmful or not.
func (d *derivation) overloaded(load totals) bool {
	exceeded := func(l Bottleneck) bool { return l.Full || (l.Transit == "" && l.surely(load) > congestion.CrowdMargin) }
	return exceeded(d.Line) || slices.ContainsFunc(d.Circuits, exceeded)
}
