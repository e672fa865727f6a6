package replay

import (
	"maps"
	"time"

	"github.com/tidegate/tidegate/policy/inventory"
)

// maxPages bounds the memory of a result. Further pages are only counted.
const maxPages = 10_000

// Page is one call for the person on call. Overlapping alerts about one victim are one page.
type Page struct {
	Start    time.Time `json:"start"`
	End      time.Time `json:"end"`
	Customer string    `json:"customer,omitempty"`
	Alerts   []string  `json:"alerts"`  // their names
	Summary  string    `json:"summary"` // of the first alert, when it fired
	// Uncertain says that the page began while the customer had rules. Recorded traffic does not recover under them, as live traffic may.
	Uncertain bool `json:"uncertain"`
}

// Paging is the pages that the traffic would have raised without probes.
type Paging struct {
	Pages          []*Page `json:"pages"`
	PageCount      int     `json:"page_count"` // with those that are not listed
	UncertainPages int     `json:"uncertain_page_count"`
	PagesPerWeek   float64 `json:"pages_per_week"`   // extrapolated from Seconds
	Seconds        int     `json:"replayed_seconds"` // without the skipped part of long gaps

	firing map[string]*Page // by the alerts' label incident
}

// follow takes the alerts of one second.
func (g *Paging) follow(p *Pipeline) {
	const week = 7 * 24 * time.Hour
	now := p.Cluster.Now()
	for _, alert := range p.Alerts() {
		if !alert.IsPage() {
			continue
		}
		victim := alert.Labels["incident"]
		page := g.firing[victim]
		if page == nil {
			page = &Page{Start: now, Customer: alert.Labels["customer"], Summary: alert.Annotations["summary"]}
			for m := range p.Cluster.State().ActiveOf(inventory.CustomerID(page.Customer)) {
				page.Uncertain = page.Uncertain || m.Announced()
			}
			g.add(victim, page)
		}
		page.End = now
		addNew(&page.Alerts, []string{alert.Labels["alertname"]})
	}
	maps.DeleteFunc(g.firing, func(_ string, page *Page) bool { return page.End.Before(now) })
	g.Seconds++
	g.PagesPerWeek = float64(g.PageCount) * week.Seconds() / float64(g.Seconds)
}

func (g *Paging) add(victim string, page *Page) {
	g.firing[victim] = page
	g.PageCount++
	if page.Uncertain {
		g.UncertainPages++
	}
	if len(g.Pages) < maxPages {
		g.Pages = append(g.Pages, page)
	}
}
