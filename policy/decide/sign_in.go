package decide

import (
	"strings"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// RevokeSignInsRequest ends all web UI sessions of the user Name.
type RevokeSignInsRequest struct {
	Name string `level:"3"`
}

func (*RevokeSignInsRequest) isRequest() {}

func decideRevokeSignIns(s *policy.State, r *RevokeSignInsRequest, e policy.Entry) Decision {
	var vs violations
	customer, name, ofCustomer := strings.Cut(r.Name, "/")
	if !ofCustomer {
		name = r.Name
	}
	if !inventory.IsName(name) || ofCustomer && !inventory.IsName(customer) {
		vs.add("name", "write the name without the role, or CUSTOMER/NAME for a customer's user", "%q is not a valid name",
			inventory.Clip(r.Name))
		return refuseMalformed(vs)
	}
	recent := s.RecentSignInRevocations(e.At)
	if recent >= policy.MaxRevocations {
		return refusef(reason.SignInLimit,
			"%d users were signed out in the last %s, and the maximum is %d: restart the nodes one by one, which ends all sign-ins",
			recent, reason.Span(policy.SignInMemory), policy.MaxRevocations)
	}
	return Decision{
		Verdict: policy.Verdict{Kind: policy.Ended, Reason: reason.SignInsRevoked.Textf("%s is signed out of the web UI on every node, and can sign in again", r.Name)},
		Changes: []policy.Change{&policy.RevokeSignIns{Name: strings.ToLower(r.Name)}},
	}
}
