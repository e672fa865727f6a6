package node

import (
	"context"
	"fmt"
	"net"
	"strconv"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/rest"
	"github.com/tidegate/tidegate/api/webhook"
	"github.com/tidegate/tidegate/internal/config/strict"
)

// REST configures the HTTPS and JSON gateway to the API. It is disabled if Listen is empty.
type REST struct {
	Listen   string // host:port
	Webhooks []Webhook
}

// Webhook is an inbound webhook, with the key of its secret in Config.Secrets. Hook.Secret is
// filled in when the node starts.
type Webhook struct {
	webhook.Hook
	SecretName string
}

// readREST reads and validates the rest section of the config file.
func readREST(s *strict.Section, secrets map[string]string) REST {
	sub, ok := s.Subsection("rest")
	if !ok {
		return REST{}
	}
	r := REST{Listen: readListenAddress(sub, "listen", DefaultREST)}
	names, used := map[string]bool{}, map[string]string{}
	for _, one := range sub.List("webhooks") {
		w := readWebhook(one, secrets)
		if names[w.Name] && w.Name != "" {
			one.AddProblem("name", "%q is already used by another webhook", w.Name)
		}
		names[w.Name] = true
		// With a shared secret, a request signed for one webhook could be replayed to another.
		if other, twice := used[w.SecretName]; twice && w.SecretName != "" {
			one.AddProblem("secret", "is also the secret of webhook %s; give each its own", other)
		}
		used[w.SecretName] = w.Name
		r.Webhooks = append(r.Webhooks, w)
	}
	sub.RejectUnknownKeys()
	return r
}

func readWebhook(s *strict.Section, secrets map[string]string) Webhook {
	w := Webhook{
		Hook: webhook.Hook{
			Name: readName(s, "name"), Kind: webhook.Kind(s.Text("kind")), Source: readName(s, "source"), Proof: webhook.Proof(s.Text("auth")), Each: s.Text("each"),
		},
		SecretName: s.Text("secret"),
	}
	if text := s.Text("per_second"); text != "" {
		var err error
		if w.PerSecond, err = strconv.ParseFloat(text, 64); err != nil || w.PerSecond <= 0 {
			s.AddProblem("per_second", "%q is not a positive number", text)
			w.PerSecond = 0
		}
	}
	if m, ok := s.Subsection("map"); ok {
		w.Map = map[string]string{}
		for _, key := range m.UnreadKeys() {
			w.Map[key] = m.Text(key)
		}
	}
	_, secretExists := secrets[w.SecretName]
	switch {
	case w.Proof == webhook.Certificate && w.SecretName != "":
		s.AddProblem("secret", "has no meaning with auth: certificate; leave it out")
	case w.Proof == webhook.Certificate:
	case w.SecretName == "":
		s.AddProblem("secret", "is missing; write the name of one of the secrets")
	case !secretExists:
		// Do not quote the value in the message, because it may be the secret itself.
		s.AddProblem("secret", "is not the name of one of the secrets of this file")
	}
	for _, p := range webhook.Check(w.Hook) {
		if p.Key != "source" { // readName has already validated source.
			s.AddProblem(p.Key, "%s", p.Text)
		}
	}
	s.RejectUnknownKeys()
	return w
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
