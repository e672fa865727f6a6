package replication

import (
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestUpdateSurvivesEncodingAndDecoding checks that an update survives encoding and decoding, and
// that long lists are split into several messages.
func TestUpdateSurvivesEncodingAndDecoding(t *testing.T) {
	now := time.Date(2026, 12, 1, 3, 0, 0, 0, time.UTC)
	full := &incident.SignalRecord{
		Key: incident.Key{Source: "fnm", ID: "a/1"}, First: now.Add(-time.Hour), Last: now, Vector: "udp_flood", Bits: 42e9, Packets: 5e6, Peak: 50e9,
		Targets: []netip.Prefix{netip.MustParsePrefix("100.64.0.2/32"), netip.MustParsePrefix("2001:db8::/64")}, TargetCount: 20,
		Matches:  []string{"ipv4 proto udp dport 53"},
		Unlisted: []netip.Prefix{netip.MustParsePrefix("100.64.0.3/32")},
		Facts: incident.Facts{
			ObserveMode: true, AllVectors: true, Doubtful: true, Harmful: true, NeedsPerson: true, OutrunsRules: true, Refined: true,
			Contradiction: "capacity_too_low", MeasuredCapacity: 2e9,
		},
		Measured: now, Customer: "uni-a", Link: netip.MustParsePrefix("100.64.0.0/30"),
		Verdict: record.Verdict{Kind: record.Refused, Reason: reason.Reason{Code: reason.TargetProtected, Text: "it is a link"}, Mitigation: 7, Omitted: "one"},
	}
	whole := incident.Update{At: now, Incidents: map[string]incident.Identity{"1 uni-a ": {ID: "I2", Group: "I1", PagedFor: 2}}, Full: true, Sums: []incident.Sum{
		{Mitigation: 7, Customer: "uni-a", Point: incident.Point{Arrives: 42e9, Through: 0}, Estimated: true}, {Customer: "uni-b", Point: incident.Point{Arrives: incident.Unknown, Through: incident.Unknown}},
	}}
	effect := &incident.Effect{
		At: now, NoLegitimate: "few", Overblocks: true, Paused: true, Unconfirmed: "no check",
		Bits: 1, Packets: 2, Matched: 0.3, Passed: 0.4, PassedBits: 5, DroppedBits: 6, PassedVector: "syn_flood", LegitimateBits: 7,
		Lost: incident.Unknown, Service: "esp", ServiceLost: 0.9, ForwardingStatus: true, Stopped: true, Leaks: true, Harms: true, StoppedBy: 7, HarmedBy: 8,
	}
	whole.Effects = incident.Effects{
		Attacks: map[incident.Key]*incident.Effect{full.Key: effect}, Mitigations: map[record.MitigationID]*incident.Effect{7: effect}, Others: incident.UnknownEffect("none"),
	}
	for range maxItemsPerMessage + 1 {
		whole.Attacks = append(whole.Attacks, full)
	}
	for _, row := range []struct {
		name     string
		news     incident.Update
		messages int
	}{
		{"empty update", incident.Update{At: now}, 1},
		{"incremental update", incident.Update{At: now, Incidents: map[string]incident.Identity{"1 uni-a ": {ID: "I2", Group: "I1"}}, Attacks: []*incident.SignalRecord{full, {Key: incident.Key{Source: "b"}, First: now, Last: now}}, Ended: []incident.Key{{Source: "fnm", ID: "2"}}}, 2},
		{"full update", whole, 5},
	} {
		t.Run(row.name, func(t *testing.T) {
			var got incident.Update
			messages := Encode(row.news)
			for _, m := range messages {
				raw, err := proto.Marshal(m)
				if err != nil {
					t.Fatal(err)
				}
				received := &pb.ShareTrafficRequest{}
				if err := proto.Unmarshal(raw, received); err != nil {
					t.Fatal(err)
				}
				if err := Decode(&got, received); err != nil {
					t.Fatal(err)
				}
			}
			if diff := cmp.Diff(row.news, got, cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })); diff != "" || len(messages) != row.messages {
				t.Errorf("got %d messages, want %d; decoded update (-want +got)\n%s", len(messages), row.messages, diff)
			}
		})
	}
}

// TestSendPausesAfterEachFullMessage checks that a few attacks are sent without delay, and that the
// pauses for the maximum number add up to less than the second between two updates.
func TestSendPausesAfterEachFullMessage(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		for attacks, want := range map[int]time.Duration{maxItemsPerMessage - 1: 0, incident.MaxAttacks: 10 * pauseAfterFullMessage} {
			update, began, sent := incident.Update{Attacks: make([]*incident.SignalRecord, attacks)}, time.Now(), 0
			for i := range update.Attacks {
				update.Attacks[i] = &incident.SignalRecord{}
			}
			Send(t.Context(), func(r *pb.ShareTrafficRequest) error {
				sent += len(r.GetAttacks())
				return nil
			}, Encode(update))
			if took := time.Since(began); sent != attacks || took != want || took >= time.Second {
				t.Errorf("Send() sent %d attacks in %v, want %d in %v, which must be under 1s", sent, took, attacks, want)
			}
		}
	})
}
