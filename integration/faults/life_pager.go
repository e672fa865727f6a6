package faults

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
)

// alert is an alert in Alertmanager's API, with the time and the sender of its request.
type alert struct {
	Labels      map[string]string
	Annotations map[string]string
	EndsAt      time.Time
	received    time.Time
	from        string
}

// pages reports whether Alertmanager would wake somebody for the alert. It would not if the alert
// has already ended by the receiver's clock.
func (a alert) pages() bool {
	return a.Labels["severity"] == "page" && (a.EndsAt.IsZero() || a.EndsAt.After(a.received))
}

// pager receives alerts in place of Alertmanager.
type pager struct {
	server *http.Server

	mu     sync.Mutex // guards alerts
	alerts []alert
}

func pagerAddress() netip.AddrPort { return netip.AddrPortFrom(labAddress(pagerHost), 9093) }

func startPager(ns *routers.Namespace) (*pager, error) {
	var listener net.Listener
	err := ns.Do(func() (err error) {
		listener, err = net.Listen("tcp", pagerAddress().String())
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("cannot receive alerts: %w", err)
	}
	p := &pager{}
	p.server = &http.Server{Handler: p}
	go func() { _ = p.server.Serve(listener) }() // It returns when the server is closed.
	return p, nil
}

// ServeHTTP records the alerts in a request.
func (p *pager) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var alerts []alert
	if err := json.NewDecoder(r.Body).Decode(&alerts); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, a := range alerts {
		a.received, a.from = time.Now(), r.RemoteAddr
		p.alerts = append(p.alerts, a)
	}
}

// awaitPage waits for a page that arrives after the time since, and has a label with the given
// value.
func (p *pager) awaitPage(ctx context.Context, since time.Time, label, value string) error {
	return await(ctx, fmt.Sprintf("a page with %s=%s", label, value), func(context.Context) error {
		p.mu.Lock()
		defer p.mu.Unlock()
		if slices.ContainsFunc(p.alerts, func(a alert) bool { return a.received.After(since) && a.pages() && a.Labels[label] == value }) {
			return nil
		}
		if len(p.alerts) == 0 {
			return errors.New("no alert has ever arrived")
		}
		last := p.alerts[len(p.alerts)-1]
		return fmt.Errorf("the last alert arrived %v ago, and was valid for %v",
			time.Since(last.received).Round(time.Second), last.EndsAt.Sub(last.received).Round(time.Second))
	})
}

// checkPagedCustomers checks that no page so far names a customer that was never attacked.
func (p *pager) checkPagedCustomers(wasAttacked func(customer string) bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, a := range p.alerts {
		if customer := a.Labels["customer"]; a.pages() && customer != "" && !wasAttacked(customer) {
			return fmt.Errorf("%s paged for %s, which was never attacked", a.Labels["alertname"], customer)
		}
	}
	return nil
}

// save writes the received alerts to alerts.txt in dir.
func (p *pager) save(dir string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var text []byte
	for _, a := range p.alerts {
		text = fmt.Appendf(text, "%s from %s until %s: %v %s\n",
			a.received.Format(time.TimeOnly), a.from, a.EndsAt.Format(time.TimeOnly), a.Labels, a.Annotations["summary"])
	}
	return os.WriteFile(filepath.Join(dir, "alerts.txt"), text, 0o600)
}
