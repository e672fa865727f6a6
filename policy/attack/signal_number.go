package attack

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy/space"
)

// maxSignalDelay is how long a signal with a lower Seq is assumed to be a delayed earlier signal.
// After that, the detector is assumed to have restarted its numbering.
const maxSignalDelay = time.Minute

// Numbered returns s if it has a sequence number. Otherwise it returns a copy whose Seq is one more
// than the argument, which is the highest known Seq of the attack. Unnumbered signals thus apply in
// the order of their arrival.
func (s *Signal) Numbered(last uint64) *Signal {
	if s.Seq != 0 {
		return s
	}
	cp := *s
	cp.Seq = last + 1
	return &cp
}

// CountsAnew reports whether a signal with an old sequence number comes from a detector that has
// restarted its numbering, rather than being delayed. The argument last is the time of the attack's
// latest signal. An end signal is always treated as delayed, because accepting it would end a
// mitigation.
func (s *Signal) CountsAnew(last, now time.Time) bool {
	return s.Kind != SignalEnd && now.Sub(last) >= maxSignalDelay
}

// Updates reports whether s may update an earlier signal with the same Seq, which had the vector v
// and the given targets. The vector and the targets must be unchanged, and s must not be an end
// signal.
func (s *Signal) Updates(v Vector, targets []netip.Prefix) bool {
	if s.Kind == SignalEnd || len(targets) == 0 {
		return false
	}
	return s.Vector == v && slices.Equal(space.Fewest(s.Targets), space.Fewest(targets))
}
