package replay

import (
	"maps"
	"time"

	"github.com/tidegate/tidegate/policy/inventory"
)

// maxPages limits the number of pages that a Result lists, to bound its memory. Further pages are
// only counted.
const maxPages = 10_000

// Page is one notification of the on-call operator. Overlapping alerts about the same victim count
// as one page.
type Page struct {
	Start    time.Time `json:"start"`
	End      time.Time `json:"end"`
	Customer string    `json:"customer,omitempty"`
	Alerts   []string  `json:"alerts"`  // alert names
	Summary  string    `json:"summary"` // summary of the first alert
	// Uncertain is true if the customer already had rules when the page began. Rules cannot affect
	// recorded traffic, whereas live traffic might have recovered and caused no page.
	Uncertain bool `json:"uncertain"`
}

// Paging holds the notifications of the on-call operator that the replayed traffic would have
// caused. It does not include those that depend on active probes.
type Paging struct {
	Pages          []*Page `json:"pages"`
	PageCount      int     `json:"page_count"` // includes pages that Pages omits
	UncertainPages int     `json:"uncertain_page_count"`
	PagesPerWeek   float64 `json:"pages_per_week"` // extrapolated from Seconds
	// Seconds is the simulated time, excluding the skipped parts of long gaps.
	Seconds int `json:"replayed_seconds"`

	firing map[string]*Page // keyed by the alert label "incident"
}

// recordAlerts starts, extends and ends pages according to the pipeline's current alerts. It must
// be called once per simulated second.
func (g *Paging) recordAlerts(p *Pipeline) {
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
			g.addPage(victim, page)
		}
		page.End = now
		appendUnique(&page.Alerts, []string{alert.Labels["alertname"]})
	}
	maps.DeleteFunc(g.firing, func(_ string, page *Page) bool { return page.End.Before(now) })
	g.Seconds++
	g.PagesPerWeek = float64(g.PageCount) * week.Seconds() / float64(g.Seconds)
}

func (g *Paging) addPage(victim string, page *Page) {
	g.firing[victim] = page
	g.PageCount++
	if page.Uncertain {
		g.UncertainPages++
	}
	if len(g.Pages) < maxPages {
		g.Pages = append(g.Pages, page)
	}
}
