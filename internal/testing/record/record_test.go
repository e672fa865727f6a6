package record_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/testing/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestRecordWritesChangedFieldsAsText checks that a record replaces IDs with aliases, rounds
// numbers, omits sentences, and lists only the fields that changed since the previous line.
func TestRecordWritesChangedFieldsAsText(t *testing.T) {
	start := &pb.Signal{
		AttackId:      "flows-1234",
		Seq:           1772625600000,
		Kind:          pb.SignalKind_SIGNAL_KIND_START,
		Targets:       []string{"192.0.2.1/32"},
		BitsPerSecond: 1234567,
		Explanation:   "A sentence.",
		Signatures: []*pb.Signature{
			{Match: "proto udp", AttackShare: 0.98765, LegitimateBitsPerSecond: 1e-12},
		},
	}
	update := &pb.Signal{
		AttackId:      "flows-1234",
		Kind:          pb.SignalKind_SIGNAL_KIND_UPDATE,
		Targets:       []string{"192.0.2.1/32"},
		BitsPerSecond: 1234568,
		Revision:      "A sentence.",
	}
	limit := &pb.Signal{AttackId: "flows-1234-limit", PartOf: "flows-1234"}
	accepted := &pb.Verdict{Code: "mitigated", Mitigation: "M17", Text: "A sentence."}
	refused := &pb.Verdict{
		Code:       "invalid",
		Caution:    "A sentence.",
		Violations: []*pb.FieldViolation{{Field: "targets", Problem: "A sentence.", Fix: "Another."}},
	}

	// Each name gets a file, so "quiet" gets an empty one. The numbers begin the lines. In the
	// expected text, a1, a2 and m1 are aliases of IDs, and "-" marks a field that was cleared.
	r := record.New("quiet")
	r.AddSignal("flood", 3, start, accepted)
	r.AddRule("flood", 4, "+", "proto udp then discard")
	r.AddSignal("flood", 13, update, refused)
	r.AddSignal("flood", 13, limit, nil)
	dir := t.TempDir()
	if err := r.Write(dir); err != nil {
		t.Fatal(err)
	}

	const flood = `3 a1 signal kind=SIGNAL_KIND_START targets=[192.0.2.1/32] bits_per_second=1.23e+06` +
		` signatures=[{match="proto udp" attack_share=0.988}]
3 a1 verdict code=mitigated mitigation=m1
4 rule + proto udp then discard
13 a1 signal kind=SIGNAL_KIND_UPDATE signatures=- revision=yes
13 a1 verdict code=invalid mitigation=- violations=[{field=targets}] caution=yes
13 a2 signal part_of=a1
`
	for name, want := range map[string]string{"flood.txt": flood, "quiet.txt": ""} {
		got, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, string(got)); diff != "" {
			t.Errorf("%s differs (-want +got):\n%s", name, diff)
		}
	}
	if got, want := start.GetAttackId(), "flows-1234"; got != want {
		t.Errorf("after AddSignal, the caller's signal has the attack ID %q, want %q", got, want)
	}
}
