package api

import (
	"cmp"
	"context"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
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
	warnOfDuplicateBGPIdentities(nodes)
	st := s.ctrl.State()
	out := &pb.ListPeersResponse{Silent: unreachableNodes(nodes), Read: s.readInfo(st), StillCarried: s.staleRuleNodesFromStatuses(nodes), CounterSources: mergeCounterSources(nodes)}
	for _, n := range nodes {
		if o := n.speaker.GetOut(); o != nil {
			out.Out = append(out.Out, o)
		}
		state, why := peerStateUnknown, "the node does not answer"
		switch peers := n.speaker.GetPeers(); {
		case n.speaker == nil:
		case len(peers) == 0 && n.node.GetUnready() != "":
			state, why = peerStateNoLeader, n.node.GetUnready()
		default:
			out.Peers = append(out.Peers, peers...)
			continue
		}
		// The node is unreachable, or opens no sessions because it has had no contact with a
		// leader. List the sessions that it should have.
		for r := range st.Routers() {
			out.Peers = append(out.Peers, &pb.Peer{
				Node: n.member.ID, Router: r.Name, Address: r.Address.String(), Asn: uint32(r.ASN), State: state,
				Since: convert.TimeProto(n.lastResponse), LastError: why, Carries: r.Kind().String(),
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
func indexSessions(nodes []nodeStatus) map[flowspec.Key]map[sessionKey]*pb.RuleOnSession {
	out := make(map[flowspec.Key]map[sessionKey]*pb.RuleOnSession)
	for _, n := range nodes {
		for _, r := range n.speaker.GetRules() {
			raw, err := hex.DecodeString(r.GetKey())
			if err != nil || r.GetSession() == nil {
				continue
			}
			k := flowspec.Key(raw)
			if out[k] == nil {
				out[k] = make(map[sessionKey]*pb.RuleOnSession)
			}
			out[k][sessionKey{n.member.ID, r.GetSession().GetRouter()}] = r.GetSession()
		}
	}
	return out
}

// ruleProto converts a rule, with its state on every session that should carry it. If router is not
// empty, it includes only that router's sessions, and returns nil if there are none.
func ruleProto(st *policy.State, k flowspec.Key, r *policy.RouteState, nodes []nodeStatus, known map[sessionKey]*pb.RuleOnSession, router string) *pb.Rule {
	action := routeAction(st, k, r.Kind, router)
	out := &pb.Rule{
		Rule: convert.RuleText(action, &r.Rule), Key: ruleKeyHex(k), Med: ^uint32(0) - uint32(r.Changed), Expires: convert.TimeProto(r.Expires),
		Kind: r.Kind.String(), Actions: convert.ActionTexts(action, &r.Rule),
	}
	for _, id := range r.Owners {
		out.Mitigations = append(out.Mitigations, convert.FormatID(id))
		if m, ok := st.Mitigation(id); ok && out.Customer == "" {
			out.Customer = string(m.Customer)
		}
	}
	for _, to := range convert.ReceivingRouters(st, r.Kind, r.Groups, r.Rule.Match.Family) {
		if router != "" && to.Name != router {
			continue
		}
		if heard, ok := st.Heard(k, to.Group); ok && router != "" {
			// Router groups may receive the rules of different mitigations for the same key.
			out.Rule, out.Actions = convert.RuleText(action, &heard), convert.ActionTexts(action, &heard)
		}
		for _, n := range nodes {
			out.Sessions = append(out.Sessions, ruleStateOnSession(n, to.Name, known))
		}
	}
	out.Sessions = append(out.Sessions, providerSessionStates(st, nodes, known, router)...)
	if router != "" && len(out.Sessions) == 0 {
		return nil
	}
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
func ruleStateOnSession(n nodeStatus, router string, known map[sessionKey]*pb.RuleOnSession) *pb.RuleOnSession {
	row := &pb.RuleOnSession{Node: n.member.ID, Router: router}
	if n.speaker == nil {
		row.State, row.Since = pb.RuleState_RULE_STATE_UNKNOWN, convert.TimeProto(n.lastResponse)
		row.Detail = "the node does not answer: " + n.detail
		return row
	}
	if r, ok := known[sessionKey{n.member.ID, router}]; ok {
		return r
	}
	row.State = pb.RuleState_RULE_STATE_COMMITTED
	row.Detail = "the node's speaker has not received the rule yet"
	if n.speaker.GetOut() != nil {
		row.Detail = "not announced: an operator has drained the node"
	} else if why := n.node.GetUnready(); why != "" {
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
		rule := &pb.Rule{Rule: text, Key: ruleKeyHex(k), Kind: kind.String()}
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

func ruleKeyHex(k flowspec.Key) string { return hex.EncodeToString([]byte(k)) }
