//go:build !linux

package history

// nearlyFull is known on Linux only. Elsewhere the history is written until a write fails.
func nearlyFull(string) bool { return false }
