package impact

import (
	"math"
	"time"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// z is the quantile of the normal distribution for 95 % on each side.
	z = 1.645
	// longPacket is the longest packet on most lines, in bytes. Traffic that no sample shows is taken to be of these.
	longPacket = 1500
	// minDrift is how much traffic changes within ten minutes at least, as a share of it.
	minDrift = 0.1
	// driftSteps is into how many steps a baseline is divided to see how much its traffic changes.
	driftSteps = 10
)

// interval is between which ends something lies, in nine of ten cases.
type interval struct{ low, high float64 }

func (i interval) proto() *pb.Interval { return &pb.Interval{Low: max(i.low, 0), High: max(i.high, 0)} }

func (i interval) times(f float64) interval { return interval{i.low * f, i.high * f} }

// widened allows for traffic that changes by a share of itself.
func (i interval) widened(drift float64) interval {
	return interval{i.low / (1 + z*drift), i.high * (1 + z*drift)}
}

// share is which part a is of a and b together.
func share(a, b interval) interval {
	part := func(a, b float64) float64 {
		if a+b <= 0 {
			return 0
		}
		return a / (a + b)
	}
	return interval{part(a.low, b.high), part(a.high, b.low)}
}

// counted is the range of a Poisson distribution's mean of which n were seen, by Wilson and Hilferty. None means up to three.
func counted(n float64) interval {
	quantile := func(n, z float64) float64 {
		if n <= 0 {
			return 0
		}
		return n * math.Pow(max(0, 1-1/(9*n)+z/(3*math.Sqrt(n))), 3)
	}
	return interval{quantile(n, -z), quantile(n+1, z)}
}

// tally adds up samples, and how much their sum may be off. Rates are in bits per second.
type tally struct {
	bits, variance float64
	unseen         float64 // what one sample of long packets would stand for; 0 if each packet was seen
	steps          [driftSteps]float64
}

// tallies adds up the records of a period that are selected, and the others.
func tallies(v *Victim, b *Baseline, selected func(*signature.Sample) bool) (in, out tally) {
	for i := range b.Records {
		r := &b.Records[i]
		if r.Rate == 0 || v.ignores(r.Destination) {
			continue
		}
		s := sampleOf(r, b.Duration)
		to := &out
		if selected(&s) {
			to = &in
		}
		to.add(r, &s, b)
	}
	in.unseen = max(in.unseen, out.unseen)
	out.unseen = in.unseen
	return in, out
}

func (t *tally) add(r *flow.Record, s *signature.Sample, b *Baseline) {
	seconds := b.Duration.Seconds()
	bits := 8 * float64(s.Length) * s.Packets / seconds
	t.bits += bits
	// The router chose the packets, and the store the records.
	weight := max(r.Weight, 1)
	byRouter := (1 - 1/float64(r.Rate)) / float64(max(s.Count, 1)) / weight
	byStore := 1 - 1/weight
	t.variance += bits * bits * (byRouter + byStore)
	t.unseen = max(t.unseen, (float64(r.Rate)*weight-1)*8*longPacket/seconds)
	step := int(driftSteps * float64(r.Time.Sub(b.From)) / float64(max(b.To.Sub(b.From), 1)))
	t.steps[min(max(step, 0), driftSteps-1)] += bits
}

func (t tally) plus(o tally) tally {
	t.bits += o.bits
	t.variance += o.variance
	t.unseen = max(t.unseen, o.unseen)
	for i, bits := range o.steps {
		t.steps[i] += bits
	}
	return t
}

// interval is the range of a rate that was estimated from these samples.
func (t tally) interval(bits float64) interval {
	out := interval{bits, bits}
	if t.variance > 0 {
		n := t.bits * t.bits / t.variance // so many samples of equal weight tell as much
		out = counted(n).times(bits / n)
	}
	out.high = max(out.high, counted(0).high*t.unseen)
	return out
}

// drift is how much the traffic may differ after some time, as a share of it: by what it changed from step to step beyond sampling error,
// and by what all traffic changes.
func (t tally) drift(after time.Duration) float64 {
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
