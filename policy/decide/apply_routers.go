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

// Reset is a router whose BGP sessions an apply closes, on every node at once: it holds none of our rules until they are up again.
type Reset struct {
	Router string
	Why    string // what of it changes, in the words of its document
}

func (r Reset) text() string { return fmt.Sprintf("%s (%s)", r.Router, r.Why) }

// sessions finds which sessions the apply resets, and which router groups lose their last router because its document goes.
func (a *applying) sessions(after *policy.State) {
	now := map[inventory.DocumentRef]*inventory.Router{}
	byAddress := map[netip.Addr]*inventory.Router{}
	for _, doc := range a.after {
		if r, ok := doc.(*inventory.Router); ok {
			now[r.Ref()], byAddress[r.Address] = r, r
		}
	}
	groups := map[string]bool{}
	for r := range after.Routers() {
		groups[r.Group] = groups[r.Group] || !r.Provider
	}
	for _, doc := range a.before {
		old, ok := doc.(*inventory.Router)
		if !ok {
			continue
		}
		if next := now[old.Ref()]; next != nil {
			if why := old.NewSession(next); why != "" {
				a.plan.Resets = append(a.plan.Resets, Reset{old.Name, why})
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
