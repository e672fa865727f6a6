package routers

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// TestFollowGoBGPDropsRulesOfEndedSession checks that followGoBGP ignores a rule that it reads
// after the rule's session has ended. This can happen because gobgpd logs sessions and rules to
// separate files.
func TestFollowGoBGPDropsRulesOfEndedSession(t *testing.T) {
	const (
		up   = `{"Key":"10.99.0.3","msg":"Peer Up"}` + "\n"
		down = `{"Key":"10.99.0.3","msg":"Peer Down"}` + "\n"
		rule = `[{"nlri":{"value":[{"type":3,"value":[{"op":129,"value":17}]}]},"neighbor-ip":"10.99.0.3"},` +
			`{"nlri":{"value":[{"type":1,"value":{"prefix":"203.0.113.9/32"}}]},"neighbor-ip":"10.99.0.4"}]` + "\n"
	)
	// The session with 10.99.0.3 has ended, and that with 10.99.0.4 is up. Each has announced one
	// rule.
	dir := t.TempDir()
	for name, text := range map[string]string{
		"gobgpd.log":        `{"Key":"10.99.0.4","msg":"Peer Up"}` + "\n" + up + down,
		"gobgp-monitor.log": rule,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	var got []Heard
	followGoBGP(ctx, dir, func(h Heard) {
		if got = append(got, h); h.Kind == Announced {
			cancel()
		}
	})
	three, four := netip.MustParseAddr("10.99.0.3"), netip.MustParseAddr("10.99.0.4")
	want := []Heard{{From: four, Kind: SessionUp}, {From: three, Kind: SessionUp}, {From: three, Kind: SessionDown}, {From: four, Kind: Announced}}
	if diff := cmp.Diff(want, got, cmpopts.IgnoreFields(Heard{}, "At", "Key"), cmpopts.EquateComparable(netip.Addr{})); diff != "" {
		t.Errorf("events from followGoBGP (-want +got):\n%s", diff)
	}
}
