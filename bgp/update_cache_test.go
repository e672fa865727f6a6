package bgp

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Sessions of every form share one cache, and get the octets that they would get without it.
func TestCachedUpdatesAreThoseOfTheSession(t *testing.T) {
	rule, blackhole := routeTo(t, wanted.FlowSpec, "10.0.0.1/32", 7), routeTo(t, wanted.RTBH, "10.0.0.1/32", 7)
	elsewhere := change{&newEntry(blackhole.j, &wanted.Router{DiscardIPv4: netip.MustParseAddr("192.0.2.67")}).a, dutyAnnounce}
	all := []change{rule, withdrawal(rule), routeTo(t, wanted.FlowSpec, "10.0.0.1/32", 6), blackhole, elsewhere, withdrawal(blackhole)}
	own, cache, random := &Config{ASN: 65536}, &updateCache{}, rand.New(rand.NewPCG(1, 2))
	found := 0
	for range 5000 {
		r, o := &wanted.Router{ASN: own.ASN + flowspec.ASN(random.IntN(3))}, offer{fourOctetAS: random.IntN(2) == 0}
		changes := make([]change, random.IntN(3))
		for i := range changes {
			changes[i] = all[random.IntN(len(all))]
		}
		alone, sharing := newEncoder(own, r, o, nil), newEncoder(own, r, o, cache)
		if _, is := cache.get(sharing.form, changes); is && len(changes) > 0 {
			found++
		}
		before := fmt.Appendf(nil, "%d", random.Int())
		want, err := alone.append(bytes.Clone(before), changes)
		if err != nil {
			t.Fatal(err)
		}
		got, err := sharing.append(before, changes)
		if err != nil || !bytes.Equal(got, want) {
			t.Fatalf("to AS %d with %+v: %x, %v\nwant %x", r.ASN, o, got, err, want)
		}
		clear(got) // the outbox uses its buffer again
	}
	if found < 100 {
		t.Errorf("only %d writes were found in the cache", found)
	}
}

func TestTableIsNotCached(t *testing.T) {
	rule, cache := routeTo(t, wanted.FlowSpec, "10.0.0.1/32", 7), &updateCache{}
	for size, want := range map[int]bool{cachedChanges: true, cachedChanges + 1: false} {
		changes := make([]change, size)
		for i := range changes {
			changes[i] = rule
		}
		cache.put(pathForm{}, changes, []byte{1})
		if _, found := cache.get(pathForm{}, changes); found != want {
			t.Errorf("%d changes: found is %t", size, found)
		}
	}
}
