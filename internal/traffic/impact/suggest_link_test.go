package impact_test

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// TestAccessListReplacesRateLimitOnlyIfBaselineIsSpared checks how a proposed rate limit is printed
// as an access list, which cannot limit a rate. The list must discard the limit's matches, with a
// warning, but only if they spare the baseline traffic.
func TestAccessListReplacesRateLimitOnlyIfBaselineIsSpared(t *testing.T) {
	gre, err := flowspec.ParseMatch("ipv4 proto 47")
	if err != nil {
		t.Fatal(err)
	}
	for _, separable := range []bool{true, false} {
		limit := signature.Proposal{Matches: []flowspec.Match{gre}, Separable: separable}
		r := &impact.Suggestion{Result: signature.Result{Verdict: signature.Inseparable, Proposals: []signature.Proposal{limit}}}
		_, part := r.LinkProto(victim())
		text := acl.PrintAttack(acl.IOSXR, part)
		if strings.Contains(text, "deny") != separable || strings.Contains(text, "WARNING: the access list discards") != separable {
			t.Errorf("Separable = %t: want a deny entry and a warning exactly if it is true, got\n%s", separable, text)
		}
	}
}
