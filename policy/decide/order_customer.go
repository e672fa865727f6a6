package decide

import (
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// MaxCustomerStarts bounds how many mitigations one customer may start by itself within a minute, where the safeguards
// have no bound for one source.
const MaxCustomerStarts = 10

// sourceOf is the source of what a customer started by itself.
func sourceOf(id inventory.CustomerID) string { return policy.CustomerSourcePrefix + string(id) }

// beyondCustomer refuses what a principal of a customer may not ask for. What it learns by that concerns its own space
// only: that of others, and space of nobody, look alike.
func beyondCustomer(s *policy.State, id inventory.CustomerID, r Request) (refused Decision, yes bool) {
	c, known := s.Customer(id)
	if !known {
		return refusef(reason.NotYours, "there is no customer %q: ask the operator", inventory.Clip(string(id))), true
	}
	var why reason.Reason
	switch r := r.(type) {
	case *StartRequest:
		why = mayOrder(c, s, r)
	case *ExtendRequest:
		why = mayEnd(c, s, r.ID, true)
	case *WithdrawRequest:
		why = mayEnd(c, s, r.ID, false)
		if why.Code == "" && r.LegitimateFor != 0 {
			why = reason.NotYours.Textf("only the operator stores exceptions: withdraw without --legitimate, and ask the operator")
		}
	default:
		why = reason.NotYours.Textf("customers do not ask for this: ask the operator")
	}
	if why.Code == "" {
		return Decision{}, false
	}
	return refuse(why), true
}

// mayOrder says why the customer may not order r. An order of a customer has one of three actions: what leads packets
// elsewhere, or marks them for others, is the operator's business, and so is the choice of routers.
func mayOrder(d *inventory.Customer, s *policy.State, r *StartRequest) reason.Reason {
	for _, t := range r.Targets {
		if !s.Owns(d, t) {
			return reason.NotYours.Textf("%s is not in an official prefix of customer %s: %s", space.Text(t), d.ID, d.OwnSpace())
		}
	}
	if why := d.May(inventory.SelfStart, "start mitigations"); why.Code != "" {
		return why
	}
	switch {
	case r.BreakGlass:
		return reason.SelfService.Textf("a customer does not go past an approval: leave break_glass out")
	case len(r.Others) > 0:
		return reason.SelfService.Textf("a customer's request has one match: start a mitigation for each")
	case len(r.Groups) > 0:
		return reason.SelfService.Textf("a customer does not choose routers: leave groups out")
	case r.Action.Sample || r.Action.Continue:
		return reason.SelfService.Textf("a customer's request has no sample and no continue: leave them out")
	case r.Vector != "" && r.Action.Kind == 0: // see asPolicy
		return reason.Reason{}
	}
	return mayRequest(r.Action)
}

// mayRequest says why a customer may not ask for the action.
func mayRequest(a attack.Action) reason.Reason {
	switch a.Kind {
	case attack.Discard, attack.RateLimit, attack.RateLimitPackets:
		return reason.Reason{}
	case attack.RTBH:
		if a.Upstreams == "" {
			return reason.Reason{}
		}
	case attack.Redirect, attack.RedirectIP, attack.Mark:
	}
	return reason.SelfService.Textf("a customer may request discard, rate and rtbh, not %s: ask the operator", a.Words().Noun)
}

// mayEnd says why the customer may not withdraw, or with extend extend, a mitigation. One of somebody else's is as
// unknown to it as one that does not exist.
func mayEnd(d *inventory.Customer, s *policy.State, id policy.MitigationID, extend bool) reason.Reason {
	m, ok := s.Mitigation(id)
	switch {
	case !ok || m.Customer != d.ID:
		return reason.UnknownMitigation.Textf("there is no mitigation M%d", id)
	case m.Source == sourceOf(d.ID) && extend:
		return d.May(inventory.SelfStart, "extend mitigations")
	case m.Source == sourceOf(d.ID):
		return reason.Reason{} // who started it may always end it
	case m.Origin == policy.FromPolicy && !extend:
		return d.May(inventory.SelfWithdraw, "withdraw what policies started")
	}
	return reason.SelfService.Textf("M%d was not started by customer %s: ask the operator to extend or withdraw it", id, d.ID)
}

// tooOften answers a customer that starts too much by itself within a minute.
func (p *draft) tooOften(s *policy.State, e policy.Entry) reason.Reason {
	if !policy.IsCustomerSource(p.source) {
		return reason.Reason{}
	}
	limit := s.Safeguards().MaxStartsPerMinutePerSource
	if limit == 0 {
		limit = MaxCustomerStarts
	}
	used, until, beyond := s.BeyondPace(time.Minute, policy.PaceOfSource(p.source), 1, limit, e.At)
	if !beyond {
		return reason.Reason{}
	}
	return reason.StartRate.Textf("customer %s started %s by itself within the last minute, at most %d are permitted: try again in %s",
		p.customer.ID, format.Plural(used, "mitigation"), limit, max(until, time.Second).Round(time.Second))
}

// precedence is that of the mitigation that the draft becomes.
func (p *draft) precedence() policy.Origin {
	if policy.IsCustomerSource(p.source) {
		return policy.FromPolicy
	}
	return p.origin
}

// shares reports whether the draft may fill only a part of each budget, as policies and customers may, and operators may not.
func (p *draft) shares() bool {
	return p.origin == policy.FromPolicy || policy.IsCustomerSource(p.source)
}
