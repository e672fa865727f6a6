package policy

import "time"

// For the tests of package policy_test. They import packages that import this one, which its internal tests cannot.
var (
	Start        = start
	Provider     = provider
	AppendValue  = appendValue
	HashedNames  = hashedNames
	HashedFields = hashedFields
)

// UpstreamTwin returns the two functions of a new twin that TestPropertyUpstreams needs.
func UpstreamTwin() (apply func(Entry, []Change), mayBeAsked func(*State, time.Time) (int, error)) {
	w := newTwin()
	return w.apply, w.mayBeAsked
}
