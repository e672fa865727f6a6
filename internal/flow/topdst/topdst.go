// Package topdst counts flows by destination in a fixed amount of memory. The collector and the
// detector (internal/detect) use Counts to downsample the flows to the busiest destinations under
// load.
package topdst

import (
	"encoding/binary"
	"math"
)

const (
	// setBits is the base-2 logarithm of the number of sets. The table holds 4,096 destinations in
	// 32 KiB, so that it stays in the CPU cache.
	setBits = 10
	// ways is the number of destinations in one set. A new destination evicts the one with the
	// fewest flows.
	ways = 4
	// fibonacciMultiplier is the multiplier for Fibonacci hashing: 2^64 divided by the golden
	// ratio.
	fibonacciMultiplier = 0x9e3779b97f4a7c15
)

type slot struct{ tag, count uint32 }

// Counts is a set-associative table of flow counts by destination. It may forget a quiet
// destination, but does not add that destination's flows to another's count, so a flood does not
// make an unrelated destination look busy. The zero value is an empty table.
type Counts struct{ sets [1 << setBits][ways]slot }

// Add counts one flow to destination, and returns the destination's new count.
func (c *Counts) Add(destination *[16]byte) uint32 {
	hash := binary.BigEndian.Uint64(destination[:8]) * fibonacciMultiplier
	return c.AddID(hash ^ hash>>32 ^ binary.BigEndian.Uint64(destination[8:]))
}

// AddID is like Add, but identifies the destination by a number.
func (c *Counts) AddID(id uint64) uint32 {
	hash := id * fibonacciMultiplier
	tag := uint32(hash ^ hash>>32)
	set := &c.sets[hash>>(64-setBits)]
	// least combines the lowest count and its index in one number, so that the loop needs no
	// branch, which would often be mispredicted.
	least := uint64(math.MaxUint64)
	for i := range set {
		s := &set[i]
		if s.tag == tag {
			s.count++
			return s.count
		}
		least = min(least, uint64(s.count)*ways+uint64(i))
	}
	set[least%ways] = slot{tag, 1}
	return 1
}

// Reset clears all counts.
func (c *Counts) Reset() { clear(c.sets[:]) }
