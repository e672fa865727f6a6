package drill

import "slices"

// fullLinkShare is the fraction of its limit at which a link counts as saturated.
const fullLinkShare = 0.9

// transitFullAt returns the time at which the link to the provider first became saturated, or nil
// if it never did.
func (r *Record) transitFullAt() *Offset {
	if r.Transit == nil {
		return nil
	}
	i := slices.IndexFunc(r.Transit.Rates, func(rate float64) bool { return rate >= fullLinkShare*r.Transit.Limit })
	if i < 0 {
		return nil
	}
	// The link may already have been saturated for part of the previous bucket.
	at := Offset(max(i-1, 0)) * LoadBucket
	return &at
}

// recoveryWindowBuckets is the number of consecutive buckets without loss that a traffic class
// needs to count as recovered.
const recoveryWindowBuckets = 200

// recoveredAt returns the earliest time from which each legitimate traffic class loses less than 1
// %. The search starts at the argument full, the time at which the transit link became saturated.
// It ignores classes that go to attacked addresses, except to links, which are never blackholed. It
// returns nil if a class never recovers.
func (r *Record) recoveredAt(full Offset) *Offset {
	latest := full
	for i := range r.Traffic {
		s := &r.Traffic[i]
		mayStayOffline := s.Side != Link && r.goesToAttackTarget(s)
		if s.Side == Attack || mayStayOffline || sum(s.Sent) == 0 {
			continue
		}
		at := int(full / Bucket)
		for ; at+recoveryWindowBuckets <= len(s.Sent); at++ {
			if s.lostPackets(at, at+recoveryWindowBuckets) == 0 && s.lostPackets(at, len(s.Sent))*100 < sum(s.Sent[at:]) {
				break
			}
		}
		if at+recoveryWindowBuckets > len(s.Sent) {
			return nil
		}
		latest = max(latest, Offset(at)*Bucket)
	}
	return &latest
}

// lostPackets returns the number of packets that did not arrive in the buckets [from, until).
func (s *Series) lostPackets(from, until int) (n uint64) {
	for i := from; i < until; i++ {
		n += uint64(s.Sent[i] - min(s.Arrived[i], s.Sent[i]))
	}
	return n
}

// goesToAttackTarget reports whether the traffic class s goes to a target of one of the run's
// attacks.
func (r *Record) goesToAttackTarget(s *Series) bool {
	return len(s.Packets) > 0 && slices.ContainsFunc(r.Attacks, func(a AttackRecord) bool { return prefixesOverlap([]string{s.Packets[0].Dst.String()}, a.Targets) })
}

// congestionLoss returns the number of legitimate packets of s that were lost between the
// saturation of the transit link and the recovery.
func (r *Result) congestionLoss(s *Series) uint64 {
	if r.Full == nil || s.Side == Attack {
		return 0
	}
	until := len(s.Sent)
	if r.Recovered != nil {
		until = int(*r.Recovered / Bucket)
	}
	return s.lostPackets(int(*r.Full/Bucket), until)
}

// recoveryTime returns the time from the saturation of the transit link to the recovery, or nil if
// either did not happen.
func (r *Result) recoveryTime() *Offset {
	if r.Full == nil || r.Recovered == nil {
		return nil
	}
	took := *r.Recovered - *r.Full
	return &took
}
