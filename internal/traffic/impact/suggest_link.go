package impact

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// LinkRequest returns a Request and the protected prefix if all targets are within one customer's
// link or one prefix of a protected block. Otherwise the request is nil. The resulting signatures
// are meant for an access list, because no rule is ever announced toward such addresses.
func LinkRequest(s *policy.State, targets []netip.Prefix) (*Request, netip.Prefix) {
	if len(targets) == 0 {
		return nil, netip.Prefix{}
	}
	link, ok := ProtectedPrefixOf(s, targets[0])
	if !ok || !space.Covered(targets, []netip.Prefix{link.Prefix}) {
		return nil, netip.Prefix{}
	}
	r := &Request{Victim: Victim{Targets: space.Fewest(targets)}, Without: acl.Lacking()}
	if c, ok := s.Customer(inventory.CustomerID(link.Name)); ok && link.Kind == space.ExemptLink {
		r.Capacity = 8 * float64(c.Bottleneck())
	}
	return r, link.Prefix
}

// ProtectedPrefixOf returns the link or the prefix of a protected block that contains the whole target,
// and reports whether there is one.
func ProtectedPrefixOf(s *policy.State, target netip.Prefix) (space.Exemption, bool) {
	e, ok := s.Covering(target)
	return e, ok && (e.Kind == space.ExemptLink || e.Kind == space.ExemptBlock)
}

// LinkProto is like Suggestion.Proto for an attack on a customer's link addresses. The suggestion
// lists the link's legitimate traffic and has no commands. The second result is the input for
// generating an access list.
func (r *Suggestion) LinkProto(req *Request) (*pb.Suggestion, acl.Attack) {
	out := r.Proto(req.Targets)
	out.Commands = nil
	out.Options = nil
	attack := acl.Attack{Targets: req.Targets, Signatures: r.Matches()}
	// An access list cannot limit a rate, so it discards these matches.
	limited := separableLimitMatches(&r.Result)
	attack.Signatures = append(attack.Signatures, limited...)
	if len(limited) > 0 || r.Doubtful {
		const caveat = "the access list discards new traffic that may be legitimate, such as tunnels or transfers: check its sources first"
		out.Notes = append(out.Notes, caveat)
		attack.Checked = append(attack.Checked, "WARNING: "+caveat+".")
	}
	if r.baseline != nil {
		out.Legitimate = req.LargestServices(r.baseline, func(*signature.Sample) bool { return true })
	}
	var services []string
	for _, s := range out.GetLegitimate() {
		services = append(services, fmt.Sprintf("%s (%s)", AffectedServiceName(s), format.Rate(s.GetBitsPerSecond())))
	}
	if len(services) > 0 {
		attack.Checked = append(attack.Checked,
			"According to flow samples, the access list does not match the traffic from before the attack: "+strings.Join(services, ", ")+".")
	}
	return out, attack
}

// separableLimitMatches returns the matches of the result's rate limit, if that is its only
// proposal against a flood and spares the baseline traffic. Otherwise it returns nil.
func separableLimitMatches(r *signature.Result) []flowspec.Match {
	if r.Rest != nil {
		r = r.Rest
	}
	if r.Verdict != signature.Inseparable || len(r.Proposals) != 1 || !r.Proposals[0].Separable {
		return nil
	}
	return r.Proposals[0].Matches
}
