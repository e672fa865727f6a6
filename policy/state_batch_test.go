package policy

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy/record"
)

// TestPropertyBatchMatchesApply checks that Batch.Apply gives the same results as State.Apply and
// as the reference implementation (twin). Items that fail halfway and calls of Precompute must have
// no effect, and the States of earlier entries must not change.
func TestPropertyBatchMatchesApply(t *testing.T) {
	worlds := 40
	if testing.Short() {
		worlds = 5
	}
	for seed := range worlds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(uint64(seed), 2))
			s, plain, w, baseTwin := NewState(), NewState(), newTwin(), newTwin()
			published := map[*State][32]byte{}
			for i := range 8 {
				e := Entry{Index: record.Index(i + 1), At: start().Add(time.Duration(i) * 5 * time.Hour), By: "operator/alice"}
				b, base := NewBatch(s), s
				var applied [][]Change
				for range 10 {
					_, err := s.Precompute(randomChanges(r, s))
					if err != nil {
						t.Fatal(err)
					}
					cs := randomChanges(r, s)
					if r.IntN(4) == 0 {
						if s, err = b.Apply(e, append(cs, &PutMitigation{})); !errors.Is(err, ErrBadChange) {
							t.Fatalf("Apply of an invalid item = %v, want ErrBadChange", err)
						}
					} else {
						if s, err = b.Apply(e, cs); err != nil {
							t.Fatal(err)
						}
						if plain, err = plain.Apply(e, cs); err != nil {
							t.Fatal(err)
						}
						w.apply(e, cs)
						applied = append(applied, cs)
					}
					assertEqual(t, "digest after Batch.Apply, compared with State.Apply", s.Digest(), plain.Digest())
					checkAgainstTwin(t, s, w, r)
				}
				checkAgainstTwin(t, base, baseTwin, r)
				for _, cs := range applied {
					baseTwin.apply(e, cs)
				}
				published[s] = s.Digest()
			}
			for s, digest := range published {
				assertEqual(t, "digest of an earlier entry", s.Digest(), digest)
			}
		})
	}
}

// TestBatchAllocationsIndependentOfStateSize checks that a batch of 100 items costs about the same
// with 200 and with 20,000 existing mitigations. It counts allocations, which unlike times do not
// depend on the machine.
func TestBatchAllocationsIndependentOfStateSize(t *testing.T) {
	allocations := func(size record.MitigationID) float64 {
		var all []Change
		for id := range size + 100 {
			all = append(all, &PutMitigation{&record.Mitigation{ID: 1 + id, Phase: record.Active}})
		}
		s := apply(t, NewState(), 1, all[:size]...)
		return testing.AllocsPerRun(3, func() {
			b := NewBatch(s)
			for _, c := range all[size:] {
				if _, err := b.Apply(Entry{Index: 2, At: s.At()}, []Change{c}); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
	if small, large := allocations(200), allocations(20_000); large > 1.05*small {
		t.Errorf("100 items take %.0f allocations with 200 mitigations and %.0f with 20,000, want at most 5 percent more", small, large)
	}
}
