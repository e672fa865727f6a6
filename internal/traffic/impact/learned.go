package impact

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/capture"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// learnedBaseline returns the baseline that the store's own detector has learned, or nil if there
// is none. That baseline survives a restart of the collector and a long attack.
func (o *Observer) learnedBaseline(ctx context.Context, v *Victim) (*Baseline, error) {
	store, ok := o.Store.(flow.Learner)
	if !ok {
		return nil, nil
	}
	s, err := store.Learned(ctx, v.Targets)
	if errors.Is(err, errors.ErrUnsupported) {
		return nil, nil
	}
	if err != nil {
		return nil, ignoreNoFlows(err)
	}
	return &Baseline{Records: s.Records, From: s.From, To: s.To, Duration: s.To.Sub(s.From), Learned: true}, nil
}

// SamplesOf converts a detector's baseline to the flow samples that a flow.Learner returns. It
// spreads the samples evenly over a period that ends at the given time, because the baseline has
// gaps. Suspect packets keep their relative times, so that a burst does not look like a service.
func SamplesOf(w signature.Window, now time.Time) (*flow.Samples, error) {
	if w.Seconds <= 0 {
		return nil, flow.ErrNoFlows
	}
	period := time.Duration(w.Seconds * float64(time.Second))
	out := &flow.Samples{From: now.Add(-period), To: now}
	first, last := math.Inf(1), 0.0
	for _, s := range w.Samples {
		first = min(first, s.Last)
		last = max(last, s.Last)
	}
	for i, s := range w.Samples {
		step := i % driftSteps
		if signature.IsSuspectPacket(&s) && first > 0 && last > first {
			step = min(int(driftSteps*(s.Last-first)/(last-first)), driftSteps-1)
		}
		count := uint64(max(s.Count, 1))
		rate := math.Max(math.Floor(s.Packets/float64(count)), 1)
		r := flow.Record{
			Time:   out.From.Add(period / driftSteps * time.Duration(step)).Add(period / driftSteps / 2),
			Source: s.Src, Destination: s.Dst, Protocol: s.Protocol, TCPFlags: uint8(s.TCPFlags),
			Fragment: s.Fragment, FragmentKnown: !s.NoFragmentInfo, Unknown: s.Unknown, LengthSlack: s.LengthSlack,
			Packets: count, Bytes: count * uint64(s.Length), Rate: uint64(rate), Weight: s.Packets / float64(count) / rate,
		}
		r.SourcePort, r.DestinationPort = capture.FlowPorts(&s.Packet)
		out.Records = append(out.Records, r)
	}
	return out, nil
}
