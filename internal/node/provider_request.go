package node

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"strings"

	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/internal/notify"
	"github.com/tidegate/tidegate/internal/notify/mail"
)

// providerContact returns how providers can reach the operator, unless an Upstream document says so.
func (c Config) providerContact() string {
	return cmp.Or(strings.Join(c.operatorContacts(), ", "), c.Mail.From)
}

// newProviderSender returns the component that delivers requests to providers.
func (w *wiring) newProviderSender() *notify.ProviderSender {
	cfg := w.n.cfg
	server := w.mailConfig()
	server.Unusable = w.n.lackingSecret(cfg.Mail.Secret)
	var sendMail func(context.Context, mail.Message) error
	if server.Server != "" {
		sendMail = server.Send
	}
	return notify.NewProviderSender(notify.ProviderDeps{
		Cluster: w.controller, Node: cfg.Node, Requester: transit.Requester{ASN: cfg.BGP.ASN, Contact: cfg.providerContact()},
		SendMail: sendMail, MailDomain: server.Domain(), Secret: w.n.secret, Now: wallClock(), Logger: w.n.log.With("part", "providers"),
	})
}

// withWebhookDigests returns the digests of the shared settings, together with one for the URL of each
// provider's webhook that this node has. A node that lacks one is thus noticed before it leads.
func (w *wiring) withWebhookDigests(digests map[string]string) map[string]string {
	out := maps.Clone(digests)
	for u := range w.controller.State().Upstreams() {
		if url, ok := w.n.secret(u.RequestWebhook); ok {
			out["secrets."+u.RequestWebhook] = fmt.Sprintf("%x", sha256.Sum256([]byte(url)))
		}
	}
	return out
}
