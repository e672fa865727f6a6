package webui

import (
	"context"
	"slices"

	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/health"
	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxRosterLines is the number of customers that fit on a phone's first screen below the headline.
const maxRosterLines = 8

// addHealth sets v.Health from the responses that the page has already fetched, and from the
// routers' sessions. It then shortens v.Lines to the lines that the page shows.
func (v *homeView) addHealth(ctx context.Context, api *API, r *pageRequest, list *pb.ListAttacksResponse) {
	f := health.Facts{
		Now: r.Now, Cluster: r.Status, Attacks: list, Urgent: v.Alarm.Attacks, Active: v.active, Lines: v.Lines.GetLines(),
		Upstreams: &pb.ListUpstreamsResponse{Upstreams: v.Alarm.Transit}, Scrubbers: &pb.ListScrubbersResponse{Scrubbers: v.Alarm.scrubbers},
	}
	var err error
	if f.Peers, err = api.Rules.ListPeers(ctx, &pb.ListPeersRequest{}); err != nil {
		f.Failures = map[string]string{health.Routers: status.Convert(err).Message()}
	}
	v.Health = health.Summarize(f)
	if v.Lines != nil {
		v.Lines.Lines = firstN(maxShownLines, v.Lines.GetLines())
	}
}

// Faults returns the problems of the installation. The page shows attacks and approvals elsewhere.
func (v *homeView) Faults() []health.Problem {
	if v.Health == nil {
		return nil
	}
	return filter(v.Health.Problems, func(p health.Problem) bool { return !p.Attack })
}

// roster holds the first of the affected customers, and the number of the others.
type roster struct {
	Shown []health.Customer
	More  int
}

// Roster returns the affected customers for the first screen, except the one that the headline names.
func (v *homeView) Roster() roster {
	if v.Health == nil {
		return roster{}
	}
	all := v.Health.Customers.Affected
	if v.OnlyOneCustomer() {
		all = filter(all, func(c health.Customer) bool { return c.ID != v.Hit[0].GetCustomer() })
	}
	return roster{firstN(maxRosterLines, all), max(0, len(all)-maxRosterLines)}
}

// OnlyOneCustomer reports whether the alarm concerns one customer and nothing else.
func (v *homeView) OnlyOneCustomer() bool {
	a := v.Alarm
	return len(a.Hit) == 1 && a.Headline() == a.Customers() && a.Unowned == "" && a.Own == nil
}

// OwnSteps returns the affected customers whose next action differs from that for a congested
// circuit, so that the page offers the request to a provider only once.
func (v *homeView) OwnSteps() []affectedCustomer {
	return filter(v.Hit, func(c affectedCustomer) bool {
		next := c.GetAssessment()
		sameStep := func(u *pb.UpstreamStatus) bool {
			return u.GetName() == next.GetUpstream() && u.GetIncident().GetAssessment().GetAction() == incident.CallProvider
		}
		return c.Asks != nil || next.GetAction() != incident.CallProvider || !slices.ContainsFunc(v.Alarm.Congested, sameStep)
	})
}

// partURL returns the URL of the page with the details of a part, or "" if there is none.
func partURL(name string) string {
	return map[string]string{
		health.Incidents: "/incidents", health.Circuits: "/routers#providers", health.Nodes: "/routers#nodes", health.Routers: "/routers",
		health.Collectors: "/detection", health.Scrubbers: "/routers#scrubbers",
	}[name]
}

// healthBadge returns the badge for the state of a part, or for the severity of a problem.
func healthBadge(s health.State) badge {
	return map[health.State]badge{
		health.None: {"no", "None"}, health.OK: {"protected", "OK"}, health.Unknown: {"checking", "Unknown"},
		health.Warning: {"checking", "Warning"}, health.Urgent: {"hurt", "Urgent"},
	}[s]
}
