package decode_test

import (
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

const timed = basicTemplate + " 152:8 153:8"

// exportWithDuration exports a record that ends now and states the given duration, and returns the
// decoded flow. The parameter flow selects the destination port.
func (r *simRouter) exportWithDuration(flow int, packets uint64, duration time.Duration) decode.Flow {
	return r.export(values{
		11: uint64(1024 + flow), 2: packets, 1: 1000 * packets, 152: uint64(r.now.Add(-duration).UnixMilli()), 153: uint64(r.now.UnixMilli()),
	})[0]
}

// TestBadDurationsDoNotDistortPacketRate exports twenty flows of 10 packets per second with missing
// or implausible durations. Whenever the decoder sets a duration, that duration must yield the true
// rate. The decoder must set one from the record with the index knownFrom onward.
func TestBadDurationsDoNotDistortPacketRate(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	flippedBit := func() time.Duration { return time.Duration(1-2*random.IntN(2)) * time.Millisecond << random.IntN(30) }
	none := func() time.Duration { return 0 }
	// Each row holds the true export interval, the active timeout that the router announces (0 for
	// none), and a function for the duration that each record states.
	for name, row := range map[string]struct {
		interval, announced uint64 // seconds
		stated              func() time.Duration
		knownFrom           int
	}{
		"no times, announced timeout": {300, 300, none, 0},
		"no times, long timeout":      {300, 0, none, 2},
		"no times, short timeout":     {2, 0, none, 2},
		"random durations":            {60, 0, flippedBit, 2},
		"the timeout is not kept":     {22 * 3600, 60, func() time.Duration { return 22 * time.Hour }, 0},
	} {
		r := newRouter(t, timed)
		r.send(optionsDatagram(10, 7, "144:4 36:2", values{36: row.announced}))
		for flow := range 50 {
			if stated := row.stated(); stated < time.Hour {
				r.exportWithDuration(100+flow, 1, stated)
			}
		}
		for record := range 5 {
			r.now = r.now.Add(time.Duration(row.interval) * time.Second)
			for flow := range 20 {
				f := r.exportWithDuration(flow, 10*row.interval, row.stated())
				rate := float64(f.Packets) / f.Duration.Seconds()
				if known := f.Duration > 0 || record >= row.knownFrom; f.Twin || (known && (rate > 10.1 || rate < 9.9)) {
					t.Fatalf("%s, record %d: got %.1f packets per second, want 10 and Twin = false; flow: %+v", name, record, rate, f)
				}
			}
		}
	}
}

// TestFlowsSampledInAndOutCountOnce checks that if a router samples on both the input and the
// output interface, half of the large and half of the small records are marked as duplicates
// (Flow.Twin).
func TestFlowsSampledInAndOutCountOnce(t *testing.T) {
	const timeout = time.Minute
	for name, row := range map[string]struct {
		lag   time.Duration
		sides int
	}{"sampled once": {0, 1}, "together": {0, 2}, "a second apart": {time.Second, 2}, "out of step": {25 * time.Second, 2}} {
		r := newRouter(t, timed)
		var large, small int
		for minute := range 10 {
			for side := range row.sides {
				r.now = noon.Add(time.Duration(minute)*timeout + time.Duration(side)*row.lag)
				for flow := range 10 {
					if !r.exportWithDuration(flow, uint64(600+20*side), timeout).Twin {
						large++
					}
					if f := r.exportWithDuration(100*minute+10*side+flow+10, 1, 0); !f.Twin && minute > 0 {
						small++
					}
				}
			}
		}
		// One copy of each record must remain: ten flows for ten minutes. The small records of the
		// first minute are not counted.
		if large != 100 || small != 90 {
			t.Errorf("%s: got %d large and %d small records without Twin, want 100 and 90", name, large, small)
		}
	}
}

// TestWrongSamplePoolDoesNotInflateRate checks that an sFlow sample pool that grows four times too
// fast is not mistaken for lost samples. No sample is missing. From second 10 on, a tunnel doubles
// the number of samples.
func TestWrongSamplePoolDoesNotInflateRate(t *testing.T) {
	// Each row holds the second from which the pool is wrong, the configured sampling rate (0 for
	// none), and the number of drops that the agent claims for each sample.
	for name, row := range map[string]struct {
		wrongFrom  int
		configured uint64
		drops      int
	}{"always, with one drop": {}, "with the tunnel": {wrongFrom: 10}, "--sampling wins over drops": {10, 1000, 3}} {
		r := newRouter(t, basicTemplate)
		r.configure(decode.Config{Sampling: map[netip.Prefix]uint64{netip.PrefixFrom(router, 32): row.configured}})
		var sequence, pool int
		for i := range 30 * 200 {
			r.now = noon.Add(time.Duration(i) * time.Second / 200)
			tunnel := i%2 == 1
			if tunnel && i/200 < 10 {
				continue
			}
			sequence++
			pool += 1000
			if i/200 >= row.wrongFrom {
				pool += 3000
			}
			b := sflowWithPool(sequence, sequence, pool, row.drops*sequence+min(i/100, 1))
			if tunnel {
				sample := sim.FlowSample{Sequence: sequence, Rate: 1000, Pool: pool, Header: sim.Frame(udp, 1300), Length: 1342}
				b = sim.SFlow{Agent: router, Sequence: sequence, Samples: []sim.FlowSample{sample}}.Bytes()
				binary.BigEndian.PutUint32(b[52:], uint32(row.drops*sequence+1))
			}
			if rate := r.send(b)[0].Rate; rate != 1000 {
				t.Fatalf("%s: in second %d: Rate = %d, want 1000", name, i/200, rate)
			}
		}
	}
}

// TestFlowsAreMarkedLossyDuringLoss checks that Flow.Lossy is set while a third of the datagrams is
// lost (seconds 5 to 10), but not at the background loss of 2 %.
func TestFlowsAreMarkedLossyDuringLoss(t *testing.T) {
	r := newRouter(t, basicTemplate)
	var lossy [17]bool
	for i := range 100 * len(lossy) {
		r.now = noon.Add(time.Duration(i) * time.Second / 100)
		if i%50 != 4 && (i/500 != 1 || i%3 != 0) {
			lossy[i/100] = r.send(sflowWithPool(i+1, 0, 0, 0))[0].Lossy || lossy[i/100]
		}
	}
	if lossy[4] || !lossy[5] || !lossy[9] || lossy[16] {
		t.Errorf("Lossy by second = %v, want true in seconds 5 and 9, and false in seconds 4 and 16", lossy)
	}
}

// TestStatusReportsUnreadableSamples checks that Status reports the share and the cause of samples
// that yield no flow, ignores ARP frames, and stops reporting them after valid samples arrive.
func TestStatusReportsUnreadableSamples(t *testing.T) {
	frame := sim.Frame(udp, 100)
	noAddresses := newRouter(t, "4:1 1:8 2:8")
	// Each datagram is keyed by words from the expected cause.
	for cause, datagram := range map[string][]byte{
		"":            sim.SFlowDatagram(router, 1000, 7, sim.Frame(udp, 100, 0x81, 0, 0, 1, 0x08, 0x06)), // ARP in a VLAN
		"NetFlow v7":  append([]byte{0, 7}, make([]byte, 74)...),
		"PPPoE":       sim.SFlowDatagram(router, 1000, 7, sim.Frame(udp, 100, 0x88, 0x64)),
		"header size": sim.SFlowDatagram(router, 1000, 7, frame[:24]),
		"truncated":   sim.SFlowDatagram(router, 1000, 7, frame)[:60],
		"template":    noAddresses.message(1, noAddresses.record(values{1: 100, 2: 1})),
	} {
		r := newRouter(t, basicTemplate)
		for range 30 {
			_, _ = r.Decode(router, noon, datagram)
		}
		if s := r.Status(router); (s.Unreadable == 1) != (cause != "") || !strings.Contains(s.UnreadableCause, cause) {
			t.Errorf("Unreadable = %v, UnreadableCause = %q; want a cause containing %q, and Unreadable = 1 exactly if that is non-empty", s.Unreadable, s.UnreadableCause, cause)
		}
		for range 3 {
			r.now = r.now.Add(time.Minute)
			r.send(sim.SFlowDatagram(router, 1000, 7, frame))
		}
		if s := r.Status(router); s.Unreadable > 0 {
			t.Errorf("%q: Unreadable = %v after three minutes of valid samples, want 0", cause, s.Unreadable)
		}
	}
}

// TestOnePeriodicFlowDoesNotImplyTimeout checks that the regular interval of a single flow, which
// may be an application's own, is not used as the exporter's active timeout for other flows.
func TestOnePeriodicFlowDoesNotImplyTimeout(t *testing.T) {
	r := newRouter(t, timed)
	for range 15 {
		r.now = r.now.Add(20 * time.Second)
		r.exportWithDuration(1, 10, 0)
	}
	if f := r.exportWithDuration(2, 9000, 0); f.Duration != 0 {
		t.Errorf("first record of another flow: Duration = %s, want 0", f.Duration)
	}
}

// TestCacheEvictionsAreNotMarkedAsDuplicates checks that a flow which a router with a full cache
// exports every 200 ms is not mistaken for one that is sampled twice.
func TestCacheEvictionsAreNotMarkedAsDuplicates(t *testing.T) {
	r := newRouter(t, timed)
	r.send(optionsDatagram(10, 7, "144:4 36:2", values{36: 60}))
	for i := range 50 {
		r.now = r.now.Add(200 * time.Millisecond)
		if r.exportWithDuration(1, 30, 0).Twin && i > 1 {
			t.Fatalf("record %d: Twin = true, want false", i)
		}
	}
}

// TestReadStoredConvertsTotalsToDeltas checks that stored records with running totals and a
// constant start time are converted to the packets of each minute.
func TestReadStoredConvertsTotalsToDeltas(t *testing.T) {
	r := newRouter(t, timed)
	for minute := uint64(1); minute <= 30; minute++ {
		r.now = r.now.Add(time.Minute)
		f := decode.Flow{Exporter: router, Source: udp.Source, Destination: udp.Destination, Packets: 600 * minute, Bytes: 600_000 * minute}
		r.ReadStored(r.now, &decode.Stored{Flow: f, First: noon.UnixMilli(), Last: r.now.UnixMilli()})
		if got := r.flows[minute-1]; got.Packets != 600 || got.Duration != time.Minute {
			t.Fatalf("record %d: got %d packets in %s, want 600 in 1m0s", minute, got.Packets, got.Duration)
		}
	}
}

// sendUnordered is like send, but marks the datagram as one that may arrive out of order, as those
// from Kafka do.
func (r *simRouter) sendUnordered(b []byte, late bool) []decode.Flow {
	r.t.Helper()
	r.flows = nil
	if _, err := r.Read(decode.Input{From: netip.AddrPortFrom(router, 0), At: r.now, Data: b, Unordered: true, Late: late}); err != nil {
		r.t.Fatal(err)
	}
	return r.flows
}

// TestUnorderedDatagramLossSetsLossy checks that gaps and lag in unordered datagrams set Flow.Lossy
// and the status Incomplete, but never change the rate. The router sends 100 datagrams per second.
// After 30 s, their sequence numbers change as the row specifies.
func TestUnorderedDatagramLossSetsLossy(t *testing.T) {
	const onset, end = 3000, 12000
	// The field soon says whether a flow must be Lossy within a second of the change, and atLast
	// whether the status must still be Incomplete at the end.
	for name, row := range map[string]struct {
		sequence           func(i int) int
		late, soon, atLast bool
	}{
		"reordered by 160 ms":          {sequence: func(i int) int { return onset + ((i - onset) ^ 15) }},
		"a third is lost":              {sequence: func(i int) int { return i + (i-onset)/2 }, soon: true, atLast: true},
		"a backlog was skipped":        {sequence: func(i int) int { return i + 2000 }, soon: true},
		"the router restarts":          {sequence: func(i int) int { return i - onset }, soon: true},
		"two routers with one address": {sequence: func(i int) int { return i/2 + i%2*onset/2 }, soon: true, atLast: true},
		"no sequence numbers":          {sequence: func(int) int { return 0 }, soon: true, atLast: true},
		"the topic lags":               {sequence: func(i int) int { return i }, late: true, soon: true, atLast: true},
	} {
		r := newRouter(t, basicTemplate)
		soon := false
		for i := range end {
			r.now = noon.Add(time.Duration(i) * time.Second / 100)
			sequence := i
			if i >= onset {
				sequence = row.sequence(i)
			}
			f := r.sendUnordered(sflowWithPool(sequence, 0, 0, 0), row.late && i >= onset)[0]
			if f.Rate != 1000 || (f.Lossy && i < onset) {
				t.Fatalf("%s: datagram %d: got %+v, want Rate 1000, and Lossy = false before the onset", name, i, f)
			}
			soon = soon || (f.Lossy && i < onset+100)
		}
		if atLast := r.Status(router).Incomplete; soon != row.soon || atLast != row.atLast {
			t.Errorf("%s: Lossy within a second = %t, Incomplete after 90 s = %t; want %t, %t", name, soon, atLast, row.soon, row.atLast)
		}
	}
}

// TestSendersSharingAddressAndTemplateIDDecodeCorrectly checks that unordered records are decoded
// with the right template if two senders behind one address define the same template ID
// differently.
func TestSendersSharingAddressAndTemplateIDDecodeCorrectly(t *testing.T) {
	r := newRouter(t, basicTemplate)
	both := []*simRouter{r, newRouter(t, "152:8 "+basicTemplate)}
	for round := range 4 {
		r.sendUnordered(sim.IPFIX(noon, 7, both[round%2].template), false)
		for _, sender := range both[:min(round+1, 2)] {
			record := sender.record(values{8: 0xc6336401, 12: 0xcb007107, 4: 17, 7: 123, 1: 468, 2: 1})
			flows := r.sendUnordered(sim.IPFIX(noon, 7, sim.Set(256, record, record)), false)
			if len(flows) != 2 || flows[1].SourcePort != 123 {
				t.Errorf("round %d: got %+v, want 2 flows, the second with source port 123", round, flows)
			}
		}
	}
}
