package node

import (
	"crypto/x509"
	"fmt"
	"net"
	netmail "net/mail"
	"regexp"
	"strings"
	"time"
	_ "time/tzdata" // for containers without time zone data

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/incident/history"
	"github.com/tidegate/tidegate/internal/lib/plaintext"
	"github.com/tidegate/tidegate/internal/notify/mail"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Mail configures the mail server and the emails that the leader sends to customers about attacks.
// No mail is sent if Server is empty.
type Mail struct {
	Server       string         `yaml:"server" required:"write host:port of your mail server, e.g. smtp.example.net:587"`
	From         string         `yaml:"from"`
	ReplyTo      string         `yaml:"reply_to"`
	User         string         `yaml:"user"`
	Secret       string         `yaml:"secret" parse:"secret"`  // a key of Config.Secrets
	Templates    string         `yaml:"templates" parse:"path"` // directory; empty for built-in templates
	Language     string         `yaml:"language"`
	Zone         *time.Location `yaml:"time_zone" parse:"zone"`
	EHLO         string         `yaml:"ehlo"`       // defaults to the host name
	OAuth        *mail.OAuth    `yaml:"oauth"`      // nil if Secret is a password
	StaffOnly    bool           `yaml:"staff_only"` // disables the emails to customers about attacks
	NoLinkEmails bool           // disables the emails to customers about their use of link addresses
	TLS          mail.TLSMode   `yaml:"tls"`
	CA           string         `yaml:"ca" parse:"path"` // PEM file; empty for the system's CAs
	ServerName   string         `yaml:"server_name"`
}

// SetDefaults implements strict.Defaulter.
func (m *Mail) SetDefaults() { m.Zone = time.UTC }

// CheckSection implements strict.Checker.
func (m *Mail) CheckSection(s *strict.Section) {
	if err := api.CheckCalled(m.Server); err != nil && m.Server != "" {
		s.AddProblem("server", "%s; write host:port of your mail server, e.g. smtp.example.net:587", err)
	}
	for _, a := range []struct{ key, value string }{{"from", m.From}, {"reply_to", m.ReplyTo}} {
		if _, err := netmail.ParseAddress(a.value); err != nil && (a.value != "" || a.key == "from") {
			s.AddProblem(a.key, "%q is not a mail address; write one such as noc@example.net or NOC <noc@example.net>", a.value)
		}
	}
	if (m.User == "") != (m.Secret == "") {
		s.AddProblem("user", "and secret must be set together; write both, or neither")
	}
	if m.OAuth != nil && m.User == "" {
		s.AddProblem("user", "is missing; with oauth write the mailbox as user, and name the client secret under secret")
	}
	if m.OAuth != nil && (!isHTTPURL(m.OAuth.TokenURL) || !strings.HasPrefix(m.OAuth.TokenURL, "https://")) {
		s.AddProblem("oauth.token_url", "is not an HTTPS URL such as https://login.microsoftonline.com/TENANT/oauth2/v2.0/token")
	}
	if !regexp.MustCompile(`^([\w.-]{0,253}|\[[\w.:]+\])$`).MatchString(m.EHLO) {
		s.AddProblem("ehlo", "%q is not a host name; write one such as n1.example.net", m.EHLO)
	}
	m.checkTLS(s)
	linkEmails := !m.StaffOnly
	s.DecodeKey("link_emails", &linkEmails)
	m.NoLinkEmails = !linkEmails
	if m.Zone == time.Local {
		// Reject "Local", because the local time zone may differ between nodes.
		s.AddProblem("time_zone", unknownZone, "Local")
	}
}

func (m *Mail) checkTLS(s *strict.Section) {
	m.TLS = mail.TLSMode(strings.ToLower(string(m.TLS)))
	host, _, _ := net.SplitHostPort(m.Server) // The caller validates Server.
	switch {
	case m.TLS == "", m.TLS == mail.StartTLS, m.TLS == mail.ImplicitTLS:
	case m.TLS != mail.NoTLS:
		s.AddProblem("tls", "is %q; write starttls, implicit or none", m.TLS)
	case m.CA != "" || m.ServerName != "":
		s.AddProblem("tls", "is none, so no certificate is checked; remove either tls, or ca and server_name")
	case m.User != "" && !plaintext.IsLoopback(host):
		s.AddProblem("tls", "is none, which would send the password unencrypted; remove either tls, or user and secret")
	}
}

// loadRootCAs reads the CA file. It is called on demand, so a missing file does not prevent startup
// and a renewed file needs no restart.
func (m Mail) loadRootCAs() (*x509.CertPool, error) {
	data, err := readFileLimited(m.CA)
	if err != nil {
		return nil, fmt.Errorf("cannot read mail.ca: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(strict.DecodeUnicode(data)) {
		return nil, fmt.Errorf("cannot use mail.ca %q: it has no PEM certificate", m.CA)
	}
	return pool, nil
}

// loadTemplates returns the configured mail templates. If they are invalid, it returns the built-in
// templates together with the error, so that the node can still start.
func (m Mail) loadTemplates() (*mail.Texts, error) {
	t, err := mail.LoadTemplates(m.Templates, m.Language)
	if err == nil {
		return t, nil
	}
	own, ownErr := mail.LoadTemplates("", "")
	if ownErr != nil {
		return nil, ownErr
	}
	return own, err
}

// linkMailTemplates returns the templates for emails to customers about their link addresses, or
// nil if this node does not send these emails.
func (w *wiring) linkMailTemplates() *mail.Texts {
	if config := w.customerMailConfig(); config.Server == "" || config.Unusable != "" || w.n.cfg.Mail.NoLinkEmails {
		return nil
	}
	texts, _ := w.n.cfg.Mail.loadTemplates() // newMailer logs the error.
	return texts
}

// newMailer returns the sender of customer emails.
func (w *wiring) newMailer(server *api.Server, attacks mail.Attacks, past *history.History) *mail.Sender {
	cfg, log := w.n.cfg, w.n.log.With("part", "mail")
	texts, err := cfg.Mail.loadTemplates()
	if err != nil {
		log.Error("cannot load the mail templates; using the built-in templates", "error", err)
	}
	config := w.customerMailConfig()
	config.Texts = texts
	incidentOf := func(m *record.Mitigation) *pb.Incident {
		found := past.List(history.Filter{Customer: string(m.Customer), Mitigation: fmt.Sprintf("M%d", m.ID), Since: m.Created}, 1)
		if len(found) == 0 {
			return nil
		}
		return found[0]
	}
	return mail.New(*config, mail.Deps{
		Cluster: w.controller, Resolver: net.DefaultResolver, Logger: log, Unreached: server.Unreached, Attacks: attacks, IncidentOf: incidentOf,
	})
}

// customerMailConfig returns the mail configuration for customer emails. Its Server is empty if
// customers get no email of any kind.
func (w *wiring) customerMailConfig() *mail.Config {
	config := w.mailConfig()
	m := w.n.cfg.Mail
	config.OnlyLinkUsage = m.StaffOnly
	config.Unusable = w.n.lackingSecret(m.Secret)
	if m.StaffOnly && m.NoLinkEmails {
		config.Server = ""
	}
	return config
}

// mailConfig returns the mail server settings, with the password resolved.
func (w *wiring) mailConfig() *mail.Config {
	cfg := w.n.cfg
	password, _ := w.n.secret(cfg.Mail.Secret)
	config := &mail.Config{
		Cluster: cfg.Cluster.Name, Node: cfg.Node, Server: cfg.Mail.Server, From: cfg.Mail.From, ReplyTo: cfg.Mail.ReplyTo,
		User: cfg.Mail.User, Password: password, Zone: cfg.Mail.Zone, EHLO: cfg.Mail.EHLO, OAuth: cfg.Mail.OAuth,
		TLS: cfg.Mail.TLS, ServerName: cfg.Mail.ServerName,
	}
	if cfg.Mail.CA != "" {
		config.Roots = cfg.Mail.loadRootCAs
	}
	return config
}

// checkMail checks the CA file and the templates, without contacting the mail server.
func (c *checker) checkMail() {
	m := c.cfg.Mail
	if m.Server == "" {
		return
	}
	if _, err := m.loadRootCAs(); m.CA != "" && err != nil {
		c.addFinding(Bad, "mail.ca", "%s; no mail can be sent", err)
		return
	}
	if _, err := m.loadTemplates(); err != nil {
		c.addFinding(Caution, "mail.templates", "%s; until this is fixed, the built-in templates are used", err)
		return
	}
	c.addFinding(Good, "mail", "from %s via %s", m.From, m.Server)
}
