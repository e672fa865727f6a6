//go:build slow

package integration_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

// nginxConfig is the frame around the guide's location block. Its arguments are the listen address,
// a directory with a certificate, and the block.
const nginxConfig = `daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path tmp;
    proxy_temp_path tmp;
    fastcgi_temp_path tmp;
    uwsgi_temp_path tmp;
    scgi_temp_path tmp;
    server {
        listen %s ssl;
        root nothing;
        ssl_certificate %s/cert.pem;
        ssl_certificate_key %[2]s/key.pem;
        %s
    }
}
`

// TestDeskBehindNginx publishes the web UI below a path with the nginx example of the guide. A user
// must be able to sign in, to load an asset and to receive a live update. The node must also log a
// client that does not offer TLS 1.3, as nginx does not by default.
func TestDeskBehindNginx(t *testing.T) {
	front, back := freePort(t), freePort(t)
	base := "https://" + front + "/ddos"
	s := startSingleWith(t, func(*single) string { return fmt.Sprintf("desk: {listen: %q, url: %q}\n", back, base) })
	certificates := filepath.Join(s.lab.Dir(), "n1", "pki", "node")
	location := strings.NewReplacer("127.0.0.1:7443", back, "/etc/tidegate/tls", certificates).Replace(docsExample(t, "guide/access.md", "nginx"))
	config := writeFile(t, s.lab, "nginx.conf", fmt.Sprintf(nginxConfig, front, certificates, location))
	if _, err := s.lab.Start("nginx", "/usr/sbin/nginx", "-e", "stderr", "-p", s.lab.Dir(), "-c", config); err != nil {
		t.Fatalf("cannot start nginx, which make setup installs: %v", err)
	}

	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	client := &http.Client{Jar: jar, Timeout: waitTimeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	defer client.CloseIdleConnections()
	// The function send returns the body of a successful response, up to the first empty line if it
	// is an event stream.
	send := func(method, address string, form url.Values) (string, error) {
		r, err := http.NewRequestWithContext(t.Context(), method, address, strings.NewReader(form.Encode()))
		if err != nil {
			return "", err
		}
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		r.Header.Set("Origin", "https://"+front) // The node compares it with the Host header.
		resp, err := client.Do(r)
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return "", fmt.Errorf("%s %s ends at %s with status %d, want 200", method, address, resp.Request.URL, resp.StatusCode)
		}
		if resp.Header.Get("Content-Type") != "text/event-stream" {
			body, err := io.ReadAll(resp.Body)
			return string(body), err
		}
		var event strings.Builder
		for lines := bufio.NewScanner(resp.Body); lines.Scan() && lines.Text() != ""; {
			event.WriteString(lines.Text())
		}
		return event.String(), nil
	}
	output := strings.Fields(s.as("admin").mustRun("desk"))
	link := output[len(output)-1]
	eventually(t, "nginx serves the sign-in link", func(context.Context) error {
		_, err := send(http.MethodGet, link, nil)
		return err
	})
	for _, step := range []struct {
		method, path string
		form         url.Values
		want         string
	}{
		{http.MethodPost, "/sign-in/link/", url.Values{"link": {path.Base(link)}}, `href="/ddos/routers"`},
		{http.MethodGet, "/static/icon.svg", nil, "<svg"},
		{http.MethodGet, "/live?page=/routers", nil, `href="/ddos/routers"`},
		{http.MethodPost, "/sign-in/out", nil, "<h1>Sign in</h1>"},
	} {
		if body, err := send(step.method, base+step.path, step.form); err != nil || !strings.Contains(body, step.want) {
			t.Errorf("%s %s = %.300q, %v; want a body that contains %s", step.method, step.path, body, err, step.want)
		}
	}

	oldClient := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12}}
	if conn, err := oldClient.DialContext(t.Context(), "tcp", back); err == nil {
		t.Errorf("the web UI accepted TLS 1.2, want it refused (closing the connection: %v)", conn.Close())
	}
	eventually(t, "the node logs the refused client", func(context.Context) error {
		var log strings.Builder
		s.lab.Logs(&log, 100)
		if !strings.Contains(log.String(), "proxy_ssl_protocols TLSv1.3") {
			return errors.New("the log does not mention proxy_ssl_protocols")
		}
		return nil
	})
}
