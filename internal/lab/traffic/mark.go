package traffic

import "hash/fnv"

// markOf is the number by which packets say their class. It depends on nothing but the word, so that whoever counts
// needs no list of who sends.
func markOf(class string) uint32 {
	h := fnv.New32a()
	h.Write([]byte(class))
	return h.Sum32()
}
