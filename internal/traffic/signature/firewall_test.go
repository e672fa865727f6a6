package signature_test

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// TestActionOnNewFlowSurgeDependsOnServiceAndFirewallLoad checks the response to small packets
// without recurring flows on a line that has room. Traffic without a service is discarded. Traffic
// that may have one is limited if there is evidence of an overloaded firewall, and is otherwise
// listed with a warning.
func TestActionOnNewFlowSurgeDependsOnServiceAndFirewallLoad(t *testing.T) {
	udp := func(from, to values) stream {
		return stream{PPS: 300e3, Protocol: 17, From: from, To: to, Size: values{{76}}}
	}
	clocks := udp(nil, values{{123}})
	spoofedQueries := udp(nil, values{{53}})
	spoofedQueries.PPS = 450e3
	// The verdict Separable stands for a discard, Inseparable for a rate limit, and Doubtful for a
	// listing with a warning.
	for name, tt := range map[string]struct {
		event    stream
		firewall signature.Firewall
		want     signature.Classification
	}{
		"random ports":                       {event: udp(nil, nil), want: signature.Separable},
		"one closed port":                    {event: udp(nil, values{{27015}}), want: signature.Separable},
		"NTP clients":                        {event: clocks, want: signature.Doubtful},
		"responses to a survey":              {event: udp(values{{5060}}, nil), want: signature.Doubtful},
		"queries within the stated capacity": {spoofedQueries, signature.Firewall{Capacity: 500e3}, signature.Doubtful},
		"queries above the stated capacity":  {spoofedQueries, signature.Firewall{Capacity: 50e3}, signature.Inseparable},
		"queries while new connections fail": {spoofedQueries, signature.Firewall{Failing: true}, signature.Inseparable},
	} {
		in := input(0, tt.event)
		in.Firewall = tt.firewall
		r := signature.Derive(in)
		checkOfficeTrafficSpared(t, 0, r)
		limited := len(r.Proposals) == 1 && r.Proposals[0].ForFirewall && r.Proposals[0].Limit > 0
		warns := strings.Contains(r.Explanation, "firewall is unknown")
		if r.Verdict != tt.want || limited != (tt.want == signature.Inseparable) || warns != (tt.want == signature.Doubtful) {
			t.Errorf("%s: Derive() = %s with proposals %+v (%s), want %s", name, r.Verdict, r.Proposals, r.Explanation, tt.want)
		}
	}
}

// TestDNSAndNTPClientsGetNoRule checks that requests which may come from real DNS or NTP clients get
// no rule on a line with room, whatever is known about the firewall. If new connections fail, an
// operator is asked to review a prepared limit.
func TestDNSAndNTPClientsGetNoRule(t *testing.T) {
	clocks := stream{PPS: 300e3, Protocol: 17, To: values{{123}}, Size: values{{76}}}
	resolvers := stream{PPS: 300e3, Protocol: 17, To: values{{53}}, Size: values{{60, 110}}, Sources: 20000}
	for name, clients := range map[string]stream{"NTP": clocks, "DNS": resolvers} {
		for _, firewall := range []signature.Firewall{{}, {Capacity: 50e3}, {Failing: true}} {
			in := input(0, clients)
			in.Firewall = firewall
			r := signature.Derive(in)
			if r.Verdict != signature.Doubtful || r.NeedsOperator() != firewall.Failing {
				t.Errorf("%s with firewall %+v: Derive() = %s, NeedsOperator() = %t (%s); want doubtful and %t",
					name, firewall, r.Verdict, r.NeedsOperator(), r.Explanation, firewall.Failing)
			}
			if firewall.Failing && !r.ListOnly {
				t.Errorf("%s with firewall %+v: ListOnly = false, want true, so that no policy applies the limit", name, firewall)
			}
		}
	}
}

// TestConnectionCapacityIsIgnoredIfBaselineReachesIt checks that a connection capacity which the
// usual traffic already reaches is no evidence of an overloaded firewall.
func TestConnectionCapacityIsIgnoredIfBaselineReachesIt(t *testing.T) {
	// The firewall is stated to handle 2,000 new connections a second. A usual rate of 500 is
	// consistent with that, so the SYN flood is limited. A usual rate of 3,000 is not.
	in := input(0, stream{PPS: 300e3, Protocol: 6, To: values{{587}}, Size: values{{60}}, Flags: values{{2}}})
	for usual, want := range map[float64]signature.Classification{500: signature.Inseparable, 3000: signature.Doubtful} {
		in.Firewall = signature.Firewall{Capacity: 2000, Usual: usual}
		if r := signature.Derive(in); r.Verdict != want {
			t.Errorf("firewall %+v: Derive() = %s (%s), want %s", in.Firewall, r.Verdict, r.Explanation, want)
		}
	}
}
