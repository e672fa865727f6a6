package detect

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// A flood of unwanted traffic need not wait for the next tick. The inbox counts the suspect samples
// toward each network. Once they show as much as a tick needs for a rule, an early analysis runs the
// usual derivation on the samples so far. It accepts only discards of unwanted traffic, because any
// other rule needs an assessment of the line. It consumes no samples, so the next tick sees them all.

// suspectCount holds the number of suspect samples in some period, and the traffic that they
// represent in bits and packets.
type suspectCount struct {
	samples int
	volume  signature.Rate
}

func (c suspectCount) plus(o suspectCount) suspectCount {
	return suspectCount{c.samples + o.samples, c.volume.Plus(o.volume)}
}

// showsFlood reports whether the samples suffice for a derivation, and would trigger an analysis at
// the given threshold even if the traffic stopped now.
func (c suspectCount) showsFlood(threshold signature.Rate) bool {
	return c.samples >= signature.MinSamples && c.volume.Reaches(threshold.Times(triggerVolumeTime))
}

// suspectNetwork counts the suspect samples toward one /24 or /48.
type suspectNetwork struct {
	// current counts the samples since the last tick, and previous those that the last tick took.
	current, previous suspectCount
	destination       netip.Addr // destination of the latest sample
	// checkedSamples is the number of samples at which the network was last queued for a check.
	checkedSamples int
	// analyzed is true once the network needs no further check, until its suspect samples subside.
	analyzed bool
}

// suspectTally counts suspect samples by network. The inbox's lock guards it and its networks.
type suspectTally struct {
	networks map[uint64]*suspectNetwork // keyed by decode.NetworkID
	queued   []*suspectNetwork          // networks that are due for a check
	// wake receives a value when a network is queued.
	wake chan struct{}
}

// add counts a sample if it is suspect, and queues its network whenever the count has grown
// significantly. It ignores delayed flow records, because the records of the requests that explain
// them may still be waiting in the exporter.
func (t *suspectTally) add(s *sample) {
	if s.span > 1 || !s.isSuspect() {
		return
	}
	id := decode.NetworkID(&s.Dst)
	n := t.networks[id]
	if n == nil {
		if len(t.networks) >= maxSuspectNetworks {
			return
		}
		n = &suspectNetwork{}
		t.networks[id] = n
	}
	n.current = n.current.plus(suspectCount{1, s.volume()})
	samples := n.current.samples + n.previous.samples
	if n.analyzed || samples < signature.MinSamples || float64(samples) < significantGrowth*float64(n.checkedSamples) {
		return
	}
	n.checkedSamples = samples
	n.destination = s.destination()
	t.queued = append(t.queued, n)
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// startTick makes the current counts the previous ones, and forgets the networks without any.
func (t *suspectTally) startTick() {
	t.queued = nil
	for id, n := range t.networks {
		if n.current.samples == 0 {
			delete(t.networks, id)
		}
		continues := n.current.samples+n.previous.samples >= signature.MinSamples
		*n = suspectNetwork{previous: n.current, analyzed: n.analyzed && continues}
	}
}

// suspectedFlood identifies a customer whose suspect samples call for an early analysis.
type suspectedFlood struct {
	customer *customerState
	// needsLastTick is true if the samples since the last tick alone are too few.
	needsLastTick bool
}

// popSuspectedFloods checks the queued networks, and returns the customers that need an early
// analysis. It also returns the samples since the last tick, which the caller must not modify.
func (d *Detector) popSuspectedFloods() (floods []suspectedFlood, pending []sample) {
	in := &d.inbox
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, n := range in.suspects.queued {
		owner, known := d.allocations.Lookup(n.destination)
		if n.analyzed || !known {
			n.analyzed = true
			continue
		}
		if n.current.plus(n.previous).showsFlood(owner.threshold) {
			n.analyzed = true
			floods = append(floods, suspectedFlood{owner.customerState, !n.current.showsFlood(owner.threshold)})
		}
	}
	in.suspects.queued = nil
	return floods, in.samples
}

// HasEvidence reports whether suspect samples have arrived that AnalyzeEvidence has not checked yet.
func (d *Detector) HasEvidence() bool {
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	return len(d.inbox.suspects.queued) > 0
}

// AnalyzeEvidence runs the early analyses that the samples since the last tick call for, and returns
// the updates of the attacks that it starts. It may be called at any time between two ticks.
func (d *Detector) AnalyzeEvidence(now time.Time) (reports []AttackUpdate) {
	floods, pending := d.popSuspectedFloods()
	sinceTick := now.Sub(d.now)
	if mayBeBacklog := sinceTick > backlogPause || d.catchUpLeft > 0; mayBeBacklog {
		return nil
	}
	for _, f := range floods {
		s := f.customer
		// Only a tick can relate the flood to a running attack, or stand in for a missing baseline.
		if len(s.attacks) > 0 || d.isLearning(s) || d.earlyAnalyses >= maxEarlyAnalyses {
			continue
		}
		d.earlyAnalyses++
		periods := [][]sample{pending}
		seconds := sinceTick.Seconds()
		if f.needsLastTick {
			periods = append(periods, d.buffer)
			seconds += d.lastTickSeconds
		}
		d.analyzeEarly(s, periods, max(seconds, 1))
		reports = append(reports, d.advanceAttacks(s, 0)...)
	}
	return d.withoutDeferred(reports)
}

// analyzeEarly starts an attack on the customer if the samples prove a flood of unwanted traffic.
// The periods hold the samples of all customers, and together cover the given number of seconds.
func (d *Detector) analyzeEarly(s *customerState, periods [][]sample, seconds float64) {
	hadAnomaly := s.anomaly != nil
	d.openAnomaly(s)
	a := d.newAnalysis(s)
	a.early = true
	a.campaignSignatures = nil
	a.assessment = assessment{Assessment: congestion.Assessment{State: congestion.Unknown}, mayBeBurst: true}
	inbound, outbound := d.windowsOf(s, periods, seconds)
	a.current = sampleWindow{s.anomaly.derivationDownsampler().downsample(inbound.Samples, windowSamples), seconds}
	a.outbound = a.withoutForgedRequests(outbound)
	a.examineSuspects()
	for _, attack := range s.attacks {
		attack.early = true
		attack.needsAnalysis = true
	}
	if !hadAnomaly && len(s.attacks) == 0 {
		s.anomaly = nil
	}
}

// windowsOf returns copies of the customer's samples in the periods, prepared as a tick would
// prepare them. The traffic of an active exception is exempt, whether or not it exceeds its limits.
func (d *Detector) windowsOf(s *customerState, periods [][]sample, seconds float64) (inbound, outbound sampleWindow) {
	inbound.Seconds = seconds
	outbound.Seconds = seconds
	for _, samples := range periods {
		for _, x := range samples {
			r := d.routeOf(&x)
			if r.owner == nil {
				continue
			}
			x.Weight *= float32(seconds / max(float64(x.span), seconds))
			isOwn := r.owner.customerState == s
			sentToCustomer := r.sender != nil && r.sender != r.owner && r.sender.customerState == s
			if (isOwn && r.outbound) || sentToCustomer {
				outbound.Samples = append(outbound.Samples, x)
			}
			if isOwn && !r.outbound {
				x.link = r.owner.link
				x.classify(s.Services)
				x.exempt = s.trusts(x.source()) || s.hasExceptionFor(&x, d.now)
				inbound.Samples = append(inbound.Samples, x)
			}
		}
	}
	return inbound, outbound
}

// hasExceptionFor reports whether an exception that is active now, or will be at the next tick,
// covers a classified sample.
func (s *customerState) hasExceptionFor(x *sample, now time.Time) bool {
	for i := range s.Exceptions {
		if e := &s.Exceptions[i]; (e.isActive(now) || e.isActive(now.Add(backlogPause))) && e.covers(x) {
			return true
		}
	}
	return false
}

// examineSuspects derives the rules for the hosts that receive the suspect samples, and starts an
// attack if they discard unwanted traffic. It leaves carpet bombing to the tick, because the first
// samples do not show how far it reaches.
func (a *analysis) examineSuspects() {
	var suspects []*sample
	for i := range a.current.Samples {
		if x := &a.current.Samples[i]; x.class == classUnwanted && !x.exempt {
			suspects = append(suspects, x)
		}
	}
	hosts, carpet := a.locateExcess(suspects, classUnwanted)
	groups := a.groupHosts(hosts)
	if len(carpet) > 0 || len(groups) != 1 || groups[0].link || a.mayBeRequested(suspects) {
		return
	}
	r := a.deriveRules(groups[0].targets, false, nil)
	if r.Verdict == signature.Separable && r.Confidence == signature.ConfidenceUnwanted {
		r.Rest = nil
		a.applyResult(nil, groups[0], r)
	}
}

// mayBeRequested reports whether a host has sent a UDP packet to the source port of one of its
// suspect samples. So few samples cannot show whether such requests explain the responses.
func (a *analysis) mayBeRequested(suspects []*sample) bool {
	const udp = 17
	type server struct {
		client [16]byte
		port   uint16
	}
	asked := map[server]bool{}
	for _, x := range a.outbound.Samples {
		if x.Protocol == udp {
			asked[server{x.Src, x.DstPort}] = true
		}
	}
	return slices.ContainsFunc(suspects, func(x *sample) bool { return x.Protocol == udp && asked[server{x.Dst, x.SrcPort}] })
}
