package attack

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// IgnoredPorts begins the operator note that says that a signal's ports are ignored, because its
// protocol has no ports.
const IgnoredPorts = "the ports of the signal are ignored"

// IgnoredProtocols ends the operator note that says that some protocols get no rule, because the
// signal lists ports and those protocols have none.
const IgnoredProtocols = "the others have no ports"

// HasPortZero reports whether ports lists port 0 as a single value, which is how flow records
// represent non-initial fragments.
func HasPortZero(ports []flowspec.Range) bool { return slices.Contains(ports, flowspec.One(0)) }

func hasOnlyPortZero(ports []flowspec.Range) bool {
	return slices.Equal(flowspec.JoinRanges(ports), singleValueRanges(0))
}

// applyPortZeroHint adds non-initial fragments to the shape if the signal lists port 0, because no
// port component matches them (RFC 8955 section 4.2.2.4). It does not do so if the shape requires
// TCP flags. It returns the signal without the port hints that describe only fragments.
func (sh *Shape) applyPortZeroHint(info *VectorInfo, sig *Signal) *Signal {
	if !HasPortZero(sig.SourcePorts) && !HasPortZero(sig.DestinationPorts) || sh.flagsSet != 0 {
		return sig
	}
	sh.alsoFragments, sh.anyFragmentLength = true, true
	cp := *sig
	if info.SourcePorts != nil && hasOnlyPortZero(sig.SourcePorts) {
		cp.SourcePorts = nil
	}
	hasRealSourcePorts := len(sig.SourcePorts) > 0 && !hasOnlyPortZero(sig.SourcePorts)
	if hasOnlyPortZero(sig.DestinationPorts) && (info.SourcePorts != nil || hasRealSourcePorts) {
		cp.DestinationPorts = nil
	}
	return &cp
}

// TrustedHints returns the matches that result if all hints of the signal (such as ports, lengths
// and sources) are trusted, and notes for the operator.
func TrustedHints(sig *Signal) ([]flowspec.Match, []string, reason.Reason) {
	cp := *sig
	if len(cp.SourcePrefixes) > MaxSignatures {
		// Such a long list names only the top talkers rather than all attackers, so it is ignored.
		cp.SourcePrefixes = nil
	}
	info, _ := InfoOf(sig.Vector)
	sh, r := ShapeOf(&info, &cp, space.FamilyOfFirst(sig.Targets))
	if r.Code != "" {
		return nil, nil, r
	}
	var longest flowspec.Range
	if n := len(sh.lengths); n > 0 {
		longest = sh.lengths[n-1]
	}
	// Fragmented datagrams appear as one MTU-sized length plus the shorter lengths of their last
	// fragments.
	const ethernetMTU, fragmentUnit = 1500, 8
	hasFragmentLengths := len(sh.lengths) > 1 && longest.Lo > ethernetMTU-fragmentUnit
	fragmented := hasFragmentLengths && slices.Equal(sh.protocols, []uint8{ProtoUDP}) && !sh.onlyFragments
	sh.alsoFragments = sh.alsoFragments || fragmented
	sh.anyFragmentLength = sh.anyFragmentLength || longest.Hi >= minFullSizeLength
	first := *sh
	matches, r := sh.Variants()
	fragmentedAmplification := fragmented && info.Fragments
	if r.Code != "" || !fragmentedAmplification || CommonShare(matches) <= CleanShare {
		return matches, sh.Notes, r
	}
	first.lengths = []flowspec.Range{longest}
	first.Notes = append(slices.Clip(first.Notes), "the shorter lengths match only as fragments: unfragmented answers of those lengths look legitimate")
	matches, r = first.Variants()
	return matches, first.Notes, r
}

// HasDistinctHints reports whether the signal's source ports, packet lengths or source prefixes
// distinguish the attack from legitimate traffic. The resulting matches must cover at most
// CleanShare of any common service.
func (s *Signal) HasDistinctHints() bool {
	if len(s.SourcePorts)+len(s.PacketLengths)+len(s.SourcePrefixes) == 0 {
		return false
	}
	matches, _, r := TrustedHints(s)
	return r.Code == "" && CommonShare(matches) <= CleanShare
}

// MeanLength estimates the attack's mean packet length in bytes. It returns 0 if the length is
// unknown.
func (s *Signal) MeanLength() float64 {
	const headers = 40 // bytes of IPv4 and TCP headers
	switch {
	case s.BitsPerSecond > 0 && s.PacketsPerSecond > 0:
		return min(max(s.BitsPerSecond/8/s.PacketsPerSecond, headers/2), 65535)
	case len(s.PacketLengths) > 0:
		all := flowspec.JoinRanges(s.PacketLengths)
		return float64(max(all[0].Lo+min(all[len(all)-1].Hi, 1500), headers)) / 2
	case s.Vector == VectorSYNFlood || s.Vector == VectorRSTFlood || s.Vector == VectorTCPAmplification:
		return headers
	}
	return 0
}

// AmplificationFrom returns the amplification vector whose responses come from the given UDP source
// port, and whether there is one.
func AmplificationFrom(port uint16) (Vector, bool) {
	for _, a := range amplifiers {
		if port != 0 && (a.port == uint64(port) || a.secondPort == uint64(port)) {
			return a.name, true
		}
	}
	return "", false
}
