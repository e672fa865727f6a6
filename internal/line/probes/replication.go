package probes

import (
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/line/congestion"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// leaderSummaryTTL is how long a follower uses the summaries that it received from the leader. It
// equals three exchanges between nodes.
const leaderSummaryTTL = 15 * time.Second

// Summary returns the statistics of a customer's recent probes, or the reason why its line is not
// measured. A follower answers from its copy of the leader's summaries.
func (p *Prober) Summary(id string) (stats congestion.ProbeStats, unprobed Unprobed) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.deps.Now()
	fresh := now.Sub(p.leaderSummariesAt) < leaderSummaryTTL
	s := p.leaderSummaries[id]
	switch {
	case p.scheduler != nil && p.scheduler.customers[id] != nil:
		stats, unprobed = p.scheduler.customers[id].summary(now)
		return stats, p.withSources(unprobed, now)
	case p.scheduler != nil:
		return stats, Unprobed{Reason: reasonCalibrating}
	case !p.Enabled() && (!fresh || p.leaderOff):
		return stats, Unprobed{Reason: reasonOff}
	case fresh && p.leaderOff:
		return stats, Unprobed{Reason: reasonLeaderOff}
	case !fresh || s == nil:
		return stats, Unprobed{Reason: reasonNoLeader}
	}
	return congestion.ProbeStats{
		Sent: int(s.GetSent()), Lost: int(s.GetLost()), Delay: s.GetDelay().AsDuration(),
		Lossy: s.GetLossy(), Queue: s.GetQueue(), Silent: s.GetSilent(), Clean: s.GetClean(),
	}, p.withSources(Unprobed{Reason: s.GetUnprobed(), Silent: s.GetSilentAddresses()}, now)
}

// Snapshot returns the summaries and calibrations that the leader sends to its followers. The message
// is empty if probes are disabled on this node, and nil if the prober has not yet taken over as
// leader.
func (p *Prober) Snapshot() *pb.ProbeMemory {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case !p.Enabled():
		return &pb.ProbeMemory{}
	case p.scheduler == nil:
		return nil
	}
	return p.scheduler.summaries()
}

// ApplySnapshot stores m, the result of calling Prober.Snapshot on the leader, on a follower. It does nothing
// if m is nil.
func (p *Prober) ApplySnapshot(m *pb.ProbeMemory) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if m != nil {
		p.storeSummaries(m)
	}
}

// storeSummaries replaces the copy of the leader's summaries with those in m. The caller must hold
// mu.
func (p *Prober) storeSummaries(m *pb.ProbeMemory) {
	p.leaderSummariesAt = p.deps.Now()
	p.leaderOff = !m.GetEnabled()
	p.leaderSummaries = make(map[string]*pb.ProbeSummary, len(m.GetCustomers()))
	for _, s := range m.GetCustomers() {
		p.leaderSummaries[s.GetCustomer()] = s
	}
}

// summaries returns the probe summary of each customer, with the link calibrations that can
// prove a clear line.
func (s *scheduler) summaries() *pb.ProbeMemory {
	now := s.Now()
	out := &pb.ProbeMemory{Enabled: true}
	for id, c := range s.customers {
		stats, unprobed := c.summary(now)
		summary := &pb.ProbeSummary{
			Customer: id, Unprobed: unprobed.Reason, SilentAddresses: unprobed.Silent,
			Sent: uint32(stats.Sent), Lost: uint32(stats.Lost), Delay: durationpb.New(stats.Delay),
			Lossy: stats.Lossy, Queue: stats.Queue, Silent: stats.Silent, Clean: stats.Clean,
		}
		for _, l := range c.links {
			if l.calibration != nil && l.calibration.provesClearLine() {
				summary.Links = append(summary.Links, l.calibrationProto(now))
			}
		}
		out.Customers = append(out.Customers, summary)
	}
	return out
}

func (l *link) calibrationProto(now time.Time) *pb.LinkCalibration {
	c := l.calibration
	return &pb.LinkCalibration{
		Far: l.ends[c.customerEnd].String(), Controlled: c.hasControl, Ambiguous: c.ambiguous, Small: c.small, Slow: c.slow,
		RoundTrip: durationpb.New(c.roundTrip), Jitter: durationpb.New(c.jitter), SteadyLossShare: c.steadyLoss,
		RenewIn: durationpb.New(l.calibrateAt.Sub(now)), Troubled: durationpb.New(l.badRunDuration(now)),
	}
}

// inheritCalibration adopts a calibration from the previous leader. It does nothing if c belongs to
// another link or no longer fits the link's configuration.
func (l *link) inheritCalibration(c *pb.LinkCalibration, now time.Time) {
	far := slices.IndexFunc(l.ends, func(a netip.Addr) bool { return a.String() == c.GetFar() })
	conflictsWithNamedEnd := l.named && c.GetAmbiguous()
	controlRemoved := c.GetControlled() && len(l.ends) == 1
	if far < 0 || conflictsWithNamedEnd || controlRemoved {
		return
	}
	l.calibration = &calibration{
		probePace: probePace{small: c.GetSmall(), slow: c.GetSlow()}, linkEnds: linkEnds{customerEnd: far, ambiguous: c.GetAmbiguous()}, hasControl: c.GetControlled(),
		roundTrip: c.GetRoundTrip().AsDuration(), jitter: c.GetJitter().AsDuration(), steadyLoss: c.GetSteadyLossShare(),
	}
	l.unheard = slices.Clone(l.destinations())
	// A leader of an earlier version may have swapped the ends, so they are identified again.
	l.calibrateAt = now
	if !c.GetControlled() {
		// The round-trip time was measured from the other node. Start with a high value, which the
		// first reply replaces.
		l.calibration.roundTrip = replyTimeout
	}
	if troubled := c.GetTroubled().AsDuration(); troubled > 0 {
		l.badEchoRun = badEchoRun{firstBad: now.Add(-troubled), lastBad: now, bad: badToBegin}
	}
}
