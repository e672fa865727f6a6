package controller

import (
	"net/netip"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
)

// everyLink builds a log with all kinds of link records: daily reports, plans, filters and emails.
// One link leaves the inventory and returns.
func everyLink(x *fixture) {
	x.add(&policy.PutLevel{Level: policy.LevelMax}, &policy.BeginAudit{})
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
