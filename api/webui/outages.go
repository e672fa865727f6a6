package webui

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// outage is a banner about a lost router or collector.
type outage struct {
	Title, Cause string
	Tab          string // the tab that shows the details
	// Covered is true if the remaining collectors do the work of the lost one.
	Covered bool
}

// fetchRoutersWithoutSession returns the cause for each router that has no BGP session with any node. It
// calls the API only if the cluster status shows that a session is down.
func fetchRoutersWithoutSession(ctx context.Context, api *API, st *pb.StatusResponse) (map[string]string, error) {
	if !slices.ContainsFunc(st.GetNodes(), func(n *pb.Node) bool { return n.GetSessionsEstablished() < n.GetSessionsWanted() }) {
		return nil, nil
	}
	list, err := api.Rules.ListPeers(ctx, &pb.ListPeersRequest{})
	causes := make(map[string]string)
	for _, p := range list.GetPeers() {
		// A node that does not respond knows nothing about the router.
		if name := p.GetRouter(); p.GetState() != unknown {
			causes[name] = cmp.Or(causes[name], p.GetLastError())
		}
	}
	for _, p := range list.GetPeers() {
		if p.GetState() == pb.SessionEstablished {
			delete(causes, p.GetRouter())
		}
	}
	return causes, err
}

// outagesOf returns at most one banner for the lost routers, and one for detection.
func outagesOf(lostRouters map[string]string, detection *pb.DetectionSummary) []outage {
	var out []outage
	if names := slices.Sorted(maps.Keys(lostRouters)); len(names) > 0 {
		title := "Router " + names[0] + " has no BGP session"
		if len(names) > 1 {
			title = "Routers " + names[0] + " and " + formatCount(len(names)-1) + " more have no BGP session"
		}
		out = append(out, outage{Title: title, Cause: lostRouters[names[0]], Tab: "routers"})
	}
	problems := detection.GetProblems()
	if title := detectionLostHeadline(detection); title != "" {
		return append(out, outage{Title: title, Cause: problems[0].GetText(), Tab: "detection"})
	}
	for _, p := range problems {
		if p.GetKind() == collectorhealth.CollectorDown || p.GetKind() == collectorhealth.CollectorHung {
			return append(out, outage{Title: "Detection is degraded", Cause: p.GetText(), Tab: "detection", Covered: true})
		}
	}
	return out
}
