package output

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxShownDays is the number of recent days in the usage table of a link.
const maxShownDays = 14

// LinkSummary prints how many links still send from their own address, and the state and due date
// of each address block.
func (p *Printer) LinkSummary(r *pb.GetLinkSummaryResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	n := r.GetLinks()
	sending := n.GetSending() + n.GetAgreed()
	all := sending + n.GetUnknown() + n.GetClean() + n.GetFiltered()
	sending += n.GetCutOff()
	if r.GetJudged() != "" || sending > 0 {
		text := fmt.Sprintf("%s of %s still send from their own address", formatThousands(int(sending)), format.Plural(int(all), "link"))
		if sending == 1 {
			text = fmt.Sprintf("1 of %s still sends from its own address", format.Plural(int(all), "link"))
		}
		if n.GetCutOff() > 0 {
			text += "; a denying filter cuts off " + formatThousands(int(n.GetCutOff()))
		}
		if n.GetAgreed() > 0 {
			text += fmt.Sprintf("; %s with an agreed date", formatThousands(int(n.GetAgreed())))
		}
		if n.GetUnknown() > 0 {
			text += fmt.Sprintf("; %s with unknown usage", formatThousands(int(n.GetUnknown())))
		}
		p.printWrapped(bold, "%s.", text)
	}
	if d := nextDueBlock(r.GetBlocks()); d != nil {
		style := normal
		if isDue(d.GetDue(), p.Now) {
			style = red
		}
		p.printWrapped(style, "%s is due %s%s.", d.GetName(), p.describeDueDate(d.GetDue()), blockedByClause(d))
	}
	if r.GetProblem() != "" {
		p.Caution(strings.TrimSuffix(r.GetProblem(), ".") + ".")
	}
	p.Sentence("")
	t := &table{
		head: []string{"BLOCK", "DUE", "SEND", "AGREED", "UNKNOWN", "CLEAN", "FILTERED", "STATE"}, emptyText: "No protected block has links.",
		truncatable: []string{"STATE", "BLOCK"},
	}
	for _, b := range r.GetBlocks() {
		n, due := b.GetLinks(), cell{text: orDash(b.GetDue())}
		if !isBlockUnused(b) && isDue(b.GetDue(), p.Now) {
			due.style = red
		}
		t.add(cell{b.GetName(), bold}, due, countCell(n.GetSending()), countCell(n.GetAgreed()), countCell(n.GetUnknown()), countCell(n.GetClean()), countCell(n.GetFiltered()),
			cell{text: describeBlockState(b)})
	}
	p.printTable(t)
	if r.GetJudged() != "" {
		p.Sentence("Link usage is evaluated up to %s.", r.GetJudged())
	}
	p.warnIfStale(r.GetRead())
	return nil
}

func countCell(n uint32) cell { return cell{text: formatThousands(int(n))} }

// isBlockUnused reports whether the address block is free, which means that none of its links still
// sends from its own address or has unknown usage. Links behind a filter are not counted, although
// they may still send.
func isBlockUnused(b *pb.LinkBlock) bool {
	n := b.GetLinks()
	return b.GetHeldBack()+n.GetSending()+n.GetAgreed()+n.GetUnknown() == 0
}

// nextDueBlock returns the address block with the earliest due date among those that are still in
// use, or nil if none of them has a due date.
func nextDueBlock(blocks []*pb.LinkBlock) *pb.LinkBlock {
	var out *pb.LinkBlock
	for _, b := range blocks {
		if isBlockUnused(b) || b.GetDue() == "" {
			continue
		}
		if out == nil || b.GetDue() < out.GetDue() {
			out = b
		}
	}
	return out
}

// isDue reports whether day, a date such as 2027-01-31, is today or earlier in UTC. It returns
// false if day is empty.
func isDue(day string, now time.Time) bool {
	return day != "" && day <= now.UTC().Format(time.DateOnly)
}

// describeDueDate formats a due date with its distance from today, such as "on 2027-01-31 (in 3 days)".
// It returns an invalid date unchanged.
func (p *Printer) describeDueDate(day string) string {
	t, err := time.Parse(time.DateOnly, day)
	if err != nil {
		return day
	}
	switch days := int(t.Sub(p.Now.UTC().Truncate(24*time.Hour)).Hours()) / 24; {
	case days == 0:
		return "today"
	case days < 0:
		return fmt.Sprintf("on %s (%s late)", day, format.Plural(-days, "day"))
	default:
		return fmt.Sprintf("on %s (in %s)", day, format.Plural(days, "day"))
	}
}

// blockedByClause returns a clause that names the customers who still send from the block, or "" if
// there are none.
func blockedByClause(b *pb.LinkBlock) string {
	if len(b.GetHeldBackBy()) == 0 {
		return ""
	}
	return ", and blocked by " + joinFirstNames(b.GetHeldBackBy(), int(b.GetHeldBack()))
}

// joinFirstNames joins up to three of the names, and appends how many of the total are omitted.
func joinFirstNames(names []string, total int) string {
	const shown = 3
	if len(names) > shown {
		names = names[:shown]
	}
	text := strings.Join(names, ", ")
	if more := total - len(names); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// CountingDays is the waiting period, in days, before a filter that denies traffic from an address
// block can be printed. For this long, a filter that only counts packets must have been installed,
// and the block's links must have been unused.
const CountingDays = 14

// EarliestDenyFilterDate returns the earliest date for a denying filter, which is CountingDays days after the
// start of the waiting period. The argument day is that start. Both dates have the form 2027-01-31.
func EarliestDenyFilterDate(day string) string {
	t, err := time.Parse(time.DateOnly, day)
	if err != nil {
		return "9999-12-31" // Without a recorded day, the waiting period never ends.
	}
	return t.AddDate(0, 0, CountingDays).Format(time.DateOnly)
}

// describeBlockState returns the text of the STATE column for an address block. If customers still
// send from the block, the text names them. Otherwise it states since when the block has been
// unused, and which filter is installed or from when one can be.
func describeBlockState(b *pb.LinkBlock) string {
	clean := b.GetCleanSince()
	unknown := b.GetLinks().GetUnknown()
	counting := b.GetFilter() == "counting"
	var parts []string
	switch {
	case len(b.GetHeldBackBy()) > 0 && b.GetFilter() == "denying":
		return "its filter cuts off " + joinFirstNames(b.GetHeldBackBy(), int(b.GetHeldBack()))
	case len(b.GetHeldBackBy()) > 0:
		return "blocked by " + joinFirstNames(b.GetHeldBackBy(), int(b.GetHeldBack()))
	case clean != "":
		parts = append(parts, "free since "+clean)
	case unknown > 0:
		parts = append(parts, formatThousands(int(unknown))+" unknown")
	}
	switch {
	case counting && clean != "":
		parts = append(parts, "denying filter from "+max(EarliestDenyFilterDate(clean), EarliestDenyFilterDate(b.GetFilterSince())))
	case counting, b.GetFilter() == "denying":
		parts = append(parts, b.GetFilter()+" filter since "+b.GetFilterSince())
	}
	return orDash(strings.Join(parts, "; "))
}

// linkUseName returns the one-word name of a link's state, as the --use flag accepts it.
func linkUseName(u pb.LinkUse) string {
	return strings.ToLower(strings.TrimPrefix(u.String(), "LINK_USE_"))
}

// linkUseStyle returns the colour for a link's state, which highlights links that still send.
func linkUseStyle(u pb.LinkUse) cellStyle {
	switch u {
	case pb.LinkUse_LINK_USE_SENDING:
		return red
	case pb.LinkUse_LINK_USE_AGREED:
		return yellow
	case pb.LinkUse_LINK_USE_CLEAN, pb.LinkUse_LINK_USE_FILTERED:
		return green
	default:
		return normal
	}
}

// Links prints a list of links, page by page as the pages arrive.
func (p *Printer) Links(pages iter.Seq2[*pb.ListLinksResponse, error]) error {
	if p.Format != Table {
		return printEncodedPages(p, pages, func(_, now *pb.ListLinksResponse) *pb.ListLinksResponse {
			return &pb.ListLinksResponse{Total: now.GetTotal(), Read: now.GetRead()}
		})
	}
	t := &table{
		head: []string{"LINK", "CUSTOMER", "BLOCK", "STATE", "SINCE", "SENDS", "SERVICES", "EMAIL"}, emptyText: "No links.",
		optional: []string{"EMAIL", "BLOCK", "SINCE"}, truncatable: []string{"CUSTOMER", "SERVICES", "BLOCK"},
	}
	var last *pb.ListLinksResponse
	for r, err := range pages {
		if err != nil {
			return err
		}
		for _, l := range r.GetLinks() {
			state := cell{linkUseName(l.GetUse()), linkUseStyle(l.GetUse())}
			if l.GetAgreed() != "" && l.GetUse() == pb.LinkUse_LINK_USE_AGREED {
				state.text = "agreed until " + l.GetAgreed()
			}
			letter := l.GetUnsentLetter()
			if letter != "" {
				t.optional = []string{"BLOCK", "SINCE"} // An unsent email must show on a narrow terminal.
			} else if l.GetLastLetter() != nil {
				letter = l.GetLastLetter().AsTime().Format(time.DateOnly)
			}
			since := l.GetSince()
			if l.GetSinceOrEarlier() {
				since = "≤" + since
			}
			t.add(cell{l.GetPrefix(), bold}, cell{text: orDash(cmp.Or(l.GetCustomerName(), l.GetCustomer()))}, cell{text: orDash(l.GetBlock())}, state,
				cell{text: orDash(since)}, cell{text: orDash(linkRate(l))}, cell{text: firstAndCount(l.GetServices())}, cell{text: orDash(letter)})
		}
		p.flushRows(t)
		last = r
	}
	p.printTable(t)
	p.warnIfStale(last.GetRead())
	return nil
}

// linkRate formats the mean rate of a link, and notes if it is a lower bound or an inbound rate.
func linkRate(l *pb.LinkRecord) string {
	rate := format.RateIfKnown(l.GetBitsPerSecond())
	switch l.GetRateBasis() {
	case "unscaled":
		return "at least " + rate
	case "inbound":
		return rate + " inbound"
	}
	return rate
}

// LinkRecord prints the details of one link, with its renumbering plan, daily usage and events.
func (p *Printer) LinkRecord(r *pb.GetLinkResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	l := r.GetLink()
	p.printField("link", l.GetPrefix())
	p.printField("customer", idWithName(l.GetCustomer(), l.GetCustomerName()))
	p.printField("at", strings.TrimSpace(l.GetPe()+" "+l.GetInterface()))
	block := l.GetBlock()
	if l.GetDue() != "" {
		block += ", due " + p.describeDueDate(l.GetDue())
	}
	p.printField("block", block)
	state := linkUseName(l.GetUse())
	if l.GetSince() != "" {
		state += " since " + l.GetSince()
	}
	if l.GetSinceOrEarlier() {
		state += " or earlier"
	}
	p.printStyledField("state", cell{state, linkUseStyle(l.GetUse())})
	p.printField("sent last", l.GetLastSent())
	p.printField("sends", linkRate(l))
	p.printField("services", strings.Join(l.GetServices(), ", "))
	if l.GetCleanDays() > 0 {
		p.printField("clean for", format.Plural(int(l.GetCleanDays()), "day"))
	}
	p.printField("note", l.GetNote())
	var attacks []string
	for _, a := range slices.Backward(l.GetAttacks()) {
		attacks = append(attacks, strings.Join([]string{a.GetDay(), a.GetVector(), format.RateIfKnown(a.GetPeakBitsPerSecond())}, " "))
	}
	p.printListField("attacked", attacks, maxBriefLines)
	if l.GetLetters() > 0 {
		p.printField("emails", fmt.Sprintf("%d, the last on %s", l.GetLetters(), l.GetLastLetter().AsTime().Format(time.DateOnly)))
	}
	if status := l.GetUnsentLetter(); status != "" {
		p.printStyledField("last email", cell{status + ", not sent", yellow})
	}
	if plan := r.GetPlan(); plan != nil {
		p.printField("owner", plan.GetOwner())
		p.printField("done by", plan.GetDeadline())
		p.printField("moves to", strings.Join(plan.GetMovesTo(), ", "))
		p.printField("notes", plan.GetNotes())
	}
	p.printLinkDays(r.GetDays())
	for i, ev := range r.GetEvents() {
		if i == 0 {
			p.Sentence("")
		}
		when, at := p.formatTime(ev.GetAt()), ev.GetAt().AsTime()
		if at.Equal(at.Truncate(24 * time.Hour)) {
			// Events from flows and emails have a date but no time of day.
			when = at.Format(time.DateOnly)
		}
		p.printField("event", fmt.Sprintf("%s %s: %s", when, ev.GetBy(), ev.GetText()))
	}
	p.warnIfStale(r.GetRead())
	return nil
}

// printLinkDays prints a table of the traffic that a link sent on its most recent days.
func (p *Printer) printLinkDays(days []*pb.LinkDay) {
	if len(days) == 0 {
		return
	}
	p.Sentence("")
	t := &table{head: []string{"DAY", "SENT", "MEAN"}, truncatable: []string{"SENT"}}
	for _, d := range days[max(0, len(days)-maxShownDays):] {
		switch {
		case d.GetUnknown() != "":
			t.add(plainCells(d.GetDay(), "unknown: "+d.GetUnknown(), "-")...)
		case d.GetBytes() == 0:
			t.add(plainCells(d.GetDay(), "nothing", "-")...)
		default:
			t.add(plainCells(d.GetDay(), formatBytes(d.GetBytes()), format.RateIfKnown(d.GetBytes()*8/86400))...)
		}
	}
	p.printTable(t)
}

// formatBytes formats a number of bytes with a decimal unit and up to three significant digits.
func formatBytes(n float64) string {
	units := []string{"B", "kB", "MB", "GB", "TB"}
	for n >= 999.5 && len(units) > 1 {
		n, units = n/1000, units[1:]
	}
	return fmt.Sprintf("%.3g %s", n, units[0])
}

// idWithName returns "id (name)", or just id if name is empty or the same as id.
func idWithName(id, name string) string {
	if name == "" || name == id {
		return id
	}
	return fmt.Sprintf("%s (%s)", id, name)
}

// LinkEmails prints which customers receive an email about their links, and which do not. A
// preview also shows the full text of the first email.
func (p *Printer) LinkEmails(r *pb.NotifyLinksResponse, preview bool) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	t := &table{head: []string{"CUSTOMER", "EMAIL", "TO"}, emptyText: "No customers to email."}
	for _, l := range r.GetLetters() {
		t.add(cell{l.GetCustomer(), bold}, cell{text: l.GetKind()}, cell{text: firstAndCount(l.GetTo())})
	}
	p.printTable(t)
	if len(r.GetWithout()) > 0 {
		p.Sentence("")
		p.Sentence("No email to:")
		for _, w := range r.GetWithout() {
			WriteWrapped(p.W, "  ", w, p.width())
		}
	}
	if n := len(r.GetLetters()); preview && n > 0 {
		l := r.GetLetters()[0]
		p.Sentence("\nThe email to %s:\n\nTo: %s\nSubject: %s\n\n%s", l.GetCustomer(), strings.Join(l.GetTo(), ", "), l.GetSubject(), strings.TrimSpace(l.GetText()))
	}
	switch emails := format.Plural(len(r.GetLetters()), "email"); {
	case r.GetProblem() != "":
		p.Sentence("")
		p.printWrapped(yellow, "Nothing was sent, and --send would fail: %s.", r.GetProblem())
	case len(r.GetLetters()) == 0:
	case preview:
		p.Sentence("\nNothing was sent. To send %s add --send --reason \"…\".", emails)
	default:
		p.Sentence("\nQueued %s for sending. To see the result: tidegate links list", emails)
	}
	if !preview {
		p.printWriteInfo(r.GetWrite())
	}
	return nil
}
