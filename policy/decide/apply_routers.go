package decide

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// Reset identifies a router whose BGP sessions an apply closes, on all nodes at once. The router
// holds none of the cluster's rules until the sessions are re-established.
type Reset struct {
	Router string
	// Why describes the change to the router's document that causes the reset.
	Why string
}

func (r Reset) text() string { return fmt.Sprintf("%s (%s)", r.Router, r.Why) }

// findSessionResets records in the plan the BGP sessions that the apply resets, and the router
// groups whose last router it removes.
func (a *applyOperation) findSessionResets(after *policy.State) {
	now := map[inventory.DocumentRef]*inventory.Router{}
	byAddress := map[netip.Addr]*inventory.Router{}
	for _, doc := range a.newDocuments {
		if r, ok := doc.(*inventory.Router); ok {
			now[r.Ref()], byAddress[r.Address] = r, r
		}
	}
	groups := map[string]bool{}
	for r := range after.Routers() {
		groups[r.Group] = groups[r.Group] || !r.Provider
	}
	for _, doc := range a.oldDocuments {
		old, ok := doc.(*inventory.Router)
		if !ok {
			continue
		}
		if next := now[old.Ref()]; next != nil {
			if change := old.NewSession(next); change != "" {
				a.plan.Resets = append(a.plan.Resets, Reset{old.Name, change})
			}
			continue
		}
		if next := byAddress[old.Address]; next != nil {
			a.plan.Resets = append(a.plan.Resets, Reset{old.Name, "renamed to " + next.Name})
		}
		servesGroup := old.Kind() != wanted.Upstream && !old.Provider
		if servesGroup && !groups[old.Group] && !slices.Contains(a.plan.GroupsGone, old.Group) {
			a.plan.GroupsGone = append(a.plan.GroupsGone, old.Group)
		}
	}
	slices.SortFunc(a.plan.Resets, func(x, y Reset) int { return strings.Compare(x.Router, y.Router) })
	slices.Sort(a.plan.GroupsGone)
}
