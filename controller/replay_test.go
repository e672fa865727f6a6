package controller

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
)

// TestReplayMatchesApplyAndStopsAtBadEntry checks that replaying small and large entries yields the
// same State as Apply. A corrupt entry stops the FSM and a missing one returns an error. In both
// cases the earlier entries are applied.
func TestReplayMatchesApplyAndStopsAtBadEntry(t *testing.T) {
	t.Parallel()
	source, logs := testFSM(t), raft.NewInmemStore()
	var long strings.Builder // random, so that it stays large when compressed
	for long.Len() < 4*maxDecodeAheadBytes {
		long.WriteString(rand.Text())
	}
	for i, reason := range []string{"small", long.String(), "small"} {
		s := source.state.Load()
		it, err := codec.PackItem(codec.Item{By: operator, Reason: reason, Changes: []policy.Change{&policy.PutLease{}}})
		if err != nil {
			t.Fatal(err)
		}
		data, err := source.packer.Pack(s.Index(), time.Unix(1e9, 0).UTC(), [][]byte{it})
		if err != nil || (len(data) > maxDecodeAheadBytes) != (i == 1) {
			t.Fatalf("entry %d has %d bytes (error %v), want only entry 2 larger than maxDecodeAheadBytes", i+1, len(data), err)
		}
		l := &raft.Log{Index: uint64(i + 1), Data: data}
		source.Apply(l)
		if err := logs.StoreLog(l); err != nil {
			t.Fatal(err)
		}
	}
	// check replays the log up to index to. It expects the error want, the stop reason
	// stopped, and in every case the State after entry 3.
	check := func(to uint64, want, stopped error) {
		t.Helper()
		f := testFSM(t)
		if err := f.replay(logs, 1, to); !errors.Is(err, want) || !errors.Is(f.stopReason(), stopped) {
			t.Errorf("replay up to %d = %v with stop reason %v, want %v and %v", to, err, f.stopReason(), want, stopped)
		}
		if s := f.state.Load(); s.Index() != 3 || s.Digest() != source.state.Load().Digest() {
			t.Errorf("replay up to %d: got a State at index %d, want the source's digest at index 3", to, s.Index())
		}
	}
	check(3, nil, nil)
	// Entry 4 is missing.
	check(4, raft.ErrLogNotFound, nil)
	// Entry 4 is corrupt.
	if err := logs.StoreLog(&raft.Log{Index: 4, Data: []byte{0xff}}); err != nil {
		t.Fatal(err)
	}
	check(4, nil, ErrCorrupt)
}
