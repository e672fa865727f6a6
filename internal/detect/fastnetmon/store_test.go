package fastnetmon

import (
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestStateOfEveryFormatIsRead checks that the full state is read both alone and after the reduced
// state that earlier versions wrote before it.
func TestStateOfEveryFormatIsRead(t *testing.T) {
	victim := netip.MustParseAddr("203.0.113.10")
	e := &lockedState{path: filepath.Join(t.TempDir(), "state.json"), victimState: victimState{
		Victim: victim,
		Active: []Attack{{ID: "dns", Seq: 2, Vector: "dns_amplification"}, {ID: "gre", Seq: 5, Block: "b", Rule: "proto gre"}},
		Ending: []Attack{{ID: "over", Seq: 9}},
	}}
	if err := e.save(); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(e.path)
	if err != nil {
		t.Fatal(err)
	}
	const reduced = `{"Victim":"203.0.113.10","Current":{"ID":"dns","Seq":2},"Ending":[{"ID":"over","Seq":9},{"ID":"gre","Seq":6}]}` + "\n"
	for name, text := range map[string][]byte{"this version": text, "c57adb1d": append([]byte(reduced), text...)} {
		if err := os.WriteFile(e.path, text, stateFileMode); err != nil {
			t.Fatal(err)
		}
		got, err := readVictimState(e.path, victim)
		if diff := cmp.Diff(e.victimState, got, cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); err != nil || diff != "" {
			t.Errorf("readVictimState on the format of %s: error %v, want nil (-written +read):\n%s", name, err, diff)
		}
	}
}
