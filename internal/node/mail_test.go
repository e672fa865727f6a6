package node

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestReadMail checks that valid mail sections are accepted, and that invalid ones yield an error
// that names the problem.
func TestReadMail(t *testing.T) {
	t.Parallel()
	const top = "node: n1\ndata_dir: data\nbgp: {asn: 65001, router_id: 192.0.2.1}\nsecrets: {smtp: smtp}\n"
	for _, row := range []struct{ name, section, want string }{
		{"all", `{server: "smtp.example.net:587", from: noc@example.net, reply_to: x@example.net, user: u, secret: smtp, templates: t, language: fr, time_zone: Europe/Paris}`, ""},
		{"minimal", `{server: "127.0.0.1:25", from: noc@example.net}`, ""},
		{"OAuth", `{server: "h:587", from: a@b.example, ehlo: n1.example.net, user: u, secret: smtp, oauth: {token_url: "https://login.test/t", client_id: c}}`, ""},
		{"OAuth without TLS", `{oauth: {token_url: "http://login.test/t", client_id: c}}`, "mail.oauth.token_url: is not an HTTPS URL"},
		{"two words in EHLO", `{ehlo: "a b"}`, "mail.ehlo: "},
		{"no server", `{from: noc@example.net}`, "mail.server: is missing; write host:port"},
		{"no port", `{server: smtp.example.net, from: noc@example.net}`, "mail.server: "},
		{"no sender", `{server: "127.0.0.1:25"}`, `mail.from: "" is not a mail address`},
		{"an unclosed bracket", `{server: "127.0.0.1:25", from: "NOC <noc@example.net"}`, "is not a mail address; write one such as noc@example.net"},
		{"an unknown TLS mode", `{server: "mx.example.net:25", from: a@example.net, tls: maybe}`, "write starttls, implicit or none"},
		{"a password without TLS", `{server: "mx.example.net:25", from: a@example.net, tls: none, user: u, secret: smtp}`, "password unencrypted"},
		{"a user without a secret", `{server: "127.0.0.1:25", from: noc@example.net, user: u}`, "mail.user: and secret must be set together"},
		{"a secret that is not listed", `{server: "127.0.0.1:25", from: noc@example.net, user: u, secret: hunter2}`, "mail.secret: is not the name of one of the secrets"},
		{"an unknown time zone", `{server: "127.0.0.1:25", from: noc@example.net, time_zone: Paris}`, `mail.time_zone: "Paris" is not a known time zone`},
		{"an unknown key", `{server: "127.0.0.1:25", from: noc@example.net, port: 25}`, "mail.port: "},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			c, err := ParseConfig("n1.yaml", "/etc/tidegate", []byte(top+"mail: "+row.section+"\n"))
			if row.want != "" {
				if err == nil || !strings.Contains(err.Error(), row.want) {
					t.Errorf("ParseConfig() error = %v, want one containing %q", err, row.want)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if c.Mail.Templates != "" {
				if diff := cmp.Diff([]string{"/etc/tidegate/t", "Europe/Paris"}, []string{c.Mail.Templates, c.Mail.Zone.String()}); diff != "" {
					t.Errorf("Templates and Zone (-want +got):\n%s", diff)
				}
			}
		})
	}
}

// TestBrokenMailTemplatesAreOnlyAWarning checks that, if the template directory is unusable,
// loadTemplates still returns templates so that the node can start, and "tidegate check" reports a
// caution.
func TestBrokenMailTemplatesAreOnlyAWarning(t *testing.T) {
	t.Parallel()
	m := Mail{Server: "127.0.0.1:25", From: "noc@example.net", Templates: t.TempDir()}
	texts, err := m.loadTemplates()
	if texts == nil || err == nil {
		t.Errorf("loadTemplates() = %v, %v; want the built-in templates and an error", texts, err)
	}
	c := &checker{cfg: Config{Mail: m}}
	c.checkMail()
	if len(c.findings) != 1 || c.findings[0].Grade != Caution || !strings.Contains(c.findings[0].Text, "there is no template such as en.tmpl") {
		t.Errorf("findings = %+v, want one caution about the missing en.tmpl", c.findings)
	}
}

// TestStaffOnlyDisablesCustomerMail checks that staff_only disables attack notices and link emails
// to customers, but not mail to staff, and that link_emails overrides it for link emails alone.
func TestStaffOnlyDisablesCustomerMail(t *testing.T) {
	t.Parallel()
	const top = "node: n1\ndata_dir: data\nbgp: {asn: 65001, router_id: 192.0.2.1}\nmail:\n  server: 127.0.0.1:25\n  from: noc@example.net\n"
	for setting, want := range map[string]struct{ notices, letters bool }{
		"":                   {true, true},
		"  staff_only: true": {false, false},
		"  staff_only: true\n  link_emails: true": {false, true},
		"  link_emails: false":                    {true, false},
	} {
		cfg, err := ParseConfig("n1.yaml", "/etc/tidegate", []byte(top+setting))
		if err != nil {
			t.Fatal(err)
		}
		w := &wiring{n: &Node{cfg: cfg}}
		staff := w.mailConfig().Server != ""
		notices := w.customerMailConfig().Server != "" && !w.customerMailConfig().OnlyLinkUsage
		letters := w.linkMailTemplates() != nil
		if !staff || notices != want.notices || letters != want.letters {
			t.Errorf("with %q: staff mail %t, customer notices %t, link emails %t; want true, %t, %t", setting, staff, notices, letters, want.notices, want.letters)
		}
	}
}
