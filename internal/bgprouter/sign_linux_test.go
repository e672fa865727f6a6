package bgprouter

import (
	"context"
	"testing"
	"time"
)

// TestDialRequiresMatchingPassword checks that only a peer with the router's TCP MD5 password can
// connect.
func TestPassword(t *testing.T) {
	r := run(t, Config{ASN: 65010, RouterID: id("192.0.2.1"), Password: "gannet-71"})
	for _, password := range []string{"", "petrel-72"} {
		stranger := run(t, Config{ASN: 65001, RouterID: id("192.0.2.2"), Password: password})
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		if err := stranger.Dial(ctx, r.Addr()); err == nil {
			t.Errorf("Dial with password %q succeeded, want an error", password)
		}
		cancel()
	}
	friend := run(t, Config{ASN: 65001, RouterID: id("192.0.2.3"), Password: "gannet-71"})
	if err := friend.Dial(within(t), r.Addr()); err != nil {
		t.Fatal(err)
	}
	if _, err := r.WaitSession(within(t), id("192.0.2.3")); err != nil {
		t.Error(err)
	}
}
