package mail

import (
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// TestRenderMailSanitizesNameAndHidesInternals checks that a mail describes the mitigation without
// naming the operator, the operator's reason or the router. The customer's name is reduced to one
// line and truncated, so that it cannot inject headers.
func TestRenderMailSanitizesNameAndHidesInternals(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ name, customer, language, subject string }{
		{"English", "University A", "", "Attack on University A: mitigation active"},
		{"French", "Université A", "fr", "Attaque contre Université A : protection active"},
		{"a language without a template", "University A", "de", "Attack on University A: mitigation active"},
		{"markup", "<script>alert(1)</script>", "", "Attack on <script>alert(1)</script>: mitigation active"},
		{"a header", "A\r\nBcc: all@example.net", "", "Attack on A Bcc: all@example.net: mitigation active"},
		{"long", strings.Repeat("é", 200), "", "Attack on " + strings.Repeat("é", 79) + "…: mitigation active"},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t, func(c *inventory.Customer) { c.Mail.Language = row.language })
			w.startAttackMitigation("203.0.113.10/32")
			notices := slices.Collect(w.State().Notices())
			c, _ := w.State().Customer("uni-a")
			named := *c
			named.Name = row.customer
			texts, err := LoadTemplates("", "")
			if err != nil {
				t.Fatal(err)
			}
			got := texts.renderMail(w.State(), &customerMail{customer: &named, notices: notices}, time.UTC, slog.New(slog.DiscardHandler))
			if got.Subject != row.subject {
				t.Errorf("subject %q, want %q", got.Subject, row.subject)
			}
			for _, text := range []string{"203.0.113.10/32", "2026-12-01 12:00 UTC", "rate 8Mbps", "M1"} {
				if !strings.Contains(got.Body, text) {
					t.Errorf("body lacks %q:\n%s", text, got.Body)
				}
			}
			// In the fixture, operator/ann gives the reason "asked by the school", and edge1 is the
			// router.
			for _, text := range []string{"ann", "school", "edge1", "<no value>"} {
				if strings.Contains(got.Body, text) {
					t.Errorf("body contains %q, want it omitted:\n%s", text, got.Body)
				}
			}
		})
	}
}

// TestTemplateOfEarlierVersionStillRenders checks that a custom template that uses only the
// original template fields is still accepted, and yields the same text.
func TestTemplateOfEarlierVersionStillRenders(t *testing.T) {
	t.Parallel()
	const text = "Subject: Attack on {{.Customer}}\n\n{{.Over}} {{.AttackOver}} {{.CutOff}} {{.More}}\n" +
		"{{range .Attacks}}{{.ID}};{{list .Targets}};{{.More}};{{.Began}};{{.Ended}};{{.End}};{{.Why}};{{.Action}};{{.Rules}};" +
		"{{.CutOff}};{{.Provider}}{{end}}\n"
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "en.tmpl"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	texts, err := LoadTemplates(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	w := newFixture(t, func(*inventory.Customer) {})
	w.startAttackMitigation("203.0.113.10/32")
	customer, _ := w.State().Customer("uni-a")
	l := &customerMail{customer: customer, notices: slices.Collect(w.State().Notices())}
	got := texts.renderMail(w.State(), l, time.UTC, slog.New(slog.DiscardHandler))
	want := Text{
		Subject: "Attack on " + customer.Name,
		Body:    "false false false 0\nM1;203.0.113.10/32;0;2026-12-01 12:00 UTC;;;;rate;rate 8Mbps;false;\n",
	}
	if got != want {
		t.Errorf("renderMail() = %q, want %q", got, want)
	}
}

// TestWithdrawalIsNotMailedAsEndOfAttack checks that a withdrawal sets Mail.Over but not
// Mail.AttackOver, because the attack may continue.
func TestWithdrawalIsNotMailedAsEndOfAttack(t *testing.T) {
	t.Parallel()
	w := newFixture(t, nil)
	w.startRateLimit("203.0.113.10/32")
	w.write(&decide.WithdrawRequest{ID: 1})
	c, _ := w.State().Customer("uni-a")
	m := mitigationMailData(w.State(), &customerMail{customer: c, notices: slices.Collect(w.State().Notices())}, nil)
	if !m.Over || m.AttackOver || len(m.Attacks) != 1 || m.Attacks[0].Why != "it was withdrawn" {
		t.Errorf("mitigationMailData() = %+v, want Over, not AttackOver, and one attack with Why \"it was withdrawn\"", m)
	}
}

// TestFalseAlarmMailOmitsVector checks that the mail about a mitigation that was withdrawn as
// legitimate traffic calls it a false alarm, and does not name the attack vector.
func TestFalseAlarmMailOmitsVector(t *testing.T) {
	t.Parallel()
	w := newFixture(t, nil)
	if err := w.Put(&policy.PutLevel{Level: policy.LevelMax}); err != nil {
		t.Fatal(err)
	}
	w.startAttackMitigation("203.0.113.10/32")
	w.write(&decide.WithdrawRequest{ID: 1, LegitimateFor: time.Hour})
	texts, err := LoadTemplates("", "")
	if err != nil {
		t.Fatal(err)
	}
	for language, words := range map[string]string{"en": "false alarm", "fr": "fausse alerte"} {
		c, _ := w.State().Customer("uni-a")
		reader := *c
		reader.Mail.Language = language
		got := texts.renderMail(w.State(), &customerMail{customer: &reader, notices: slices.Collect(w.State().Notices())}, time.UTC, slog.New(slog.DiscardHandler))
		if !strings.Contains(strings.ToLower(got.Subject), words) || !strings.Contains(got.Body, words) || strings.Contains(got.Body, "amplification") {
			t.Errorf("language %s: renderMail() = %+v, want %q in the subject and the body, and no \"amplification\" in the body", language, got, words)
		}
	}
}

// TestUpstreamBlackholeMailNamesProvider checks that the mail about an upstream blackhole names the
// provider, and states that the addresses are unreachable.
func TestUpstreamBlackholeMailNamesProvider(t *testing.T) {
	t.Parallel()
	for language, want := range map[string][]string{
		"en": {"Attack: addresses of University A cannot be reached", "have asked our provider transit-a to discard all traffic to these addresses", "these addresses cannot be reached from other networks"},
		"fr": {"des adresses de University A sont injoignables", "notre fournisseur transit-a rejette tout", "ces adresses sont injoignables depuis les autres réseaux"},
	} {
		w := newFixture(t, func(c *inventory.Customer) { c.Mail.Language = language })
		p, now := netip.MustParsePrefix("203.0.113.10/32"), w.State().At()
		if err := w.Put(&policy.PutMitigation{Mitigation: &record.Mitigation{
			ID: 1, Origin: record.FromOperator, Phase: record.Active, Customer: "uni-a", Targets: []netip.Prefix{p}, Cut: record.Cut{Pieces: []netip.Prefix{p}},
			Rules:  []flowspec.Rule{{Match: flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Destination(p)}}}},
			Action: attack.AskUpstream("transit-a"), Vector: "udp_flood", Created: now, Lifetime: time.Hour, Expires: now.Add(time.Hour),
		}}); err != nil {
			t.Fatal(err)
		}
		c, _ := w.State().Customer("uni-a")
		texts, err := LoadTemplates("", "")
		if err != nil {
			t.Fatal(err)
		}
		got := texts.renderMail(w.State(), &customerMail{customer: c, notices: slices.Collect(w.State().Notices()), hasActiveMitigation: true}, time.UTC, slog.New(slog.DiscardHandler))
		for _, text := range want {
			if !strings.Contains(got.Subject+"\n"+got.Body, text) {
				t.Errorf("language %s: mail lacks %q:\n%s\n%s", language, text, got.Subject, got.Body)
			}
		}
	}
}

// TestTemplateDataHidesScrubber checks that no template can print the name or the route target of
// a scrubber, which the API hides from customers too.
func TestTemplateDataHidesScrubber(t *testing.T) {
	t.Parallel()
	w := newFixture(t, func(*inventory.Customer) {})
	rule, err := flowspec.ParseRule("dst 203.0.113.10/32 proto udp => redirect 65001:4711")
	if err != nil {
		t.Fatal(err)
	}
	targets, now := []netip.Prefix{netip.MustParsePrefix("203.0.113.10/32")}, w.State().At()
	if err := w.Put(&policy.PutMitigation{Mitigation: &record.Mitigation{
		ID: 1, Origin: record.FromOperator, Phase: record.Active, Customer: "uni-a", Targets: targets, Cut: record.Cut{Pieces: targets},
		Rules: []flowspec.Rule{rule}, Action: attack.Scrub("centre-one"), Created: now, Lifetime: time.Hour, Expires: now.Add(time.Hour),
	}}); err != nil {
		t.Fatal(err)
	}
	c, _ := w.State().Customer("uni-a")
	data := fmt.Sprintf("%+v", mitigationMailData(w.State(), &customerMail{customer: c, notices: slices.Collect(w.State().Notices())}, time.UTC))
	if !strings.Contains(data, "divert to a scrubber") || strings.Contains(data, "4711") || strings.Contains(data, "centre-one") {
		t.Errorf("template data = %s, want a diversion without the scrubber's name and route target", data)
	}
}

// TestLoadTemplatesValidatesCustomTemplates checks that LoadTemplates accepts valid templates of
// the operator, including one saved on Windows. It must reject a syntax error, an unknown field, a
// missing subject, and a missing template.
func TestLoadTemplatesValidatesCustomTemplates(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ name, file, text, language, want string }{
		{"good", "de.tmpl", "Subject: Angriff auf {{.Customer}}\n\n{{range .Attacks}}{{list .Targets}}\n{{end}}", "de", ""},
		{"saved on Windows", "de.tmpl", "\ufeffSubject: Angriff\r\n\r\nText\r\n", "de", ""},
		{"no template file", "README", "", "", "there is no template such as en.tmpl"},
		{"syntax", "fr.tmpl", "Subject: {{.Customer\n\nx", "", "fr.tmpl"},
		{"an unknown field", "fr.tmpl", "Subject: x\n\n{{.Operator}}", "", "can't evaluate field Operator"},
		{"a field that only some mails reach", "fr.tmpl", "Subject: x\n\n{{if .Over}}{{.Operator}}{{end}}x", "", "can't evaluate field Operator"},
		{"no subject", "fr.tmpl", "Bonjour\n\nx", "", `the output must begin with a line "Subject: …"`},
		{"no template for the default", "fr.tmpl", "Subject: x\n\nx", "de", `no template for the language "de"`},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, row.file), []byte(row.text), 0o600); err != nil {
				t.Fatal(err)
			}
			_, err := LoadTemplates(dir, row.language)
			if row.want == "" && err != nil || row.want != "" && (err == nil || !strings.Contains(err.Error(), row.want)) {
				t.Errorf("LoadTemplates() error = %v, want one containing %q (no error if empty)", err, row.want)
			}
		})
	}
}

// TestTemplateDataOmitsNestedCustomer has a mitigation with a target that now belongs to a customer
// inside the recipient's prefix.
func TestTemplateDataOmitsNestedCustomer(t *testing.T) {
	t.Parallel()
	w := newFixture(t, nil)
	own, nested := netip.MustParsePrefix("203.0.113.10/32"), netip.MustParsePrefix("203.0.113.128/25")
	w.write(&decide.ApplyRequest{Documents: []inventory.Document{&inventory.Customer{ID: "lab", Within: "uni-a", Official: []netip.Prefix{nested}}}})
	c, _ := w.State().Customer("uni-a")
	m := &record.Mitigation{ID: 1, Phase: record.Active, Customer: c.ID, Targets: []netip.Prefix{own, nested}, Cut: record.Cut{Pieces: []netip.Prefix{own}}}
	got := mitigationMailData(w.State(), &customerMail{customer: c, notices: []*record.Waiting{{Mitigation: m}}}, time.UTC).Attacks[0].Targets
	if want := []string{own.String()}; !slices.Equal(got, want) {
		t.Errorf("targets = %q, want %q", got, want)
	}
}
