//go:build !faults

package session

import "log/slog"

// faultsOn is false in normal builds, and panicOnFaultUpdate does nothing. See fault_on.go for the
// versions that crash the process in fault injection tests.
const faultsOn = false

func panicOnFaultUpdate(slog.Record) {}
