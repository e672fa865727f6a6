package session

import (
	"bytes"
	"math/rand/v2"
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestCachedUpdatesEqualUncachedEncoding checks that sessions with different parameters can share
// one UpdateCache, and get the same octets as without it.
func TestCachedUpdatesEqualUncachedEncoding(t *testing.T) {
	// The last argument of routeTo is the MED.
	rule, blackhole := routeTo(wanted.FlowSpec, "10.0.0.1/32", 7), routeTo(wanted.RTBH, "10.0.0.1/32", 7)
	elsewhere := Update{Path: blackhole.Path, NextHop: netip.MustParseAddr("192.0.2.67")}
	all := []Update{rule, withdrawal(rule), routeTo(wanted.FlowSpec, "10.0.0.1/32", 6), blackhole, elsewhere, withdrawal(blackhole)}
	own, cache, random := &Config{ASN: 65536}, &UpdateCache{}, rand.New(rand.NewPCG(1, 2))
	found := 0
	for range 5000 {
		// Each session is iBGP or has one of two other AS numbers, with or without 4-octet support.
		r, o := &wanted.Router{ASN: own.ASN + flowspec.ASN(random.IntN(3))}, peerCapabilities{fourOctetAS: random.IntN(2) == 0}
		changes := make([]Update, random.IntN(3))
		for i := range changes {
			changes[i] = all[random.IntN(len(all))]
		}
		alone, sharing := newEncoder(&Config{ASN: own.ASN, Router: *r}, o), newEncoder(&Config{ASN: own.ASN, Router: *r, Cache: cache}, o)
		if _, is := cache.get(sharing.form, changes); is && len(changes) > 0 {
			found++
		}
		want, err := alone.encode(changes)
		if err != nil {
			t.Fatal(err)
		}
		got, err := sharing.encode(changes)
		if err != nil || !bytes.Equal(got, want) {
			t.Fatalf("cached encode for AS %d with capabilities %+v = %x, %v\nwant %x", r.ASN, o, got, err, want)
		}
	}
	if found < 100 {
		t.Errorf("got %d cache hits, want at least 100", found)
	}
}

// TestUpdateCacheSkipsLargeBatches checks that an UpdateCache stores a write of maxCachedChanges
// updates, but not a longer one.
func TestUpdateCacheSkipsLargeBatches(t *testing.T) {
	rule, cache := routeTo(wanted.FlowSpec, "10.0.0.1/32", 7), &UpdateCache{}
	for size, want := range map[int]bool{maxCachedChanges: true, maxCachedChanges + 1: false} {
		changes := make([]Update, size)
		for i := range changes {
			changes[i] = rule
		}
		cache.put(sessionForm{}, changes, []byte{1})
		if _, found := cache.get(sessionForm{}, changes); found != want {
			t.Errorf("get after put of %d changes: found = %t, want %t", size, found, want)
		}
	}
}
