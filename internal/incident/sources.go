package incident

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/flow"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxSources limits the number of sampled sources in an incident. Each needs about 100 bytes on
// disk.
const maxSources = 1000

type sourceKey struct {
	address  string
	protocol uint32
}

// sourceSet holds the largest senders of an incident's anomalous traffic.
type sourceSet struct {
	byKey     map[sourceKey]*pb.SampledSource
	truncated bool
}

// sourceSetFromProto builds a sourceSet from a list that is sorted by descending volume. It takes
// ownership of the list's elements.
func sourceSetFromProto(in *pb.SampledSources) sourceSet {
	out := sourceSet{byKey: map[sourceKey]*pb.SampledSource{}, truncated: in.GetTruncated()}
	for _, s := range in.GetSources() {
		k := sourceKey{s.GetAddress(), s.GetProtocol()}
		switch {
		case out.byKey[k] != nil:
			mergeSourceVersion(out.byKey[k], s)
		case len(out.byKey) < maxSources:
			out.byKey[k] = s
		default:
			out.truncated = true
		}
	}
	return out
}

// mergeSourceVersion merges the period, destinations, source ports and TCP flags of another record
// of the same source into s. The packet and byte counts of s do not change.
func mergeSourceVersion(s, other *pb.SampledSource) {
	s.OtherDestinations = s.GetOtherDestinations() || other.GetOtherDestinations() || s.GetDestination() != other.GetDestination()
	s.OtherSourcePorts = s.GetOtherSourcePorts() || other.GetOtherSourcePorts() || s.GetSourcePort() != other.GetSourcePort()
	s.TcpFlags |= other.GetTcpFlags()
	s.LastSeen = laterTimestamp(s.GetLastSeen(), other.GetLastSeen())
	if compareTimes(other.GetFirstSeen(), s.GetFirstSeen()) < 0 {
		s.FirstSeen = other.GetFirstSeen()
		s.SourcePort = other.GetSourcePort()
		s.Destination = other.GetDestination()
		s.DestinationPort = other.GetDestinationPort()
	}
}

// deduplicateSources merges the entries that have the same address and protocol, in place.
func deduplicateSources(in *pb.SampledSources) {
	if all := sourceSetFromProto(in); len(all.byKey) < len(in.GetSources()) {
		in.Sources = all.largestFirst()
		in.Truncated = all.truncated
	}
}

// addFlows adds flow records to the totals of their sources. It counts a record only if it is newer
// than those already counted for that source, because victims with overlapping targets yield the
// same records.
func (all *sourceSet) addFlows(records []flow.Record) {
	counted := map[sourceKey]time.Time{}
	for k, s := range all.byKey {
		counted[k] = s.GetLastSeen().AsTime()
	}
	for _, r := range slices.SortedStableFunc(slices.Values(records), func(a, b flow.Record) int { return a.Time.Compare(b.Time) }) {
		k := sourceKey{r.Source.String(), uint32(r.Protocol)}
		s := all.byKey[k]
		if s == nil {
			s = &pb.SampledSource{
				Address: k.address, Protocol: k.protocol, FirstSeen: timestamppb.New(r.Time.Add(-r.Duration)), SourceAs: r.SourceAS,
				SourcePort: uint32(r.SourcePort), Destination: r.Destination.String(), DestinationPort: uint32(r.DestinationPort),
			}
			all.byKey[k] = s
		}
		s.OtherDestinations = s.GetOtherDestinations() || r.Destination.String() != s.GetDestination()
		// The port is 0 for a fragment.
		otherPort := r.SourcePort != 0 && uint32(r.SourcePort) != s.GetSourcePort()
		s.OtherSourcePorts = s.GetOtherSourcePorts() || otherPort
		if !r.Time.After(counted[k]) {
			continue
		}
		scale := float64(r.Rate) * r.Weight
		s.LastSeen = timestamppb.New(r.Time)
		s.TcpFlags |= uint32(r.TCPFlags)
		s.Samples += r.Packets
		s.SamplingRate = max(s.GetSamplingRate(), r.Rate)
		s.Packets += scale * float64(r.Packets)
		s.Bytes += scale * float64(r.Bytes)
	}
	if len(all.byKey) > maxSources {
		*all = sourceSetFromProto(&pb.SampledSources{Sources: all.largestFirst()[:maxSources], Truncated: true})
	}
}

func (all *sourceSet) largestFirst() []*pb.SampledSource {
	return slices.SortedFunc(maps.Values(all.byKey), compareSourcesByVolume)
}

func compareSourcesByVolume(a, b *pb.SampledSource) int {
	return cmp.Or(
		cmp.Compare(flow.Volume(b.GetBytes(), b.GetPackets()), flow.Volume(a.GetBytes(), a.GetPackets())),
		cmp.Compare(a.GetFirstSeen().GetSeconds(), b.GetFirstSeen().GetSeconds()),
		cmp.Compare(a.GetAddress(), b.GetAddress()),
		cmp.Compare(a.GetProtocol(), b.GetProtocol()),
	)
}

func (all *sourceSet) proto() *pb.SampledSources {
	return proto.CloneOf(&pb.SampledSources{Sources: all.largestFirst(), Truncated: all.truncated})
}

// DeleteSources removes all source addresses from an incident, including those that appear in rules
// and explanations.
func DeleteSources(in *pb.Incident) {
	own := ParsePrefixes(append([]string{in.GetLink()}, in.GetTargets()...))
	redact := func(text string) string {
		return addressLike.ReplaceAllStringFunc(text, func(found string) string {
			p, err := netip.ParsePrefix(found)
			if address, addrErr := netip.ParseAddr(found); addrErr == nil {
				p, err = address.Prefix(address.BitLen())
			}
			if err != nil || slices.ContainsFunc(own, p.Overlaps) {
				return found
			}
			return "(deleted)"
		})
	}
	in.Sources = &pb.SampledSources{Expired: true}
	in.Why = redact(in.GetWhy())
	for _, e := range in.GetTimeline() {
		e.Detail = redact(e.GetDetail())
	}
	for _, s := range in.GetAttacks() {
		s.Composition = slices.DeleteFunc(s.GetComposition(), func(b *pb.Breakdown) bool {
			return b.GetDimension() == "source" || b.GetDimension() == "source_network"
		})
		if s.GetSampled() != nil {
			s.Missing = appendUnique(s.GetMissing(), "its source addresses were deleted at the end of their retention")
		}
		a := cmp.Or(s.GetAttack(), &pb.Attack{})
		a.Why = redact(a.GetWhy())
		a.Explanation = redact(a.GetExplanation())
		a.Proposal = nil
		a.Prepared = nil
		a.StartCommands = nil
		a.ProviderRequest = ""
		for i, match := range a.GetSignatures() {
			a.Signatures[i] = redact(match)
		}
	}
}
