package report

import (
	"fmt"

	"github.com/tidegate/tidegate/internal/lib/format"
)

// maxNamedIDs is the number of mitigation IDs that a sentence of the summary lists. The rest are
// only counted.
const maxNamedIDs = 5

// Summary returns the opening sentences of a report: the totals, followed by the worst
// consequences.
func (r *Report) Summary() []string {
	var active, cutOff, leaked, unmeasured []string
	var largest, harmful *Mitigation
	customers := map[string]bool{}
	for i := range r.Mitigations {
		m := &r.Mitigations[i]
		customers[m.Customer] = true
		if !m.started {
			continue
		}
		note := func(list *[]string, applies bool) {
			if applies {
				*list = append(*list, m.ID)
			}
		}
		o := m.Outcome
		note(&active, m.Ended == nil)
		note(&cutOff, m.CutOff)
		note(&leaked, o.LeakedSeconds > 0)
		note(&unmeasured, o.Passed == nil)
		if o.Peak != nil && (largest == nil || *o.Peak > *largest.Outcome.Peak) {
			largest = m
		}
		if o.worstLoss() > 0 && (harmful == nil || o.worstLoss() > harmful.Outcome.worstLoss()) {
			harmful = m
		}
	}
	totals := format.Plural(len(r.Mitigations), "mitigation")
	switch {
	case len(r.Mitigations) == 0:
		totals = "No mitigations"
	case r.Customer == "":
		totals += " for " + format.Plural(len(customers), "customer")
		fallthrough
	default:
		totals += fmt.Sprintf(", %d still active", len(active))
	}
	out := []string{totals + "."}
	add := func(text string, ids []string) {
		if len(ids) > 0 {
			out = append(out, text+": "+format.ListAtMost(ids, maxNamedIDs)+".")
		}
	}
	add("All traffic to the targets was discarded", cutOff)
	if n := len(r.LinkAttacks); n > 0 {
		out = append(out, format.Plural(n, "attack")+" on link addresses, which are never mitigated automatically.")
	}
	if n := len(r.Unmitigated); n > 0 {
		out = append(out, format.Plural(n, "attack")+" without a mitigation.")
	}
	if harmful != nil {
		out = append(out, fmt.Sprintf("Highest loss of legitimate traffic, by %s: %s.", harmful.ID, harmful.Outcome.LostText()))
	}
	add("Too much attack traffic passed the rules at times (estimate)", leaked)
	if largest != nil {
		out = append(out, fmt.Sprintf("Highest peak: %s (%s). Passed: %s.", largest.Outcome.PeakText(), largest.ID, largest.Outcome.PassedText()))
	}
	add("How much traffic passed is unknown", unmeasured)
	if r.Older > 0 {
		out = append(out, fmt.Sprintf("Peaks and losses cover only the newest %s.", format.Plural(len(r.InFull()), "mitigation")))
	}
	return out
}
