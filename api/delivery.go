package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Unreached returns the announced mitigations in ms that no router receives or enforces, each with
// the reason. It summarises the per-router results of Deliveries.
func (s *Server) Unreached(ctx context.Context, st *policy.State, ms []*record.Mitigation) map[record.MitigationID]incident.Unreached {
	out := make(map[record.MitigationID]incident.Unreached)
	if len(ms) == 0 {
		return out
	}
	nodes := s.queryAllNodes(ctx, wanted.Part{})
	peers := delivery.CollectSessions(nodes)
	deliveries := s.computeDeliveries(ctx, st, ms, nodes)
	found := make(map[record.Audience]*delivery.RecipientSessions)
	for _, m := range ms {
		if !m.Announced() {
			continue
		}
		r := found[m.Audience()]
		if r == nil || len(delivery.UnquarantinedRouters(st, m, r.Recipients)) < len(r.Recipients) {
			r = peers.RecipientSessionsOf(st, m, s.deps.Now())
			if len(r.Routers) == len(r.Recipients) {
				found[m.Audience()] = r
			}
		}
		switch {
		case len(r.Recipients) == 0:
			out[m.ID] = incident.Unreached{Why: fmt.Sprintf("there is no router to receive %s", convert.FormatID(m.ID))}
		case len(r.Routers) == 0:
			out[m.ID] = incident.Unreached{Why: fmt.Sprintf("the rules of %s are quarantined at %s", convert.FormatID(m.ID), reason.List(r.Recipients, strings.Clone))}
		case !r.Known:
			// No node reported on these routers, but unreachable speakers may still have sessions.
		case !r.Up:
			out[m.ID] = incident.Unreached{Since: r.Since, Why: peers.NoSessionReason(m, r.Routers)}
		default:
			if why := peers.MissingRulesReason(m, deliveries[m.ID]); why != "" {
				out[m.ID] = incident.Unreached{Since: s.deps.Now(), Why: why}
			}
		}
	}
	return out
}

// findRoutersLackingRules returns, per mitigation, the routers that lack any of its rules. It
// checks only the first incident.MaxVictims mitigations in ms. It lists the routers without an
// established session under the key incident.NoSession and, if no router has one, also under
// incident.AnyMitigation. Upstream sessions are ignored for the latter.
func (s *Server) findRoutersLackingRules(ctx context.Context, st *policy.State, ms []*record.Mitigation) incident.Lacking {
	out := incident.Lacking{}
	routers := slices.Collect(st.Routers())
	if len(routers) == 0 {
		return out
	}
	nodes := s.queryAllNodes(ctx, wanted.Part{})
	peers := delivery.CollectSessions(nodes)
	for id, deliveries := range s.computeDeliveries(ctx, st, ms[:min(len(ms), incident.MaxVictims)], nodes) {
		for _, d := range deliveries {
			if d.Presence == incident.HasNone || d.Presence == incident.HasSome {
				out.Add(id, d.Router, d.Since)
			}
		}
	}
	established := func(p *pb.Peer) bool { return p.GetState() == "established" }
	anyEstablished := false
	for _, router := range routers {
		sessions := peers.ByRouter[router.Name]
		switch {
		case len(sessions) == 0:
		case slices.ContainsFunc(sessions, established):
			anyEstablished = anyEstablished || router.Carries != wanted.Upstream
		default:
			out.Add(incident.NoSession, router.Name, time.Time{})
			if router.Carries != wanted.Upstream {
				out.Add(incident.AnyMitigation, router.Name, time.Time{})
			}
		}
	}
	if anyEstablished {
		delete(out, incident.AnyMitigation)
	}
	return out
}

// Deliveries reports, for each announced mitigation in ms and each router that should have its
// rules, whether the router actually has them. It combines the sessions of all nodes, the rules
// that speakers withhold, and the routers' own reports. A route reflector represents its clients.
// Mitigations may share a slice, so the caller must not modify the slices.
func (s *Server) Deliveries(ctx context.Context, st *policy.State, ms []*record.Mitigation) map[record.MitigationID][]incident.Delivery {
	return s.computeDeliveries(ctx, st, ms, s.queryAllNodes(ctx, wanted.Part{}))
}

// computeDeliveries implements Deliveries, given the status of all nodes. If the session states do
// not show whether a mitigation's rules were delivered, it queries the nodes again for those rules.
func (s *Server) computeDeliveries(ctx context.Context, st *policy.State, ms []*record.Mitigation, nodes []delivery.NodeStatus) map[record.MitigationID][]incident.Delivery {
	view := delivery.View{State: st, Sessions: delivery.CollectSessions(nodes), MayLackRules: map[string]bool{}, Evidence: delivery.NewEvidenceIndex(nil, s.deps.Now())}
	for _, source := range mergeCounterSources(nodes) {
		view.MayLackRules[source.GetRouter()] = source.GetProblem() != "" || source.GetRulesAbsent() > 0
	}
	out := make(map[record.MitigationID][]incident.Delivery, len(ms))
	byAudience := map[record.Audience][]incident.Delivery{}
	var doubtful []*record.Mitigation
	var keys []flowspec.Key
	for _, m := range ms {
		if !m.Announced() {
			continue
		}
		routers, known := byAudience[m.Audience()]
		if !known {
			for _, name := range st.Receivers(m) {
				routers = append(routers, view.DeliveryFromSessions(m, name))
			}
			byAudience[m.Audience()] = routers
		}
		out[m.ID] = routers
		inDoubt := slices.ContainsFunc(routers, func(d incident.Delivery) bool { return view.NeedsRuleLookup(m, d) })
		if inDoubt && len(keys)+len(m.Rules) <= delivery.MaxRuleLookups {
			doubtful = append(doubtful, m)
			keys = append(keys, m.Keys()...)
		}
	}
	if len(keys) == 0 {
		return out
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	view.StoreRuleStates(s.queryAllNodes(ctx, wanted.Part{Keys: keys, Most: len(keys)}))
	for _, m := range doubtful {
		out[m.ID] = slices.Clone(out[m.ID])
		for i, d := range out[m.ID] {
			out[m.ID][i] = view.DeliveryFromRules(m, d)
		}
	}
	return out
}

// addDeliveryCautions adds a caution to each verdict whose announced mitigation does not reach all
// its routers. Without it, the detector's operator would assume that all routers mitigate the
// attack. The absence of a caution does not prove delivery.
//
// It must run on the leader, which has applied its own decision. A forwarding follower may not have
// received the mitigation yet.
func (s *signalService) addDeliveryCautions(verdicts []*pb.Verdict) {
	st := s.ctrl.State()
	// Cache the cautions by mitigation ID, because many signals in a batch concern the same attack.
	cautions := map[string]string{}
	// Fetching the report reads the clock and the cluster's members, so do that once for the batch.
	report := sync.OnceValues(s.cachedSessionReport)
	for _, v := range verdicts {
		if v.GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED && v.GetKind() != pb.VerdictKind_VERDICT_KIND_MERGED {
			continue
		}
		text, known := cautions[v.GetMitigation()]
		if !known {
			id := (&convert.Violations{}).ParseMitigationID("mitigation", v.GetMitigation())
			if m, ok := st.Mitigation(id); ok && m.Announced() {
				text = s.deliveryCaution(st, m, report)
			}
			cautions[v.GetMitigation()] = text
		}
		v.Caution = text
	}
}

// deliveryCaution returns a warning that names the routers which do not receive m, according to the
// cached session report. It returns "" if all routers receive m, or if there is no recent report.
func (s *Server) deliveryCaution(st *policy.State, m *record.Mitigation, report func() (*delivery.SessionReport, time.Duration)) string {
	names := delivery.UnquarantinedRouters(st, m, st.Receivers(m))
	if len(names) == 0 || len(m.Rules) == 0 {
		return fmt.Sprintf("%s is committed, but there is no router to receive it", convert.FormatID(m.ID))
	}
	h, age := report()
	if h == nil {
		return ""
	}
	own, family := s.receivers.Own.Load(), convert.FamilyName(m.Family())
	ownIsNewer := own != nil && own.QueriedAt > h.QueriedAt
	missing := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return h.RouterReceivesFamily(name, family) || ownIsNewer && own.RouterReceivesFamily(name, family)
	})
	if len(missing) == 0 {
		return ""
	}
	text := fmt.Sprintf("%s is committed, but no router receives it: no node announces %s rules to %s", convert.FormatID(m.ID), m.Family(), strings.Join(missing, ", "))
	if len(missing) < len(names) {
		text = fmt.Sprintf("%s does not reach %s: no node announces %s rules there", convert.FormatID(m.ID), strings.Join(missing, ", "), m.Family())
	}
	since := "less than 1s"
	if age >= time.Second {
		since = age.Truncate(time.Second).String()
	}
	text += fmt.Sprintf(" (as of %s ago)", since)
	if len(h.Unreachable) > 0 {
		text += fmt.Sprintf(", as far as is known: %s did not answer", strings.Join(h.Unreachable, ", "))
	}
	return text
}

// cachedSessionReport returns the latest session report and its age, or nil if there is no recent
// report. It does not block. If the report is older than SessionRefreshInterval, it starts a
// background refresh for later callers.
func (s *Server) cachedSessionReport() (*delivery.SessionReport, time.Duration) {
	h, now := &s.receivers, s.deps.Elapsed()
	h.Mu.Lock()
	defer h.Mu.Unlock()
	if !h.Refreshing && (h.Last == nil || now-h.Last.QueriedAt >= delivery.SessionRefreshInterval) {
		h.Refreshing = true
		h.Refreshes.Go(func() { s.refreshSessionReport(now) })
	}
	last := h.Last
	own := h.Own.Load()
	ownIsNewer := own != nil && (last == nil || own.QueriedAt > last.QueriedAt)
	if ownIsNewer && len(s.otherMembers()) == 0 {
		last = own // In a single-node cluster, this node's own report is complete.
	}
	if last == nil || now-last.QueriedAt >= delivery.MaxSessionReportAge {
		return nil, 0
	}
	return last, now - last.QueriedAt
}

// refreshSessionReport queries all nodes for their sessions and caches the result.
func (s *Server) refreshSessionReport(now time.Duration) {
	last := &delivery.SessionReport{QueriedAt: now, ClusterSessions: delivery.CollectSessions(s.queryAllNodes(context.Background(), wanted.Part{}))}
	h := &s.receivers
	h.Mu.Lock()
	defer h.Mu.Unlock()
	h.Last = last
	h.Refreshing = false
}
