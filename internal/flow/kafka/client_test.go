package kafka

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
)

// TestPlainPasswordStaysOnLoopback checks the configured brokers, and an address that one of them
// might advertise. It opens no connection.
func TestPlainPasswordStaysOnLoopback(t *testing.T) {
	const remote = "192.0.2.9:9092"
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte("hunter2"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		name    string
		config  Config
		refused bool
	}{
		{"PLAIN", Config{Mechanism: "PLAIN"}, true},
		{"PLAIN with TLS", Config{Mechanism: "plain", TLS: true}, false},
		{"PLAIN is allowed", Config{Mechanism: "plain", AllowPlaintext: true}, false},
		{"SCRAM", Config{Mechanism: "scram-sha-512"}, false},
	} {
		c := row.config
		c.Topic = DefaultTopic
		c.User, c.PasswordFile = "me", file
		c.Brokers = []string{remote}
		if err := c.Check(); (err != nil) != row.refused {
			t.Errorf("%s: Check() = %v, want refused = %t", row.name, err, row.refused)
		}
		c.Brokers = []string{"127.0.0.1:9092"}
		client, err := c.newClient()
		if err != nil {
			t.Fatal(err)
		}
		_, _, err = client.OptValue(kgo.SASL).([]sasl.Mechanism)[0].Authenticate(t.Context(), remote)
		client.Close()
		if (err != nil) != row.refused {
			t.Errorf("%s: Authenticate(%q) = %v, want refused = %t", row.name, remote, err, row.refused)
		}
	}
}
