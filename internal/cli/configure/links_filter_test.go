package configure

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/cli/client"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestCheckReadyToDeny checks that a denying filter, which discards traffic to a block of link
// addresses, is allowed only if the block's links are unused. A refusal must explain the cause,
// such as the customers that still send or the earliest possible date.
func TestCheckReadyToDeny(t *testing.T) {
	now := time.Date(2026, 12, 21, 3, 0, 0, 0, time.UTC)
	// Each row changes this block, which has had a counting filter and no sending link for the
	// required 14 days. The flag --hits states how many unexplained packets the filter counted.
	free := &pb.LinkBlock{Name: "lb-7", Filter: "counting", FilterSince: "2026-12-07", CleanSince: "2026-12-07", Links: &pb.LinkCounts{Clean: 7}}
	rows := []struct {
		name   string
		change func(*pb.LinkBlock)
		flags  filterFlags
		unread bool   // --hits is not given
		judged string // last day with evaluated flows; empty means yesterday
		want   string // substring of the passed checks, or of the refusal
		denied bool
	}{
		{name: "unused for 14 days", change: func(*pb.LinkBlock) {}, want: "since 2026-12-07, according to flow data up to 2026-12-20"},
		{name: "a customer sends", change: func(b *pb.LinkBlock) { b.HeldBack, b.HeldBackBy = 3, []string{"uni-a", "lab-b"} }, want: "cut off: uni-a, lab-b and 1 more", denied: true},
		{name: "no counting filter", change: func(b *pb.LinkBlock) { b.Filter, b.FilterSince = "", "" }, want: "--record counting", denied: true},
		{name: "the filter counts for 13 days", change: func(b *pb.LinkBlock) { b.FilterSince = "2026-12-08" }, want: "from 2026-12-22 on", denied: true},
		{name: "clean for 10 days", change: func(b *pb.LinkBlock) { b.CleanSince = "2026-12-11" }, want: "from 2026-12-25 on", denied: true},
		{name: "--hits is not given", change: func(*pb.LinkBlock) {}, unread: true, want: "read the counters of the counting filter", denied: true},
		{name: "unexplained packets", change: func(*pb.LinkBlock) {}, flags: filterFlags{hits: 9}, want: "9 packets are unexplained", denied: true},
		{name: "flows of last month", change: func(*pb.LinkBlock) {}, judged: "2026-11-30", want: "as stated with --hits 0"},
		{name: "--hits 0 suffices for links of unknown use", change: addUnknownLinks, want: "as stated with --hits 0"},
		{name: "a denying filter is already recorded", change: func(b *pb.LinkBlock) { b.Filter, b.CleanSince = "denying", "" }, want: "a denying filter is recorded for this block since 2026-12-07"},
		{name: "a denying filter is recorded and a customer sends", change: func(b *pb.LinkBlock) { b.Filter, b.HeldBack, b.HeldBackBy = "denying", 1, []string{"uni-a"} }, want: "cut off: uni-a", denied: true},
		{name: "the filter has no date", change: func(b *pb.LinkBlock) { b.FilterSince = "" }, want: "has been in place only since", denied: true},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			b := proto.CloneOf(free)
			r.change(b)
			r.flags.hitsGiven = !r.unread
			checked, err := r.flags.checkReadyToDeny(b, cmp.Or(r.judged, "2026-12-20"), now)
			got := strings.Join(checked, " ")
			if r.denied && client.ExitCodeFor(err) == client.ExitRefused {
				got = err.Error()
			}
			if r.denied != (err != nil) || !strings.Contains(got, r.want) {
				t.Errorf("checkReadyToDeny() = %q, %v; want %q (refusal: %t)", checked, err, r.want, r.denied)
			}
		})
	}
}

// addUnknownLinks gives b two links whose use is unknown, as is the case for backup links.
func addUnknownLinks(b *pb.LinkBlock) {
	b.CleanSince, b.Links = "", &pb.LinkCounts{Clean: 5, Unknown: 2}
}
