package export

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/integration/defence/judge"
	"github.com/tidegate/tidegate/integration/defence/traffic"
)

// Ticks is how often in a second a router exports.
const Ticks = 50

// Router samples the traffic of scenarios that have the same sampling.
type Router struct {
	Address  netip.Addr
	Sampling int
	Filtered bool // it samples only what the rules let pass
	Encoder  Encoder
	Core     bool // it is behind the ingress routers, and samples their traffic a second time
	// Others are the ingress routers after this one. Sample hands them their packets, so they only export.
	Others []*Router

	taps    []tap
	random  traffic.Random
	samples []traffic.Packet
	ticks   [Ticks][]traffic.Packet
}

// tap is a stream with a generator of its own, so that its samples do not depend on the other streams.
type tap struct {
	stream *traffic.Stream
	meter  *judge.Meter
	index  int // in its scenario
	random traffic.Random
}

// Carry adds a scenario. Its meter says how fast the senders send, and what reaches the customer.
func (r *Router) Carry(scenario *traffic.Scenario, meter *judge.Meter) {
	name := "router"
	if r.Core {
		name = "core"
	}
	for i, stream := range scenario.Streams() {
		r.taps = append(r.taps, tap{stream, meter, i, traffic.Seeded(name, stream.Seed)})
	}
}

// Sample picks the packets of a second, as a Poisson process, and spreads them over the ticks.
func (r *Router) Sample(second int, rules judge.Table) {
	r.samples = r.samples[:0]
	for i := range r.taps {
		t := &r.taps[i]
		expected := t.stream.Rate(second) / float64(r.Sampling)
		if expected == 0 {
			continue
		}
		sent, arrives := t.meter.Pace(t.index)
		for left := expected*sent - t.random.Exponential(); left > 0; left -= t.random.Exponential() {
			r.samples = append(r.samples, t.stream.Draw(&t.random, second))
		}
		for left := expected*arrives*t.stream.Replies - t.random.Exponential(); left > 0; left -= t.random.Exponential() {
			r.samples = append(r.samples, t.stream.DrawReply(&t.random, second))
		}
	}
	if r.Filtered {
		r.samples = rules.Filter(r.samples, r.Sampling, &r.random)
	}
	routers := append([]*Router{r}, r.Others...)
	for _, router := range routers {
		for tick := range router.ticks {
			router.ticks[tick] = router.ticks[tick][:0]
		}
	}
	for _, p := range r.samples {
		router := routers[int(p.Ingress)%len(routers)]
		tick := r.random.Below(Ticks)
		packets := append(router.ticks[tick], p)
		other := r.random.Below(len(packets)) // the order tells nothing
		packets[len(packets)-1] = packets[other]
		packets[other] = p
		router.ticks[tick] = packets
	}
}

// Export sends the datagrams of a tick of the second that was sampled last.
func (r *Router) Export(tick int, now time.Time, send func([]byte)) {
	r.Encoder.Encode(now, r.ticks[tick], send)
}
