package api

import (
	"context"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// findRoutersLackingRules returns, per mitigation, the routers that lack any of its rules. It
// checks only the first incident.MaxVictims mitigations in ms. If no router at all has an
// established session, it also lists the routers under the key incident.AnyMitigation. Upstream
// sessions are ignored for that purpose.
func (s *Server) findRoutersLackingRules(ctx context.Context, st *policy.State, ms []*policy.Mitigation) incident.Lacking {
	out := incident.Lacking{}
	routers := slices.Collect(st.Routers())
	if len(routers) == 0 {
		return out
	}
	nodes := s.queryAllNodes(ctx, wanted.Part{})
	peers := collectSessions(nodes)
	for id, deliveries := range s.computeDeliveries(ctx, st, ms[:min(len(ms), incident.MaxVictims)], nodes) {
		for _, d := range deliveries {
			if d.Presence == incident.HasNone || d.Presence == incident.HasSome {
				out.Add(id, d.Router, d.Since)
			}
		}
	}
	established := func(p *pb.Peer) bool { return p.GetState() == "established" }
	for _, router := range routers {
		sessions := peers.byRouter[router.Name]
		switch {
		case router.Carries == wanted.Upstream || len(sessions) == 0:
		case slices.ContainsFunc(sessions, established):
			delete(out, incident.AnyMitigation)
			return out
		default:
			out.Add(incident.AnyMitigation, router.Name, time.Time{})
		}
	}
	return out
}
