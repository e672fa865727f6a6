package controller

import (
	"errors"
	"strings"
	"testing"
)

// TestWithRemedyAddsRecoveryInstructions checks that withCorruptionRemedy adds recovery
// instructions to ErrCorrupt, and returns other errors unchanged. The instructions depend on
// whether the node has peers.
func TestWithRemedyAddsRecoveryInstructions(t *testing.T) {
	three := []Member{{ID: "n1", RaftAddress: "a:1"}, {ID: "n2", RaftAddress: "b:1"}, {ID: "n3", RaftAddress: "c:1"}}
	for _, tt := range []struct {
		name string
		cfg  Config
		want string
	}{
		{"one of three", Config{Members: three}, "copies all data from the other nodes"},
		{"one that joined", Config{Members: three[:1], Join: true}, "copies all data from the other nodes"},
		{"a node that is alone", Config{Members: three[:1]}, "restore a backup"},
		{"a first node that others may have joined", Config{Members: three[:1]}, ErrCorrupt.Error() + "; if other nodes have joined"},
	} {
		c := &Controller{cfg: tt.cfg}
		if got := c.withCorruptionRemedy(ErrCorrupt); !errors.Is(got, ErrCorrupt) || !strings.Contains(got.Error(), tt.want) {
			t.Errorf("%s: withCorruptionRemedy(ErrCorrupt) = %v, want ErrCorrupt containing %q", tt.name, got, tt.want)
		}
		if got := c.withCorruptionRemedy(ErrLocked); got != ErrLocked { //nolint:errorlint // the very value
			t.Errorf("%s: withCorruptionRemedy(ErrLocked) = %v, want ErrLocked unchanged", tt.name, got)
		}
	}
}
