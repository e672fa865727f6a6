package api

import (
	"fmt"
	"net/netip"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/scope"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// scopeRequest restricts a customer's request to the customer's own data, modifying req if
// necessary. It returns an error if the request names other data. It ignores the requests of other
// roles.
func (s *Server) scopeRequest(c auth.Caller, req any) error {
	if c.Role != auth.Customer {
		return nil
	}
	own := c.CustomerID()
	narrowAttacks := func(mitigation string, customer *string) error {
		if mitigation != "" {
			if err := s.checkOwnsMitigation(own, mitigation, "mitigation"); err != nil {
				return err
			}
		}
		return scope.RestrictToCustomer(customer, own)
	}
	switch r := req.(type) {
	case *pb.ListRequest:
		return scope.RestrictToCustomer(&r.Customer, own)
	case *pb.WatchRequest:
		return scope.RestrictToCustomer(&r.Customer, own)
	case *pb.GetRequest:
		return s.checkOwnsMitigation(own, r.GetId(), "id")
	case *pb.ListAttacksRequest:
		return narrowAttacks(r.GetMitigation(), &r.Customer)
	case *pb.GetAttackRequest:
		return narrowAttacks(r.GetMitigation(), &r.Customer)
	case *pb.ListIncidentsRequest:
		return scope.RestrictToCustomer(&r.Customer, own)
	case *pb.GetIncidentRequest:
		return scope.RestrictToCustomer(&r.Customer, own)
	case *pb.GetTrafficRequest:
		if r.GetMitigation() != "" {
			return s.checkOwnsMitigation(own, r.GetMitigation(), "mitigation")
		}
		return scope.RestrictToCustomer(&r.Customer, own)
	case *pb.GetLoadRequest:
		return scope.RestrictToCustomer(&r.Customer, own)
	case *pb.ListLinksRequest:
		r.Block = "" // Protected blocks are internal to the operator.
		return scope.RestrictToCustomer(&r.Customer, own)
	case *pb.GetLinkRequest:
		return s.checkOwnsLink(own, r.GetLink())
	case *pb.GetDocumentRequest:
		if k := r.GetRef().GetKind(); k != string(inventory.KindCustomer) || r.GetRef().GetName() != string(own) {
			return scope.NotVisibleToCustomerError(fmt.Sprintf("no %s named %s is visible to you; you can access only Customer %s", convert.Quote(k),
				convert.Quote(r.GetRef().GetName()), own))
		}
		return nil
	case *pb.ListDocumentsRequest:
		if r.GetKind() != "" && r.GetKind() != string(inventory.KindCustomer) {
			return scope.NotVisibleToCustomerError(fmt.Sprintf("no document of kind %s is visible to you; you can access only Customer %s",
				convert.Quote(r.GetKind()), own))
		}
		r.Kind = string(inventory.KindCustomer)
		return nil
	case *pb.StartRequest, *pb.PreviewRequest, *pb.ExtendRequest, *pb.WithdrawRequest, *pb.LookupRequest:
		// Package policy/decide checks the ownership for Start, Preview, Extend and Withdraw.
		// scopeResponse filters the result of a lookup.
		return nil
	}
	if _, link := req.(*pb.CreateLinkRequest); link || scope.IsHealthMessage(req) {
		return nil
	}
	return scope.UnscopedMessageError(req)
}

// checkOwnsMitigation returns an error unless idText names a mitigation of the given customer.
// Another customer's mitigation produces the same error as an unknown one.
func (s *Server) checkOwnsMitigation(own inventory.CustomerID, idText, field string) error {
	v := &convert.Violations{}
	id := v.ParseMitigationID(field, idText)
	if err := v.Err(); err != nil {
		return err
	}
	if m, ok := s.ctrl.State().Mitigation(id); !ok || m.Customer != own {
		return apierror.MitigationNotFound(id)
	}
	return nil
}

// checkOwnsLink returns an error if link belongs to a customer other than the given one. The error
// is the same as for an unknown link. Malformed and unknown links are left to the handler.
func (s *Server) checkOwnsLink(own inventory.CustomerID, link string) error {
	p, err := spelling.Prefix(link)
	if err != nil {
		return nil
	}
	if l, ok := s.ctrl.State().Link(p); ok && l.Customer.ID != own {
		return linkNotFound(p)
	}
	return nil
}

// scopeResponse returns resp reduced to the data that a customer may see. It returns the responses
// to other roles unchanged.
func (s *Server) scopeResponse(c auth.Caller, resp any) (any, error) {
	if c.Role != auth.Customer || scope.IsHealthMessage(resp) {
		return resp, nil
	}
	o := scope.New(s.ctrl.State(), c.CustomerID())
	switch r := resp.(type) {
	case *pb.StartResponse:
		return &pb.StartResponse{Verdict: o.FilterVerdict(r.GetVerdict()), Mitigation: o.FilterMitigation(r.GetMitigation()), Write: r.GetWrite()}, nil
	case *pb.PreviewResponse:
		out := &pb.PreviewResponse{Verdict: o.FilterVerdict(r.GetVerdict()), Mitigation: o.FilterMitigation(r.GetMitigation()), Read: r.GetRead()}
		if out.GetMitigation() != nil { // The impact estimate covers the customer's own traffic.
			out.Impact = r.GetImpact()
		}
		return out, nil
	case *pb.ExtendResponse:
		return &pb.ExtendResponse{Verdict: o.FilterVerdict(r.GetVerdict()), Mitigation: o.FilterMitigation(r.GetMitigation()), Write: r.GetWrite(), Caution: r.GetCaution()}, nil
	case *pb.WithdrawResponse:
		return &pb.WithdrawResponse{Mitigation: o.FilterMitigation(r.GetMitigation()), Write: r.GetWrite(), GoneAtLatest: r.GetGoneAtLatest()}, nil
	case *pb.GetResponse:
		return &pb.GetResponse{Mitigation: o.FilterMitigation(r.GetMitigation()), Read: r.GetRead()}, nil
	case *pb.ListResponse:
		// The field Merged concerns only the customer to which the request was restricted.
		out := &pb.ListResponse{Read: r.GetRead(), Total: r.GetTotal(), NextPageToken: r.GetNextPageToken(), Merged: r.GetMerged()}
		for _, m := range r.GetMitigations() {
			if own := o.FilterMitigation(m); own != nil {
				out.Mitigations = append(out.Mitigations, own)
			}
		}
		return out, nil
	case *pb.WatchResponse:
		return &pb.WatchResponse{Mitigation: o.FilterMitigation(r.GetMitigation()), Read: r.GetRead()}, nil
	case *pb.GetTrafficResponse, *pb.CreateLinkResponse:
		// The request was already restricted to the customer, or concerns only the caller.
		return r, nil
	}
	return o.FilterAttackResponse(resp)
}

// refuseSourceNearProtected returns a refusal if the caller is a customer and the source prefix of
// m is near protected address space. Near means that the prefix, widened to at least a /16 (IPv4)
// or /32 (IPv6), overlaps that space. Otherwise it returns the zero Decision. Package policy
// refuses only sources inside protected space, so without this wider check a customer could locate
// other customers' links by repeated requests.
func (s *Server) refuseSourceNearProtected(c auth.Caller, m flowspec.Match) decide.Decision {
	src, ok := m.Component(flowspec.SourcePrefix)
	if c.Role != auth.Customer || !ok {
		return decide.Decision{}
	}
	bits := 32
	if src.Prefix.Addr().Is4() {
		bits = 16
	}
	around := netip.PrefixFrom(src.Prefix.Addr(), min(bits, src.Prefix.Bits())).Masked()
	if len(s.ctrl.State().ProtectedOverlapping(around)) == 0 {
		return decide.Decision{}
	}
	return decide.Decision{Verdict: record.Verdict{Kind: record.Refused, Reason: reason.Reason{Code: reason.SourceProtected, Text: "there is protected space near source " + src.Prefix.String()}}}
}

// scopedStream applies resolveCustomers and scopeRequest to the messages received on a stream, and
// scopeResponse to the messages sent.
type scopedStream struct {
	grpc.ServerStream
	server *Server
	caller auth.Caller
}

// RecvMsg implements grpc.ServerStream.
func (c *scopedStream) RecvMsg(m any) error {
	if err := c.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	if err := c.server.resolveCustomers(c.caller, m); err != nil {
		return err
	}
	return c.server.scopeRequest(c.caller, m)
}

// SendMsg implements grpc.ServerStream.
func (c *scopedStream) SendMsg(m any) error {
	out, err := c.server.scopeResponse(c.caller, m)
	if err != nil {
		return err
	}
	return c.ServerStream.SendMsg(out)
}
