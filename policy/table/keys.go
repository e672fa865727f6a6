package table

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"
)

// keys are the keys of a node of a table, one after the other in one piece of memory. Each as a slice of its own would take
// three times as much, and the collector would look at all of them.
type keys struct {
	octets []byte
	shared bool // an earlier version of the node has the same octets
	n      int16
	ends   [fanout + 1]uint32 // where each of the n keys ends; one more than a node keeps, until it is split
}

func (k *keys) len() int { return int(k.n) }

// at returns a key. It must not be changed, and is good until the table changes.
func (k *keys) at(i int) []byte {
	from, end := k.start(i), k.ends[i]
	return k.octets[from:end:end]
}

func (k *keys) start(i int) uint32 {
	if i == 0 {
		return 0
	}
	return k.ends[i-1]
}

// search returns the place of key among the keys from the one at lo on, or where it would be.
func (k *keys) search(lo int, key []byte) (at int, found bool) {
	hi := k.len()
	for lo < hi {
		mid := int(uint(lo+hi) >> 1)
		switch c := bytes.Compare(k.at(mid), key); {
		case c == 0:
			return mid, true
		case c < 0:
			lo = mid + 1
		default:
			hi = mid
		}
	}
	return lo, false
}

// own makes the octets k's alone, with room for so many more. Most nodes on the way to a change keep their keys, and never need it.
func (k *keys) own(more int) {
	if k.shared {
		k.octets, k.shared = append(make([]byte, 0, len(k.octets)+more), k.octets...), false
	}
}

func (k *keys) insert(i int, key []byte) {
	k.own(len(key))
	from := k.start(i)
	k.octets = slices.Insert(k.octets, int(from), key...)
	copy(k.ends[i+1:], k.ends[i:k.n])
	k.ends[i] = from
	k.n++
	k.shift(i, len(key))
}

func (k *keys) remove(i int) {
	k.own(0)
	from, end := k.start(i), k.ends[i]
	k.octets = slices.Delete(k.octets, int(from), int(end))
	copy(k.ends[i:], k.ends[i+1:k.n])
	k.n--
	k.shift(i, int(from)-int(end))
}

// shift moves the ends of the keys from i on.
func (k *keys) shift(i, by int) {
	for ; i < k.len(); i++ {
		k.ends[i] = uint32(int(k.ends[i]) + by)
	}
}

// cut takes the keys from i on away.
func (k *keys) cut(i int) keys {
	from := k.start(i)
	end := keys{octets: slices.Clone(k.octets[from:]), n: k.n - int16(i)}
	copy(end.ends[:], k.ends[i:k.n])
	end.shift(0, -int(from))
	k.octets, k.n = k.octets[:from], int16(i)
	return end
}

// Keys are made so that the order of their octets is the order that is wanted, and so that no key of several parts
// can be read as another one.

// NumberKey returns a key that sorts like the number.
func NumberKey(n uint64) []byte { return binary.BigEndian.AppendUint64(make([]byte, 0, 8), n) }

// AppendTime appends a time so that keys sort by it.
func AppendTime(k []byte, t time.Time) []byte {
	// The sign bit is inverted so that times before 1970, the zero time among them, stand before the others.
	k = binary.BigEndian.AppendUint64(k, uint64(t.Unix())^(1<<63))
	return binary.BigEndian.AppendUint32(k, uint32(t.Nanosecond()))
}

// KeyTime returns the time that a key begins with.
func KeyTime(k []byte) time.Time {
	return time.Unix(int64(binary.BigEndian.Uint64(k)^(1<<63)), int64(binary.BigEndian.Uint32(k[8:])))
}

// AppendText appends s so that it ends where it ends: with its length in front.
func AppendText(k []byte, s string) []byte {
	k = binary.AppendUvarint(k, uint64(len(s)))
	return append(k, s...)
}
