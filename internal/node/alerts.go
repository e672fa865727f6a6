package node

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/config/userinput"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/notify"
	"github.com/tidegate/tidegate/internal/notify/mail"
)

// Alerts configures where this node sends alerts for staff. Token and Secret are keys of
// Config.Secrets.
type Alerts struct {
	Alertmanagers []string       `yaml:"alertmanager"`         // Alertmanager URLs
	Token         string         `yaml:"token" parse:"secret"` // name of the bearer token secret, if any
	User          string         `yaml:"user"`
	Secret        string         `yaml:"secret" parse:"secret"` // basic authentication, instead of Token
	Webhooks      []AlertWebhook `yaml:"webhooks"`
	MailTo        []string       `yaml:"mail"` // staff addresses
	// MailSeverity is the lowest severity that is mailed. Empty means info.
	MailSeverity string `yaml:"mail_severity"`
	// MaxThrough is the percentage of an attack's traffic that may get past the mitigation before
	// an alert fires. Zero means incident.DefaultMaxThrough.
	MaxThrough float64 `yaml:"max_through_percent"`
	// MaxLoss is the percentage of a legitimate service's traffic that the rules may drop before an
	// alert fires. Zero means analyzer.DefaultMaxLoss.
	MaxLoss float64 `yaml:"max_loss_percent"`
}

// These are the defaults of the thresholds, in percent.
const (
	defaultMaxThrough = 100 * incident.DefaultMaxThrough
	defaultMaxLoss    = 100 * analyzer.DefaultMaxLoss
)

// AlertWebhook is a webhook that receives the alerts in signed requests. Secret is the name of the
// signing secret.
type AlertWebhook struct {
	URL    string `yaml:"url"`
	Secret string `yaml:"secret" parse:"secret" required:"write the name of the secret that signs the requests"`
}

// SetDefaults implements strict.Defaulter.
func (a *Alerts) SetDefaults() {
	a.MaxThrough = defaultMaxThrough
	a.MaxLoss = defaultMaxLoss
}

// CheckSection implements strict.Checker.
func (a *Alerts) CheckSection(s *strict.Section) {
	switch {
	case (a.User == "") != (a.Secret == ""):
		s.AddProblem("user", "and secret must be set together; write both, or neither")
	case a.User != "" && a.Token != "":
		s.AddProblem("token", "cannot be combined with user and secret; use either a token or basic authentication")
	case strings.Contains(a.User, ":"):
		s.AddProblem("user", "must not contain a colon; store the password in a secret")
	}
	if !(a.MaxThrough > 0 && a.MaxThrough <= 100) {
		s.AddProblem("max_through_percent", "is %v; write a number above 0, up to 100", a.MaxThrough)
	}
	if !(a.MaxLoss > 0 && a.MaxLoss <= 100) {
		s.AddProblem("max_loss_percent", "is %v; write a number above 0, up to 100", a.MaxLoss)
	}
	allowed := readPlaintextHosts(s)
	for i, address := range a.Alertmanagers {
		if err := allowed.checkURL(address, a.Token != "" || a.Secret != ""); err != nil {
			s.AddProblem(itemKey("alertmanager", i, ""), "%s", err)
		}
		if !isHTTPURL(address) {
			// Do not quote the URL in the message, because it may contain a password.
			s.AddProblem(itemKey("alertmanager", i, ""), "is not a valid URL such as http://127.0.0.1:9093; for basic authentication write user and secret")
		}
	}
	for i, w := range a.Webhooks {
		if !isHTTPURL(w.URL) {
			s.AddProblem(itemKey("webhooks", i, "url"), "must be a URL without credentials, such as https://ops.example.net/alerts")
		}
		if err := allowed.checkURL(w.URL, false); err != nil { // The signing key is never sent.
			s.AddProblem("webhooks", "%s", err)
		}
	}
	a.checkStaffMail(s)
	if !a.hasReceiver() {
		s.AddProblem("alertmanager", "is missing; write the addresses of Alertmanager, e.g. [\"http://127.0.0.1:9093\"], or staff addresses under mail")
	}
}

func (a *Alerts) hasReceiver() bool { return len(a.Alertmanagers)+len(a.Webhooks)+len(a.MailTo) > 0 }

// checkStaffMail replaces the entries of MailTo with the distinct addresses in them.
func (a *Alerts) checkStaffMail(s *strict.Section) {
	entries := a.MailTo
	a.MailTo = nil
	for i, entry := range entries {
		addresses := userinput.MailAddresses(entry)
		if addresses == nil {
			s.AddProblem(itemKey("mail", i, ""), "%q is not a mail address; write one such as soc@example.net", entry)
		}
		for _, address := range addresses {
			if !slices.Contains(a.MailTo, address) {
				a.MailTo = append(a.MailTo, address)
			}
		}
	}
	if !slices.Contains([]string{"", "info", "warning", "page"}, a.MailSeverity) {
		s.AddProblem("mail_severity", "is %q; write info, warning or page", a.MailSeverity)
	}
}

// isHTTPURL reports whether text is an HTTP or HTTPS URL with a host and without credentials.
func isHTTPURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Host != "" && u.User == nil
}

// alertSecrets returns the names of the secrets with which alerts are delivered.
func (c Config) alertSecrets() []string {
	names := []string{c.Alerts.Token, c.Alerts.Secret, c.Mail.Secret}
	for _, h := range c.Alerts.Webhooks {
		names = append(names, h.Secret)
	}
	return names
}

// lackingSecret explains that the node could not read one of the named secrets, or returns "".
func (n *Node) lackingSecret(names ...string) string {
	for _, name := range names {
		if _, ok := n.secrets[name]; !ok && name != "" {
			return fmt.Sprintf("its secret %q could not be read at the start", name)
		}
	}
	return ""
}

// newAlertRouter returns the component that sends alerts to on-call staff, and registers its metric.
func (w *wiring) newAlertRouter(incidents *incident.Store, detectors *collectorhealth.Registry, mailer *mail.Sender, peers *peerSettings) *notify.Router {
	cfg := w.n.cfg
	mailServer := w.mailConfig()
	notifyConfig := notify.Config{
		Cluster: cfg.Cluster.Name, Node: cfg.Node,
		MailTo: cfg.Alerts.MailTo, MailSeverity: cfg.Alerts.MailSeverity, MailDomain: mailServer.Domain(),
	}
	if cfg.Desk.Listen != "" {
		notifyConfig.Pages = w.deskURL()
		notifyConfig.FallbackPages = cfg.Desk.FallbackURL
	}
	unusable := map[string]string{}
	for _, to := range cfg.Alerts.MailTo {
		unusable[to] = w.n.lackingSecret(cfg.Mail.Secret)
	}
	token, _ := w.n.secret(cfg.Alerts.Token)
	for _, a := range cfg.Alerts.Alertmanagers {
		r := notify.Alertmanager(a, token)
		r.User = cfg.Alerts.User
		r.Password, _ = w.n.secret(cfg.Alerts.Secret)
		unusable[r.URL] = w.n.lackingSecret(cfg.Alerts.Token, cfg.Alerts.Secret)
		notifyConfig.Receivers = append(notifyConfig.Receivers, r)
	}
	for _, h := range cfg.Alerts.Webhooks {
		key, _ := w.n.secret(h.Secret)
		unusable[h.URL] = w.n.lackingSecret(h.Secret)
		// A receiver without a key would count as an Alertmanager. An unusable one signs nothing.
		notifyConfig.Receivers = append(notifyConfig.Receivers, notify.Receiver{URL: h.URL, Key: cmp.Or(key, unusable[h.URL])})
	}
	n := notify.NewRouter(notifyConfig, notify.Deps{
		Cluster: w.controller, Unready: w.unreadyReasons, Traffic: incidents, Logger: w.n.log.With("part", "alerts"),
		Certificates: w.certificateWarnings, MailFailures: mailer.Failures, Collectors: detectors, SendMail: mailServer.Send,
		Members: &w.others, Now: wallClock(), LastingGaps: peers.lastingGaps,
	}, peers, unusable)
	w.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "tidegate_alerts_delivered", Help: "1 while an Alertmanager accepts the cluster's alerts from this node; else 0.",
	}, func() float64 {
		if n.Notifier().DeliversToAlertmanager() {
			return 1
		}
		return 0
	}))
	return n
}
