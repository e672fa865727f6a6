package policy

import "time"

// Exports for the tests in package policy_test. Those tests import packages that import this one,
// which internal tests cannot do.
var (
	Start        = start
	Provider     = provider
	AppendValue  = appendValue
	HashedNames  = hashedNames
	HashedFields = hashedFields
)

// UpstreamTwin creates a twin, the reference implementation of State, and returns its methods apply
// and checkUpstreamRoutes. TestPropertyUpstreamRoutesAreAuthorized uses them.
func UpstreamTwin() (apply func(Entry, []Change), mayBeAsked func(*State, time.Time) (int, error)) {
	w := newTwin()
	return w.apply, w.checkUpstreamRoutes
}
