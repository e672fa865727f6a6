package heap

import (
	"runtime/debug"
	"sync"
	"testing"
)

func TestSettingAfterFirstCollection(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(delayed))
	endDelay()
	usual = 100
	first := endDelay
	var done func()
	delay, end := func() { done = Delay() }, func() { done() }
	for _, tt := range []struct {
		name, gogc string
		steps      []func()
		want       int
	}{
		{"a command", "", []func(){first}, 100},
		{"rarely, before it", "", []func(){CollectRarely, first}, 200},
		{"rarely, after it", "", []func(){first, CollectRarely}, 200},
		{"rarely, with GOGC", "100", []func(){CollectRarely, first}, 100},
		{"delayed", "", []func(){delay, first}, 400},
		{"delay ends before it", "", []func(){delay, end}, 100},
		{"delay ends after it", "", []func(){delay, first, end}, 100},
		{"delayed, with GOGC", "100", []func(){first, delay}, 100},
	} {
		delayEnd = sync.Once{}
		t.Setenv("GOGC", tt.gogc)
		for _, step := range tt.steps {
			step()
		}
		if got := debug.SetGCPercent(delayed); got != tt.want {
			t.Errorf("%s: %d percent, want %d", tt.name, got, tt.want)
		}
	}
}
