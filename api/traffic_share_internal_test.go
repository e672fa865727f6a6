package api

import (
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/integration/faketime"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestNewsProto: members hear what the leader knows, in messages that are not too long.
func TestNewsProto(t *testing.T) {
	now := time.Date(2026, 12, 1, 3, 0, 0, 0, time.UTC)
	full := &traffic.Attack{
		Key: traffic.Key{Source: "fnm", ID: "a/1"}, First: now.Add(-time.Hour), Last: now, Vector: "udp_flood", Bits: 42e9, Packets: 5e6, Peak: 50e9,
		Targets: []netip.Prefix{netip.MustParsePrefix("100.64.0.2/32"), netip.MustParsePrefix("2001:db8::/64")}, TargetCount: 20,
		Unlisted: []netip.Prefix{netip.MustParsePrefix("100.64.0.3/32")},
		Customer: "uni-a", Link: netip.MustParsePrefix("100.64.0.0/30"),
		Verdict: policy.Verdict{Kind: policy.Refused, Reason: reason.Reason{Code: reason.TargetProtected, Text: "it is a link"}, Mitigation: 7},
	}
	whole := traffic.News{At: now, Whole: true, Sums: []traffic.Sum{
		{Mitigation: 7, Customer: "uni-a", Point: traffic.Point{Arrives: 42e9, Through: 0}, Estimated: true}, {Customer: "uni-b", Point: traffic.Point{Arrives: traffic.Unknown, Through: traffic.Unknown}},
	}}
	effect := &traffic.Effect{
		At: now, NoLegitimate: "few", Bits: 1, Packets: 2, Matched: 0.3, Passed: 0.4, PassedBits: 5, DroppedBits: 6, PassedVector: "syn_flood", LegitimateBits: 7,
		Lost: traffic.Unknown, Service: "esp", ServiceLost: 0.9, ForwardingStatus: true, Stopped: true, Leaks: true, Harms: true, StoppedBy: 7, HarmedBy: 8,
	}
	whole.Effects = traffic.Effects{
		Attacks: map[traffic.Key]*traffic.Effect{full.Key: effect}, Mitigations: map[policy.MitigationID]*traffic.Effect{7: effect}, Others: traffic.NoEffect("none"),
	}
	for range sharedAtOnce + 1 {
		whole.Attacks = append(whole.Attacks, full)
	}
	for _, row := range []struct {
		name     string
		news     traffic.News
		messages int
	}{
		{"nothing", traffic.News{At: now}, 1},
		{"what is new", traffic.News{At: now, Attacks: []*traffic.Attack{full, {Key: traffic.Key{Source: "b"}, First: now, Last: now}}, Ended: []traffic.Key{{Source: "fnm", ID: "2"}}}, 2},
		{"a step", whole, 5},
	} {
		t.Run(row.name, func(t *testing.T) {
			var got traffic.News
			messages := newsProto(row.news)
			for _, m := range messages {
				raw, err := proto.Marshal(m)
				if err != nil {
					t.Fatal(err)
				}
				heard := &tidegatev1.ShareTrafficRequest{}
				if err := proto.Unmarshal(raw, heard); err != nil {
					t.Fatal(err)
				}
				if err := addNews(&got, heard); err != nil {
					t.Fatal(err)
				}
			}
			if diff := cmp.Diff(row.news, got, cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })); diff != "" || len(messages) != row.messages {
				t.Errorf("%d messages (-want +got)\n%s", len(messages), diff)
			}
		})
	}
}

// A few attacks are told at once. Many are spread over some time, which ends before the next telling.
func TestManyAttacksAreToldWithRests(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		for attacks, want := range map[int]time.Duration{sharedAtOnce - 1: 0, traffic.MaxAttacks: 10 * shareRest} {
			news, began, told := traffic.News{Attacks: make([]*traffic.Attack, attacks)}, time.Now(), 0
			for i := range news.Attacks {
				news.Attacks[i] = &traffic.Attack{}
			}
			sendPaced(t.Context(), func(r *tidegatev1.ShareTrafficRequest) error {
				told += len(r.GetAttacks())
				return nil
			}, newsProto(news))
			if took := time.Since(began); told != attacks || took != want || took >= sharePause {
				t.Errorf("%d of %d attacks were told in %v, want %v", told, attacks, took, want)
			}
		}
	})
}

func TestSummaryShares(t *testing.T) {
	if s := summaryProto(traffic.Summary{Sampled: 10, Matched: 9.5, Arrived: 20, Passed: 5}); s.GetMatchedShare() != 0.95 || s.GetPassedShare() != 0.25 {
		t.Errorf("%v", s)
	}
	if s := summaryProto(traffic.Summary{}); s.MatchedShare != nil || s.PassedShare != nil {
		t.Errorf("shares of nothing are known: %v", s)
	}
}
