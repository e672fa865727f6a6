package history

import "golang.org/x/sys/unix"

// The history leaves reservedBytes of a disk to the raft log, or reservedShare of a very small one.
const (
	reservedBytes = 64 << 20
	reservedShare = 0.25
)

// nearlyFull reports whether a directory's file system has only the reserved space left.
func nearlyFull(dir string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(dir, &fs) == nil && float64(fs.Bavail) < min(reservedBytes/float64(fs.Bsize), reservedShare*float64(fs.Blocks))
}
