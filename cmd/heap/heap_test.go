package heap

import (
	"runtime/debug"
	"testing"
)

func TestSettingAfterFirstCollection(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(delayed))
	first := func() { endDelay(100) }
	for _, tt := range []struct {
		name, gogc string
		steps      []func()
		want       int
	}{
		{"a command", "", []func(){first}, 100},
		{"rarely, before it", "", []func(){CollectRarely, first}, 200},
		{"rarely, after it", "", []func(){first, CollectRarely}, 200},
		{"rarely, with GOGC", "100", []func(){CollectRarely, first}, 100},
	} {
		t.Setenv("GOGC", tt.gogc)
		for _, step := range tt.steps {
			step()
		}
		if got := debug.SetGCPercent(delayed); got != tt.want {
			t.Errorf("%s: %d percent, want %d", tt.name, got, tt.want)
		}
	}
}
