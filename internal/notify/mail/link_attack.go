package mail

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
)

// Attacks provides the attacks that detectors report. *incident.Store implements it.
type Attacks interface {
	Attacks(s *policy.State, now time.Time) []*incident.SignalRecord
	Changed() <-chan struct{}
}

// LinkAttackMail is the data for the templates of emails about an attacked link.
type LinkAttackMail struct {
	Customer string // the customer's name
	Link     string // the link's prefix
	Began    string
	Vector   string // empty if unknown
	Rate     string // empty if unknown
	// Filtered is true if an ACL on the edge routers covers the link.
	Filtered bool
}

// watchLinkAttacks records attacks on links in the raft log while this node is the leader. It also
// runs without a mail server, because reports list these attacks.
func (s *Sender) watchLinkAttacks(ctx context.Context) {
	for ctx.Err() == nil {
		changed := s.deps.Attacks.Changed()
		if _, leads, _ := s.deps.Cluster.Leader(); leads {
			st := s.deps.Cluster.State()
			for _, a := range attackedLinks(s.deps.Attacks.Attacks(st, time.Now())) {
				// Attacks are written one at a time, so that each is checked against the limit for
				// its customer.
				st = s.deps.Cluster.State()
				if len(st.LinkAttackChanges(a, links.DayOf(st.At()))) > 0 && !s.writeToLog(ctx, &decide.MailedRequest{Attack: a}) {
					break
				}
			}
		}
		waitForUpdate(ctx, changed, maxCheckInterval)
	}
}

// attackedLinks returns, for each link, the largest current attack whose mitigation was refused
// because it targets the link.
func attackedLinks(all []*incident.SignalRecord) []links.Attack {
	var out []links.Attack
	index := make(map[netip.Prefix]int)
	for _, a := range all {
		if !a.Link.IsValid() || a.Verdict.Reason.Code != reason.TargetProtected || time.Since(a.Last) > incident.ReportValidity {
			continue
		}
		one := links.Attack{Link: a.Link, Began: a.First.UTC(), Vector: string(a.Vector), BitsPerSecond: uint64(min(a.Bits, 1<<62))}
		if i, ok := index[a.Link]; !ok {
			index[a.Link] = len(out)
			out = append(out, one)
		} else if one.BitsPerSecond > out[i].BitsPerSecond {
			out[i] = one
		}
	}
	slices.SortFunc(out, func(a, b links.Attack) int { return a.Link.Compare(b.Link) })
	return out
}

func linkAttackMailData(s *policy.State, l *customerMail, zone *time.Location) LinkAttackMail {
	a := l.link.Attack
	_, filtered := s.FilteredUpstream(a.Link)
	return LinkAttackMail{
		Customer: customerName(l.customer), Link: a.Link.String(), Began: formatTime(a.Began, zone), Vector: strings.ReplaceAll(a.Vector, "_", " "),
		Rate: format.RateIfKnown(float64(a.BitsPerSecond)), Filtered: filtered,
	}
}

func linkAttackSamples() []LinkAttackMail {
	m := LinkAttackMail{Customer: "University A", Link: "198.51.100.48/31", Began: "2026-12-01 03:02 UTC"}
	known := m
	known.Vector = "udp flood"
	known.Rate = "2Gbps"
	known.Filtered = true
	return []LinkAttackMail{m, known}
}
