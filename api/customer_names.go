package api

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// resolveCustomers replaces each name or address by which req selects a customer with the
// customer's ID, so that handlers and scopeRequest see only IDs.
func (s *Server) resolveCustomers(caller auth.Caller, req any) error {
	for _, field := range customerFields(req) {
		id, err := s.resolveCustomer(caller, *field)
		if err != nil {
			return err
		}
		*field = id
	}
	return nil
}

// customerFields returns the fields with which a request selects customers.
func customerFields(req any) []*string {
	each := func(list []string) (out []*string) {
		for i := range list {
			out = append(out, &list[i])
		}
		return out
	}
	switch r := req.(type) {
	case *pb.GetDetectionRequest:
		return []*string{&r.Customer}
	case *pb.ListLinksRequest:
		return []*string{&r.Customer}
	case *pb.GetLoadRequest:
		return []*string{&r.Customer}
	case *pb.ListRequest:
		return []*string{&r.Customer}
	case *pb.WatchRequest:
		return []*string{&r.Customer}
	case *pb.WithdrawAllRequest:
		return []*string{&r.Customer}
	case *pb.ListRulesRequest:
		return []*string{&r.Customer}
	case *pb.CreateTokenRequest:
		return []*string{&r.Customer}
	case *pb.ListAttacksRequest:
		return []*string{&r.Customer}
	case *pb.GetTrafficRequest:
		return []*string{&r.Customer}
	case *pb.GetAttackRequest:
		return []*string{&r.Customer}
	case *pb.ListIncidentsRequest:
		return []*string{&r.Customer}
	case *pb.GetIncidentRequest:
		return []*string{&r.Customer}
	case *pb.NotifyLinksRequest:
		return each(r.GetCustomers())
	case *pb.GetTrialRequest:
		return each(r.GetCustomers())
	case *pb.SetModeRequest:
		return each(r.GetCustomers())
	case *pb.PlanLinksRequest:
		if r.GetPlan() != nil {
			return []*string{&r.Plan.Customer}
		}
	case *pb.GetDocumentRequest:
		if r.GetResolveCustomer() && r.GetRef().GetKind() == string(inventory.KindCustomer) {
			return []*string{&r.Ref.Name}
		}
	}
	return nil
}

// resolveCustomer returns the ID of the customer that text names by its ID, its whole name or one of
// its addresses. It returns text itself if nothing resembles it, and leaves the error to the
// handler. A part of a name selects nothing, because the request may end a customer's protection.
//
// For a customer's credentials, only that customer is considered, so neither the result nor an
// error depends on the other customers.
func (s *Server) resolveCustomer(caller auth.Caller, text string) (string, error) {
	st := s.ctrl.State()
	if _, isID := st.Customer(inventory.CustomerID(text)); text == "" || isID && caller.Role != auth.Customer {
		return text, nil
	}
	owner := ownerOfText(st, text)
	name := normalizeName(text)
	isNamed := func(c *inventory.Customer) bool {
		return string(c.ID) == owner || name != "" && (normalizeName(string(c.ID)) == name || normalizeName(c.Name) == name)
	}
	if caller.Role == auth.Customer {
		if own, ok := st.Customer(caller.CustomerID()); ok && isNamed(own) {
			return string(own.ID), nil
		}
		return text, nil
	}
	var named, similar []*inventory.Customer
	for c := range st.Customers() {
		if isNamed(c) {
			named = append(named, c)
		} else if name != "" && strings.Contains(normalizeName(c.Name), name) {
			similar = append(similar, c)
		}
	}
	switch {
	case len(named)+len(similar) == 0, s.isCurrentOrPastCustomer(text):
		// The ID of a deleted customer still selects its records.
		return text, nil
	case len(named) == 1:
		return string(named[0].ID), nil
	case len(named) > 1:
		problem := fmt.Sprintf("%s is the name of %d customers", convert.Quote(text), len(named))
		return "", apierror.Malformed("customer", problem, "use one of the IDs "+listCustomers(named)).Err()
	default:
		message := fmt.Sprintf("there is no customer %s; did you mean %s?", convert.Quote(text), listCustomers(similar))
		return "", &apierror.NotFoundError{Message: message, Code: reason.UnknownCustomer}
	}
}

// ownerOfText returns the ID of the customer that owns the address or prefix in text. It returns ""
// if text is neither, or if no single customer owns it.
func ownerOfText(st *policy.State, text string) string {
	p, err := spelling.Prefix(strings.TrimSpace(text))
	if err != nil {
		return ""
	}
	return ownerOfTarget(st, []netip.Prefix{p})
}

// normalizeName returns a name without the differences in case, accents and spacing that people
// do not type.
func normalizeName(name string) string {
	return strings.Join(strings.Fields(foldCaseAndAccents(name)), " ")
}

// listCustomers lists the first customers with their IDs and names.
func listCustomers(all []*inventory.Customer) string {
	slices.SortFunc(all, func(a, b *inventory.Customer) int { return cmp.Compare(a.ID, b.ID) })
	var texts []string
	for _, c := range all {
		texts = append(texts, fmt.Sprintf("%s (%s)", c.ID, cmp.Or(c.Name, "no name")))
	}
	return format.ListAtMost(texts, apierror.MaxListedNames)
}
