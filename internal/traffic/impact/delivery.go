package impact

import (
	"cmp"
	"math"
	"slices"

	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxDeliveries is the maximum number of services that a preview or a description lists.
const maxDeliveries = 10

// addDeliveries records in the impact message how much of each service gets through the customer's
// line, both with the active rules and with the new rules. It adds nothing if the capacity is
// unknown, a rule redirects, or the baseline is too sparse.
func (e *estimator) addDeliveries(out *pb.Impact) error {
	redirects := slices.ContainsFunc(e.rules, func(r signature.Rule) bool { return r.Redirect })
	if e.Capacity == 0 || redirects || e.expected.Thin {
		return nil
	}
	var neighbours signature.Window
	if v := e.neighbours(); v != nil && e.traffic.Neighbours != nil {
		var err error
		neighbours, err = v.windowWithoutStatus(e.traffic.Neighbours)
		if err != nil {
			return err
		}
	}
	outcome := func(rules []signature.Rule) (_ signature.Outcome, congested bool) {
		line := e.Line()
		line.Elsewhere = signature.Measure(nil, neighbours, signature.Window{}, rules).Passing
		effect := e.measureEffect(rules)
		return effect.Outcome(line), line.Utilization(effect.Passing, line.Elsewhere) > 1
	}
	before, fullBefore := outcome(e.Before)
	after, fullAfter := outcome(sortByPrecedence(slices.Concat(e.rules, e.Beside)))
	out.CapacityBitsPerSecond = e.Capacity
	out.Delivered = &pb.Delivery{
		BitsPerSecond: e.expected.Usual.Bits, WithRules: after.With, WithoutRules: before.With,
		Congested: fullAfter, CongestedWithoutRules: fullBefore,
	}
	for i, s := range after.Services {
		// Both outcomes list the services of the same baseline in the same order.
		out.Services = append(out.Services, &pb.Delivery{
			Service: ServiceName(s.Service), BitsPerSecond: s.Usual.Bits, WithRules: s.With, WithoutRules: before.Services[i].With,
			Congested: fullAfter, CongestedWithoutRules: fullBefore,
		})
	}
	deviation := func(d *pb.Delivery) float64 { return math.Round(10 * math.Abs(d.GetWithRules()-after.With)) }
	slices.SortStableFunc(out.GetServices(), func(a, b *pb.Delivery) int {
		return cmp.Or(cmp.Compare(deviation(b), deviation(a)), cmp.Compare(b.GetBitsPerSecond(), a.GetBitsPerSecond()))
	})
	out.Services = out.GetServices()[:min(len(out.GetServices()), maxDeliveries)]
	return nil
}

// DoubtfulDropRate returns the rate, in bits per second, of new traffic that the rules drop
// although it may be legitimate. It returns 0 if that traffic is a negligible part of the attack.
func DoubtfulDropRate(e *signature.Effect) float64 {
	const noise = 0.05 // Any flood contains a few packets of another kind.
	if !e.HasEnoughSamples() || e.Doubtful.Packets <= noise*e.Attack.Packets {
		return 0
	}
	dropped := max(e.Attack.Bits*(1-e.Redirected)-e.Passed.Bits, 0)
	return min(e.Doubtful.Bits, dropped)
}
