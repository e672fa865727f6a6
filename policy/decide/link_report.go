package decide

import (
	"fmt"
	"iter"
	"net/netip"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// ReportLinksRequest records in the link ledger which links sent traffic on one day. The leader
// submits it, based on flow data. The resulting log entry lists only the links whose findings
// changed, and no entry is written if nothing changed.
type ReportLinksRequest struct {
	Report links.Report `level:"3"`
}

func (*ReportLinksRequest) isRequest() {}

func decideReportLinks(s *policy.State, r *ReportLinksRequest, e policy.Entry) Decision {
	report, today := r.Report, links.DayOf(e.At)
	endsEarly := report.Over && report.Day == today
	if report.Day <= 0 || report.Day > today || endsEarly {
		var vs violations
		vs.add("report.day", "report a past day, or today's traffic so far", "%q is not a completed day: today is %s", report.Day, today)
		return refuseMalformed(vs)
	}
	if today-report.Day >= links.Kept {
		return observef(reason.NothingToDo, 0, "%s is too long ago: link usage is only recorded for the last %d days",
			report.Day, links.Kept)
	}
	c, news := s.Ledger().Compare(&report, linkPrefixes(s))
	if !news {
		return observef(reason.NothingToDo, 0, "this link usage is already recorded")
	}
	text := fmt.Sprintf("%s so far: traffic seen from %s", report.Day, format.Plural(len(c.Sending), "more link"))
	if report.Over {
		text = fmt.Sprintf("link usage of %s evaluated: %s changed", report.Day, format.Plural(c.Size(), "link"))
	}
	return Decision{
		Verdict: policy.Verdict{Kind: policy.Merged, Reason: reason.Reason{Code: reason.LinksReported, Text: text}},
		Changes: []policy.Change{&policy.NoteLinkDay{Change: c}},
	}
}

// linkPrefixes yields the canonical prefix of every customer link in the inventory.
func linkPrefixes(s *policy.State) iter.Seq[netip.Prefix] {
	return func(yield func(netip.Prefix) bool) {
		for c := range s.Customers() {
			for i := range c.Links {
				if p, ok := space.Canonical(c.Links[i].Prefix); ok && !yield(p) {
					return
				}
			}
		}
	}
}
