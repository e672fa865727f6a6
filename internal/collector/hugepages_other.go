//go:build !linux

package collector

// UseHugePages does nothing outside Linux.
func UseHugePages(int64) {}
