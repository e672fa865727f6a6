package congestion

import (
	"cmp"
	"math"
)

// SearchState is the state of a Search.
type SearchState uint8

// The states of a Search. Their values are stored in the state file.
const (
	// Stated means that there is no estimate, so that rate limits assume the stated capacity.
	Stated SearchState = iota
	// Guessed means that the stated capacity is missing or does not explain the congestion, and
	// that no rate limit has corrected the first estimate yet.
	Guessed
	// Lowered means that the estimate was reduced, because the line stayed congested under a limit.
	Lowered
	// Raised means that the estimate went up by a Step, because the line was clear under a limit.
	Raised
	// Found means that the line was clear at the estimate, and has no room for another Step.
	Found
)

// Reason explains to operators why rate limits must be fitted to a new estimate.
type Reason string

// The reasons that Search.Next returns.
const (
	GuessDropped   Reason = "the free capacity has changed"
	StillCongested Reason = "the line stayed congested under the rate limit"
	NoHeadroom     Reason = "the line is nearly full under the rate limit"
	HasRoom        Reason = "the line has free capacity under the rate limit"
)

// Search is a state machine that finds a line's capacity by observing the effect of a rate limit.
// It lowers the estimate quickly while the line is congested, and raises it slowly while the line
// is clear. The zero value is a search that has not started.
type Search struct {
	State SearchState
	// Bits is the capacity that rate limits should currently assume, or 0 for the stated one.
	Bits float64
	// CongestedBy is the source that has shown the line congested during this search, a direct
	// measurement if there has been one. It is empty if no congestion has been observed.
	CongestedBy Source

	// In the state Raised, LastClear is the estimate before the last step up, at which the line was
	// clear. EverLowered is true if an earlier step went down.
	LastClear   float64
	EverLowered bool

	// In the state Found, Headroom is the rate by which Bits stays below a load that the line has
	// carried, and Confirmed is true if the result rests on better evidence than lost probes.
	Headroom  float64
	Confirmed bool
}

// Observation is the input for one step of a Search.
type Observation struct {
	Line Assessment
	// SharedCircuitFull is true if a full shared or transit circuit explains any harm, and is the
	// bottleneck to which rules are fitted.
	SharedCircuitFull bool

	// Stated is the stated capacity as measurements correct it, and Remembered is the capacity
	// that was measured during an earlier congestion. Either is 0 if it is unknown.
	Stated, Remembered float64
	Port               Port

	// Load is the rate that passes the rules, and Offered is the rate before rate limits. UsualLoad
	// is the rate before the anomalous traffic began.
	Load, Offered, UsualLoad float64
	// Threshold is the excess rate that counts as an attack.
	Threshold float64
	// RemainingShare is the current rate of the baseline traffic as a share of its normal rate.
	RemainingShare float64
	// MostlyTransfers is true if most of the load is in full-sized TCP or QUIC packets.
	MostlyTransfers bool

	// HasRules is true if rules are requested, except for links. HasLimit excludes refused limits.
	HasRules, HasLimit bool
	// ActiveFor is the time for which all rules have been active, and SettledFor is the time for
	// which samples have shown their effect. Both are in seconds.
	ActiveFor, SettledFor float64
	// LimitInUse is true if traffic nearly reaches a rate limit.
	LimitInUse bool
	// MayBeCrowd is true if the limited traffic may be a flash crowd.
	MayBeCrowd bool
	// LimitMayHarm is true if a rate limit hits a service, or traffic that may be legitimate.
	LimitMayHarm bool
}

// ResumeSearch returns a search that continues from an estimate whose other state is lost. The
// estimate counts as tested by a rate limit.
func ResumeSearch(bits float64) Search { return Search{State: Lowered, Bits: bits} }

// WithoutEstimate returns the search in the state Stated. It keeps the field CongestedBy.
func (s Search) WithoutEstimate() Search { return s.moveTo(Stated, 0) }

// WasLowered reports whether the line has been congested despite a rate limit. Otherwise any
// estimate still rests on the first guess.
func (s Search) WasLowered() bool {
	return s.State == Lowered || s.State == Found || (s.State == Raised && s.EverLowered)
}

// Next returns the search after the observation o. The result reason is empty unless existing rate
// limits must be fitted to a new estimate. The result measured is zero unless the observation
// proves a capacity that is worth remembering. The search starts over while there are no rules.
func (s Search) Next(o *Observation) (next Search, reason Reason, measured Capacity) {
	if !o.HasRules {
		s = Search{}
	}
	if o.SharedCircuitFull {
		return s, "", Capacity{}
	}
	if o.Line.CongestionObserved() && !s.CongestedBy.Measured() {
		s.CongestedBy = o.Line.Source
	}
	// The first samples understate a flood, so the stated capacity may explain the congestion after
	// all.
	explained := o.Stated > 0 && o.Offered >= NearlyFull*o.Stated
	guessedTooLow := !s.WasLowered() && s.Bits > 0 && s.Bits < o.Stated
	switch {
	case explained && guessedTooLow:
		return s.WithoutEstimate(), GuessDropped, Capacity{}
	case o.HasLimit:
		return s.nextUnderLimit(o)
	case !explained && (o.Line.Suspected || o.Line.Surged):
		if guess := o.guessCapacity(); guess > 0 {
			return s.moveTo(Guessed, guess), "", Capacity{}
		}
		return s.WithoutEstimate(), "", Capacity{}
	}
	return s, "", Capacity{}
}

// nextUnderLimit lowers the estimate while the line is congested under a rate limit, and raises it
// while probes or port counters show that the line is clear. Its results are those of Next.
func (s Search) nextUnderLimit(o *Observation) (next Search, reason Reason, measured Capacity) {
	capacity := cmp.Or(s.Bits, o.Stated)
	switch {
	case s.isCongestedDespiteLimit(o):
		if guess := o.guessLowerCapacity(capacity); guess > 0 || s.State == Raised {
			return s.lowerEstimate(o, guess), StillCongested, Capacity{}
		}
		return s, "", Capacity{}
	case !o.MayBeCrowd && s.lacksHeadroom(o):
		next = s.moveTo(Found, capacity).withHeadroom()
		next.Confirmed = true
		return next, NoHeadroom, Capacity{}
	case !s.isProvenClear(o) || !o.LimitInUse:
		return s, "", Capacity{}
	}
	if s.State == Found && s.Confirmed {
		measured = Capacity{capacity + s.Headroom, o.Line.Source}
	}
	// One step too many congests the line for some seconds. Going above the stated capacity, which
	// may be right, is worth that risk only if the limit may drop legitimate traffic. A clear line
	// disproves that capacity only if the load comes close to it.
	ceiling := math.Inf(1)
	testsCapacity := o.LimitMayHarm && o.Load*Step >= NearlyFull*capacity
	if !o.MayBeCrowd && !testsCapacity {
		ceiling = cmp.Or(o.Stated, ceiling)
	}
	tooSoon := s.State == Found && o.ActiveFor < foundRetryTime
	if capacity > 0 && capacity < ceiling && !tooSoon {
		next = s.moveTo(Raised, min(capacity*Step, ceiling))
		next.LastClear = capacity
		next.EverLowered = s.WasLowered()
		return next, HasRoom, measured
	}
	return s, "", measured
}

// moveTo returns the search in the given state, without the details of its previous state.
func (s Search) moveTo(state SearchState, bits float64) Search {
	return Search{State: state, Bits: bits, CongestedBy: s.CongestedBy}
}

// lowerEstimate returns the search after congestion under a rate limit. If the last step went up, it
// reverts that step, and leaves headroom unless the traffic may be a flash crowd or the stated
// capacity has proven right. Otherwise the argument guess becomes the estimate.
func (s Search) lowerEstimate(o *Observation, guess float64) Search {
	if s.State != Raised {
		return s.moveTo(Lowered, guess)
	}
	next := s.moveTo(Found, s.LastClear)
	next.Confirmed = o.Line.IsMeasuredAs(Congested) || o.Line.Probes.Queue
	if o.MayBeCrowd || s.LastClear == o.Stated {
		return next
	}
	return next.withHeadroom()
}

// withHeadroom returns the search with an estimate that is one Step lower. A line that is barely
// clear for probes still drops the packet bursts of voice and video calls.
func (s Search) withHeadroom() Search {
	s.Headroom = s.Bits - s.Bits/Step
	s.Bits -= s.Headroom
	return s
}

// isCongestedDespiteLimit reports whether the line is congested under the current rate limits.
// Traffic that may be a flash crowd requires stronger evidence.
func (s Search) isCongestedDespiteLimit(o *Observation) bool {
	stated := s.Bits == 0 && o.Stated > 0
	needsMoreTime := o.MayBeCrowd || !o.Line.Source.Measured()
	switch {
	case stated && o.ActiveFor < limitInstallTime && needsMoreTime:
		// A slow router may not have installed the limit yet.
		return false
	case stated && o.Line.Usual == Well:
		// The probes may be lost because the outbound direction is full.
		return false
	case s.State == Found && !o.Line.Lasting && !o.Line.Severe:
		// The line has carried this load before. A brief queue forms while the baseline traffic
		// catches up after the last step up, and must not restart the search.
		return false
	case o.MayBeCrowd:
		// The bursts of a flash crowd disturb the baseline traffic even under the right limit, and
		// the crowd must keep all the free capacity.
		lastingCongestion := o.Line.IsMeasuredAs(Congested) && o.Line.Lasting
		severe := o.Line.Severe || o.Line.Starvation == Choked
		severeAfterSettling := severe && !stated && o.SettledFor > crowdRecoveryTime
		return lastingCongestion || severeAfterSettling
	}
	lossAfterRaise := o.Line.Probes.Lossy && s.State == Raised
	return o.Line.CongestionObserved() || o.Line.Probes.Queue || lossAfterRaise
}

// lacksHeadroom reports whether probes show that the line is nearly full, either after the estimate
// was raised or at the capacity that was measured during an earlier attack.
func (s Search) lacksHeadroom(o *Observation) bool {
	remembered := s.Bits > 0 && s.Bits == o.Remembered
	nearlyFull := o.Line.Probes.Busy && o.Line.Lasting
	return nearlyFull && (s.State == Raised || remembered)
}

// isProvenClear reports whether probes or port counters have shown a clear line for some time.
// Clean probes count only if a measurement has shown congestion earlier in this search, because the
// line's queueing may otherwise be sparing them. Port counters also count if the baseline traffic
// is healthy.
func (s Search) isProvenClear(o *Observation) bool {
	trusted := s.CongestedBy.Measured() || (o.Line.Source == ByCounters && o.Line.Unharmed())
	return o.Line.IsMeasuredAs(Clear) && trusted && o.Line.Lasting
}

// guessLowerCapacity returns a lower estimate than capacity, at which the line is congested despite a rate
// limit. The argument is 0 if it is unknown. The result is 0 if a tighter limit would not help.
func (o *Observation) guessLowerCapacity(capacity float64) float64 {
	if guess := o.guessCapacity(); guess > 0 && (capacity == 0 || guess < capacity) {
		return guess
	}
	// The estimate is close to the normal load, as on a line that is busy even without a flood, so
	// only a small step remains.
	least := max(o.UsualLoad, minLoweredShare*o.Threshold)
	limitHoldsLoad := o.LimitInUse && o.Load < Step*capacity
	if !limitHoldsLoad || o.Line.Usual == Well || capacity <= CrowdMargin*least {
		return 0
	}
	return math.Sqrt(least * capacity)
}

// guessCapacity estimates the capacity of a line that the current load congests. It returns 0 if
// too little of that load is new to be the cause of the congestion.
func (o *Observation) guessCapacity() float64 {
	least := Step * max(o.UsualLoad, minGuessShare*o.Threshold)
	demand := o.Load
	if o.Line.IsMeasuredAs(Congested) && o.Line.Usual >= Fallen && !o.HasLimit {
		// The new traffic has also replaced a part of the baseline traffic.
		demand += o.UsualLoad * (1 - o.RemainingShare)
	}
	if demand < Step*least {
		return 0
	}
	// A capacity that the port shows or an earlier attack has revealed needs no search, so a
	// repeated flood gets the right limit at once.
	for _, known := range []float64{o.Port.Saturated, o.Remembered, o.Port.Speed} {
		if known > o.UsualLoad && o.Load > known {
			return known
		}
	}
	// The capacity lies between the two loads. Their geometric mean has a lower bound, because the
	// search raises a low estimate only slowly. The cases below may replace this guess.
	guess := max(math.Sqrt(o.UsualLoad*o.Load), o.Load/UnconfirmedMargin)
	inferred := o.Line.Source == ByUsualTraffic && o.Line.CongestionObserved()
	// Senders with congestion control offer little more than the line carries. If the senders do
	// not back off, heavy loss or the first rate limit reveals that.
	notDisprovedByLimit := !o.HasLimit || o.Line.Source.Measured()
	moderateCongestion := o.Line.CongestionObserved() && !o.Line.HeavyLoss
	mayBackOff := notDisprovedByLimit && moderateCongestion && o.MostlyTransfers
	switch {
	case mayBackOff && inferred:
		// This is for a flash crowd of uploads on a line without probes or port counters. A limit
		// is never raised there, so the guess starts high.
		guess = o.Load / Step
	case o.MayBeCrowd && inferred:
		// This is for such a crowd under a limit that is too high. It can make the baseline traffic
		// collapse at a slight overload, so the depth of the drop says little about the capacity.
		guess = o.Load / TransferMargin
	case mayBackOff:
		// This is for a flash crowd of uploads on a measured line. A guess that suits a flood would
		// leave half of the line idle.
		guess = max(guess, o.Load/TransferMargin)
	case o.Port.Congested() && !o.HasRules:
		// The port's discards show how much of the flood fits. The next reading without the time
		// before the limit may be two polling intervals away, so a high guess would cost that long.
		guess = min(guess, max(o.Load*(1-o.Port.Discards), o.Port.Load))
	case inferred:
		// This is for a flood that does not back off, such as ESP from bots, on a line without
		// probes or port counters. Each step takes long, so the first guess is low: its geometric
		// mean counts the normal load twice.
		if !o.HasLimit {
			guess = math.Cbrt(o.UsualLoad * o.UsualLoad * o.Load)
		}
		// The senders of the baseline traffic never stop completely, so a deep drop understates the
		// overload. A moderate drop under a limit may only mean that some of them have left.
		if left := o.RemainingShare; !o.HasLimit || left < CollapsedShare {
			guess = min(guess, o.Load*left*min(left/CollapsedShare, 1))
		}
	}
	return max(guess, least)
}
