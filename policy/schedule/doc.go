// Package schedule remembers the signals of the leader's term, and derives from them which
// renewals, escalations and provider rules the leader must request, and when. Package controller
// submits the requests, and package decide evaluates them. The caller supplies the time.
package schedule
