// Package congestion assesses a customer's line: whether it is clear, congested or down, and what
// its capacity is. Each result names its Source. The detector (internal/detect), the incident
// analyzer and the collector health check all use this package, each with its own evidence.
//
// The caller collects Evidence, and Assess turns it into an Assessment. Direct measurements (Probes
// and Port) take precedence over inference from the customer's baseline traffic, which takes
// precedence over the inventory. Any source can be wrong, so Assess checks them against each other.
// Search is a state machine that finds an unknown capacity from the effect of rate limits; its
// diagram is in docs/contributing/detector.md. The tuning parameters are in params.go.
//
// The package is pure: it uses no clock, I/O or randomness. All rates are in bits per second on the
// wire.
package congestion

// State is the condition of a line.
type State string

// The states of a line.
const (
	Unknown   State = "unknown"
	Clear     State = "clear"
	Congested State = "congested"
	Down      State = "down"
)

// Source identifies the kind of evidence on which a line's state or capacity is based.
type Source string

// The sources of evidence, ordered from the most reliable to the least.
const (
	ByProbes       Source = "probes"
	ByCounters     Source = "port_counters"
	ByUsualTraffic Source = "usual_traffic"
	// ByDetector marks the value that the detector's capacity search has reached so far.
	ByDetector Source = "detector"
	// ByInventory marks the stated capacity, or a state that was inferred by comparing the sampled
	// load with that capacity.
	ByInventory Source = "inventory"
	ByPortSpeed Source = "port_speed"
)

// Measured reports whether the source measures the line directly, by probes or port counters. The
// other sources give estimates.
func (s Source) Measured() bool { return s == ByProbes || s == ByCounters }

// Capacity is the bit rate that a line can carry, with the source of that figure. The zero value
// means that the capacity is unknown.
type Capacity struct {
	Bits   float64
	Source Source
}

// Usual is the condition of the customer's baseline TCP and QUIC traffic. These protocols slow down
// when they lose packets, so flow samples reveal congestion as a drop in their rate.
type Usual uint8

// The conditions of the baseline traffic.
const (
	Unmeasured Usual = iota // the samples are inconclusive
	Well
	Fallen
	// Collapsed means that the traffic has dropped further than legitimate load makes it drop.
	Collapsed
)

// Evidence holds the measurements and settings from which a line is assessed. Any field may be zero
// if its value is unknown.
type Evidence struct {
	Probes ProbeStats
	// Brief is true if the probes cover only a few seconds, so that a single burst may dominate
	// them.
	Brief bool
	Port  Port
	Usual Usual
	// TrafficContinues is true if the customer's traffic exceeds CollapsedShare of its usual rate.
	// This is weaker evidence than Usual, and only shows that the line is not down.
	TrafficContinues bool
	// Load is the rate that passes the rules, according to flow samples. UsualLoad is the rate that
	// the line carried before the anomalous traffic began.
	Load, UsualLoad float64
	// Carried is the highest load that the line is known to have carried without harm.
	Carried float64
	// Stated is the capacity in the inventory. Measured is the capacity that was observed during an
	// earlier congestion.
	Stated   float64
	Measured Capacity
	// Limited is true if a rate limit is active against a flood whose congestion neither probes nor
	// port counters have shown. The limit keeps Load low, but may be too high for the line.
	Limited bool
}

// Assessment describes the state and the capacity of a line, and how strong the evidence of
// congestion is.
type Assessment struct {
	State    State
	Source   Source // empty if the state is unknown
	Capacity Capacity
	Probes   ProbeStats
	Usual    Usual

	// Suspected is true if some source indicates congestion, even if that source alone does not
	// prove it.
	Suspected bool
	// Severe is true if the congestion is worse than transfers or a flash crowd would cause.
	Severe bool
	// HeavyLoss is true if the measured packet loss is higher than senders with congestion control
	// would cause.
	HeavyLoss bool
	// Surged is true if the load exceeds UnconfirmedMargin times the load that the line is known to
	// carry.
	Surged bool
	// Lasting is true if the evidence covers a longer time than a burst lasts.
	Lasting bool
	// Starvation is set by SetStarvation. It rests on a longer period than the other fields.
	Starvation Starvation

	// loss is the share of packets that the port discards or the share of lost probes, whichever is
	// larger.
	loss float64
	// provenHeavyLoss is true if HeavyLoss rests on the measured loss alone.
	provenHeavyLoss bool
}

// Assess determines the state and the capacity of a line from the evidence.
func Assess(w Evidence) Assessment {
	w.Port.CheckDiscards(w.Load, w.Usual)
	a := Assessment{State: Unknown, Capacity: w.bestCapacity(), Probes: w.Probes, Usual: w.Usual, Lasting: !w.Brief}
	carried := max(w.Carried, w.UsualLoad)
	a.Surged = w.Load > UnconfirmedMargin*carried

	overStated := w.Stated > 0 && w.Load > CrowdMargin*max(w.Stated, w.Port.Load)
	displaced := w.Usual >= Fallen && w.loadMayCongest()
	// Routers also police and drop echo requests on an idle line, so a second source must confirm
	// probe loss.
	lossCorroborated := displaced || overStated || w.Port.suggestsCongestion(w.Load)
	confirmedLoss := w.Probes.Lossy && lossCorroborated
	queueCorroborated := w.Probes.Lost > 1 || displaced || a.Surged
	confirmedQueue := w.Probes.Queue && queueCorroborated
	collapse := displaced && w.Usual == Collapsed
	// Fair queueing spares sparse flows such as probes, so clean probes overrule only a slight drop
	// of the baseline traffic under a modest load, and only if they have not missed a flood.
	overruledByProbes := w.Probes.Clean && !a.Surged && !w.Limited
	inferred := collapse || (displaced && !overruledByProbes)

	switch {
	case confirmedLoss || confirmedQueue:
		a.setState(Congested, ByProbes)
	case w.Port.Congested(), w.Port.isFull() && w.Port.suggestsCongestion(w.Load):
		a.setState(Congested, ByCounters)
	case inferred:
		a.setState(Congested, ByUsualTraffic)
	default:
		a.setState(w.fallbackState(displaced, overStated))
	}
	a.setSeverity(&w, collapse)
	return a
}

// fallbackState returns the state of a line, and its source, when neither probes, port counters nor
// the baseline traffic show congestion. The load may still count as congestion if it exceeds the
// stated capacity.
func (w *Evidence) fallbackState(displaced, overStated bool) (State, Source) {
	well := w.Usual == Well
	delivers := w.Port.deliversLoad(w.Load)
	probesContradicted := displaced || (!well && (overStated || w.Port.Down))
	countersContradicted := w.Probes.Lossy || (!well && w.Port.Exceeds(w.Stated))
	switch {
	case w.Port.Down && !well && !w.Probes.Clean:
		return Down, ByCounters
	case w.Probes.Silent && !well && !delivers && !w.TrafficContinues:
		return Down, ByProbes
	case w.Probes.Clean && !probesContradicted:
		return Clear, ByProbes
	case w.Probes.Clean:
		return Unknown, ""
	case delivers && !countersContradicted:
		return Clear, ByCounters
	case well:
		return Clear, ByUsualTraffic
	case overStated:
		return Congested, ByInventory
	}
	return Unknown, ""
}

// setSeverity sets Suspected, HeavyLoss, Severe and the measured loss. The state must already be
// set.
func (a *Assessment) setSeverity(w *Evidence, collapse bool) {
	probes := w.Probes
	lossSuspected := probes.Lossy || w.Port.suggestsCongestion(w.Load)
	unconfirmed := probes.Queue || (lossSuspected && w.Usual != Well)
	a.Suspected = a.CongestionObserved() || unconfirmed
	// A busy router adds its own probe loss to that of the line. Heavy probe loss therefore counts
	// only if it is statistically significant, or if the baseline traffic has collapsed.
	a.provenHeavyLoss = w.Port.Discards > floodLossShare || a.probesProveLoss(floodLossShare)
	a.HeavyLoss = a.provenHeavyLoss || (collapse && probes.Queue && probes.Loss() > floodLossShare)
	a.Severe = a.State == Congested && (collapse || a.HeavyLoss)
	a.loss = max(w.Port.Discards, probes.Loss())
}

func (a *Assessment) setState(state State, source Source) {
	a.State = state
	a.Source = source
}

// AsSuspected returns the assessment for congestion that may have another location than the line.
// The state is then unknown, and only Spoofed traffic is blamed.
func (a *Assessment) AsSuspected() Assessment {
	return Assessment{State: Unknown, Capacity: a.Capacity, Probes: a.Probes, Suspected: true, Surged: a.Surged, Lasting: a.Lasting}
}

// CongestionObserved reports whether the line is congested according to better evidence than a
// comparison of its load with the stated capacity.
func (a *Assessment) CongestionObserved() bool {
	return a.State == Congested && a.Source != ByInventory
}

// Unharmed reports whether probes or port counters show a clear line, and the baseline traffic
// shows no sign of a bottleneck behind the line.
func (a *Assessment) Unharmed() bool { return a.IsMeasuredAs(Clear) && a.Usual == Well }

// IsMeasuredAs reports whether probes or port counters show that the line is in the given state.
func (a *Assessment) IsMeasuredAs(state State) bool { return a.State == state && a.Source.Measured() }

// loadMayCongest reports whether the load is high enough to explain a drop in the baseline traffic.
// If it is not, that traffic is assumed to have ended by itself.
func (w *Evidence) loadMayCongest() bool {
	stated := w.Stated
	if stated == 0 {
		stated = AssumedCapacity
	} else if w.Load >= NearlyFull*stated {
		return true
	}
	if w.Limited {
		return w.Load > w.UsualLoad
	}
	return w.Load > max(w.Carried, w.UsualLoad, minBlamedLoadShare*stated)
}

// bestCapacity returns the line's capacity according to the most reliable source that has one.
func (w *Evidence) bestCapacity() Capacity {
	switch {
	case w.Port.Saturated > 0:
		return Capacity{w.Port.Saturated, ByCounters}
	case w.Measured.Bits > 0:
		return w.Measured
	case w.Stated > 0:
		return Capacity{w.Stated, ByInventory}
	case w.Port.Speed > 0:
		return Capacity{w.Port.Speed, ByPortSpeed}
	}
	return Capacity{}
}
