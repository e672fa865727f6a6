// Package shard divides the customers among the collectors of a detector. Collectors
// (internal/detect) and controller nodes (internal/monitor/collectorhealth) compute the assignment
// independently, so the algorithm must never change.
package shard

import (
	"fmt"
	"hash/fnv"
	"strconv"
	"strings"
)

// Max is the maximum number of shards. It equals the number of collectors that a detector may have.
const Max = 64

// Shard identifies one of several parts into which the customers are divided. The field Count is
// the number of parts, and Index is the number of this part, starting at 1. The zero value contains
// all customers.
type Shard struct{ Index, Count uint32 }

// Parse parses a shard in the form I/N, such as "2/4".
func Parse(text string) (Shard, error) {
	first, second, _ := strings.Cut(text, "/")
	index, errIndex := strconv.ParseUint(first, 10, 32)
	count, errCount := strconv.ParseUint(second, 10, 32)
	s := Shard{uint32(index), uint32(count)}
	malformed := errIndex != nil || errCount != nil
	if malformed || !s.Valid() || s.Count == 0 {
		return Shard{}, fmt.Errorf("%q is not a valid shard; use I/N, such as 2/4, with I from 1 to N and N at most %d", text, Max)
	}
	return s, nil
}

// Valid reports whether s is the zero value, or has an Index from 1 to Count and a Count of at most
// Max.
func (s Shard) Valid() bool {
	indexInRange := s.Index >= 1 && s.Index <= s.Count
	return s == Shard{} || (indexInRange && s.Count <= Max)
}

func (s Shard) String() string { return fmt.Sprintf("%d/%d", s.Index, s.Count) }

// HasAllCustomers reports whether s contains all customers.
func (s Shard) HasAllCustomers() bool { return s.Count <= 1 }

// HasInfrastructure reports whether s also monitors the network's own addresses, which is the job
// of the first shard.
func (s Shard) HasInfrastructure() bool { return s.Index <= 1 }

// Has reports whether a customer belongs to s. Customers that share a circuit belong to the same
// shard. The circuit name is empty for a customer without one.
func (s Shard) Has(customer, circuit string) bool {
	return s.HasAllCustomers() || Of(customer, circuit, s.Count) == s
}

// Of returns the shard to which a customer belongs, given the number of shards. It uses rendezvous
// hashing, so adding a shard moves only the customers that the new shard receives. This matters
// because a customer that moves loses its baseline.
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
		if score := splitMix64(splitMix64(hash.Sum64()) + uint64(index)); score > highest {
			highest = score
			best.Index = index
		}
	}
	return best
}

// splitMix64 applies the finalizer of SplitMix64 to x. FNV alone would give similar names similar
// hashes.
func splitMix64(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
