package api

import (
	"context"
	"encoding/hex"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/api/internal/limit"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxRowsPerPage limits the rows that are examined for one page of rules. A row is the state of one
// rule on one session.
const maxRowsPerPage = 20_000

// ruleQuery is a parsed ListRules request.
type ruleQuery struct {
	router       string
	routerExists bool // the router has a document
	// maxRouters is the largest number of routers for which a rule's sessions are listed
	// individually. With more routers, they are summarised.
	maxRouters int
	after      flowspec.Key // last key of the previous page
	// filtered is true if the request selects the rules of one mitigation or customer.
	filtered bool
	keys     []flowspec.Key // sorted keys of the selected rules, set if filtered is true
}

// ListRules returns rules with their state on every session. It paginates only if the request has a
// page size or a page token.
func (s *ruleService) ListRules(ctx context.Context, req *pb.ListRulesRequest) (*pb.ListRulesResponse, error) {
	q, err := s.parseRuleQuery(req)
	if err != nil {
		return nil, err
	}
	if req.GetPageSize() > 0 || req.GetPageToken() != "" {
		return s.rulePage(ctx, &q, pageSize(req.GetPageSize()))
	}
	return s.allRules(ctx, &q)
}

func (s *ruleService) parseRuleQuery(req *pb.ListRulesRequest) (ruleQuery, error) {
	q := ruleQuery{router: req.GetRouter(), maxRouters: int(req.GetMostRouters())}
	if q.maxRouters == 0 {
		q.maxRouters = math.MaxInt
	}
	v := &convert.Violations{}
	var only record.MitigationID
	if req.GetMitigation() != "" {
		only = v.ParseMitigationID("mitigation", req.GetMitigation())
	}
	after, err := hex.DecodeString(req.GetPageToken())
	if err != nil {
		v.AddInvalidPageToken()
	}
	q.after = flowspec.Key(after)
	if err := v.Err(); err != nil {
		return q, err
	}
	st := s.ctrl.State()
	for r := range st.Routers() {
		q.routerExists = q.routerExists || r.Name == q.router
	}
	var ms []*record.Mitigation
	if only != 0 {
		m, ok := st.Mitigation(only)
		if !ok {
			return q, apierror.MitigationNotFound(only)
		}
		ms = append(ms, m)
	}
	if c := inventory.CustomerID(req.GetCustomer()); c != "" {
		if _, ok := st.Customer(c); !ok {
			return q, apierror.CustomerNotFound(st, string(c))
		}
		if only == 0 {
			ms = slices.Collect(st.ActiveOf(c))
		}
		ms = slices.DeleteFunc(ms, func(m *record.Mitigation) bool { return m.Customer != c })
	}
	q.filtered = only != 0 || req.GetCustomer() != ""
	for _, m := range ms {
		for step := range m.InForce {
			for _, k := range step.Keys() {
				if m.Announced() && k > q.after {
					q.keys = append(q.keys, k)
				}
			}
		}
	}
	slices.Sort(q.keys)
	q.keys = slices.Compact(q.keys)
	return q, nil
}

// selectedRules yields the selected rules whose keys follow the previous page, in key order.
func (q *ruleQuery) selectedRules(st *policy.State) iter.Seq2[flowspec.Key, *policy.RouteState] {
	if !q.filtered {
		return st.RoutesAfter(q.after)
	}
	return func(yield func(flowspec.Key, *policy.RouteState) bool) {
		for _, k := range q.keys {
			if r, ok := st.Route(k); ok && k > q.after && !yield(k, r) {
				return
			}
		}
	}
}

// nextPageSelection returns the routes to request from the nodes for the next page. It reduces size
// if necessary to respect maxRowsPerPage.
func (q *ruleQuery) nextPageSelection(st *policy.State, size, nodes int) wanted.Part {
	p := wanted.Part{After: q.after, Router: q.router, Keys: q.keys, Most: size}
	switch routers := slices.Collect(st.Routers()); {
	case q.filtered && len(q.keys) == 0:
		// An empty key list would select all routes, so select none explicitly.
		return wanted.Part{}
	case q.router != "" && !q.routerExists:
		// A router without a document may still have rules that are being withdrawn.
		p.Most = math.MaxInt
		return p
	case q.router != "":
		p.Most = min(size, maxRowsPerPage)
	case len(routers) > q.maxRouters:
		// The sessions are summarised, so the response does not grow with the number of nodes.
		// Limit only the rows that each node examines.
		p.Most = min(size, max(1, maxRowsPerPage/max(1, len(routers))))
	default:
		p.Most = min(size, max(1, maxRowsPerPage/max(1, len(routers)*nodes)))
	}
	n := 0
	var last flowspec.Key
	for k := range q.selectedRules(st) {
		n++
		if n > p.Most {
			p.Until = last
			break
		}
		last = k
	}
	return p
}

// rulePage returns the next page, with at most size rules.
func (s *ruleService) rulePage(ctx context.Context, q *ruleQuery, size int) (*pb.ListRulesResponse, error) {
	// Reduce the page size, because each polled route reflector client adds a row per rule although
	// it has no Router document.
	size = min(size, max(1, maxRowsPerPage/max(1, s.routerCounters.Len())))
	part := q.nextPageSelection(s.ctrl.State(), size, len(s.ctrl.Members()))
	nodes := s.queryAllNodes(ctx, part)
	for _, n := range nodes {
		// A node that still holds withdrawn rules may have truncated its response. End the page at
		// the earliest truncation.
		if n.TruncatedAfter != "" && (part.Until == "" || n.TruncatedAfter < part.Until) {
			part.Until = n.TruncatedAfter
		}
	}
	st := s.ctrl.State() // Read the state again, so that it is as recent as the responses.
	out := &pb.ListRulesResponse{
		Silent: unreachableNodes(nodes), Read: s.readInfo(st), StillCarried: s.staleRuleNodesFromStatuses(nodes), NextPageToken: delivery.RuleKeyHex(part.Until),
		Reflectors: routeReflectors(st),
	}
	sessions, without := indexSessions(nodes), quarantinesByRule(st)
	for k, r := range q.selectedRules(st) {
		if part.Until != "" && k > part.Until {
			break
		}
		known := sessions[k]
		delete(sessions, k)
		if rule := ruleProto(st, k, r, nodes, known, q.router); rule != nil {
			rule.KeptOff = without[k]
			out.Rules = append(out.Rules, rule)
		}
	}
	if !q.filtered {
		out.Rules = append(out.Rules, leftoverRules(sessions, q.router)...)
	}
	proven := delivery.NewEvidenceIndex(nodes, s.deps.Now())
	for _, rule := range out.GetRules() {
		annotateRule(proven, rule)
		if len(rule.GetEvidence()) > q.maxRouters {
			summariseRule(st, rule)
		}
	}
	if q.router != "" && !q.routerExists && len(out.GetRules()) == 0 {
		var known []string
		for r := range st.Routers() {
			known = append(known, r.Name)
		}
		return nil, &apierror.NotFoundError{Message: fmt.Sprintf("there is no router %s; %s", convert.Quote(q.router), apierror.DescribeKnownNames("router", known))}
	}
	return out, nil
}

// summariseRule replaces the per-session and per-router lists of rule with summaries, whose size
// does not grow with the number of routers.
func summariseRule(st *policy.State, rule *pb.Rule) {
	rule.Summaries = summariseSessions(st, rule.GetSessions())
	if hasRouterReport(rule) {
		var words []string
		for _, state := range evidenceStates() {
			n := 0
			for _, e := range rule.GetEvidence() {
				if e.GetState() == state {
					n++
				}
			}
			if n > 0 {
				words = append(words, fmt.Sprintf("%d %s", n, evidenceStateName(state)))
			}
		}
		rule.RouterEvidence = strings.Join(words, ", ")
	}
	rule.Sessions, rule.Evidence = nil, nil
}

// evidenceStates returns all evidence states, with the strongest evidence first.
func evidenceStates() []pb.EvidenceState {
	var out []pb.EvidenceState
	for n := range pb.EvidenceState_name {
		out = append(out, pb.EvidenceState(n))
	}
	slices.Sort(out)
	slices.Reverse(out)
	return out
}

// fitsInOneResponse estimates whether the session states of all selected rules fit into one
// response.
func (q *ruleQuery) fitsInOneResponse(st *policy.State, nodes []controller.Member) bool {
	const state = 20 // bytes per session state, without names
	octets := 0
	for _, r := range q.selectedRules(st) {
		routers := convert.ReceivingRouters(st, r.Kind, r.Groups, r.Rule.Match.Family)
		if len(routers) > q.maxRouters {
			continue
		}
		for _, to := range routers {
			if q.router != "" && to.Name != q.router {
				continue
			}
			for _, n := range nodes {
				octets += state + len(to.Name) + len(n.ID)
			}
		}
		if octets > limit.MaxResponseSize {
			return false
		}
	}
	return true
}

// allRules returns all selected rules in one response, for clients that do not paginate.
func (s *ruleService) allRules(ctx context.Context, q *ruleQuery) (*pb.ListRulesResponse, error) {
	tooMany := func() error {
		return responseTooLargeError(fmt.Sprintf("%d rules with all of their sessions", s.ctrl.State().RuleCount()), "page_size, or for one mitigation, customer or router")
	}
	if !q.fitsInOneResponse(s.ctrl.State(), s.ctrl.Members()) {
		return nil, tooMany()
	}
	var out *pb.ListRulesResponse
	octets := 0
	for {
		page, err := s.rulePage(ctx, q, MaxPage)
		if err != nil {
			return nil, err
		}
		octets += proto.Size(page)
		if out == nil {
			out = page
		} else {
			out.Rules = append(out.Rules, page.GetRules()...)
		}
		if octets > limit.MaxResponseSize {
			return nil, tooMany()
		}
		if page.GetNextPageToken() == "" {
			out.NextPageToken = ""
			return out, nil
		}
		// The token was just generated, so it is valid.
		after, _ := hex.DecodeString(page.GetNextPageToken())
		q.after = flowspec.Key(after)
	}
}
