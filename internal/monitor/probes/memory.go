package probes

import (
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/congestion"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// copyLasts is how long a follower shows the leader's summaries: three exchanges.
const copyLasts = 15 * time.Second

// Summary returns what the latest probes of a customer show, or why they do not measure its line. Every node can answer.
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

// Memory returns what the leader tells its followers. It is nil while the prober has not taken over.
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

// Copy takes the leader's Memory, which may be nil.
func (p *Prober) Copy(m *pb.ProbeMemory) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if m != nil {
		p.keep(m)
	}
}

// keep is called with mu held.
func (p *Prober) keep(m *pb.ProbeMemory) {
	p.copiedAt = p.deps.Now()
	p.leaderOff = !m.GetEnabled()
	p.copied = make(map[string]*pb.ProbeSummary, len(m.GetCustomers()))
	for _, s := range m.GetCustomers() {
		p.copied[s.GetCustomer()] = s
	}
}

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

// inherit takes a calibration of the previous leader, if that is one of this link.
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
	if !c.GetControlled() { // the round trip was that from the other node; the first reply replaces it
		l.calibrated.roundTrip = replyTimeout
	}
	if troubled := c.GetTroubled().AsDuration(); troubled > 0 {
		l.trouble = trouble{firstBad: now.Add(-troubled), lastBad: now, bad: badToBegin}
	}
}
