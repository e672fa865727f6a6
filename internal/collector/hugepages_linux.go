package collector

import (
	"runtime"

	"golang.org/x/sys/unix"
)

// maxHugeHeap limits the size of the block that UseHugePages allocates, because the kernel may
// refuse a mapping larger than the machine's memory. The lookup tables are at the start of the
// heap, so they are covered.
const maxHugeHeap = 512 << 20

// UseHugePages requests transparent huge pages for about the given number of bytes of future heap
// allocations. Each flow causes random reads in several tables, and in a virtual machine the TLB
// misses cost more than decoding. The call matters only if the kernel's huge page mode is
// "madvise".
//
// Go has no setting for this. The function therefore calls madvise on a block that it never
// touches, and then frees the block. The runtime reuses the lowest free addresses, so later
// allocations are placed in that block.
func UseHugePages(bytes int64) {
	// A failure only costs speed.
	_ = unix.Madvise(make([]byte, min(bytes, maxHugeHeap)), unix.MADV_HUGEPAGE)
	runtime.GC()
}
