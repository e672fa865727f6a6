package detect

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// A discard that outlasts its flood stops the next pulse, but also any service that begins in the
// meantime. This file watches each signature for as long as its discard may be in place. A wide one
// ends with its flood, and any gives way to legitimate flows.

// discardWatch follows the traffic that one signature matches. Its times are in seconds.
type discardWatch struct {
	match flowspec.Match
	wide  bool // see signature.Signature.IsWide
	// matched is a moving average of the matched traffic, and peak is its highest value.
	matched, peak signature.Rate
	// visible is true once the exporters have sampled the attack despite its rules.
	visible bool
	// unseenFor is the time since the flood was last seen at a harmful rate. quietFor is the time
	// since it was seen at all, counted while the attack's exporters delivered flows.
	unseenFor, quietFor float64
	// weakened is true if the flood has continued at a lower rate during unseenFor.
	weakened bool
	// longestSpan is the longest span of the flood's samples.
	longestSpan float64
	// afterFlood holds matched samples of flows that began after the flood was last seen.
	afterFlood sampleWindow
	// requested has the serverFlow of each sample in afterFlood as a key. Its value is true once the
	// target has been seen to send a request to that server.
	requested map[flowID]bool
	// examined is the number of those samples that have been searched for legitimate flows.
	examined int
	// fault is the reason why the discard must not stay, if there is one.
	fault discardFault
}

// countSample records a sample of the matched traffic, whose contribution to the moving average is r.
func (w *discardWatch) countSample(s *sample, r signature.Rate) {
	w.matched = w.matched.Plus(r)
	switch {
	case w.unseenFor == 0:
		w.longestSpan = max(w.longestSpan, min(float64(s.span), typicalActiveTimeout))
	case float64(s.span) < w.unseenFor && len(w.afterFlood.Samples) < maxWatchedSamples:
		w.afterFlood.Samples = append(w.afterFlood.Samples, *s)
		if w.requested == nil {
			w.requested = map[flowID]bool{}
		}
		if _, known := w.requested[serverFlow(s.flow())]; !known {
			w.requested[serverFlow(s.flow())] = false
		}
	}
}

// serverFlow returns a flow from a server without the client's port, which may change with each
// request.
func serverFlow(f flowID) flowID {
	f.destinationPort = 0
	return f
}

// countRequests marks the flows of a watch to whose servers the customer has sent packets in this
// tick. Packets to other customers do not count, because the forged requests to reflectors among
// them are sampled too.
func (d *Detector) countRequests(s *customerState, w *discardWatch) {
	if len(w.requested) == 0 {
		return
	}
	for i := range s.outbound {
		x := &s.outbound[i]
		response := flowID{source: x.Dst, destination: x.Src, sourcePort: x.DstPort, protocol: x.Protocol}
		if _, answered := w.requested[response]; answered {
			_, toCustomer := d.allocations.Lookup(x.destination())
			w.requested[response] = !toCustomer
		}
	}
}

// findsLegitimateFlows advances the pause by one tick, and reports whether the samples since the
// flood show legitimate flows. The argument declared holds the customer's declared services.
func (w *discardWatch) findsLegitimateFlows(elapsed float64, targets []netip.Prefix, declared []flowspec.Match) bool {
	w.unseenFor += elapsed
	w.afterFlood.Seconds += elapsed
	n := len(w.afterFlood.Samples)
	full := n == maxWatchedSamples
	found := false
	if full || float64(n) > significantGrowth*float64(w.examined) {
		w.examined = n
		found = signature.HasLegitimateFlows(w.afterFlood.sentTo(targets), func(x *signature.Sample) bool {
			response := flowID{source: x.Src.As16(), destination: x.Dst.As16(), sourcePort: x.SrcPort, protocol: x.Protocol}
			return w.requested[response] || slices.ContainsFunc(declared, func(m flowspec.Match) bool { return x.MayMatch(&m) })
		})
	}
	if full || w.afterFlood.Seconds > longestWindow {
		w.dropSamples()
	}
	return found
}

func (w *discardWatch) dropSamples() {
	w.afterFlood = sampleWindow{}
	w.requested = nil
	w.examined = 0
}

// syncWatches gives the signal one watch for each of its signatures, and keeps those that it has.
func (p *attackSignal) syncWatches() {
	old := p.watches
	p.watches = nil
	for _, s := range p.Result.Signatures {
		w := &discardWatch{match: s.Match, matched: s.Attack, peak: s.Attack}
		if i := slices.IndexFunc(old, func(o *discardWatch) bool { return o.match.Equal(s.Match) }); i >= 0 {
			w = old[i]
		}
		w.wide = s.IsWide()
		p.watches = append(p.watches, w)
	}
}

// watchDiscards advances the watches of an attack's signatures by one tick, after its samples have
// been counted, and sets their faults.
func (d *Detector) watchDiscards(s *customerState, a *attackState, elapsed float64) {
	p := a.signals[signatureSignal]
	a.filledTransit = a.filledTransit || (d.fillsTransit(s) && a.isSeenNow())
	if !p.affectsLine(a.link) || (p.life.Phase == lifecycle.Restored && !p.isMitigated()) {
		return
	}
	delivering, exportPause := d.exporterRhythm(a.exporters)
	floor := p.minAttackRate(s.threshold)
	for _, w := range p.watches {
		w.visible = w.visible || p.life.Visible
		w.peak = signature.Rate{Bits: max(w.peak.Bits, w.matched.Bits), Packets: max(w.peak.Packets, w.matched.Packets)}
		// A minor vector may be below the floor of the whole signal from its start.
		continues := w.matched.Reaches(floor) || w.matched.Reaches(w.peak.Times(runningShare))
		if continues && p.life.UnseenFor == 0 {
			w.unseenFor = 0
			w.quietFor = 0
			w.weakened = false
			w.fault = noFault
			w.dropSamples()
			continue
		}
		if w.unseenFor == 0 {
			// The average restarts, so that its decay is not taken for a weaker flood.
			w.matched = signature.Rate{}
			continues = false
		}
		if continues {
			w.weakened = true
			w.quietFor = 0
		} else if delivering {
			w.quietFor += elapsed
		}
		d.countRequests(s, w)
		// The records of a running flood may be this far apart.
		gap := max(w.longestSpan, exportPause)
		mayBeHidden := p.isMitigated() && !w.visible
		switch {
		case w.findsLegitimateFlows(elapsed, a.targets, s.Services):
			w.fault = newServiceFault
		case !w.wide || a.filledTransit || w.fault != noFault:
		case continues && w.unseenFor > lifecycle.CostlyEndAfter+gap:
			w.fault = floodWeakFault
		case !mayBeHidden && w.quietFor > lifecycle.CostlyEndAfter+gap:
			w.fault = floodOverFault
		case p.isMitigated() && w.unseenFor > lifecycle.CostlyHiddenEndAfter+gap:
			w.fault = floodUnseenFault
		}
	}
}

// isSeenNow reports whether the traffic of one of the attack's signals was seen in this tick.
func (a *attackState) isSeenNow() bool {
	for _, p := range a.signals {
		if p != nil && p.life.UnseenFor == 0 {
			return true
		}
	}
	return false
}

// exporterRhythm reports whether all the given exporters deliver their flows normally, and returns
// the longest pause that one of them usually makes, in seconds.
func (n *networkState) exporterRhythm(exporters map[uint16]bool) (delivering bool, pause float64) {
	delivering = true
	for exporter := range exporters {
		if int(exporter) < len(n.exporterTimings) {
			r := &n.exporterTimings[exporter]
			delivering = delivering && r.isDelivering()
			pause = max(pause, r.usualPause)
		}
	}
	return delivering, pause
}

// hasWatchFault reports whether a watch has found that one of the attack's discards must not stay.
func (a *attackState) hasWatchFault() bool {
	p := a.signals[signatureSignal]
	return p != nil && slices.ContainsFunc(p.watches, func(w *discardWatch) bool { return w.fault != noFault })
}

// removeOutlivedDiscards acts on the faults that the watches have found. A wide discard whose flood
// is over ends. Any other becomes a rate limit, which passes new services and still holds a flood.
func (a *analysis) removeOutlivedDiscards(attack *attackState) {
	p := attack.signals[signatureSignal]
	if p == nil {
		return
	}
	for _, w := range slices.Clone(p.watches) {
		switch {
		case w.fault == noFault:
		case w.fault == floodOverFault, w.fault == newServiceFault && w.wide && w.visible && !w.weakened:
			attack.removeSignature(w.match, lifecycle.Faulty, w.fault.String())
		default:
			a.demoteToRateLimit(attack, signatureSignal, []flowspec.Match{w.match}, w.fault)
		}
	}
}

// heldDiscards watches the signatures of a signal that has ended, while the cluster may keep its
// rules for their hold-down time.
type heldDiscards struct {
	end     AttackUpdate // the signal's final update
	watches []*discardWatch
	heldFor float64 // seconds
}

// watchHoldDown starts to watch the discards of signal p, which has just ended with its flood.
func (s *customerState) watchHoldDown(p *attackSignal) {
	if len(p.watches) == 0 || !p.isMitigated() {
		return
	}
	s.held = append(s.held[max(len(s.held)+1-maxHeldSignals, 0):], &heldDiscards{end: p.finalUpdate(lifecycle.End), watches: p.watches})
}

// savedHeldDiscards is the form of heldDiscards in the state file.
type savedHeldDiscards struct {
	End     AttackUpdate
	HeldFor float64 // seconds
}

// restoreHeldDiscards resumes the watch over the discards of an ended signal.
func (d *Detector) restoreHeldDiscards(saved savedHeldDiscards) {
	i := slices.IndexFunc(d.customerStates, func(s *customerState) bool { return s.ID == saved.End.Customer })
	if i < 0 {
		return
	}
	h := &heldDiscards{end: saved.End, heldFor: saved.HeldFor}
	for _, s := range saved.End.Result.Signatures {
		h.watches = append(h.watches, &discardWatch{match: s.Match, unseenFor: lifecycle.EndAfter + saved.HeldFor})
	}
	d.customerStates[i].held = append(d.customerStates[i].held, h)
}

// countHeldSample passes a sample that no running attack matches to the held discards that match it.
func (s *customerState) countHeldSample(x *sample) {
	for _, h := range s.held {
		if !anyContains(h.end.Targets, x.destination()) {
			continue
		}
		for _, w := range h.watches {
			if x.matches([]flowspec.Match{w.match}) {
				w.countSample(x, signature.Rate{})
			}
		}
	}
}

// releaseHeldDiscards advances the customer's held discards by one tick. It returns the updates that
// withdraw those which match legitimate flows.
func (s *customerState) releaseHeldDiscards(elapsed float64) (reports []AttackUpdate) {
	s.held = slices.DeleteFunc(s.held, func(h *heldDiscards) bool {
		h.heldFor += elapsed
		cutsService := func(w *discardWatch) bool { return w.findsLegitimateFlows(elapsed, h.end.Targets, s.Services) }
		if slices.ContainsFunc(h.watches, cutsService) {
			h.end.Revision = newServiceFault.String()
			reports = append(reports, h.end)
			return true
		}
		return h.heldFor > longestHoldDown
	})
	return reports
}
