package detect

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Exception is traffic that an operator declared legitimate. Like that of trusted sources, it is learned and raises no alarm.
type Exception struct {
	ID      string
	Vector  attack.Vector // that it was taken for
	Targets []netip.Prefix
	Matches []flowspec.Match
	// Specific are the matches that also hold against other vectors: an exception for all UDP must not hide NTP amplification.
	Specific []flowspec.Match
	Expires  time.Time
	Starts   time.Time
	// MaxRate and MaxSources bound the covered traffic; 0 sets no bound.
	MaxRate    signature.Rate
	MaxSources uint32
}

func exceptionOf(in *pb.Exception) Exception {
	x := Exception{
		ID: in.GetId(), Vector: attack.Vector(in.GetVector()), Targets: space.Fewest(parsePrefixes(in.GetTargets())),
		Expires: in.GetExpires().AsTime(), Starts: in.GetStarts().AsTime(), MaxSources: in.GetMaxSources(),
		MaxRate: signature.Rate{Bits: in.GetMaxBitsPerSecond(), Packets: in.GetMaxPacketsPerSecond()},
	}
	for _, text := range in.GetMatches() {
		m, err := flowspec.ParseMatch(text)
		if err == nil {
			x.Matches = append(x.Matches, m)
		}
	}
	x.Specific = slices.DeleteFunc(slices.Clone(x.Matches), attack.Unspecific)
	return x
}

// covers reports whether a classified sample is the legitimate traffic.
func (x *Exception) covers(s *sample) bool {
	if !contains(x.Targets, s.destination()) {
		return false
	}
	ownVector := s.class == classUnwanted || s.class == classTCPControl || s.class == classFragment
	if ownVector {
		return s.matches(x.Specific)
	}
	return s.matches(x.Matches)
}

func (x *Exception) inForce(now time.Time) bool {
	return !now.Before(x.Starts) && now.Before(x.Expires)
}

// obeyNewExceptions takes the traffic of the exceptions that the site did not know out of its episode and its attacks.
func (s *site) obeyNewExceptions(known []Exception, now time.Time) {
	for i := range s.Exceptions {
		x := &s.Exceptions[i]
		if hasException(known, x.ID) || s.episode == nil || !x.inForce(now) {
			continue
		}
		for _, b := range s.episode.batches {
			for j := range b.inbound {
				b.inbound[j].passive = b.inbound[j].passive || x.covers(&b.inbound[j])
			}
		}
		for _, a := range s.attacks {
			if space.Covered(a.targets, x.Targets) {
				a.leaveOut(x)
			}
		}
	}
}

// leaveOut ends the parts that are about nothing but an exception's traffic, and takes its signatures from the others.
func (a *incident) leaveOut(x *Exception) {
	for kind, p := range a.parts {
		if p == nil {
			continue
		}
		// Each collector has its own words for the same traffic, so under one vector an overlap is enough.
		same := func(m flowspec.Match) bool {
			overlaps := slices.ContainsFunc(x.Matches, func(other flowspec.Match) bool { return !m.Disjoint(other) })
			return (overlaps && p.Result.Vector == x.Vector) || attack.NearlyCovers(x.Specific, []flowspec.Match{m})
		}
		matches := allMatches(&p.Result)
		switch {
		case !slices.ContainsFunc(matches, same):
		case len(slices.DeleteFunc(matches, same)) == 0:
			a.end(kind)
		case kind == signaturePart:
			r := p.Result
			r.Signatures = slices.DeleteFunc(slices.Clone(r.Signatures), func(one signature.Signature) bool { return same(one.Match) })
			a.set(kind, r, r.Matches())
			a.reconsider = true
		default:
			a.reconsider = true
		}
	}
}
