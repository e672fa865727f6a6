// Package shard divides the customers among collectors. Collectors and nodes compute it alike, so it must never change.
package shard

import (
	"fmt"
	"hash/fnv"
	"strconv"
	"strings"
)

// Max is the most shards: as many collectors as a detector may have.
const Max = 64

// Shard is part Index of Count parts, counted from 1. The zero value has all customers.
type Shard struct{ Index, Count uint32 }

// Parse reads a text such as 2/4.
func Parse(text string) (Shard, error) {
	first, second, _ := strings.Cut(text, "/")
	index, errIndex := strconv.ParseUint(first, 10, 32)
	count, errCount := strconv.ParseUint(second, 10, 32)
	s := Shard{uint32(index), uint32(count)}
	malformed := errIndex != nil || errCount != nil
	if malformed || !s.Valid() || s.Count == 0 {
		return Shard{}, fmt.Errorf("%q is not I/N with I from 1 to N, and N up to %d; write one such as 2/4", text, Max)
	}
	return s, nil
}

// Valid reports whether s is a shard or the zero value.
func (s Shard) Valid() bool {
	indexInRange := s.Index >= 1 && s.Index <= s.Count
	return s == Shard{} || (indexInRange && s.Count <= Max)
}

func (s Shard) String() string { return fmt.Sprintf("%d/%d", s.Index, s.Count) }

// Whole reports whether s has all customers.
func (s Shard) Whole() bool { return s.Count <= 1 }

// HasInfrastructure reports whether s watches the network's own addresses.
func (s Shard) HasInfrastructure() bool { return s.Index <= 1 }

// Has reports whether a customer belongs to s. Customers that share a circuit stay together; circuit may be empty.
func (s Shard) Has(customer, circuit string) bool {
	return s.Whole() || Of(customer, circuit, s.Count) == s
}

// Of returns a customer's shard. It uses rendezvous hashing: a further shard takes its part from each of the others, and no other
// customer moves and loses its baseline.
func Of(customer, circuit string, count uint32) Shard {
	name := "customer/" + customer
	if circuit != "" {
		name = "circuit/" + circuit
	}
	hash := fnv.New64a()
	hash.Write([]byte(name))
	best := Shard{1, count}
	var highest uint64
	for index := uint32(1); index <= count; index++ {
		if score := mix(mix(hash.Sum64()) + uint64(index)); score > highest {
			highest = score
			best.Index = index
		}
	}
	return best
}

// mix is the finalizer of SplitMix64. FNV alone gives similar names similar values.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
