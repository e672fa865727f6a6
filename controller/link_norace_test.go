//go:build !race || slow

package controller

import (
	"bytes"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/record"
)

// TestLargeLinkReportFitsSmallLogEntry checks that a daily report in which 50,000 links have no
// flow data takes at most 256 KiB of the log, also on the second day. The log entry and a snapshot
// must both reproduce the ledger.
func TestLargeLinkReportFitsSmallLogEntry(t *testing.T) {
	const customers, each = 1000, 50
	p, err := codec.NewPacker()
	if err != nil {
		t.Fatal(err)
	}
	p.SetLevel(policy.LevelMax)
	changes := []policy.Change{&policy.PutLevel{Level: policy.LevelMax}}
	var all []links.Unknown
	for i := range customers {
		c := &inventory.Customer{ID: inventory.CustomerID(fmt.Sprint("c", i))}
		for j := range each {
			n := i*each + j
			at := netip.PrefixFrom(netip.AddrFrom4([4]byte{100, byte(64 + n>>14), byte(n >> 6), byte(n << 2)}), 30)
			c.Links = append(c.Links, inventory.Link{Prefix: at})
			all = append(all, links.Unknown{Prefix: at, Why: "exporter_silent"})
		}
		changes = append(changes, &policy.PutDocument{Document: c})
	}
	now := time.Date(2026, 12, 21, 3, 0, 0, 0, time.UTC)
	s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: now}, changes)
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		e := policy.Entry{Index: s.Index() + 1, At: now, By: "member/n1"}
		began := time.Now()
		d := decide.Decide(s, &decide.ReportLinksRequest{Report: links.Report{Day: links.DayOf(now) - 1, Over: true, Unknown: all}}, e)
		decided := time.Now()
		if d.Verdict.Kind != record.Merged {
			t.Fatalf("verdict = %+v, want Merged", d.Verdict)
		}
		b, err := codec.PackItem(codec.Item{By: e.By, Changes: d.Changes})
		if err != nil {
			t.Fatal(err)
		}
		entry, err := p.Pack(s.Index(), now, [][]byte{b})
		if err != nil {
			t.Fatal(err)
		}
		if len(entry) > 256<<10 {
			t.Errorf("the entry has %d bytes, want at most 256 KiB", len(entry))
		}
		env, err := p.Unpack(entry)
		if err != nil {
			t.Fatal(err)
		}
		read := time.Now()
		next, err := s.Apply(e, env.Items[0].Changes)
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("%d octets; decided in %s, applied in %s", len(entry), decided.Sub(began), time.Since(read))
		if other, err := s.Apply(e, d.Changes); err != nil || other.Digest() != next.Digest() {
			t.Errorf("the decoded changes yield a different state than the original ones (error %v), want the same", err)
		}
		s, now = next, now.Add(24*time.Hour)
	}
	var snap bytes.Buffer
	if err := codec.WriteSnapshot(&snap, s, nil); err != nil {
		t.Fatal(err)
	}
	again, err := codec.ReadSnapshot(&snap)
	if err != nil {
		t.Fatal(err)
	}
	if again.Digest() != s.Digest() || again.Ledger().Len() != len(all) {
		t.Errorf("restored snapshot: digest %x with %d links, want %x with %d", again.Digest(), again.Ledger().Len(), s.Digest(), len(all))
	}
}
