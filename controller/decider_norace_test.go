//go:build !race || slow

package controller

import (
	"log/slog"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// TestLargeRenewalIsSplitAcrossEntries checks that all due mitigations are renewed even if their
// renewals together are too large for one log entry.
func TestLargeRenewalIsSplitAcrossEntries(t *testing.T) {
	f := manyMitigations(t, 40)
	at := f.state.Load().At()
	r := rand.New(rand.NewPCG(7, 8))
	for id := record.MitigationID(1); id <= 40; id++ {
		m, _ := f.state.Load().Mitigation(id)
		cp := *m
		// A random note of 320 KiB makes each mitigation large even when it is compressed.
		note := make([]byte, 320<<10)
		for i := range note {
			note[i] = '!' + byte(r.IntN(90))
		}
		cp.Notes = []string{string(note)}
		f.Apply(&raft.Log{Index: uint64(f.state.Load().Index()) + 1, Data: f.mustPack(t, f.state.Load().Index(), at, &policy.PutMitigation{Mitigation: &cp})})
	}
	late := at.Add(9 * time.Minute)
	rounds := 0
	// left returns the mitigations that are not yet renewed: those with less than half of their
	// lifetime remaining.
	left := func() (ids []record.MitigationID) {
		for m := range f.state.Load().Active() {
			if m.Expires.Sub(late) < m.Lifetime/2 {
				ids = append(ids, m.ID)
			}
		}
		return ids
	}
	for ; len(left()) > 0 && rounds < 10; rounds++ {
		s := f.state.Load()
		b := newBatch(slog.New(slog.DiscardHandler), f.packer, s, late, schedule.NewCache())
		if err := b.addLeaderCommand(Command{By: "member/n1", Request: &decide.RenewRequest{IDs: left()}}); err != nil {
			t.Fatal(err)
		}
		data, err := f.packer.Pack(s.Index(), late, b.items)
		if err != nil {
			t.Fatal(err)
		}
		if r, _ := f.Apply(&raft.Log{Index: uint64(s.Index()) + 1, Data: data}).(applyResult); r.err != nil || r.conflict {
			t.Fatalf("Apply = %+v, want no error and no conflict", r)
		}
	}
	if n := len(left()); n != 0 || rounds < 2 || f.state.Load().ActiveCount() != 40 {
		t.Errorf("%d mitigations not renewed after %d entries, %d active; want 0 after at least 2 entries, 40 active", n, rounds, f.state.Load().ActiveCount())
	}
}
