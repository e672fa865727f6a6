package history

import "golang.org/x/sys/unix"

// The history leaves reservedBytes of the disk free for the raft log, or reservedShare of the disk
// if that is less.
const (
	reservedBytes = 64 << 20
	reservedShare = 0.25
)

// lacksDiskSpace reports whether writing the given number of bytes would leave less than the
// reserved space free on the file system of dir. It returns false if the free space cannot be
// determined.
func lacksDiskSpace(dir string, bytes int64) bool {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil {
		return false
	}
	block := float64(fs.Bsize)
	return float64(fs.Bavail)*block-float64(bytes) < min(reservedBytes, reservedShare*float64(fs.Blocks)*block)
}
