package qualify

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
	"github.com/tidegate/tidegate/internal/sleep"
	"github.com/tidegate/tidegate/policy"
)

// Nothing tells when a router has installed a rule that it may misread. So each request also moves a marker, a plain discard,
// from one address to another. Once probes show that, the router has worked through the request.

const (
	// longestInstall is how long a rule may take to act while the router's usual time is unknown.
	longestInstall = 30 * time.Second
	// Updates count as stopped after stallFactor times the slowest installation so far, and no sooner than shortestStall.
	stallFactor   = 4
	shortestStall = 5 * time.Second
	// shortestSettling is how long after the marker a difference is measured again, in case the router installs out of order.
	shortestSettling = 500 * time.Millisecond
	// orphanSettling delays measurements while a node is down. Its speaker may still run, and withdraws rules up to 2.5 seconds after the others.
	orphanSettling = 3 * time.Second
	// recoveryTime is how long a session may stay down. BIRD waits a minute after an error, and Junos about as long.
	recoveryTime = 2 * time.Minute
	// renewEvery keeps the test rules well within their lifetime.
	renewEvery = policy.TestRuleLifetime / 6
	// sessionPoll is how often the nodes are asked for their sessions during a wait.
	sessionPoll = 500 * time.Millisecond
	// silentExchanges is after how many exchanges without any control the rules are withdrawn: they may be the cause.
	silentExchanges = 3
)

// disruption is a failure of the rules that are announced, after which the run can continue.
type disruption struct {
	verdict
	silence bool // control packets have stopped
}

func noControls(from, to netip.Addr) *disruption {
	return &disruption{verdict: notMeasured(fmt.Sprintf("control packets from %s to %s do not arrive", from, to)), silence: true}
}

func (d *disruption) Error() string { return d.detail }

func (r *run) announce(ctx context.Context, rules []flowspec.Rule) error {
	r.renewed = time.Now()
	if err := r.Cluster.Announce(ctx, rules); err != nil {
		return err
	}
	r.announced = rules
	return nil
}

func (r *run) renewIfDue(ctx context.Context) error {
	if time.Since(r.renewed) < renewEvery {
		return nil
	}
	return r.announce(ctx, r.announced)
}

// exchange sends packets, and returns their fates.
func (r *run) exchange(ctx context.Context, s site, packets []flowspec.Packet) ([]probe.Fate, error) {
	return r.exchangeAs(ctx, s, packets, r.burstOf)
}

// exchangeAs sends each packet in a burst. It has arrived if one of its copies there has.
func (r *run) exchangeAs(ctx context.Context, s site, packets []flowspec.Packet, burstOf func(site, flowspec.Packet) probe.Burst) ([]probe.Fate, error) {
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

// exchangeBursts sends bursts, and then a control that ends the wait for them.
func (r *run) exchangeBursts(ctx context.Context, s site, bursts []probe.Burst) ([]probe.Fate, error) {
	if err := r.renewIfDue(ctx); err != nil {
		return nil, err
	}
	control := s.packet(s.host(controlHost))
	controls := 1 + r.silent*copies // more after a loss, so that random loss does not look like silence
	bursts = slices.Concat(bursts, slices.Repeat([]probe.Burst{{control}}, controls))
	packets := slices.Concat(bursts...)
	fates, err := r.Wire.Exchange(ctx, bursts)
	if err != nil {
		return nil, err
	}
	r.silent++
	for i, fate := range fates {
		if fate.Arrived && packets[i].Dst == control.Dst {
			r.silent = 0
		}
	}
	if r.silent >= silentExchanges {
		r.silent = 0
		return nil, noControls(s.sender, control.Dst)
	}
	return fates[:len(fates)-controls], nil
}

// checkPath verifies that all test addresses are reachable without rules. It allows for neighbour discovery, and for a router
// that is still removing the rules of an earlier run.
func (r *run) checkPath(ctx context.Context, s site) error {
	var missing []flowspec.Packet
	for n := controlHost; n <= lastHost; n++ {
		missing = append(missing, s.packet(s.host(n)))
	}
	for began := time.Now(); len(missing) > 0; {
		if time.Since(began) > shortestStall {
			return noControls(s.sender, missing[0].Dst)
		}
		var err error
		missing, err = r.lost(ctx, s, missing)
		if err != nil {
			return err
		}
	}
	return nil
}

// install announces rules and waits until they are in force. The marker moves twice, because the router may have taken the
// first move before the rules, and one of them may stop later updates.
func (r *run) install(ctx context.Context, s site, rules []flowspec.Rule, patience time.Duration) error {
	r.requested = time.Now()
	if err := r.moveMarker(ctx, s, rules, patience); err != nil {
		return err
	}
	orphansDone := time.Now().Add(orphanSettling)
	if err := r.moveMarker(ctx, s, rules, patience); err != nil {
		return err
	}
	r.settled = time.Now().Add(max(shortestSettling, r.installTime()))
	if err := r.checkSessions(ctx); err != nil {
		return err
	}
	for _, session := range r.sessions {
		if session.Unknown { // its stale discard could make a rule that drops too little look exact
			return sleep.For(ctx, time.Until(orphansDone))
		}
	}
	return nil
}

func (r *run) moveMarker(ctx context.Context, s site, rules []flowspec.Rule, patience time.Duration) error {
	began := time.Now()
	next := 1 - r.marker
	if err := r.announce(ctx, append(slices.Clip(rules), s.marker(next))); err != nil {
		return err
	}
	pair := []flowspec.Packet{s.packet(s.host(firstMarker + next)), s.packet(s.host(firstMarker + r.marker))}
	r.marker = next
	// A slow cluster or a pause of this host is not the router's fault: only probes sent after the deadline show that updates stopped.
	deadline := time.Now().Add(patience)
	polled := began
	for overdue := false; !overdue; {
		overdue = time.Now().After(deadline)
		fates, err := r.exchange(ctx, s, slices.Repeat(pair, copies))
		if err != nil {
			return err
		}
		moved := true
		for one := range slices.Chunk(fates, len(pair)) {
			moved = moved && !one[0].Arrived && one[1].Arrived
		}
		if moved {
			r.installs = append(r.installs, fates[0].Sent.Sub(began))
			return nil
		}
		if time.Since(polled) > sessionPoll {
			polled = time.Now()
			if err := r.checkSessions(ctx); err != nil {
				return err
			}
		}
	}
	if err := r.verify(ctx); err != nil {
		return err
	}
	return &disruption{verdict: verdict{policy.CheckStopsUpdates, fmt.Sprintf("a plain discard had no effect within %s", patience.Round(time.Second))}}
}

// verify returns an error unless the router had the rules all the time since they were announced.
func (r *run) verify(ctx context.Context) error {
	if err := r.announce(ctx, r.announced); err != nil {
		return err
	}
	return r.checkSessions(ctx)
}

// checkSessions returns a disruption if a session has ended since the last call. A node that does not answer says nothing
// about the router.
func (r *run) checkSessions(ctx context.Context) error {
	const clockJitter = time.Second // nodes compute the start of a session from two clocks
	now, err := r.Cluster.Sessions(ctx)
	if err != nil {
		return err
	}
	before := r.sessions
	r.sessions = now
	for node, session := range now {
		wasUp := !before[node].Since.IsZero()
		if wasUp && !session.Unknown && session.Since.Sub(before[node].Since).Abs() > clockJitter {
			return &disruption{verdict: verdict{policy.CheckResets, "the BGP session ended"}}
		}
	}
	if !now.anyUp() {
		return &disruption{verdict: notMeasured("no node has a BGP session with the router")}
	}
	return nil
}

// recoverRouter withdraws all rules, and waits until the router takes new ones.
func (r *run) recoverRouter(ctx context.Context, s site) error {
	if err := r.withdrawAndWait(ctx, s); err != nil {
		return err
	}
	// The time for a session to return is not the router's time to install.
	defer func(n int) { r.installs = r.installs[:n] }(len(r.installs))
	return r.install(ctx, s, nil, longestInstall)
}

// withdrawAndWait withdraws all rules, and waits for a session and for the path.
func (r *run) withdrawAndWait(ctx context.Context, s site) error {
	if err := r.announce(ctx, nil); err != nil {
		return err
	}
	for began := time.Now(); ; {
		if err := sleep.For(ctx, sessionPoll); err != nil {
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
		if !errors.As(err, &d) || time.Since(began) > recoveryTime {
			return err
		}
	}
}

// installTime returns the median time of the marker's moves; 0 if there was none.
func (r *run) installTime() time.Duration {
	if len(r.installs) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(r.installs))[len(r.installs)/2]
}
