package history

import "golang.org/x/sys/unix"

// nearlyFull reports whether a directory's file system has less than reservedSpace free.
func nearlyFull(dir string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(dir, &fs) == nil && fs.Blocks > 0 && float64(fs.Bavail)*float64(fs.Bsize) < reservedSpace
}
