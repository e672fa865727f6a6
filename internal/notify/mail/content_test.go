package mail

import (
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

var link = netip.MustParsePrefix("203.0.113.252/31")

// startAttackMitigation starts a manual mitigation that limits DNS amplification traffic to target
// to 8 Mbit/s.
func (w *fixture) startAttackMitigation(target string) {
	w.t.Helper()
	w.write(&decide.StartRequest{
		Targets: []netip.Prefix{netip.MustParsePrefix(target)}, Vector: "dns_amplification", Match: flowspec.Match{Family: flowspec.IPv4},
		Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}, Lifetime: 24 * time.Hour,
	})
}

// blockScanner starts a mitigation without a vector that discards the traffic from one source
// address, on behalf of the given principal.
func (w *fixture) blockScanner(by record.Principal) {
	w.t.Helper()
	match, err := flowspec.NewMatch(flowspec.IPv4, flowspec.Source(netip.MustParsePrefix("198.51.100.200/32")))
	if err != nil {
		w.t.Fatal(err)
	}
	out, err := w.Node("n1").Write(w.t.Context(), controller.Command{By: by, Reason: "scanner", Request: &decide.StartRequest{
		Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.7/32")}, Match: match, Action: attack.Action{Kind: attack.Discard}, Lifetime: 24 * time.Hour,
	}})
	if err != nil || out.Decision.Verdict.Kind != record.Mitigated {
		w.t.Fatalf("starting the mitigation: error %v, verdict %+v; want no error and Mitigated", err, out.Decision.Verdict)
	}
}

// TestMailWordingMatchesKindOfMitigation checks the English and French mails for misleading
// statements. A plain filter rule is not called an attack, a split rate limit shows the total rate,
// and the end of one mitigation does not imply that all rules have ended.
func TestMailWordingMatchesKindOfMitigation(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name   string
		do     func(*fixture)
		last   bool     // if true, the notices of M1 are omitted
		en, fr []string // phrases that the mail must contain in each language
		lacks  []string // phrases that it must not contain
	}{
		{
			name: "an operator's rule", do: func(w *fixture) { w.blockScanner("operator/ann") },
			en: []string{"Filter rule active", "src 198.51.100.200/32", "2026-12-02 12:00 UTC"}, fr: []string{"Règle de filtrage active", "src 198.51.100.200/32"},
			lacks: []string{"Attack", "an attack", "Attaque", "une attaque"},
		},
		{
			name: "the customer's rule", do: func(w *fixture) { w.blockScanner("customer/uni-a/bob") },
			en: []string{"Your filter rule is active"}, fr: []string{"Votre règle de filtrage est active"}, lacks: []string{"Attack", "an attack", "Attaque", "une attaque"},
		},
		{
			name: "a rate limit that is split around a link", do: func(w *fixture) { w.startAttackMitigation("203.0.113.0/24") },
			en: []string{"(rate 8Mbps per", "proto udp sport 53"}, fr: []string{"(rate 8Mbps par"}, lacks: []string{"kbps"},
		},
		{
			name: "a mitigation ends while another rule remains", last: true, do: func(w *fixture) {
				w.blockScanner("operator/ann")
				w.startAttackMitigation("203.0.113.10/32")
				w.write(&decide.WithdrawRequest{ID: 2})
			},
			en: []string{"Mitigation ended", "Other rules remain active"}, fr: []string{"D'autres règles restent actives"}, lacks: []string{"We are mitigating", "no longer", "plus votre"},
		},
	} {
		for language, has := range map[string][]string{"en": row.en, "fr": row.fr} {
			t.Run(row.name+"/"+language, func(t *testing.T) {
				t.Parallel()
				w := newFixture(t, func(c *inventory.Customer) {
					c.Mail.Language, c.Links, c.SelfService = language, []inventory.Link{{Prefix: link}}, []inventory.SelfService{"start"}
				})
				row.do(w)
				c, _ := w.State().Customer("uni-a")
				notices := slices.DeleteFunc(slices.Collect(w.State().Notices()), func(n *record.Waiting) bool { return row.last && n.Mitigation.ID == 1 })
				texts, err := LoadTemplates("", "")
				if err != nil {
					t.Fatal(err)
				}
				text := texts.renderMail(w.State(), &customerMail{customer: c, notices: notices, hasActiveMitigation: true}, time.UTC, slog.New(slog.DiscardHandler))
				got := text.Subject + "\n" + text.Body
				for _, want := range has {
					if !strings.Contains(got, want) {
						t.Errorf("mail lacks %q:\n%s", want, got)
					}
				}
				for _, wrong := range row.lacks {
					if strings.Contains(got, wrong) {
						t.Errorf("mail contains %q, want it omitted:\n%s", wrong, got)
					}
				}
			})
		}
	}
}

// linkFlood is a source of attacks that always reports one ongoing attack on the link, whose
// mitigation was refused because the link is protected.
type linkFlood struct{ bits atomic.Uint64 }

func (*linkFlood) Changed() <-chan struct{} { return nil }

func (f *linkFlood) Attacks(s *policy.State, now time.Time) []*incident.SignalRecord {
	return []*incident.SignalRecord{{
		First: s.At(), Last: now, Vector: "udp_flood", Bits: float64(f.bits.Load()), Customer: "uni-a", Link: link,
		Verdict: record.Verdict{Kind: record.Refused, Reason: reason.Reason{Code: reason.TargetProtected}},
	}}
}

// TestLinkAttackIsMailedOnceAndPeakIsRecorded checks that each contact gets one mail about an
// ongoing attack on a link address, and that the attack's record keeps the peak rate.
func TestLinkAttackIsMailedOnceAndPeakIsRecorded(t *testing.T) {
	t.Parallel()
	faketime.Test(t, func(t *testing.T) {
		w, s, flood := newFixture(t, func(c *inventory.Customer) { c.Links = []inventory.Link{{Prefix: link}} }), &fakeSMTPServer{}, &linkFlood{}
		flood.bits.Store(2e9)
		sender := w.newSender("n1", s, "127.0.0.1:25")
		sender.deps.Attacks = flood
		var running sync.WaitGroup
		running.Go(func() { _ = sender.Run(t.Context()) }) // Run never returns an error.
		t.Cleanup(running.Wait)
		w.advanceTime(time.Minute)
		s.mu.Lock()
		if len(s.mails) != 2 || s.mails[0].Header.Get("Subject") != "Attack on the link of University A: not mitigated" {
			t.Errorf("mails = %v, want 2, the first with the subject \"Attack on the link of University A: not mitigated\"", s.mails)
		}
		s.mu.Unlock()
		s.drainRecipients()
		// The attack rises to 42 Gbit/s and then falls to 1 Gbit/s.
		for _, bits := range []uint64{42e9, 1e9} {
			flood.bits.Store(bits)
			w.advanceTime(time.Minute)
		}
		records := slices.Collect(w.State().LinkAttacks("uni-a"))
		if again := s.drainRecipients(); len(again) > 0 || len(records) != 1 || records[0].Attack.BitsPerSecond != 42e9 {
			t.Errorf("got further mail to %v and records %v, want no mail and one record with 42 Gbit/s", again, records)
		}
		if others := slices.Collect(w.State().Letters("uni-a")); len(others) > 0 {
			t.Errorf("Letters() = %v, want none, because mails about an attack are not about link usage", others)
		}
	})
}

// TestMailStatesStatusOfItsOwnIncident checks that a mail describes the incident's status only if
// the mail's mitigation, M1, belongs to that incident.
func TestMailStatesStatusOfItsOwnIncident(t *testing.T) {
	t.Parallel()
	w := newFixture(t, func(*inventory.Customer) {})
	w.startAttackMitigation("203.0.113.10/32")
	c, _ := w.State().Customer("uni-a")
	texts, err := LoadTemplates("", "")
	if err != nil {
		t.Fatal(err)
	}
	for status, want := range map[string]string{
		incident.Protected: "Status: protected", incident.NeedsYou: "may still be affected", incident.Over: "since 2026-12-01 12:00",
	} {
		for id, stated := range map[string]bool{"M1": true, "M2": false} {
			in := &pb.Incident{
				Kind: pb.IncidentKind_INCIDENT_KIND_ATTACK, Status: status, Mitigations: []string{id}, QuietSince: timestamppb.New(w.State().At()),
			}
			l := &customerMail{customer: c, notices: slices.Collect(w.State().Notices()), incident: in}
			if body := texts.renderMail(w.State(), l, time.UTC, slog.New(slog.DiscardHandler)).Body; strings.Contains(body, want) != stated {
				t.Errorf("status %s, incident of %s: body contains %q = %t, want %t:\n%s", status, id, want, !stated, stated, body)
			}
		}
	}
}

// TestClosingMailIsDueAfterLastWithdrawal checks that the mail about the end of a mitigation is due
// after NoticeFirst only if the customer has no other active mitigation.
func TestClosingMailIsDueAfterLastWithdrawal(t *testing.T) {
	t.Parallel()
	w := newFixture(t, func(*inventory.Customer) {})
	w.startAttackMitigation("203.0.113.10/32")
	w.startAttackMitigation("203.0.113.20/32")
	w.Advance(time.Hour)
	closes := func(l *customerMail) bool { return l.notices[0].Kind == record.NoticeOver }
	// M1 is withdrawn while M2 is still active, and then M2 is withdrawn.
	for i, want := range []bool{false, true} {
		w.write(&decide.WithdrawRequest{ID: record.MitigationID(i + 1)})
		w.Advance(record.NoticeFirst + time.Second)
		w.write(&decide.LeaseRequest{})
		if got := slices.ContainsFunc((&Config{From: "noc@example.net"}).dueMails(w.State()), closes); got != want {
			t.Errorf("after %d withdrawals: closing mail is due = %v, want %v", i+1, got, want)
		}
	}
}
