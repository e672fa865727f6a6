package export

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/integration/defence/judge"
	"github.com/tidegate/tidegate/integration/defence/traffic"
)

// Ticks is the number of times per second that a router exports.
const Ticks = 50

// Router samples the traffic of the scenarios that share its sampling settings.
type Router struct {
	Address  netip.Addr
	Sampling int
	// Filtered is true if the router samples only the packets that the rules let pass.
	Filtered bool
	Encoder  Encoder
	// Core is true if the router is behind the ingress routers and samples their traffic a second
	// time.
	Core bool
	// Others holds the additional ingress routers. They draw no samples themselves: this router's
	// Sample method distributes the sampled packets to them, and they only export these.
	Others []*Router

	streams []sampledStream
	random  traffic.Random
	samples []traffic.Packet
	ticks   [Ticks][]traffic.Packet
}

// sampledStream is a stream with its own random generator, so that its samples do not depend on the
// other streams.
type sampledStream struct {
	stream *traffic.Stream
	meter  *judge.Meter
	index  int // index in Scenario.Streams
	random traffic.Random
}

// Carry adds a scenario's streams to the traffic that the router samples. The meter provides the
// senders' current rates and the share that reaches the customer.
func (r *Router) Carry(scenario *traffic.Scenario, meter *judge.Meter) {
	name := "router"
	if r.Core {
		name = "core"
	}
	for i, stream := range scenario.Streams() {
		r.streams = append(r.streams, sampledStream{stream, meter, i, traffic.Seeded(name, stream.Seed)})
	}
}

// Sample draws the sampled packets of one second as a Poisson process, and distributes them over
// the ingress routers and ticks.
func (r *Router) Sample(second int, rules judge.Table) {
	r.samples = r.samples[:0]
	for i := range r.streams {
		t := &r.streams[i]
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
		// Shuffle the packets, so that their order does not reveal their stream.
		other := r.random.Below(len(packets))
		packets[len(packets)-1] = packets[other]
		packets[other] = p
		router.ticks[tick] = packets
	}
}

// Export sends the datagrams for one tick of the most recently sampled second.
func (r *Router) Export(tick int, now time.Time, send func([]byte)) {
	r.Encoder.Encode(now, r.ticks[tick], send)
}
