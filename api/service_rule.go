package api

import (
	"cmp"
	"context"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// noEvidence is the RouterEvidence text of a rule for which no router has reported counters.
const noEvidence = "unknown: FlowSpec sessions do not report whether a router installed the rule"

type ruleService struct {
	pb.UnimplementedRuleServiceServer
	*Server
}

// ListPeers returns the BGP sessions of every node.
func (s *ruleService) ListPeers(ctx context.Context, _ *pb.ListPeersRequest) (*pb.ListPeersResponse, error) {
	nodes := s.queryAllNodes(ctx, wanted.Part{})
	delivery.WarnOfDuplicateBGPIdentities(nodes)
	st := s.ctrl.State()
	out := &pb.ListPeersResponse{Silent: unreachableNodes(nodes), Read: s.readInfo(st), StillCarried: s.staleRuleNodesFromStatuses(nodes), CounterSources: mergeCounterSources(nodes)}
	for _, n := range nodes {
		if o := n.Speaker.GetOut(); o != nil {
			out.Out = append(out.Out, o)
		}
		state, why := peerStateUnknown, "the node does not answer"
		switch peers := n.Speaker.GetPeers(); {
		case n.Speaker == nil:
		case len(peers) == 0 && n.Node.GetUnready() != "":
			state, why = peerStateNoLeader, n.Node.GetUnready()
		default:
			out.Peers = append(out.Peers, peers...)
			continue
		}
		// The node is unreachable, or opens no sessions because it has had no contact with a
		// leader. List the sessions that it should have.
		for r := range st.Routers() {
			out.Peers = append(out.Peers, &pb.Peer{
				Node: n.Member.ID, Router: r.Name, Address: r.Address.String(), Asn: uint32(r.ASN), State: state,
				Since: convert.TimeProto(n.LastResponse), LastError: why, Carries: r.Kind().String(),
			})
		}
	}
	return out, nil
}

// routeReflectors returns the routers that have route reflector clients.
func routeReflectors(st *policy.State) []*pb.Reflector {
	var out []*pb.Reflector
	for r := range st.Routers() {
		if r.Clients > 0 {
			out = append(out, &pb.Reflector{Router: r.Name, Clients: uint32(r.Clients)})
		}
	}
	return out
}

// sessionKey identifies the BGP session between a node and a router.
type sessionKey struct{ node, router string }

// indexSessions builds an index of the rule states that nodes reported, keyed by rule key and then
// by session.
func indexSessions(nodes []delivery.NodeStatus) map[flowspec.Key]map[sessionKey]*pb.RuleOnSession {
	out := make(map[flowspec.Key]map[sessionKey]*pb.RuleOnSession)
	for _, n := range nodes {
		for _, r := range n.Speaker.GetRules() {
			raw, err := hex.DecodeString(r.GetKey())
			if err != nil || r.GetSession() == nil {
				continue
			}
			k := flowspec.Key(raw)
			if out[k] == nil {
				out[k] = make(map[sessionKey]*pb.RuleOnSession)
			}
			out[k][sessionKey{n.Member.ID, r.GetSession().GetRouter()}] = r.GetSession()
		}
	}
	return out
}

// ruleProto converts a rule, with its state on every session that should carry it. If router is not
// empty, it includes only that router's sessions, and returns nil if there are none.
func ruleProto(st *policy.State, k flowspec.Key, r *policy.RouteState, nodes []delivery.NodeStatus, known map[sessionKey]*pb.RuleOnSession, router string) *pb.Rule {
	out := &pb.Rule{Key: delivery.RuleKeyHex(k), Med: ^uint32(0) - uint32(r.Changed), Expires: convert.TimeProto(r.Expires), Kind: r.Kind.String()}
	rule := r.Rule
	var owners []*record.Mitigation
	for _, id := range r.Owners {
		out.Mitigations = append(out.Mitigations, convert.FormatID(id))
		if m, ok := st.Mitigation(id); ok {
			owners = append(owners, m)
			out.Customer = string(owners[0].Customer)
		}
	}
	for _, to := range convert.ReceivingRouters(st, r.Kind, r.Groups, r.Rule.Match.Family) {
		if router != "" && to.Name != router {
			continue
		}
		if heard, ok := st.Heard(k, to.Group); ok && router != "" {
			// Router groups may receive the rules of different mitigations for the same key.
			rule = heard
		}
		for _, n := range nodes {
			out.Sessions = append(out.Sessions, ruleStateOnSession(n, to.Name, known))
		}
	}
	out.Sessions = append(out.Sessions, providerSessionStates(st, nodes, known, router)...)
	if router != "" && len(out.Sessions) == 0 {
		return nil
	}
	convert.SetRuleText(out, routeAction(st, k, r.Kind, router), &rule, owners)
	return out
}

// routeAction returns the action that an RTBH or upstream route requests on behalf of all its
// mitigations, or the zero Action for a FlowSpec rule. For an upstream route, it considers the
// requests sent through the given router, or through all routers if the name is empty.
func routeAction(st *policy.State, k flowspec.Key, kind wanted.Kind, router string) attack.Action {
	switch kind {
	case wanted.RTBH:
		return attack.Action{Kind: attack.RTBH}
	case wanted.Upstream:
		return st.ResolveDiversion(attack.AskUpstream(st.Asked(k, router)...))
	case wanted.FlowSpec:
	}
	return attack.Action{}
}

// ruleStateOnSession returns the state of a rule on the session between node n and a router. The
// argument known holds the states that the nodes reported. If it has no entry for that session, the
// result explains why.
func ruleStateOnSession(n delivery.NodeStatus, router string, known map[sessionKey]*pb.RuleOnSession) *pb.RuleOnSession {
	row := &pb.RuleOnSession{Node: n.Member.ID, Router: router}
	if n.Speaker == nil {
		row.State, row.Since = pb.RuleState_RULE_STATE_UNKNOWN, convert.TimeProto(n.LastResponse)
		row.Detail = "the node does not answer: " + n.Detail
		return row
	}
	if r, ok := known[sessionKey{n.Member.ID, router}]; ok {
		return r
	}
	row.State = pb.RuleState_RULE_STATE_COMMITTED
	row.Detail = "the node's speaker has not received the rule yet"
	if n.Speaker.GetOut() != nil {
		row.Detail = "not announced: an operator has drained the node"
	} else if why := n.Node.GetUnready(); why != "" {
		row.Detail = "not announced: the node is waiting for a leader (" + why + ")"
	}
	return row
}

// leftoverRules converts the rules that nodes still announce although no mitigation requires them.
// Such rules are being withdrawn, or their node is partitioned.
func leftoverRules(sessions map[flowspec.Key]map[sessionKey]*pb.RuleOnSession, router string) []*pb.Rule {
	var out []*pb.Rule
	for k, rows := range sessions {
		text, kind := "cannot be shown", wanted.FlowSpec
		if p, of := wanted.UnicastPrefix(k); of != 0 {
			text, kind = "dst "+p.String(), of
		} else if m, err := k.Match(); err == nil {
			text = m.String()
		}
		rule := &pb.Rule{Rule: text, Key: delivery.RuleKeyHex(k), Kind: kind.String()}
		for _, row := range rows {
			if router == "" || row.GetRouter() == router {
				rule.Sessions = append(rule.Sessions, row)
			}
		}
		if len(rule.Sessions) == 0 {
			continue
		}
		slices.SortFunc(rule.Sessions, func(a, b *pb.RuleOnSession) int {
			return cmp.Or(strings.Compare(a.GetRouter(), b.GetRouter()), strings.Compare(a.GetNode(), b.GetNode()))
		})
		out = append(out, rule)
	}
	slices.SortFunc(out, func(a, b *pb.Rule) int { return strings.Compare(a.GetKey(), b.GetKey()) })
	return out
}

// RouterSession returns the BGP session that a Router document describes, and the document's
// violations. It is for tools that run without a cluster.
func RouterSession(in *pb.Router) (wanted.Router, []*pb.FieldViolation) {
	docs, list := convert.DocumentsFromProto([]*pb.Document{{Document: &pb.Document_Router{Router: in}}})
	var out wanted.Router
	for _, d := range docs {
		if r, ok := d.(*inventory.Router); ok {
			out = r.Session()
		}
	}
	return out, convert.ViolationsProto(list)
}

// CheckDocuments validates each document on its own and returns the violations. It is for tools
// that run without a cluster.
func CheckDocuments(in []*pb.Document) []*pb.FieldViolation {
	_, list := convert.DocumentsFromProto(in)
	return convert.ViolationsProto(list)
}

// mitigationProtoWithCost converts m like convert.MitigationProto. For an active or pending
// FlowSpec mitigation, it adds the cost of the rules for each router profile, and the table usage
// of each receiving router.
func mitigationProtoWithCost(s *policy.State, m *record.Mitigation) *pb.Mitigation {
	out := convert.MitigationProto(s, m)
	if m.Phase != record.Active && m.Phase != record.Pending || m.Action.RouteKind() != wanted.FlowSpec {
		return out
	}
	byProfile := map[string]*pb.Price{}
	add := func(r *inventory.Router, name string, clients int) {
		price := byProfile[r.Profile]
		if price == nil {
			price = ruleCostProto(s, m, r)
			byProfile[r.Profile] = price
			out.Prices = append(out.Prices, price)
		}
		room := s.Room(r)
		price.Routers = append(price.Routers, &pb.RouterRoom{
			Router: name, Rules: uint32(room.Routes), RulesStop: uint32(room.RoutesStop),
			Entries: uint32(room.Entries), EntriesStop: uint32(room.EntriesStop), Clients: uint32(clients),
		})
	}
	for _, r := range convert.ReceivingRouters(s, wanted.FlowSpec, m.Groups, m.Family()) {
		add(r, r.Name, 0)
		if behind := r.Weakest(); behind != nil {
			add(behind, r.Name, r.Clients)
		}
	}
	return out
}

// ruleCostProto returns the number of table entries that the rules of m use on a router with the
// profile of r.
func ruleCostProto(s *policy.State, m *record.Mitigation, r *inventory.Router) *pb.Price {
	out := &pb.Price{Profile: r.Profile}
	p := s.Profile(r)
	if p == nil {
		return out
	}
	for _, rule := range m.Rules {
		price := p.Price(rule)
		out.Unit = price.Unit
		out.RuleEntries = append(out.RuleEntries, uint32(price.Entries))
		out.Entries += uint32(price.Entries)
	}
	return out
}

// maxNamedRouters is the maximum number of routers that a session summary names.
const maxNamedRouters = 8

// summariseSessions groups the sessions of one rule by state and detail. It first merges the
// sessions of each router into a list of nodes, and then merges the routers that have the same
// list. The sessions of one router must be adjacent in the input.
func summariseSessions(st *policy.State, sessions []*pb.RuleOnSession) []*pb.SessionSummary {
	var each, out []*pb.SessionSummary
	same := func(a, b *pb.SessionSummary) bool {
		return a.GetState() == b.GetState() && a.GetDetail() == b.GetDetail()
	}
	for _, s := range sessions {
		one := &pb.SessionSummary{State: s.GetState(), Detail: s.GetDetail(), Routers: []string{s.GetRouter()}, RouterCount: 1}
		i := len(each) - 1
		for i >= 0 && each[i].GetRouters()[0] == s.GetRouter() && !same(each[i], one) {
			i--
		}
		if i < 0 || each[i].GetRouters()[0] != s.GetRouter() {
			i = len(each)
			each = append(each, one)
		}
		each[i].Nodes = append(each[i].Nodes, s.GetNode())
	}
	for _, one := range each {
		i := slices.IndexFunc(out, func(o *pb.SessionSummary) bool {
			return same(o, one) && slices.Equal(o.GetNodes(), one.GetNodes())
		})
		if i < 0 {
			out = append(out, one)
			continue
		}
		out[i].Routers = append(out[i].Routers, one.GetRouters()...)
		out[i].RouterCount++
	}
	for _, o := range out {
		_, clients := st.Enforcing(o.GetRouters())
		o.ClientCount = uint32(clients)
		o.Routers = o.GetRouters()[:min(len(o.GetRouters()), maxNamedRouters)]
	}
	return out
}
