package analyzer

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

func gbps(gigabits float64) signature.Rate { return signature.Rate{Bits: gigabits * 1e9} }

// remainingShare returns a Remainder in which the given share of steady baseline traffic is left,
// with negligible sampling error.
func remainingShare(share float64) impact.Remainder {
	return impact.Remainder{Share: share, Samples: 1e6, BaselineSamples: 1e6, Lull: 0.85}
}

func (e *harmEvidence) addPort(r congestion.Reading) {
	var m lineHistory
	r.Counted = true
	m.port.Add(r, congestion.Surging)
	e.addLineMeasurements(&m, congestion.ProbeStats{}, time.Time{})
}

// TestClassifyHarmThresholds checks each documented threshold of the harm check with a value on
// either side of it. The line has 1 Gbit/s, of which the baseline traffic uses a fifth. In the row
// names, a fall is a drop in the baseline TCP traffic, and strangers are senders that are not in
// the baseline.
func TestClassifyHarmThresholds(t *testing.T) {
	// These senders are a few known UDP streams, a few known TCP transfers, and TCP transfers from
	// unknown hosts.
	stream := impact.Health{Transfer: true, FullSize: true, Partners: true}
	backup := impact.Health{Transfer: true, FullSize: true, Partners: true, TCP: true}
	strangers := impact.Health{Transfer: true, FullSize: true, TCP: true}
	// With fall, a row's values are the share of the baseline TCP traffic that is left.
	fall := func(e *harmEvidence, v float64) { e.Left = remainingShare(v) }
	// With loadLeaving, a row's values are the anomalous load in Gbit/s, and the given share of the
	// baseline TCP traffic is left.
	loadLeaving := func(share float64) func(*harmEvidence, float64) {
		return func(e *harmEvidence, v float64) {
			e.Unusual = gbps(v)
			e.Left = remainingShare(share)
		}
	}
	// silenceLongConnections lets the given share of the baseline fall silent beside traffic without
	// congestion control, on a line whose capacity is overstated.
	silenceLongConnections := func(e *harmEvidence, share float64) {
		e.line.Capacity = gbps(10)
		e.Unusual = gbps(0.9)
		e.Unresponsive = true
		e.LongConnections.Unexplained = share
		e.defended = false
	}
	for name, row := range map[string]struct {
		senders      impact.Health
		well, harmed float64 // values for which the customer must be unharmed and harmed
		// If nil, well and harmed are the anomalous load in Gbit/s.
		set func(*harmEvidence, float64)
	}{
		// Loads add to the baseline of 0.2 Gbit/s. A flood harms above 1.05 times the capacity, and
		// traffic that is expected to fill a line harms above 1.25 times.
		"a flood":                          {well: 0.84, harmed: 0.86},
		"a TCP crowd":                      {senders: impact.Health{TCP: true}, well: 1.04, harmed: 1.06},
		"small TCP packets":                {senders: impact.Health{TCP: true, Requests: true}, well: 0.89, harmed: 0.91},
		"TCP pulses":                       {senders: impact.Health{TCP: true, Pulses: true}, well: 0.89, harmed: 0.91},
		"traffic that a rate limit passes": {senders: impact.Health{Limited: true}, well: 1.04, harmed: 1.06},
		"a few UDP streams":                {senders: stream, well: 1.39, harmed: 1.41},
		"TCP transfers":                    {senders: backup, well: 2.59, harmed: 2.61},
		"a fall beside a flood":            {well: 0.67, harmed: 0.66, set: fall},
		"a fall beside a large stream":     {stream, 0.34, 0.33, func(e *harmEvidence, v float64) { loadLeaving(v)(e, 0.9) }},
		"a fall beside a small one":        {stream, 0.79, 0.81, loadLeaving(0.1)},
		"a fall beside a large flood":      {well: 0.81, harmed: 0.79, set: func(e *harmEvidence, v float64) { loadLeaving(v)(e, 0.6) }},
		"a fall below a load that the line has carried": {well: 0.71, harmed: 0.69, set: func(e *harmEvidence, v float64) {
			e.Left = remainingShare(0.1)
			e.lineHistory.peak.Bits = v * 1e9
		}},
		"a fall under the rules":             {well: 0.34, harmed: 0.32, set: func(e *harmEvidence, v float64) { e.LeftUnderRules = remainingShare(v) }},
		"baseline share that the rules pass": {well: 0.51, harmed: 0.49, set: func(e *harmEvidence, v float64) { e.Kept = e.Usual.Times(v) }},
		"the port's discards":                {well: 0.01, harmed: 0.03, set: func(e *harmEvidence, v float64) { e.addPort(congestion.Reading{Discards: v}) }},
		"the port's speed":                   {well: 1e10, harmed: 1e8, set: func(e *harmEvidence, v float64) { e.addPort(congestion.Reading{Speed: v, Load: 1e8}) }},
		"a port above the stated capacity": {well: 0, harmed: 0.03, set: func(e *harmEvidence, v float64) {
			e.Unusual = gbps(1.5)
			e.addPort(congestion.Reading{Speed: 1e10, Load: 1.7e9, Discards: v})
		}},
		"usual traffic above the stated capacity": {impact.Health{TCP: true}, 1.26, 1.24, func(e *harmEvidence, v float64) {
			e.Usual = gbps(v)
			e.Kept = gbps(v)
		}},
		"a lossless port without usual TCP": {well: 1, harmed: 0, set: func(e *harmEvidence, v float64) {
			e.Unusual = gbps(1.5)
			e.UsualTCP = v > 0
			e.Left.Samples *= v
			e.addPort(congestion.Reading{Speed: 1e10, Load: 1.7e9})
		}},
		"the port's discards beside TCP": {backup, 0.49, 0.51, func(e *harmEvidence, v float64) { e.addPort(congestion.Reading{Discards: v}) }},
		"long connections beside senders that do not back off": {
			impact.Health{Transfer: true, FullSize: true, Partners: true},
			0.34, 0.32,
			func(e *harmEvidence, v float64) {
				e.Unusual = gbps(0.9)
				e.Unresponsive = true
				e.LongConnections = remainingShare(v)
			},
		},
		"long connections beside such senders of half-filled packets": {
			impact.Health{Transfer: true, Partners: true},
			0.51, 0.49,
			func(e *harmEvidence, v float64) {
				e.Unusual = gbps(0.9)
				e.Unresponsive = true
				e.LongConnections = remainingShare(v)
			},
		},
		"long connections beside half-filled packets in a tunnel": {
			impact.Health{Transfer: true, Partners: true},
			0.34, 0.32,
			func(e *harmEvidence, v float64) {
				e.Unusual = gbps(0.9)
				e.Unresponsive = true
				e.Tunnel = true
				e.LongConnections = remainingShare(v)
			},
		},
		"silent connections beside TCP without PSH": {strangers, 0.49, 0.51, silenceLongConnections},
		"silent connections beside TCP, unless it has PSH": {strangers, 1, 0, func(e *harmEvidence, v float64) {
			silenceLongConnections(e, 1)
			e.Unresponsive = v == 0
		}},
		"silent connections, unless there are rules": {strangers, 1, 0, func(e *harmEvidence, v float64) {
			silenceLongConnections(e, 1)
			e.defended = v > 0
		}},
		"silent connections on a full line, unless probes are clean": {strangers, 1, 0, func(e *harmEvidence, v float64) {
			silenceLongConnections(e, 1)
			e.line.Capacity = gbps(1.1)
			e.probes.Clean = v > 0
		}},
		"silent connections beside new senders": {strangers, 1, 0, func(e *harmEvidence, v float64) {
			silenceLongConnections(e, 1)
			e.KnownSources = v > 0
		}},
		"silent connections beside TCP, but not UDP": {strangers, 1, 0, func(e *harmEvidence, v float64) {
			silenceLongConnections(e, 1)
			e.TCP = v == 0
		}},
		"lost probes beside TCP that starves long connections": {backup, 12, 13, func(e *harmEvidence, v float64) {
			e.Unusual = gbps(0.9)
			e.LongConnections = remainingShare(0.2)
			e.probes = congestion.ProbeStats{Sent: 40, Lost: int(v), Lossy: true, Queue: true}
		}},
		"the baseline's size beside TCP that just fills the line": {backup, 0.019, 0.021, func(e *harmEvidence, v float64) {
			loadLeaving(0.2)(e, 1.2)
			e.Usual = gbps(v)
			e.Kept = gbps(v)
		}},
		"the load of TCP beside a few users": {backup, 1.39, 1.41, func(e *harmEvidence, v float64) {
			loadLeaving(0.2)(e, v)
			e.Usual = gbps(0.01)
			e.Kept = gbps(0.01)
		}},
		"UDP streams beside a collapse": {stream, 1.09, 1.11, loadLeaving(0.4)},
		"TCP that starves a line with room": {backup, 8.81, 8.79, func(e *harmEvidence, v float64) {
			loadLeaving(0.2)(e, v)
			e.line.Capacity = gbps(10)
		}},
		"a fall beside the usual servers, if they back off": {backup, 0, 1, func(e *harmEvidence, v float64) {
			loadLeaving(0.2)(e, 2)
			e.line.Capacity = gbps(10)
			e.KnownSources = true
			e.Unresponsive = v > 0
		}},
		"TCP that starves a line by filling it":          {backup, 0.34, 0.32, func(e *harmEvidence, v float64) { loadLeaving(v)(e, 1) }},
		"TCP that offers more than the line carries":     {backup, 0.98, 1, loadLeaving(0.3)},
		"strangers that leave no room":                   {strangers, 0.99, 1.01, loadLeaving(0.7)},
		"a fall beside strangers":                        {strangers, 0.51, 0.49, fall},
		"a fall beside half-filled packets":              {impact.Health{Transfer: true, Partners: true}, 0.67, 0.66, fall},
		"a fall beside a limited stream":                 {impact.Health{Transfer: true, FullSize: true, Partners: true, Limited: true}, 0.67, 0.66, fall},
		"strangers on a line that is faster than stated": {strangers, 0.76, 0.74, func(e *harmEvidence, v float64) { loadLeaving(v)(e, 2) }},
		"strangers without usual TCP, unless flows are lost": {strangers, 1, 0, func(e *harmEvidence, v float64) {
			e.Unusual = gbps(1.2)
			e.Left = impact.Remainder{}
			e.Incomplete = v > 0
		}},
		"a fall in few samples": {well: 60, harmed: 90, set: func(e *harmEvidence, v float64) {
			e.Left = remainingShare(0.6)
			e.Left.Samples = v
		}},
		"a fall from a baseline of few samples": {well: 50, harmed: 70, set: func(e *harmEvidence, v float64) {
			e.Left = remainingShare(0.6)
			e.Left.BaselineSamples = v
		}},
		"a fall in few samples on a full line": {impact.Health{TCP: true}, 20, 35, func(e *harmEvidence, v float64) {
			loadLeaving(0.6)(e, 0.95)
			e.Left.Samples = v
		}},
		"a fall beside a backup while already harmed": {backup, 0.67, 0.66, func(e *harmEvidence, v float64) {
			loadLeaving(v)(e, 1)
			e.alreadyHarmed = true
		}},
		"a fall of bursty traffic": {well: 0.51, harmed: 0.49, set: func(e *harmEvidence, v float64) {
			e.Left = remainingShare(v)
			e.Left.Lull = 0.3
		}},
		"a fall from an old baseline": {well: 0.51, harmed: 0.49, set: func(e *harmEvidence, v float64) {
			e.Left = remainingShare(v)
			e.freshBaseline = false
		}},
		"a flood on a line whose usual TCP exceeds the stated capacity": {well: 6.3, harmed: 6.5, set: func(e *harmEvidence, v float64) {
			e.Usual = gbps(2)
			e.Kept = gbps(2)
			e.Unusual = gbps(v)
		}},
		"others on the circuit": {well: 1.59, harmed: 1.61, set: func(e *harmEvidence, v float64) {
			e.circuit = signature.Bottleneck{Capacity: gbps(2), Elsewhere: gbps(v)}
		}},
	} {
		for value, want := range map[float64]bool{row.well: false, row.harmed: true} {
			e := harmEvidence{
				Health: &impact.Health{
					Baseline: true, UsualTCP: true, Usual: gbps(0.2), Kept: gbps(0.2), Unusual: gbps(0.3), Left: remainingShare(1), LeftUnderRules: remainingShare(1),
					TCP: row.senders.TCP, Transfer: row.senders.Transfer, Limited: row.senders.Limited, Requests: row.senders.Requests,
					FullSize: row.senders.FullSize, Partners: row.senders.Partners, Pulses: row.senders.Pulses,
				},
				line: signature.Bottleneck{Capacity: gbps(1)}, defended: true, recentBaseline: true, recentRules: true, freshBaseline: true,
			}
			if row.set == nil {
				e.Unusual = gbps(value)
			} else {
				row.set(&e, value)
			}
			if cause, text := e.classifyHarm(); (cause != 0) != want {
				t.Errorf("%s at %g: classifyHarm() = %v, %q; want harmed = %t", name, value, cause, text, want)
			}
		}
	}
}

// TestScreeningSelectsCustomersWithHighOrRisingLoad checks which customers the screening selects
// for a detailed check. Loads and capacities are in Mbit/s. The customers whose names begin with
// "shares" are on one circuit of 1 Gbit/s.
func TestScreeningSelectsCustomersWithHighOrRisingLoad(t *testing.T) {
	// A customer is selected from 80% of its capacity, or if its load has risen by half to at least
	// 50 Mbit/s. The rise of "by-chance" rests on too few samples.
	rows := map[inventory.CustomerID]struct {
		before, now, capacity float64
		suspect               bool
	}{
		"busy": {790, 790, 1000, false}, "nearly-full": {810, 810, 1000, true},
		"steady": {600, 890, 0, false}, "risen": {600, 910, 0, true}, "tiny": {1, 49, 0, false},
		"shares-a": {450, 450, 0, true}, "shares-b": {450, 450, 0, true}, "shares-idle": {10, 10, 0, false},
		"by-chance":  {40, 70, 0, false},
		"lossy-port": {100, 100, 10000, true},
	}
	var changes []policy.Change
	before := map[inventory.CustomerID]signature.Rate{}
	now := map[inventory.CustomerID]signature.Rate{}
	for id, row := range rows {
		c := &inventory.Customer{ID: id, Capacity: flowspec.BytesPerSecond(row.capacity * 1e6 / 8)}
		if strings.HasPrefix(string(id), "shares") {
			c.Circuit = inventory.Circuit{Name: "ring", Capacity: 1e9 / 8}
		}
		changes = append(changes, &policy.PutDocument{Document: c})
		before[id] = signature.Rate{Bits: row.before * 1e6}
		now[id] = signature.Rate{Bits: row.now * 1e6}
	}
	s, err := policy.NewState().Apply(policy.Entry{Index: 1}, changes)
	if err != nil {
		t.Fatal(err)
	}
	port := func(id inventory.CustomerID, _ bool) bool { return id == "lossy-port" }
	samples := map[inventory.CustomerID]uint64{"risen": 1000, "by-chance": 60}
	var sc screening
	sc.selectSuspects(s, &impact.Loads{Rates: before, Seconds: 10}, port)
	got := sc.selectSuspects(s, &impact.Loads{Rates: now, Samples: samples, Seconds: 10}, port)
	for id, row := range rows {
		if slices.Contains(got, id) != row.suspect {
			t.Errorf("selectSuspects() = %v, want it to include %s: %v", got, id, row.suspect)
		}
	}
}

// TestOverloadCheckAllowsForSamplingError checks that an overload is found although some checks
// measure a load below the capacity, provided that sampling error explains those dips. A single
// high outlier or a short burst must not count.
func TestOverloadCheckAllowsForSamplingError(t *testing.T) {
	for name, row := range map[string]struct {
		loads         []float64 // anomalous load in each check, in Gbit/s; the capacity is 1
		standardError float64
		harmed        bool
	}{
		"dips within the sampling error": {[]float64{1.3, 1.2, 0.9, 0.95}, 0.2, true},
		"the same, measured exactly":     {[]float64{1.3, 1.2, 0.9, 0.95}, 0.02, false},
		"one outlier":                    {[]float64{1.2, 0.8, 0.9, 0.8}, 0.2, false},
		"a burst":                        {[]float64{9, 9, 0.5, 0.5}, 0.2, false},
	} {
		var c suspect
		now := time.Now()
		for _, figure := range row.loads {
			now = now.Add(checkInterval)
			deviation := gbps(row.standardError).WireBits()
			h := &impact.Health{Baseline: true, Left: remainingShare(1), Unusual: gbps(figure), UnusualVariance: deviation * deviation}
			c.recordCheck(nil, &harmEvidence{Health: h, line: signature.Bottleneck{Capacity: gbps(1)}}, now)
		}
		if (c.harm != nil) != row.harmed {
			t.Errorf("%s: finding = %v, want harmed = %t", name, c.harm, row.harmed)
		}
		if row.harmed && c.assessment.State == congestion.Clear {
			t.Errorf("%s: line state = Clear, want another state for an overloaded line", name)
		}
	}
}

// TestBaselineDropNeedsIndependentSamples checks a drop to half of the baseline, which a single
// check with 24 samples cannot prove. Several checks prove it, unless they all get the same flows,
// as from a store on disk.
func TestBaselineDropNeedsIndependentSamples(t *testing.T) {
	for step, want := range map[time.Duration]bool{checkInterval: true, 0: false} {
		var c suspect
		now := time.Now()
		from := now
		for i := range 6 {
			now = now.Add(checkInterval)
			from = from.Add(step)
			fluctuating := gbps(1 + 0.1*float64(i%2))
			h := &impact.Health{From: from, To: from.Add(2 * checkInterval), Baseline: true, Unusual: fluctuating, Left: remainingShare(0.5)}
			h.Left.Samples = 24
			c.recordCheck(nil, &harmEvidence{Health: h, recentBaseline: true, freshBaseline: true}, now)
		}
		if (c.harm != nil) != want {
			t.Errorf("sampled period advances by %v per check: finding = %v, want harmed = %t", step, c.harm, want)
		}
	}
}

// TestFindingWaitsBrieflyForNewRules checks that lasting harm becomes a finding at the fourth check,
// or two checks later if a rate limit has just changed, however often it goes on changing.
func TestFindingWaitsBrieflyForNewRules(t *testing.T) {
	for name, row := range map[string]struct {
		changedAt []int // the checks that are the first to see new rules
		limited   bool
		want      int
	}{
		"an old limit":     {[]int{1}, true, 4},
		"a late change":    {[]int{1, 4}, true, 6},
		"constant changes": {[]int{1, 2, 3, 4, 5, 6, 7, 8}, true, 6},
		"a late discard":   {[]int{1, 4}, false, 4},
	} {
		now := time.Now()
		c := suspect{lastChecked: now}
		checks := 0
		for c.harm == nil && checks < 10 {
			checks++
			now = now.Add(checkInterval)
			if slices.Contains(row.changedAt, checks) {
				c.oldRulesChecked = c.lastChecked
			}
			h := &impact.Health{Baseline: true, Limited: row.limited, Left: remainingShare(0.2), Unusual: gbps(3)}
			c.recordCheck(nil, &harmEvidence{Health: h, line: signature.Bottleneck{Capacity: gbps(1)}, defended: true}, now)
		}
		if checks != row.want {
			t.Errorf("%s: the finding came at check %d, want %d", name, checks, row.want)
		}
	}
}

// TestDownloadThatDoesNotRecoverUnderADiscard checks a flood that a discard should stop, while the
// short connections look healthy. The state of the only large download then decides.
func TestDownloadThatDoesNotRecoverUnderADiscard(t *testing.T) {
	// Each letter of a row is one check. The samples of the first check predate the rule.
	download := map[rune]impact.Remainder{
		'o': remainingShare(1),   // at full speed
		'h': remainingShare(0.4), // slowed, or at full speed for a part of the period
		'x': remainingShare(0.1), // starved
		'-': {Unexplained: 0.7},  // silent
		'?': {},                  // incomplete samples
	}
	repeatedPackets := func(e *harmEvidence) {
		e.Unusual = gbps(0.1)
		e.MeanUnusual = e.Unusual
		e.Transfer = true
		e.TCP = true
		e.FullSize = true
		e.Partners = true
	}
	newTransfer := func(e *harmEvidence) {
		repeatedPackets(e)
		e.MeanUnusual = gbps(0.17)
		e.Unusual = e.MeanUnusual
	}
	newConnection := func(e *harmEvidence) { e.Ordinary = e.Usual }
	cleanProbes := func(e *harmEvidence) {
		repeatedPackets(e)
		e.probes.Clean = true
	}
	for name, tt := range map[string]struct {
		checks string
		edit   func(*harmEvidence)
		want   bool
	}{
		"stalls for good":                     {checks: "x-----", want: true},
		"is silent at times":                  {checks: "x--x-x", want: true},
		"stalls as the rule starts":           {checks: "h-----", want: true},
		"stalls while samples are incomplete": {checks: "h?-----", want: true},
		"slows down, and then stalls":         {checks: "hx----", want: true},
		"stays slow":                          {checks: "hhhhhh", want: true},
		"crawls beside repeated packets":      {checks: "ooxxxxx", edit: repeatedPackets, want: true},
		"crawls although probes are clean":    {checks: "ooxxxxx", edit: cleanProbes},
		"ends although probes are clean":      {checks: "h-----", edit: cleanProbes},
		"shares the line with a new transfer": {checks: "ooxxxxx", edit: newTransfer},
		"shares the line with a new download": {checks: "oxxxxxx", edit: newConnection},
		"continues on a new connection":       {checks: "h-----", edit: newConnection},
		"recovers":                            {checks: "x-oooo"},
		"recovers, and then ends":             {checks: "xox------"},
		"ends under the rule":                 {checks: "oohx------"},
		"ended before the flood":              {checks: "------"},
		"stalled long ago":                    {checks: "x" + strings.Repeat("-", 40)},
	} {
		now := time.Now()
		c := suspect{lastChecked: now, rules: &impact.ActiveRules{Rules: impact.Rules{Since: now}}}
		for _, check := range tt.checks {
			now = now.Add(checkInterval)
			// The download carries 0.23 of the baseline's 0.35 Gbit/s.
			h := &impact.Health{
				From: now.Add(-2 * checkInterval), To: now, Baseline: true, UsualTCP: true, Usual: gbps(0.35), Kept: gbps(0.35), Filtered: gbps(1.5),
				Left: remainingShare(1), LongConnections: download[check], Ordinary: gbps(0.12 + 0.23*download[check].Share), Incomplete: check == '?',
			}
			e := &harmEvidence{Health: h, defended: true, recentBaseline: true, recentRules: true, freshBaseline: true}
			if tt.edit != nil {
				tt.edit(e)
			}
			c.recordCheck(nil, e, now)
		}
		if (c.harm != nil) != tt.want {
			t.Errorf("the download %s: finding = %v, want harmed = %t", name, c.harm, tt.want)
		}
	}
}

// TestSilentLargeSenderLeavesCustomerUnverified checks that steady short connections do not prove a
// customer to be online beside a flood if most of its baseline has fallen silent.
func TestSilentLargeSenderLeavesCustomerUnverified(t *testing.T) {
	for unexplained, want := range map[float64]bool{0.4: false, 0.7: true} {
		left := remainingShare(1)
		left.Unexplained = unexplained
		e := harmEvidence{
			Health:         &impact.Health{Baseline: true, UsualTCP: true, Usual: gbps(0.35), Kept: gbps(0.1), Unusual: gbps(1.7), Left: left},
			recentBaseline: true, freshBaseline: true,
		}
		if got := e.isUnverified() && e.looksLikeFlood(true); got != want {
			t.Errorf("unexplained share %v: pages as unverified = %v, want %v", unexplained, got, want)
		}
		// The line's queueing may spare the probes.
		e.probes.Clean = true
		if got := e.isUnverified() && e.looksLikeFlood(true); got != want {
			t.Errorf("unexplained share %v with clean probes: pages as unverified = %v, want %v", unexplained, got, want)
		}
	}
}

// TestAddSuspectEvictsOnlyHealthyCustomers checks that, once maxSuspects customers are being
// checked, a further one is refused if all are harmed, and otherwise replaces a healthy one.
func TestAddSuspectEvictsOnlyHealthyCustomers(t *testing.T) {
	now := time.Now()
	h := &harmCheck{suspects: map[inventory.CustomerID]*suspect{}}
	for i := range maxSuspects {
		c := h.addSuspect(inventory.CustomerID(fmt.Sprint(i)), now, now)
		// Mark the suspect as checked, and as harmed for long enough to have a finding.
		c.passing = &signature.Rate{}
		c.credit = minHarmDuration
	}
	now = now.Add(time.Minute)
	if h.addSuspect("new", now, now) != nil || !h.lastRefused.Equal(now) {
		t.Error("with only harmed suspects: addSuspect admitted a customer or did not set lastRefused, want a recorded refusal")
	}
	h.suspects["7"].credit = 0
	if h.addSuspect("new", now, now) == nil || h.suspects["7"] != nil {
		t.Error("with one healthy suspect: addSuspect refused or kept that suspect, want it replaced")
	}
}

// TestIsOnlineRequiresPortToDeliverTheLoad checks that port counters show a customer to be online
// only if the port is up and carries the whole sampled load without heavy loss.
func TestIsOnlineRequiresPortToDeliverTheLoad(t *testing.T) {
	for name, row := range map[string]struct {
		congestion.Reading
		online bool
	}{
		"the port delivers the whole load": {congestion.Reading{Load: 2.1e9}, true},
		"heavy loss":                       {Reading: congestion.Reading{Load: 2.1e9, Discards: 0.45}},
		"a shaper counts no drops":         {Reading: congestion.Reading{Load: 0.7e9}},
		"the port is down":                 {Reading: congestion.Reading{Down: true}},
	} {
		// The samples show 2 Gbit/s of anomalous traffic and 0.1 Gbit/s of usual traffic.
		e := unmeasuredEvidence(impact.Health{TCP: true})
		e.addPort(row.Reading)
		if got := e.isOnline(); got != row.online {
			t.Errorf("%s: isOnline() = %t, want %t; line assessment: %+v", name, got, row.online, e.assessLine())
		}
	}
}

// TestLoadAboveCapacityIsHarmlessWithCleanProbes checks that a load above the configured capacity
// is no harm if it goes to known services and the probes are clean, unless something suggests a
// flood. The customer has too little TCP traffic to confirm the probes.
func TestLoadAboveCapacityIsHarmlessWithCleanProbes(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*harmEvidence)
		harmed bool
	}{
		"more calls":         {func(*harmEvidence) {}, false},
		"no probes":          {func(e *harmEvidence) { e.probes = congestion.ProbeStats{} }, true},
		"an unknown service": {func(e *harmEvidence) { e.Familiar = false }, true},
		"small packets":      {func(e *harmEvidence) { e.Requests = true }, true},
		"pulses":             {func(e *harmEvidence) { e.Pulses = true }, true},
		"a far higher load":  {func(e *harmEvidence) { e.Unusual = gbps(3) }, true},
		"a TCP baseline":     {func(e *harmEvidence) { e.UsualTCP = true }, true},
		"a drop":             {func(e *harmEvidence) { e.Left = remainingShare(0.6) }, true},
	} {
		e := harmEvidence{
			Health: &impact.Health{Baseline: true, Familiar: true, Usual: gbps(0.2), Kept: gbps(0.2), Unusual: gbps(1.2)},
			line:   signature.Bottleneck{Capacity: gbps(1)}, recentBaseline: true, freshBaseline: true,
			probes: congestion.ProbeStats{Sent: 40, Clean: true},
		}
		tt.change(&e)
		if cause, text := e.classifyHarm(); (cause != 0) != tt.harmed {
			t.Errorf("%s: classifyHarm() = %v, %q; want harmed = %t", name, cause, text, tt.harmed)
		}
	}
}

// TestQueueAloneDoesNotShowIgnoredRules checks that delayed probes count against the rules only
// together with loss, or if the baseline traffic is not known to be intact.
func TestQueueAloneDoesNotShowIgnoredRules(t *testing.T) {
	for name, row := range map[string]struct {
		left impact.Remainder
		lost int // of 40 probes
		want bool
	}{
		"intact baseline traffic":     {left: remainingShare(1)},
		"lost probes":                 {left: remainingShare(1), lost: 4, want: true},
		"reduced baseline traffic":    {left: remainingShare(0.75), want: true},
		"unmeasured baseline traffic": {want: true},
	} {
		e := unmeasuredEvidence(impact.Health{Left: row.left, Filtered: gbps(2)})
		e.Unusual = gbps(0)
		e.defended = true
		e.probes = congestion.ProbeStats{Sent: 40, Lost: row.lost, Queue: true}
		if got := e.rulesSeemIgnored(); got != row.want {
			t.Errorf("%s: rulesSeemIgnored() = %t, want %t", name, got, row.want)
		}
	}
}
