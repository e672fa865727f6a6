package webui

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/health"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// routersPage returns the page that shows the routers' BGP sessions and the health of the nodes. It
// also has the emergency controls: freeze, unfreeze and withdraw all.
func routersPage() *page {
	return &page{
		path: "/routers", file: "routers.tmpl", tab: "routers", show: showRouters,
		actions: map[string]action{"/stop-policies": handleFreeze, "/let-policies": handleUnfreeze, "/withdraw-all": handleWithdrawAll},
	}
}

type routersView struct {
	Status *pb.StatusResponse
	// Problems holds the problems of all parts except the incidents.
	Problems []health.Problem
	Up       int // number of nodes that respond
	Routers  []routerRow
	Links    []*pb.UpstreamStatus // transit circuits to providers
	Full     int                  // number of full circuits
	// Clients holds the clients of route reflectors, which report counters but have no BGP session
	// with tidegate.
	Clients   []*pb.CounterSource
	Scrubbers []*pb.ScrubberStatus
	// Down is the number of routers without an established session.
	Down  int
	Nodes []*pb.Node
	// Attacks is the total inbound rate of the mitigated attacks, in bits per second.
	Attacks float64
	May     struct{ Freeze, Withdraw bool }
	State   string
}

// maxShownUpstreamRoutes is the number of discarded prefixes that the page lists for each provider.
// The page also shows their total number.
const maxShownUpstreamRoutes = 10

// routerRow describes one router and its BGP sessions with all nodes.
type routerRow struct {
	Name string
	// Sessions has one entry for each node, in the order of routersView.Nodes. An entry is nil if
	// the node reported no session, for example because it did not respond.
	Sessions []*pb.Peer
	Up       int
	Rules    uint32
	Caution  string
	Counters *pb.CounterSource // nil if the router has no counters
	// Qualification is nil for a session that carries no FlowSpec rules to the network's own
	// routers.
	Qualification *pb.Qualification
}

func showRouters(ctx context.Context, api *API, r *pageRequest) (any, error) {
	st := r.Status
	if st == nil {
		return nil, errNotFound
	}
	v := routersView{Status: st, Nodes: st.GetNodes(), State: st.GetFreeze().GetSince().String()}
	v.Up = len(filter(v.Nodes, (*pb.Node).GetAnswered))
	peers, err := api.Rules.ListPeers(ctx, &pb.ListPeersRequest{})
	if err != nil {
		return nil, err
	}
	rows := make(map[string]*routerRow)
	for _, p := range peers.GetPeers() {
		one := rows[p.GetRouter()]
		if one == nil {
			one = &routerRow{Name: p.GetRouter(), Sessions: make([]*pb.Peer, len(v.Nodes))}
			rows[p.GetRouter()] = one
		}
		if i := slices.IndexFunc(v.Nodes, func(n *pb.Node) bool { return n.GetId() == p.GetNode() }); i >= 0 {
			one.Sessions[i] = p
		}
		if p.GetState() == pb.SessionEstablished {
			one.Up++
		}
		one.Rules = max(one.Rules, p.GetRulesSent())
		one.Caution = cmp.Or(one.Caution, p.GetCaution())
	}
	for _, c := range peers.GetCounterSources() {
		if one := rows[c.GetRouter()]; one != nil {
			one.Counters = c
		} else {
			v.Clients = append(v.Clients, c)
		}
	}
	for _, q := range st.GetQualifications() {
		if one := rows[q.GetRouter()]; one != nil {
			one.Qualification = q
		}
	}
	for _, one := range rows {
		v.Routers = append(v.Routers, *one)
		if one.Up == 0 {
			v.Down++
		}
	}
	slices.SortFunc(v.Routers, func(x, y routerRow) int { return cmp.Compare(x.Name, y.Name) })
	attacks, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: maxAttacks})
	if err != nil {
		return nil, err
	}
	v.Attacks = sumAttacks(filter(attacks.GetAttacks(), hasAdvertisedRules)...).Inbound
	if v.Links, err = listUpstreams(ctx, api); err != nil {
		return nil, err
	}
	if v.Scrubbers, err = listScrubbers(ctx, api); err != nil {
		return nil, err
	}
	v.Full = len(filter(v.Links, (*pb.UpstreamStatus).GetFull))
	state := health.Summarize(health.Facts{
		Now: r.Now, Cluster: st, Peers: peers, Upstreams: &pb.ListUpstreamsResponse{Upstreams: v.Links}, Scrubbers: &pb.ListScrubbersResponse{Scrubbers: v.Scrubbers},
	})
	v.Problems = filter(state.Problems, func(p health.Problem) bool { return p.Part != health.Incidents })
	for _, u := range v.Links {
		u.Asked = u.GetAsked()[:min(len(u.GetAsked()), maxShownUpstreamRoutes)]
	}
	v.May.Freeze = api.May(pb.ClusterService_Freeze_FullMethodName)
	v.May.Withdraw = api.May(pb.MitigationService_WithdrawAll_FullMethodName)
	return v, nil
}

// freezeDuration is how long a freeze of the policies lasts when it is started from the web UI.
const freezeDuration = 2 * time.Hour

func handleFreeze(ctx context.Context, api *API, f *form) (outcome, error) {
	_, err := api.Cluster.Freeze(ctx, &pb.FreezeRequest{RequestId: f.requestID(), Reason: f.reason(), Duration: durationpb.New(freezeDuration)})
	return confirm("/routers", "Policies are frozen for %s.", durationText(freezeDuration)), err
}

func handleUnfreeze(ctx context.Context, api *API, f *form) (outcome, error) {
	_, err := api.Cluster.Unfreeze(ctx, &pb.UnfreezeRequest{RequestId: f.requestID(), Reason: f.reason()})
	return confirm("/routers", "Policies can start mitigations again."), err
}

func handleWithdrawAll(ctx context.Context, api *API, f *form) (outcome, error) {
	req := &pb.WithdrawAllRequest{RequestId: f.requestID(), Reason: f.reason()}
	if f.PostFormValue("freeze") != "" {
		req.Freeze, req.FreezeFor = true, durationpb.New(freezeDuration)
	}
	r, err := api.Mitigations.WithdrawAll(ctx, req)
	if r.GetVerdict().GetKind() == pb.VerdictKind_VERDICT_KIND_PENDING {
		return api.awaitsApproval(r.GetVerdict()), err
	}
	result := confirm("/", "%s withdrawn.", countWithVerb(len(r.GetIds()), "mitigation"))
	if until := r.GetFreeze().GetUntil(); until != nil {
		result.text += " Policies are frozen until " + formatTimeOfDay(until) + " UTC."
	}
	return result, err
}
