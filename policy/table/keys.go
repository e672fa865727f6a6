package table

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"
)

// packedKeys stores the sorted keys of a tree node contiguously in one byte slice. A separate slice
// per key would need three times the memory, and the garbage collector would have to scan each one.
type packedKeys struct {
	octets []byte
	// shared is true while an earlier version of the node uses the same octets.
	shared bool
	n      int16
	// ends holds the end offset of each of the n keys. The extra element lets a node overflow by
	// one key before it is split.
	ends [fanout + 1]uint32
}

func (k *packedKeys) len() int { return int(k.n) }

// at returns the i-th key. The caller must not modify it, and it is valid only until the table
// changes.
func (k *packedKeys) at(i int) []byte {
	from, end := k.startOffset(i), k.ends[i]
	return k.octets[from:end:end]
}

func (k *packedKeys) startOffset(i int) uint32 {
	if i == 0 {
		return 0
	}
	return k.ends[i-1]
}

// search does a binary search for key, starting at index lo. It returns the key's index, or the
// index at which to insert it, and whether it was found.
func (k *packedKeys) search(lo int, key []byte) (at int, found bool) {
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

// unshare copies the key bytes if they are shared with an earlier version. The argument more is the
// extra capacity to reserve, in bytes. The copy is made lazily, because most nodes on the path to a
// change keep their keys.
func (k *packedKeys) unshare(more int) {
	if k.shared {
		k.octets, k.shared = append(make([]byte, 0, len(k.octets)+more), k.octets...), false
	}
}

func (k *packedKeys) insert(i int, key []byte) {
	k.unshare(len(key))
	from := k.startOffset(i)
	k.octets = slices.Insert(k.octets, int(from), key...)
	copy(k.ends[i+1:], k.ends[i:k.n])
	k.ends[i] = from
	k.n++
	k.shiftEnds(i, len(key))
}

func (k *packedKeys) remove(i int) {
	k.unshare(0)
	from, end := k.startOffset(i), k.ends[i]
	k.octets = slices.Delete(k.octets, int(from), int(end))
	copy(k.ends[i:], k.ends[i+1:k.n])
	k.n--
	k.shiftEnds(i, int(from)-int(end))
}

// shiftEnds moves the end offsets of the keys from index i onward by the given number of bytes.
func (k *packedKeys) shiftEnds(i, by int) {
	for ; i < k.len(); i++ {
		k.ends[i] = uint32(int(k.ends[i]) + by)
	}
}

// splitOff removes the keys from index i onward and returns them.
func (k *packedKeys) splitOff(i int) packedKeys {
	from := k.startOffset(i)
	end := packedKeys{octets: slices.Clone(k.octets[from:]), n: k.n - int16(i)}
	copy(end.ends[:], k.ends[i:k.n])
	end.shiftEnds(0, -int(from))
	k.octets, k.n = k.octets[:from], int16(i)
	return end
}

// The following functions encode keys so that their byte order is the intended sort order, and so
// that composite keys are unambiguous.

// NumberKey encodes n as a big-endian key, so that keys sort in numeric order.
func NumberKey(n uint64) []byte { return binary.BigEndian.AppendUint64(make([]byte, 0, 8), n) }

// AppendTime appends a 12-byte encoding of t to the key k, so that keys sort chronologically.
func AppendTime(k []byte, t time.Time) []byte {
	// The sign bit is inverted so that times before 1970, including the zero time, sort first.
	k = binary.BigEndian.AppendUint64(k, uint64(t.Unix())^(1<<63))
	return binary.BigEndian.AppendUint32(k, uint32(t.Nanosecond()))
}

// KeyTime decodes the time that AppendTime wrote at the start of the key k.
func KeyTime(k []byte) time.Time {
	return time.Unix(int64(binary.BigEndian.Uint64(k)^(1<<63)), int64(binary.BigEndian.Uint32(k[8:])))
}

// AppendText appends s to the key k with a length prefix, so that s cannot be confused with the key
// parts that follow it.
func AppendText(k []byte, s string) []byte {
	k = binary.AppendUvarint(k, uint64(len(s)))
	return append(k, s...)
}
