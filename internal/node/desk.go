package node

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/mail"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/webui"
	"github.com/tidegate/tidegate/api/webui/signin"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/incident"
)

// DefaultDesk is the listen address of the web UI if the desk section does not specify one.
const DefaultDesk = "127.0.0.1:7443"

// Desk configures the web UI. It is disabled if Listen is empty.
type Desk struct {
	Listen string `yaml:"listen" parse:"listen"` // host:port
	// URL is the address at which browsers reach the web UI. If it is empty, it is derived from
	// Listen.
	URL string `yaml:"url"`
	// FallbackURL is the URL of another node's web UI, to which alerts also link. It may be empty.
	FallbackURL string `yaml:"fallback_url"`
	// Cert and Key are the PEM files of a certificate that browsers trust. If they are empty, the
	// node's own certificate is used.
	Cert   string `yaml:"cert" parse:"path"`
	Key    string `yaml:"key" parse:"path"`
	Drills string `yaml:"drills" parse:"path"` // directory of drill reports, if any
	OIDC   *OIDC  `yaml:"oidc"`                // nil if OpenID Connect is not used
	// Contacts lists the phone numbers and email addresses that the web UI shows to customers.
	Contacts []string `yaml:"contacts"`
}

// SetDefaults implements strict.Defaulter.
func (d *Desk) SetDefaults() { d.Listen = DefaultDesk }

// CheckSection implements strict.Checker.
func (d *Desk) CheckSection(s *strict.Section) {
	if d.URL == "" && isWildcardAddress(d.Listen) {
		s.AddProblem("url", "is missing; write the address at which browsers reach this node, e.g. https://tidegate.example.net")
	} else if d.URL != "" && !isHTTPURL(d.URL) {
		s.AddProblem("url", "%q is not a valid URL such as https://tidegate.example.net", d.URL)
	}
	if d.FallbackURL != "" && !isHTTPURL(d.FallbackURL) {
		s.AddProblem("fallback_url", "%q is not a valid URL such as https://n2.tidegate.example.net", d.FallbackURL)
	}
	if (d.Cert == "") != (d.Key == "") {
		s.AddProblem("cert", "and key must be set together: write both, or neither to use the node's own certificate")
	}
}

// operatorContacts returns the contacts that the web UI shows to customers. The default is the
// address to which they would reply to an email.
func (c Config) operatorContacts() []string {
	if len(c.Desk.Contacts) > 0 {
		return c.Desk.Contacts
	}
	address := c.Mail.ReplyTo
	if address == "" && !c.Mail.StaffOnly {
		address = c.Mail.From
	}
	if parsed, err := mail.ParseAddress(address); err == nil {
		return []string{parsed.Address}
	}
	return nil
}

// newSignIn returns the authenticator for users of the web UI, or nil if the web UI is disabled.
func (w *wiring) newSignIn() (*signin.SignIn, error) {
	cfg := w.n.cfg
	if cfg.Desk.Listen == "" {
		return nil, nil
	}
	return signin.New(signin.Config{Cluster: cfg.Cluster.Name, Node: cfg.Node, URL: w.deskURL(), Provider: w.n.oidcProvider()},
		signin.Deps{State: w.controller.State, Logger: w.n.log.With("part", "desk")})
}

// deskComponent returns the component that serves the web UI. It must be listed after the API, so
// that it stops first.
func (w *wiring) deskComponent(server *api.Server, signIn *signin.SignIn, incidents *incident.Store) (component, error) {
	cfg := w.n.cfg
	var attacks atomic.Uint64 // counts changes to incidents
	flows := cfg.Flows.hasStore()
	config := webui.Config{Cluster: cfg.Cluster.Name, Node: cfg.Node, Drills: cfg.Desk.Drills, BasePath: signIn.BasePath(), Contacts: cfg.operatorContacts()}
	d, err := webui.New(config, webui.Deps{
		Inside: server.Inside(), SignIn: signIn, Logger: w.n.log.With("part", "desk"),
		Changes: func() uint64 { return uint64(w.controller.State().Index()) + attacks.Load() },
		Links:   func() bool { return flows || w.controller.State().Ledger().Last() != 0 },
	})
	if err != nil {
		return component{}, err
	}
	keys, err := w.deskTLS()
	if err != nil {
		return component{}, err
	}
	warnAboutOldTLS(keys, w.n.log.With("part", "desk"))
	return component{"desk", func(ctx context.Context) error {
		go func() {
			for ctx.Err() == nil {
				select {
				case <-incidents.Changed():
					attacks.Add(1)
				case <-ctx.Done():
				}
			}
		}()
		return d.Serve(ctx, w.deskListener, keys)
	}}, nil
}

// deskTLS returns the TLS configuration of the web UI: that of the REST gateway, with desk.cert as
// the certificate if it is set. The files are read again for each connection, so renewing them
// requires no restart.
func (w *wiring) deskTLS() (*tls.Config, error) {
	keys, own := w.keys.Gateway(), w.n.cfg.Desk
	if own.Cert == "" {
		return keys, nil
	}
	load := func() ([]tls.Certificate, error) {
		c, err := strict.LoadKeyPair(own.Cert, own.Key)
		if err != nil {
			return nil, fmt.Errorf("%w: cannot use desk.cert %q with desk.key %q: %w; write a certificate and its key in PEM, or leave both out", ErrTLS, own.Cert, own.Key, err)
		}
		// Register the certificate with the watcher, which warns before it expires.
		w.certWatcher.Accepted(auth.Certificate{Identity: "desk.cert", Serial: c.Leaf.SerialNumber.Text(16), Expires: c.Leaf.NotAfter})()
		return []tls.Certificate{c}, nil
	}
	if _, err := load(); err != nil {
		return nil, err
	}
	each := keys.GetConfigForClient
	keys.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c, err := each(hello)
		if err == nil {
			c.Certificates, err = load()
		}
		return c, err
	}
	return keys, nil
}

// warnAboutOldTLS changes cfg so that it logs the first client that does not offer TLS 1.3. Such a
// client is usually a reverse proxy, whose users see only status 502. Later clients are not logged,
// because anybody can connect.
func warnAboutOldTLS(cfg *tls.Config, log *slog.Logger) {
	var once sync.Once
	next := cfg.GetConfigForClient
	cfg.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if !slices.Contains(hello.SupportedVersions, tls.VersionTLS13) {
			once.Do(func() {
				log.Warn("the web UI refused a client that does not offer TLS 1.3; if it is nginx, set proxy_ssl_protocols TLSv1.3",
					"client", hello.Conn.RemoteAddr().String())
			})
		}
		return next(hello)
	}
}
