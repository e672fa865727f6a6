package attack

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy/space"
)

// lateFor is how long a signal with a lower number may be one that was sent before and comes late. After that its detector
// was restarted and counts anew.
const lateFor = time.Minute

// Numbered returns the signal with a number, last being the highest known of its attack. A detector that does not count sends
// 0: its signals hold in the order in which they come.
func (s *Signal) Numbered(last uint64) *Signal {
	if s.Seq != 0 {
		return s
	}
	cp := *s
	cp.Seq = last + 1
	return &cp
}

// CountsAnew reports whether a signal with a lower number than the last one, of that time, is no late one. An end is always
// taken for late: it would take protection away.
func (s *Signal) CountsAnew(last, now time.Time) bool {
	return s.Kind != SignalEnd && now.Sub(last) >= lateFor
}

// Updates reports whether a signal is about the same vector on the same targets as one with its number, of which the rest
// may have changed since.
func (s *Signal) Updates(v Vector, targets []netip.Prefix) bool {
	if s.Kind == SignalEnd || len(targets) == 0 {
		return false
	}
	return s.Vector == v && slices.Equal(space.Fewest(s.Targets), space.Fewest(targets))
}
