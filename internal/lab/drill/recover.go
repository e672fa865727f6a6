package drill

import "slices"

// fullFrom is the share of its limit from which on a link is full.
const fullFrom = 0.9

// filled is when the link to the provider was full for the first time; nil: never.
func (r *Record) filled() *Offset {
	if r.Transit == nil {
		return nil
	}
	i := slices.IndexFunc(r.Transit.Rates, func(rate float64) bool { return rate >= fullFrom*r.Transit.Limit })
	if i < 0 {
		return nil
	}
	at := Offset(max(i-1, 0)) * LoadBucket // it was full in a part of the bucket before
	return &at
}

// calmFor is for how many buckets nothing may be lost until a class counts as recovered.
const calmFor = 200

// recovered is from when on, after the link was full, less than 1 % is lost of each class but the attacks and what goes to their targets;
// nil: never.
func (r *Record) recovered(full Offset) *Offset {
	latest := full
	for i := range r.Traffic {
		s := &r.Traffic[i]
		if s.Side == Attack || r.attacked(s) || sum(s.Sent) == 0 {
			continue
		}
		at := int(full / Bucket)
		for ; at+calmFor <= len(s.Sent); at++ {
			if s.lost(at, at+calmFor) == 0 && s.lost(at, len(s.Sent))*100 < sum(s.Sent[at:]) {
				break
			}
		}
		if at+calmFor > len(s.Sent) {
			return nil
		}
		latest = max(latest, Offset(at)*Bucket)
	}
	return &latest
}

// lost counts the packets of some buckets that did not arrive.
func (s *Series) lost(from, until int) (n uint64) {
	for i := from; i < until; i++ {
		n += uint64(s.Sent[i] - min(s.Arrived[i], s.Sent[i]))
	}
	return n
}

// attacked reports whether a class goes to an address that is under attack.
func (r *Record) attacked(s *Series) bool {
	return len(s.Packets) > 0 && slices.ContainsFunc(r.Attacks, func(a Attacked) bool { return overlap([]string{s.Packets[0].Dst.String()}, a.Targets) })
}

// congestion is how many packets of a class were lost while the link was full.
func (r *Result) congestion(s *Series) uint64 {
	if r.Full == nil || s.Side == Attack {
		return 0
	}
	until := len(s.Sent)
	if r.Recovered != nil {
		until = int(*r.Recovered / Bucket)
	}
	return s.lost(int(*r.Full/Bucket), until)
}

// tookToRecover is how long the others had to wait; nil: they did not recover.
func (r *Result) tookToRecover() *Offset {
	if r.Full == nil || r.Recovered == nil {
		return nil
	}
	took := *r.Recovered - *r.Full
	return &took
}
