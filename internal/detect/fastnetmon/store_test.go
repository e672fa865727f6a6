package fastnetmon

import (
	"bytes"
	"encoding/json"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestStateSurvivesDowngrade checks that an older version, which decodes one JSON value and rejects
// unknown fields, can read a state file. It also checks that this version reads both its own format
// and the full state as a single JSON value, which another earlier version writes.
func TestStateSurvivesDowngrade(t *testing.T) {
	type oldAttack struct {
		ID  string
		Seq uint64
	}
	type oldMemory struct {
		Victim  string
		Current *oldAttack
		Ending  []oldAttack
	}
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
	var old oldMemory
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&old); err != nil {
		t.Fatal(err)
	}
	// The older version supports one current attack. It must see the second one as ending, with the
	// next sequence number, so that it sends an end signal for it.
	want := oldMemory{victim.String(), &oldAttack{"dns", 2}, []oldAttack{{"over", 9}, {"gre", 6}}}
	if diff := cmp.Diff(want, old); diff != "" {
		t.Errorf("state as an older version reads it (-want +got):\n%s", diff)
	}

	asOfLevel4, err := json.Marshal(e.victimState)
	if err != nil {
		t.Fatal(err)
	}
	// The key "de3fddbd" names the commit whose version writes the full state as one JSON value.
	for name, text := range map[string][]byte{"this version": text, "de3fddbd": asOfLevel4} {
		if err := os.WriteFile(e.path, text, stateFileMode); err != nil {
			t.Fatal(err)
		}
		got, err := readVictimState(e.path, victim)
		if diff := cmp.Diff(e.victimState, got, cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); err != nil || diff != "" {
			t.Errorf("readVictimState on the format of %s: error %v, want nil (-written +read):\n%s", name, err, diff)
		}
	}
}
