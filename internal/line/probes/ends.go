package probes

import (
	"net/netip"
	"time"
)

const (
	// maxTTL is the highest TTL that an endSearch tries. It is the default TTL of Linux, so it
	// reaches every address that answers ordinary requests.
	maxTTL = 64
	// confirmingRounds is the number of rounds that an endSearch sends with the TTL that reaches
	// the nearer end. As many rounds have a TTL that is one lower. The ends are confused only if
	// our end loses all of these requests.
	confirmingRounds = 4
)

// endSearch is the first phase of a calibration. It finds out which end of a link is the
// customer's, by searching for the lowest TTL with which a request is answered. Requests to both
// ends take the same path to our router, and only those to the customer's end go one hop further.
//
// The TTL of the replies cannot be used for this. A customer with two links may reply over the
// other link, and an MPLS core may count its hops for the replies of our router only.
//
// The arrays are indexed like the result of link.destinations.
type endSearch struct {
	// answeredAt is the lowest TTL with which the address has answered. It is 0 for an address of
	// this machine, and above maxTTL for a silent address.
	answeredAt [2]int
	// expiredAt is the highest TTL with which a request expired on its way to the address.
	expiredAt [2]int
	// limited is false during the first rounds, which have the default TTL and show which ends
	// answer at all.
	limited bool
	lastTTL int
	// finished counts the finished rounds by their TTL. Index 0 stands for the default TTL.
	finished [maxTTL + 1]int
}

func newEndSearch() *endSearch { return &endSearch{answeredAt: [2]int{maxTTL + 1, maxTTL + 1}} }

// lowestAnsweredTTL returns the lowest TTL with which any end has answered.
func (s *endSearch) lowestAnsweredTTL() int { return min(s.answeredAt[0], s.answeredAt[1]) }

// nextTTL returns the TTL for the next round, or 0 for the default. The TTL rises until an end
// answers. It then alternates between that value and the one below, in case a reply was lost.
func (s *endSearch) nextTTL() int {
	switch nearest := s.lowestAnsweredTTL(); {
	case !s.limited:
	case nearest == maxTTL:
		s.lastTTL = min(s.lastTTL+1, maxTTL)
	case s.lastTTL == nearest:
		s.lastTTL = max(nearest-1, 1)
	default:
		s.lastTTL = nearest
	}
	return s.lastTTL
}

// observe records the response to a request that was sent to the given end with the given TTL.
func (s *endSearch) observe(end, ttl int, reply Reply) {
	switch {
	case reply.Expired:
		s.expiredAt[end] = max(s.expiredAt[end], ttl)
	case reply.Local:
		s.answeredAt[end] = 0
	case ttl == 0:
		s.answeredAt[end] = min(s.answeredAt[end], maxTTL)
	default:
		s.answeredAt[end] = min(s.answeredAt[end], ttl)
	}
}

// silentEnds returns those of the given ends that have not answered.
func (s *endSearch) silentEnds(ends []netip.Addr) (silent []netip.Addr) {
	for i, end := range ends {
		if s.answeredAt[i] > maxTTL {
			silent = append(silent, end)
		}
	}
	return silent
}

// addSearchRound adds a finished round to the link's endSearch. Once the outcome is known, it
// starts the second phase of the calibration, or fails the calibration.
func (l *link) addSearchRound(r *round, now time.Time) {
	s := l.calibrationRun.search
	s.finished[r.ttl]++
	silent := s.silentEnds(l.ends)
	// A link with a configured probe address can be measured without its other end.
	requiredEndSilent := len(silent) > 0 && (!l.named || silent[0] == l.ends[0])
	hasSecondAddress := len(l.ends) > 1 || l.neighbor.IsValid()
	switch {
	case len(silent) > 0 && s.finished[0] < silentEchoes:
	case requiredEndSilent && r.err != nil:
		l.failCalibration(Unprobed{Reason: "the leader cannot send probes to the link: " + r.err.Error()}, now)
	case requiredEndSilent && len(silent) == len(l.ends):
		l.failCalibration(noReplyFrom(reasonSilent, silent...), now)
	case requiredEndSilent:
		l.failCalibration(noReplyFrom(reasonOneEnd, silent...), now)
	case s.lowestAnsweredTTL() == 0 || !hasSecondAddress || s.finished[s.lowestAnsweredTTL()] >= confirmingRounds:
		l.finishSearch(silent, now)
	default:
		s.limited = true
	}
}

// finishSearch determines the customer's end from a completed endSearch. The argument silent holds
// the end that did not answer, if there is one.
func (l *link) finishSearch(silent []netip.Addr, now time.Time) {
	s := l.calibrationRun.search
	bothAnswer := len(l.ends) > 1 && len(silent) == 0
	// If only the configured probe address answers, the expired requests show where it is. A router
	// that answers for it, but would forward a request to the other address, is our own.
	namedIsOurs := !bothAnswer && s.expiredAt[1] >= s.answeredAt[0]
	namedIsFurther := s.expiredAt[0] > s.expiredAt[1]
	var ends linkEnds
	switch {
	case namedIsOurs && len(silent) == 0:
		l.failCalibration(Unprobed{Reason: reasonOwnAddress}, now)
		return
	case namedIsOurs:
		l.failCalibration(noReplyFrom(reasonOwnEnd, silent...), now)
		return
	case len(silent) > 0 && !namedIsFurther:
		l.failCalibration(noReplyFrom(reasonUnverifiedEnd, silent...), now)
		return
	case bothAnswer && s.answeredAt[0] < s.answeredAt[1]:
		ends.customerEnd = 1
	case bothAnswer && s.answeredAt[0] == s.answeredAt[1]:
		ends.ambiguous = !l.named
	case l.neighbor.IsValid():
		ends.unverified = !namedIsFurther
	}
	l.calibrationRun = &calibrationRun{linkEnds: ends}
}
