package bench_test

import (
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// scenarioTime is how long an attack may run without a rule before it counts as missed.
const scenarioTime = 20 * time.Second

// flowScenario is a collector that has learned its customers from IPFIX, and a router that records
// the time of each customer's first rule.
type flowScenario struct {
	*testing.B
	lab      *lab
	pid      int // the collector's process ID
	sender   *flowSender
	random   *rand.Rand
	ordinary *flowTape

	mu          sync.Mutex
	firstRuleAt map[int]time.Time // by customer
}

// benchmarkScenarios runs three scenarios that load the collector beyond ordinary traffic. The
// argument percent scales their sizes.
func benchmarkScenarios(b *testing.B, percent int) {
	scaled := func(n int) int { return max(n*percent/100, 1) }
	b.Run("many-customers", func(b *testing.B) {
		load := flowLoad{customers: scaled(20_000), rate: scaled(200_000), duration: scenarioTime}
		load.measure(b)
	})
	b.Run("beside-a-flood", func(b *testing.B) {
		const others = 30
		s := newFlowScenario(b, max(scaled(2000), others+1), scaled(40_000))
		records := scaled(1_200_000)
		tapes := []*flowTape{s.ordinary, s.floods(0, 1, records)}
		for i, samples := range []int{50, 100, 200} { // samples a second, for 50 to 200 kpps
			tapes = append(tapes, s.floods(1+i*others/3, others/3, samples))
		}
		onset := time.Now()
		s.sender.play(b, scenarioTime, nil, tapes...)
		// A sender that cannot keep up takes longer.
		sent := float64(records) * scenarioTime.Seconds() / time.Since(onset).Seconds()
		s.report(1, others, onset)
		b.ReportMetric(sent, "records/s")
		b.ReportMetric(s.shownPackets("c0")/(sent*flowSampling), "shown/sent")
	})
	b.Run("after-many-victims", func(b *testing.B) {
		const (
			late      = 5 // victims whose attacks start after the others
			samples   = 200
			headStart = 3 * time.Second
		)
		victims := scaled(750)
		s := newFlowScenario(b, max(scaled(2000), victims+late), scaled(40_000))
		many := s.floods(0, victims, samples)
		more := s.floods(victims, late, samples)
		s.sender.play(b, headStart, nil, s.ordinary, many)
		onset := time.Now()
		s.sender.play(b, scenarioTime, nil, s.ordinary, many, more)
		s.report(victims, late, onset)
	})
}

func newFlowScenario(b *testing.B, customers, rate int) *flowScenario {
	s := &flowScenario{B: b, random: rand.New(rand.NewPCG(1, 2)), firstRuleAt: map[int]time.Time{}}
	r := runRouter(b, 0, receiver.Config{ASN: routerASN, Families: []flowspec.Family{flowspec.IPv4}, OnUpdate: s.onUpdate})
	address := netip.MustParseAddrPort(freePort(b))
	s.lab, s.pid = flowLoad{customers: customers}.startDetection(b, address, r)
	conn := must(net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(address)))
	b.Cleanup(func() { _ = conn.Close() })
	s.sender = &flowSender{conn: conn}
	s.ordinary = s.sender.encodeTape(rate, func() sim.Flow { return ordinaryFlow(s.random, customers) })
	s.sender.play(b, 2*flowLearning, nil, s.ordinary)
	return s
}

func (s *flowScenario) onUpdate(u receiver.Update, _ receiver.Table) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, route := range u.Announced {
		destination, bound := route.Rule.Match.Destination()
		if !bound {
			continue
		}
		a := destination.Addr().As4()
		if customer := int(a[1])<<8 | int(a[2]); s.firstRuleAt[customer].IsZero() {
			s.firstRuleAt[customer] = u.At
		}
	}
}

// floods returns SYN floods on n consecutively numbered customers, beginning with the number in the
// argument first. Each gets the given number of samples a second.
func (s *flowScenario) floods(first, n, samples int) *flowTape {
	return s.sender.encodeTape(n*samples, func() sim.Flow { return synFlow(s.random, first+s.random.IntN(n)) })
}

// report takes the n customers that are numbered from the argument first. It reports how many of
// them got no rule, and when the last of the others got one. Customers with higher numbers are not
// attacked, so their rules count as false alarms.
func (s *flowScenario) report(first, n int, onset time.Time) {
	s.mu.Lock()
	ruled := maps.Clone(s.firstRuleAt)
	s.mu.Unlock()
	missed := 0
	var slowest time.Duration
	for customer := first; customer < first+n; customer++ {
		if at, has := ruled[customer]; has {
			slowest = max(slowest, at.Sub(onset))
		} else {
			missed++
		}
	}
	s.ReportMetric(0, "ns/op")
	s.ReportMetric(float64(missed), "missed")
	maps.DeleteFunc(ruled, func(customer int, _ time.Time) bool { return customer < first+n })
	s.ReportMetric(float64(len(ruled)), "false-alarms")
	s.ReportMetric(peakMiB(s.B, s.pid), "peak-MiB")
	if missed < n {
		s.ReportMetric(slowest.Seconds(), "s-to-last-rule")
	}
}

// shownPackets returns the rate that `attack list` shows for a customer.
func (s *flowScenario) shownPackets(customer string) (perSecond float64) {
	admin := s.lab.client(auth.Admin, "root", s.lab.leader())
	list := must(admin.Traffic.ListAttacks(s.Context(), &pb.ListAttacksRequest{Customer: customer}))
	for _, attack := range list.GetAttacks() {
		perSecond = max(perSecond, attack.GetPacketsPerSecond())
	}
	return perSecond
}
