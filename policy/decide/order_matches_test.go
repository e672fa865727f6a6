package decide_test

import (
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestStartValidatesAndDeduplicatesMatches checks a manual request with several matches. An empty
// match or one of another family is refused, duplicates and order do not matter, and any of the
// matches can require approval or a canary trial.
func TestStartValidatesAndDeduplicatesMatches(t *testing.T) {
	order := func(texts ...string) *decide.StartRequest {
		matches := make([]flowspec.Match, len(texts))
		for i, text := range texts {
			if text == "" {
				continue
			}
			m, err := flowspec.ParseMatch(text)
			if err != nil {
				t.Fatal(err)
			}
			matches[i] = m
		}
		return &decide.StartRequest{Targets: pfxs("198.51.100.7/32"), Match: matches[0], Others: matches[1:], Action: attack.Action{Kind: attack.Discard}}
	}
	const dns, ntp = "ipv4 proto udp sport 53", "ipv4 proto udp sport 123"
	w := signatureWorld(t, nil)
	w.must(record.Refused, reason.Malformed, order(dns, ""))
	w.must(record.Refused, reason.Malformed, order(dns, "ipv6 proto udp"))
	w.must(record.Mitigated, reason.Started, order(dns, ntp, dns))
	m, _ := w.s.Mitigation(1)
	expectEqual(t, "rules", 2, len(m.Rules))
	w.must(record.Merged, reason.AlreadyActive, order(ntp, dns))
	// A match on protected sources, here loopback addresses, needs approval.
	w.must(record.AwaitsApproval, reason.AwaitsApproval, order(dns, "src 127.0.0.0/8 proto tcp"))
	expectEqual(t, "a later length needs a canary", true, decide.Unusual(order(dns, "ipv4 proto udp len 900").CanaryMatch(), m.Action))
}
