package detect

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Exception describes traffic that an operator has declared legitimate. Like traffic from trusted
// sources, it is learned into the baseline and does not trigger detection.
type Exception struct {
	ID string
	// Vector is the attack vector for which the traffic was mistaken.
	Vector  attack.Vector
	Targets []netip.Prefix
	Matches []flowspec.Match
	// Specific is the subset of Matches that is narrow enough to exempt traffic of other vectors
	// too. An exception for all UDP must not hide NTP amplification.
	Specific []flowspec.Match
	Expires  time.Time
	Starts   time.Time
	// MaxRate and MaxSources limit the traffic that the exception covers. A value of 0 means no
	// limit.
	MaxRate    signature.Rate
	MaxSources uint32
}

func exceptionFromProto(in *pb.Exception) Exception {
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

// covers reports whether the exception matches a sample, which must already be classified. Unwanted
// traffic, TCP control packets and fragments are covered only by the Specific matches.
func (x *Exception) covers(s *sample) bool {
	if !anyContains(x.Targets, s.destination()) {
		return false
	}
	ownVector := s.class == classUnwanted || s.class == classTCPControl || s.class == classFragment
	if ownVector {
		return s.matches(x.Specific)
	}
	return s.matches(x.Matches)
}

func (x *Exception) isActive(now time.Time) bool {
	return !now.Before(x.Starts) && now.Before(x.Expires)
}

// applyNewExceptions applies the customer's active exceptions that are not in the argument known.
// It marks the buffered samples that they cover as exempt, and removes their traffic from the
// attacks whose targets they cover.
func (s *customerState) applyNewExceptions(known []Exception, now time.Time) {
	for i := range s.Exceptions {
		x := &s.Exceptions[i]
		if hasException(known, x.ID) || s.anomaly == nil || !x.isActive(now) {
			continue
		}
		for _, b := range s.anomaly.batches {
			for j := range b.inbound {
				b.inbound[j].exempt = b.inbound[j].exempt || x.covers(&b.inbound[j])
			}
		}
		for _, a := range s.attacks {
			if space.Covered(a.targets, x.Targets) {
				a.excludeException(x)
			}
		}
	}
}

// excludeException ends the attack's signals that match only the exception's traffic, and removes
// the exception's signatures from the signature signal. It requests a new analysis if a signal is
// only partly covered.
func (a *attackState) excludeException(x *Exception) {
	for kind, p := range a.signals {
		if p == nil {
			continue
		}
		// Collectors derive different matches for the same traffic, so an overlap is enough if the
		// vector is the same.
		same := func(m flowspec.Match) bool {
			overlaps := slices.ContainsFunc(x.Matches, func(other flowspec.Match) bool { return !m.Disjoint(other) })
			return (overlaps && p.Result.Vector == x.Vector) || attack.NearlyCovers(x.Specific, []flowspec.Match{m})
		}
		matches := allMatches(&p.Result)
		switch {
		case !slices.ContainsFunc(matches, same):
		case len(slices.DeleteFunc(matches, same)) == 0:
			a.stopSignal(kind, lifecycle.Obsolete, "")
		case kind == signatureSignal:
			r := p.Result
			r.Signatures = slices.DeleteFunc(slices.Clone(r.Signatures), func(one signature.Signature) bool { return same(one.Match) })
			a.setSignal(kind, r, r.Matches())
			a.needsAnalysis = true
		default:
			a.needsAnalysis = true
		}
	}
}
