package impact

import (
	"math"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// confidenceZ is the 95 % quantile of the standard normal distribution, which gives a two-sided
	// confidence interval of 90 %.
	confidenceZ = 1.645
	// longPacketLength is the maximum packet length on most lines, in bytes. Traffic that was not
	// sampled is assumed to consist of such packets.
	longPacketLength = 1500
	// minDrift is the minimum relative change that is assumed for any traffic within ten minutes.
	minDrift = 0.1
	// driftSteps is the number of time steps into which a baseline is divided to measure how much
	// its traffic varies.
	driftSteps = 10
)

// confidenceInterval is a 90 % confidence interval.
type confidenceInterval struct{ low, high float64 }

func (i confidenceInterval) toProto() *pb.Interval {
	return &pb.Interval{Low: max(i.low, 0), High: max(i.high, 0)}
}

func (i confidenceInterval) times(f float64) confidenceInterval {
	return confidenceInterval{i.low * f, i.high * f}
}

// widenedByDrift returns the interval extended for traffic that may change by the relative amount
// drift.
func (i confidenceInterval) widenedByDrift(drift float64) confidenceInterval {
	return confidenceInterval{i.low / (1 + confidenceZ*drift), i.high * (1 + confidenceZ*drift)}
}

// shareInterval returns the confidence interval of a/(a+b).
func shareInterval(a, b confidenceInterval) confidenceInterval {
	part := func(a, b float64) float64 {
		if a+b <= 0 {
			return 0
		}
		return a / (a + b)
	}
	return confidenceInterval{part(a.low, b.high), part(a.high, b.low)}
}

// poissonInterval returns the confidence interval of the mean of a Poisson distribution, given n
// observed events. It uses the Wilson-Hilferty approximation. If n is 0, the upper bound is
// about 3.
func poissonInterval(n float64) confidenceInterval {
	quantile := func(n, z float64) float64 {
		if n <= 0 {
			return 0
		}
		return n * math.Pow(max(0, 1-1/(9*n)+z/(3*math.Sqrt(n))), 3)
	}
	return confidenceInterval{quantile(n, -confidenceZ), quantile(n+1, confidenceZ)}
}

// rateTally sums the rates of samples and their sampling variance. Rates are in bits per second.
type rateTally struct {
	bits, variance float64
	// singleSampleRate is the rate of unsampled traffic that a single sample of a full-sized packet
	// would represent. It is 0 if every packet was recorded.
	singleSampleRate float64
	steps            [driftSteps]float64
}

// tallyRecords returns two tallies of the records in b: the first for those for which the function
// selected returns true, and the second for all others.
func tallyRecords(v *Victim, b *Baseline, selected func(*signature.Sample) bool) (in, out rateTally) {
	for i := range b.Records {
		r := &b.Records[i]
		if r.Rate == 0 || v.ignores(r.Destination) {
			continue
		}
		s := sampleFromRecord(r, b.Duration)
		to := &out
		if selected(&s) {
			to = &in
		}
		to.add(r, &s, b)
	}
	in.singleSampleRate = max(in.singleSampleRate, out.singleSampleRate)
	out.singleSampleRate = in.singleSampleRate
	return in, out
}

func (t *rateTally) add(r *flow.Record, s *signature.Sample, b *Baseline) {
	seconds := b.Duration.Seconds()
	bits := 8 * float64(s.Length) * s.Packets / seconds
	t.bits += bits
	// Both the router's packet sampling and the store's record sampling add variance.
	weight := max(r.Weight, 1)
	byRouter := (1 - 1/float64(r.Rate)) / float64(max(s.Count, 1)) / weight
	byStore := 1 - 1/weight
	t.variance += bits * bits * (byRouter + byStore)
	t.singleSampleRate = max(t.singleSampleRate, (float64(r.Rate)*weight-1)*8*longPacketLength/seconds)
	step := int(driftSteps * float64(r.Time.Sub(b.From)) / float64(max(b.To.Sub(b.From), 1)))
	t.steps[min(max(step, 0), driftSteps-1)] += bits
}

func (t rateTally) plus(o rateTally) rateTally {
	t.bits += o.bits
	t.variance += o.variance
	t.singleSampleRate = max(t.singleSampleRate, o.singleSampleRate)
	for i, bits := range o.steps {
		t.steps[i] += bits
	}
	return t
}

// intervalFor returns the confidence interval of the given rate in bits per second, assuming that
// it has the same relative sampling error as the tally.
func (t rateTally) intervalFor(bits float64) confidenceInterval {
	out := confidenceInterval{bits, bits}
	if t.variance > 0 {
		// n is the effective sample size.
		n := t.bits * t.bits / t.variance
		out = poissonInterval(n).times(bits / n)
	}
	out.high = max(out.high, poissonInterval(0).high*t.singleSampleRate)
	return out
}

// relativeDriftAfter returns the relative amount by which the traffic may have changed when the
// given time has passed since the baseline. It combines the variation between the baseline's time
// steps, less the sampling error, with minDrift.
func (t rateTally) relativeDriftAfter(after time.Duration) float64 {
	if t.bits == 0 {
		return 0
	}
	mean := t.bits / driftSteps
	var squares float64
	for _, bits := range t.steps {
		squares += (bits - mean) * (bits - mean)
	}
	changes := math.Sqrt(max(squares/(driftSteps-1)-t.variance/driftSteps, 0)) / mean
	return math.Hypot(changes, minDrift*math.Sqrt(1+max(after, 0).Seconds()/BaselinePeriod.Seconds()))
}
