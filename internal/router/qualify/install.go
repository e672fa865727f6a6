package qualify

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
	"github.com/tidegate/tidegate/policy/record"
)

// A router does not signal when it has installed a rule, and a rule that it misinterprets may have
// no visible effect. Each request therefore also moves a marker, a plain discard rule, from one
// test address to another. Once probes show that the marker has moved, the router has processed the
// request.

const (
	// installTimeout is how long a rule may take to become effective while the router's typical
	// installation time is unknown.
	installTimeout = 30 * time.Second
	// The router is considered to have stopped processing updates after stallFactor times its
	// slowest installation so far, but no sooner than minStallTimeout.
	stallFactor     = 4
	minStallTimeout = 5 * time.Second
	// minSettleTime is the minimum time between the moment when the marker rule takes effect and
	// the repetition of a failed measurement, in case the router installs rules out of order.
	minSettleTime = 500 * time.Millisecond
	// orphanSettleTime is how long measurements are delayed after an announcement while a node is
	// down. That node's BGP speaker may still be running, and withdraws rules up to 2.5 seconds
	// after the other nodes.
	orphanSettleTime = 3 * time.Second
	// recoveryTimeout is how long the run waits for a session to come back. BIRD waits a minute
	// after an error, and Junos about as long.
	recoveryTimeout = 2 * time.Minute
	// renewInterval is how often the test rules are announced again, so that they do not expire.
	renewInterval = record.TestRuleLifetime / 6
	// sessionPollInterval is how often the state of the nodes' BGP sessions is queried during a
	// wait.
	sessionPollInterval = 500 * time.Millisecond
	// maxSilentExchanges limits the consecutive rounds of probes in which no control packet
	// arrives. When the limit is reached, the test rules are withdrawn, since they may be the
	// cause.
	maxSilentExchanges = 3
)

// disruption is an error for a failure that the announced test rules may have caused, such as a
// session reset. The run can continue after it.
type disruption struct {
	checkResult
	controlsStopped bool // control packets no longer arrive
}

func newControlPacketsLostError(from, to netip.Addr) *disruption {
	return &disruption{checkResult: notMeasured(fmt.Sprintf("control packets from %s to %s do not arrive", from, to)), controlsStopped: true}
}

func (d *disruption) Error() string { return d.detail }

func (r *run) announce(ctx context.Context, rules []flowspec.Rule) error {
	r.renewedAt = time.Now()
	if err := r.Cluster.Announce(ctx, rules); err != nil {
		return err
	}
	r.announced = rules
	return nil
}

func (r *run) renewIfDue(ctx context.Context) error {
	if time.Since(r.renewedAt) < renewInterval {
		return nil
	}
	return r.announce(ctx, r.announced)
}

// exchangeProbes sends packets through the router, and returns whether and how each one arrived.
func (r *run) exchangeProbes(ctx context.Context, s testAddresses, packets []flowspec.Packet) ([]probe.Fate, error) {
	return r.exchangeInBursts(ctx, s, packets, r.burstFor)
}

// exchangeInBursts sends each packet as part of the burst that the function burstOf returns for it,
// and returns one result per packet. A packet counts as arrived if any copy of it in its burst
// arrived.
func (r *run) exchangeInBursts(ctx context.Context, s testAddresses, packets []flowspec.Packet, burstOf func(testAddresses, flowspec.Packet) probe.Burst) ([]probe.Fate, error) {
	var bursts []probe.Burst
	for _, p := range packets {
		bursts = append(bursts, burstOf(s, p))
	}
	all, err := r.exchangeBursts(ctx, s, bursts)
	if err != nil {
		return nil, err
	}
	fates := make([]probe.Fate, len(packets))
	for i, burst := range bursts {
		for k, p := range burst {
			if p == packets[i] && !fates[i].Arrived {
				fates[i] = all[k]
			}
		}
		all = all[len(burst):]
	}
	return fates, nil
}

// exchangeBursts sends the bursts and returns one result per packet. It appends at least one
// control packet, whose arrival ends the wait for the results. It returns a *disruption if no
// control packet has arrived in maxSilentExchanges consecutive calls.
func (r *run) exchangeBursts(ctx context.Context, s testAddresses, bursts []probe.Burst) ([]probe.Fate, error) {
	if err := r.renewIfDue(ctx); err != nil {
		return nil, err
	}
	control := s.plainPacket(s.host(controlHost))
	// Send more controls after a loss, so that random loss is not mistaken for a blocked path.
	controls := 1 + r.silentExchanges*probeCopies
	bursts = slices.Concat(bursts, slices.Repeat([]probe.Burst{{control}}, controls))
	packets := slices.Concat(bursts...)
	fates, err := r.Wire.Exchange(ctx, bursts)
	if err != nil {
		return nil, err
	}
	r.silentExchanges++
	for i, fate := range fates {
		if fate.Arrived && packets[i].Dst == control.Dst {
			r.silentExchanges = 0
		}
	}
	if r.silentExchanges >= maxSilentExchanges {
		r.silentExchanges = 0
		return nil, newControlPacketsLostError(s.sender, control.Dst)
	}
	return fates[:len(fates)-controls], nil
}

// checkPath verifies that all test addresses are reachable while no test rules are announced. It
// retries for up to minStallTimeout, to allow for neighbour discovery and for a router that is
// still removing the rules of an earlier run.
func (r *run) checkPath(ctx context.Context, s testAddresses) error {
	var missing []flowspec.Packet
	for n := controlHost; n <= lastHost; n++ {
		missing = append(missing, s.plainPacket(s.host(n)))
	}
	for began := time.Now(); len(missing) > 0; {
		if time.Since(began) > minStallTimeout {
			return newControlPacketsLostError(s.sender, missing[0].Dst)
		}
		var err error
		missing, err = r.lostPackets(ctx, s, missing)
		if err != nil {
			return err
		}
	}
	return nil
}

// installRules announces the rules and waits until the router enforces them. It moves the marker
// rule to its other address twice, because the router may process the first move before the rules,
// and one of the rules may block later updates.
func (r *run) installRules(ctx context.Context, s testAddresses, rules []flowspec.Rule, timeout time.Duration) error {
	r.requestedAt = time.Now()
	if err := r.announceWithMovedMarkerRule(ctx, s, rules, timeout); err != nil {
		return err
	}
	orphansDone := time.Now().Add(orphanSettleTime)
	if err := r.announceWithMovedMarkerRule(ctx, s, rules, timeout); err != nil {
		return err
	}
	r.settledAt = time.Now().Add(max(minSettleTime, r.medianInstallTime()))
	if err := r.checkSessions(ctx); err != nil {
		return err
	}
	for _, session := range r.sessions {
		if session.Unknown {
			// The node that is down may still announce an earlier discard rule, which could make a
			// rule that drops too little appear exact.
			return sleep.For(ctx, time.Until(orphansDone))
		}
	}
	return nil
}

// announceWithMovedMarkerRule announces the given rules together with the marker, a plain discard rule that it moves
// to the other of two test addresses. It then sends probes until they show that the router has
// applied the move. It returns a *disruption if that takes longer than the timeout.
func (r *run) announceWithMovedMarkerRule(ctx context.Context, s testAddresses, rules []flowspec.Rule, timeout time.Duration) error {
	began := time.Now()
	next := 1 - r.marker
	if err := r.announce(ctx, append(slices.Clip(rules), s.markerRule(next))); err != nil {
		return err
	}
	pair := []flowspec.Packet{s.plainPacket(s.host(firstMarker + next)), s.plainPacket(s.host(firstMarker + r.marker))}
	r.marker = next
	// Only probes sent after the deadline show that the router has stopped processing updates. A
	// slow cluster or a pause of this host must not be attributed to the router.
	deadline := time.Now().Add(timeout)
	polled := began
	for overdue := false; !overdue; {
		overdue = time.Now().After(deadline)
		fates, err := r.exchangeProbes(ctx, s, slices.Repeat(pair, probeCopies))
		if err != nil {
			return err
		}
		moved := true
		for one := range slices.Chunk(fates, len(pair)) {
			moved = moved && !one[0].Arrived && one[1].Arrived
		}
		if moved {
			r.installTimes = append(r.installTimes, fates[0].Sent.Sub(began))
			return nil
		}
		if time.Since(polled) > sessionPollInterval {
			polled = time.Now()
			if err := r.checkSessions(ctx); err != nil {
				return err
			}
		}
	}
	if err := r.verifyUninterrupted(ctx); err != nil {
		return err
	}
	return &disruption{checkResult: checkResult{record.CheckStopsUpdates, fmt.Sprintf("a plain discard rule had no effect within %s",
		timeout.Round(time.Second))}}
}

// verifyUninterrupted returns an error if the test rules have ended or a BGP session has been reset
// since the rules were announced.
func (r *run) verifyUninterrupted(ctx context.Context) error {
	if err := r.announce(ctx, r.announced); err != nil {
		return err
	}
	return r.checkSessions(ctx)
}

// checkSessions returns a *disruption if a BGP session with the router has ended since the last
// call, or if no session is up. A node that does not respond is not counted as a session reset.
func (r *run) checkSessions(ctx context.Context) error {
	const clockJitter = time.Second // Nodes compute the start time of a session from two clocks.
	now, err := r.Cluster.Sessions(ctx)
	if err != nil {
		return err
	}
	before := r.sessions
	r.sessions = now
	for node, session := range now {
		wasUp := !before[node].Since.IsZero()
		if wasUp && !session.Unknown && session.Since.Sub(before[node].Since).Abs() > clockJitter {
			return &disruption{checkResult: checkResult{record.CheckResets, "the BGP session ended"}}
		}
	}
	if !now.anyUp() {
		return &disruption{checkResult: notMeasured("no node has a BGP session with the router")}
	}
	return nil
}

// recoverRouter withdraws all test rules after a disruption, and waits until the router installs
// new rules again.
func (r *run) recoverRouter(ctx context.Context, s testAddresses) error {
	if err := r.withdrawAndWait(ctx, s); err != nil {
		return err
	}
	// Discard the times measured here, because waiting for the session is not part of the router's
	// installation time.
	defer func(n int) { r.installTimes = r.installTimes[:n] }(len(r.installTimes))
	return r.installRules(ctx, s, nil, installTimeout)
}

// withdrawAndWait withdraws all test rules, and waits up to recoveryTimeout until a BGP session is
// up and the test addresses are reachable.
func (r *run) withdrawAndWait(ctx context.Context, s testAddresses) error {
	if err := r.announce(ctx, nil); err != nil {
		return err
	}
	for began := time.Now(); ; {
		if err := sleep.For(ctx, sessionPollInterval); err != nil {
			return err
		}
		err := r.renewIfDue(ctx)
		if err == nil {
			err = r.checkSessions(ctx)
		}
		if err == nil {
			err = r.checkPath(ctx, s)
		}
		var d *disruption
		if !errors.As(err, &d) || time.Since(began) > recoveryTimeout {
			return err
		}
	}
}

// medianInstallTime returns the median time that the router took to apply a change of the marker
// rule, or 0 if it never applied one.
func (r *run) medianInstallTime() time.Duration {
	if len(r.installTimes) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(r.installTimes))[len(r.installTimes)/2]
}
