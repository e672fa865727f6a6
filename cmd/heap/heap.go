// Package heap sets how often the garbage collector runs. Importing it delays the first collection until the heap has 16 MB, not 4: most commands
// end before that, and would be a tenth slower with it. It needs next to nothing itself, so that it is initialized before the packages that ask
// for most of the memory. The functions do nothing if GOGC is set, and a process calls only one of them.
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
	growing = 400
)

// collector is the setting of the garbage collector.
type collector struct {
	given int // GOGC as the process got it
	delay sync.Once
}

var process = &collector{given: debug.SetGCPercent(delayed)} //nolint:gochecknoglobals // a process has one garbage collector

var _ = runtime.AddCleanup(new([64]byte), (*collector).endDelay, process)

// endDelay ends the delay of the first collection. Later calls do nothing.
func (c *collector) endDelay() { c.delay.Do(func() { debug.SetGCPercent(c.given) }) }

// set changes GOGC. undo returns to the given value.
func (c *collector) set(percent int) (undo func()) {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}
	c.endDelay()
	debug.SetGCPercent(percent)
	return func() { debug.SetGCPercent(c.given) }
}

// CollectRarely halves the number of collections, and lets the heap grow to three times its live size, not two.
func CollectRarely() { process.set(rare) }

// LetGrow lets the heap grow to five times its live size until undo is called. While a node restores its state, each collection would mark the
// same objects again.
func LetGrow() (undo func()) { return process.set(growing) }
