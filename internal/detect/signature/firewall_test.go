package signature_test

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/detect/signature"
)

// TestSurgeOfNewFlows checks the response to small packets without recurring flows on a line that
// has room. Traffic without a service is discarded. Traffic that may have one is limited if there is
// evidence of an overloaded firewall, and is otherwise listed with a warning.
func TestSurgeOfNewFlows(t *testing.T) {
	udp := func(from, to values) stream {
		return stream{PPS: 300e3, Protocol: 17, From: from, To: to, Size: values{{76}}}
	}
	clocks := udp(nil, values{{123}})
	for name, tt := range map[string]struct {
		event    stream
		firewall signature.Firewall
		want     signature.Classification
	}{
		"random ports":                       {event: udp(nil, nil), want: signature.Separable},
		"one closed port":                    {event: udp(nil, values{{27015}}), want: signature.Separable},
		"NTP clients":                        {event: clocks, want: signature.Doubtful},
		"responses to a survey":              {event: udp(values{{5060}}, nil), want: signature.Doubtful},
		"clients within the stated capacity": {clocks, signature.Firewall{Capacity: 500e3}, signature.Doubtful},
		"clients above the stated capacity":  {clocks, signature.Firewall{Capacity: 50e3}, signature.Inseparable},
		"clients while new connections fail": {clocks, signature.Firewall{Failing: true}, signature.Inseparable},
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
