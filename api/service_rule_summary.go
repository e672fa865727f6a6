package api

import (
	"slices"

	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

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
