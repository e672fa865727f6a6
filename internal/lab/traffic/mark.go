package traffic

import "hash/fnv"

// classMark returns the number that identifies a class in generated packets. It is a hash of the
// class name, so a receiver needs no list of the senders.
func classMark(class string) uint32 {
	h := fnv.New32a()
	h.Write([]byte(class))
	return h.Sum32()
}
