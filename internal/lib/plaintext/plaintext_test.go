package plaintext

import (
	"net/url"
	"strings"
	"testing"
)

func TestCheckURL(t *testing.T) {
	for _, row := range []struct {
		name, url            string
		credentials, refused bool
	}{
		{"TLS", "https://192.0.2.1/", true, false},
		{"IPv4 loopback", "http://127.0.0.2:9093", true, false},
		{"IPv6 loopback", "http://[::1]:9093", true, false},
		{"localhost", "HTTP://LocalHost", true, false},
		{"no secret", "http://192.0.2.1/alerts", false, false},
		{"another machine", "http://192.0.2.1/hunter2", true, true},
		{"a name that begins with localhost", "http://localhost.example.net", true, true},
		{"a secret in the query", "http://192.0.2.1/?password=hunter2", false, true},
	} {
		u, err := url.Parse(row.url)
		if err != nil {
			t.Fatal(err)
		}
		err = CheckURL(u, row.credentials, "use https")
		if (err != nil) != row.refused || err != nil && strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: CheckURL(%q, %t) = %v, want refused = %t and no secret", row.name, row.url, row.credentials, err, row.refused)
		}
	}
}
