package desk

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/report"
	"github.com/tidegate/tidegate/internal/report/plot"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// May reports whether the user may call a method, by the API's own table: what somebody may not do is no button.
func (a *API) May(method string) bool {
	if !auth.Table().Allows(method, a.User.Role) {
		return false
	}
	isCustomerStart := a.User.CustomerID() != "" && method == pb.MitigationService_Start_FullMethodName
	return !isCustomerStart || a.self("start")
}

// self reports whether the document of the user's customer lets it do something by itself.
func (a *API) self(what string) bool { return slices.Contains(a.selfService, what) }

// mayEnd reports whether the user may extend and withdraw a mitigation. Customers may not touch what the operator started.
func (a *API) mayEnd(m *pb.Mitigation) (extend, withdraw bool) {
	extend, withdraw = a.May(pb.MitigationService_Extend_FullMethodName), a.May(pb.MitigationService_Withdraw_FullMethodName)
	if id := a.User.CustomerID(); id != "" {
		own := strings.HasPrefix(m.GetBy(), "customer/"+string(id)+"/")
		extend = extend && own && a.self("start")
		mayWithdrawAutomatic := m.GetPolicy() != "" && a.self("withdraw")
		withdraw = withdraw && (own || mayWithdrawAutomatic)
	}
	return extend, withdraw
}

// upstreams are the providers that can be asked to discard, those with full links first; none if the user does not see them.
func upstreams(ctx context.Context, api *API) ([]*pb.UpstreamStatus, error) {
	if !api.May(pb.UpstreamService_ListUpstreams_FullMethodName) {
		return nil, nil
	}
	r, err := api.Upstreams.ListUpstreams(ctx, &pb.ListUpstreamsRequest{})
	if err != nil {
		return nil, err
	}
	all := r.GetUpstreams()
	slices.SortStableFunc(all, func(x, y *pb.UpstreamStatus) int {
		switch {
		case x.GetFull() == y.GetFull():
			return 0
		case x.GetFull():
			return -1
		}
		return 1
	})
	return all, nil
}

// scrubbers are the scrubbers; none if the user does not see them.
func scrubbers(ctx context.Context, api *API) ([]*pb.ScrubberStatus, error) {
	if !api.May(pb.ScrubberService_ListScrubbers_FullMethodName) {
		return nil, nil
	}
	r, err := api.Scrubbers.ListScrubbers(ctx, &pb.ListScrubbersRequest{})
	return r.GetScrubbers(), err
}

// asked is the page that shows a request for approval; a customer sees the mitigation only.
func (a *API) asked(id string) string {
	if a.May(pb.ApprovalService_ListApprovals_FullMethodName) {
		return "/approvals#" + id
	}
	return "/attacks/" + id
}

// traffic asks for a curve, from when something is known.
func traffic(ctx context.Context, api *API, req *pb.GetTrafficRequest) (plot.Curve, *pb.GetTrafficResponse, error) {
	t, err := api.Traffic.GetTraffic(ctx, req)
	c := plot.Of(t).Recent(leastSpan)
	c.Alt = "Attack traffic, at most " + format.Rate(c.Top())
	return c, t, err
}

// filter returns a new list of the elements that keep accepts.
func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) })
}

// customerOf is a customer's document; of one that is gone only the id is known.
func customerOf(ctx context.Context, api *API, id string) (*pb.Customer, error) {
	d, err := api.Inventory.GetDocument(ctx, &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Customer", Name: id}})
	if status.Code(err) == codes.NotFound {
		return &pb.Customer{Id: id, Name: id}, nil
	}
	if err != nil {
		return nil, err
	}
	c := d.GetDocument().GetCustomer()
	if c.GetName() == "" {
		c.Name = id
	}
	return c, nil
}

// nameOf is what people call a customer.
func nameOf(ctx context.Context, api *API, id string) (string, error) {
	c, err := customerOf(ctx, api, id)
	return c.GetName(), err
}

// contact is somebody to call or to write to.
type contact struct {
	Text string
	Href string // empty: it is neither a number nor an address
	Call bool
}

// contactsOf are the contacts of a customer, those that can be called first.
func contactsOf(c *pb.Customer) []contact {
	var out []contact
	for _, text := range c.GetContacts() {
		one := contact{Text: text}
		number := strings.Map(func(r rune) rune {
			if strings.ContainsRune(" -/().\u00a0", r) {
				return -1
			}
			return r
		}, strings.TrimPrefix(text, "tel:"))
		switch {
		case len(number) >= 4 && strings.Trim(number, "+0123456789") == "":
			one.Href, one.Call = "tel:"+number, true
		case strings.Count(text, "@") == 1 && !strings.ContainsAny(text, " <>,;"):
			one.Href = "mailto:" + strings.TrimPrefix(text, "mailto:")
		}
		out = append(out, one)
	}
	slices.SortStableFunc(out, func(x, y contact) int {
		order := func(c contact) int {
			switch {
			case c.Call:
				return 0
			case c.Href != "":
				return 1
			default:
				return 2
			}
		}
		return cmp.Compare(order(x), order(y))
	})
	return out
}

// system is whether tidegate itself is well.
type system struct {
	Problems    []string
	Nodes, Up   int
	Leader      string
	Sessions    uint32 // that are up, and that are wanted, on all nodes
	SessionsAll uint32
	Rules       uint32
	Freeze      *pb.Freeze
	Detection   *pb.DetectionSummary // nil: there is no collector
}

// systemOf reads it from the status of the cluster; nil: the user does not see it.
func systemOf(st *pb.StatusResponse) system {
	if st == nil {
		return system{}
	}
	s := system{Nodes: len(st.GetNodes()), Leader: st.GetLeader(), Rules: st.GetRules(), Freeze: st.GetFreeze()}
	if s.Leader == "" {
		s.Problems = append(s.Problems, "there is no leader")
	}
	for _, n := range st.GetNodes() {
		s.Sessions += n.GetSessionsEstablished()
		s.SessionsAll += n.GetSessionsWanted()
		switch {
		case !n.GetAnswered():
			s.Problems = append(s.Problems, "node "+n.GetId()+" does not answer")
			continue
		case n.GetUnready() != "":
			s.Problems = append(s.Problems, "node "+n.GetId()+" is not ready: "+n.GetUnready())
		case n.GetOut() != nil:
			s.Problems = append(s.Problems, "node "+n.GetId()+" was drained by "+n.GetOut().GetBy())
		}
		if ends := n.GetCertificateEnds(); ends != nil && time.Until(ends.AsTime()) < auth.RenewalWarning {
			s.Problems = append(s.Problems, "the certificate of "+n.GetId()+" expires "+ends.AsTime().Format(time.DateOnly))
		}
		for _, text := range n.GetCertificateWarnings() {
			if !slices.Contains(s.Problems, text) {
				s.Problems = append(s.Problems, text)
			}
		}
		s.Up++
	}
	if s.Sessions < s.SessionsAll {
		s.Problems = append(s.Problems, fmt.Sprintf("BGP sessions are down: %d of %d", s.SessionsAll-s.Sessions, s.SessionsAll))
	}
	if s.Freeze != nil {
		s.Problems = append(s.Problems, "policies are frozen")
	}
	s.Detection = st.GetDetection()
	for _, p := range s.Detection.GetProblems() {
		if p.GetKind() != "quarantine" { // told below, also without a collector
			s.Problems = append(s.Problems, p.GetText())
		}
	}
	if s.Detection.GetState() == unknown {
		s.Problems = append(s.Problems, "no collector has reported since this node started")
	}
	for _, q := range st.GetQuarantines() {
		s.Problems = append(s.Problems, "detector "+q.GetDetector()+" is quarantined")
	}
	return s
}

// add counts what is wrong around tidegate among its problems.
func (s *system) add(a alarm) {
	for _, u := range a.Full {
		s.Problems = append(s.Problems, "transit circuit "+u.GetName()+" is full")
	}
	for _, sc := range a.Failed {
		s.Problems = append(s.Problems, scrubberText(sc))
	}
}

// done is what a mitigation does with the packets.
func done(m *pb.Mitigation) string {
	if m.GetPhase() == "active" && len(m.GetRules()) == 0 {
		return "suspended"
	}
	return actionText(m.GetAction())
}

// cutsOff reports whether a mitigation discards all traffic to its targets now.
func cutsOff(m *pb.Mitigation) bool {
	return m.GetPhase() != "pending" && len(m.GetRules()) > 0 && report.CutsOff(m)
}

func actionText(a *pb.Action) string {
	switch {
	case a.GetDiscard():
		return "discard"
	case a.GetScrubber() != "":
		return "divert to scrubber " + a.GetScrubber()
	case a.GetRate() != "":
		return "limit to " + a.GetRate()
	case a.GetRedirect() != "", a.GetRedirectIp() != "" && !a.GetCopy():
		return "redirect to " + a.GetRedirect() + a.GetRedirectIp()
	case a.GetCopy():
		return "copy to " + a.GetRedirectIp()
	case a.GetMark() != "":
		return "mark " + a.GetMark()
	case a.GetRtbh():
		return "blackhole"
	case strings.Contains(a.GetUpstream(), "/"): // a class of packets
		return "discard at " + strings.ReplaceAll(a.GetUpstream(), ",", " and ")
	case a.GetUpstream() != "":
		return "blackhole at " + strings.ReplaceAll(a.GetUpstream(), ",", " and ")
	default:
		return "nothing"
	}
}

// ending is when a mitigation ends, as far as that is known.
func ending(m *pb.Mitigation) time.Time {
	switch {
	case m.GetHeldUntil() != nil && len(m.GetRules()) == 0: // a probe
		return at(m.GetHeldUntil())
	case m.GetHeldUntil() == nil && m.GetEndsAt() != nil:
		return at(m.GetEndsAt())
	}
	return at(m.GetExpires())
}

// holders names the roles that may call a method.
func holders(method string) string {
	var out []string
	for _, r := range auth.Table().Holders(method) {
		if r != auth.Customer { // they are nobody whom to ask
			out = append(out, string(r))
		}
	}
	return strings.Join(out, " or ")
}
