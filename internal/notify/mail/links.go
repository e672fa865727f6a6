package mail

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
)

// linkPage is what customers are told to read: how to send from addresses of their own.
const linkPage = "https://github.com/tidegate/tidegate/blob/main/docs/how-to/move-off-link-address.md"

// LinkMail is what templates of letters about links are given.
type LinkMail struct {
	Customer string // name
	Kind     string // first, reminder or clean
	Links    []Link // at most 20, those that send the most first
	More     int    // links beyond those
	Agreed   string // the day on which the customer means to be done; empty: nothing is agreed
	Due      string // the first day to come on which a block of these links has to be free; empty: there is none
	Stopped  string // the last day on which a link sent, if all have had a clean day since; else empty
	Page     string // address of a page that says how to change it
}

// Link is a link of the customer. Days are in UTC.
type Link struct {
	Prefix string
	At     string   // router and interface of the operator
	Rate   string   // mean of Day, such as "412Mbps"; empty: it does not send any more
	Basis  string   // "unscaled": Rate is a lower bound; "inbound": it is what the link received
	Day    string   // the last on which it was seen sending
	Since  string   // the first day on which it sent, or did not any more
	Opens  []string // what it opens connections to, such as "tcp/443"
	Serves []string // services on it, such as "udp/4500"
}

// aboutLinks is what a letter tells, as the ledger is now.
func aboutLinks(s *policy.State, c *inventory.Customer, kind string) LinkMail {
	m := LinkMail{Customer: nameOf(c), Kind: kind, Page: linkPage}
	today, due := links.DayOf(s.At()), links.Day(0)
	if plan := s.LinkPlan(c.ID); plan.Deadline >= today {
		m.Agreed = plan.Deadline.String()
	}
	all := slices.SortedStableFunc(s.Links(c.ID), func(a, b *policy.Link) int {
		return int(min(max(int64(b.Finding.Last.Bytes)-int64(a.Finding.Last.Bytes), -1), 1))
	})
	for _, l := range all {
		sends := l.Finding.Stage == links.StageSending
		if sends == (kind == policy.LetterClean) {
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
		one := Link{Prefix: l.Prefix.String(), At: clean(l.Document.PE+" "+l.Document.Interface, maxName), Since: l.Finding.Since.String()}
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
	m.Stopped = stopped(all).String()
	return m
}

// stopped returns the last day on which one of the links sent, or 0 if one may still be sending.
func stopped(all []*policy.Link) (last links.Day) {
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

// LinkLetter writes a letter to a customer about its links.
func (t *Texts) LinkLetter(s *policy.State, c *inventory.Customer, kind string, log *slog.Logger) Text {
	return t.links.write(c.Mail.Language, aboutLinks(s, c, kind), log)
}

// linkLetter is one letter about links to one address.
func (c *Config) linkLetter(s *policy.State, l *links.Letter) *letter {
	out := &letter{due: l.Queued, link: l, to: l.Address}
	customer, ok := s.Customer(inventory.CustomerID(l.Customer))
	if !ok {
		customer, out.to = &inventory.Customer{ID: inventory.CustomerID(l.Customer)}, ""
	}
	out.customer = customer
	if c.Zone != nil && l.Kind != policy.LetterAttack { // an unmitigated attack is urgent
		if until, quiet := customer.Mail.Quiet(l.Queued.In(c.Zone)); quiet {
			out.due = until
		}
	}
	kind := l.Kind
	if kind == policy.LetterAttack {
		kind += " " + l.Attack.Link.String()
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q links %q %s %s %q", c.Cluster, l.Customer, kind, l.Day, l.Address))
	out.id = hex.EncodeToString(sum[:16]) + "@" + c.Domain()
	return out
}

// isMoot reports whether a letter is not true any more: it says that links send, and none does by now, or the other way round.
func isMoot(s *policy.State, l *letter) bool {
	if l.link.Kind == policy.LetterAttack {
		return false
	}
	sends := false
	for link := range s.Links(l.customer.ID) {
		sends = sends || link.Finding.Stage == links.StageSending
	}
	return sends == (l.link.Kind == policy.LetterClean)
}

// linkSamples are letters of each kind.
func linkSamples() []LinkMail {
	sends := Link{
		Prefix: "198.51.100.48/31", At: "pe2 xe-0/0/8", Rate: "412Mbps", Day: "2026-12-20", Since: "2026-11-02", Opens: []string{"tcp/443", "udp/53"}, Serves: []string{"udp/4500"},
	}
	first := LinkMail{Customer: "University A", Kind: policy.LetterFirst, Links: []Link{sends}, Page: linkPage}
	due := first
	agreed := first
	done := first
	due.Due, due.More = "2027-03-31", 3
	agreed.Kind, agreed.Agreed = policy.LetterReminder, "2027-01-31"
	done.Kind, done.Links = policy.LetterClean, []Link{{Prefix: sends.Prefix, Since: "2026-12-10"}}
	return []LinkMail{first, due, agreed, done}
}
