package controller

import "testing"

// TestDivergenceDetailParsesStoredText checks that the error that earlier versions wrote to raft's
// stable store is still recognised.
func TestDivergenceDetailParsesStoredText(t *testing.T) {
	const stored = "the state of this node is not that of the cluster: detail"
	if got, want := divergenceDetail(stored), ": detail"; got != want {
		t.Errorf("divergenceDetail(%q) = %q, want %q", stored, got, want)
	}
}
