package bench_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/lab/sim"
)

// higherRate is the second rate of a comparison as a multiple of the first. One rate alone would
// hide a fixed cost.
const higherRate = 5

// measuredCollector is a collector in a comparison, with its results at each of the two rates.
type measuredCollector struct {
	flowCollector
	name    string
	address netip.AddrPort
	toRule  time.Duration
	// At each of the two rates, cores is the number of CPU cores used, and handled is the number of
	// flows a second, excluding datagrams that the kernel dropped.
	cores, handled [2]float64
}

// comparison sends the same datagrams to several collectors at once, so that they run under the
// same machine conditions.
type comparison struct {
	*testing.B
	rivals           []*measuredCollector
	backbone         *sim.Backbone
	random           *rand.Rand
	datagrams, flows int
	victim           int
	onset            time.Time // the start of the flood
}

// compare prints the CPU cost of tidegate's collector and of FastNetMon at two flow rates, and
// derives their fixed and marginal costs. A flood begins halfway through the first rate. For
// FastNetMon, the call of its notification script counts as the rule.
func (load flowLoad) compare(b *testing.B) {
	const bitsPerPacket, headroom = 8000, 3
	total := 0.0
	for i := range load.customers {
		total += sim.RelativeSize(i)
	}
	load.largestGbps = headroom * sim.BackbonePackets * bitsPerPacket / 1e9 / total
	ours, theirs := load.startBothCollectors(b)
	c := load.newComparison(b, ours, theirs)
	c.onset = time.Now().Add(2*flowLearning + load.duration/2)
	c.play(load.rate, 2*flowLearning)
	b.ReportMetric(0, "ns/op")
	for i, rate := range []int{load.rate, higherRate * load.rate} {
		c.measure(i, load.duration, func() { c.play(rate, load.duration) })
		b.ReportMetric(ours.handled[i]/ours.cores[i]/(theirs.handled[i]/theirs.cores[i]), fmt.Sprint("x-fastnetmon-at-", rate))
	}
	for _, r := range c.rivals {
		marginal := (r.cores[1] - r.cores[0]) / (r.handled[1] - r.handled[0])
		rule := "no rule"
		if r.toRule != 0 {
			rule = fmt.Sprintf("first rule %.1f s after the onset", r.toRule.Seconds())
		}
		b.Logf("%-10s fixed %.2f cores, marginal %.2f µs a flow, peak %.0f MiB, %s",
			r.name, r.cores[0]-marginal*r.handled[0], 1e6*marginal, peakMiB(b, r.pid), rule)
	}
}

func (load flowLoad) startBothCollectors(b *testing.B) (ours, theirs *measuredCollector) {
	load.queried = true
	ours = &measuredCollector{name: "tidegate", address: netip.MustParseAddrPort(freePort(b))}
	ours.flowCollector = load.startTidegate(b, ours.address)
	theirs = &measuredCollector{name: "fastnetmon", address: netip.MustParseAddrPort(freePort(b))}
	theirs.flowCollector = load.startFastNetMon(b, theirs.address)
	return ours, theirs
}

func (load flowLoad) newComparison(b *testing.B, rivals ...*measuredCollector) *comparison {
	c := &comparison{B: b, rivals: rivals, random: rand.New(rand.NewPCG(1, 2)), victim: load.customers / 2}
	var routers [sim.BackboneRouters]*net.UDPConn
	for i := range routers {
		routers[i] = must(net.ListenUDP("udp4", net.UDPAddrFromAddrPort(netip.AddrPortFrom(sim.RouterAddress(i), 0))))
		b.Cleanup(func() { _ = routers[i].Close() })
	}
	c.backbone = sim.NewBackbone(load.customers, load.protocol == "ipfix", func(router int, datagram []byte) {
		c.datagrams++
		for _, r := range rivals {
			must(routers[router].WriteToUDPAddrPort(datagram, r.address))
		}
	})
	return c
}

func (c *comparison) measure(phase int, duration time.Duration, play func()) {
	used := make([]float64, len(c.rivals))
	dropped := make([]int, len(c.rivals))
	for i, r := range c.rivals {
		used[i] = processorSeconds(c.B, r.pid)
		dropped[i], _ = socketDrops(c.B, r.address)
	}
	c.datagrams = 0
	c.flows = 0
	play()
	for i, r := range c.rivals {
		drops, _ := socketDrops(c.B, r.address)
		lost := float64(drops-dropped[i]) / float64(c.datagrams)
		r.cores[phase] = (processorSeconds(c.B, r.pid) - used[i]) / duration.Seconds()
		r.handled[phase] = float64(c.flows) * (1 - lost) / duration.Seconds()
		c.Logf("%-10s %6.0f flows/s, %.1f %% lost, %.2f cores, %7.0f flows per CPU second",
			r.name, r.handled[phase], 100*lost, r.cores[phase], r.handled[phase]/r.cores[phase])
	}
}

// play sends the backbone's traffic for the given duration, sampled so that it yields rate flows a
// second.
func (c *comparison) play(rate int, duration time.Duration) {
	// floodEvery is the number of ordinary flows for each flow of the flood.
	const floodEvery = int(sim.BackbonePackets / (floodRate * flowSampling))
	sampling := int(math.Ceil(sim.BackbonePackets / float64(rate)))
	ticker := time.NewTicker(2 * time.Millisecond)
	defer ticker.Stop()
	sent := 0
	for start := time.Now(); time.Since(start) < duration; <-ticker.C {
		now := time.Now()
		// A sender that has fallen behind catches up in small steps, so that it ends on time.
		for due := min(int(now.Sub(start).Seconds()*float64(rate)), sent+rate/100+1); sent < due; sent++ {
			c.backbone.Export(now, sampling, c.backbone.RandomLegitimatePacket(now))
			c.flows++
			if sent%floodEvery == 0 && now.After(c.onset) {
				c.backbone.Export(now, sampling, synFlow(c.random, c.victim))
				c.flows++
			}
		}
		for _, r := range c.rivals {
			if r.toRule == 0 && r.defended() {
				r.toRule = now.Sub(c.onset)
			}
		}
	}
}
