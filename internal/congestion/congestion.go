// Package congestion gives the one account of a customer's line: whether it is clear, congested or down, and what it can carry, each with
// its source. The detector, the harm check, the judge of a rule's effect and the detection status all ask it, each with its own evidence.
//
// Measurements (probes.go, port.go) outrank inference from the usual traffic, which outranks the inventory. Every witness can be
// wrong, so Judge weighs them against each other. The package is pure: it has no clock, I/O or randomness.
// All rates are bits per second on the wire.
package congestion

// Margins, in multiples of the capacity.
const (
	// NearlyFull is the load below which a line drops nothing, however much its usual traffic is.
	NearlyFull = 0.9
	// CrowdMargin is the load from which a line is overfull. It allows for a rounded capacity.
	CrowdMargin = 1.1
	// TransferMargin is more than parallel transfers offer to a full line. With Linux, 32 BBR streams reached 1.3.
	TransferMargin = 1.4
	// UnconfirmedMargin is the load that needs no measured harm. Transfers stay below it even if half the true capacity is stated.
	UnconfirmedMargin = 2.6
)

// State is the condition of a line.
type State string

// The states of a line.
const (
	Unknown   State = "unknown"
	Clear     State = "clear"
	Congested State = "congested"
	Down      State = "down"
)

// Source names the witness of a state or a capacity.
type Source string

// The sources, the best first.
const (
	ByProbes       Source = "probes"
	ByCounters     Source = "port_counters"
	ByUsualTraffic Source = "usual_traffic"
	ByDetector     Source = "detector"  // the capacity that its search has reached so far
	ByInventory    Source = "inventory" // for a state: the sampled load against the stated capacity
	ByPortSpeed    Source = "port_speed"
)

// Measured reports whether the source measures the line itself. The others give estimates.
func (s Source) Measured() bool { return s == ByProbes || s == ByCounters }

// Capacity is what a line carries. The zero value says that this is unknown.
type Capacity struct {
	Bits   float64
	Source Source
}

// Usual is how the customer's usual connections fare. TCP and QUIC slow down when they lose packets, and flow samples show that.
type Usual uint8

// The conditions of the usual traffic.
const (
	Unmeasured Usual = iota // the samples cannot tell
	Well
	Fallen
	Collapsed // further than legitimate load makes it fall
)

// Shares of the usual traffic.
const (
	// FallenShare is the part below which it has fallen. A flood of 0.9 times the line left 0.6 of Linux TCP.
	FallenShare = 0.8
	// CollapsedShare is less than legitimate load leaves of it: crowds and parallel transfers left 0.41 to 0.55.
	CollapsedShare = 0.4
	// LargeSender is the part from which a sender runs a transfer that may simply end. A game update has about 20 of them.
	LargeSender = 0.03
)

// Evidence is all that a judge knows of a line. Any of it may be missing.
type Evidence struct {
	Probes ProbeStats
	Brief  bool // the probes cover only a few seconds, which a burst may fill
	Port   Port
	Usual  Usual
	// Load is what flow samples show the rules to pass, and UsualLoad is what the line carried before the unusual traffic.
	Load, UsualLoad float64
	// Carried is the highest load that the line is known to have carried well.
	Carried float64
	// Stated is the capacity in the inventory, and Measured the one that an earlier congestion has shown.
	Stated   float64
	Measured Capacity
}

// Assessment is the verdict on a line.
type Assessment struct {
	State    State
	Source   Source // empty if the state is unknown
	Capacity Capacity
	Probes   ProbeStats
	Usual    Usual

	// Suspected says that some witness speaks of congestion, even if that alone proves nothing.
	Suspected bool
	// Severe says that the congestion is worse than transfers or a crowd cause.
	Severe bool
	// HeavyLoss says that measured loss shows that.
	HeavyLoss bool
	// Surged says that the load is several times what the line is known to carry.
	Surged bool
	// Lasting says that the evidence covers more time than a burst takes.
	Lasting bool

	loss float64 // the share of packets or of probes
}

// Judge weighs the witnesses.
func Judge(w Evidence) Assessment {
	a := Assessment{State: Unknown, Capacity: w.capacity(), Probes: w.Probes, Usual: w.Usual, Lasting: !w.Brief}
	carried := max(w.Carried, w.UsualLoad)
	a.Surged = w.Load > UnconfirmedMargin*carried

	overStated := w.Stated > 0 && w.Load > CrowdMargin*max(w.Stated, w.Port.Load)
	displaced := w.Usual >= Fallen && w.mayCongest()
	// Routers also police and drop echo requests on an idle line, so a second source must confirm
	// probe loss.
	lossCorroborated := displaced || overStated || w.Port.suspects(w.Load)
	confirmedLoss := w.Probes.Lossy && lossCorroborated
	queueCorroborated := w.Probes.Lost > 1 || displaced || a.Surged
	confirmedQueue := w.Probes.Queue && queueCorroborated
	collapse := displaced && w.Usual == Collapsed
	// Fair queueing spares sparse flows such as probes, so clean probes overrule only a slight drop
	// of the baseline traffic under a modest load.
	overruledByProbes := w.Probes.Clean && !a.Surged
	inferred := collapse || (displaced && !overruledByProbes)

	switch {
	case confirmedLoss || confirmedQueue:
		a.set(Congested, ByProbes)
	case w.Port.Congested(), w.Port.full() && w.Port.suspects(w.Load):
		a.set(Congested, ByCounters)
	case inferred:
		a.set(Congested, ByUsualTraffic)
	default:
		a.set(w.uncongested(displaced, overStated))
	}
	a.weigh(&w, collapse)
	return a
}

// uncongested returns the state of a line on which no witness has observed congestion.
func (w *Evidence) uncongested(displaced, overStated bool) (State, Source) {
	well := w.Usual == Well
	delivers := w.Port.delivers(w.Load)
	probesContradicted := displaced || (!well && (overStated || w.Port.Down))
	countersContradicted := w.Probes.Lossy || (!well && w.Port.Exceeds(w.Stated))
	switch {
	case w.Port.Down && !well && !w.Probes.Clean:
		return Down, ByCounters
	case w.Probes.Silent && !well && !delivers:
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

// weigh sets the degree of a congestion.
func (a *Assessment) weigh(w *Evidence, collapse bool) {
	probes := w.Probes
	lossSuspected := probes.Lossy || w.Port.suspects(w.Load)
	unconfirmed := probes.Queue || (lossSuspected && w.Usual != Well)
	a.Suspected = a.Observed() || unconfirmed
	// A busy router adds its own loss to that of the line, so lost probes must be certain, or come with a collapse.
	mostLost := probes.Loss() > floodedDiscards && (collapse || binomialTail(probes.Lost, probes.Sent, floodedDiscards) < lossChance)
	a.HeavyLoss = w.Port.Discards > floodedDiscards || (probes.Queue && mostLost)
	a.Severe = a.State == Congested && (collapse || a.HeavyLoss)
	a.loss = max(w.Port.Discards, probes.Loss())
}

func (a *Assessment) set(state State, source Source) {
	a.State = state
	a.Source = source
}

// Observed reports whether the line is congested by better evidence than its stated capacity.
func (a *Assessment) Observed() bool { return a.State == Congested && a.Source != ByInventory }

// Unharmed reports whether measurements show a clear line, and the usual traffic shows no bottleneck behind it.
func (a *Assessment) Unharmed() bool { return a.Measures(Clear) && a.Usual == Well }

// Measures reports whether probes or counters show the line in a state.
func (a *Assessment) Measures(state State) bool { return a.State == state && a.Source.Measured() }

const (
	// AssumedCapacity stands in for the capacity of a customer that states none.
	AssumedCapacity = 1e9
	// leastShare is the part of the stated capacity below which no load is blamed for a fall. Ports are shaped down to about a tenth.
	leastShare = 0.08
)

// mayCongest reports whether the load can be the reason for a fall of the usual traffic. Otherwise that has ended by itself.
func (w *Evidence) mayCongest() bool {
	stated := w.Stated
	if stated == 0 {
		stated = AssumedCapacity
	} else if w.Load >= NearlyFull*stated {
		return true
	}
	return w.Load > max(w.Carried, w.UsualLoad, leastShare*stated)
}

// capacity returns the best figure for what the line carries.
func (w *Evidence) capacity() Capacity {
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
