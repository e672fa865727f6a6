// Package topdst counts flows by destination in fixed memory, for those who thin the busiest destinations under load.
package topdst

import (
	"encoding/binary"
	"math"
)

const (
	// setBits sizes the table for 4,096 destinations, in 32 KiB, so that it stays in the processor's cache.
	setBits = 10
	// ways is how many destinations share a set. The one with the fewest flows makes room for another.
	ways = 4
	// golden is the multiplier of Fibonacci hashing.
	golden = 0x9e3779b97f4a7c15
)

type slot struct{ tag, count uint32 }

// Counts may forget a quiet destination, but does not add its flows to those of another: a flood does not make a bystander look busy.
// The zero value is empty.
type Counts struct{ sets [1 << setBits][ways]slot }

// Add counts a flow, and returns how many its destination has had.
func (c *Counts) Add(destination *[16]byte) uint32 {
	hash := binary.BigEndian.Uint64(destination[:8]) * golden
	return c.AddID(hash ^ hash>>32 ^ binary.BigEndian.Uint64(destination[8:]))
}

// AddID is Add for a destination that has a number.
func (c *Counts) AddID(id uint64) uint32 {
	hash := id * golden
	tag := uint32(hash ^ hash>>32)
	set := &c.sets[hash>>(64-setBits)]
	least := uint64(math.MaxUint64) // a count with its index, since a branch here would mostly be mispredicted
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

// Reset forgets all flows.
func (c *Counts) Reset() { clear(c.sets[:]) }
