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
)

// everyLink builds a log with all kinds of link records: daily reports, plans, filters and emails.
// One link leaves the inventory and returns.
func everyLink(x *fixture) {
	x.add(&policy.PutLevel{Level: policy.LevelRelease}, &policy.BeginAudit{})
	at := func(last byte) netip.Prefix {
		return netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 51, 100, last}), 30)
	}
	c := &inventory.Customer{ID: "uni-a", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}, Links: []inventory.Link{{Prefix: at(0)}, {Prefix: at(4)}, {Prefix: at(8)}}}
	less := *c
	less.Links = c.Links[:2]
	x.add(&policy.PutDocument{Document: c}, &policy.PutDocument{Document: &inventory.ProtectedBlock{
		Name: "links-1", Kind: inventory.BlockLinks, Prefixes: []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")},
	}})
	today := links.DayOf(x.at())
	for d := today - 12; d < today; d++ {
		r := links.Report{Day: d, Over: true, Sending: []links.Use{{Prefix: at(0), Bytes: uint64(d), Services: []string{"tcp/443", "from udp/4500"}}}}
		if d > today-4 {
			r.Unknown = []links.Unknown{{Prefix: at(4), Why: "exporter_silent"}}
		}
		switch d {
		case today - 9:
			x.add(&policy.PutDocument{Document: &less})
		case today - 6:
			x.add(&policy.PutDocument{Document: c})
		}
		x.decide(&decide.ReportLinksRequest{Report: r})
	}
	x.decide(&decide.ReportLinksRequest{Report: links.Report{Day: today, Sending: []links.Use{{Prefix: at(8), Bytes: 7}}}})
	x.decide(&decide.PlanLinksRequest{Plan: links.Plan{
		Customer: "uni-a", Owner: "Kim", Deadline: today + 9, Notes: "called", MovesTo: []netip.Prefix{netip.MustParsePrefix("203.0.113.9/32")},
	}})
	x.decide(&decide.PlanLinksRequest{Block: "links-1", Due: today + 30})
	x.decide(&decide.FilterLinksRequest{Block: "links-1", Filter: links.Counting})
	x.add(&policy.PutLetter{Letter: links.Letter{Customer: "uni-a", Kind: "first", Day: today, Address: "noc@uni-a.example", Queued: x.at()}})
	x.add(&policy.PutLetter{Letter: links.Letter{Customer: "uni-a", Kind: "first", Day: today, Address: "it@uni-a.example", Failed: "no such mailbox"}})
}

// TestLargeLinkReportFitsSmallLogEntry checks that a daily report in which 50,000 links have no
// flow data takes at most 256 KiB of the log, also on the second day. The log entry and a snapshot
// must both reproduce the ledger.
//
//suite:norace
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
		if d.Verdict.Kind != policy.Merged {
			t.Fatalf("verdict = %+v, want Merged", d.Verdict)
		}
		b, err := codec.PackItem(policy.LevelMax, codec.Item{By: e.By, Changes: d.Changes})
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
