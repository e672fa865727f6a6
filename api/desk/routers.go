package desk

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// routersPage says who hears the rules, whether the nodes are well, and has the emergency stops.
func routersPage() *page {
	return &page{
		path: "/routers", file: "routers.tmpl", tab: "routers", show: showRouters,
		actions: map[string]action{"/stop-policies": freeze, "/let-policies": unfreeze, "/withdraw-all": withdrawAll},
	}
}

type routersView struct {
	Status    *pb.StatusResponse
	System    system
	Routers   []routerRow
	Links     []*pb.UpstreamStatus // to providers
	Full      int                  // of them
	Clients   []*pb.CounterSource  // of route reflectors, which have counters and no session
	Scrubbers []*pb.ScrubberStatus
	Down      int // routers that hear nothing
	Nodes     []*pb.Node
	Attacks   float64 // what arrives of all attacks that are mitigated, in bits per second
	May       struct{ Freeze, Withdraw bool }
	State     string
}

// maxGivenUp is how many addresses are shown that a provider discards for; the page says how many there are.
const maxGivenUp = 10

// routerRow is one router with the sessions of all nodes.
type routerRow struct {
	Name     string
	Sessions []*pb.Peer // in the order of the nodes; nil: the node did not answer
	Up       int
	Rules    uint32
	Caution  string
	Counters *pb.CounterSource // nil: it reports none
	// Qualification is nil for a session that carries no FlowSpec rules to the network's own routers.
	Qualification *pb.Qualification
}

func showRouters(ctx context.Context, api *API, r *request) (any, error) {
	st := r.Status
	if st == nil {
		return nil, errNotFound
	}
	v := routersView{Status: st, Nodes: st.GetNodes(), State: st.GetFreeze().GetSince().String()}
	v.System = systemOf(st)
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
		if p.GetState() == "established" {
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
		if c.GetState() == "failing" {
			v.System.Problems = append(v.System.Problems, "the counters of "+c.GetRouter()+" cannot be polled")
		}
	}
	for _, q := range st.GetQualifications() {
		if one := rows[q.GetRouter()]; one != nil {
			one.Qualification = q
		}
		if q.GetState() == "failed" {
			v.System.Problems = append(v.System.Problems, "router "+q.GetRouter()+" failed its qualification")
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
	v.Attacks = figuresOf(filter(attacks.GetAttacks(), actedOn)...).Inbound
	if v.Links, err = upstreams(ctx, api); err != nil {
		return nil, err
	}
	if v.Scrubbers, err = scrubbers(ctx, api); err != nil {
		return nil, err
	}
	full := filter(v.Links, (*pb.UpstreamStatus).GetFull)
	v.Full = len(full)
	v.System.add(alarm{Full: full, Failed: filter(v.Scrubbers, failed)})
	for _, u := range v.Links {
		u.Asked = u.GetAsked()[:min(len(u.GetAsked()), maxGivenUp)]
	}
	v.May.Freeze = api.May(pb.ClusterService_Freeze_FullMethodName)
	v.May.Withdraw = api.May(pb.MitigationService_WithdrawAll_FullMethodName)
	return v, nil
}

// frozenFor is how long policies are stopped from here.
const frozenFor = 2 * time.Hour

func freeze(ctx context.Context, api *API, f *form) (string, error) {
	_, err := api.Cluster.Freeze(ctx, &pb.FreezeRequest{RequestId: f.once(), Reason: f.reason(""), Duration: durationpb.New(frozenFor)})
	return "/routers", err
}

func unfreeze(ctx context.Context, api *API, f *form) (string, error) {
	_, err := api.Cluster.Unfreeze(ctx, &pb.UnfreezeRequest{RequestId: f.once(), Reason: f.reason("")})
	return "/routers", err
}

func withdrawAll(ctx context.Context, api *API, f *form) (string, error) {
	req := &pb.WithdrawAllRequest{RequestId: f.once(), Reason: f.reason("")}
	if f.PostFormValue("freeze") != "" {
		req.Freeze, req.FreezeFor = true, durationpb.New(frozenFor)
	}
	r, err := api.Mitigations.WithdrawAll(ctx, req)
	if r.GetVerdict().GetKind() == pb.VerdictKind_VERDICT_KIND_PENDING {
		return api.asked(r.GetVerdict().GetApproval()), err
	}
	return "/", err
}
