package probes

import (
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/congestion"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// leaderSummaryTTL is how long a follower uses the summaries that it received from the leader. It
// equals three exchanges between nodes.
const copyLasts = 15 * time.Second

// Summary returns the statistics of a customer's recent probes, or the reason why its line is not
// measured. A follower answers from its copy of the leader's summaries.
func (p *Prober) Summary(id string) (signs congestion.ProbeStats, unprobed string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.deps.Now()
	fresh := now.Sub(p.copiedAt) < copyLasts
	s := p.copied[id]
	switch {
	case p.scheduler != nil && p.scheduler.customers[id] != nil:
		return p.scheduler.customers[id].summary(now)
	case p.scheduler != nil:
		return signs, reasonCalibrating
	case !p.Enabled() && (!fresh || p.leaderOff):
		return signs, reasonOff
	case fresh && p.leaderOff:
		return signs, reasonLeaderOff
	case !fresh || s == nil:
		return signs, reasonNoLeader
	}
	return congestion.ProbeStats{
		Sent: int(s.GetSent()), Lost: int(s.GetLost()), Delay: s.GetDelay().AsDuration(),
		Lossy: s.GetLossy(), Queue: s.GetQueue(), Silent: s.GetSilent(), Clean: s.GetClean(),
	}, s.GetUnprobed()
}

// Memory returns the summaries and calibrations that the leader sends to its followers. The message
// is empty if probes are disabled on this node, and nil if the prober has not yet taken over as
// leader.
func (p *Prober) Memory() *pb.ProbeMemory {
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

// Copy stores the result of the leader's Memory on a follower. It does nothing if m is nil.
func (p *Prober) Copy(m *pb.ProbeMemory) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if m != nil {
		p.keep(m)
	}
}

// storeSummaries replaces the copy of the leader's summaries with those in m. The caller must hold
// mu.
func (p *Prober) keep(m *pb.ProbeMemory) {
	p.copiedAt = p.deps.Now()
	p.leaderOff = !m.GetEnabled()
	p.copied = make(map[string]*pb.ProbeSummary, len(m.GetCustomers()))
	for _, s := range m.GetCustomers() {
		p.copied[s.GetCustomer()] = s
	}
}

// summaries returns the probe summary of each customer, with the link calibrations that are not
// provisional.
func (s *scheduler) summaries() *pb.ProbeMemory {
	now := s.Now()
	out := &pb.ProbeMemory{Enabled: true}
	for id, c := range s.customers {
		signs, unprobed := c.summary(now)
		summary := &pb.ProbeSummary{
			Customer: id, Unprobed: unprobed, Sent: uint32(signs.Sent), Lost: uint32(signs.Lost), Delay: durationpb.New(signs.Delay),
			Lossy: signs.Lossy, Queue: signs.Queue, Silent: signs.Silent, Clean: signs.Clean,
		}
		for _, l := range c.links {
			if l.calibrated != nil && !l.calibrated.provisional {
				summary.Links = append(summary.Links, l.calibrationProto(now))
			}
		}
		out.Customers = append(out.Customers, summary)
	}
	return out
}

func (l *link) calibrationProto(now time.Time) *pb.LinkCalibration {
	c := l.calibrated
	return &pb.LinkCalibration{
		Far: l.ends[c.far].String(), Controlled: c.controlled, Ambiguous: c.ambiguous, Small: c.small, Slow: c.slow,
		RoundTrip: durationpb.New(c.roundTrip), Jitter: durationpb.New(c.jitter), SteadyLossShare: c.steadyLoss,
		RenewIn: durationpb.New(l.calibrateAt.Sub(now)), Troubled: durationpb.New(l.troubledFor(now)),
	}
}

// inheritCalibration adopts a calibration from the previous leader. It does nothing if c belongs to
// another link or no longer fits the link's configuration.
func (l *link) inherit(c *pb.LinkCalibration, now time.Time) {
	far := slices.IndexFunc(l.ends, func(a netip.Addr) bool { return a.String() == c.GetFar() })
	conflictsWithNamedEnd := l.named && (far > 0 || c.GetAmbiguous())
	controlRemoved := c.GetControlled() && len(l.ends) == 1
	if far < 0 || conflictsWithNamedEnd || controlRemoved {
		return
	}
	l.calibrated = &calibration{
		pace: pace{small: c.GetSmall(), slow: c.GetSlow()}, far: far, controlled: c.GetControlled(), ambiguous: c.GetAmbiguous(),
		roundTrip: c.GetRoundTrip().AsDuration(), jitter: c.GetJitter().AsDuration(), steadyLoss: c.GetSteadyLossShare(),
	}
	l.calibrateAt = now.Add(c.GetRenewIn().AsDuration())
	if !c.GetControlled() {
		// The round-trip time was measured from the other node. Start with a high value, which the
		// first reply replaces.
		l.calibrated.roundTrip = replyTimeout
	}
	if troubled := c.GetTroubled().AsDuration(); troubled > 0 {
		l.trouble = trouble{firstBad: now.Add(-troubled), lastBad: now, bad: badToBegin}
	}
}
