package convert

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ParseExceptionLifetime returns the lifetime of the exception that a withdrawal requests, or 0 if it
// requests none.
func (v *Violations) ParseExceptionLifetime(in *pb.WithdrawRequest) time.Duration {
	lifetime := v.ParseDuration("legitimate_for", in.GetLegitimateFor(), false)
	if in.GetLegitimate() {
		return cmp.Or(lifetime, record.DefaultExceptionLifetime)
	}
	if lifetime != 0 {
		v.Add("legitimate_for", "it sets the lifetime of an exception, but no exception is requested",
			"set legitimate, or omit legitimate_for")
	}
	return 0
}

// ExceptionProto converts an exception for legitimate traffic to its API form.
func ExceptionProto(x *record.Exception) *pb.Exception {
	out := &pb.Exception{
		Id:       x.ID(),
		Customer: string(x.Customer),
		Targets:  PrefixText(x.Withdrawal.Targets),
		Expires:  TimeProto(x.Until),
		By:       string(x.By),
		Reason:   x.Reason,
		Vector:   string(x.Withdrawal.Vector),
		Starts:   TimeProto(x.From),

		MaxBitsPerSecond:    x.Bounds.BitsPerSecond,
		MaxPacketsPerSecond: x.Bounds.PacketsPerSecond,
		MaxSources:          x.Bounds.Sources,
	}
	for _, m := range x.Withdrawal.Matches {
		out.Matches = append(out.Matches, m.String())
	}
	return out
}

// AddExceptionRequest converts a request for a planned exception. Each of its sources becomes the
// source prefix of one match.
func AddExceptionRequest(v *Violations, in *pb.AddExceptionRequest) *decide.AddExceptionRequest {
	out := &decide.AddExceptionRequest{
		Targets:  v.ParsePrefixes("targets", in.GetTargets()),
		From:     v.ParseTime("starts", in.GetStarts()),
		Until:    v.ParseTime("expires", in.GetExpires()),
		Lifetime: v.ParseDuration("lifetime", in.GetLifetime(), false),
		Bounds:   record.ExceptionBounds{BitsPerSecond: in.GetMaxBitsPerSecond(), Sources: in.GetMaxSources()},
	}
	if rate := in.GetMaxBitsPerSecond(); rate <= 0 || math.IsNaN(rate) || math.IsInf(rate, 0) {
		v.Add("max_bits_per_second", "the rate must be positive", "write the highest rate that you expect")
	}
	family := space.FamilyOfFirst(out.Targets)
	if family == 0 || v.rejectIfTooMany("sources", len(in.GetSources()), decide.MaxExceptionMatches) {
		return out
	}
	match := v.parseMatch("match", in.GetMatch(), family)
	if len(in.GetSources()) == 0 {
		out.Matches = []flowspec.Match{match}
		return out
	}
	if _, named := match.Component(flowspec.SourcePrefix); named {
		v.Add("sources", "the match also has a source prefix", "specify the source in either sources or match")
	}
	for _, source := range v.ParsePrefixes("sources", in.GetSources()) {
		if source.IsValid() && space.FamilyOf(source) != family {
			v.Add("sources", fmt.Sprintf("%s is not %s like the targets", source, family), "add one exception for each address family")
		}
		components := append([]flowspec.Component{flowspec.Source(source)}, match.Components...)
		out.Matches = append(out.Matches, flowspec.Match{Family: match.Family, Components: components})
	}
	return out
}

// RemoveExceptionRequest returns the request to remove the exception with the given ID, such as M17
// or E204.
func RemoveExceptionRequest(v *Violations, id string) *decide.RemoveExceptionRequest {
	if letter, number, err := spelling.ID(id, "ME"); err == nil && letter == 'E' {
		return &decide.RemoveExceptionRequest{Number: number}
	}
	return &decide.RemoveExceptionRequest{ID: v.ParseMitigationID("id", id)}
}

// ParseTime converts an optional timestamp. It returns the zero time if t is nil, and adds a violation
// if t is invalid.
func (v *Violations) ParseTime(field string, t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	if !t.IsValid() {
		v.Add(field, "it is not a valid time", "write a time such as 2026-12-21T04:00:00Z")
	}
	return t.AsTime()
}
