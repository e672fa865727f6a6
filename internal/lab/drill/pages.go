package drill

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// noPage is the value of a Page objective that expects no page.
const noPage = "none"

// receivePages starts a fake Alertmanager and returns its address. The server records the first
// page about a customer for each alert name, and runs until the scenario's cleanups are called.
func (p *scenarioRun) receivePages() (net.Addr, error) {
	node := p.testbed.net.Node(vantageNode)
	var listener net.Listener
	err := node.Do(func() (err error) {
		listener, err = net.Listen("tcp", net.JoinHostPort(node.Address().String(), "0"))
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("cannot receive alerts: %w", err)
	}
	var seen sync.Map
	receive := func(w http.ResponseWriter, r *http.Request) {
		var alerts []struct {
			Labels, Annotations map[string]string
			EndsAt              time.Time
		}
		if err := json.NewDecoder(r.Body).Decode(&alerts); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		for _, a := range alerts {
			firing := a.EndsAt.IsZero() || a.EndsAt.After(time.Now())
			if !firing || a.Labels["severity"] != "page" || a.Labels["customer"] == "" {
				continue
			}
			name := a.Labels["alertname"]
			if _, repeated := seen.LoadOrStore(name, true); !repeated {
				p.recordEventNow(Event{Kind: Paged, Who: "the cluster", Code: name, Text: "sends the paging alert " + name + ": " + a.Annotations["summary"]})
			}
		}
	}
	server := &http.Server{Handler: http.HandlerFunc(receive), ReadHeaderTimeout: rpcTimeout}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // Serve returns when the server is closed.
	p.cleanups = append(p.cleanups, func(context.Context) error {
		defer serving.Wait()
		return server.Close()
	})
	return listener.Addr(), nil
}

// evaluatePage checks that the expected alert paged, or that no alert paged if the objective is
// noPage.
func (j *evaluator) evaluatePage(o Objective) (got string, met bool) {
	var names []string
	for _, e := range j.Events {
		if e.Kind == Paged {
			names = append(names, e.Code)
		}
	}
	if len(names) == 0 {
		names = []string{noPage}
	}
	return strings.Join(names, ", "), slices.Contains(names, o.Want)
}
