package history

import "golang.org/x/sys/unix"

// The history leaves reservedBytes of a disk to the raft log, or reservedShare of a very small one.
const (
	reservedBytes = 64 << 20
	reservedShare = 0.25
)

// lacksRoom reports whether so many more bytes would leave a directory's file system less than the reserved space.
func lacksRoom(dir string, bytes int64) bool {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil {
		return false
	}
	block := float64(fs.Bsize)
	return float64(fs.Bavail)*block-float64(bytes) < min(reservedBytes, reservedShare*float64(fs.Blocks)*block)
}
