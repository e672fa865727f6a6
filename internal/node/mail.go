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
	Server        string // host:port
	From, ReplyTo string
	User, Secret  string // Secret is a key of Config.Secrets
	Templates     string // directory; empty for built-in templates
	Language      string
	Zone          *time.Location
	EHLO          string      // defaults to the host name
	OAuth         *mail.OAuth // nil if Secret is a password
	StaffOnly     bool        // disables the emails to customers about attacks
	NoLinkEmails  bool        // disables the emails to customers about their use of link addresses
	TLS           mail.TLSMode
	CA            string // PEM file; empty for the system's CAs
	ServerName    string
}

// readMail reads and validates the mail section of the config file.
func readMail(s *strict.Section, dir string, secrets map[string]string) Mail {
	sub, ok := s.Subsection("mail")
	if !ok {
		return Mail{}
	}
	m := Mail{
		Server: sub.Text("server"), From: sub.Text("from"), ReplyTo: sub.Text("reply_to"), User: sub.Text("user"), Secret: readSecretName(sub, "secret", secrets),
		Templates: resolvePath(dir, sub.Text("templates")), Language: sub.Text("language"), EHLO: sub.Text("ehlo"), OAuth: readMailOAuth(sub),
	}
	if m.Server == "" {
		sub.AddProblem("server", "is missing; write host:port of your mail server, e.g. smtp.example.net:587")
	} else if err := api.CheckCalled(m.Server); err != nil {
		sub.AddProblem("server", "%s; write host:port of your mail server, e.g. smtp.example.net:587", err)
	}
	for _, a := range []struct{ key, value string }{{"from", m.From}, {"reply_to", m.ReplyTo}} {
		if _, err := netmail.ParseAddress(a.value); err != nil && (a.value != "" || a.key == "from") {
			sub.AddProblem(a.key, "%q is not a mail address; write one such as noc@example.net or NOC <noc@example.net>", a.value)
		}
	}
	if (m.User == "") != (m.Secret == "") {
		sub.AddProblem("user", "and secret must be set together; write both, or neither")
	}
	if m.OAuth != nil && m.User == "" {
		sub.AddProblem("user", "is missing; with oauth write the mailbox as user, and name the client secret under secret")
	}
	if !regexp.MustCompile(`^([\w.-]{0,253}|\[[\w.:]+\])$`).MatchString(m.EHLO) {
		sub.AddProblem("ehlo", "%q is not a host name; write one such as n1.example.net", m.EHLO)
	}
	m.readTLS(sub, dir)
	sub.DecodeKey("staff_only", &m.StaffOnly)
	linkEmails := !m.StaffOnly
	sub.DecodeKey("link_emails", &linkEmails)
	m.NoLinkEmails = !linkEmails
	zone := sub.Text("time_zone")
	var err error
	if m.Zone, err = time.LoadLocation(zone); err != nil || zone == "Local" {
		// Reject "Local", because the local time zone may differ between nodes.
		sub.AddProblem("time_zone", "%q is not a known time zone; write one such as Europe/Paris", zone)
	}
	sub.RejectUnknownKeys()
	return m
}

func (m *Mail) readTLS(sub *strict.Section, dir string) {
	m.TLS = mail.TLSMode(strings.ToLower(sub.Text("tls")))
	m.CA = resolvePath(dir, sub.Text("ca"))
	m.ServerName = sub.Text("server_name")
	host, _, _ := net.SplitHostPort(m.Server) // The caller validates Server.
	switch {
	case m.TLS == "", m.TLS == mail.StartTLS, m.TLS == mail.ImplicitTLS:
	case m.TLS != mail.NoTLS:
		sub.AddProblem("tls", "is %q; write starttls, implicit or none", m.TLS)
	case m.CA != "" || m.ServerName != "":
		sub.AddProblem("tls", "is none, so no certificate is checked; remove either tls, or ca and server_name")
	case m.User != "" && !plaintext.IsLoopback(host):
		sub.AddProblem("tls", "is none, which would send the password unencrypted; remove either tls, or user and secret")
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

// readMailOAuth reads and validates the oauth section. It returns nil if there is none.
func readMailOAuth(s *strict.Section) *mail.OAuth {
	sub, ok := s.Subsection("oauth")
	if !ok {
		return nil
	}
	o := &mail.OAuth{TokenURL: sub.Text("token_url"), ClientID: sub.Text("client_id"), Scope: sub.Text("scope")}
	if !isHTTPURL(o.TokenURL) || !strings.HasPrefix(o.TokenURL, "https://") {
		sub.AddProblem("token_url", "is not an HTTPS URL such as https://login.microsoftonline.com/TENANT/oauth2/v2.0/token")
	}
	if o.ClientID == "" {
		sub.AddProblem("client_id", "is missing; write the application's client ID")
	}
	sub.RejectUnknownKeys()
	return o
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
