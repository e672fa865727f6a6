package mail

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/display/manual"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/record"
)

// linkHowTo is the page that shows customers how to send from their own addresses instead of a link
// address.
const linkHowTo = "docs/how-to/move-off-link-address.md"

// LinkMail is the data for the templates of emails about the use of link addresses.
type LinkMail struct {
	Customer string // the customer's name
	Kind     string // "first", "reminder" or "clean"
	Links    []Link // at most 20, largest sender first
	More     int    // number of links not listed
	// Agreed is the date by which the customer has agreed to stop sending. It is empty if there is
	// no agreement or the date has passed.
	Agreed string
	// Due is the earliest future deadline for vacating the address block of a link that still sends
	// traffic. It is empty if there is none.
	Due string
	// Stopped is the last date on which one of the links sent traffic, provided that each link has
	// had a day without traffic since then. Otherwise it is empty.
	Stopped string
	Page    string // URL of the instructions
}

// Link describes one of the customer's links in a LinkMail. Dates are in UTC.
type Link struct {
	Prefix string
	At     string // the operator's router and interface
	// Rate is the mean rate on Day, such as "412Mbps". It is empty if the link no longer sends.
	Rate string
	// Basis is "unscaled" if Rate is only a lower bound, and "inbound" if Rate is the traffic that
	// the link received instead of sent.
	Basis string
	// Day is the last date on which the link was seen sending.
	Day string
	// Since is the date on which the link started to send or, if it no longer sends, the date on
	// which it stopped.
	Since string
	// OrEarlier is true if that may have happened before Since, on days that were not evaluated.
	OrEarlier bool
	// Opens lists the services to which the link opens connections, such as "tcp/443".
	Opens []string
	// Serves lists the services that run on the link's address, such as "udp/4500".
	Serves []string
}

// linkMailData returns the template data for an email of the given kind about c's links, from the
// current ledger.
func linkMailData(s *policy.State, c *inventory.Customer, kind string) LinkMail {
	m := LinkMail{Customer: customerName(c), Kind: kind, Page: manual.URL(linkHowTo)}
	today, due := links.DayOf(s.At()), links.Day(0)
	if plan := s.LinkPlan(c.ID); plan.Deadline >= today {
		m.Agreed = plan.Deadline.String()
	}
	all := slices.SortedStableFunc(s.Links(c.ID), func(a, b *record.Link) int {
		return int(min(max(int64(b.Finding.Last.Bytes)-int64(a.Finding.Last.Bytes), -1), 1))
	})
	for _, l := range all {
		sends := l.Finding.Stage == links.StageSending
		if sends == (kind == record.LetterClean) {
			continue
		}
		d := s.LinkBlock(l.Block).Due
		isEarliest := due == 0 || d < due
		if sends && d > today && isEarliest {
			due, m.Due = d, d.String()
		}
		if len(m.Links) == maxListed {
			m.More++
			continue
		}
		one := Link{Prefix: l.Prefix.String(), At: cleanLine(l.Document.PE+" "+l.Document.Interface, maxName), Since: l.Finding.Since.String()}
		one.OrEarlier = s.Ledger().MayHaveBegunEarlier(l.Record, l.Finding)
		if sends {
			one.Rate, one.Day = format.Rate(float64(l.Finding.Last.Bytes)*8/(24*time.Hour).Seconds()), l.Finding.Last.Day.String()
			one.Basis = l.Finding.Last.Basis
			for _, service := range l.Record.Services {
				if on, ok := format.ParseLinkService(service); ok {
					one.Serves = append(one.Serves, on)
				} else {
					one.Opens = append(one.Opens, service)
				}
			}
		}
		m.Links = append(m.Links, one)
	}
	m.Stopped = lastSendingDay(all).String()
	return m
}

// lastSendingDay returns the last day on which one of the links sent traffic, or 0 if one of them
// may still be sending.
func lastSendingDay(all []*record.Link) (last links.Day) {
	for _, l := range all {
		if l.Finding.Stage != links.StageSending {
			continue
		}
		if l.Finding.CleanDays == 0 {
			return 0
		}
		last = max(last, l.Finding.Last.Day)
	}
	return last
}

// RenderLinkMail renders the email of the given kind about a customer's links.
func (t *Texts) RenderLinkMail(s *policy.State, c *inventory.Customer, kind string, log *slog.Logger) Text {
	return t.links.render(c.Mail.Language, linkMailData(s, c, kind), log)
}

// newLinkMail converts a queued letter about links into an email with its due time and Message-ID.
func (c *Config) newLinkMail(s *policy.State, l *links.Letter) *customerMail {
	out := &customerMail{due: l.Queued, link: l, to: l.Address}
	customer, ok := s.Customer(inventory.CustomerID(l.Customer))
	if !ok {
		customer, out.to = &inventory.Customer{ID: inventory.CustomerID(l.Customer)}, ""
	}
	out.customer = customer
	if c.Zone != nil && l.Kind != record.LetterAttack {
		// An email about an unmitigated attack is urgent, so it ignores quiet hours.
		if until, quiet := customer.Mail.Quiet(l.Queued.In(c.Zone)); quiet {
			out.due = until
		}
	}
	kind := l.Kind
	if kind == record.LetterAttack {
		kind += " " + l.Attack.Link.String()
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q links %q %s %s %q", c.Cluster, l.Customer, kind, l.Day, l.Address))
	out.id = hex.EncodeToString(sum[:16]) + "@" + c.Domain()
	return out
}

// isLinkMailOutdated reports whether a queued email about links is no longer true. Either it states
// that link addresses send traffic although none does any more, or it states the opposite although
// one does.
func isLinkMailOutdated(s *policy.State, l *customerMail) bool {
	if l.link.Kind == record.LetterAttack {
		return false
	}
	sends := false
	for link := range s.Links(l.customer.ID) {
		sends = sends || link.Finding.Stage == links.StageSending
	}
	return sends == (l.link.Kind == record.LetterClean)
}

// linkMailSamples returns sample data of each kind, for validating the templates about links.
func linkMailSamples() []LinkMail {
	sends := Link{
		Prefix: "198.51.100.48/31", At: "pe2 xe-0/0/8", Rate: "412Mbps", Day: "2026-12-20", Since: "2026-11-02", Opens: []string{"tcp/443", "udp/53"}, Serves: []string{"udp/4500"},
	}
	first := LinkMail{Customer: "University A", Kind: record.LetterFirst, Links: []Link{sends}, Page: manual.URL(linkHowTo)}
	due := first
	agreed := first
	done := first
	due.Due, due.More = "2027-03-31", 3
	agreed.Kind, agreed.Agreed = record.LetterReminder, "2027-01-31"
	done.Kind, done.Links = record.LetterClean, []Link{{Prefix: sends.Prefix, Since: "2026-12-10"}}
	return []LinkMail{first, due, agreed, done}
}
