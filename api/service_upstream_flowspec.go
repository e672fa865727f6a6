package api

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// upstreamSessionProto returns the session status of a router. It lists the nodes that have an
// established session with the router and are not drained.
func upstreamSessionProto(router string, peers []*pb.Peer) *pb.UpstreamSession {
	session := &pb.UpstreamSession{Router: router}
	for _, p := range peers {
		if p.GetState() == string(wanted.SessionEstablished) && !p.GetOut() {
			session.Nodes = append(session.Nodes, p.GetNode())
		}
	}
	return session
}

// providerPeerStatus returns the session and rules of one FlowSpec peer of an upstream, and any
// cautions about that peer.
func providerPeerStatus(st *policy.State, r *inventory.Router, peers []*pb.Peer) (out *pb.ProviderPeer, cautions []string) {
	out = &pb.ProviderPeer{Session: upstreamSessionProto(r.Name, peers), Quota: uint32(st.Room(r).RoutesStop)}
	sent := map[flowspec.Key]bool{}
	omitted := 0
	for _, rule := range st.ProviderRules(r) {
		if rule.Omitted == "" {
			sent[rule.Rule.Match.Key()] = true
		} else {
			omitted++
		}
		if len(out.GetRules()) < maxListedRoutes {
			out.Rules = append(out.Rules, providerRuleProto(rule))
		}
	}
	out.Used = uint32(len(sent))
	if len(out.GetSession().GetNodes()) == 0 {
		cautions = append(cautions, "no node has a session with "+r.Name+", so it gets no rules")
	}
	if slices.ContainsFunc(peers, func(p *pb.Peer) bool { return p.GetRefused() > 0 }) {
		cautions = append(cautions, "a node is withholding rules: see tidegate rules --router "+r.Name)
	}
	if omitted > 0 {
		cautions = append(cautions, fmt.Sprintf("%s does not get %s", r.Name, format.Plural(omitted, "rule")))
	}
	return out, cautions
}

func providerRuleProto(rule policy.ProviderRule) *pb.ProviderRule {
	m := rule.Mitigation
	until := m.OffloadsEnd().Add(-policy.ProbeTime)
	if m.Expires.Before(until) {
		until = m.Expires
	}
	return &pb.ProviderRule{
		Rule: rule.Rule.String(), Mitigation: convert.FormatID(m.ID), Customer: string(m.Customer),
		Until: convert.TimeProto(until), Omitted: rule.Omitted,
	}
}

// providerSessionStates returns the states of a rule that speakers report for their sessions with
// provider routers. If router is not empty, it considers only that router.
func providerSessionStates(st *policy.State, nodes []nodeStatus, known map[sessionKey]*pb.RuleOnSession, router string) []*pb.RuleOnSession {
	if st.OffloadedCount() == 0 {
		return nil
	}
	var rows []*pb.RuleOnSession
	for r := range st.Routers() {
		if !r.Provider || (router != "" && r.Name != router) {
			continue
		}
		for _, n := range nodes {
			if known[sessionKey{n.member.ID, r.Name}] != nil {
				rows = append(rows, ruleStateOnSession(n, r.Name, known))
			}
		}
	}
	return rows
}
