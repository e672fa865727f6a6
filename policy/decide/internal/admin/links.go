package admin

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// Size limits for the fields of a link plan.
const (
	maxOwnerLength = 200 // bytes
	maxNotesLength = 4000
	maxMovesTo     = 64
)

// PlanLinksRequest records either a renumbering plan agreed with a customer (Plan) or the date by
// which a block of link addresses must be free (Block and Due). A plan replaces the customer's
// previous plan, and an empty plan deletes it.
type PlanLinksRequest struct {
	Plan  links.Plan `level:"3"` // Plan.Set is ignored
	Block string     `level:"3"`
	Due   links.Day  `level:"3"` // 0 removes the date
}

// FilterLinksRequest records which kind of filter is installed at the network edge for a block of
// link addresses.
type FilterLinksRequest struct {
	Block  string       `level:"3"`
	Filter links.Filter `level:"3"`
}

// IsRequest marks the type as a request.
func (*PlanLinksRequest) IsRequest() {}

// IsRequest marks the type as a request.
func (*FilterLinksRequest) IsRequest() {}

// DecidePlanLinks evaluates a PlanLinksRequest.
func DecidePlanLinks(s *policy.State, r *PlanLinksRequest, e policy.Entry) decision.Decision {
	hasPlan := r.Plan.Customer != "" || !r.Plan.Empty()
	validForBlock := r.Block != "" && !hasPlan
	validForCustomer := r.Block == "" && r.Plan.Customer != "" && r.Due == 0
	if !validForBlock && !validForCustomer {
		var vs decision.Violations
		vs.Add("plan.customer", "name a customer and write its date in plan.deadline, or name a block and write its date in due",
			"a plan must be for either a customer or a block")
		return decision.RefuseMalformed(vs)
	}
	if r.Block != "" {
		return decideLinkBlockUpdate(s, r.Block, e, func(b *links.Block) string {
			if b.Due == r.Due {
				return ""
			}
			b.Due = r.Due
			if r.Due == 0 {
				return "no longer has a due date"
			}
			return fmt.Sprintf("has to be free by %s", r.Due)
		})
	}
	c, ok := s.Customer(inventory.CustomerID(r.Plan.Customer))
	p, old := r.Plan, s.LinkPlan(inventory.CustomerID(r.Plan.Customer))
	if !ok && (old.Empty() || !p.Empty()) {
		// The plan of a customer that no longer exists can still be deleted.
		return decision.Refusef(reason.UnknownCustomer, "there is no customer %q", inventory.Clip(p.Customer))
	}
	p.MovesTo, p.Set = space.Outermost(p.MovesTo), links.Stamp{At: e.At, By: string(e.By), Why: e.Reason}
	if vs := checkLinkPlan(s, c, &p, old, links.DayOf(e.At)); len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	if p.Owner == old.Owner && p.Deadline == old.Deadline && p.Notes == old.Notes && slices.Equal(p.MovesTo, old.MovesTo) {
		return decision.Decision{Verdict: record.Verdict{Kind: record.Merged, Reason: reason.Unchanged.Textf("the plan for customer %s is unchanged",
			p.Customer)}}
	}
	text := linkPlanText(&p)
	d := decision.Decision{
		Verdict: record.Verdict{Kind: record.Merged, Reason: reason.LinksPlanned.Textf("customer %s: %s", p.Customer, text)},
		Changes: []policy.Change{&policy.PutLinkPlan{Plan: p}, &policy.NoteDifferences{Lines: []string{"LinkPlan/" + p.Customer + ": " + text}}},
	}
	for m := range s.ActiveOf(inventory.CustomerID(p.Customer)) {
		// Warn about running mitigations, but leave their withdrawal to an operator.
		if at := space.Intersect(space.Fewest(m.Cut.Pieces), space.Fewest(p.MovesTo)); m.TakesAll() && len(at) > 0 {
			d.Verdict.Reason.Text += fmt.Sprintf("; M%d currently discards all traffic to %s: "+
				"withdraw it if the customer already uses these addresses", m.ID, space.List(at))
		}
	}
	return d
}

// linkPlanText summarises a renumbering plan for the verdict and the audit log.
func linkPlanText(p *links.Plan) string {
	var parts []string
	if p.Deadline != 0 {
		parts = append(parts, "done by "+p.Deadline.String())
	}
	if len(p.MovesTo) > 0 {
		parts = append(parts, "moves to "+space.List(p.MovesTo))
	}
	if p.Owner != "" {
		parts = append(parts, "owner "+p.Owner)
	}
	if p.Notes != "" {
		parts = append(parts, "with notes")
	}
	if len(parts) == 0 {
		return "plan removed"
	}
	return strings.Join(parts, ", ")
}

// checkLinkPlan validates the renumbering plan p, which replaces old.
func checkLinkPlan(s *policy.State, c *inventory.Customer, p, old *links.Plan, today links.Day) (vs decision.Violations) {
	checkText(&vs, "plan.owner", p.Owner, maxOwnerLength, false)
	checkText(&vs, "plan.notes", p.Notes, maxNotesLength, true)
	if p.Deadline != 0 && p.Deadline < today && p.Deadline != old.Deadline {
		vs.Add("plan.deadline", "write a future date", "%s is in the past", p.Deadline)
	}
	if n := len(p.MovesTo); n > maxMovesTo {
		vs.Add("plan.moves_to", fmt.Sprintf("list at most %d prefixes, or a prefix that covers them", maxMovesTo), "there are %d prefixes", n)
		return vs
	}
	for i, at := range p.MovesTo {
		field := fmt.Sprintf("plan.moves_to[%d]", i)
		if problem, fix := inventory.CheckPrefix(at); problem != "" {
			vs.Add(field, fix, "%s", problem)
		} else if ex, ok := s.Covering(at); ok {
			vs.Add(field, "write an address at which attacks can be mitigated", "%s is protected: %s",
				space.Text(at), space.ExemptList([]space.Exemption{ex}))
		} else if !s.Owns(c, at) {
			vs.Add(field, "write addresses of the customer", "%s is not in an official prefix of customer %s: %s", space.Text(at), c.ID, c.OwnSpace())
		}
	}
	return vs
}

// checkText adds a violation if text is longer than maxBytes, is not valid UTF-8, or contains
// control characters. Newlines are permitted if allowNewlines is true.
func checkText(vs *decision.Violations, field, text string, maxBytes int, allowNewlines bool) {
	switch {
	case len(text) > maxBytes:
		vs.Add(field, fmt.Sprintf("use at most %d bytes", maxBytes), "the text has %d bytes", len(text))
	case !utf8.ValidString(text) || strings.ContainsFunc(text, func(r rune) bool { return unicode.IsControl(r) && !(allowNewlines && r == '\n') }):
		vs.Add(field, "write plain text in UTF-8", "%q has characters that cannot be printed", inventory.Clip(text))
	}
}

// DecideFilterLinks evaluates a FilterLinksRequest.
func DecideFilterLinks(s *policy.State, r *FilterLinksRequest, e policy.Entry) decision.Decision {
	if r.Filter != links.NoFilter && r.Filter != links.Counting && r.Filter != links.Denying {
		var vs decision.Violations
		vs.Add("filter", "set the filter to none, counting or denying", "%q is not a valid filter", inventory.Clip(string(r.Filter)))
		return decision.RefuseMalformed(vs)
	}
	d := decideLinkBlockUpdate(s, r.Block, e, func(b *links.Block) string {
		prefixes := b.Prefixes // A filter may outlive the document of its block.
		if doc, ok := s.Block(r.Block); ok {
			prefixes = space.Outermost(doc.Prefixes)
		}
		if r.Filter == links.NoFilter {
			prefixes = nil
		}
		if b.Filter == r.Filter && slices.Equal(b.Prefixes, prefixes) {
			return ""
		}
		b.Filter = r.Filter
		b.Prefixes = prefixes
		b.Filtered = links.Stamp{At: e.At, By: string(e.By), Why: e.Reason}
		if r.Filter == links.NoFilter {
			return "no longer has an edge filter"
		}
		return fmt.Sprintf("has a %s filter at the edge", r.Filter)
	})
	if r.Filter != links.Denying || len(d.Changes) == 0 {
		return d
	}
	sending, unknown := 0, 0
	doc, _ := s.Block(r.Block)
	for l := range s.Links("") {
		switch {
		case doc == nil || !slices.ContainsFunc(doc.Prefixes, func(at netip.Prefix) bool { return space.Inside(l.Prefix, at) }):
		case l.Finding.Stage == links.StageSending:
			sending++
		case l.Finding.Stage == links.StageUnknown:
			unknown++
		}
	}
	if sending > 0 {
		d.Verdict.Reason.Text += fmt.Sprintf("; %s in the block still %s traffic, so the filter cuts off customers: "+
			"see tidegate links list --block %s",
			format.Plural(sending, "link"), reason.Choose(sending, "sends", "send"), r.Block)
	}
	if unknown > 0 {
		d.Verdict.Reason.Text += fmt.Sprintf("; the usage of %s in the block is unknown, so the filter may cut off customers",
			format.Plural(unknown, "link"))
	}
	return d
}

// decideLinkBlockUpdate updates the record of the named block of link addresses by passing a copy
// to the function change. That function returns a description of its modification, or "" if it made
// none.
func decideLinkBlockUpdate(s *policy.State, name string, e policy.Entry, change func(*links.Block) string) decision.Decision {
	doc, ok := s.Block(name)
	switch {
	case !ok && s.LinkBlock(name).Filter == links.NoFilter:
		return decision.Refusef(reason.UnknownBlock, "there is no protected block %q: see tidegate document list --kind ProtectedBlock",
			inventory.Clip(name))
	case ok && doc.Kind != inventory.BlockLinks:
		return decision.Refusef(reason.UnknownBlock, "protected block %s is of kind %s: only blocks of kind %s have links", name, doc.Kind, inventory.BlockLinks)
	}
	b := *s.LinkBlock(name)
	due := b.Due
	text := change(&b)
	if text == "" {
		return decision.Decision{Verdict: record.Verdict{Kind: record.Merged, Reason: reason.Unchanged.Textf("this is already recorded for block %s",
			name)}}
	}
	if b.Due != due {
		b.Planned = links.Stamp{At: e.At, By: string(e.By), Why: e.Reason}
	}
	return decision.Decision{
		Verdict: record.Verdict{Kind: record.Merged, Reason: reason.LinksPlanned.Textf("block %s %s", name, text)},
		Changes: []policy.Change{&policy.PutLinkBlock{Block: b}, &policy.NoteDifferences{Lines: []string{"LinkBlock/" + name + " " + text}}},
	}
}

// ReportLinksRequest records in the link ledger which links sent traffic on one day. The leader
// submits it, based on flow data. The resulting log entry lists only the links whose findings
// changed, and no entry is written if nothing changed.
type ReportLinksRequest struct {
	Report links.Report `level:"3"`
}

// IsRequest marks the type as a request.
func (*ReportLinksRequest) IsRequest() {}

// DecideReportLinks evaluates a ReportLinksRequest.
func DecideReportLinks(s *policy.State, r *ReportLinksRequest, e policy.Entry) decision.Decision {
	report, today := r.Report, links.DayOf(e.At)
	endsEarly := report.Over && report.Day == today
	if report.Day <= 0 || report.Day > today || endsEarly {
		var vs decision.Violations
		vs.Add("report.day", "report a past day, or today's traffic so far", "%q is not a completed day: today is %s", report.Day, today)
		return decision.RefuseMalformed(vs)
	}
	if today-report.Day >= links.Kept {
		return decision.Observef(reason.NothingToDo, 0, "%s is too long ago: link usage is only recorded for the last %d days",
			report.Day, links.Kept)
	}
	c, news := s.Ledger().Compare(&report, linkPrefixes(s))
	if !news {
		return decision.Observef(reason.NothingToDo, 0, "this link usage is already recorded")
	}
	text := fmt.Sprintf("%s so far: traffic seen from %s", report.Day, format.Plural(len(c.Sending), "more link"))
	if report.Over {
		text = fmt.Sprintf("link usage of %s evaluated: %s changed", report.Day, format.Plural(c.Size(), "link"))
	}
	return decision.Decision{
		Verdict: record.Verdict{Kind: record.Merged, Reason: reason.Reason{Code: reason.LinksReported, Text: text}},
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
