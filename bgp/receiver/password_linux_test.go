package receiver

import (
	"context"
	"testing"
	"time"
)

// TestDialRequiresMatchingPassword checks that only a peer with the router's TCP MD5 password can
// connect.
func TestDialRequiresMatchingPassword(t *testing.T) {
	r := startRouter(t, Config{ASN: 65010, RouterID: id("192.0.2.1"), Password: "gannet-71"})
	for _, password := range []string{"", "petrel-72"} {
		stranger := startRouter(t, Config{ASN: 65001, RouterID: id("192.0.2.2"), Password: password})
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		if err := stranger.Dial(ctx, r.Addr()); err == nil {
			t.Errorf("Dial with password %q succeeded, want an error", password)
		}
		cancel()
	}
	friend := startRouter(t, Config{ASN: 65001, RouterID: id("192.0.2.3"), Password: "gannet-71"})
	if err := friend.Dial(timeoutContext(t), r.Addr()); err != nil {
		t.Fatal(err)
	}
	if _, err := r.WaitSession(timeoutContext(t), id("192.0.2.3")); err != nil {
		t.Error(err)
	}
}
