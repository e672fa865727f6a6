package signature_test

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/internal/detect/signature"
)

// A file server's samples show only acknowledgements, but each connection begins with a full segment.
func TestDiscardCostsConnections(t *testing.T) {
	acks := stream{PPS: 20e3, Protocol: tcp, To: values{{443}}, Size: values{{52}}, Flags: values{{16}}, Sources: 500, Flows: 500}
	baseline := window(0, 90, acks)
	for text, length := range map[string]int{"len 1500": 1500, "len 700": 700} {
		flood := acks.Imitation(900e3)
		flood.Size = values{{length}}
		current := window(1, 3, acks, flood)
		needed := length == 1500
		r := signature.Derive(signature.Input{Baseline: baseline, Current: current, Line: line(1e9)})
		if limited := len(r.Proposals) == 1 && r.Proposals[0].Limit > 0; limited != needed || (r.Signatures == nil) != needed {
			t.Errorf("%s: got %+v", text, r)
		}
		rules := []signature.Rule{{Match: match(t, "proto tcp dport 443 "+text), Owner: 1}}
		e := signature.Measure(signature.NewLegitimate(baseline, hosts[0].Addr()), current, signature.Window{}, rules)
		if (e.Worst.Share > 0.4) != needed || (e.Outcome(line(1e9)).With < 0.6) != needed {
			t.Errorf("%s: the estimated loss is %+v", text, e.Worst)
		}
	}
}

func TestManyConnectionsAreNeverDiscarded(t *testing.T) {
	farm := stream{PPS: 1e6, Protocol: tcp, From: values{{1094}}, Size: values{{1500}}, Flags: values{{16}}, Sources: 2000, Flows: 80000}
	for capacity, want := range map[float64]signature.Verdict{0: signature.Surge, 100e9: signature.Surge, 1e9: signature.Inseparable} {
		in := input(0, farm)
		in.Line = line(capacity)
		if r := signature.Derive(in); r.Verdict != want || (r.Proposals != nil && r.Proposals[0].Limit == 0) {
			t.Errorf("capacity %g: got %+v", capacity, r)
		}
	}
}

func TestLimitIsSharedByTraffic(t *testing.T) {
	in := input(0, stream{PPS: 400e3, Protocol: 47, Size: values{{900}}, Sources: 3000})
	in.Destinations = []netip.Prefix{netip.MustParsePrefix("203.0.113.8/30"), netip.MustParsePrefix("203.0.113.128/25")}
	if p := signature.Derive(in).Proposals; len(p) != 1 || len(p[0].Shares) != 2 || p[0].Shares[0].Share < 0.95 {
		t.Errorf("got %+v, want nearly all for the piece with the traffic", p)
	}
}

func TestFewAmplifiersAreNoTransfer(t *testing.T) {
	in := input(0, stream{PPS: 350e3, Protocol: udp, From: values{{123}}, Size: values{{468}}, Crowd: 20, Sources: 3, Flows: 3})
	in.Health = signature.Healthy
	if r := signature.Derive(in); r.Verdict != signature.Inseparable || len(r.Proposals) != 1 {
		t.Errorf("got %+v, want a limit", r)
	}
}
