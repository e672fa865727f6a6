package api

import (
	"net/netip"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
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
// cautions about its sessions.
func providerPeerStatus(st *policy.State, r *inventory.Router, peers []*pb.Peer) (out *pb.ProviderPeer, cautions []string) {
	out = &pb.ProviderPeer{Session: upstreamSessionProto(r.Name, peers), Quota: uint32(st.Room(r).RoutesStop)}
	sent := map[flowspec.Key]bool{}
	for _, rule := range st.ProviderRules(r) {
		if rule.Omitted == "" {
			sent[rule.Rule.Match.Key()] = true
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
	return out, cautions
}

// providerRulesUntil returns the time at which the rules of m at providers are due to be suspended
// for a probe or to expire.
func providerRulesUntil(m *record.Mitigation) *timestamppb.Timestamp {
	until := m.OffloadsEnd().Add(-record.ProbeTime)
	if m.Expires.Before(until) {
		until = m.Expires
	}
	return convert.TimeProto(until)
}

func providerRuleProto(rule record.ProviderRule) *pb.ProviderRule {
	m := rule.Mitigation
	out := &pb.ProviderRule{Rule: rule.Rule.String(), Mitigation: convert.FormatID(m.ID), Until: providerRulesUntil(m), Omitted: rule.Omitted}
	if rule.Merged == nil {
		out.Customer = string(m.Customer)
		return out
	}
	destination, _ := rule.Rule.Match.Destination()
	for _, c := range rule.Merged.Customers {
		if !slices.ContainsFunc(c.Prefixes, destination.Overlaps) {
			continue
		}
		out.MergedCustomers = append(out.MergedCustomers, string(c.Customer))
		if !c.Attacked {
			out.Bystanders = append(out.Bystanders, string(c.Customer))
		}
	}
	return out
}

// customerPartsOfMergedRules returns the customer's part of each merged rule, as far as it is sent to a
// provider. Customers see the result, so it must not depend on the IDs or the addresses of others.
func customerPartsOfMergedRules(st *policy.State, customer string) []*pb.MergedCoverage {
	var out []*pb.MergedCoverage
	for holder, merged := range st.MergedRules() {
		i := slices.IndexFunc(merged.Customers, func(c record.Coverage) bool { return string(c.Customer) == customer })
		u, known := st.Upstream(merged.Upstream)
		if i < 0 || !known {
			continue
		}
		var sent []netip.Prefix
		for _, router := range st.ProviderRouters(u) {
			for _, rule := range st.ProviderRules(router) {
				if destination, _ := rule.Rule.Match.Destination(); rule.Merged == merged && rule.Omitted == "" {
					sent = append(sent, destination)
				}
			}
		}
		own := merged.Customers[i]
		why := "This flood has filled a transit circuit, and attacks this customer."
		if !own.Attacked {
			why = "This flood has filled a transit circuit. It does not attack this customer, and the rule does not match its baseline traffic or declared services."
		}
		if prefixes := space.Intersect(own.Prefixes, space.Fewest(sent)); len(prefixes) > 0 {
			out = append(out, &pb.MergedCoverage{
				Match: merged.Match.String(), Prefixes: convert.PrefixText(prefixes), Attacked: own.Attacked, Reason: why, Until: providerRulesUntil(holder),
			})
		}
	}
	return out
}

// providerSessionStates returns the states of a rule that speakers report for their sessions with
// provider routers. If router is not empty, it considers only that router.
func providerSessionStates(st *policy.State, nodes []delivery.NodeStatus, known map[sessionKey]*pb.RuleOnSession, router string) []*pb.RuleOnSession {
	if st.OffloadedCount() == 0 {
		return nil
	}
	var rows []*pb.RuleOnSession
	for r := range st.Routers() {
		if !r.Provider || (router != "" && r.Name != router) {
			continue
		}
		for _, n := range nodes {
			if known[sessionKey{n.Member.ID, r.Name}] != nil {
				rows = append(rows, ruleStateOnSession(n, r.Name, known))
			}
		}
	}
	return rows
}
