package decode

import (
	"encoding/binary"
	"net/netip"
)

// addressHalves returns the upper and lower 64 bits of an address, with IPv4 mapped into
// ::ffff:0:0/96. It avoids As16 for IPv4, because copying that result has to wait for all earlier
// memory writes (failed store forwarding).
func addressHalves(a netip.Addr) (high, low uint64) {
	if a.Is4() {
		b := a.As4()
		return 0, 0xffff<<32 | uint64(binary.BigEndian.Uint32(b[:]))
	}
	b := a.As16()
	return binary.BigEndian.Uint64(b[:]), binary.BigEndian.Uint64(b[8:])
}

// PutAddress is a faster equivalent of *to = a.As16(), for use on the per-flow path.
func PutAddress(to *[16]byte, a netip.Addr) {
	high, low := addressHalves(a)
	binary.BigEndian.PutUint64(to[:], high)
	binary.BigEndian.PutUint64(to[8:], low)
}

func hashAddress(h uint64, a netip.Addr) uint64 {
	high, low := addressHalves(a)
	return mixHash(mixHash(h, high), low)
}

// HashNetwork mixes the /24 or /48 of an address into the hash h.
func HashNetwork(h uint64, a netip.Addr) uint64 {
	high, low := addressHalves(a)
	if a.Is4() {
		return mixHash(mixHash(h, 0), low&^0xff)
	}
	return mixHash(mixHash(h, high&^0xffff), 0)
}

// NetworkID returns a unique number for the /24 or /48 of an address. Adjacent networks get
// consecutive numbers, so they share cache lines in a Table.
func NetworkID(a *[16]byte) uint64 {
	const isIPv4 = 1 << 48
	high := binary.BigEndian.Uint64(a[:])
	low := binary.BigEndian.Uint64(a[8:])
	if high == 0 && low>>32 == 0xffff {
		return isIPv4 | low>>8
	}
	return high >> 16
}
