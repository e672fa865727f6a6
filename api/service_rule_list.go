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

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// rowsAtOnce is how many sessions of rules are looked at for one page.
const rowsAtOnce = 20_000

// ruleQuery is what a request asks for.
type ruleQuery struct {
	router string
	hears  bool           // the router has a document
	most   int            // routers of a rule that are told one by one
	after  flowspec.Key   // the last key of the page before
	chosen bool           // only the rules of some mitigations:
	keys   []flowspec.Key // these, in order
}

// ListRules shows rules, and how far they have come on every session: a page of them, or all if nothing is said of pages.
func (s *ruleService) ListRules(ctx context.Context, req *pb.ListRulesRequest) (*pb.ListRulesResponse, error) {
	q, err := s.ruleQuery(req)
	if err != nil {
		return nil, err
	}
	if req.GetPageSize() > 0 || req.GetPageToken() != "" {
		return s.rulePage(ctx, &q, pageSize(req.GetPageSize()))
	}
	return s.allRules(ctx, &q)
}

func (s *ruleService) ruleQuery(req *pb.ListRulesRequest) (ruleQuery, error) {
	q := ruleQuery{router: req.GetRouter(), most: int(req.GetMostRouters())}
	if q.most == 0 {
		q.most = math.MaxInt
	}
	v := &convert.Violations{}
	var only policy.MitigationID
	if req.GetMitigation() != "" {
		only = v.MitigationID("mitigation", req.GetMitigation())
	}
	after, err := hex.DecodeString(req.GetPageToken())
	if err != nil {
		v.PageToken()
	}
	q.after = flowspec.Key(after)
	if err := v.Err(); err != nil {
		return q, err
	}
	st := s.ctrl.State()
	for r := range st.Routers() {
		q.hears = q.hears || r.Name == q.router
	}
	var ms []*policy.Mitigation
	if only != 0 {
		m, ok := st.Mitigation(only)
		if !ok {
			return q, noMitigation(only)
		}
		ms = append(ms, m)
	}
	if c := inventory.CustomerID(req.GetCustomer()); c != "" {
		if _, ok := st.Customer(c); !ok {
			return q, noCustomer(st, string(c))
		}
		if only == 0 {
			ms = slices.Collect(st.ActiveOf(c))
		}
		ms = slices.DeleteFunc(ms, func(m *policy.Mitigation) bool { return m.Customer != c })
	}
	q.chosen = only != 0 || req.GetCustomer() != ""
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

// rules yields the rules after the last page.
func (q *ruleQuery) rules(st *policy.State) iter.Seq2[flowspec.Key, *policy.RouteState] {
	if !q.chosen {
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

// part is what the nodes are asked for: the rules of the next page.
func (q *ruleQuery) part(st *policy.State, size, nodes int) wanted.Part {
	p := wanted.Part{After: q.after, Router: q.router, Keys: q.keys, Most: size}
	switch routers := slices.Collect(st.Routers()); {
	case q.chosen && len(q.keys) == 0:
		return wanted.Part{} // no keys would be all
	case q.router != "" && !q.hears:
		p.Most = math.MaxInt // it may still have what is on its way out
		return p
	case q.router != "":
		p.Most = min(size, rowsAtOnce)
	case len(routers) > q.most: // each node looks at as many, and the answer does not grow with them
		p.Most = min(size, max(1, rowsAtOnce/max(1, len(routers))))
	default:
		p.Most = min(size, max(1, rowsAtOnce/max(1, len(routers)*nodes)))
	}
	n := 0
	var last flowspec.Key
	for k := range q.rules(st) {
		if n++; n > p.Most {
			p.Until = last
			break
		}
		last = k
	}
	return p
}

// rulePage shows the next rules, size of them at most.
func (s *ruleService) rulePage(ctx context.Context, q *ruleQuery, size int) (*pb.ListRulesResponse, error) {
	size = min(size, max(1, rowsAtOnce/max(1, s.evidence.Len()))) // polled clients of reflectors have rows, but no documents
	part := q.part(s.ctrl.State(), size, len(s.ctrl.Members()))
	nodes := s.askAll(ctx, part)
	for _, n := range nodes { // a node may have more rules than there are, and then does not tell all
		if n.cut != "" && (part.Until == "" || n.cut < part.Until) {
			part.Until = n.cut
		}
	}
	st := s.ctrl.State() // as new as the answers
	out := &pb.ListRulesResponse{
		Silent: silent(nodes), Read: s.readInfo(st), StillCarried: s.knownCarriers(nodes), NextPageToken: keyText(part.Until),
		Reflectors: reflectors(st),
	}
	sessions, without := indexSessions(nodes, part), withheld(st)
	for k, r := range q.rules(st) {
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
	if !q.chosen {
		out.Rules = append(out.Rules, leftovers(sessions, q.router)...)
	}
	proven := prove(nodes, s.deps.Now())
	for _, rule := range out.GetRules() {
		proven.add(rule)
		if len(rule.GetEvidence()) > q.most {
			summarise(st, rule)
		}
	}
	if q.router != "" && !q.hears && len(out.GetRules()) == 0 {
		var known []string
		for r := range st.Routers() {
			known = append(known, r.Name)
		}
		return nil, &notFoundError{what: fmt.Sprintf("there is no router %s; %s", convert.Quote(q.router), thereIs("router", known))}
	}
	return out, nil
}

// summarise puts summaries in the place of what grows with the routers.
func summarise(st *policy.State, rule *pb.Rule) {
	rule.Summaries = summaries(st, rule.GetSessions())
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
				words = append(words, fmt.Sprintf("%d %s", n, evidenceWord(state)))
			}
		}
		rule.RouterEvidence = strings.Join(words, ", ")
	}
	rule.Sessions, rule.Evidence = nil, nil
}

// evidenceStates are all, the best first.
func evidenceStates() []pb.EvidenceState {
	var out []pb.EvidenceState
	for n := range pb.EvidenceState_name {
		out = append(out, pb.EvidenceState(n))
	}
	slices.Sort(out)
	slices.Reverse(out)
	return out
}

// fits reports whether all rules may fit into one answer once they are sent.
func (q *ruleQuery) fits(st *policy.State, nodes []controller.Member) bool {
	const state = 20 // octets of where a rule stands on a session, without the names
	octets := 0
	for _, r := range q.rules(st) {
		routers := convert.Hearing(st, r.Kind, r.Groups, r.Rule.Match.Family)
		if len(routers) > q.most {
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
		if octets > maxReplyMessage {
			return false
		}
	}
	return true
}

// allRules shows all rules in one answer, for programs that know nothing of pages.
func (s *ruleService) allRules(ctx context.Context, q *ruleQuery) (*pb.ListRulesResponse, error) {
	tooMany := func() error {
		return answerTooLarge(fmt.Sprintf("%d rules with all of their sessions", s.ctrl.State().RuleCount()), "page_size, or for one mitigation, customer or router")
	}
	if !q.fits(s.ctrl.State(), s.ctrl.Members()) {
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
		if octets > maxReplyMessage {
			return nil, tooMany()
		}
		if page.GetNextPageToken() == "" {
			out.NextPageToken = ""
			return out, nil
		}
		after, _ := hex.DecodeString(page.GetNextPageToken()) // made just now
		q.after = flowspec.Key(after)
	}
}
