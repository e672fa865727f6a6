package probes

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/line/congestion"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// MaxPolled is the maximum number of customers in one poll. The probing budget allows more than
	// one round per second for each of them.
	MaxPolled = 256
	// pollInterval is the time between a collector's polls. It is slightly shorter than the time
	// between two echoes at full rate.
	pollInterval = 200 * time.Millisecond
	// pollIntervalWhileOff replaces pollInterval while the cluster has probes disabled or does not
	// support them.
	pollIntervalWhileOff = 5 * time.Second
)

// RespondToPoll builds the leader's response to a collector's poll, and gives the listed customers probing
// priority. It omits customers without a usable calibrated link.
func (p *Prober) RespondToPoll(customers []string) *pb.PollProbesResponse {
	out := &pb.PollProbesResponse{Enabled: p.Enabled(), Probes: map[string]*pb.LinkProbes{}}
	for _, id := range customers {
		probes := p.PrioritizeAndGetEchoes(id)
		if probes.SteadyLoss == 0 {
			continue
		}
		one := &pb.LinkProbes{SteadyLossShare: probes.SteadyLoss, Troubled: durationpb.New(probes.Troubled), Partial: probes.Partial}
		for _, e := range probes.Echoes {
			one.Echoes = append(one.Echoes, &pb.Echo{
				Age: durationpb.New(e.Age), Lost: e.Lost, Delay: durationpb.New(e.Delay), Late: e.Late, ControlLost: e.ControlLost,
			})
		}
		out.Probes[id] = one
	}
	return out
}

// Detector is the part of a collector that requests and consumes probe results.
type Detector interface {
	// WantsProbes returns the IDs of the customers to probe, the most urgent first.
	WantsProbes() []string
	SetProbes(map[string]congestion.Probes)
}

// Poll runs in a collector until ctx is done. It periodically calls the function query for the
// customers that the detector d wants probed, and passes the results to d. A failed call clears d's
// probe results, so that the detector relies on other evidence.
func Poll(ctx context.Context, d Detector, query func(context.Context, []string) (*pb.PollProbesResponse, error)) error {
	for wait := pollInterval; sleep.For(ctx, wait) == nil; {
		wait = pollInterval
		wanted := d.WantsProbes()
		if len(wanted) == 0 {
			continue
		}
		answer, err := query(ctx, wanted[:min(len(wanted), MaxPolled)])
		if err == nil && !answer.GetEnabled() {
			wait = pollIntervalWhileOff
		}
		d.SetProbes(probesFromResponse(answer))
	}
	return nil
}

func probesFromResponse(answer *pb.PollProbesResponse) map[string]congestion.Probes {
	out := map[string]congestion.Probes{}
	for id, in := range answer.GetProbes() {
		probes := congestion.Probes{SteadyLoss: in.GetSteadyLossShare(), Troubled: in.GetTroubled().AsDuration(), Partial: in.GetPartial()}
		for _, e := range in.GetEchoes() {
			probes.Echoes = append(probes.Echoes, congestion.Echo{
				Age: e.GetAge().AsDuration(), Lost: e.GetLost(), Delay: e.GetDelay().AsDuration(), Late: e.GetLate(), ControlLost: e.GetControlLost(),
			})
		}
		out[id] = probes
	}
	return out
}
