package drill

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/capture"
	"github.com/tidegate/tidegate/internal/lab/traffic"
	"github.com/tidegate/tidegate/internal/traffic/impact"
)

// Impact compares the estimated range (Low to High) of the legitimate traffic that a mitigation's
// rules drop with the measured loss (Lost). All three are percentages.
type Impact struct {
	Mitigation string  `json:"mitigation"`
	Low        float64 `json:"low"`
	High       float64 `json:"high"`
	Lost       float64 `json:"lost"`
}

// IsWithinEstimate reports whether the measured loss lies within the estimated range.
func (i Impact) IsWithinEstimate() bool { return i.Low <= i.Lost && i.Lost <= i.High }

// examplePackets returns the packets that must get through for the round trip t to succeed, in a
// form that FlowSpec rules can match. Except for pings, it includes the responses if t specifies a
// source address.
func examplePackets(t *traffic.Trip) []flowspec.Packet {
	port := t.Port
	var out []flowspec.Packet
	add := func(protocol uint8, defaultPort uint16, flags ...uint16) {
		if port == 0 {
			port = defaultPort
		}
		if len(flags) == 0 {
			flags = []uint16{0}
		}
		for _, f := range flags {
			out = append(out, flowspec.Packet{Src: t.From, Dst: t.To, Protocol: protocol, HasPorts: true, SrcPort: 40000, DstPort: port, TCPFlags: f, Length: 60})
		}
	}
	const syn, ack, push = 0x02, 0x10, 0x08
	switch t.Kind {
	case traffic.TCP:
		add(6, 80, syn, ack, push|ack)
	case traffic.HTTPS, traffic.Bulk:
		add(6, traffic.HTTPSPort, syn, ack, push|ack)
	case traffic.BGP:
		add(6, 179, syn, ack, push|ack)
	case traffic.DNS:
		add(17, 53)
	case traffic.PMTUD, traffic.Traceroute:
		add(17, 33434)
	case traffic.Ping:
		ping := flowspec.Packet{Src: t.From, Dst: t.To, Protocol: 1, HasPorts: true, ICMPType: 8, Length: 84}
		if t.To.Is6() {
			ping.Protocol, ping.ICMPType = 58, 128
		}
		return []flowspec.Packet{ping}
	}
	if t.From.IsValid() {
		for _, p := range slices.Clone(out) {
			p.Src, p.Dst = p.Dst, p.Src
			p.SrcPort, p.DstPort = p.DstPort, p.SrcPort
			out = append(out, p)
		}
	}
	return out
}

// checkImpactEstimates compares the estimated with the measured loss of legitimate traffic for the
// run's mitigation. It returns nothing if the run has a fault, a limited link or several
// mitigations. The packets sent before the first attack serve as the baseline that a flow store
// would provide.
func checkImpactEstimates(r *Record) []Impact {
	var out []Impact
	if len(r.Attacks) == 0 || r.Transit != nil || r.Line > 0 {
		// Packets that a saturated link drops would be mistaken for packets dropped by the rules.
		return nil
	}
	first := slices.MinFunc(r.Attacks, func(a, b AttackRecord) int { return int(a.From - b.From) }).From
	for _, e := range r.Events {
		decidesRules := e.Kind == Decided && len(e.Rules) > 0
		hasBaseline := first >= Offset(time.Second)
		if !decidesRules || !hasBaseline || slices.ContainsFunc(out, func(i Impact) bool { return i.Mitigation == e.Mitigation }) {
			continue
		}
		from, until := e.At, r.Lasted
		for _, other := range r.Events {
			switch {
			case other.Mitigation != e.Mitigation:
			case other.Kind == Installed:
				from = max(from, other.At)
			case other.Kind == Removed:
				until = other.At
			}
		}
		// Another mitigation or a fault also drops packets, which would distort the comparison.
		alone := !slices.ContainsFunc(r.Events, func(o Event) bool {
			otherMitigation := o.Kind == Decided && len(o.Rules) > 0 && o.Mitigation != e.Mitigation
			return o.Kind == FaultInjected || otherMitigation
		})
		if i, ok := checkImpactEstimate(r, e, first, from, until); ok && alone {
			out = append(out, i)
		}
	}
	return out
}

// checkImpactEstimate compares the estimated with the measured loss of legitimate traffic for the
// rules of the decision e. The estimate uses the traffic sent earlier than the argument before. The
// loss is measured in the interval [from, until). The boolean result is false if either value is
// unavailable.
func checkImpactEstimate(r *Record, e Event, before, from, until Offset) (Impact, bool) {
	at := func(o Offset) time.Time { return r.Began.Add(time.Duration(o)) }
	q := &impact.Query{Routers: 1}
	q.Reported = at(from)
	for _, text := range e.Rules {
		rule, err := flowspec.ParseRule(text)
		if err != nil {
			return Impact{}, false
		}
		target, _ := rule.Match.Destination()
		q.Rules = append(q.Rules, rule)
		q.Targets = append(q.Targets, target)
	}
	baseline := &impact.Baseline{From: r.Began, To: at(before), Duration: time.Duration(before)}
	var sent, arrived uint64
	for _, x := range r.Traffic {
		if x.Side == Attack || len(x.Packets) == 0 {
			continue
		}
		// A round trip fails if any of its packets is dropped. If a rule matches one of the
		// packets, that packet therefore represents the whole trip in the baseline.
		hit := slices.IndexFunc(x.Packets, func(p flowspec.Packet) bool {
			return slices.ContainsFunc(q.Rules, func(rule flowspec.Rule) bool { return rule.Match.Matches(&p) })
		})
		for i, n := range x.Sent {
			switch now := Offset(i) * Bucket; {
			case now < before && n > 0:
				baseline.Records = append(baseline.Records, flowRecordForTrips(x.Packets[max(hit, 0)], at(now), float64(n)))
			case now >= from && now < until:
				sent += uint64(n)
				arrived += uint64(min(x.Arrived[i], n))
			}
		}
	}
	estimate, err := impact.Estimate(q, &impact.Traffic{Baseline: baseline, Current: &flow.Samples{From: at(from), To: at(from).Add(time.Second)}})
	percent := estimate.GetWantedPercent()
	if err != nil || percent == nil || sent == 0 {
		return Impact{}, false
	}
	return Impact{Mitigation: e.Mitigation, Low: percent.GetLow(), High: percent.GetHigh(), Lost: 100 * float64(sent-arrived) / float64(sent)}, true
}

// flowRecordForTrips returns a flow record that represents the given number of round trips with the
// packet p. Each trip gets the same weight in bytes, regardless of the packet's length.
func flowRecordForTrips(p flowspec.Packet, at time.Time, trips float64) flow.Record {
	const tripBytes = 84 // length of the longest packet that examplePackets returns
	r := flow.Record{
		Time: at, Source: cmp.Or(p.Src, p.Dst), Destination: p.Dst, Protocol: p.Protocol, TCPFlags: uint8(p.TCPFlags), FragmentKnown: true,
		Packets: 1, Bytes: uint64(p.Length), Rate: 1, Weight: trips * tripBytes / float64(p.Length),
	}
	r.SourcePort, r.DestinationPort = capture.FlowPorts(&p)
	return r
}

// impactAccuracyFigure returns how often the measured loss of legitimate traffic was within its
// estimate.
func (r *Report) impactAccuracyFigure() Figure {
	out := Figure{Name: "runs in which the legitimate traffic dropped by rules was within the estimate", Target: "9 of 10"}
	held := 0
	for _, run := range r.Runs {
		for _, i := range run.Result.Impacts {
			out.Over++
			if i.IsWithinEstimate() {
				held++
			}
		}
	}
	out.Got, out.Met = fmt.Sprintf("%d of %d", held, out.Over), held*10 >= out.Over*9
	return out
}
