// Package heap sets when the garbage collector runs. Importing it delays the first collection until the heap has 16 MB, not 4: most commands end
// before that, and would be a tenth slower with it. It needs next to nothing itself, so that it is initialized before the packages that ask for
// most of the memory.
package heap

import (
	"os"
	"runtime"
	"runtime/debug"
)

// Values of GOGC.
const (
	delayed = 400
	rare    = 200
)

var _ = runtime.AddCleanup(new([64]byte), endDelay, debug.SetGCPercent(delayed))

// endDelay returns to the setting of the start, unless CollectRarely came first.
func endDelay(percent int) {
	if debug.SetGCPercent(percent) == rare {
		debug.SetGCPercent(rare)
	}
}

// CollectRarely halves the number of collections, and lets the heap grow to three times its live size, not two. GOGC overrides it.
func CollectRarely() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(rare)
	}
}
