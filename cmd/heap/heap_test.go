package heap

import (
	"runtime/debug"
	"testing"
)

func TestSettingAfterFirstCollection(t *testing.T) {
	process.endDelay()
	defer debug.SetGCPercent(process.given)
	var c *collector
	var undo func()
	first, set, unset := func() { c.endDelay() }, func() { undo = c.set(rare) }, func() { undo() }
	for _, tt := range []struct {
		name, gogc string
		steps      []func()
		want       int
	}{
		{"a command", "", []func(){first}, 100},
		{"set before it", "", []func(){set, first}, rare},
		{"set after it", "", []func(){first, set}, rare},
		{"set with GOGC", "100", []func(){set, first}, 100},
		{"undone before it", "", []func(){set, unset}, 100},
		{"undone after it", "", []func(){set, first, unset}, 100},
		{"rarely", "", []func(){CollectRarely}, rare},
		{"growing", "", []func(){first, func() { LetGrow() }}, growing},
	} {
		c = &collector{given: 100}
		t.Setenv("GOGC", tt.gogc)
		for _, step := range tt.steps {
			step()
		}
		if got := debug.SetGCPercent(delayed); got != tt.want {
			t.Errorf("%s: %d percent, want %d", tt.name, got, tt.want)
		}
	}
}
