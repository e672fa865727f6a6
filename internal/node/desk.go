package node

import (
	"context"
	"crypto/tls"
	"fmt"
	"sync/atomic"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/desk"
	"github.com/tidegate/tidegate/api/desk/signin"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/incident"
)

// DefaultDesk is the address of a desk section without one.
const DefaultDesk = "127.0.0.1:7443"

// Desk is the pages for people. Without a listen address there are none.
type Desk struct {
	Listen    string // host:port
	URL       string // as browsers reach it; empty: where it listens
	Cert, Key string // PEM files that browsers trust; empty: the node's own
	Drills    string // directory with the reports of drills; empty: none are shown
	OIDC      *OIDC  // nil: there is none
}

// readDesk reads the section of that name.
func readDesk(s *strict.Section, dir string, secrets map[string]string) Desk {
	sub, ok := s.Sub("desk")
	if !ok {
		return Desk{}
	}
	d := Desk{Listen: addressIn(sub, "listen", DefaultDesk), URL: sub.Text("url"), Cert: within(dir, sub.Text("cert")), Key: within(dir, sub.Text("key")), Drills: within(dir, sub.Text("drills"))}
	if d.URL == "" && everywhere(d.Listen) {
		sub.Bad("url", "is missing; write the address at which browsers reach this node, e.g. https://tidegate.example.net")
	} else if d.URL != "" && !isURL(d.URL) {
		sub.Bad("url", "%q is not an address such as https://tidegate.example.net", d.URL)
	}
	if (d.Cert == "") != (d.Key == "") {
		sub.Bad("cert", "and key go together: write both, or neither for the node's own certificate")
	}
	d.OIDC = readOIDC(sub, secrets)
	sub.Done()
	return d
}

// signIn knows who uses the pages; nil: there are none.
func (w *wiring) signIn() (*signin.SignIn, error) {
	cfg := w.n.cfg
	if cfg.Desk.Listen == "" {
		return nil, nil
	}
	return signin.New(signin.Config{Cluster: cfg.Cluster.Name, Node: cfg.Node, URL: w.deskURL(), Provider: w.n.provider()},
		signin.Deps{State: w.controller.State, Logger: w.n.log.With("part", "desk")})
}

// desk is the pages, which run after the API and stop before it.
func (w *wiring) desk(server *api.Server, signIn *signin.SignIn, book *incident.Store) (part, error) {
	cfg := w.n.cfg
	var attacks atomic.Uint64 // that began or ended
	flows := w.flowStore() != nil
	d, err := desk.New(desk.Config{Cluster: cfg.Cluster.Name, Node: cfg.Node, Drills: cfg.Desk.Drills}, desk.Deps{
		Inside: server.Inside(), SignIn: signIn, Logger: w.n.log.With("part", "desk"),
		Changes: func() uint64 { return uint64(w.controller.State().Index()) + attacks.Load() },
		Links:   func() bool { return flows || w.controller.State().Ledger().Last() != 0 },
	})
	if err != nil {
		return part{}, err
	}
	keys, err := w.deskTLS()
	if err != nil {
		return part{}, err
	}
	return part{"desk", func(ctx context.Context) error {
		go func() {
			for ctx.Err() == nil {
				select {
				case <-book.Changed():
					attacks.Add(1)
				case <-ctx.Done():
				}
			}
		}()
		return d.Serve(ctx, w.deskListener, keys)
	}}, nil
}

// deskTLS is the TLS of the REST gateway, with a certificate that browsers trust if there is one. Its files are read again for each
// connection, so that a renewed one needs no restart.
func (w *wiring) deskTLS() (*tls.Config, error) {
	keys, own := w.keys.Gateway(), w.n.cfg.Desk
	if own.Cert == "" {
		return keys, nil
	}
	load := func() ([]tls.Certificate, error) {
		c, err := tls.LoadX509KeyPair(own.Cert, own.Key)
		if err != nil {
			return nil, fmt.Errorf("%w: cannot use desk.cert %q with desk.key %q: %w; write a certificate and its key in PEM, or leave both out", ErrTLS, own.Cert, own.Key, err)
		}
		w.clients.Accepted(auth.Certificate{Identity: "desk.cert", Serial: c.Leaf.SerialNumber.Text(16), Expires: c.Leaf.NotAfter})() // for the expiry warning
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
