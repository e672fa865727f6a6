package inventory

import (
	"net/netip"
	"net/url"
	"testing"
)

// FuzzEndpoint checks that net/url, which the health check uses to connect, finds the same address
// in a URL as HealthCheck.Endpoint validated.
func FuzzEndpoint(f *testing.F) {
	for _, seed := range []string{"tcp://192.0.2.1:179", "http://192.0.2.1/a?b#c", "https://[2001:db8::1]:8443", "http://192.0.2.1#@[fe80::1]/"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, at, err := HealthCheck{URL: text}.Endpoint()
		u, invalid := url.Parse(text)
		if err != nil || invalid != nil {
			return
		}
		if host, _ := netip.ParseAddr(u.Hostname()); host != at.Addr() || u.User != nil {
			t.Errorf("Endpoint(%q) = %s, but net/url finds the host %q; want the same address and no user info", text, at, u.Host)
		}
	})
}
