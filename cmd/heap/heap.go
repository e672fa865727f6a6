// Package heap sets when the garbage collector runs. Importing it delays the first collection until the heap has 16 MB, not 4: most commands end
// before that, and would be a tenth slower with it. It needs next to nothing itself, so that it is initialized before the packages that ask for
// most of the memory.
package heap

import (
	"os"
	"runtime"
	"runtime/debug"
	"sync"
)

// Values of GOGC.
const (
	delayed = 400
	rare    = 200
)

var (
	usual    = debug.SetGCPercent(delayed) // the setting of the start
	delayEnd sync.Once
	_        = runtime.AddCleanup(new([64]byte), func(struct{}) { endDelay() }, struct{}{})
)

// endDelay returns to the setting of the start. Only its first call does anything.
func endDelay() { delayEnd.Do(func() { debug.SetGCPercent(usual) }) }

// set changes the setting, and returns what undoes that. GOGC overrides it.
func set(percent int) (undo func()) {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}
	endDelay()
	before := debug.SetGCPercent(percent)
	return func() { debug.SetGCPercent(before) }
}

// CollectRarely halves the number of collections, and lets the heap grow to three times its live size, not two.
func CollectRarely() { set(rare) }

// Delay delays collections until done is called. While a node reads its state from disk, they would mark the same objects again and again.
func Delay() (done func()) { return set(delayed) }
