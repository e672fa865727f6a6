package traffic

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"math"
	"math/bits"
	"net/netip"
)

// Random is a SplitMix64 generator. Seeding is cheap, so every peer, flow and second can have its
// own generator.
type Random uint64

// Seeded returns a generator whose seed is the hash of the given names and numbers.
func Seeded(parts ...any) Random {
	hash := fnv.New64a()
	fmt.Fprintln(hash, parts...)
	return Random(hash.Sum64())
}

// Fork returns an independent generator derived from r and number. It does not advance r.
func (r Random) Fork(number int) Random {
	salt := Random(number)
	child := r ^ Random(salt.Uint64())
	return Random(child.Uint64())
}

// Uint64 returns the next 64 random bits.
func (r *Random) Uint64() uint64 {
	*r += 0x9e3779b97f4a7c15
	z := uint64(*r)
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// Float returns a number in [0, 1).
func (r *Random) Float() float64 { return float64(r.Uint64()>>11) / (1 << 53) }

// Below returns a number in [0, n).
func (r *Random) Below(n int) int {
	high, _ := bits.Mul64(r.Uint64(), uint64(n))
	return int(high)
}

// Exponential returns the gap between two events of a Poisson process of rate 1.
func (r *Random) Exponential() float64 { return -math.Log(1 - r.Float()) }

func (r *Random) standardNormal() float64 {
	return math.Sqrt(2*r.Exponential()) * math.Cos(2*math.Pi*r.Float())
}

// addressIn returns a random address in prefix.
func (r *Random) addressIn(prefix netip.Prefix) netip.Addr {
	const all = math.MaxUint64
	hostBits := prefix.Addr().BitLen() - prefix.Bits()
	high := r.Uint64() &^ (all << max(hostBits-64, 0))
	low := r.Uint64() &^ (all << hostBits)
	return withHostBits(prefix.Addr(), high, low)
}

// withHostBits returns the given address with the values high and low ORed into the upper and lower
// 64 bits of its 16-byte form.
func withHostBits(first netip.Addr, high, low uint64) netip.Addr {
	octets := first.As16()
	binary.BigEndian.PutUint64(octets[:8], binary.BigEndian.Uint64(octets[:8])|high)
	binary.BigEndian.PutUint64(octets[8:], binary.BigEndian.Uint64(octets[8:])|low)
	return netip.AddrFrom16(octets).Unmap()
}

// isPublicFirstOctet reports whether simulated peers may have an IPv4 address with this first
// octet.
func isPublicFirstOctet(octet byte) bool {
	switch octet {
	case 0, 10, 100, 127, 169, 172, 192, 198, 203:
		return false
	}
	return octet < 224
}

// publicAddress returns a random address for a simulated peer on the Internet.
func (r *Random) publicAddress(ipv6 bool) netip.Addr {
	if ipv6 {
		return r.addressIn(netip.PrefixFrom(netip.AddrFrom16([16]byte{0x3f, 0xff}), 20))
	}
	for {
		var octets [4]byte
		binary.BigEndian.PutUint32(octets[:], uint32(r.Uint64()))
		if isPublicFirstOctet(octets[0]) {
			return netip.AddrFrom4(octets)
		}
	}
}
