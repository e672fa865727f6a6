//go:build !linux

package history

// lacksDiskSpace always returns false, because the free space is checked on Linux only. On other
// systems the history is written until a write fails.
func lacksDiskSpace(string, int64) bool { return false }
