package node

import (
	"context"
	"fmt"
	"net"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/rest"
	"github.com/tidegate/tidegate/api/webhook"
	"github.com/tidegate/tidegate/internal/config/strict"
)

// REST configures the HTTPS and JSON gateway to the API. It is disabled if Listen is empty.
type REST struct {
	Listen   string    `yaml:"listen" parse:"listen"` // host:port
	Webhooks []Webhook `yaml:"webhooks"`
}

// Webhook is an inbound webhook, with the key of its secret in Config.Secrets. Hook.Secret is
// filled in when the node starts.
type Webhook struct {
	webhook.Hook
	SecretName string `yaml:"secret" parse:"secret"`
}

// SetDefaults implements strict.Defaulter.
func (r *REST) SetDefaults() { r.Listen = DefaultREST }

// CheckSection implements strict.Checker.
func (r *REST) CheckSection(s *strict.Section) {
	names, used := map[string]bool{}, map[string]string{}
	for i, w := range r.Webhooks {
		if names[w.Name] && w.Name != "" {
			s.AddProblem(itemKey("webhooks", i, "name"), "%q is already used by another webhook", w.Name)
		}
		names[w.Name] = true
		// With a shared secret, a request signed for one webhook could be replayed to another.
		if other, twice := used[w.SecretName]; twice && w.SecretName != "" {
			s.AddProblem(itemKey("webhooks", i, "secret"), "is also the secret of webhook %s; give each its own", other)
		}
		used[w.SecretName] = w.Name
	}
}

// CheckSection implements strict.Checker.
func (w *Webhook) CheckSection(s *strict.Section) {
	switch {
	case w.Proof == webhook.Certificate && w.SecretName != "":
		s.AddProblem("secret", "has no meaning with auth: certificate; leave it out")
	case w.Proof != webhook.Certificate && w.SecretName == "":
		s.AddProblem("secret", "is missing; write the name of one of the secrets")
	}
	for _, p := range webhook.Check(w.Hook) {
		if p.Key != "source" { // Its tags have already validated it.
			s.AddProblem(p.Key, "%s", p.Text)
		}
	}
}

// restComponent returns the component that serves the REST gateway and its webhooks. It must be
// listed after the API, so that it stops first.
func (w *wiring) restComponent(server *api.Server, refused func(by, code string)) (component, error) {
	cfg := w.n.cfg
	hooks, err := w.n.webhooksWithSecrets()
	if err != nil {
		return component{}, err
	}
	h, err := webhook.New(webhook.Config{Cluster: cfg.Cluster.Name, Hooks: hooks},
		webhook.Deps{Inside: server.Inside(), Logger: w.n.log.With("part", "webhook"), Registerer: w.registry, Refused: refused})
	if err != nil {
		return component{}, fmt.Errorf("%w: %w", ErrSecret, err)
	}
	g, err := rest.New(rest.Config{}, rest.Deps{Inside: server.Inside(), Logger: w.n.log.With("part", "rest"), Webhooks: h})
	if err != nil {
		return component{}, err
	}
	return component{"rest", func(ctx context.Context) error {
		defer h.Close()
		return g.Serve(ctx, w.restListener, w.keys.Gateway())
	}}, nil
}

// webhooksWithSecrets returns the configured webhooks with their secrets filled in.
func (n *Node) webhooksWithSecrets() ([]webhook.Hook, error) {
	var out []webhook.Hook
	for _, w := range n.cfg.REST.Webhooks {
		if w.SecretName != "" {
			secret, ok := n.secret(w.SecretName)
			if !ok {
				return nil, fmt.Errorf("%w: webhook %q has no secret", ErrSecret, w.Name)
			}
			w.Secret = secret
		}
		out = append(out, w.Hook)
	}
	return out, nil
}

// addressOf returns the address of l, or "" if l is nil.
func addressOf(l net.Listener) string {
	if l == nil {
		return ""
	}
	return l.Addr().String()
}
