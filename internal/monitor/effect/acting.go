package effect

import (
	"slices"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// Acting is what routers and providers do to a victim's traffic.
type Acting struct {
	impact.Rules                       // Since is the start of the oldest mitigation
	Beside       []signature.Rule      // on all of the customer's space
	Mitigations  []policy.MitigationID // on the victim
	Upstream     bool                  // a provider discards, before any sample is taken
}

// ActingOn returns the rules of a customer that have reached a router.
func ActingOn(s *policy.State, book *traffic.Book, customer inventory.CustomerID, v *impact.Victim) Acting {
	reached := slices.DeleteFunc(slices.Collect(s.ActiveOf(customer)), func(m *policy.Mitigation) bool {
		return !m.Announced() || !book.Reached(m.ID)
	})
	r := rulesFor(s, reached, &victim{targets: v.Targets})
	out := Acting{Rules: r.Rules, Beside: InForce(s, reached, v.Space), Upstream: r.upstream != 0}
	for _, m := range reached {
		if !traffic.Overlap(m.Targets, v.Targets) {
			continue
		}
		out.Mitigations = append(out.Mitigations, m.ID)
		if out.Since.IsZero() || m.Created.Before(out.Since) {
			out.Since = m.Created
		}
	}
	return out
}
