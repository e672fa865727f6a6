package integration_test

import (
	"context"
	"errors"
	"net"
	"net/http"
)

// waitReady waits until every node is ready.
func (c *cluster) waitReady() {
	c.t.Helper()
	for _, m := range c.members {
		eventually(c.t, m.id+" is ready", func(ctx context.Context) error { return c.ready(ctx, m) })
	}
}

// ready returns nil if the /readyz endpoint of m responds with status 200.
func (c *cluster) ready(ctx context.Context, m *member) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.http+"/readyz", nil)
	if err != nil {
		return err
	}
	web := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
		return c.lab.Namespace().Dial(ctx, address)
	}}}
	r, err := web.Do(req)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	if r.StatusCode != http.StatusOK {
		return errors.New(r.Status)
	}
	return nil
}
