package manual

import (
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// MaxCustomerStarts limits the mitigations that one customer may start per minute, if the
// safeguards set no limit per source.
const MaxCustomerStarts = 10

// AuthorizeCustomer returns a refusal and true if a principal of customer id may not make the
// request. The refusal reveals only the customer's own address space: prefixes of other customers
// and unassigned prefixes get the same response.
func AuthorizeCustomer(s *policy.State, id inventory.CustomerID, r decision.Request) (refused decision.Decision, denied bool) {
	c, known := s.Customer(id)
	if !known {
		return decision.Refusef(reason.NotYours, "there is no customer %q: ask the operator", inventory.Clip(string(id))), true
	}
	var refusal reason.Reason
	switch r := r.(type) {
	case *lifecycle.StartRequest:
		refusal = checkCustomerStart(c, s, r)
	case *ExtendRequest:
		refusal = checkCustomerWithdrawOrExtend(c, s, r.ID, true)
	case *WithdrawRequest:
		refusal = checkCustomerWithdrawOrExtend(c, s, r.ID, false)
		if refusal.Code == "" && r.LegitimateFor != 0 {
			refusal = reason.NotYours.Textf("only the operator can create exceptions: withdraw without --legitimate, and ask the operator")
		}
	default:
		refusal = reason.NotYours.Textf("customers cannot make this request: ask the operator")
	}
	if refusal.Code == "" {
		return decision.Decision{}, false
	}
	return decision.Refuse(refusal), true
}

// checkCustomerStart returns a refusal if the customer may not start the mitigation in r. Customers
// may discard, rate-limit or blackhole. Redirecting, marking and the choice of routers are reserved
// for the operator.
func checkCustomerStart(customer *inventory.Customer, s *policy.State, r *lifecycle.StartRequest) reason.Reason {
	for _, t := range r.Targets {
		if !s.Owns(customer, t) {
			return reason.NotYours.Textf("%s is not in an official prefix of customer %s: %s", space.Text(t), customer.ID, customer.OwnSpace())
		}
	}
	if refusal := customer.May(inventory.SelfStart, "start mitigations"); refusal.Code != "" {
		return refusal
	}
	switch {
	case r.BreakGlass:
		return reason.SelfService.Textf("a customer cannot bypass an approval: leave break_glass out")
	case len(r.Others) > 0:
		return reason.SelfService.Textf("a customer's request may have only one match: start a separate mitigation for each match")
	case len(r.Groups) > 0:
		return reason.SelfService.Textf("a customer cannot choose routers: leave groups out")
	case r.Action.Sample || r.Action.Continue:
		return reason.SelfService.Textf("a customer cannot use sample or continue: omit both")
	case r.Vector != "" && r.Action.Kind == 0:
		// applyPolicyDefaults checks the action that the policy supplies.
		return reason.Reason{}
	}
	return lifecycle.CheckCustomerAction(r.Action)
}

// checkCustomerWithdrawOrExtend returns a refusal if the customer may not withdraw the mitigation
// or, if extend is true, may not extend it. Another customer's mitigation is reported as
// nonexistent.
func checkCustomerWithdrawOrExtend(customer *inventory.Customer, s *policy.State, id record.MitigationID, extend bool) reason.Reason {
	m, ok := s.Mitigation(id)
	switch {
	case !ok || m.Customer != customer.ID:
		return reason.UnknownMitigation.Textf("there is no mitigation M%d", id)
	case m.Source == lifecycle.CustomerSource(customer.ID) && extend:
		return customer.May(inventory.SelfStart, "extend mitigations")
	case m.Source == lifecycle.CustomerSource(customer.ID):
		return reason.Reason{} // A customer may always withdraw its own mitigation.
	case m.Origin == record.FromPolicy && !extend:
		return customer.May(inventory.SelfWithdraw, "withdraw automatic mitigations")
	}
	return reason.SelfService.Textf("M%d was not started by customer %s: ask the operator to extend or withdraw it", id, customer.ID)
}

// checkCustomerStartRate returns a refusal if the draft comes from a customer that has started too
// many mitigations in the last minute.
func checkCustomerStartRate(p *draft.Draft, s *policy.State, e policy.Entry) reason.Reason {
	if !record.IsCustomerSource(p.Source) {
		return reason.Reason{}
	}
	limit := s.Safeguards().MaxStartsPerMinutePerSource
	if limit == 0 {
		limit = MaxCustomerStarts
	}
	used, until, beyond := s.BeyondPace(time.Minute, policy.PaceOfSource(p.Source), 1, limit, e.At)
	if !beyond {
		return reason.Reason{}
	}
	return reason.StartRate.Textf("customer %s started %s by itself within the last minute, at most %d are permitted: try again in %s",
		p.Customer.ID, format.Plural(used, "mitigation"), limit, max(until, time.Second).Round(time.Second))
}
