//go:build !linux

package history

// lacksRoom is known on Linux only. Elsewhere the history is written until a write fails.
func lacksRoom(string, int64) bool { return false }
